//! Checks a page of a multi-leader table on each replica, and compares their records.
//!
//! Replicas differ while writes spread, so a difference alone is no fault. Each replica is asked to apply all operations that
//! the others had applied when they were read. A replica that still lacks a part of their records has lost a write, which
//! replication would not bring back. Records that contradict each other are damaged, and the minority is named.

use super::{
    FindingKind,
    cursor::{Part, Unit},
    finding::{Checked, show_key},
    gaps::Gaps,
    rows::Checker,
    source::{Basis, Page, Source},
};
use crate::{
    base::{
        boxed::boxed,
        ids::{IndexId, Seat},
        merge,
        sqlstate::SqlState,
    },
    cluster::proto::Proto,
    coordinator::state::shared::Core,
    error::{Error, Result},
    replication::multi::proto::{Freshness, OperationId, ReadRequest},
    rpc::calls,
};
use bytes::Bytes;
use std::{cmp::Ordering, collections::BTreeSet, rc::Rc};

pub(super) async fn check_page(
    core: &Rc<Core>,
    basis: &Basis,
    unit: &Unit,
    part: &Part,
    gaps: &mut Gaps,
) -> Result<Checked> {
    let (seats, mut checked, mut pages) = (basis.router.replicas_of(unit.tablet), Checked::default(), Vec::new());
    if seats.is_empty() {
        return Err(Error::new(SqlState::CANNOT_CONNECT_NOW, "it has no replica yet"));
    }
    for seat in seats {
        if gaps.has_replica(unit.tablet, seat) {
            continue;
        }
        let source = Source::Replica(basis, unit, seat);
        let checking = async {
            let page = source.page(unit, unit.keys.clone()).await?;
            Checker::check(core, source, part, &page, &mut checked).await.map(|()| page)
        };
        match boxed(checking).await {
            Ok(page) => pages.push((seat, page)),
            Err(error) => gaps.give_up(&basis.router, (unit.tablet, seat), error)?,
        }
    }
    pages.iter().for_each(|(_, page)| checked.end_at(page.next.clone()));
    let keys = pages.iter().flat_map(|(_, page)| &page.entries).map(|(key, _)| key.as_slice());
    let keys = BTreeSet::from_iter(keys.filter(|key| checked.next.as_deref().is_none_or(|next| *key < next)));
    checked.keys = keys.len() as u64;
    // Each replica derives its index entries itself.
    if part.index == IndexId::PRIMARY {
        let differs = |key: &&[u8]| pages.windows(2).any(|pair| pair[0].1.get(key) != pair[1].1.get(key));
        let keys = Vec::from_iter(keys.into_iter().filter(differs).map(Bytes::copy_from_slice));
        if !keys.is_empty() {
            Records { basis, unit, part, keys }.compare(&pages, gaps, &mut checked).await?;
        }
    }
    Ok(checked)
}

/// The keys of a page whose records differ.
struct Records<'a> {
    basis: &'a Basis,
    unit: &'a Unit,
    part: &'a Part,
    keys: Vec<Bytes>,
}

impl Records<'_> {
    async fn compare(&self, pages: &[(Seat, Page)], gaps: &mut Gaps, checked: &mut Checked) -> Result<()> {
        let (router, mut seen, mut earlier, mut later) = (&self.basis.router, BTreeSet::new(), Vec::new(), Vec::new());
        for (seat, _) in pages {
            match self.read(*seat, None, &mut seen).await {
                Ok(records) => earlier.push((*seat, records)),
                Err(error) => gaps.give_up(router, (self.unit.tablet, *seat), error)?,
            }
        }
        let operations = seen.iter().map(|&(node, sequence)| OperationId { node, sequence }).collect();
        let freshness = Freshness { operations, ..Freshness::default() };
        for (seat, _) in &earlier {
            match self.read(*seat, Some(freshness.clone()), &mut seen).await {
                Ok(records) => later.push((*seat, records)),
                Err(error) => gaps.give_up(router, (self.unit.tablet, *seat), error)?,
            }
        }
        for (place, key) in self.keys.iter().enumerate() {
            let all = Vec::from_iter(later.iter().map(|(_, records)| &records[place][..]));
            for ((seat, _), own) in later.iter().zip(&all) {
                let fault = match merge::vote(own, &all) {
                    Some(Ordering::Less) => "is damaged: most replicas have another value for the same write",
                    Some(Ordering::Equal) => "may be damaged: as many replicas have another value for the same write",
                    _ if lacks_any(own, earlier.iter().map(|(_, records)| &records[place]))? => {
                        "lacks a write that another replica has"
                    }
                    _ => continue,
                };
                let message = format!("the replica on {} {fault}", router.topology().name_of(seat.node));
                checked.add(key, FindingKind::Replica, show_key(&self.basis.catalog, key), message);
            }
        }
        Ok(())
    }

    /// A replica's records, which are empty where it has none. `seen` gets the operations up to which they go.
    async fn read(
        &self,
        seat: Seat,
        freshness: Option<Freshness>,
        seen: &mut BTreeSet<(u32, u64)>,
    ) -> Result<Vec<Bytes>> {
        let (table, version, mut records) = (self.part.table.id.0, self.part.table.version, Vec::new());
        while let Some(rest @ [_, ..]) = self.keys.get(records.len()..) {
            let request = Proto(ReadRequest {
                table,
                version,
                keys: rest.to_vec(),
                freshness: freshness.clone(),
                digests: Vec::new(),
            });
            let reading = self.basis.router.call_replica(seat, self.unit.tablet, calls::ReadRecords { request });
            let Proto(reply) = reading.await?;
            if reply.records.is_empty() {
                return Err(Error::internal("a replica has answered a read without records"));
            }
            let operations = reply.position.into_iter().flat_map(|position| position.operations);
            seen.extend(operations.map(|id| (id.node, id.sequence)));
            records.extend(reply.records);
        }
        Ok(records)
    }
}

/// Whether merging other records would change a replica's own. An absent record may be a tombstone that was purged.
fn lacks_any<'r>(own: &[u8], others: impl Iterator<Item = &'r Bytes>) -> Result<bool> {
    let mut merged = own.to_vec();
    for other in others.filter(|other| !other.is_empty() && !merge::contradicts(own, other)) {
        merged = if merged.is_empty() { other.to_vec() } else { merge::merge(&merged, other)?.unwrap_or(merged) };
    }
    let is_live = |record: &[u8]| Ok::<_, Error>(!record.is_empty() && merge::header(record)?.row.is_some());
    Ok(merged != own && (is_live(&merged)? || is_live(own)?))
}
