//! How much of the core's log replicas need, and letting go of the rest.
//!
//! A replica needs the entries that its tree does not have durably, and what it must not forget: term, vote, members. When
//! the log has grown, the trees that need its older half are flushed; when its device is full, all are. Then every replica writes a new
//! beginning, behind which it needs nothing older than its first entry that is not in tables; and when these are durable the
//! log lets go.

use super::{Replica, Replicas, arrive::Slot, record, recover};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    replication::raft::{HardState, Index, Snapshot, Write, WriteNumber},
    storage::log::LogPosition,
};

/// Looks after the log, for as long as the core is there.
pub async fn run(replicas: Replicas) {
    let env = replicas.0.common.env.clone();
    let mut is_failing = false;
    loop {
        env.sleep(replicas.0.options.keep_every).await;
        let log = &replicas.0.log;
        let kept_bytes_max = replicas.0.options.kept_bytes_max;
        let before = match log.wants_release() {
            true => log.end(),
            false if log.statistics().kept_bytes <= kept_bytes_max => continue,
            false => LogPosition(log.end().0.saturating_sub(kept_bytes_max / 2)),
        };
        let failure = replicas.let_go(before).await.err();
        if !std::mem::replace(&mut is_failing, failure.is_some())
            && let Some(error) = failure
        {
            tracing::warn!(%error, "the log is kept for now");
        }
    }
}

impl Replicas {
    /// Flushes the trees that need the log before a position, and truncates the log as far as no replica needs it any more. Fails
    /// if that cannot be told.
    pub(super) async fn let_go(&self, before: LogPosition) -> Result<()> {
        for replica in self.all() {
            let is_recent = replica.needs_log_from(replica.applied_durably()).is_some_and(|from| from >= before);
            let Some(lsm) = replica.lsm().filter(|_| !is_recent) else { continue };
            // Who should say that a decision may be forgotten may never do so.
            if replica.carry_decided() {
                lsm.flush_attachment().await?;
            } else if replica.applied_durably() < replica.applied() {
                lsm.flush().await?;
            }
        }
        if self.0.home.needed_from().is_some_and(|from| from < before) {
            self.0.home.lsm().flush().await?;
        }
        if !self.0.out_of_service.borrow().is_empty() {
            let error = Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "a replica is out of service");
            return Err(error.with_hint("Restart the node: it finds in the log what the replica needs."));
        }
        let (env, folder) = (&self.0.common.env, &self.0.options.dir);
        if self.0.log.is_full() {
            // The records below would use up the log's reserve in vain if this file cannot be written.
            recover::write_needed(env, folder, recover::read_needed(env, folder).await?.unwrap_or_default()).await?;
        }
        // Others may have come and gone meanwhile; from here on nobody does until all is written.
        let all = self.all();
        let (mut needed, mut end) = (self.0.log.end(), LogPosition::default());
        for replica in &all {
            let applied = replica.applied_durably();
            // What is about to be sent must stay. A follower with a full disk may not take it for a long time.
            let has_full = replica.group.borrow().followers().any(|it| self.is_disk_full(it.id.node));
            let to = if has_full { Index(applied) } else { replica.group.borrow().needed_from().min(Index(applied)) };
            let Some(base) = base_of(replica, to, applied, replica.slot.get()) else { return Ok(()) };
            let (id, status) = (base.snapshot.id, replica.group.borrow().status());
            if let Some(from) = replica.needs_log_from(id.index.0).filter(|_| status.last.index > id.index) {
                needed = needed.min(from);
            }
            replica.forget_placed(id.index.0);
            end = self.0.log.append(&[&record::base(replica.tablet, &base)])?;
        }
        self.0.log.durable(end).await?;
        // A commit that is durable holds the log back only once it is applied.
        self.0.home.apply_durable();
        let needed = self.0.home.needed_from().map_or(needed, |home| home.min(needed));
        // Before anything goes: a restart reads from here on.
        recover::write_needed(env, folder, needed).await?;
        self.0.log.release(needed);
        Ok(())
    }
}

/// Truncates a group's log up to `to` at most, and returns the record that replaces all before: its tree in `slot` has the
/// entries up to `applied`. `None` while a snapshot is being written.
pub(super) fn base_of(replica: &Replica, to: Index, applied: u64, slot: Slot) -> Option<record::Base> {
    let mut group = replica.group.borrow_mut();
    let (id, membership) = group.compact(to)?;
    let status = group.status();
    let hard_state = HardState { term: status.term, vote: status.vote, commit: status.commit };
    let state = Write { number: WriteNumber(0), hard_state, snapshot: None, truncate_from: None, entries: Vec::new() };
    let snapshot = Snapshot { id, membership, handle: slot.0 };
    Some(record::Base { incarnation: replica.id.incarnation, applied, snapshot, state })
}
