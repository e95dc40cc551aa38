//! The calls of a transaction to an unreplicated tablet of its own core, without a request and a reply.
//!
//! Such a call is never sent again or elsewhere, so it can borrow its arguments. It shares its checks with [`Router::call`] and the
//! tablet's handler, and like them does nothing before it is polled. It leaves out only the read barrier, which such a tablet lacks.

use super::{Router, calls::BufferWrites};
use crate::{
    base::{
        boxed::Boxed,
        ids::{TabletId, TransactionId},
        time::Timestamp,
    },
    error::Result,
    tablet::Tablet,
};

/// One call to a tablet that this core serves for good.
pub struct DirectCall<'a> {
    pub(crate) router: &'a Router,
    pub(crate) tablet: Tablet,
}

impl<'a> DirectCall<'a> {
    /// `None` if the call has to be routed.
    pub fn to(router: &'a Router, tablet: TabletId) -> Option<DirectCall<'a>> {
        router.local_core(tablet).filter(|core| *core == router.core())?;
        let tablet = router.tablets().get(tablet).filter(|tablet| !tablet.is_replicated())?;
        router.traffic().tablet_calls.increment();
        Some(DirectCall { router, tablet })
    }

    /// Makes this call.
    pub fn buffer_writes(self, mut call: BufferWrites) -> Boxed<'a, Result<()>> {
        Box::pin(async move {
            let (router, tablet) = (self.router, &self.tablet);
            router.registry().mark_write(call.transaction, &mut call.expected, tablet.id);
            let writer = tablet.admit_writes(&call).map_err(|failure| tablet.error(failure))?;
            let written = tablet.transactions.write(&writer, call.writes, &call.tables.uses).await;
            written.map(|()| router.note_open(call.transaction, tablet.id)).map_err(|failure| tablet.error(failure))
        })
    }

    /// Makes the call [`CommitTransaction`](super::calls::CommitTransaction).
    pub fn commit(self, transaction: TransactionId) -> Boxed<'a, Result<Timestamp>> {
        let tablet = self.tablet;
        Box::pin(async move { tablet.transactions.commit(transaction).await.map_err(|failure| tablet.error(failure)) })
    }
}
