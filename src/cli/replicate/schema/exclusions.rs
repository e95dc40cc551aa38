//! The tables and schemas that a replication leaves out.

use super::IS_OWN;
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    cli::{
        pg::{Connection, literal},
        replicate::{Options, during, servers::Source, state::List, value},
        table::printable,
    },
};
use std::collections::{BTreeMap, BTreeSet};

/// Each entry is `table public.t` or `schema s`. Views and sequences count as tables.
#[derive(Default)]
pub struct Exclusions(BTreeSet<String>);

/// What the exclusions cover now, as oids by quoted names. That includes a table's partitions, indexes and sequences.
#[derive(Default)]
pub struct Excluded {
    pub relations: BTreeMap<String, String>,
    pub schemas: BTreeMap<String, String>,
}

impl Exclusions {
    /// Those that the flags name, and the relations that the role may not publish or read. Also describes the latter.
    pub fn choose(source: &mut Source, options: &Options) -> Result<(Exclusions, Vec<String>)> {
        let mut chosen = Exclusions::default();
        for name in &options.excluded_schemas {
            let query =
                "SELECT format('schema %I', nspname) FROM pg_namespace, given WHERE parts = ARRAY[nspname::text]";
            chosen.0.insert(find(source, "schema", name, query)?);
        }
        for name in &options.excluded_tables {
            let query = "SELECT format('table %I.%I', nspname, relname) \
                FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace, given \
                WHERE relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND (parts = ARRAY[nspname::text, relname::text] \
                OR parts = ARRAY[relname::text] AND pg_table_is_visible(c.oid))";
            chosen.0.insert(find(source, "table", name, query)?);
        }
        let mut losses = Vec::new();
        // Tables come first, because their sequences go with them.
        for kind in ['r', 'S'] {
            let excluded = chosen.resolve(&mut source.connection)?;
            for [name, whole, why] in inaccessible(source, kind)? {
                if !excluded.relations.contains_key(&name) && chosen.0.insert(format!("table {whole}")) {
                    losses.push(format!("{} {name}: {why}", if kind == 'r' { "table" } else { "sequence" }));
                }
            }
        }
        Ok((chosen, losses))
    }

    pub fn load(target: &mut Connection) -> Result<Exclusions> {
        Ok(Exclusions(BTreeSet::from_iter(List::EXCLUDED.load(target)?)))
    }

    pub fn store(&self, target: &mut Connection) -> Result<()> {
        List::EXCLUDED.store(target, &self.0)
    }

    pub fn with(&self, more: &Exclusions) -> Exclusions {
        Exclusions(&self.0 | &more.0)
    }

    pub fn resolve(&self, source: &mut Connection) -> Result<Excluded> {
        let mut excluded = Excluded::default();
        if self.0.is_empty() {
            return Ok(excluded);
        }
        let entries = Vec::from_iter(self.0.iter().map(|entry| literal(entry))).join(", ");
        let relations = source.texts(&format!(
            "WITH RECURSIVE relations AS (SELECT c.oid, format('%I.%I', nspname, relname) AS name, nspname \
             FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace), \
             excluded (oid) AS (SELECT oid FROM relations \
             WHERE 'table ' || name IN ({entries}) OR format('schema %I', nspname) IN ({entries}) \
             UNION SELECT objid FROM excluded JOIN pg_depend ON refobjid = oid \
             WHERE classid = 'pg_class'::regclass AND refclassid = classid AND deptype IN ('a', 'i')) \
             SELECT name, oid FROM relations JOIN excluded USING (oid)"
        ))?;
        excluded.relations.extend(relations.into_iter().map(|[name, oid]| (name, oid)));
        let schemas = source.texts(&format!(
            "SELECT quote_ident(nspname), oid FROM pg_namespace WHERE format('schema %I', nspname) IN ({entries})"
        ))?;
        excluded.schemas.extend(schemas.into_iter().map(|[name, oid]| (name, oid)));
        Ok(excluded)
    }
}

/// `query` looks for the `parts` of a name that is written as in SQL.
fn find(source: &mut Source, kind: &str, name: &str, query: &str) -> Result<String> {
    let query = format!("WITH given (parts) AS (SELECT pg_catalog.parse_ident({})) {query}", literal(name));
    let found = source.with_search_path(|source| value(&mut source.connection, &query));
    let entry = found.map_err(during(format!("--exclude-{kind}")))?;
    if !entry.is_empty() {
        return Ok(entry);
    }
    Err(Error::new(SqlState::UNDEFINED_OBJECT, printable(&format!("the source has no {kind} {name} to leave out")))
        .with_hint("Write one name as in SQL, with double quotes around capital letters. Repeat the flag for more."))
}

/// The name, the name of the whole table if it is a partition, and the cause.
fn inaccessible(source: &mut Source, kind: char) -> Result<Vec<[String; 3]>> {
    let root = if source.postgres_version.is_some() { "pg_partition_root(c.oid)::text" } else { "NULL" };
    source.connection.texts(&format!(
        "SELECT name, coalesce(root, name), why FROM (SELECT format('%I.%I', nspname, relname), {root}, CASE \
         WHEN NOT has_schema_privilege(n.oid, 'USAGE') THEN 'the role lacks USAGE on its schema' \
         WHEN relkind = 'S' THEN CASE WHEN NOT has_sequence_privilege(c.oid, 'SELECT') THEN 'the role may not read it' END \
         WHEN NOT pg_has_role(relowner, 'USAGE') THEN 'the role does not own it, so it may not publish it' \
         WHEN NOT has_table_privilege(c.oid, 'SELECT') THEN 'the role may not read it' \
         WHEN row_security_active(c.oid) THEN 'row-level security may hide rows from the role, which lacks BYPASSRLS' END \
         FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace \
         WHERE relkind = '{kind}' AND (relkind = 'S' OR relpersistence = 'p') AND {IS_OWN}) found (name, root, why) \
         WHERE why IS NOT NULL ORDER BY 1"
    ))
}
