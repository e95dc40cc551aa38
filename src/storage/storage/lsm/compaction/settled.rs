//! What became of the provisional versions in tables, found for all tables at once.
//!
//! Each table is judged as [`Engine::provisional_for_tables`](crate::storage::lsm::engine::Engine::provisional_for_tables)
//! would for a merge of it alone: a committed version still passes for open while its transaction wrote a later one to the same keys
//! elsewhere.

use crate::{
    base::time::Timestamp,
    storage::lsm::{
        manifest::edit::TableMeta,
        retention::{Provisional, Resolution},
    },
};
use std::collections::BTreeMap;

/// See the module.
pub struct Settled<'a> {
    provisional: &'a Provisional,
    /// By commit time, the last version in each table, or with no table in the memtables. A large transaction has thousands in each.
    committed: BTreeMap<Timestamp, Vec<(Timestamp, Option<&'a TableMeta>)>>,
}

impl<'a> Settled<'a> {
    /// From what is registered, and from where versions are: in memory and in tables.
    pub fn new(
        provisional: &'a Provisional,
        in_memory: impl Iterator<Item = Timestamp>,
        tables: impl Iterator<Item = &'a TableMeta>,
    ) -> Settled<'a> {
        let in_tables =
            tables.flat_map(|table| table.provisionals().iter().map(move |&version| (version, Some(table))));
        let mut committed: BTreeMap<_, Vec<(Timestamp, Option<&TableMeta>)>> = BTreeMap::new();
        for (version, table) in in_memory.map(|version| (version, None)).chain(in_tables) {
            if let Some(Resolution::Committed(at)) = provisional.get(version) {
                let (places, number) = (committed.entry(at).or_default(), table.map(|table: &TableMeta| table.number));
                match places.last_mut().filter(|(_, place)| place.map(|place| place.number) == number) {
                    Some((last, _)) => *last = version.max(*last),
                    None => places.push((version, table)),
                }
            }
        }
        Settled { provisional, committed }
    }

    /// What a merge of this table may take a version of it for; `None` if it is an ordinary one.
    pub fn get(&self, table: &TableMeta, version: Timestamp) -> Option<Resolution> {
        let resolution = self.provisional.get(version)?;
        let Resolution::Committed(at) = resolution else { return Some(resolution) };
        let is_later_elsewhere = |&(other, place): &(Timestamp, Option<&TableMeta>)| {
            let is_near =
                |place: &TableMeta| place.number != table.number && place.overlaps(table.smallest(), table.largest());
            other > version && place.is_none_or(is_near)
        };
        let is_open = self.committed.get(&at).is_some_and(|versions| versions.iter().any(is_later_elsewhere));
        Some(if is_open { Resolution::Open } else { resolution })
    }

    /// Whether a table has provisional versions that would be no more if it were written anew.
    pub fn has_any(&self, table: &TableMeta) -> bool {
        table.provisionals().iter().any(|&version| self.get(table, version) != Some(Resolution::Open))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::lsm::{table::properties::Properties, tests::meta};

    fn table(number: u64, keys: [&[u8]; 2], provisionals: &[u64]) -> TableMeta {
        let [smallest, largest] = keys.map(Box::from);
        let provisionals = provisionals.iter().copied().map(Timestamp).collect();
        meta(number, Properties { smallest, largest, provisionals, ..Properties::default() })
    }

    #[test]
    fn a_later_version_counts_where_it_may_be_of_the_same_key() {
        let mut provisional = Provisional::default();
        (5..9).for_each(|version| provisional.set(Timestamp(version), Resolution::Committed(Timestamp(9))));
        provisional.set(Timestamp(3), Resolution::Aborted);
        provisional.set(Timestamp(4), Resolution::Open);
        let tables = [
            table(1, [b"a", b"c"], &[3, 4, 5]),
            table(2, [b"c", b"e"], &[6]),
            table(3, [b"f", b"g"], &[7]),
            table(4, [b"h", b"h"], &[4]),
        ];
        let settled = |in_memory: &[u64]| {
            let in_memory = in_memory.iter().copied().map(Timestamp);
            let settled = Settled::new(&provisional, in_memory, tables.iter());
            let of = |table: &TableMeta| {
                let open = |&version: &Timestamp| settled.get(table, version) == Some(Resolution::Open);
                let provisionals = table.provisionals();
                (
                    provisionals.iter().filter(|version| open(version)).map(|version| version.0).collect(),
                    settled.has_any(table),
                )
            };
            tables.iter().map(of).collect::<Vec<(Vec<u64>, bool)>>()
        };
        assert_eq!(settled(&[]), [(vec![4, 5], true), (vec![], true), (vec![], true), (vec![4], false)]);
        assert_eq!(settled(&[8]), [(vec![4, 5], true), (vec![6], false), (vec![7], false), (vec![4], false)]);
    }
}
