//! The leader's side of the change stream: which storages were written between two timestamps, and their versions.
//!
//! Each answer first closes the later timestamp ([`Tablet::close_timestamp`]). So it has only durable commits, and is the same at
//! every later leader, which can therefore serve the next page.

use super::{Tablet, TabletSet};
use crate::{
    base::{
        ids::{StorageId, TabletId},
        join::join_all,
        time::Timestamp,
    },
    cluster::Topology,
    error::{Error, Result},
    storage::lsm::{self, CommittedVersion, RecentWrites, VersionCursor, VersionPage, VersionQuery, VersionReader},
    txn::versions::{changes_gone, check_kept, is_closed, note_closed},
};

/// A page ends with the version that brings it to this size.
const PAGE_BYTES: usize = 256 << 10;

/// All storages of a tablet that may have versions in an interval.
#[derive(Clone, Debug)]
pub struct WrittenStorages {
    pub tablet: TabletId,
    /// Ascending.
    pub storages: Vec<StorageId>,
}

async fn close(tablet: &Tablet, topology: &Topology, (since, until): (Timestamp, Timestamp)) -> Result<()> {
    if topology.tablets.get(&tablet.id).is_some_and(|it| it.incomplete_before >= Some(since)) {
        return Err(changes_gone("They were lost with the replicas of a tablet."));
    }
    if tablet.appointee().is_some() {
        return Err(Error::unsupported("reading the changes of a leader-follower tablet"));
    }
    if !is_closed(&tablet.transactions, until) {
        tablet.close_timestamp(until).await?;
        note_closed(&tablet.transactions, until);
    }
    check_kept(&tablet.transactions, since).map_err(|failure| tablet.error(failure))
}

/// Answers for those of some tablets that this core leads, and that know without a scan. Their read barriers share messages.
pub(crate) async fn find_written(
    set: &TabletSet,
    topology: &Topology,
    tablets: &[TabletId],
    (since, until): (Timestamp, Timestamp),
) -> Vec<WrittenStorages> {
    let find = |tablet: Tablet| async move {
        close(&tablet, topology, (since, until)).await.ok()?;
        Some(WrittenStorages { tablet: tablet.id, storages: RecentWrites::storages(tablet.transactions.lsm(), since)? })
    };
    let finding = tablets.iter().filter_map(|id| set.get(*id)).map(|tablet| Box::pin(find(tablet)));
    join_all(finding.collect()).await.into_iter().flatten().collect()
}

/// The last commit of a tablet that commits nothing more up to `until`.
pub(crate) async fn last_commit(tablet: &Tablet, until: Timestamp) -> Result<Timestamp> {
    tablet.close_timestamp(until).await?;
    Ok(lsm::last_commit(tablet.transactions.lsm()))
}

/// Reads one page.
pub(crate) async fn read(
    tablet: &Tablet,
    topology: &Topology,
    query: VersionQuery,
    from: Option<VersionCursor>,
    is_for_previous: bool,
) -> Result<VersionPage> {
    close(tablet, topology, (query.since, query.until)).await?;
    let reader = VersionReader::new(tablet.transactions.lsm(), &query, PAGE_BYTES);
    let page = reader.ok_or_else(|| changes_gone("The horizon of their database has passed them."))?.page(from).await;
    // The tree of a deposed leader may have been replaced meanwhile.
    tablet.transactions.check_leads().map_err(|failure| tablet.error(failure))?;
    let mut page = page.map_err(|error| tablet.error(error.into()))?;
    if let Some(last) = page.versions.last_mut().filter(|last| takes_two_replies(last)) {
        let left_out = if is_for_previous { &mut last.value } else { &mut last.previous };
        *left_out = Some(Vec::new());
    }
    Ok(page)
}

/// Whether a version comes with an empty previous value, which has to be asked for: a frame has no room for two of the longest rows.
pub(crate) fn takes_two_replies(version: &CommittedVersion) -> bool {
    version.previous.is_some() && version.value.as_ref().is_some_and(|value| value.len() > 4 * PAGE_BYTES)
}
