//! A node's own copy of the catalog, with which it serves multi-leader tables after a restart without the system tablet.
//!
//! The file is replaced as a whole: a checksum u64, the length u64, and the catalog's rows in MessagePack. It is only a cache, and
//! a cluster that never had a multi-leader table has none.

use crate::{
    catalog::{self, Catalog},
    env::Env,
    error::{Error, Result},
    rpc::{Network, Router},
};
use std::{path::Path, time::Duration};
use xxhash_rust::xxh3::xxh3_64;

/// Its name in the data folder.
const FILE: &str = "CATALOG";
/// How soon a new catalog is stored.
const POLL: Duration = Duration::from_millis(100);
/// The pause after a failed write.
const RETRY: Duration = Duration::from_secs(5);

fn has_multi_tables(catalog: &Catalog) -> bool {
    catalog.tables().any(|table| table.is_multi())
}

/// The stored catalog, if it is whole and has a multi-leader table.
pub(super) async fn read(env: &Env, folder: &Path) -> Option<Catalog> {
    let path = folder.join(FILE);
    let bytes = env.read_file(&path).await.ok()??;
    let catalog = decode(&bytes);
    if catalog.is_none() {
        tracing::warn!("{} is damaged, so the node waits for the system partition", path.display());
    }
    catalog.filter(has_multi_tables)
}

fn decode(bytes: &[u8]) -> Option<Catalog> {
    let (checksum, rest) = bytes.split_first_chunk::<8>()?;
    let (length, rest) = rest.split_first_chunk::<8>()?;
    let rows = rest.get(..usize::try_from(u64::from_le_bytes(*length)).ok()?)?;
    let rows = Some(rows).filter(|rows| xxh3_64(rows) == u64::from_le_bytes(*checksum))?;
    catalog::from_rows(rmp_serde::from_slice::<Vec<(Vec<u8>, Vec<u8>)>>(rows).ok()?).ok()
}

async fn write(env: &Env, folder: &Path, catalog: &Catalog) -> Result<()> {
    let rows = catalog::differences(None, catalog)?.into_iter().filter_map(|(key, value)| Some((key, value?)));
    let rows = rmp_serde::to_vec(&rows.collect::<Vec<_>>());
    let rows = rows.map_err(|cause| Error::internal("the catalog cannot be encoded").with_cause(cause))?;
    let bytes = [&xxh3_64(&rows).to_le_bytes()[..], &(rows.len() as u64).to_le_bytes(), &rows].concat();
    let written = env.replace_file(folder, FILE, &bytes).await;
    written.map_err(|error| Error::io(format!("cannot write {}", folder.join(FILE).display()), error))
}

/// Keeps the file up to date, until it is cancelled.
pub(super) async fn run(router: Router, network: Network) {
    let (env, folder) = (router.env(), &network.options.folder);
    let (mut version, mut is_needed) = read(env, folder).await.map_or((1, false), |stored| (stored.version(), true));
    let mut is_failing = false;
    loop {
        env.sleep(POLL).await;
        let catalog = router.catalog();
        if catalog.version() <= version {
            continue;
        }
        // The first catalog without such tables is stored too, so that they do not come back.
        let has_some = has_multi_tables(&catalog);
        if (has_some || is_needed)
            && let Err(error) = write(env, folder, &catalog).await
        {
            if !std::mem::replace(&mut is_failing, true) {
                tracing::warn!(%error, "after a restart, multi-leader tables may have to wait for the system partition");
            }
            env.sleep(RETRY).await;
            continue;
        }
        (version, is_needed, is_failing) = (catalog.version(), has_some, false);
    }
}
