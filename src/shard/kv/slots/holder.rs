//! The sessions that read slots or own temporary ones.
//!
//! A holder is registered on its core like an open transaction. So any core can ask whether it still exists, and the answer is no
//! as soon as its session has ended or its node has restarted.

use crate::{
    base::{
        boxed::boxed,
        ids::{Seat, TransactionId},
        sqlstate::SqlState,
    },
    error::Error,
    kv::{Kv, Registration},
    rpc::calls,
};
use serde::{Deserialize, Serialize};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    net::SocketAddr,
    rc::{Rc, Weak},
    time::Duration,
};

/// How long a core may take to answer.
pub(super) const ANSWER_WAIT: Duration = Duration::from_millis(500);

/// What the system views show of a slot's reader or owner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Client {
    /// The process id of its session.
    pub pid: i32,
    pub user: String,
    pub application: String,
    pub address: Option<SocketAddr>,
}

/// A session that uses a slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    pub(super) id: TransactionId,
    pub seat: Seat,
    pub client: Client,
    /// When it took the slot, in microseconds since the Unix epoch.
    pub since_micros: i64,
}

impl Holder {
    pub(super) fn new(kv: &Kv, registration: &Registration, mut client: Client) -> Holder {
        let router = kv.router();
        client.application = client.application.chars().take(super::NAME_BYTES_MAX).collect();
        let seat = Seat { node: router.node(), core: router.core() };
        Holder { id: registration.id(), seat, client, since_micros: router.env().wall_micros() }
    }

    /// `None` if its node does not answer.
    pub(super) async fn is_alive(&self, kv: &Kv) -> Option<bool> {
        let (router, Seat { node, core }) = (kv.router(), self.seat);
        let call = calls::FindEnded { transactions: vec![self.id] };
        let ended = if node == router.node() && router.cores().any(|own| own == core) {
            boxed(router.call_core(core, call)).await
        } else if node == router.node() || router.topology().has_left(node) {
            return Some(false);
        } else if kv.control().misses(node) {
            return None;
        } else {
            router.env().timeout(ANSWER_WAIT, boxed(router.call_seat(self.seat, call))).await?
        };
        Some(ended.ok()?.is_empty())
    }

    pub(super) fn refusal(&self, kv: &Kv, slot: &str) -> Error {
        let node = kv.router().topology().name_of(self.seat.node);
        Error::new(
            SqlState::OBJECT_IN_USE,
            format!("replication slot \"{slot}\" is active for PID {}", self.client.pid),
        )
        .with_hint(format!("End that session on node {node}. If the node is down, the slot is free within seconds."))
    }
}

/// Keeps a temporary slot. The slots of one process id go together, when the last of their guards is dropped.
pub struct TemporarySlot(pub(super) Rc<Registration>);

/// Keeps the temporary slots of a session until it ends.
#[derive(Default)]
pub struct TemporarySlots(Cell<Option<TemporarySlot>>);

impl TemporarySlots {
    pub fn keep(&self, slot: Option<TemporarySlot>) {
        self.0.set(slot.or(self.0.take()));
    }
}

/// The sessions of a core that have created temporary slots, by process id.
#[derive(Default)]
pub(super) struct Owners(RefCell<BTreeMap<i32, Weak<Registration>>>);

impl Owners {
    pub fn guard(&self, kv: &Kv, pid: i32) -> TemporarySlot {
        let mut owners = self.0.borrow_mut();
        owners.retain(|_, owner| owner.strong_count() > 0);
        let owner = owners.get(&pid).and_then(Weak::upgrade).unwrap_or_else(|| Rc::new(kv.begin_transaction()));
        owners.insert(pid, Rc::downgrade(&owner));
        TemporarySlot(owner)
    }

    pub fn is(&self, pid: i32, owner: &Holder) -> bool {
        self.0.borrow().get(&pid).and_then(Weak::upgrade).is_some_and(|own| own.id() == owner.id)
    }
}
