//! The key-value calls when `kv.records` is a multi-leader table with last-write-wins. They have no session token.

use super::RecordLayout;
use crate::{
    base::{
        ids::TabletId,
        key::successor,
        merge::{self, Change, Mutation},
        modes::Quorum,
        session::SessionToken,
        write::{Write, WriteKind},
    },
    error::Result,
    kv::{
        Kv,
        quorum::{Consistency, Quorums},
    },
    rpc::calls::KeyValue,
};
use std::{cell::RefCell, ops::Range};

/// The table's quorums, but with `is_local` reads ask only the nearest replica.
fn quorums<'a>(
    kv: &'a Kv,
    layout: &'a RecordLayout,
    session: &'a RefCell<SessionToken>,
    is_local: bool,
) -> Quorums<'a> {
    let consistency = Consistency { read: is_local.then_some(Quorum::One), ..Consistency::default() };
    Quorums { kv, table: layout.table(), consistency, session }
}

/// The visible row of a stored key.
pub(super) async fn get(kv: &Kv, layout: &RecordLayout, stored: &[u8], is_local: bool) -> Result<Option<Vec<u8>>> {
    let record = quorums(kv, layout, &RefCell::default(), is_local).read_one(stored).await?;
    record.map_or(Ok(None), |record| Ok(merge::header(&record)?.row.map(<[u8]>::to_vec)))
}

/// Writes and deletes rows at the table's write quorum.
pub(super) async fn write(kv: &Kv, layout: &RecordLayout, by_tablet: Vec<(TabletId, Vec<Write>)>) -> Result<()> {
    let mutations = by_tablet.into_iter().flat_map(|(_, writes)| writes).filter_map(|Write { key, kind }| match kind {
        WriteKind::Put(row) | WriteKind::Insert(row) => Some(Mutation { key, change: Change::Put(row) }),
        WriteKind::Delete => Some(Mutation { key, change: Change::Delete }),
        WriteKind::Lock => None,
    });
    quorums(kv, layout, &RefCell::default(), false).write(mutations.collect(), false).await.map(drop)
}

/// The first visible rows of a range of stored keys on a tablet's nearest replica, and the rest of the range if it may have more.
pub(super) async fn scan(
    kv: &Kv,
    layout: &RecordLayout,
    tablet: TabletId,
    keys: Range<Vec<u8>>,
    limit: u32,
) -> Result<(Vec<KeyValue>, Option<Range<Vec<u8>>>)> {
    let (page, has_more) =
        quorums(kv, layout, &RefCell::default(), true).scan_page(tablet, keys.clone(), limit).await?;
    let rest = page.last().filter(|_| has_more).map(|((last, _), _)| successor(last)..keys.end);
    let mut rows = Vec::with_capacity(page.len());
    for ((key, record), _) in page {
        rows.extend(merge::header(&record)?.row.map(|row| (key, row.to_vec())));
    }
    Ok((rows, rest))
}
