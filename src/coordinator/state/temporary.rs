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
    sql::{
        access::{Actor, Scope},
        edit::drop_nodes,
    },
};

/// The number in a name is the process id times this, plus a random part: process ids are used again after a restart.
const VARIANTS: u64 = 1_000_000;

/// A session's temporary schema, and what COMMIT does to its tables.
#[derive(Default)]
pub struct Temporary {
    /// Chosen on first use. The schema is missing while no transaction that created it has committed.
    name: Option<String>,
    /// Tables ON COMMIT DROP. Some may be gone.
    pub dropped_on_commit: Vec<TableId>,
    /// Tables ON COMMIT DELETE ROWS. Some may be gone.
    pub emptied_on_commit: Vec<TableId>,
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
    let style = &Style::default();
    let scope = Scope { actor: Actor::administrator(""), database: schema.database, search_path: &[], style };
    drop_nodes(catalog, scope, &[Node::Object(schema.id.0)], true).map(drop)
}
