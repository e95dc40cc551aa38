//! Runs a fragment that reads only exchanges. It needs no tablet, so any core can.

use super::{Inbox, NO_TABLET};
use crate::{
    base::{batch::Batch, join::try_join_all},
    error::{Error, Result},
    fragment::{Fragments, scratch::ScratchFile},
    rpc::{FragmentRequest, Summary},
    sql::{
        execute::{Clock, Executor, Measurements, Sent, Source, Step},
        expr::Context,
    },
};
use std::{rc::Rc, sync::Arc};

/// See the module.
pub struct Worker {
    fragments: Fragments,
    executor: Executor,
    /// By the executor's numbers.
    inboxes: Vec<Inbox>,
    is_connected: bool,
    scratch: ScratchFile,
    /// What the reader got, if the fragment is watched.
    sent: Option<Sent>,
    context: Arc<Context>,
}

impl Worker {
    pub fn new(fragments: &Fragments, request: FragmentRequest) -> Result<Worker> {
        let FragmentRequest { plan, context, watched, in_background, .. } = request;
        let clock = watched.then(|| {
            let env = fragments.env().clone();
            Rc::new(move || env.now()) as Clock
        });
        let executor = Executor::within(&plan, context.clone(), fragments.scratch().budget().clone(), clock)?;
        let inbox = |source: &Source| match source {
            Source::Receive(receive) => Ok(Inbox::new(fragments.clone(), receive, in_background)),
            _ => Err(Error::internal("a fragment without a tablet reads something else than an exchange")),
        };
        let inboxes = executor.sources().iter().map(inbox).collect::<Result<Vec<Inbox>>>()?;
        let (node, shard) = (fragments.router().node(), fragments.core());
        Ok(Worker {
            fragments: fragments.clone(),
            executor,
            inboxes,
            is_connected: false,
            scratch: fragments.scratch().file(context.temporary_bytes_max),
            sent: watched.then(|| Sent { node, shard, fragments: 1, ..Sent::default() }),
            context,
        })
    }

    /// Opens the streams from all its producers.
    pub async fn connect(&mut self) -> Result<()> {
        if !self.is_connected {
            try_join_all(self.inboxes.iter_mut().map(|inbox| Box::pin(inbox.connect())).collect()).await?;
            self.is_connected = true;
        }
        Ok(())
    }

    /// The next batch; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Batch>> {
        self.connect().await?;
        let env = self.fragments.env();
        loop {
            match env.run_preemptible(|| self.executor.next()).await? {
                Step::Need(source) => {
                    let began = self.executor.is_watched().then(|| env.now());
                    let batch = self.inboxes[source].next().await?;
                    if let Some(began) = began {
                        self.executor.add_time(source, env.now().saturating_sub(began));
                    }
                    self.executor.feed(source, batch)?;
                }
                Step::Spill => self.scratch.carry_out(&mut self.executor).await?,
                Step::Batch(batch) if batch.rows == 0 => {}
                Step::Batch(batch) => {
                    if let Some(sent) = &mut self.sent {
                        sent.rows += batch.rows as u64;
                        sent.bytes += batch.bytes() as u64;
                    }
                    return Ok(Some(batch));
                }
                Step::Done => return Ok(None),
            }
            env.yield_if_needed().await;
        }
    }

    /// What was measured, after the end.
    pub fn take_summary(&mut self) -> Summary {
        let mut summary = Summary::default();
        if self.context.is_copy() {
            summary.setting_changes = self.context.take_setting_changes();
        }
        if let Some(sent) = self.sent {
            summary.measured = Measurements::of_fragment(NO_TABLET, sent, self.executor.measured().to_vec());
        }
        summary
    }
}
