//! The backups that a node serves. Each holds a snapshot on the first core for as long as its command asks for pages.

use super::{
    changes::{Anchor, Feeds, backup_slots},
    invalid_response,
};
use crate::{
    base::{limits::LOG_RECORD_BYTES_MAX, sqlstate::SqlState, system_time, time::Timestamp},
    catalog,
    coordinator::{Export, ExportOptions, Part},
    env::TaskClass,
    error::{Error, Result},
    kv::history,
    node::{backup::origin::Claim, folder::FORMAT},
    observe::metrics::Registry,
    rpc::calls,
    shard::Shard,
    txn::ReadView,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{
    cell::{OnceCell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

/// How long a snapshot is kept for a command that says nothing.
const IDLE_MAX: Duration = Duration::from_secs(90);
const BACKUPS_MAX: usize = 4;

/// Rows in a JSON answer: an LZ4 block in base64.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PackedRows {
    bytes: usize,
    lz4: String,
}

impl PackedRows {
    pub fn of(rows: &[u8]) -> PackedRows {
        PackedRows { bytes: rows.len(), lz4: STANDARD.encode(lz4_flex::block::compress(rows)) }
    }

    pub fn unpack(&self) -> Result<Vec<u8>> {
        let block = STANDARD.decode(&self.lz4).map_err(invalid_response)?;
        let rows = lz4_flex::block::decompress(&block, self.bytes.min(LOG_RECORD_BYTES_MAX));
        rows.ok().filter(|rows| rows.len() == self.bytes).ok_or_else(|| invalid_response("the rows are cut off"))
    }
}

/// The answer to `/backup/begin`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Begun {
    pub backup: String,
    pub format: u32,
    pub timestamp: Timestamp,
    /// The time of the data, in seconds since 1970.
    pub taken_at: u64,
    /// The past time that was asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of: Option<String>,
    /// Why the data may be older than that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    pub catalog: PackedRows,
    pub parts: Vec<Part>,
    /// Present if the request allowed skipping.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped: Option<Vec<Part>>,
    /// Present while `distdb backup --follow` has a slot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anchor: Option<Anchor>,
    /// Nodes up to release 0.4 send neither this nor the next field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<Claim>,
    /// When the first catalog was stored, or the single node has grown into this cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<Timestamp>,
}

/// The answer to `/backup/read`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Page {
    /// `None` after the last rows.
    pub part: Option<usize>,
    pub rows: PackedRows,
    /// See [`Export::incomplete_tables`].
    pub incomplete_tables: Vec<String>,
    /// See [`Export::final_catalog`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catalog: Option<PackedRows>,
}

struct Session {
    /// Away while a page is read.
    export: Option<Export>,
    /// `None` for a past time: that backup lacks the latest writes, so it must not silence the alert.
    taken_at: Option<u64>,
    next_page: u64,
    /// Its answer may have been lost.
    last_page: Page,
    until: Duration,
}

/// All backups that this node serves now.
#[derive(Clone, Default)]
pub struct Exports {
    sessions: Rc<RefCell<BTreeMap<String, Session>>>,
    pub(crate) feeds: Feeds,
    pub registry: Option<Registry>,
    /// The number of the node's data directory.
    pub(crate) directory: u64,
    /// A random number for this start of the node.
    run: Rc<OnceCell<u64>>,
}

impl Exports {
    /// The source of a backup whose snapshot is taken.
    pub(in crate::node::backup) async fn claim(&self, shard: &Shard) -> Result<Option<Claim>> {
        // TOML has no numbers beyond 63 bits.
        Claim::of(shard, self.directory, *self.run.get_or_init(|| shard.env().random_u64() >> 1)).await
    }

