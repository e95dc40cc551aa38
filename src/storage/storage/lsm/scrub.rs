//! Verifies the SSTables of an open tree, one at a time.
//!
//! A file is opened a second time and read past every cache, so the check sees what a restart would see, and displaces nothing.

use super::{
    Lsm,
    file::{Store, Table},
    manifest::edit::TableMeta,
    options::Options,
};
use crate::{base::sqlstate::SqlState, error::Result};

impl Lsm {
    /// The number and the size of each SSTable that is not known to be damaged.
    pub fn unverified_tables(&self) -> Vec<(u64, u64)> {
        let (snapshot, damaged) = (self.engine().current(), self.engine().store.damaged());
        let tables = snapshot.version.tables().map(|table| (table.meta.number, table.meta.file_bytes));
        tables.filter(|(number, _)| !damaged.contains(number)).collect()
    }

    /// Reads a whole SSTable, unless the tree no longer has it, and tells whether it is damaged. [`Lsm::damage`] then lists it.
    /// `pace` gets the bytes of each read, and may delay the next one or end the check with an error.
    pub async fn verify(&self, number: u64, mut pace: impl AsyncFnMut(u64) -> Result<()>) -> Result<bool> {
        let engine = self.engine();
        // Holding it keeps its file.
        let table = engine.current().version.tables().find(|table| table.meta.number == number).cloned();
        let Some(table) = table.filter(|_| !self.is_closed()) else { return Ok(false) };
        let mut damage = None;
        // A fault on the way from the device does not repeat itself.
        for _ in 0..2 {
            let store = Store::silent(&engine.env, &Options { cache_bytes: 0, ..Options::new(self.dir(), 0) });
            match read(&store, table.meta.clone(), &mut pace).await {
                Err(error) if error.state() == SqlState::DATA_CORRUPTED || !store.damaged().is_empty() => {
                    damage = Some(error);
                }
                outcome => return outcome.map(|()| false),
            }
        }
        // The files of a closed tree may have been removed.
        Ok(damage.filter(|_| !self.is_closed()).map(|damage| engine.store.note_damage(number, damage)).is_some())
    }
}

async fn read(
    store: &std::rc::Rc<Store>,
    meta: TableMeta,
    pace: &mut impl AsyncFnMut(u64) -> Result<()>,
) -> Result<()> {
    Table::open(store, meta).await?.read_paced(|_| Ok(()), pace).await
}
