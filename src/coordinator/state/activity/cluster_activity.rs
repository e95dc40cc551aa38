//! Collects the activity of all cores of the cluster, and answers such requests.

use crate::{
    base::{
        ids::{DatabaseId, RoleId, Seat},
        sqlstate::SqlState,
    },
    cluster::proto::Proto,
    coordinator::state::{
        shared::Core,
        status::report::{ANSWER_MAX, ask_all_cores},
    },
    error::{Error, Result},
    rpc::{
        activity::{ActivityReport, ActivityRequest, SessionReport, StatementReport},
        calls,
    },
};
use std::collections::{BTreeMap, BTreeSet, btree_map};

/// This core's answer to [`calls::GetActivity`].
pub(crate) fn answer(core: &Core, request: ActivityRequest) -> ActivityReport {
    let (activity, env, mut report) = (&core.activity, core.shard.env(), ActivityReport::default());
    if request.counters || request.reset_database != 0 {
        activity.add_writes(core.shard.transactions().changed().take());
    }
    if request.reset_statements {
        activity.statements.reset(env.wall_micros());
    }
    if request.reset_database != 0 {
        activity.reset(DatabaseId(request.reset_database), &core.shard.catalog(), env.wall_micros());
    }
    if request.sessions {
        let sessions = core.session_activities().into_iter();
        let wanted = sessions.filter(|session| request.process_id == 0 || session.process_id == request.process_id);
        report.sessions = wanted.map(|session| session.report(env)).filter(|session| session.database != 0).collect();
    }
    if request.statements {
        report.statements = activity.statements.report();
        report.evictions = activity.statements.evictions.get();
        report.statements_reset = activity.statements.reset_at.get();
    }
    if request.counters {
        activity.report_counters(&mut report);
    }
    report
}

/// The reports of the cores that have answered.
pub struct ClusterActivity {
    pub reports: Vec<(Seat, ActivityReport)>,
    /// The names of the nodes that are missing from it, wholly or in part.
    pub missing: BTreeSet<String>,
}

impl ClusterActivity {
    /// Asks every core.
    pub async fn collect(core: &Core, request: ActivityRequest) -> Result<ClusterActivity> {
        let topology = core.shard.control().topology();
        let call = || calls::GetActivity { request: Proto(request) };
        if (request.counters || request.reset_database != 0) && core.shard.tablets().local_id().is_some() {
            super::live::tell_now(core).await?;
        }
        let mut all = ClusterActivity { reports: Vec::new(), missing: BTreeSet::new() };
        for (seat, reply) in ask_all_cores(core, &topology, ANSWER_MAX, call).await {
            match reply {
                Some(report) => all.reports.push((seat, report.0)),
                None => _ = all.missing.insert(topology.name_of(seat.node)),
            }
        }
        Ok(all)
    }

    pub fn sessions(&self) -> impl Iterator<Item = (Seat, &SessionReport)> {
        self.reports.iter().flat_map(|(seat, report)| report.sessions.iter().map(|session| (*seat, session)))
    }

    /// The statements with their totals over all cores.
    pub fn statements(&self) -> Vec<StatementReport> {
        let mut merged = BTreeMap::<_, StatementReport>::new();
        for part in self.reports.iter().flat_map(|(_, report)| &report.statements) {
            match merged.entry((part.database, part.role, part.query_id)) {
                btree_map::Entry::Vacant(place) => _ = place.insert(part.clone()),
                btree_map::Entry::Occupied(place) => {
                    let sum = place.into_mut();
                    (sum.calls, sum.rows) = (sum.calls + part.calls, sum.rows + part.rows);
                    (sum.total_ms, sum.squares) = (sum.total_ms + part.total_ms, sum.squares + part.squares);
                    (sum.min_ms, sum.max_ms) = (sum.min_ms.min(part.min_ms), sum.max_ms.max(part.max_ms));
                }
            }
        }
        merged.into_values().collect()
    }

    /// What to tell the reader if some nodes are missing.
    pub fn warning(&self) -> Option<Error> {
        let names: Vec<&str> = self.missing.iter().map(String::as_str).collect();
        let message = format!("the statistics of these nodes are not included: {}", names.join(", "));
        (!names.is_empty())
            .then(|| Error::new(SqlState::WARNING, message).with_hint("Check their state with distdb status."))
    }
}

/// The role that a session of any node has logged in as; `None` if there is no such session.
pub async fn role_of(core: &Core, process_id: i32) -> Result<Option<RoleId>> {
    let Some(seat) = core.seat_of(process_id) else { return Ok(None) };
    let request = Proto(ActivityRequest { sessions: true, process_id, ..ActivityRequest::default() });
    let report = core.shard.router().call_seat(seat, calls::GetActivity { request }).await?;
    Ok(report.0.sessions.first().map(|session| RoleId(session.role)))
}
