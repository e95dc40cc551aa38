//! Reads with AS OF SYSTEM TIME, of times that the nodes' clocks have shown.

use super::{
    Life, pick,
    rows::{self, KEYLESS, RAFT},
    timeline::{Mark, SECOND},
};
use crate::cluster::{HEALED_MAX, connection::Failure};
use distdb::{
    base::{sqlstate::SqlState, system_time::show},
    cluster::Change,
};

/// The tables that always use Raft.
pub const WITH_HISTORY: [&str; 2] = [RAFT, KEYLESS];
/// About so many marks are read at the end.
const FINAL_READS: usize = 40;

pub(super) async fn turn_history_on(life: &Life) {
    let attempt = async || {
        let door = life.scenario.machines.all[0].door(0).ok_or_else(|| "n1 does not serve".to_owned())?;
        let change = Change::Set { name: "history_retention".into(), value: Some(3600) };
        let changed = door.coordinator.shard().control().change_topology(change).await;
        changed.map_err(|error| format!("history stays off: {error:?}"))
    };
    life.eventually(HEALED_MAX, attempt).await;
    life.timeline.borrow_mut().history_since = life.now() + 2 * SECOND;
}

pub(super) async fn keep_marking(life: &Life) {
    let mut random = life.client().random;
    loop {
        life.pass(random.below(600)).await;
        let machine = pick(&mut random, &life.members());
        let mark = machine.door(0).map(|door| Mark { node: machine.id, shown: door.env.wall_micros(), at: life.now() });
        life.timeline.borrow_mut().marks.extend(mark);
    }
}

/// Reads recent marks during the faults, when any read may fail but none may be wrong.
pub(super) async fn keep_reading(life: &Life) {
    let mut random = life.client().random;
    loop {
        life.pass(random.below(1500)).await;
        let recent = Vec::from_iter(life.timeline.borrow().marks.iter().rev().take(20).copied());
        if !recent.is_empty() {
            let _ = read(life, pick(&mut random, &WITH_HISTORY), pick(&mut random, &recent)).await;
        }
    }
}

/// Reads marks of the whole life in a cluster that has healed.
pub(super) async fn check_marks(life: &Life) {
    let marks = life.timeline.borrow().marks.clone();
    for (&mark, table) in marks.iter().step_by(marks.len() / FINAL_READS + 1).zip(WITH_HISTORY.into_iter().cycle()) {
        let attempt = async || match read(life, table, mark).await {
            Ok(()) => Ok(None),
            Err(Failure::Refused(SqlState::SNAPSHOT_TOO_OLD | SqlState::INVALID_PARAMETER_VALUE, why)) => Ok(Some(why)),
            Err(why) => Err(format!("{table} cannot be read as of {mark:?}: {why}")),
        };
        let refusal = life.eventually(HEALED_MAX, attempt).await;
        if let Some(why) = refusal.filter(|_| life.timeline.borrow().is_plain(mark)) {
            life.scenario.trace.violation(format!("the history of {table} is refused for {mark:?}: {why}"));
        }
    }
}

/// Wrong rows are a violation. With a warning they may be older, but never newer.
pub(super) async fn read(life: &Life, table: &'static str, mark: Mark) -> Result<(), Failure> {
    let (mut client, trace) = (life.client(), &life.scenario.trace);
    client.only = Some(mark.node);
    let (rows, _) = client.run(&format!("{} AS OF SYSTEM TIME '{}'", rows::select(table), show(mark.shown))).await?;
    let mut allowed = life.timeline.borrow().allowed(mark);
    if client.take_warning() {
        allowed.from = 0;
        trace.count("past reads with a warning", 1);
    } else {
        trace.count("past reads", 1);
    }
    if let Err(why) = life.writes.borrow().check(table, &rows, allowed) {
        trace.violation(format!("as of {mark:?}, {why}"));
    }
    Ok(())
}
