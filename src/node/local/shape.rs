//! A table in one version of the catalog: its columns, and where its keys lie.

use super::{reach::Reach, refusal, values};
use crate::{
    base::{
        ids::{DatabaseId, IndexId, RoleId, TabletId},
        key::{self, PREFIX_BYTES},
        limits::{KEY_BYTES_MAX, RECORD_ENCODED_KEY_BYTES_MAX},
        sqlstate::SqlState,
        text::Style,
        types::{DataType, TypeKind, Types},
        value::Value,
        write::check_key_bytes,
    },
    catalog::{Catalog, Keyspace, StoredSetting, Table, TableKind, TriggerEvent, publication::check_change},
    coordinator::{Field, TableName, UNIX_TO_2000_MICROS},
    error::{Error, Result},
    kv::records::bucket_tablets,
    shard::Shard,
    sql::expr::functions::quote::identifier,
};
use std::{borrow::Cow, cell::OnceCell, sync::Arc};

/// Values by the names of their columns.
pub type Columns<'a> = &'a [(&'a str, Value)];

/// What the calls need to know of a table. A handle resolves a new one when the catalog changes.
pub struct Shape {
    pub shard: Shard,
    pub catalog: Arc<Catalog>,
    pub table: Arc<Table>,
    pub keyspace: Arc<Keyspace>,
    pub database: DatabaseId,
    /// Those that a new session of the administrator gets there.
    pub settings: Vec<StoredSetting>,
    /// Its qualified name in SQL.
    pub sql_name: String,
    /// The live columns, and their stored positions.
    pub fields: Arc<[Field]>,
    pub positions: Vec<usize>,
    /// The stored positions of the primary key.
    pub key: Vec<usize>,
    /// How many of these are the partition key.
    pub placing: usize,
    /// A whole row can be written without the old one and without stored SQL.
    pub is_plain: bool,
    pub reach: Reach,
    is_namespace: bool,
    bucket_tablets: OnceCell<Vec<Option<TabletId>>>,
}

impl Shape {
    /// Finds a table in this core's catalog.
    pub fn resolve(shard: &Shard, name: &TableName) -> Result<Shape> {
        let catalog = shard.catalog();
        let table = name.resolve(&catalog)?;
        let (Some(keyspace), Some(schema)) = (catalog.keyspace(table.keyspace), catalog.schema(table.schema)) else {
            return Err(Error::corrupt("a table has no keyspace or no schema"));
        };
        if table.primary_key.is_none() {
            let message = format!("table \"{}\" has no primary key that places its rows", table.name);
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_hint("Add a primary key that is not deferrable, or use SQL."));
        }
        // The fields of a composite type may be domains.
        let has_rules = table.needs_pipeline()
            || [TriggerEvent::Update, TriggerEvent::Delete]
                .iter()
                .any(|it| check_change(&catalog, &table, *it).is_err())
            || table
                .live_columns()
                .any(|(_, it)| it.identity.is_some_and(|it| it.always) || it.data_type.kind.is_row());
        let is_ordinary = table.kind == TableKind::Ordinary && !table.is_multi() && !catalog.is_divergent_ops(&table);
        let settings = catalog.roles().settings_of(RoleId::ADMINISTRATOR, schema.database);
        // A statement reports the refusal.
        let is_read_only =
            settings.iter().rfind(|it| it.name == "default_transaction_read_only").is_some_and(|it| it.value == "on");
        let fields = table.live_columns().map(|(_, it)| Field {
            name: it.name.clone(),
            data_type: it.data_type,
            origin: None,
            domain: None,
        });
        Ok(Shape {
            shard: shard.clone(),
            keyspace: keyspace.clone(),
            database: schema.database,
            settings: settings.into_iter().cloned().collect(),
            sql_name: format!("{}.{}", identifier(&schema.name), identifier(&table.name)),
            fields: fields.collect(),
            positions: table.live_columns().map(|(position, _)| position).collect(),
            key: table.key_positions().collect(),
            placing: table.partition_positions().count(),
            is_plain: is_ordinary && !has_rules && !is_read_only && table.indexes.is_empty(),
            reach: Reach::default(),
            is_namespace: table.namespace_type().is_some(),
            bucket_tablets: OnceCell::new(),
            table: table.clone(),
            catalog: catalog.clone(),
        })
    }

    /// Whether this core still has the same catalog.
    #[inline]
    pub fn is_current(&self) -> bool {
        self.shard.transactions().with_catalog(|current| std::ptr::eq(current, &*self.catalog))
    }

    /// How text is read and written. It ignores the stored settings, so that they cannot change which row a key means.
    pub fn style(&self) -> Style {
        Style {
            now_micros: self.shard.env().wall_micros() - UNIX_TO_2000_MICROS,
            types: Types::new(self.catalog.clone()).within(self.database),
            ..Style::default()
        }
    }

    /// The stored position of a column.
    #[inline]
    pub fn position(&self, name: &str) -> Result<usize> {
        self.table.column_by_name(name).map(|(position, _)| position).ok_or_else(|| {
            let message = format!("table \"{}\" has no column \"{name}\"", self.table.name);
            Error::new(SqlState::UNDEFINED_COLUMN, message)
                .with_hint(format!("It has {}.", self.names(&self.positions)))
        })
    }

    /// Columns as a list in SQL.
    pub fn names(&self, positions: &[usize]) -> String {
        Vec::from_iter(positions.iter().map(|position| identifier(&self.table.columns[*position].name))).join(", ")
    }

    /// A value as its column would store it.
    pub fn stored(&self, position: usize, value: &Value) -> Result<Value> {
        self.convert(position, value, self.table.columns[position].data_type)
    }

    /// A value that a column is compared with, and that therefore keeps its length and scale.
    pub fn compared(&self, position: usize, value: &Value) -> Result<Value> {
        self.convert(position, value, DataType { modifier: -1, ..self.table.columns[position].data_type })
    }

    fn convert(&self, position: usize, value: &Value, to: DataType) -> Result<Value> {
        match value {
            _ if values::fits(value, to) => Ok(value.clone()),
            Value::Text(text) if self.is_namespace && to == DataType::of(TypeKind::Bytea) => Ok(text.as_bytes().into()),
            _ => values::convert(value, to, &|| self.style()).map_err(|error| {
                let name = &self.table.columns[position].name;
                self.style().types.resolve_error(error).with_column(name).with_context(format!("column \"{name}\""))
            }),
        }
    }

    /// The new values of a write, with their stored positions.
    pub fn assignments(&self, columns: Columns<'_>) -> Result<Vec<(usize, Value)>> {
        let mut assigned: Vec<(usize, Value)> = Vec::with_capacity(columns.len() + self.key.len());
        for (name, value) in columns {
            let position = self.position(name)?;
            if self.key.contains(&position) || assigned.iter().any(|(earlier, _)| *earlier == position) {
                return Err(Error::new(
                    SqlState::DUPLICATE_COLUMN,
                    format!("column \"{name}\" is given more than once"),
                )
                .with_hint("Give the columns of the primary key in the key only, and each other column once."));
            }
            assigned.push((position, self.stored(position, value)?));
        }
        Ok(assigned)
    }

    /// The error for a key with too few or too many values, or with NULL.
    #[cold]
    pub fn bad_key(&self) -> Error {
        let (key, partition) = (self.names(&self.key), self.names(&self.key[..self.placing]));
        Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("the key does not fit table \"{}\"", self.table.name))
            .with_hint(format!(
                "Its primary key is ({key}) and its partition key is ({partition}). No value may be NULL."
            ))
    }

    /// Leading values of a primary key as their columns would store them.
    #[inline]
    pub fn stored_prefix<'k>(&self, values: &'k [Value]) -> Result<Cow<'k, [Value]>> {
        let fits = |(position, value): (&usize, &Value)| values::fits(value, self.table.columns[*position].data_type);
        if values.len() <= self.key.len() && self.key.iter().zip(values).all(fits) {
            return Ok(Cow::Borrowed(values));
        }
        if values.len() > self.key.len() || values.iter().any(Value::is_null) {
            return Err(self.bad_key());
        }
        let converted = self.key.iter().zip(values).map(|(position, value)| self.stored(*position, value));
        converted.collect::<Result<Vec<_>>>().map(Cow::Owned)
    }

    /// The same for a whole primary key.
    #[inline]
    pub fn stored_key<'k>(&self, key: &'k [Value]) -> Result<Cow<'k, [Value]>> {
        if key.len() == self.key.len() { self.stored_prefix(key) } else { Err(self.bad_key()) }
    }

    /// The tablet of a partition key, or of a longer prefix of the primary key.
    pub fn tablet_of(&self, prefix: &[Value]) -> Result<TabletId> {
        self.locate_stored(&self.stored_prefix(prefix)?, &mut Vec::new())
    }

    /// Makes `out` the user key of a row, and returns its tablet.
    #[inline]
    pub fn locate(&self, key: &[Value], out: &mut Vec<u8>) -> Result<TabletId> {
        self.locate_stored(&self.stored_key(key)?, out)
    }

    /// The same for the result of [`Shape::stored_prefix`], which must include the partition key.
    #[inline]
    pub fn locate_stored(&self, values: &[Value], out: &mut Vec<u8>) -> Result<TabletId> {
        if values.len() < self.placing {
            return Err(self.bad_key());
        }
        out.clear();
        out.extend_from_slice(&[0; PREFIX_BYTES]);
        let mut placed = PREFIX_BYTES;
        for (number, (position, value)) in self.key.iter().zip(values).enumerate() {
            self.push_key(*position, value, out);
            if number < self.placing {
                placed = out.len();
            }
        }
        if out.len() > KEY_BYTES_MAX {
            let bytes_max = if self.table.has_record_limits() { RECORD_ENCODED_KEY_BYTES_MAX } else { KEY_BYTES_MAX };
            check_key_bytes(out.len(), bytes_max)?;
        }
        let position = self.keyspace.partitioner().position(&out[PREFIX_BYTES..placed]);
        let bucket = position.bucket();
        let of_bucket = || self.bucket_tablets.get_or_init(|| bucket_tablets(&self.keyspace))[usize::from(bucket.0)];
        let tablet =
            self.keyspace.only_tablet().or_else(of_bucket).unwrap_or_else(|| self.keyspace.tablet_at(&position));
        out[..PREFIX_BYTES].copy_from_slice(&key::prefix(self.table.storage, IndexId::PRIMARY, bucket));
        Ok(tablet)
    }

    /// Appends a converted value to a key.
    #[inline]
    pub fn push_key(&self, position: usize, value: &Value, out: &mut Vec<u8>) {
        let data_type = self.table.columns[position].data_type;
        match value {
            // Faster than the general encoder for the many zero bytes of numbers.
            Value::Bytea(bytes) if data_type.kind == TypeKind::Bytea && (1..=KEY_BYTES_MAX).contains(&bytes.len()) => {
                let start = out.len();
                out.resize(start + 2 * bytes.len() + 3, 0);
                let length = key::write_bytes(bytes, &mut out[start..]);
                out.truncate(start + length);
            }
            _ => key::encode_value(value, data_type, false, false, out),
        }
    }

    /// Whether this core leads a tablet, or has a replica of a multi-leader one.
    pub fn leads(&self, tablet: TabletId) -> bool {
        self.shard.tablets().peek(tablet).is_some()
    }

    /// Refuses a tablet of another core.
    pub fn check_leads(&self, tablet: TabletId) -> Result<()> {
        if self.leads(tablet) { Ok(()) } else { Err(self.led_elsewhere(tablet)) }
    }

    /// That refusal.
    #[cold]
    pub fn led_elsewhere(&self, tablet: TabletId) -> Error {
        refusal("the key is owned by another core")
            .with_detail(format!("This is shard {}, which does not lead tablet {tablet}.", self.shard.id()))
            .with_hint("Run the call on the core that Node::owner_of_row names now, or use SQL or the calls of Node.")
    }

    /// Refuses a multi-leader table, which has no order of writes that `what` could rely on.
    pub fn check_ordered(&self, what: &str) -> Result<()> {
        if !self.table.is_multi() {
            return Ok(());
        }
        let message = format!("{what} is not possible in the multi-leader table \"{}\"", self.table.name);
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint("Use a table with replication = 'raft'."))
    }
}
