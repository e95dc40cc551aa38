//! A node's own copy of the catalog, with which it serves multi-leader tables after a restart without the system tablet.
//!
//! A record is a checksum u64, the length u64, and rows in MessagePack, padded to whole blocks. The first has all rows. Records
//! with the changed rows are appended until they outweigh the first; then the file is replaced.
//! It is only a cache, and a cluster that never had a multi-leader table has none.

use crate::{
    catalog::{self, Catalog},
    env::{Buffer, Env, File, OpenOptions},
    error::{Error, Result},
    rpc::{Network, Router},
};
use std::{io, path::Path, sync::Arc, time::Duration};
use xxhash_rust::xxh3::xxh3_64;

/// Its name in the data folder.
pub const FILE: &str = "CATALOG";
/// How soon a new catalog is stored.
const POLL: Duration = Duration::from_millis(100);
/// The pause after a failed write.
const RETRY: Duration = Duration::from_secs(5);
/// The checksum and the length of a record.
const HEADER_BYTES: usize = 16;

/// What this process has written to the file.
struct Written {
    catalog: Arc<Catalog>,
    first_record_bytes: usize,
    bytes: usize,
}

fn has_multi_tables(catalog: &Catalog) -> bool {
    catalog.tables().any(|table| table.is_multi())
}

/// The stored catalog, if it is whole and has a multi-leader table.
pub async fn read(env: &Env, folder: &Path) -> Option<Catalog> {
    let path = folder.join(FILE);
    let bytes = env.read_file(&path).await.ok()??;
    let catalog = decode(&bytes);
    if catalog.is_none() {
        tracing::warn!("{} is damaged, so the node waits for the system tablet", path.display());
    }
    catalog.filter(has_multi_tables)
}

fn decode(bytes: &[u8]) -> Option<Catalog> {
    let (rows, mut rest) = split_record(bytes)?;
    let mut catalog = catalog::from_rows(rmp_serde::from_slice::<Vec<(Vec<u8>, Vec<u8>)>>(rows).ok()?).ok()?;
    while let Some((rows, after)) = split_record(rest) {
        catalog::apply(&mut catalog, rmp_serde::from_slice::<Vec<(Vec<u8>, Option<Vec<u8>>)>>(rows).ok()?).ok()?;
        rest = after;
    }
    // A crash can tear only the last record.
    let is_damaged = (0..rest.len()).step_by(File::ALIGNMENT).any(|at| split_record(&rest[at..]).is_some());
    (!is_damaged).then_some(catalog)
}

/// The rows of the first record, if it is intact, and the bytes after it.
fn split_record(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (checksum, rest) = bytes.split_first_chunk::<8>()?;
    let (length, rest) = rest.split_first_chunk::<8>()?;
    let rows = rest.get(..usize::try_from(u64::from_le_bytes(*length)).ok()?)?;
    let after = bytes.get((HEADER_BYTES + rows.len()).next_multiple_of(File::ALIGNMENT)..).unwrap_or_default();
    (xxh3_64(rows) == u64::from_le_bytes(*checksum)).then_some((rows, after))
}

fn encode_record(old: Option<&Catalog>, new: &Catalog) -> Result<Vec<u8>> {
    // MessagePack encodes `Some(value)` as `value`, so the first record reads as plain pairs.
    let rows = rmp_serde::to_vec(&catalog::differences(old, new)?);
    let rows = rows.map_err(|cause| Error::internal("the catalog cannot be encoded").with_cause(cause))?;
    let mut record = [&xxh3_64(&rows).to_le_bytes()[..], &(rows.len() as u64).to_le_bytes(), &rows].concat();
    record.resize(record.len().next_multiple_of(File::ALIGNMENT), 0);
    Ok(record)
}

