//! The event log. Events are the differences between two observations of the node and its cluster.

use super::event_file::EventFile;
use crate::{
    base::ids::NodeId,
    cluster::{
        Tablet, Topology,
        failover::{Leadership, Vacancy},
        proto::Event,
    },
    observe::{EVENTS_MAX, HISTORY_MILLIS},
};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

const MESSAGE_BYTES_MAX: usize = 1024;
/// The kinds of events that only the node itself sees.
const LOCAL_KINDS: [&str; 4] = ["node_started", "node_stopped", "problem_began", "problem_ended"];
/// State that the cluster stores with its settings, and that no command sets.
const INTERNAL_SETTINGS: [&str; 2] = ["slots", "history_generation"];

#[derive(Clone, Default)]
pub(super) struct Observation {
    pub topology: Arc<Topology>,
    pub unreachable: BTreeSet<NodeId>,
    /// The state of each job, by its name.
    pub jobs: BTreeMap<String, String>,
    pub outage: Option<String>,
    /// Those of this node.
    pub problems: BTreeSet<String>,
}

#[derive(Default)]
pub(super) struct Events {
    /// Oldest first.
    kept: VecDeque<Event>,
    now_ms: u64,
    file: Option<EventFile>,
}

impl Events {
    pub fn new(file: Option<EventFile>) -> Events {
        Events { file, ..Events::default() }
    }

    /// Puts the events of earlier runs in front. The file may already have some of this run.
    pub fn restore(&mut self, mut stored: Vec<Event>, now_ms: u64) {
        let recent = std::mem::take(&mut self.kept);
        // An event far in the future would keep all later ones from expiring.
        stored.retain(|event| event.time_ms.abs_diff(now_ms) <= HISTORY_MILLIS && !recent.contains(event));
        stored.into_iter().chain(recent).for_each(|event| self.keep(event));
    }

    /// Sets the time of the next events, and drops those that are older than a day.
    pub fn advance(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        while self.kept.front().is_some_and(|oldest| oldest.time_ms + HISTORY_MILLIS < now_ms) {
            self.kept.pop_front();
        }
    }

    pub fn add(&mut self, kind: &str, severity: &str, mut message: String) {
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        let event = Event { time_ms: self.now_ms, kind: kind.into(), severity: severity.into(), message };
        if let Some(file) = &self.file {
            file.append(event.clone());
        }
        self.keep(event);
    }

    fn keep(&mut self, event: Event) {
        if self.kept.len() >= EVENTS_MAX as usize {
            // A large rebalancing must not displace the failure that caused it.
            let older_job = self.kept.iter().take(self.kept.len() / 2).position(|event| event.kind.starts_with("job_"));
            self.kept.remove(older_job.unwrap_or(0));
        }
        self.kept.push_back(event);
    }

    /// Oldest first.
    pub fn newest(&self, limit: usize, only_local: bool) -> Vec<Event> {
        let wanted = self.kept.iter().rev().filter(|event| !only_local || LOCAL_KINDS.contains(&event.kind.as_str()));
        let mut events = Vec::from_iter(wanted.take(limit).cloned());
        events.reverse();
        events
    }

    /// Adds what has changed. `own` is the name of this node.
    pub fn compare(&mut self, own: &str, old: &Observation, new: &Observation) {
        for node in new.unreachable.difference(&old.unreachable) {
            self.add("node_down", "warning", format!("{} is unreachable", new.topology.name_of(*node)));
        }
        for member in old.unreachable.difference(&new.unreachable).filter_map(|node| new.topology.members.get(node)) {
            self.add("node_up", "info", format!("{} is reachable again", member.name));
        }
        if !Arc::ptr_eq(&old.topology, &new.topology) {
            self.compare_topologies(&old.topology, &new.topology);
        }
        match &new.outage {
            outage if *outage == old.outage => {}
            Some(outage) => self.add("outage_began", "critical", outage.clone()),
            None => self.add("outage_ended", "info", "all tablets are available again".into()),
        }
        for (job, state) in new.jobs.iter().filter(|(job, _)| !old.jobs.contains_key(*job)) {
            self.add("job_started", "info", format!("started: {job} ({state})"));
        }
        for job in old.jobs.keys().filter(|job| !new.jobs.contains_key(*job)) {
            self.add("job_finished", "info", format!("ended: {job}"));
        }
        for problem in new.problems.iter().filter(|problem| !has_problem(old, problem)) {
            self.add("problem_began", "warning", format!("{own}: {problem}"));
        }
        for problem in old.problems.iter().filter(|problem| !has_problem(new, problem)) {
            self.add("problem_ended", "info", format!("resolved on {own}: {problem}"));
        }
    }

