//! The tables of the source that hold rows.

use crate::{
    Result,
    cli::{
        pg::identifier,
        replicate::{servers::Source, values},
    },
};
use std::collections::{BTreeMap, BTreeSet};

/// Whether the relation `c` in the schema `n` is a user's, and not temporary.
pub const IS_OWN: &str = "n.nspname !~ '^pg_' AND n.nspname <> 'information_schema' \
    AND c.oid NOT IN (SELECT objid FROM pg_depend WHERE deptype = 'e' AND classid = 'pg_class'::regclass)";

#[derive(Clone)]
pub struct Column {
    pub name: String,
    /// The oid and the modifier.
    pub data_type: (u32, i32),
    pub is_generated: bool,
}

#[derive(Clone)]
pub struct Table {
    pub oid: u32,
    /// Qualified and quoted.
    pub name: String,
    /// The table of the target that takes its rows. For a partition that is the partitioned table.
    pub target: String,
    /// The condition that selects a partition's rows there. Hash partitions have none.
    pub bound: Option<String>,
    pub columns: Vec<Column>,
    /// Why the stream cannot have its changes.
    pub unpublishable: Option<&'static str>,
    /// Whether the stream can say which row an update or a delete means.
    pub has_identity: bool,
    /// Differs also if the table or a column was dropped and created again with the same definition.
    pub(super) shape: String,
}

impl Table {
    /// The list of the columns that take values, for COPY.
    pub fn column_list(&self) -> String {
        let names = Vec::from_iter(self.columns.iter().filter(|it| !it.is_generated).map(|it| identifier(&it.name)));
        if names.is_empty() { String::new() } else { format!("({})", names.join(", ")) }
    }

    /// A column's name in the target, for the user.
    pub fn name_of(&self, column: &Column) -> String {
        format!("{}.{}", self.target, column.name)
    }

    /// As a SQL array.
    pub fn oids(tables: &[Table]) -> String {
        format!("'{{{}}}'::oid[]", Vec::from_iter(tables.iter().map(|table| table.oid.to_string())).join(","))
    }
}

pub fn read(source: &mut Source) -> Result<Vec<Table>> {
    let (sends_stored, connection) = (source.publishes_generated_columns(), &mut source.connection);
    let (mut partition, mut other_modes) =
        ("pg_partition_root(c.oid), pg_get_partition_constraintdef(c.oid)", BTreeSet::new());
    if source.postgres_version.is_none() {
        partition = "NULL, NULL";
        let query = "SELECT format('%I.%I', schema_name, table_name) FROM system.tables WHERE replication <> 'raft'";
        other_modes.extend(values(connection, query)?);
    }
    let from = "pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace LEFT JOIN pg_index i ON i.indrelid = c.oid \
        AND i.indisvalid AND i.indimmediate \
        AND (c.relreplident = 'd' AND i.indisprimary OR c.relreplident = 'i' AND i.indisreplident)";
    let mut tables = BTreeMap::new();
    for [oid, name, root, bound, persistence, has_identity, expiry] in connection.texts(&format!(
        "SELECT c.oid, format('%I.%I', n.nspname, c.relname), {partition}, c.relpersistence, \
         c.relreplident = 'f' OR i.indrelid IS NOT NULL, ARRAY(SELECT o FROM unnest(c.reloptions) o WHERE o ~ '^ttl(_column)?=') \
         FROM {from} WHERE c.relkind = 'r' AND {IS_OWN}"
    ))? {
        let unlogged = (persistence == "u").then_some("an unlogged table cannot be published");
        let table = Table {
            oid: oid.parse().unwrap_or_default(),
            shape: format!("{oid} {root} {bound} {has_identity} {expiry}"),
            target: if root.is_empty() { name.clone() } else { root },
            bound: Some(bound).filter(|it| !it.is_empty() && !it.contains("satisfies_hash_partition(")),
            columns: Vec::new(),
            unpublishable: other_modes.contains(&name).then_some("only Raft tables can be published").or(unlogged),
            has_identity: has_identity == "t",
            name,
        };
        tables.insert(oid, table);
    }
    for [oid, number, name, type_oid, modifier, generated, is_key, is_full] in connection.texts(&format!(
        "SELECT c.oid, a.attnum, a.attname, a.atttypid, a.atttypmod, a.attgenerated, a.attnum = ANY (i.indkey), \
         c.relreplident = 'f' FROM {from} JOIN pg_attribute a ON a.attrelid = c.oid \
         WHERE c.relkind = 'r' AND {IS_OWN} AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum"
    ))? {
        let Some(table) = tables.get_mut(&oid) else { continue };
        let is_sent = generated.is_empty() || generated == "s" && sends_stored;
        // A server that can publish generated columns refuses updates unless it publishes all of the identity.
        let is_needed = is_key == "t" || is_full == "t" && sends_stored;
        table.has_identity &= is_sent || !is_needed;
        // In distdb, pg_attribute shows a virtual column as stored.
        if source.postgres_version.is_none() && is_full == "t" && !generated.is_empty() {
            let definition = connection.query(&format!("SHOW CREATE TABLE {}", table.name))?;
            table.has_identity &= !definition.iter().flatten().flatten().any(|text| text.contains(") VIRTUAL"));
        }
        table.shape += &format!(", {number} {name} {type_oid} {modifier}");
        let data_type = (type_oid.parse().unwrap_or_default(), modifier.parse().unwrap_or_default());
        table.columns.push(Column { name, data_type, is_generated: !generated.is_empty() });
    }
    Ok(tables.into_values().collect())
}
