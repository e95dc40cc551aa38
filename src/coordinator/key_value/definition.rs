//! Creates, describes, changes and drops namespaces. Each change is one transaction of DDL statements, which check the options.

use super::{
    invalid,
    namespace::{DEFAULT_NAMESPACE, Namespace, decode_column, table_name},
    plain::{in_schema, run},
};
use crate::{
    base::{
        limits::IDENTIFIER_BYTES_MAX,
        modes::{CrdtKind, Links},
        sqlstate::SqlState,
        text::shorten,
    },
    catalog::{Catalog, Engine, MultiOptions, Partitioner, ReplicationMode},
    coordinator::{Coordinator, Principal, Session},
    error::{Error, Result},
    kv::records::Retry,
    sql::{bind::is_placement_option, expr::functions::quote::identifier, names::literal},
};
use serde::Serialize;
use std::{collections::BTreeSet, sync::Arc};

/// All texts of one request together, which are parsed as SQL.
const OPTIONS_BYTES_MAX: usize = 1 << 20;
const FIELDS_MAX: usize = 64;

/// What a request says about a namespace. `None` keeps the default, or what is there.
#[derive(Clone, Debug, Default)]
pub struct NamespaceOptions {
    /// `text`, which is the default, `bytea`, or a CRDT type.
    pub value_type: Option<String>,
    /// Options of CREATE TABLE, by name.
    pub table_options: Vec<(String, String)>,
    /// The partition keys at which the partitions of a range namespace begin, but for the first.
    pub bounds: Option<Vec<String>>,
    /// Fields of the value with a local index.
    pub index_fields: Option<Vec<String>>,
    /// Fields with a global index.
    pub global_index_fields: Option<Vec<String>>,
}

/// A namespace with all its options. Those that do not apply to it are `None`.
#[derive(Clone, Debug, Default, Serialize)]
pub struct NamespaceInfo {
    name: String,
    value_type: &'static str,
    replication: &'static str,
    replication_factor: usize,
    partitioning: &'static str,
    partitions: usize,
    partitions_per_node: Option<u16>,
    bounds: Option<Vec<String>>,
    engine: &'static str,
    conflict: Option<&'static str>,
    write_quorum: Option<String>,
    read_quorum: Option<String>,
    sloppy: Option<bool>,
    conflict_log: Option<bool>,
    /// A word, or a graph.
    topology: Option<serde_json::Value>,
    sync_followers: Option<u8>,
    failover: Option<&'static str>,
    leader_zone: Option<String>,
    index_fields: Vec<String>,
    global_index_fields: Vec<String>,
    /// Where a change has not done what it was asked to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notices: Vec<String>,
}

impl NamespaceInfo {
    /// Adds a notice for each field that was to get a global index and has a local one. It is logged too, for `NodeCluster`.
    fn with_notices(mut self, global_fields: &[String]) -> NamespaceInfo {
        if self.replication != ReplicationMode::Multi.name() {
            return self;
        }
        for field in global_fields {
            let notice = format!(
                "the index on {field:?} is local in multi-leader namespace {:?}, so a lookup asks every tablet; \
                 for a global index, use the replication raft",
                self.name
            );
            tracing::warn!("{notice}");
            self.notices.push(notice);
        }
        self
    }
}

/// The namespaces, as one core reaches them. The futures that change one must be run to their end.
#[derive(Clone, Copy)]
pub struct Namespaces<'a>(pub(in crate::coordinator) &'a Coordinator, pub(in crate::coordinator) Option<&'a Principal>);