    fn compare_topologies(&mut self, old: &Topology, new: &Topology) {
        for (_, member) in new.members.iter().filter(|(node, _)| !old.members.contains_key(*node)) {
            self.add("node_joined", "info", format!("{} joined the cluster", member.name));
        }
        for (_, member) in old.members.iter().filter(|(node, _)| !new.members.contains_key(*node)) {
            self.add("node_removed", "info", format!("{} was removed from the cluster", member.name));
        }
        let mut failovers: BTreeMap<(NodeId, NodeId, bool), Vec<String>> = BTreeMap::new();
        for (&id, tablet) in &new.tablets {
            let Some((before, after)) = old.leadership(id).zip(new.leadership(id)) else { continue };
            if before.leader.0 != after.leader.0 {
                let change = (before.leader.0, after.leader.0, is_handover(tablet, before, after));
                failovers.entry(change).or_default().push(id.to_string());
            }
        }
        for ((from, to, is_handover), tablets) in failovers {
            let (from, to, plural) = (old.name_of(from), new.name_of(to), if tablets.len() == 1 { "" } else { "s" });
            let (severity, how) = if is_handover { ("info", " in a planned handover") } else { ("warning", "") };
            self.add(
                "failover",
                severity,
                format!("{to} took over from {from}{how}: tablet{plural} {}", tablets.join(", ")),
            );
        }
        let (before, after) = (json!(old.settings), json!(new.settings));
        let names =
            BTreeSet::from_iter([&before, &after].into_iter().filter_map(Value::as_object).flat_map(|it| it.keys()));
        let names = names.into_iter().filter(|name| !INTERNAL_SETTINGS.contains(&name.as_str()));
        for name in names.filter(|name| before[name.as_str()] != after[name.as_str()]) {
            let value = Some(&after[name.as_str()]).filter(|value| !value.is_null());
            let change = value.map_or("reset".into(), |value| format!("set to {value}"));
            self.add("setting_changed", "info", format!("{} was {change}", name.replace('_', "-")));
        }
    }
}

/// Whether a leader gave way and did not fail. A node may miss the topology that gives the reason, and then judges by the result:
/// a failed leader is neither in sync nor the preferred replica.
fn is_handover(tablet: &Tablet, before: &Leadership, after: &Leadership) -> bool {
    match before.vacancy.filter(|_| before.epoch == after.epoch) {
        Some(Vacancy::Failure) => false,
        Some(Vacancy::Handover(successor)) => successor == after.leader,
        Some(Vacancy::Requested(_)) | None => {
            after.in_sync.contains(&before.leader)
                || tablet.wanted.first().is_some_and(|it| it.seat.node == before.leader.0)
        }
    }
}

/// A problem stays the same while only its figures change.
fn has_problem(observation: &Observation, problem: &str) -> bool {
    let words = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
    observation.problems.iter().any(|other| other == problem || words(other) == words(problem))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::slots::HoldChange;

    #[test]
    fn the_log_is_bounded_by_count_and_age_and_jobs_go_first() {
        let mut events = Events::default();
        events.add("node_down", "warning", "é".repeat(1000));
        (0..3000).for_each(|number| events.add("job_started", "info", format!("{number}")));
        events.advance(HISTORY_MILLIS);
        let kept = events.newest(usize::MAX, false);
        assert_eq!((kept.len(), kept[0].message.len(), kept[999].message.as_str()), (1000, 1024, "2999"));
        assert!(events.newest(10, true).is_empty());
        events.advance(HISTORY_MILLIS + 1);
        assert!(events.newest(10, false).is_empty());
    }

    #[test]
    fn internal_state_is_no_setting() {
        let (mut events, mut changed) = (Events::default(), Topology::default());
        changed.settings.slots.apply(HoldChange::Begin);
        changed.settings.history_retention = Some(60);
        changed.settings.restart_history();
        events.compare_topologies(&Topology::default(), &changed);
        let messages = Vec::from_iter(events.newest(10, false).into_iter().map(|event| event.message));
        assert_eq!(messages, ["history-retention was set to 60"]);
    }

    #[test]
    fn a_problem_whose_figures_change_is_one_event() {
        let with = |problem: &str| Observation { problems: [problem.to_owned()].into(), ..Observation::default() };
        let mut events = Events::default();
        for pair in [Observation::default(), with("9 s ahead"), with("10 s ahead"), with("disk full")].windows(2) {
            events.compare("a", &pair[0], &pair[1]);
        }
        let messages = Vec::from_iter(events.newest(10, true).into_iter().map(|event| event.message));
        assert_eq!(messages, ["a: 9 s ahead", "a: disk full", "resolved on a: 10 s ahead"]);
    }
}