    /// Takes a snapshot, and says what it has.
    pub async fn begin(&self, shard: &Shard, options: ExportOptions) -> Result<Value> {
        let (may_skip, past) = (options.skips_unavailable, options.as_of_micros);
        let slots = if past.is_none() { backup_slots(shard).await? } else { Vec::new() };
        let (env, (export, contents)) = (shard.env().clone(), Export::begin_with(shard, options).await?);
        let anchor = Anchor::read(shard, slots, contents.timestamp).await?;
        let created = created(shard, contents.timestamp).await?;
        let source = self.claim(shard).await?;
        let warning = match past {
            Some(micros) => history::warning(shard.kv(), micros).await?,
            None => None,
        };
        if self.sessions.borrow().len() >= BACKUPS_MAX {
            let error = Error::new(SqlState::INSUFFICIENT_RESOURCES, "too many backups are running on this node");
            return Err(error.with_hint("Wait for one to end. An interrupted backup counts for 90 seconds."));
        }
        let backup = format!("{:016x}", env.random_u64());
        let taken_at = u64::try_from(past.unwrap_or_else(|| env.wall_micros()) / 1_000_000).unwrap_or(0);
        let (present, until) = (past.is_none().then_some(taken_at), env.now() + IDLE_MAX);
        let session =
            Session { export: Some(export), taken_at: present, next_page: 0, last_page: Page::default(), until };
        self.sessions.borrow_mut().insert(backup.clone(), session);
        let (sessions, name) = (self.sessions.clone(), backup.clone());
        let expire = async move {
            let left = || sessions.borrow().get(&name).and_then(|session| session.until.checked_sub(env.now()));
            while let Some(time) = left() {
                env.sleep(time + Duration::from_millis(1)).await;
            }
            if sessions.borrow_mut().remove(&name).is_some() {
                tracing::warn!("a backup has made no progress for {IDLE_MAX:?}: its snapshot is released");
            }
        };
        shard.tasks().spawn(TaskClass::Background, expire);
        let (timestamp, catalog) = (contents.timestamp, PackedRows::of(&contents.catalog));
        let (skipped, as_of) = (may_skip.then_some(contents.skipped), past.map(system_time::show));
        let (parts, warning) = (contents.parts, warning.map(|warning| warning.message().to_owned()));
        to_json(&Begun {
            backup,
            format: FORMAT,
            timestamp,
            taken_at,
            as_of,
            warning,
            catalog,
            parts,
            skipped,
            anchor,
            source,
            created,
        })
    }

    /// The next page, or the last one again.
    pub async fn read(&self, shard: &Shard, backup: &str, number: u64) -> Result<Value> {
        let mut export = {
            let mut sessions = self.sessions.borrow_mut();
            let session = sessions.get_mut(backup).ok_or_else(released)?;
            session.until = shard.env().now() + IDLE_MAX;
            if session.next_page.checked_sub(1) == Some(number) {
                return to_json(&session.last_page);
            }
            if number != session.next_page {
                let message = format!("the next page of the backup is {}, not {number}", session.next_page);
                return Err(
                    Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint("Read the pages in order.")
                );
            }
            session.export.take().ok_or_else(|| {
                Error::new(SqlState::LOCK_NOT_AVAILABLE, "the page is still being read")
                    .with_hint("`distdb status` shows whether all tablets have a leader.")
            })?
        };
        let read = export.next_page().await;
        let (incomplete_tables, catalog) = (export.incomplete_tables(), export.final_catalog().map(PackedRows::of));
        let mut sessions = self.sessions.borrow_mut();
        let session = sessions.get_mut(backup).ok_or_else(released)?;
        session.export = Some(export);
        session.last_page = match read? {
            Some(page) => Page { part: Some(page.part), rows: PackedRows::of(&page.rows), ..Page::default() },
            None => Page { incomplete_tables, catalog, ..Page::default() },
        };
        session.next_page += 1;
        to_json(&session.last_page)
    }

    /// Releases the snapshot. `is_stored` says that the command has made a complete backup of it.
    pub fn end(&self, backup: &str, is_stored: bool) -> Result<Value> {
        let session = self.sessions.borrow_mut().remove(backup).ok_or_else(released)?;
        if let Some((registry, taken_at)) = self.registry.as_ref().zip(session.taken_at).filter(|_| is_stored) {
            let name = "distdb_backup_last_success_timestamp_seconds";
            let help = "When the last complete logical backup from this node was taken";
            registry.shard(0).gauge(name, help, &[]).set(taken_at as i64);
        }
        Ok(json!({}))
    }
}

/// The caller keeps the snapshot open.
async fn created(shard: &Shard, snapshot: Timestamp) -> Result<Option<Timestamp>> {
    let read = calls::GetVersion { view: ReadView::at(snapshot), key: catalog::system_keyspace_key() };
    Ok(shard.router().call(catalog::system_tablet(&shard.catalog()), read).await?.map(|(_, written)| written))
}

pub(super) fn to_json(answer: &impl Serialize) -> Result<Value> {
    serde_json::to_value(answer).map_err(|cause| Error::internal("cannot encode a response").with_cause(cause))
}

fn released() -> Error {
    Error::new(SqlState::SNAPSHOT_TOO_OLD, "the node no longer holds the snapshot of this backup")
        .with_detail("The node has restarted, or the backup has stalled for 90 seconds.")
        .with_hint("Run the backup again. It reuses what was copied.")
}