impl<'a> Namespaces<'a> {
    /// The same, where changes need the privileges of their SQL statements, and a new namespace belongs to the principal.
    pub fn acting_as(self, principal: &'a Principal) -> Namespaces<'a> {
        Namespaces(self.0, Some(principal))
    }

    /// All of them, by name.
    pub async fn list(self) -> Vec<NamespaceInfo> {
        let catalog = self.current_catalog().await;
        let default = catalog.records_table().map(|table| table.id);
        let tables = catalog.namespace_schema().map(|schema| catalog.tables_of(schema)).unwrap_or_default();
        let others = tables.into_iter().filter(|id| Some(*id) != default).filter_map(|id| catalog.table(id));
        let names: BTreeSet<&str> = others.map(|table| table.name.as_str()).chain([DEFAULT_NAMESPACE]).collect();
        names.into_iter().filter_map(|name| self.describe(&catalog, name).ok()).collect()
    }

    /// One of them; 42P01 if there is none of this name.
    pub async fn get(self, name: &str) -> Result<NamespaceInfo> {
        self.describe(&self.current_catalog().await, name)
    }

    /// Creates one; 42P07 if its name is taken.
    pub async fn create(self, name: &str, options: &NamespaceOptions) -> Result<NamespaceInfo> {
        if name.is_empty() || name.len() > IDENTIFIER_BYTES_MAX || name.contains('\0') {
            let hint = format!("A name has 1 to {IDENTIFIER_BYTES_MAX} bytes, none of which is NUL.");
            return Err(invalid(format!("a namespace cannot be named \"{}\"", shorten(name)), hint));
        }
        options.check()?;
        let (kind, value_type) = options.column_types()?;
        let is_multi = options.option("replication").is_some_and(|mode| mode.eq_ignore_ascii_case("multi"));
        let global_fields = options.global_index_fields.clone().unwrap_or_default();
        let options = &if is_multi { options.with_local_indexes(Vec::new()) } else { options.clone() };
        let list = options.option_list(kind);
        let is_range = options.option("partitioning").is_some_and(|value| value.eq_ignore_ascii_case("range"));
        let strategy = if is_range { "RANGE" } else { "HASH" };
        let with = if list.is_empty() { String::new() } else { format!(" WITH ({list})") };
        let indexes = options.fields().flat_map(|(fields, hash)| fields.iter().map(move |field| (field, hash)));
        let statements = move |table: &str| {
            let create = format!(
                "CREATE TABLE {table} (partition_key {kind}, clustering_key {kind}, value {value_type}, \
                 PRIMARY KEY (partition_key, clustering_key)) PARTITION BY {strategy} (partition_key){with}"
            );
            std::iter::once(create)
                .chain(indexes.clone().map(|(field, hash)| create_index(table, field, hash)))
                .collect()
        };
        let catalog = self.current_catalog().await;
        // The built-in table would make way for a table with other columns.
        if self.describe(&catalog, name).is_ok() {
            let error = Error::new(SqlState::DUPLICATE_TABLE, format!("namespace \"{name}\" already exists"));
            return Err(error.with_hint("Choose another name, or delete that namespace first."));
        }
        self.define(&catalog, name, statements).await?;
        Ok(self.describe(&self.0.shard().catalog(), name)?.with_notices(&global_fields))
    }

    /// Changes the quorums, and replaces the lists of indexed fields that are given. New indexes are filled before it returns.
    pub async fn update(self, name: &str, options: &NamespaceOptions) -> Result<NamespaceInfo> {
        options.check()?;
        let catalog = self.current_catalog().await;
        let namespace = Namespace::resolve(&catalog, name)?;
        if options.value_type.is_some() {
            let error = Error::unsupported("changing the value_type of a namespace");
            return Err(error.with_hint("Create another namespace, and copy the records."));
        }
        let indexed = || namespace.field_indexes().map(|(_, field)| field.to_owned()).collect();
        // A change of the replication also affects the global indexes that the request does not name.
        let global_fields = match &options.global_index_fields {
            Some(fields) => fields.clone(),
            None => self.describe(&catalog, name)?.global_index_fields,
        };
        let stays_multi = namespace.table.is_multi()
            && options.option("replication").is_none_or(|mode| mode.eq_ignore_ascii_case("multi"));
        let options = &if stays_multi { options.with_local_indexes(indexed()) } else { options.clone() };
        let schema = catalog.schema(namespace.table.schema).map(|schema| identifier(&schema.name)).unwrap_or_default();
        let (mut drops, mut missing) = (Vec::new(), Vec::new());
        for (fields, hash) in options.fields() {
            let existing = || namespace.field_indexes().filter(move |(index, _)| index.hash == hash);
            let unwanted = existing().filter(|(_, field)| !fields.iter().any(|wanted| wanted == field));
            drops.extend(
                unwanted.map(|(index, _)| format!("DROP INDEX IF EXISTS {schema}.{}", identifier(&index.name))),
            );
            let new = fields.iter().filter(|wanted| !existing().any(|(_, field)| field == *wanted));
            missing.extend(new.map(|field| (field.clone(), hash)));
        }
        let list = options.option_list("text");
        let statements = move |table: &str| {
            let alter = (!list.is_empty()).then(|| format!("ALTER TABLE {table} SET ({list})"));
            let creates = missing.iter().map(|(field, hash)| create_index(table, field, *hash));
            alter.into_iter().chain(drops.clone()).chain(creates).collect()
        };
        self.define(&catalog, name, statements).await?;
        Ok(self.describe(&self.0.shard().catalog(), name)?.with_notices(&global_fields))
    }

    /// Drops one with its records.
    pub async fn remove(self, name: &str) -> Result<()> {
        let catalog = self.current_catalog().await;
        Namespace::resolve(&catalog, name)?;
        self.define(&catalog, name, |table| vec![format!("DROP TABLE {table}")]).await
    }

    async fn current_catalog(self) -> Arc<Catalog> {
        self.0.shard().control().try_refresh_catalog().await;
        self.0.shard().catalog()
    }

    /// Runs statements as one transaction. `statements` gets the table's qualified name.
    async fn define(self, catalog: &Catalog, namespace: &str, statements: impl Fn(&str) -> Vec<String>) -> Result<()> {
        let (schema, table) = table_name(catalog, namespace).ok_or_else(|| {
            Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "there is no schema for namespaces")
                .with_hint("Create the database distdb, and the schema kv in it.")
        })?;

        let work = async |session: &mut Session, table: &str| {
            for statement in statements(table) {
                session.prepare("", &statement, &[]).await?;
                run(session, "", Vec::new()).await?;
            }
            Ok(())
        };
        let mut retry = Retry::default();
        while let Err(error) = in_schema(self.0, self.1.unwrap_or(&Principal::trusted()), schema, table, work).await {
            retry.after(self.0.shard().kv(), error).await?;
        }
        Ok(())
    }

