//! What runs for a fragment request: a plan on a tablet, or a part of an exchange.

use super::{
    driver::Driver,
    exchange::{NO_TABLET, OutboxReader, Producer, Worker},
    owner::Fragments,
};
use crate::{
    base::{batch::Batch, boxed::boxed, ids::TabletId},
    error::Result,
    rpc::{FragmentRequest, Summary},
    sql::plan::{Node, exchange::Port},
};

/// A fragment on this core.
#[allow(clippy::large_enum_variant, reason = "the large one is the common one, and its owners box it")]
pub(super) enum Runner {
    Tablet(Driver),
    Worker(Box<Worker>),
    Producer(Box<Producer>),
    Reader(OutboxReader),
}

impl Runner {
    /// Prepares a fragment. Unless it is [`NO_TABLET`], the tablet was confirmed to be led here.
    pub fn new(fragments: &Fragments, tablet: TabletId, request: FragmentRequest) -> Result<Runner> {
        let Node::Port(port) = &*request.plan else {
            return match tablet {
                NO_TABLET => Worker::new(fragments, request).map(|worker| Runner::Worker(Box::new(worker))),
                _ => Driver::new(fragments.tablet(tablet)?, request).map(Runner::Tablet),
            };
        };
        match &**port {
            Port::Fetch { outbox, consumer } => fragments.exchanges().claim(*outbox, *consumer).map(Runner::Reader),
            Port::Send { input, distribution } => {
                let input = Runner::new(fragments, tablet, FragmentRequest { plan: input.clone(), ..request.clone() })?;
                let sender = fragments.open_outbox(distribution.clone(), request.context.clone())?;
                Ok(Runner::Producer(Box::new(Producer::new(input, sender))))
            }
        }
    }

    /// Connects to the producers of the exchanges that it reads. The first `next` does that too.
    pub async fn connect(&mut self) -> Result<()> {
        match self {
            Runner::Tablet(driver) => driver.connect().await,
            Runner::Worker(worker) => worker.connect().await,
            Runner::Producer(_) | Runner::Reader(_) => Ok(()),
        }
    }

    /// The next batch; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Batch>> {
        // The others are boxed so that short scans do not pay for their size.
        match self {
            Runner::Tablet(driver) => driver.next().await,
            Runner::Worker(worker) => boxed(worker.next()).await,
            Runner::Producer(producer) => boxed(producer.next()).await,
            Runner::Reader(reader) => boxed(reader.next()).await,
        }
    }

    /// What was changed and measured, after the end.
    pub fn take_summary(&mut self) -> Summary {
        match self {
            Runner::Tablet(driver) => driver.take_summary(),
            Runner::Worker(worker) => worker.take_summary(),
            Runner::Producer(producer) => producer.take_summary(),
            Runner::Reader(_) => Summary::default(),
        }
    }
}
