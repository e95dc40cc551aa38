//! A cluster's side of logical backups. It knows no files: `node/backup/logical` has those.
//!
//! | File | Mechanism |
//! |---|---|
//! | `export.rs` | reads the catalog and all stored rows at one snapshot, page by page |
//! | `merge.rs` | puts the rows of all tablets in key order, so that a backup does not depend on where they lie |
//! | `restore.rs` | stages a backup's tables, fills them, and publishes them |
//! | `table/` | restores one table beside those of a cluster in use |
//! | `database/` | restores one database in the same way |
//! | `unavailable.rs` | finds the tables that a backup has to skip |
//! | `leaders.rs` | what leader-follower tablets need, since a failover may lose acknowledged writes |
//!
//! Rows travel as a sequence of keys and values, each behind its length. The keys of tables and indexes lack their prefix, which
//! names a storage and a bucket of the cluster that they came from.

mod database;
mod export;
mod leaders;
mod merge;
mod restore;
mod table;
mod unavailable;

pub(super) use database::run as restore_database;
pub use database::{DatabaseRestore, DatabaseStep, OidTranslation};
pub use export::{Contents, Export, ExportOptions, ExportPage, Part, parts_of};
pub(super) use restore::run as restore;
pub use restore::{RestoreStep, decode_catalog};
pub(super) use table::run as restore_table;
pub use table::{TableChoice, TableRestore, TableStep};

use crate::{
    base::{
        sqlstate::SqlState,
        varint::{Reader, put_bytes},
    },
    catalog::{Catalog, differences},
    error::{Error, Result},
};

fn put_row(key: &[u8], value: &[u8], out: &mut Vec<u8>) {
    put_bytes(key, out);
    put_bytes(value, out);
}

/// A catalog as the rows of a backup.
pub fn encode_catalog(catalog: &Catalog) -> Result<Vec<u8>> {
    let (mut rows, mut encoded) = (differences(None, catalog)?, Vec::new());
    rows.sort_unstable();
    rows.iter().for_each(|(key, value)| put_row(key, value.as_deref().unwrap_or_default(), &mut encoded));
    Ok(encoded)
}

/// One row of a backup.
#[derive(Clone, Copy, Debug)]
pub struct BackupRow<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
    /// Both, as they were encoded.
    pub encoded: &'a [u8],
}

/// The rows in a sequence of them; 22023 where it is malformed.
pub fn backup_rows(mut rest: &[u8]) -> impl Iterator<Item = Result<BackupRow<'_>>> {
    std::iter::from_fn(move || {
        let all = Some(std::mem::take(&mut rest)).filter(|all| !all.is_empty())?;
        let mut reader = Reader(all);
        let Some((key, value)) = reader.bytes().zip(reader.bytes()) else {
            return Some(Err(malformed("a row is cut off")));
        };
        rest = reader.0;
        Some(Ok(BackupRow { key, value, encoded: &all[..all.len() - rest.len()] }))
    })
}

fn malformed(why: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, "these are not the rows of a backup")
        .with_detail(why)
        .with_hint("Use `distdb restore`, with a distdb that is not newer than the cluster's.")
}

/// The error (72000) after which a backup has to begin again at a new snapshot.
fn snapshot_lost(why: impl Into<String>) -> Error {
    Error::new(SqlState::SNAPSHOT_TOO_OLD, "the snapshot of the backup cannot be read any more")
        .with_detail(why)
        .with_hint("Run the backup again. It reuses what was copied.")
}
