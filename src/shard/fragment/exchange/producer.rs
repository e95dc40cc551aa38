//! The producing end of an exchange: runs a fragment, and distributes its rows over the queues of an outbox.

use super::{interrupted, outbox::Outbox};
use crate::{
    base::{
        batch::{Batch, Column, ColumnData},
        boxed::boxed,
        ids::{NodeId, Seat, ShardId},
    },
    error::{Error, Result},
    fragment::{FragmentStream, Fragments, runner::Runner},
    rpc::Summary,
    sql::{
        execute::{
            memory::Held,
            partition::{Destination, Partitioner},
        },
        expr::Context,
        plan::exchange::{Distribution, OutboxId},
    },
};
use futures_lite::future;
use std::{rc::Rc, sync::Arc};

/// The writing end of an outbox. Dropping it before [`Sender::finish`] fails the consumers.
pub struct Sender {
    fragments: Fragments,
    id: OutboxId,
    outbox: Rc<Outbox>,
    builds_filter: bool,
    partitioner: Partitioner,
    /// The memory of the partitioner.
    held: Held,
    context: Arc<Context>,
}

impl Sender {
    pub(super) fn new(
        fragments: Fragments,
        id: OutboxId,
        outbox: Rc<Outbox>,
        distribution: Distribution,
        context: Arc<Context>,
    ) -> Sender {
        let (builds_filter, partitioner) = (distribution.built_words > 0, Partitioner::new(distribution));
        let held = fragments.scratch().budget().hold(partitioner.bytes());
        Sender { fragments, id, outbox, builds_filter, partitioner, held, context }
    }

    /// Where consumers find its rows.
    pub fn id(&self) -> OutboxId {
        self.id
    }

    /// Queues rows without waiting for the consumers. What does not fit in memory is spilled.
    pub async fn send(&mut self, batch: Batch) -> Result<()> {
        let full = self.fragments.env().run_preemptible(|| self.partitioner.push(batch, &self.context)).await?;
        self.queue(full).await
    }

    /// Queues the remaining rows, and ends the queues. Returns the Bloom filter of the keys, if it was to build one.
    pub async fn finish(&mut self) -> Result<Vec<u64>> {
        let (rest, filter) = (self.partitioner.finish(), self.partitioner.take_filter());
        self.queue(rest).await?;
        self.outbox.close(Ok(()));
        Ok(filter)
    }

    async fn queue(&mut self, batches: Vec<(Destination, Batch)>) -> Result<()> {
        self.held.change(self.partitioner.bytes());
        for (destination, batch) in batches {
            self.outbox.push(destination, batch).await?;
        }
        Ok(())
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        self.fragments.exchanges().remove(self.id.number);
        if !self.outbox.is_closed() {
            self.outbox.close(Err(interrupted()));
        }
    }
}

/// A fragment whose root is [`Port::Send`](crate::sql::plan::exchange::Port::Send).
pub struct Producer {
    /// `None` once it has ended.
    input: Option<Runner>,
    sender: Sender,
    is_announced: bool,
    summary: Summary,
}

impl Producer {
    pub(in crate::fragment) fn new(input: Runner, sender: Sender) -> Producer {
        Producer { input: Some(input), sender, is_announced: false, summary: Summary::default() }
    }

    /// The outbox's id, then the filter if it builds one, and the end when all consumers have ended.
    pub async fn next(&mut self) -> Result<Option<Batch>> {
        if let Some(input) = self.input.as_mut().filter(|_| !self.is_announced) {
            // Its own producers end only when it has been their reader, even if nothing is asked of it.
            input.connect().await?;
            self.is_announced = true;
            let OutboxId { seat, number } = self.sender.id;
            return Ok(Some(words([seat.node.0.into(), seat.core.0.into(), number])));
        }
        if self.input.is_some() && self.sender.builds_filter {
            // The consumers start only after the filter, so there is no demand to wait for.
            let filter = self.produce(false).await?;
            self.release_input();
            return Ok(Some(words(filter)));
        }
        let outbox = self.sender.outbox.clone();
        if self.input.is_some() {
            let abandoned = async {
                outbox.wait_for_readers().await;
                Ok(Vec::new())
            };
            // An error belongs to the consumers: they may never need these rows.
            if let Err(error) = future::or(abandoned, self.produce(true)).await {
                outbox.close(Err(error));
            }
            self.release_input();
        }
        outbox.wait_for_readers().await;
        Ok(None)
    }

    /// What its fragment has done.
    pub fn take_summary(&mut self) -> Summary {
        std::mem::take(&mut self.summary)
    }

    async fn produce(&mut self, is_on_demand: bool) -> Result<Vec<u64>> {
        while let Some(input) = &mut self.input {
            if is_on_demand {
                self.sender.outbox.wait_for_demand().await;
            }
            let Some(batch) = boxed(input.next()).await? else { break };
            self.sender.send(batch).await?;
            self.sender.fragments.env().yield_if_needed().await;
        }
        self.sender.finish().await
    }

    fn release_input(&mut self) {
        if let Some(mut input) = self.input.take() {
            self.summary = input.take_summary();
        }
    }
}

fn words(words: impl IntoIterator<Item = u64>) -> Batch {
    let data = ColumnData::Int8(words.into_iter().map(u64::cast_signed).collect());
    Batch::from_columns(vec![Column { data, nulls: None }])
}

/// The second batch of a producer that builds a filter, which comes after its last row.
pub async fn read_filter(producer: &mut FragmentStream) -> Result<Vec<u64>> {
    match producer.next().await?.and_then(|mut batch| batch.columns.pop()) {
        Some(Column { data: ColumnData::Int8(words), .. }) => Ok(words.into_iter().map(i64::cast_unsigned).collect()),
        _ => Err(malformed()),
    }
}

/// The first batch of a producer.
pub async fn read_outbox_id(producer: &mut FragmentStream) -> Result<OutboxId> {
    let words = read_filter(producer).await?;
    let &[node, core, number] = words.as_slice() else { return Err(malformed()) };
    let node = NodeId(node.try_into().map_err(|_| malformed())?);
    let core = ShardId(core.try_into().map_err(|_| malformed())?);
    Ok(OutboxId { seat: Seat { node, core }, number })
}

fn malformed() -> Error {
    Error::internal("the producer of an exchange has sent something else than its outbox or its filter")
}
