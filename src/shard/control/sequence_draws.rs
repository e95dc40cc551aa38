//! The client of `sequence_leader.rs`. All statements of a core that wait for values of one sequence share a call.
//!
//! A call serves only the statements that were waiting when it left, and no value is kept for later ones: another node may have
//! drawn a greater value before they began.

use crate::{
    catalog::{sequence::SequenceRun, sequence_blocks::CounterId, system_tablet},
    env::{TaskClass, signal::Signal},
    error::Result,
    rpc::{Router, calls, reads::follower_term},
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::{Rc, Weak},
};

/// The statements that wait for the next call. A sequence has an entry as long as a task sends its calls.
#[derive(Default)]
pub(super) struct SequenceDraws(RefCell<BTreeMap<CounterId, Vec<Weak<Waiter>>>>);

struct Waiter {
    count: u32,
    outcome: Cell<Option<Result<Option<SequenceRun>>>>,
    done: Signal,
}

impl SequenceDraws {
    /// Up to `count` values, or `None` if the leader declines.
    pub async fn draw(self: &Rc<Self>, router: &Router, id: CounterId, count: u32) -> Result<Option<SequenceRun>> {
        let waiter = Rc::new(Waiter { count: count.max(1), outcome: Cell::new(None), done: Signal::new() });
        if self.enqueue(id, &waiter) {
            router.env().spawn(TaskClass::Query, self.clone().send_calls(router.clone(), id)).detach();
        }
        loop {
            if let Some(outcome) = waiter.outcome.take() {
                return outcome;
            }
            waiter.done.wait().await;
        }
    }

    /// Returns whether the sequence needs a task.
    fn enqueue(&self, id: CounterId, waiter: &Rc<Waiter>) -> bool {
        let mut queues = self.0.borrow_mut();
        let is_first = !queues.contains_key(&id);
        let queue = queues.entry(id).or_default();
        // Cancelled statements must not make the queue grow during a slow call.
        if queue.len() == queue.capacity() {
            queue.retain(|waiter| waiter.strong_count() > 0);
        }
        queue.push(Rc::downgrade(waiter));
        is_first
    }

    async fn send_calls(self: Rc<Self>, router: Router, id: CounterId) {
        let mut waiting: Vec<Weak<Waiter>> = Vec::new();
        loop {
            waiting.append(self.0.borrow_mut().entry(id).or_default());
            let count =
                waiting.iter().filter_map(Weak::upgrade).map(|waiter| waiter.count).fold(0, u32::saturating_add);
            if count == 0 {
                self.0.borrow_mut().remove(&id);
                return;
            }
            let (system, catalog) = (system_tablet(&router.catalog()), router.catalog_version());
            let follower = follower_term(&router, system);
            let call = calls::DrawSequence { oid: id.0, generation: id.1, catalog, count, follower };
            deal(router.call(system, call).await, &mut waiting);
        }
    }
}

/// Gives the waiters their values in turn. Those for whom none is left stay.
fn deal(reply: Result<Option<SequenceRun>>, waiting: &mut Vec<Weak<Waiter>>) {
    let mut left = Some(reply);
    waiting.retain(|waiter| {
        let Some(waiter) = waiter.upgrade() else { return false };
        let outcome = match left.clone() {
            None => return true,
            Some(Ok(Some(run))) => {
                let (own, rest) = run.split(waiter.count);
                left = rest.map(|rest| Ok(Some(rest)));
                Ok(Some(own))
            }
            Some(refusal) => refusal,
        };
        waiter.outcome.set(Some(outcome));
        waiter.done.set();
        false
    });
}