    fn describe(self, catalog: &Arc<Catalog>, name: &str) -> Result<NamespaceInfo> {
        let namespace = Namespace::resolve(catalog, name)?;
        let (keyspace, partitioner) = (&namespace.keyspace, namespace.keyspace.partitioner());
        let fields = |hash: bool| {
            let (indexes, mut seen) = (namespace.field_indexes(), BTreeSet::new());
            indexes
                .filter(|(index, field)| index.hash == hash && seen.insert(*field))
                .map(|(_, it)| it.into())
                .collect()
        };
        let bounds =
            keyspace.partitions().iter().filter_map(|partition| decode_column(&mut partition.start.as_slice()));
        let default_copies = self.0.shard().control().topology().default_copies();
        let (replication, multi) = (keyspace.replication, namespace.table.multi.as_ref());
        let is_leader = replication.mode == ReplicationMode::Leader;
        let key_type = if namespace.is_text { "text" } else { "bytea" };
        Ok(NamespaceInfo {
            name: name.into(),
            value_type: namespace.crdt().map_or(key_type, CrdtKind::name),
            replication: keyspace.replication.mode.name(),
            replication_factor: keyspace.replication.factor.map_or(default_copies, usize::from),
            partitioning: partitioner.name(),
            partitions: keyspace.partitions().len(),
            partitions_per_node: match partitioner {
                Partitioner::Ring { tokens_per_node, .. } => Some(*tokens_per_node),
                Partitioner::Hash { .. } | Partitioner::Range => None,
            },
            bounds: partitioner.is_ordered().then(|| bounds.map(|it| String::from_utf8_lossy(&it).into()).collect()),
            engine: if namespace.table.engine == Engine::Memory { "memory" } else { "lsm" },
            index_fields: fields(false),
            global_index_fields: fields(true),
            notices: Vec::new(),
            conflict: multi.map(|options| options.conflict.name()),
            write_quorum: multi.map(|options| options.write_quorum.to_string()),
            read_quorum: multi.map(|options| options.read_quorum.to_string()),
            sloppy: multi.map(|options| options.sloppy),
            conflict_log: multi.map(|options| options.conflict_log),
            topology: multi.map(|options| topology(replication.links, options)),
            sync_followers: is_leader.then_some(replication.sync_followers),
            failover: is_leader.then(|| replication.failover.name()),
            leader_zone: replication.leader_zone.map(String::from),
        })
    }
}

