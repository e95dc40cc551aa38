//! Reads the exchanges of a query (`gather.rs`).

use super::{
    gather::{Feed, Later, keyspace_of, note, targets_of},
    merging::Merging,
    starter::FragmentStarter,
};
use crate::{
    base::{batch::Batch, boxed::boxed},
    catalog::Catalog,
    error::{Error, Result},
    fragment::FragmentStream,
    sql::{
        execute::Measurements,
        expr::Context,
        plan::{Gather, Targets},
        routing::OrderedTargets,
    },
};

impl Feed {
    /// An exchange whose partitions are chosen, and none of whose fragments has started.
    pub(super) fn exchange(gather: &Gather, catalog: &Catalog, context: &Context) -> Result<Feed> {
        let plan = gather.input.clone();
        let Targets::InOrder { pruning, reverse } = &gather.targets else {
            return Ok(Feed::Waiting {
                plan,
                targets: targets_of(gather, catalog, context)?,
                merge: gather.merge.clone(),
            });
        };
        let targets = OrderedTargets::new(pruning, *reverse, keyspace_of(gather, catalog)?.clone(), context);
        Ok(Feed::Serial { plan, stream: None, later: Later::InOrder(targets) })
    }

    /// The fragments that were started.
    pub(super) fn streams(&self) -> &[FragmentStream] {
        match self {
            Feed::Streams(streams) | Feed::Merge(Merging { streams, .. }) => streams,
            Feed::Serial { stream, .. } => stream.as_slice(),
            Feed::Waiting { .. } | Feed::Row(_) | Feed::Ready(_) | Feed::View(_) => &[],
            // These run queries of their own.
            Feed::Subquery(_) | Feed::Inner(_) | Feed::Past(_) | Feed::Staged(_) | Feed::Rounds(_) => &[],
        }
    }

    /// The next rows; notes in `measured` what the fragments did that have ended.
    pub(super) async fn next(
        &mut self,
        starter: &FragmentStarter<'_>,
        mut measured: Option<&mut Measurements>,
    ) -> Result<Option<Batch>> {
        match self {
            Feed::Waiting { .. }
            | Feed::Row(_)
            | Feed::View(_)
            | Feed::Subquery(_)
            | Feed::Inner(_)
            | Feed::Past(_)
            | Feed::Rounds(_)
            | Feed::Staged(_) => Err(Error::internal("a source was read before it was started")),
            Feed::Ready(batches) => Ok(batches.pop_front()),
            Feed::Merge(merge) => merge.next(starter.shard.scratch().budget().batch_bytes(), measured).await,
            Feed::Serial { plan, stream, later } => loop {
                if let Some(running) = stream {
                    if let Some(batch) = running.next().await? {
                        return Ok(Some(batch));
                    }
                    note(running, measured.as_deref_mut());
                    *stream = None;
                }
                let Some(target) = later.next() else { return Ok(None) };
                *stream = boxed(starter.start_all(plan, vec![target])).await?.pop();
            },
            Feed::Streams(streams) => {
                let batch = FragmentStream::next_of(streams).await?;
                if batch.is_none() {
                    streams.drain(..).for_each(|mut ended| note(&mut ended, measured.as_deref_mut()));
                }
                Ok(batch)
            }
        }
    }
}
