//! Serves a batch with one authentication, one authorization and at most one task. Cached reads take none.

use super::{Server, namespace_of, records::consistency_of};
use crate::{
    base::time::Timestamp,
    coordinator::{
        NamespaceUse,
        record_batch::{self, Gets},
    },
    env::TaskClass,
    error::Result,
    server::auth::check_use,
    transport::{
        Admitted, Reply,
        kv::{BatchItem, BatchResults, Request, batch::encode_results},
    },
};
use std::rc::Rc;

/// A batch that has arrived.
pub(super) struct Received {
    /// The name of the driver or router that has sent it.
    pub certificate: Rc<str>,
    pub request: Request,
    pub items: Vec<BatchItem>,
    pub admitted: Admitted,
}

pub(super) fn serve(server: Rc<Server>, received: Received, reply: Reply) {
    let started = match start_gets(&server, &received) {
        Some(gets) if gets.is_complete() => {
            return send(&server, reply, Ok(gets.into_results(&server.coordinator).into()));
        }
        started => started,
    };
    let env = server.coordinator.shard().env().clone();
    let work = async move {
        let results = match started {
            Some(mut gets) => {
                gets.read_rest(&server.coordinator).await;
                Ok(gets.into_results(&server.coordinator).into())
            }
            None => run(&server, &received).await,
        };
        send(&server, reply, results);
        drop(received.admitted);
    };
    env.spawn(TaskClass::Query, work).detach();
}

/// `None` unless these are gets of a known login that may read the namespace. [`run`] reports what is wrong.
fn start_gets(Server { coordinator, guard, .. }: &Server, Received { request, items, .. }: &Received) -> Option<Gets> {
    if request.is_write() {
        return None;
    }
    let (principal, namespace) = (guard.recognize(coordinator, request.login.as_ref())?, namespace_of(request));
    coordinator.access().check_namespace(&principal, namespace, NamespaceUse::Read).ok()?;
    Gets::start(coordinator, namespace, items).ok()
}

async fn run(server: &Server, received: &Received) -> Result<BatchResults> {
    let (coordinator, Received { certificate, request, items, .. }) = (&server.coordinator, received);
    let principal = server.guard.authenticate(coordinator, certificate, request.login.as_ref()).await?;
    let namespace = namespace_of(request);
    if !request.is_write() {
        check_use(coordinator, &principal, namespace, NamespaceUse::Read).await?;
        return record_batch::get(coordinator, namespace, items).await.map(BatchResults::from);
    }
    for (is_put, wanted) in [(true, NamespaceUse::Write), (false, NamespaceUse::Delete)] {
        if items.iter().any(|item| item.value.is_some() == is_put) {
            check_use(coordinator, &principal, namespace, wanted).await?;
        }
    }
    match request.batch_clock.map(Timestamp) {
        Some(after) => record_batch::write_after(coordinator, namespace, items, consistency_of(request)?, after).await,
        None => record_batch::write(coordinator, namespace, items).await.map(BatchResults::from),
    }
}

fn send(server: &Server, reply: Reply, results: Result<BatchResults>) {
    reply.send(results.map(|results| encode_results(results, server.coordinator.routes().version())));
}
