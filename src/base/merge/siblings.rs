//! The state of a record under `conflict = 'vector'`: a dotted version vector set.
//!
//! ```text
//! seen | count | (stamp | vector | row)*      newest first; the first row is the header's, and is not repeated
//! ```

use super::{
    Header, malformed,
    vector::{VersionVector, merge_dotted},
};
use crate::{
    base::{
        limits::SIBLINGS_MAX,
        modes::Conflict,
        sqlstate::SqlState,
        time::Timestamp,
        varint::{put_bytes, put_count, put_stamp},
    },
    error::{Error, Result},
};
use std::collections::BTreeMap;

/// One of the concurrent values of a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version<'a> {
    pub stamp: Timestamp,
    /// The context that it was written with, and its own stamp.
    pub vector: VersionVector,
    pub row: &'a [u8],
}

#[derive(Default)]
pub(super) struct Siblings<'a> {
    /// Covers every sibling, and every write that was replaced or deleted.
    seen: VersionVector,
    versions: BTreeMap<Timestamp, Version<'a>>,
}

impl<'a> Siblings<'a> {
    pub fn decode(record: &'a [u8]) -> Result<Siblings<'a>> {
        let decode = || {
            let (header, mut reader) = Header::decode(record).filter(|(it, _)| it.conflict == Conflict::Vector)?;
            let (seen, mut visible) = (VersionVector::decode(&mut reader)?, header.row);
            let versions = reader.list(|reader| {
                let stamp = reader.stamp().filter(|stamp| seen.covers(*stamp))?;
                let vector = VersionVector::decode(reader)?;
                Some((stamp, Version { stamp, vector, row: visible.take().or_else(|| reader.bytes())? }))
            })?;
            reader.finish(Siblings { seen, versions })
        };
        decode().ok_or_else(malformed)
    }

    pub fn encode(&self) -> Vec<u8> {
        let newest = self.versions.values().next_back();
        let stamp = newest.map_or_else(|| self.seen.latest(), |version| version.stamp);
        let mut out = Header { conflict: Conflict::Vector, stamp, row: newest.map(|version| version.row) }.encode();
        self.seen.encode(&mut out);
        put_count(self.versions.len(), &mut out);
        for (place, version) in self.versions.values().rev().enumerate() {
            put_stamp(version.stamp, &mut out);
            version.vector.encode(&mut out);
            if place > 0 {
                put_bytes(version.row, &mut out);
            }
        }
        out
    }

    pub fn merge(self, other: Siblings<'a>) -> Siblings<'a> {
        let Siblings { mut seen, versions } = self;
        let versions = merge_dotted((versions, &seen), (other.versions, &other.seen), |stamp| *stamp);
        seen.join(&other.seen);
        Siblings { seen, versions }
    }

    /// `map` must keep the order of the stamps, and the node of each.
    pub fn map_stamps(self, map: &mut dyn FnMut(Timestamp) -> Timestamp) -> Siblings<'a> {
        let mut mapped = Siblings { seen: self.seen.map_stamps(map), versions: BTreeMap::new() };
        for Version { stamp, vector, row } in self.versions.into_values() {
            let stamp = map(stamp);
            mapped.versions.insert(stamp, Version { stamp, vector: vector.map_stamps(map), row });
        }
        mapped
    }

    /// Replaces the siblings that a context has seen by a row, or by nothing. Only a restore may exceed the limit.
    pub fn write(
        mut self,
        context: &VersionVector,
        row: Option<&'a [u8]>,
        stamp: Timestamp,
        is_restore: bool,
    ) -> Result<Siblings<'a>> {
        let before = self.versions.len();
        self.versions.retain(|dot, _| !context.covers(*dot));
        let mut vector = context.clone();
        vector.observe(stamp);
        self.seen.join(&vector);
        self.versions.extend(row.map(|row| (stamp, Version { stamp, vector, row })));
        // A merge may have exceeded the limit. Writes that do not add to it then still pass.
        if self.versions.len() > SIBLINGS_MAX.max(before) && !is_restore {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, format!("the key has {before} siblings"))
                .with_detail(format!("A write may not make more than {SIBLINGS_MAX}."))
                .with_hint("Read the key, merge its versions, and write the result with the context of that read."));
        }
        Ok(self)
    }

    /// Newest first.
    pub fn into_versions(self) -> Vec<Version<'a>> {
        self.versions.into_values().rev().collect()
    }
}
