//! Reads the versions that some tablets have committed between two timestamps (`tablet/versions.rs`).
//!
//! One call to each core finds the storages that were written, so a poll that finds nothing costs the same for any number of tables.
//! Tablets that have such storages, or have not answered, are then read page by page.

pub use crate::storage::lsm::{CommittedVersion, VersionQuery, VersionSource};

use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::{Seat, StorageId, TabletId},
        join::{join_all, try_join_all},
    },
    error::{Error, Result},
    rpc::{Router, calls, reads::last_leader},
    storage::lsm::{VersionCursor, VersionPage},
    tablet::versions::takes_two_replies,
    txn::versions::log_clock,
};
use std::collections::{BTreeMap, VecDeque};

/// The pages that are asked for at the same time.
const PAGES_MAX: usize = 16;
/// After a page with such a long row, the tablets are read one by one.
const LONG_ROW_BYTES: usize = 1 << 20;

/// Versions of one tablet by ascending key, and the newest of a key first.
pub type TabletVersions = (TabletId, Vec<CommittedVersion>);

/// A tablet with pages left.
struct Unread {
    tablet: TabletId,
    /// Its other storages have no versions to give.
    storages: Option<Vec<StorageId>>,
    from: Option<VersionCursor>,
}

/// The versions of a query. They include those that moves have copied and swept.
pub struct VersionScan {
    router: Router,
    query: VersionQuery,
    unasked: Vec<TabletId>,
    unread: VecDeque<Unread>,
    pages: VecDeque<TabletVersions>,
    has_long_rows: bool,
}

impl VersionScan {
    /// This node must have drawn or seen `until`. The caller holds the horizon at `since`.
    pub fn new(router: &Router, tablets: Vec<TabletId>, mut query: VersionQuery) -> VersionScan {
        query.sources.sort_by(|one, other| one.prefix.cmp(&other.prefix));
        let (unread, pages) = Default::default();
        VersionScan { router: router.clone(), query, unasked: tablets, unread, pages, has_long_rows: false }
    }

    /// A page that is not empty. After `None`, none of the tablets ever commits anything more up to `until`. Fails with 72000 if one
    /// lacks versions after `since`. A call that fails or is dropped loses nothing, and can be repeated.
    pub fn next(&mut self) -> Boxed<'_, Result<Option<TabletVersions>>> {
        boxed(async move {
            if !self.unasked.is_empty() {
                self.find_written().await?;
            }
            while self.pages.is_empty() && !self.unread.is_empty() {
                self.read_pages().await?;
            }
            Ok(self.pages.pop_front())
        })
    }

    async fn find_written(&mut self) -> Result<()> {
        let (router, VersionQuery { since, until, .. }) = (&self.router, &self.query);
        if *until > router.tablets().clock().now() {
            return Err(Error::internal("changes were asked for up to a future timestamp"));
        }
        log_clock(router.tablets().own(), *until).await?;
        let mut by_seat: BTreeMap<Seat, Vec<TabletId>> = BTreeMap::new();
        for (seat, tablet) in self.unasked.iter().filter_map(|id| Some((last_leader(router, *id)?, *id))) {
            by_seat.entry(seat).or_default().push(tablet);
        }
        let ask = |tablets: Vec<TabletId>| {
            Box::pin(router.call(tablets[0], calls::FindWrittenStorages { tablets, since: *since, until: *until }))
        };
        let replies = try_join_all(by_seat.into_values().map(ask).collect()).await?;
        let mut written = BTreeMap::from_iter(replies.into_iter().flatten().map(|it| (it.tablet, it.storages)));
        for tablet in std::mem::take(&mut self.unasked) {
            let storages = written.remove(&tablet);
            if storages.as_ref().is_none_or(|all| all.iter().any(|storage| !self.sources_in(*storage).is_empty())) {
                self.unread.push_back(Unread { tablet, storages, from: None });
            }
        }
        Ok(())
    }

    fn sources_in(&self, storage: StorageId) -> &[VersionSource] {
        let (prefix, all) = (storage.0.to_be_bytes(), &self.query.sources);
        let rest = &all[all.partition_point(|source| source.prefix[..] < prefix[..])..];
        &rest[..rest.partition_point(|source| source.prefix.starts_with(&prefix))]
    }

    async fn read_page(&self, unread: &Unread) -> Result<VersionPage> {
        let ask = |from, is_for_previous| {
            let sources = match &unread.storages {
                Some(storages) => storages.iter().flat_map(|storage| self.sources_in(*storage)).cloned().collect(),
                None => self.query.sources.clone(),
            };
            let query = VersionQuery { sources, ..self.query };
            self.router.call(unread.tablet, calls::ReadVersions { query, from, is_for_previous })
        };
        let mut page = ask(unread.from.clone(), false).await?;
        if let Some(last) = page.versions.last_mut().filter(|last| takes_two_replies(last)) {
            let again = ask(Some(VersionCursor { key: last.key.clone(), at: last.at }), true).await?.versions.pop();
            last.previous = again.ok_or_else(|| Error::internal("a closed version has disappeared"))?.previous;
        }
        Ok(page)
    }

    async fn read_pages(&mut self) -> Result<()> {
        let count = if self.has_long_rows { 1 } else { PAGES_MAX };
        let replies =
            join_all(self.unread.iter().take(count).map(|unread| Box::pin(self.read_page(unread))).collect()).await;
        for reply in replies {
            let (page, Some(unread)) = (reply?, self.unread.pop_front()) else { break };
            self.router.traffic().change_steps.add(page.steps);
            if let Some(last) = page.versions.last() {
                self.has_long_rows |= last.value.iter().chain(&last.previous).any(|row| row.len() > LONG_ROW_BYTES);
                self.pages.push_back((unread.tablet, page.versions));
            }
            self.unread.extend(page.next.map(|next| Unread { from: Some(next), ..unread }));
        }
        Ok(())
    }
}
