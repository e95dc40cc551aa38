//! The rows in which one catalog differs from another: the form in which a schema change reaches other nodes.

use super::{Catalog, apply, differences, from_rows};
use crate::error::{Error, Result};
use std::collections::{BTreeMap, VecDeque};

/// The size above which a [`DeltaLog`] drops its oldest deltas.
const LOG_BYTES_MAX: usize = 1 << 20;

/// A user key with its new value, or `None` if the row is deleted.
type Row = (Vec<u8>, Option<Vec<u8>>);

/// What turns the committed catalog of one version into another catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delta {
    /// The version that it applies to, or [`Delta::NO_BASE`].
    pub base: u64,
    /// The version of the result.
    pub version: u64,
    pub rows: Vec<Row>,
}

impl Delta {
    /// The base of a delta that has all rows of a catalog.
    pub const NO_BASE: u64 = 0;

    /// The base that deltas for this catalog must have. Each node makes its first catalog by itself, so that is no base.
    pub fn base_of(catalog: &Catalog) -> u64 {
        if catalog.is_first() { Delta::NO_BASE } else { catalog.version() }
    }

    /// All rows of a catalog.
    pub fn whole(catalog: &Catalog) -> Result<Delta> {
        Ok(Delta { base: Delta::NO_BASE, version: catalog.version(), rows: differences(None, catalog)? })
    }

    /// From a committed catalog to another. If one was made from the other, the time depends only on what has changed.
    pub fn between(old: &Catalog, new: &Catalog) -> Result<Delta> {
        match Delta::base_of(old) {
            Delta::NO_BASE => Delta::whole(new),
            base => Ok(Delta { base, version: new.version(), rows: differences(Some(old), new)? }),
        }
    }

    /// The delta that leaves a version as it is.
    pub fn empty(version: u64) -> Delta {
        Delta { base: version, version, rows: Vec::new() }
    }

    /// The resulting catalog; `None` if `known` is not its base.
    pub fn applied_to(&self, known: &Catalog) -> Result<Option<Catalog>> {
        let rows = self.rows.iter().cloned();
        let catalog = if self.base == Delta::NO_BASE {
            from_rows(rows.filter_map(|(key, value)| Some((key, value?))))?
        } else if self.base == Delta::base_of(known) {
            let mut catalog = known.clone();
            apply(&mut catalog, rows)?;
            catalog
        } else {
            return Ok(None);
        };
        if catalog.version() != self.version {
            let (named, found) = (self.version, catalog.version());
            return Err(Error::corrupt(format!("the rows of catalog version {named} give version {found}")));
        }
        Ok(Some(catalog))
    }

    fn bytes(&self) -> usize {
        let row_bytes = |(key, value): &Row| size_of::<Row>() + key.len() + value.as_ref().map_or(0, Vec::len);
        size_of::<Delta>() + self.rows.iter().map(row_bytes).sum::<usize>()
    }
}

/// The latest deltas, each of which is based on the result of the one before. The newest is kept whatever its size.
#[derive(Debug, Default)]
pub struct DeltaLog {
    deltas: VecDeque<Delta>,
    bytes: usize,
}

impl DeltaLog {
    /// Adds a delta. After a gap, the log starts again.
    pub fn push(&mut self, delta: Delta) {
        if self.deltas.back().is_some_and(|last| last.version != delta.base) {
            *self = DeltaLog::default();
        }
        if delta.base == Delta::NO_BASE {
            return;
        }
        self.bytes += delta.bytes();
        while self.bytes > LOG_BYTES_MAX
            && let Some(oldest) = self.deltas.pop_front()
        {
            self.bytes -= oldest.bytes();
        }
        self.deltas.push_back(delta);
    }

    /// One delta from a version to the newest of the log; `None` if no delta has that base.
    pub fn since(&self, base: u64) -> Option<Delta> {
        let first = self.deltas.binary_search_by_key(&base, |delta| delta.base).ok()?;
        let mut latest = BTreeMap::new();
        for (key, value) in self.deltas.range(first..).flat_map(|delta| &delta.rows) {
            latest.insert(key, value);
        }
        let rows = latest.into_iter().map(|(key, value)| (key.clone(), value.clone())).collect();
        Some(Delta { base, version: self.deltas.back()?.version, rows })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::ids::{DatabaseId, SchemaId},
        catalog::Schema,
    };

    /// Successive catalogs from version 2 on, each of which replaces a schema with another of the same name.
    fn history(count: u32, name: &str) -> (Vec<Catalog>, DeltaLog) {
        let (mut catalog, mut all, mut log) = (Catalog::bootstrap(2), Vec::new(), DeltaLog::default());
        for oid in (20_000..20_000 + count).rev() {
            let before = catalog.clone();
            catalog.advance();
            catalog.remove_schema(SchemaId(oid + 1));
            catalog.put_schema(Schema { id: SchemaId(oid), database: DatabaseId(6), name: name.into() });
            log.push(Delta::between(&before, &catalog).unwrap());
            all.push(catalog.clone());
        }
        (all, log)
    }

    #[test]
    fn a_delta_leads_from_its_base_to_the_newest_catalog_and_applies_to_no_other() {
        let (all, log) = history(6, "s");
        for pair in all.windows(2) {
            let delta = log.since(pair[0].version()).unwrap();
            assert_eq!(delta.applied_to(&pair[0]).unwrap().as_ref(), all.last());
            assert_eq!(delta.applied_to(&pair[1]).unwrap(), None);
            assert!(Delta { version: 99, ..delta }.applied_to(&pair[0]).is_err());
        }
        let first = Delta::between(&Catalog::bootstrap(2), &all[0]).unwrap();
        assert_eq!(first.applied_to(&Catalog::bootstrap(3)).unwrap().as_ref(), all.first());
    }

    #[test]
    fn the_log_is_bounded_and_does_not_span_a_gap() {
        let (_, mut log) = history(8, &"s".repeat(LOG_BYTES_MAX / 4));
        assert!(log.bytes <= LOG_BYTES_MAX && log.since(5).is_none() && log.since(6).is_some());
        log.push(Delta { base: 10, version: 11, rows: Vec::new() });
        assert!(log.since(8).is_none() && log.since(10).is_some());
    }
}
