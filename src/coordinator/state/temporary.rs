//! What a session knows of its temporary schema.
//!
//! Temporary objects are ordinary rows of the catalog in a schema that only their session searches, because tablets, partition
//! moves and garbage collection know rows only through the catalog. The schema's name says which session it belongs to, so it is
//! dropped when that has ended, however it ended (`jobs/temporary.rs`).

use crate::{
    base::{
        ids::{DatabaseId, TableId},
        text::Style,
    },
    catalog::{Catalog, Node, Schema, TEMPORARY_PREFIX},
    error::Result,
    kv::{Kv, Transaction},
    sql::{
        access::{Actor, Scope},
        edit::drop_nodes,
    },
};
use std::time::Duration;

/// The number in a name is the process id times this, plus a random part: process ids are used again after a restart.
const VARIANTS: u64 = 1_000_000;

/// How long a transaction that acts for the session's own waits for the lock of the catalog.
pub const CATALOG_WAIT: Duration = Duration::from_secs(2);

/// A session's temporary schema, and what COMMIT does to its tables.
#[derive(Default)]
pub struct Temporary {
    /// Chosen on first use. The schema is missing while no transaction that created it has committed.
    name: Option<String>,
    /// Tables ON COMMIT DROP. Some may be gone.
    pub dropped_on_commit: Vec<TableId>,
    /// Tables ON COMMIT DELETE ROWS. Some may be gone.
    pub emptied_on_commit: Vec<TableId>,
    /// Tables that were committed on behalf of the open transaction, each with the number of its statement.
    pub unconfirmed: Vec<(u32, TableId)>,
    /// Such tables whose statements were rolled back, until they are dropped.
    abandoned: Vec<TableId>,
}

impl Temporary {
    /// The schema, if it exists.
    #[inline]
    pub fn schema<'c>(&self, catalog: &'c Catalog, database: DatabaseId) -> Option<&'c Schema> {
        catalog.resolve_schema(database, self.name.as_deref()?).map(|schema| &**schema)
    }

    /// Chooses the name for a schema that is about to be created.
    pub fn choose_name(
        &mut self,
        process_id: i32,
        mut random: impl FnMut() -> u64,
        is_free: impl Fn(&str) -> bool,
    ) -> &str {
        let name =
            || format!("{TEMPORARY_PREFIX}{}", u64::from(process_id.unsigned_abs()) * VARIANTS + random() % VARIANTS);
        self.name = std::iter::repeat_with(name).find(|name| is_free(name));
        self.name.as_deref().unwrap_or_default()
    }

    /// The search path with the schema in it: in place of `pg_temp`, or else first. `None` if there is no schema.
    pub fn search_path(&self, catalog: &Catalog, database: DatabaseId, path: &[String]) -> Option<Vec<String>> {
        let name = self.schema(catalog, database)?.name.clone();
        let mut path: Vec<String> = path.iter().filter(|it| !it.starts_with(TEMPORARY_PREFIX)).cloned().collect();
        // `pg_temp` stays, since only then do new objects go there.
        path.insert(path.iter().position(|it| it == "pg_temp").unwrap_or(0), name);
        Some(path)
    }

    /// Notes the end of the session's transaction.
    #[inline]
    pub fn end_transaction(&mut self, has_committed: bool) {
        if !self.unconfirmed.is_empty() {
            self.abandoned.extend(self.unconfirmed.drain(..).filter(|_| !has_committed).map(|(_, table)| table));
        }
    }

    /// Whether tables are waiting for [`Temporary::drop_abandoned`].
    #[inline]
    pub fn has_abandoned(&self) -> bool {
        !self.abandoned.is_empty()
    }

    /// Those that a catalog has. The id of one that never committed may have been given to another table.
    pub fn abandoned_in(&self, catalog: &Catalog) -> Vec<Node> {
        let is_own = |id: &&TableId| {
            let schema = catalog.table(**id).and_then(|table| catalog.schema(table.schema));
            schema.is_some_and(|schema| Some(&schema.name) == self.name.as_ref())
        };
        self.abandoned.iter().filter(is_own).map(|table| Node::Object(table.0)).collect()
    }

    /// After the statements from this one on were rolled back: drops the tables that they created.
    pub async fn undo_since(&mut self, kv: &Kv, statement: u32) {
        let earlier = self.unconfirmed.partition_point(|(by, _)| *by < statement);
        self.abandoned.extend(self.unconfirmed.drain(earlier..).map(|(_, table)| table));
        if self.has_abandoned() {
            // Boxed: every rollback would have to have room for a commit.
            Box::pin(self.drop_abandoned(kv)).await;
        }
    }

    /// Drops them in a transaction of its own. If that fails they stay, without rows, until the next rollback or DDL statement.
    pub async fn drop_abandoned(&mut self, kv: &Kv) {
        let dropping = async {
            let mut transaction = Transaction::begin(kv);
            transaction.lock_catalog(Some(CATALOG_WAIT), std::future::pending()).await?;
            let targets = self.abandoned_in(&transaction.catalog());
            drop_all(transaction.catalog_mut()?, &targets)?;
            transaction.commit().await
        };
        match dropping.await {
            Ok(()) => self.abandoned.clear(),
            Err(error) => tracing::debug!(%error, "a temporary table that was rolled back stays for now"),
        }
    }

    /// Whether a commit has to look at its tables.
    #[inline]
    pub fn acts_on_commit(&self) -> bool {
        !self.dropped_on_commit.is_empty() || !self.emptied_on_commit.is_empty()
    }
}

/// The process id of the session that a schema was created for; `None` if it is not temporary.
pub fn session_of(schema: &Schema) -> Option<i32> {
    i32::try_from(schema.name.strip_prefix(TEMPORARY_PREFIX)?.parse::<u64>().ok()? / VARIANTS).ok()
}

/// Removes a temporary schema, and all that depends on its objects.
pub fn drop_schema(catalog: &mut Catalog, schema: &Schema) -> Result<()> {
    drop_all(catalog, &[Node::Object(schema.id.0)])
}

fn drop_all(catalog: &mut Catalog, targets: &[Node]) -> Result<()> {
    // It only decides how the notice, which is not sent, would name objects.
    let (actor, style) = (Actor::administrator(""), &Style::default());
    let scope = Scope { actor, database: DatabaseId::default(), search_path: &[], style };
    drop_nodes(catalog, scope, targets, true).map(drop)
}
