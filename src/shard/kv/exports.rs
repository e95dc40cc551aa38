//! Snapshots that a transaction on any core or node can import by their id.
//!
//! An id names the exporter's core and a random token, and no timestamp, so a made-up id cannot read the past.
//!
//! The importer's node may have told the others already that it has no such old snapshot (`control/horizon.rs`). So the exporter's
//! core keeps the snapshot open for each importer, and asks the importer's core whether the transaction has ended.

use super::{Kv, outcomes::with_retries};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::{DatabaseId, NodeId, Seat, ShardId, TransactionId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::{self, Catalog},
    env::TaskClass,
    error::{Error, Result},
    rpc::{Router, calls, past_catalog::catalog_rows},
    txn::{Broken, ReadView, Snapshot, stale_snapshot},
};
use std::{cell::RefCell, collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

const IMPORTER_POLL: Duration = Duration::from_secs(1);
/// An importer whose core has not answered so many times in a row is given up, and its reads get 72000.
const SILENT_POLLS_MAX: u32 = 30;

/// The exported snapshots of one core, by token.
#[derive(Default)]
pub(super) struct Exports(RefCell<BTreeMap<u64, Exported>>);

#[derive(Clone)]
struct Exported {
    snapshot: Rc<Snapshot>,
    database: DatabaseId,
    /// An error if a tablet with rows is unsealed, which an importer would not know.
    sealed: Result<()>,
}

/// Lets others import a snapshot until it is dropped.
pub struct SnapshotExport {
    kv: Kv,
    token: u64,
    timestamp: Timestamp,
}

impl SnapshotExport {
    /// The snapshot must be sealed. Only sessions of `database` can import it.
    pub fn new(kv: &Kv, snapshot: Rc<Snapshot>, database: DatabaseId) -> SnapshotExport {
        let (token, timestamp) = (kv.router().env().random_u64(), snapshot.timestamp());
        let catalog = kv.router().catalog();
        let system = catalog::system_tablet(&catalog);
        let sealed = snapshot.check_sealed(catalog.tablets().into_iter().filter(|tablet| *tablet != system));
        kv.0.exports.0.borrow_mut().insert(token, Exported { snapshot, database, sealed });
        SnapshotExport { kv: kv.clone(), token, timestamp }
    }

    /// What SET TRANSACTION SNAPSHOT takes. Clients expect three hexadecimal numbers.
    pub fn id(&self) -> String {
        format!("{:08X}-{:016X}-{:X}", self.kv.router().node().0, self.token, self.kv.router().core().0)
    }

    /// That of the snapshot.
    pub fn timestamp(&self) -> Timestamp {
        self.timestamp
    }
}

impl Drop for SnapshotExport {
    fn drop(&mut self) {
        self.kv.0.exports.0.borrow_mut().remove(&self.token);
    }
}

fn parse_id(id: &str) -> Option<(Seat, u64)> {
    let (node, rest) = id.split_once('-')?;
    let (token, core) = rest.split_once('-')?;
    let (node, core) = (NodeId(u32::from_str_radix(node, 16).ok()?), ShardId(u16::from_str_radix(core, 16).ok()?));
    Some((Seat { node, core }, u64::from_str_radix(token, 16).ok()?))
}

/// Opens an exported snapshot. It stays readable until `transaction`, which is open on this core, ends.
pub fn import<'a>(
    kv: &'a Kv,
    id: &'a str,
    transaction: TransactionId,
    database: DatabaseId,
) -> Boxed<'a, Result<Snapshot>> {
    boxed(async move {
        let refuse = |state, message: String| {
            Error::new(state, message)
                .with_hint("Give a result of pg_export_snapshot(), while its transaction is open.")
        };
        let (seat, token) = parse_id(id).ok_or_else(|| {
            refuse(SqlState::INVALID_PARAMETER_VALUE, format!("invalid snapshot identifier: \"{id}\""))
        })?;
        let router = kv.router();
        let exists = match seat.node == router.node() {
            true => router.cores().any(|core| core == seat.core),
            false => router.topology().members.get(&seat.node).is_some_and(|member| seat.core.0 < member.cores),
        };
        let importer = Seat { node: router.node(), core: router.core() };
        let call = calls::ImportSnapshot { token, database, importer, transaction };
        let at = if exists { router.call_seat(seat, call).await? } else { None };
        let at = at.ok_or_else(|| refuse(SqlState::UNDEFINED_OBJECT, format!("snapshot \"{id}\" does not exist")))?;
        let snapshot = router.tablets().own().snapshots().begin_held(at, database);
        snapshot.note_sealed(Vec::new());
        Ok(snapshot)
    })
}

/// Handles [`calls::ImportSnapshot`].
pub(crate) fn lend(kv: &Kv, call: calls::ImportSnapshot) -> Result<Option<Timestamp>> {
    let exported = kv.0.exports.0.borrow().get(&call.token).cloned();
    let Some(Exported { snapshot, database, sealed }) = exported else { return Ok(None) };
    if database != call.database {
        let error = Error::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot import a snapshot from a different database");
        return Err(error.with_hint("Connect to the database of the session that has exported it."));
    }
    sealed?;
    let (router, at) = (kv.router(), snapshot.timestamp());
    if !router.tablets().own().is_broken(Broken::ForgetsImporters) {
        router.env().spawn(TaskClass::Background, hold(router.clone(), snapshot, call)).detach();
    }
    Ok(Some(at))
}

async fn hold(router: Router, snapshot: Rc<Snapshot>, call: calls::ImportSnapshot) {
    let mut silent_polls = 0;
    while silent_polls < SILENT_POLLS_MAX {
        router.env().sleep(IMPORTER_POLL).await;
        match router.call_seat(call.importer, calls::FindEnded { transactions: vec![call.transaction] }).await {
            Ok(ended) if ended.is_empty() => silent_polls = 0,
            Ok(_) => break,
            Err(_) => silent_polls += 1,
        }
    }
    drop(snapshot);
}

/// The committed catalog at an open snapshot. This core's own is at least as new afterwards.
pub fn catalog_at(kv: &Kv, at: Timestamp) -> Boxed<'_, Result<Arc<Catalog>>> {
    boxed(with_retries(kv, async move || {
        let (router, key) = (kv.router(), catalog::header_key());
        let get = calls::Get { view: ReadView::at(at), key: key.clone() };
        let header = router.call(catalog::system_tablet(&router.catalog()), get).await?.into_value();
        let version = header.map(|header| catalog::from_rows([(key, header)])).transpose()?.map(|it| it.version());
        if Some(router.catalog_version()) < version {
            kv.control().refresh_catalog().await?;
        }
        match Some(router.catalog_version()).cmp(&version) {
            // The change is committed, and on its way to this core.
            std::cmp::Ordering::Less => Err(stale_snapshot()),
            std::cmp::Ordering::Equal => Ok(router.catalog()),
            std::cmp::Ordering::Greater => catalog::from_rows(catalog_rows(router, at).await?).map(Arc::new),
        }
    }))
}
