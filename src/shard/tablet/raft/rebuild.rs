//! Replaces the damaged tree of a follower by a copy of the leader's, while the follower goes on replicating.
//!
//! 1. The follower begins to retain the entries that it applies, in memory and in the core's log, and asks its leader for a copy.
//! 2. The leader sends a tablet snapshot into the follower's second folder (`send.rs`). Its Raft group takes no part in that.
//! 3. The follower applies the retained entries after the snapshot's index to the copy, and switches folders with one log record.
//!
//! Invariants: the replica's term, vote and Raft log are untouched; the damaged tree stays until that record is durable.

use super::{
    Replica, Replicas,
    arrive::Arrival,
    keep, record,
    send::{Transfer, led_term},
};
use crate::{
    base::{
        ids::{NodeId, Seat, TabletId},
        sqlstate::SqlState,
    },
    cluster::proto::{CopyProgress, CopyRequest},
    env::{Task, TaskClass},
    error::{Error, Result},
    replication::raft::{Entry, Index, Payload, ReplicaId, Term},
    storage::log::LogPosition,
    txn::Follower,
};
use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    rc::Rc,
    time::Duration,
};

/// The retained entries may take so many times the memory of a Raft log. If more arrive, the next attempt sends only newer files.
const RETAINED_LOGS: usize = 4;
/// How long the follower may take to apply what the copy has, and how often it is checked.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);
const CATCH_UP_POLL: Duration = Duration::from_millis(20);

/// The copies that a replica sends, and the one that it awaits.
#[derive(Default)]
pub(super) struct Transfers {
    outgoing: RefCell<BTreeMap<ReplicaId, Outgoing>>,
    retained: RefCell<Option<Retained>>,
}

struct Outgoing {
    handle: u64,
    progress: Rc<RefCell<Result<CopyProgress>>>,
    /// Dropping it ends the transfer.
    _task: Task<()>,
}

/// The latest entries that were applied since a rebuild began.
struct Retained {
    /// The applied index at that time.
    from: u64,
    entries: VecDeque<Entry>,
    bytes: usize,
    bytes_max: usize,
}

impl Transfers {
    /// The index after which the core's log must keep all entries.
    pub fn needed_from(&self) -> u64 {
        self.retained.borrow().as_ref().map_or(u64::MAX, |retained| retained.from)
    }

    /// Retains entries that are being applied, if a rebuild needs them.
    pub fn retain(&self, entries: &[Entry]) {
        let Some(retained) = &mut *self.retained.borrow_mut() else { return };
        retained.bytes += entries.iter().map(Entry::size).sum::<usize>();
        retained.entries.extend(entries.iter().cloned());
        while retained.bytes > retained.bytes_max && retained.pop().is_some() {}
    }

    /// Ends the rebuild in flight, if there is one.
    pub fn cancel(&self) {
        self.retained.take();
    }
}

impl Retained {
    fn pop(&mut self) -> Option<Entry> {
        self.entries.pop_front().inspect(|entry| self.bytes -= entry.size())
    }
}

fn put_off(why: &str) -> Error {
    Error::new(SqlState::CANNOT_CONNECT_NOW, why)
}

impl Replicas {
    /// Begins to send a follower a copy of the tree, or tells how far that has come.
    pub fn send_copy(&self, request: CopyRequest) -> Result<CopyProgress> {
        let (tablet, handle, term) = (TabletId(request.tablet), request.handle, Term(request.term));
        let to = ReplicaId { node: NodeId(request.node), incarnation: request.incarnation };
        let leads = |it: &Rc<Replica>| led_term(it) == Some(term) && it.group.borrow().membership().contains(to);
        let replica = self.replica(tablet).filter(leads).ok_or_else(|| self.led_elsewhere(tablet))?;
        replica.integrity.note_damaged_follower(to, self.env().now());
        let mut outgoing = replica.integrity.transfers.outgoing.borrow_mut();
        if let Some(known) = outgoing.get(&to).filter(|known| known.handle == handle) {
            return known.progress.borrow().clone();
        }
        outgoing.retain(|id, _| *id != to && replica.group.borrow().membership().contains(*id));
        if replica.integrity.is_damaged() {
            return Err(put_off("the leader's copy is damaged too"));
        }
        // It may be getting an ordinary snapshot, which replaces its tree as well.
        if replica.group.borrow().lagging_replicas().contains(&to) || self.is_paused_for(tablet, to.node) {
            return Err(put_off("the replica has to catch up first"));
        }
        let progress = Rc::new(RefCell::new(Ok(CopyProgress::default())));
        let (replicas, sender, outcome) = (self.clone(), replica.clone(), progress.clone());
        let sending = async move {
            let sent = send(Transfer { replicas: &replicas, replica: &sender, to, handle, term }).await;
            *outcome.borrow_mut() = sent.map(|index| CopyProgress { index: Some(index.0) });
        };
        outgoing.insert(to, Outgoing { handle, progress, _task: self.env().spawn(TaskClass::Background, sending) });
        Ok(CopyProgress::default())
    }
}

