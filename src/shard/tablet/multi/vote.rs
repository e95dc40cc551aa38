//! Compares the records that are about to be copied from one replica with those of the others (`base/merge/damage.rs`).
//!
//! A copy of a damaged record would count as a second vote for it, or replace the sound records altogether.

use crate::{
    base::{ids::Seat, join::join_all, key, merge},
    catalog::Catalog,
    error::{Error, Result},
    replication::multi::{
        merkle::RangeHash,
        proto::{DigestReply, DigestRequest, Entry},
    },
};
use bytes::Bytes;
use std::cmp::Ordering;

/// Keys in one request to a replica. The last page of a move is compared while writers wait, so round trips must be few.
const KEYS_AT_ONCE: usize = 4096;

/// Replaces each record that most replicas contradict with theirs, and returns the positions of the ties. `entries` are in the order
/// of their keys, and `others` are the replicas besides their source. A replica abstains with an empty reply.
pub async fn outvote_damage(
    entries: &mut [Entry],
    others: &[Seat],
    ask: impl AsyncFn(Seat, DigestRequest) -> Result<DigestReply>,
) -> Result<Vec<usize>> {
    let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return Ok(Vec::new()) };
    // Unless the rows are being written, one hash shows that a replica agrees.
    let (start, end, mut hash) = (first.key.clone(), key::successor(&last.key).into(), RangeHash::default());
    entries.iter().for_each(|entry| hash.add(&entry.key, &entry.record));
    let whole = DigestRequest { start, end, span: u32::MAX, ..DigestRequest::default() };
    let (mut agreeing, mut differing) = (1, Vec::new());
    for seat in others {
        match &ask(*seat, whole.clone()).await?.segments[..] {
            [only] if only.range_hash() == hash => agreeing += 1,
            _ => differing.push(*seat),
        }
        if 2 * agreeing > others.len() + 1 {
            return Ok(Vec::new());
        }
    }
    let (mut ties, mut done) = (Vec::new(), 0);
    while done < entries.len() && !differing.is_empty() {
        let (mut count, mut replies) = (KEYS_AT_ONCE.min(entries.len() - done), Vec::new());
        let keys = entries[done..done + count].iter().map(|entry| entry.key.clone()).collect();
        let request = DigestRequest { keys, ..DigestRequest::default() };
        for reply in join_all(differing.iter().map(|seat| Box::pin(ask(*seat, request.clone()))).collect()).await {
            let theirs = reply?.entries;
            if !theirs.is_empty() {
                count = count.min(theirs.len());
                replies.push(theirs);
            }
        }
        for (place, entry) in entries[done..done + count].iter_mut().enumerate() {
            let mut all = vec![&entry.record[..]; agreeing];
            all.extend(replies.iter().map(|theirs| &theirs[place].record[..]));
            if merge::vote(&entry.record, &all).is_none_or(Ordering::is_gt) {
                continue;
            }
            let mut rivals = all.iter().filter(|other| merge::contradicts(&entry.record, other));
            match rivals.find(|rival| merge::vote(rival, &all) == Some(Ordering::Greater)) {
                Some(sound) => entry.record = Bytes::copy_from_slice(sound),
                None => ties.push(done + place),
            }
        }
        done += count;
    }
    Ok(ties)
}

/// The error (XX001) of a copy that cannot go on because of a tie.
pub fn disputed_row(catalog: &Catalog, row: &[u8]) -> Error {
    let table = key::split(row).and_then(|(storage, ..)| catalog.table_of_storage(storage));
    let name = table.map_or_else(|| "a table".to_owned(), |table| format!("table {}", table.name));
    Error::corrupt(format!("a row of {name} is damaged, and its replicas have no majority"))
        .with_hint("`distdb verify` names the row. Write it again with a read quorum of one, or start all nodes.")
}
