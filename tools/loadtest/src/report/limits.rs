//! Whether an open loop kept its rate, and what limited a run.

use super::{Report, TargetReport, text::figure};
use crate::{
    driver::Options,
    usage::SATURATED,
    workload::{Tables, Workload},
};
use serde::{Deserialize, Serialize};

/// A run may end this far behind its schedule: a share of its time, and at least what timers and the scheduler account for.
const LAG_SHARE_MAX: f64 = 0.01;
const JITTER_S: f64 = 0.02;
/// How long an idle client may take to notice Ctrl-C.
const INTERRUPT_S: f64 = 0.25;
/// Shorter runs are dominated by their start.
const JUDGED_S_MIN: f64 = 0.5;

/// The requests of the whole run. The warm-up counts, as its backlog carries over into the measurement.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Schedule {
    pub seconds: f64,
    pub sent: u64,
    /// Requests of an open loop that were due when the run ended.
    pub never_sent: u64,
    pub rate_missed: bool,
}

impl Schedule {
    pub fn judge(target: &TargetReport, options: &Options) -> Schedule {
        let Schedule { seconds, sent, .. } = target.schedule;
        let Some(rate) = options.rate else { return target.schedule.clone() };
        // Unless the clock ends a run, its time includes the wait for the last answers.
        let longest_s = target.latencies.iter().map(|it| it.service.max / 1e3).fold(0.0, f64::max);
        let (sending_s, limit) = match options.duration {
            _ if target.interrupted => (seconds - longest_s.max(INTERRUPT_S), options.operations),
            Some(_) => (seconds, None),
            None => (seconds - longest_s, Some(sent)),
        };
        let due = ((sending_s * rate) as u64).min(limit.unwrap_or(u64::MAX));
        let rate_missed = sending_s - sent as f64 / rate > (seconds * LAG_SHARE_MAX).max(JITTER_S);
        Schedule { seconds, sent, never_sent: due.saturating_sub(sent), rate_missed }
    }

    pub fn shortfall(&self) -> String {
        let (never_sent, due) = (self.never_sent, self.sent + self.never_sent);
        match never_sent {
            0 => format!("requests were sent late, at {}/s", figure(self.sent as f64 / self.seconds)),
            _ => format!(
                "{never_sent} of {due} requests ({:.1} %) were never sent",
                100.0 * never_sent as f64 / due as f64
            ),
        }
    }
}

pub fn notes(target: &TargetReport, report: &Report) -> Vec<String> {
    let mut notes = Vec::new();
    if target.measured_s >= JUDGED_S_MIN {
        notes.extend(tester_limit(target));
        notes.extend(server_limit(target));
    }
    notes.extend(idle_cores(target, report));
    // Every other request to a queue has one row.
    let empty = target.operations.saturating_sub(target.rows);
    if report.workload == Workload::Queue && empty * 100 > target.operations {
        notes.push(format!("{empty} of {} operations were claims that found no job: raise --rows", target.operations));
    }
    if let Some(rate) = report.rate.filter(|_| target.schedule.rate_missed && target.operations > 0) {
        let service_ms: f64 = target.latencies.iter().map(|it| it.service.mean * it.count as f64).sum();
        let mean_ms = service_ms / target.operations as f64;
        let needed = (rate * mean_ms / 1e3).ceil();
        let depth = report.settings.get("pipeline").and_then(|depth| depth.parse().ok()).unwrap_or(1.0);
        if needed > report.clients as f64 * depth {
            let (mean, remedy) = (figure(mean_ms), if notes.is_empty() { ", or raise --clients" } else { "" });
            notes.push(format!("at {mean} ms a request, {rate}/s needs {needed} in flight: lower --rate{remedy}"));
        }
    }
    notes
}

/// A client on a core of an embedded node uses only the rows of that core, except in a bulk load.
fn idle_cores(target: &TargetReport, report: &Report) -> Option<String> {
    let is_local = report.workload.tables() == Tables::Rows && report.workload != Workload::BulkLoad;
    if !target.target.starts_with("embedded:") || !is_local {
        return None;
    }
    let used = target.client_cores;
    if used == 0 {
        return Some("the calls were not shard-local: that needs at least --batch rows on each core".into());
    }
    let cores = target.usage.servers.first()?.cores?;
    let flag = if used < report.clients { "--rows" } else { "--clients" };
    ((used as u64) < cores).then(|| format!("only {used} of {cores} cores had a client: raise {flag}"))
}

fn tester_limit(target: &TargetReport) -> Option<String> {
    let tester = target.usage.testers.iter().find(|tester| tester.running + tester.waiting >= SATURATED)?;
    let has_spare_core = tester.threads < tester.cores && tester.waiting < 1.0 - SATURATED;
    Some(format!(
        "the tester was the limit: its busiest thread ran {:.0} % of the time and waited {:.0} % for a core; {}",
        tester.running * 100.0,
        tester.waiting * 100.0,
        if has_spare_core { "raise --threads" } else { "give it cores of its own, or use --generator" }
    ))
}

fn server_limit(target: &TargetReport) -> Option<String> {
    let cores =
        || target.usage.servers.iter().flat_map(|server| server.by_core.iter().map(|core| (&server.node, core)));
    let saturated = || cores().filter(|(_, core)| core.busy >= SATURATED);
    let (node, core) = saturated().max_by(|a, b| a.1.busy.total_cmp(&b.1.busy))?;
    Some(format!(
        "core {} of {node} was busy {:.0} % of the time; {} of {} server cores were at their limit",
        core.core,
        core.busy * 100.0,
        saturated().count(),
        cores().count()
    ))
}