/// Stores a catalog durably. Without `before` the file may end with a torn record, and is replaced.
async fn write(env: &Env, folder: &Path, before: Option<Written>, catalog: Arc<Catalog>) -> Result<Written> {
    let path = folder.join(FILE);
    let failed = |error: io::Error| Error::io(format!("cannot write {}", path.display()), error);
    if let Some(before) = before.filter(|before| before.bytes < 2 * before.first_record_bytes)
        // The file may be deleted at any time.
        && env.file_len(&path).await.map_err(failed)? == Some(before.bytes as u64)
    {
        let record = encode_record(Some(&before.catalog), &catalog)?;
        append(env, &path, before.bytes as u64, &record).await.map_err(failed)?;
        return Ok(Written { catalog, bytes: before.bytes + record.len(), ..before });
    }
    let record = encode_record(None, &catalog)?;
    env.replace_file(folder, FILE, &record).await.map_err(failed)?;
    Ok(Written { catalog, first_record_bytes: record.len(), bytes: record.len() })
}

async fn append(env: &Env, path: &Path, offset: u64, record: &[u8]) -> io::Result<()> {
    let file = env.open(path, OpenOptions { create: false, ..OpenOptions::writing() }).await?;
    file.write_at(offset, Buffer::padded(record)).await?;
    file.sync().await?;
    file.close().await
}

/// Keeps the file up to date, until it is cancelled.
pub(super) async fn run(router: Router, network: Network) {
    let (env, folder) = (router.env(), &network.options.folder);
    let (mut version, mut is_needed) = read(env, folder).await.map_or((1, false), |stored| (stored.version(), true));
    let (mut written, mut is_failing) = (None, false);
    loop {
        env.sleep(POLL).await;
        let catalog = router.catalog();
        if catalog.version() <= version || !super::topology_fits_catalog(&router) {
            continue;
        }
        let before = written.take();
        // The first catalog without such tables is stored too, so that they do not come back.
        let has_some = has_multi_tables(&catalog);
        if has_some || is_needed {
            match write(env, folder, before, catalog.clone()).await {
                Ok(now) => written = Some(now),
                Err(error) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        tracing::warn!(%error, "after a restart, multi-leader tables may have to wait for the system tablet");
                    }
                    env.sleep(RETRY).await;
                    continue;
                }
            }
        }
        (version, is_needed, is_failing) = (catalog.version(), has_some, false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{base::ids::DatabaseId, catalog::Database, env::glommio::block_on};

    fn with_database(catalog: &Catalog, id: u32, name_bytes: usize) -> Catalog {
        let mut next = catalog.clone();
        next.advance();
        next.put_database(Database::new(DatabaseId(id), &"d".repeat(name_bytes)));
        next
    }

    #[test]
    fn a_torn_last_record_is_ignored_and_other_damage_is_noticed() {
        let first = Catalog::bootstrap(2);
        let second = with_database(&first, 70, 1);
        let third = with_database(&second, 71, 2);
        let steps = [(None, &first), (Some(&first), &second), (Some(&second), &third)];
        let records = steps.map(|(old, new)| encode_record(old, new).unwrap());
        assert_eq!(decode(&records.concat()).as_ref(), Some(&third));
        for (damaged, expected) in [(0, None), (1, None), (2, Some(&second))] {
            let mut records = records.clone();
            records[damaged][HEADER_BYTES] ^= 1;
            assert_eq!(decode(&records.concat()).as_ref(), expected, "{damaged}");
        }
    }

    #[test]
    fn changes_are_appended_until_they_outweigh_the_catalog_or_the_file_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().to_path_buf();
        block_on(move |env| async move {
            let mut catalog = with_database(&Catalog::bootstrap(2), 70, 8 * File::ALIGNMENT);
            let (mut written, mut replacements) = (None, 0);
            for step in 0..18 {
                catalog = with_database(&catalog, 71, step + 1);
                if step == 2 {
                    env.remove(&folder.join(FILE)).await.unwrap();
                }
                let now = write(&env, &folder, written.take(), Arc::new(catalog.clone())).await.unwrap();
                replacements += u32::from(now.bytes == now.first_record_bytes);
                written = Some(now);
                let bytes = env.read_file(&folder.join(FILE)).await.unwrap().unwrap();
                assert_eq!(decode(&bytes).as_ref(), Some(&catalog));
            }
            assert_eq!(replacements, 3);
        });
    }
}
