//! Keeps the session token of a request on a leader-follower namespace, and reads followers where the request allows it.

use super::{RecordOptions, namespace::Namespace};
use crate::{
    base::time::Timestamp,
    coordinator::Record,
    error::Result,
    kv::{
        Kv,
        followers::{self, FollowerReads, FollowerRoutes},
    },
    rpc::calls,
};

/// The latest version of a record, on a follower or at the leader.
pub(super) async fn get(
    kv: &Kv,
    namespace: &Namespace,
    key: Vec<u8>,
    options: &RecordOptions,
) -> Result<Option<Record>> {
    let (session, tablet) = (&options.session, namespace.tablet_of(&key)?);
    followers::check_epochs(kv, &namespace.keyspace, session).await?;
    // Keeps the version from being collected during the read.
    let snapshot = kv.router().tablets().own().begin_snapshot();
    let latest = namespace.view(kv.control().read_timestamp_for_latest(snapshot.timestamp()));
    let (replica, view) = match options.read_from_any {
        true => FollowerRoutes { kv, reads: &FollowerReads::default(), session }.route(tablet, latest).await?,
        false => (tablet, latest),
    };
    let Some((row, at)) = kv.router().call(replica, calls::GetVersion { view, key }).await? else {
        // A deletion has no timestamp to go by.
        if replica == tablet {
            session.borrow_mut().note_leader_use(tablet);
        }
        return Ok(None);
    };
    session.borrow_mut().note_commit(tablet, at);
    namespace.decode(row, at)
}

/// Records a committed write of a record in the token.
pub(super) fn note_write(namespace: &Namespace, key: &[u8], at: Timestamp, options: &RecordOptions) -> Result<()> {
    options.session.borrow_mut().note_commit(namespace.tablet_of(key)?, at);
    if namespace.table.indexes.iter().any(|index| index.is_global()) {
        followers::note_leader_use(&namespace.keyspace, &options.session);
    }
    Ok(())
}
