//! The exchanges of one core: its outboxes, and the admission of the statements that it coordinates.

use super::{
    Sender, interrupted,
    outbox::{Outbox, OutboxReader},
};
use crate::{
    base::{
        hash::HashMap,
        ids::{Seat, ShardId},
        sqlstate::SqlState,
    },
    env::signal::Signal,
    error::{Error, Result},
    fragment::Fragments,
    sql::{
        expr::Context,
        plan::exchange::{Distribution, OutboxId},
    },
};
use std::{cell::RefCell, rc::Rc, sync::Arc, time::Duration};

/// Producers on one core. Each takes one of the streams that another core may have open to it.
const OUTBOXES_MAX: usize = 512;
/// Statements with exchanges that run at once in a whole cluster, about. Each already keeps all cores busy.
const STATEMENTS_MAX: usize = 24;
/// A statement goes ahead if no other has finished for this long: those that run may be idle cursors.
const ADMISSION_WAIT_MAX: Duration = Duration::from_secs(1);

/// See the module.
#[derive(Default)]
pub struct Exchanges {
    outboxes: RefCell<HashMap<u64, Rc<Outbox>>>,
    /// The admissions of each statement, by its seed.
    statements: RefCell<HashMap<u64, usize>>,
    finished: Signal,
}

impl Exchanges {
    /// Becomes the only reader of a queue.
    pub fn claim(&self, outbox: u64, consumer: usize) -> Result<OutboxReader> {
        let outbox = self.outboxes.borrow().get(&outbox).cloned();
        outbox.and_then(|outbox| OutboxReader::claim(outbox, consumer)).ok_or_else(interrupted)
    }

    pub(super) fn remove(&self, outbox: u64) {
        self.outboxes.borrow_mut().remove(&outbox);
    }
}

/// Lets a statement run exchanges until it is dropped.
pub struct Admission {
    fragments: Fragments,
    statement: u64,
}

impl Drop for Admission {
    fn drop(&mut self) {
        let exchanges = self.fragments.exchanges();
        let mut statements = exchanges.statements.borrow_mut();
        match statements.get_mut(&self.statement) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                statements.remove(&self.statement);
                exchanges.finished.set();
            }
        }
    }
}

impl Fragments {
    /// The cores that stages without a table run on: those of every node that this one reaches.
    pub fn workers(&self) -> Vec<Seat> {
        let (router, topology) = (self.router(), self.router().topology());
        let mut seats: Vec<Seat> = router.cores().map(|core| Seat { node: router.node(), core }).collect();
        if router.has_other_nodes() {
            let others = topology.members.iter().filter(|(node, _)| **node != router.node());
            for (&node, member) in others.filter(|(_, member)| !member.is_lost && !member.is_leaving) {
                let cores = (0..member.cores.saturating_sub(member.draining)).map(ShardId);
                seats.extend(cores.map(|core| Seat { node, core }).filter(|seat| router.is_reachable(*seat)));
            }
        }
        seats
    }

    /// Waits until this core coordinates few enough statements with exchanges. One that is admitted already does not wait.
    pub async fn admit(&self, context: &Context, workers: usize) -> Admission {
        let (exchanges, statement) = (self.exchanges(), context.seed);
        let is_crowded = || {
            let statements = exchanges.statements.borrow();
            statements.len() >= (STATEMENTS_MAX / workers.max(1)).max(2) && !statements.contains_key(&statement)
        };
        while is_crowded() && self.env().timeout(ADMISSION_WAIT_MAX, exchanges.finished.wait()).await.is_some() {}
        *exchanges.statements.borrow_mut().entry(statement).or_default() += 1;
        Admission { fragments: self.clone(), statement }
    }

    /// Makes an outbox on this core.
    pub fn open_outbox(&self, distribution: Distribution, context: Arc<Context>) -> Result<Sender> {
        let mut outboxes = self.exchanges().outboxes.borrow_mut();
        if outboxes.len() >= OUTBOXES_MAX {
            return Err(Error::new(SqlState::INSUFFICIENT_RESOURCES, "too many queries exchange rows on one core")
                .with_hint("Close open cursors, run fewer large queries at once, or set distdb.exchange to off."));
        }
        // Random, so that a request from before a restart finds no other outbox under its number.
        let mut number = self.env().random_u64();
        while outboxes.contains_key(&number) {
            number = number.wrapping_add(1);
        }
        let outbox = Rc::new(Outbox::new(self.env().clone(), self.scratch(), distribution.consumers, &context));
        outboxes.insert(number, outbox.clone());
        let id = OutboxId { seat: Seat { node: self.router().node(), core: self.core() }, number };
        Ok(Sender::new(self.clone(), id, outbox, distribution, context))
    }

    /// How many producers of exchanges there are on this core.
    pub fn outboxes(&self) -> usize {
        self.exchanges().outboxes.borrow().len()
    }
}
