//! One batch, from the callers that fill it to the results that they share.
//!
//! An operation has no message or allocation of its own: its caller encodes it into the request, and later reads its result by its
//! place. So few cache lines pass between the threads.

use super::{dispatch::completion_unknown, ended, lock, multi_batch::Replicated};
use crate::{
    env::wait::{Answer, Promise, Stopwatch, oneshot},
    error::{Effect, Result},
    transport::kv::{BatchResults, Call, ItemEffect, ItemResult, batch::Packer},
};
use std::{
    future::poll_fn,
    mem::take,
    sync::{Arc, Mutex, OnceLock},
    task::{Poll, Waker},
    time::Duration,
};

/// The room that is made in advance for wakers.
const USUAL_ITEMS: usize = 48;

/// Each kind has its own batches, so that no get waits for a sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Get,
    Write,
}

/// A get, put or delete.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    pub kind: Kind,
    /// The partition key and the clustering key.
    pub key: [&'a [u8]; 2],
    pub value: Option<&'a [u8]>,
    /// For a write: the clock of its user's session.
    pub clock: u64,
}

/// Dropping it wakes its callers.
pub(super) struct Batch {
    kind: Kind,
    packer: Packer,
    pub count: usize,
    /// The latest of its operations.
    pub clock: u64,
    /// Started by the oldest operation.
    pub age: Stopwatch,
    shared: Arc<Shared>,
}

struct Results {
    items: Vec<ItemResult>,
    operations: Vec<Replicated>,
}

struct Shared {
    results: OnceLock<Result<Results>>,
    /// Started before the results are set.
    answered: OnceLock<Stopwatch>,
    /// By place.
    wakers: Mutex<Vec<Option<Waker>>>,
    /// Dropped with the last ticket.
    collected: OnceLock<Promise<()>>,
}

/// An operation's place in a batch.
pub(super) struct Ticket {
    shared: Arc<Shared>,
    place: usize,
    age: Stopwatch,
}

impl Batch {
    pub fn new(kind: Kind, age: Stopwatch) -> Batch {
        let shared = Arc::new(Shared {
            results: OnceLock::new(),
            answered: OnceLock::new(),
            collected: OnceLock::new(),
            wakers: Mutex::new(Vec::with_capacity(USUAL_ITEMS)),
        });
        Batch { kind, packer: Packer::default(), count: 0, clock: 0, age, shared }
    }

    /// `None` if it is full.
    pub fn push(&mut self, item: &Item<'_>, age: Stopwatch) -> Option<Ticket> {
        if !self.packer.push_parts(item.key, item.value) {
            return None;
        }
        self.count += 1;
        self.clock = self.clock.max(item.clock);
        Some(Ticket { shared: self.shared.clone(), place: self.count - 1, age })
    }

    /// Resolves when it has been answered, and all callers have taken their results or left.
    pub fn collected(&self) -> Answer<()> {
        let (promise, collected) = oneshot();
        self.shared.collected.get_or_init(|| promise);
        collected
    }

    pub fn take_call(&mut self) -> Call {
        take(&mut self.packer).into_call(self.kind != Kind::Get)
    }

    /// Operations beyond the last result count as undone.
    pub fn answer(self, results: Result<BatchResults>) {
        let results = results.map(|BatchResults { results, operations }| Results {
            items: results,
            operations: operations.into_iter().map(Replicated::new).collect(),
        });
        self.shared.answered.get_or_init(Stopwatch::start);
        self.shared.results.get_or_init(|| results);
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        let effect = if self.kind == Kind::Get { Effect::NotDone } else { Effect::Unknown };
        self.shared.results.get_or_init(|| Err(ended().with_effect(effect)));
        let mut wakers = take(&mut *lock(&self.shared.wakers));
        // The operations of a call such as `get_many` have one task.
        wakers.dedup_by(|next, last| matches!((next, last), (Some(next), Some(last)) if next.will_wake(last)));
        wakers.into_iter().flatten().for_each(Waker::wake);
    }
}

impl Ticket {
    /// What the batch has done with the operation. `None` means nothing, so the caller may send it singly.
    pub async fn effect(&self, timeout: Duration) -> Result<Option<&ItemEffect>> {
        match poll_fn(|context| self.poll_results(context.waker())).await {
            Ok(results) => match results.items.get(self.place).and_then(|result| result.effect.as_ref()) {
                Some(ItemEffect::Unknown(why)) => Err(completion_unknown(why)),
                effect => Ok(effect),
            },
            Err(error) if error.effect() == Effect::Unknown || self.spent() >= timeout => Err(error.clone()),
            Err(_) => Ok(None),
        }
    }

    /// What the batch has used of the operation's timeout. A caller that polls late loses none of it.
    pub fn spent(&self) -> Duration {
        self.shared.answered.get().map_or_else(|| self.age.elapsed(), |answered| self.age.until(answered))
    }

    /// The multi-leader operation that has committed this write.
    pub fn replicated(&self) -> Option<&Replicated> {
        self.shared.results.get()?.as_ref().ok()?.operations.iter().find(|operation| operation.has_item(self.place))
    }

    fn poll_results(&self, waker: &Waker) -> Poll<&Result<Results>> {
        if self.shared.results.get().is_none() {
            let mut wakers = lock(&self.shared.wakers);
            if wakers.len() <= self.place {
                wakers.resize(self.place + 1, None);
            }
            match &mut wakers[self.place] {
                Some(known) => known.clone_from(waker),
                empty => *empty = Some(waker.clone()),
            }
        }
        // The batch sets the results before it takes the wakers: either this check sees them, or the batch sees the waker.
        self.shared.results.get().map_or(Poll::Pending, Poll::Ready)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_stands_still_between_the_answer_and_the_next_poll() {
        let mut batch = Batch::new(Kind::Get, Stopwatch::start());
        let item = Item { kind: Kind::Get, key: [b"a", b""], value: None, clock: 0 };
        let ticket = batch.push(&item, Stopwatch::start()).unwrap();
        batch.answer(Ok(BatchResults::default()));
        let spent = ticket.spent();
        while ticket.age.elapsed() <= spent {}
        assert_eq!(ticket.spent(), spent);
    }
}