fn topology(links: Links, options: &MultiOptions) -> serde_json::Value {
    match links {
        Links::Mesh => "mesh".into(),
        Links::Ring => "ring".into(),
        Links::Star => "star".into(),
        Links::Graph(_) => serde_json::json!(options.graph.as_ref().map(|graph| &graph.0)),
    }
}

impl NamespaceOptions {
    fn check(&self) -> Result<()> {
        if let Some((name, _)) = self.table_options.iter().find(|(name, _)| !is_placement_option(name)) {
            let hint = "A namespace takes name, value_type, index_fields, global_index_fields, and the options of CREATE TABLE.";
            return Err(invalid(format!("unknown option \"{}\"", shorten(name)), hint));
        }
        for (fields, _) in self.fields() {
            if fields.len() > FIELDS_MAX
                || BTreeSet::from_iter(fields).len() < fields.len()
                || fields.contains(&String::new())
            {
                return Err(invalid(
                    "the list of indexed fields is not valid",
                    format!("Name up to {FIELDS_MAX} fields, each once."),
                ));
            }
        }
        let values = self.table_options.iter().map(|(_, value)| value).chain(self.bounds.iter().flatten());
        let texts = values.chain(self.fields().flat_map(|(fields, _)| fields));
        if texts.clone().map(|text| text.len() + 1).sum::<usize>() > OPTIONS_BYTES_MAX {
            return Err(invalid(
                "the options are too long",
                format!("They may have {OPTIONS_BYTES_MAX} bytes in all."),
            ));
        }
        match texts.into_iter().any(|text| text.contains('\0')) {
            true => Err(invalid("an option contains a NUL character", "Leave it out.")),
            false => Ok(()),
        }
    }

    fn option(&self, name: &str) -> Option<&str> {
        self.table_options.iter().find(|(option, _)| option == name).map(|(_, value)| value.as_str())
    }

    /// The lists that are given, each with whether its indexes are global.
    fn fields(&self) -> impl Iterator<Item = (&Vec<String>, bool)> + Clone {
        let local = self.index_fields.iter().map(|fields| (fields, false));
        local.chain(self.global_index_fields.iter().map(|fields| (fields, true)))
    }

    /// The same options for a multi-leader namespace, whose indexes are all local. `indexed` are the fields that have one now.
    fn with_local_indexes(&self, indexed: Vec<String>) -> NamespaceOptions {
        let Some(global) = &self.global_index_fields else { return self.clone() };
        let mut fields = self.index_fields.clone().unwrap_or(indexed);
        fields.extend(Vec::from_iter(global.iter().filter(|field| !fields.contains(field)).cloned()));
        NamespaceOptions { index_fields: Some(fields), global_index_fields: None, ..self.clone() }
    }

    /// The types of the keys and of the value.
    fn column_types(&self) -> Result<(&'static str, &'static str)> {
        match self.value_type.as_deref() {
            None | Some("text") => Ok(("text", "text")),
            Some("bytea") => Ok(("bytea", "bytea")),
            Some(other) => CrdtKind::parse(other).map(|kind| ("text", kind.name())).ok_or_else(|| {
                let hint = "Use text, bytea, gcounter, pncounter, gset or orset.";
                invalid(format!("value_type cannot be \"{}\"", shorten(other)), hint)
            }),
        }
    }

    /// The options as WITH takes them, for keys of this type.
    fn option_list(&self, key_type: &str) -> String {
        // In the text form of bytea, every byte but the backslash stands for itself.
        let bound = |it: &String| literal(&if key_type == "bytea" { it.replace('\\', "\\\\") } else { it.clone() });
        let bounds = self.bounds.iter().map(|bounds| match bounds.is_empty() {
            true => "bounds = '{}'".to_owned(),
            false => format!("bounds = ARRAY[{}]", bounds.iter().map(bound).collect::<Vec<_>>().join(", ")),
        });
        let others =
            self.table_options.iter().map(|(name, value)| format!("{} = {}", identifier(name), literal(value)));
        others.chain(bounds).collect::<Vec<_>>().join(", ")
    }
}

fn create_index(table: &str, field: &str, is_global: bool) -> String {
    let method = if is_global { "HASH" } else { "BTREE" };
    format!("CREATE INDEX ON {table} USING {method} (distdb_field(value, {}))", literal(field))
}