async fn send(transfer: Transfer<'_>) -> Result<Index> {
    let Transfer { replicas, replica, to, term, .. } = transfer;
    let _turn = replicas.0.sending.turn().await;
    let image = replica.lsm().filter(|_| led_term(replica) == Some(term)).and_then(|lsm| Some((lsm, replica.image()?)));
    let (lsm, (index, imaging)) = image.ok_or_else(|| put_off("the replica leads no more"))?;
    tracing::info!(tablet = %replica.tablet, to = replicas.name_of(to.node), "sending a copy to a damaged replica");
    transfer.send_image(&lsm, &imaging).await.map(|()| index)
}

/// One attempt of a damaged follower. Dropping it releases the retained entries.
pub struct Rebuild {
    replicas: Replicas,
    replica: Rc<Replica>,
    /// Where to send [`Rebuild::request`] until the reply has an index.
    pub leader: Seat,
    pub request: CopyRequest,
}

impl Drop for Rebuild {
    fn drop(&mut self) {
        self.replica.integrity.transfers.cancel();
    }
}

impl Rebuild {
    /// Fails unless the replica follows a leader.
    pub fn begin(replicas: &Replicas, replica: &Rc<Replica>) -> Result<Rebuild> {
        let status = replica.group.borrow().status();
        let leader = status.leader.filter(|leader| *leader != replica.id);
        let core = leader.and_then(|leader| replicas.0.link.borrow().as_ref()?.core_of(leader, replica.tablet));
        let (leader, core) = leader.zip(core).ok_or_else(|| put_off("no sound replica leads the tablet"))?;
        let bytes_max = RETAINED_LOGS * replicas.0.options.raft.log_bytes_max;
        let retained = Retained { from: replica.applied(), entries: VecDeque::new(), bytes: 0, bytes_max };
        replica.integrity.transfers.retained.replace(Some(retained));
        let request = CopyRequest {
            tablet: replica.tablet.0,
            node: replica.id.node.0,
            incarnation: replica.id.incarnation,
            term: status.term.0,
            handle: replicas.env().random_u64(),
        };
        Ok(Rebuild {
            replicas: replicas.clone(),
            replica: replica.clone(),
            leader: Seat { node: leader.node, core },
            request,
        })
    }

    /// Switches to the copy, which has arrived and has all entries up to `index`.
    pub async fn finish(self, index: u64) -> Result<()> {
        let (env, replica) = (self.replicas.env(), &self.replica);
        let until = env.now() + CATCH_UP_MAX;
        while replica.applied() < index && env.now() < until {
            env.sleep(CATCH_UP_POLL).await;
        }
        let arrival = replica.arrival.borrow_mut().take_if(|arrival| arrival.is_ready(self.request.handle));
        let Some(Arrival::Ready { mut follower, .. }) = arrival else {
            return Err(put_off("another snapshot has taken the copy's place"));
        };
        let receiving = replica.begin_receiving();
        let mut applied = index;
        while self.apply_next(&mut follower, index, &mut applied)? {
            follower.lsm().throttle().await;
            env.yield_if_needed().await;
        }
        // No await from here on: the copy must stay level with the tree that it replaces.
        let base = keep::base_of(replica, Index(0), index, replica.slot.get().other());
        let base = base.ok_or_else(|| put_off("a snapshot is being installed"))?;
        let end = self.replicas.0.log.append(&[&record::base(replica.tablet, &base)])?;
        drop(receiving);
        let old = replica.replace_tree(follower);
        self.replicas.give_up(replica, old, end);
        self.replicas.watch_tree(replica);
        Ok(())
    }

    /// Applies the entry after `applied` to the copy of `index`. False once the copy has all that the replica has applied.
    fn apply_next(&self, copy: &mut Follower, index: u64, applied: &mut u64) -> Result<bool> {
        let replica = &self.replica;
        // Another leader of a leader-follower tablet may have other entries at these indexes.
        if !self.replicas.0.keeps(replica) || replica.group.borrow().status().term.0 != self.request.term {
            return Err(put_off("the tablet has another leader"));
        }
        let mut retained = replica.integrity.transfers.retained.borrow_mut();
        let retained = retained.as_mut().filter(|retained| retained.from <= index);
        let retained = retained.ok_or_else(|| put_off("the copy is older than the replica"))?;
        match std::iter::from_fn(|| retained.pop()).find(|entry| entry.id.index.0 > *applied) {
            None if *applied == replica.applied() => Ok(false),
            Some(entry) if entry.id.index.0 == *applied + 1 => {
                *applied += 1;
                if let Payload::Command(bytes) = &entry.payload {
                    copy.apply(LogPosition(*applied), bytes)?;
                }
                Ok(true)
            }
            _ => Err(put_off("the copy and the replica are too far apart")),
        }
    }
}
