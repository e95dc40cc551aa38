//! Requests from clients. The certificate of a connection decides whether they come here or go to the handler for nodes.

use super::{Chunks, Class, Handler, Peer, Reply, Request, event::Event, failure};
use crate::{
    base::{ids::ShardId, limits, sqlstate::SqlState},
    error::{Error, Result},
};
use bytes::Bytes;
use std::{cell::Cell, rc::Rc};

/// Takes the requests of clients. Like a [`Handler`], it must be quick and hand work on.
pub trait ClientHandler {
    /// A request, whose body is a [`kv::Request`](super::kv::Request).
    fn request(self: Rc<Self>, request: Request, reply: Reply);
}

/// Passes on requests for one answer, refuses those for chunks, and drops messages. Without a handler it refuses everything.
pub(super) struct Clients(pub Option<Rc<dyn ClientHandler>>);

impl Handler for Clients {
    fn request(&self, request: Request, reply: Reply) {
        match &self.0 {
            Some(handler) => handler.clone().request(request, reply),
            None => reply.send(Err(not_offered())),
        }
    }

    fn stream(&self, _request: Request, chunks: Chunks) {
        chunks.finish(Err(not_offered()));
    }

    fn message(&self, _from: &Peer, _core: ShardId, _class: Class, _body: Bytes) {}
}

fn not_offered() -> Error {
    Error::new(SqlState::INSUFFICIENT_PRIVILEGE, "this connection takes no such requests")
}

/// Bounds the requests of all clients together. The limits of a connection are not enough: a write runs to its end even if its
/// client has cancelled it.
pub struct Admission {
    calls: Cell<usize>,
    bytes: Cell<usize>,
    bytes_max: usize,
    is_closed: Cell<bool>,
    ended: Event,
}

/// A request's share of an [`Admission`], given back when it is dropped.
pub struct Admitted {
    admission: Rc<Admission>,
    bytes: usize,
}

impl Admission {
    /// Room for requests of `bytes_max` in all, or for one that is longer.
    pub fn new(bytes_max: usize) -> Rc<Admission> {
        let (calls, bytes, is_closed, ended) = Default::default();
        Rc::new(Admission { calls, bytes, bytes_max, is_closed, ended })
    }

    /// Fails with 53000 if there is no room, and with 57P01 after [`Admission::close`].
    pub fn admit(self: &Rc<Self>, bytes: usize) -> Result<Admitted> {
        if self.is_closed.get() {
            return Err(failure::closing());
        }
        let (calls, all_bytes) = (self.calls.get(), self.bytes.get() + bytes);
        if calls >= limits::CLIENT_CALLS_MAX || (calls > 0 && all_bytes > self.bytes_max) {
            return Err(Error::new(SqlState::INSUFFICIENT_RESOURCES, "too many requests of clients are in flight")
                .with_hint("Send fewer or shorter requests at once."));
        }
        self.calls.set(calls + 1);
        self.bytes.set(all_bytes);
        Ok(Admitted { admission: self.clone(), bytes })
    }

    /// Admits no more.
    pub fn close(&self) {
        self.is_closed.set(true);
    }

    /// Resolves when no request is in flight.
    pub async fn until_idle(&self) {
        self.ended.until(|| (self.calls.get() == 0).then_some(())).await;
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let Admission { calls, bytes, ended, .. } = &*self.admission;
        calls.set(calls.get() - 1);
        bytes.set(bytes.get() - self.bytes);
        ended.notify();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admission_bounds_bytes_but_takes_one_long_request() {
        let admission = Admission::new(100);
        let long = admission.admit(500).unwrap();
        assert_eq!(admission.admit(1).err().unwrap().state(), SqlState::INSUFFICIENT_RESOURCES);
        drop(long);
        let _both = (admission.admit(60).unwrap(), admission.admit(40).unwrap());
        assert!(admission.admit(1).is_err());
        admission.close();
        assert_eq!(admission.admit(0).err().unwrap().state(), SqlState::ADMIN_SHUTDOWN);
    }
}
