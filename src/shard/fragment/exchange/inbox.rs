//! The consuming end of an exchange: one stream from each producer.

use super::{FanIn, NO_TABLET, as_interruption, no_free_streams};
use crate::{
    base::{batch::Batch, join::try_join_all, position::Intervals, time::Timestamp},
    error::{Error, Result},
    fragment::Fragments,
    rpc::FragmentRequest,
    sql::{
        expr::Context,
        plan::{
            Node,
            exchange::{OutboxId, Port, Receive},
        },
    },
    txn::ReadView,
};
use std::{sync::Arc, time::Duration};

/// How long to wait for free streams. Those in use may belong to queries that wait for streams themselves.
const CONNECT_MAX: Duration = Duration::from_secs(30);

/// See the module.
pub struct Inbox {
    fragments: Fragments,
    producers: Vec<OutboxId>,
    consumer: usize,
    in_background: bool,
    streams: Option<FanIn>,
}

impl Inbox {
    pub fn new(fragments: Fragments, receive: &Receive, in_background: bool) -> Inbox {
        let (producers, consumer) = (receive.producers.clone(), receive.consumer);
        Inbox { fragments, producers, consumer, in_background, streams: None }
    }

    /// Opens the streams, unless they are open.
    pub async fn connect(&mut self) -> Result<()> {
        if self.streams.is_some() {
            return Ok(());
        }
        let context = Arc::new(Context::default());
        let start = |producer: &OutboxId| {
            let request = FragmentRequest {
                plan: Arc::new(Node::Port(Box::new(Port::Fetch { outbox: producer.number, consumer: self.consumer }))),
                context: context.clone(),
                view: ReadView::at(Timestamp::MIN),
                positions: Intervals::default(),
                modify: None,
                watched: false,
                in_background: self.in_background,
                // It ends with the fragment that reads it.
                time_left: None,
            };
            Box::pin(self.fragments.start_at(producer.seat, NO_TABLET, request))
        };
        let starting = try_join_all(self.producers.iter().map(start).collect());
        let streams = self.fragments.env().timeout(CONNECT_MAX, starting).await.ok_or_else(no_free_streams)?;
        self.streams = Some(FanIn::new(&self.fragments, streams.map_err(as_interruption)?, self.in_background));
        Ok(())
    }

    /// The next rows; `None` when all producers have ended.
    pub async fn next(&mut self) -> Result<Option<Batch>> {
        self.streams
            .as_mut()
            .ok_or_else(|| Error::internal("an exchange was read before it was connected"))?
            .next()
            .await
    }
}
