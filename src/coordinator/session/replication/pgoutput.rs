//! Encodes changes as PostgreSQL's plugin `pgoutput` does. Whole transactions look the same in all versions of its protocol.

use super::{
    command::StreamOptions,
    messages::{Messages, begin_lsn, change_lsn},
};
use crate::{
    base::{
        binary,
        hash::{self, HashMap},
        ids::{SchemaId, TableId},
        row, text,
        time::Timestamp,
        types::{DataType, DeclaredType, Types, user_element_oid},
        value::Value,
    },
    catalog::{
        Catalog, Column, Table,
        publication::{ReplicaIdentity, identity_columns, published},
    },
    coordinator::state::connection::UNIX_TO_2000_MICROS,
    error::{Error, Result},
    sql::expr::{Context, SessionFacts, convert::to_text},
};
use std::{rc::Rc, sync::Arc};

/// Clients know the types below this oid without a Type message.
const FIRST_DESCRIBED_OID: u32 = 10_000;
/// Lower transaction ids have special meanings.
const FIRST_XID: u32 = 3;

/// Writes the transactions of one stream.
pub struct Encoder {
    options: StreamOptions,
    /// The session's settings, with the catalog of the transaction that is being sent.
    context: Context,
    /// The tables that the client knows, each with whether that description was checked against this catalog.
    relations: HashMap<TableId, (Rc<Relation>, bool)>,
    commit: Timestamp,
    /// Microseconds since 2000.
    commit_time: i64,
    /// The changes of the transaction so far.
    changes: u64,
    /// An LSN that no change gets.
    avoided: Option<u64>,
}

impl Encoder {
    pub fn new(facts: Arc<SessionFacts>, options: StreamOptions, avoided: Option<u64>) -> Encoder {
        let (context, relations) = (Context::of(facts), HashMap::default());
        Encoder { options, context, relations, commit: Timestamp::MIN, commit_time: 0, changes: 0, avoided }
    }

    pub fn begin(&mut self, out: &mut Messages, commit: Timestamp, catalog: Arc<Catalog>) -> Result<()> {
        if !Arc::ptr_eq(&catalog, &self.context.session.catalog) {
            self.use_catalog(catalog);
        }
        // The timestamps of a cluster may be ahead of its clocks.
        let time = (commit.millis() as i64 * 1000 - UNIX_TO_2000_MICROS).min(out.clock);
        (self.commit, self.commit_time, self.changes) = (commit, time.max(self.commit_time), 0);
        // Some clients read it as a signed number.
        let xid = (hash::bytes(&commit.0.to_be_bytes()) as u32 >> 1).max(FIRST_XID);
        out.data(begin_lsn(commit), |bytes| {
            bytes.push(b'B');
            bytes.extend(commit.previous().0.to_be_bytes());
            bytes.extend(self.commit_time.to_be_bytes());
            bytes.extend(xid.to_be_bytes());
        })
    }

    pub fn commit(&self, out: &mut Messages) -> Result<()> {
        out.data(self.commit.0, |bytes| {
            bytes.extend([b'C', 0]);
            bytes.extend(self.commit.previous().0.to_be_bytes());
            bytes.extend(self.commit.0.to_be_bytes());
            bytes.extend(self.commit_time.to_be_bytes());
        })
    }

    /// `options` are CASCADE and RESTART IDENTITY.
    pub fn truncate(&mut self, out: &mut Messages, tables: &[Arc<Table>], options: (bool, bool)) -> Result<()> {
        for table in tables {
            self.relation(out, table, false)?;
        }
        out.data(self.next_lsn(), |bytes| {
            bytes.push(b'T');
            bytes.extend((tables.len() as u32).to_be_bytes());
            bytes.push(u8::from(options.0) | u8::from(options.1) << 1);
            bytes.extend(tables.iter().flat_map(|table| table.id.0.to_be_bytes()));
        })
    }

    /// A logical message. Outside a transaction its LSN is a position, which the client may confirm.
    pub fn message(
        &mut self,
        out: &mut Messages,
        (is_transactional, lsn): (bool, Timestamp),
        (prefix, content): (&str, &[u8]),
    ) -> Result<()> {
        out.data(if is_transactional { self.next_lsn() } else { lsn.0 }, |bytes| {
            bytes.extend([b'M', u8::from(is_transactional)]);
            bytes.extend(lsn.0.to_be_bytes());
            bytes.extend(prefix.bytes().chain([0]));
            bytes.extend((content.len() as u32).to_be_bytes());
            bytes.extend_from_slice(content);
        })
    }

    /// An Insert, Update or Delete. The rows have a value for each of the table's stored columns.
    pub fn row(
        &mut self,
        out: &mut Messages,
        table: &Table,
        old: Option<&[Value]>,
        new: Option<&[Value]>,
    ) -> Result<()> {
        let relation = self.relation(out, table, old.is_some())?;
        let (kind, old) = match (old, new) {
            (None, _) => (b'I', None),
            (Some(_), None) => (b'D', old),
            (Some(before), Some(after)) => (b'U', old.filter(|_| relation.needs_old_row(before, after))),
        };
        out.data(self.next_lsn(), |bytes| {
            bytes.push(kind);
            bytes.extend(table.id.0.to_be_bytes());
            if let Some(old) = old {
                self.tuple(bytes, if relation.is_full { b'O' } else { b'K' }, &relation, old);
            }
            if let Some(new) = new {
                self.tuple(bytes, b'N', &relation, new);
            }
        })
    }

    fn next_lsn(&mut self) -> u64 {
        self.changes += 1;
        let lsn = change_lsn(self.commit, self.changes);
        lsn - u64::from(self.avoided == Some(lsn))
    }

    fn use_catalog(&mut self, catalog: Arc<Catalog>) {
        self.relations.retain(|id, (_, is_checked)| {
            *is_checked = false;
            catalog.table(*id).is_some()
        });
        let mut facts = SessionFacts::clone(&self.context.session);
        facts.style.types = Types::new(catalog.clone()).within(facts.database_id);
        facts.catalog = catalog;
        self.context = Context::of(Arc::new(facts));
    }

    /// Describes the table to the client, unless it has that description.
    ///
    /// A row can change before its table is published, or loses its replica identity, and commit afterwards. The client can find
    /// such a row only by all its columns, so it is told that the identity is FULL.
    fn relation(&mut self, out: &mut Messages, table: &Table, has_old_row: bool) -> Result<Rc<Relation>> {
        let known = self.relations.get(&table.id);
        if let Some((relation, true)) = known
            && (relation.identifies_rows || !has_old_row)
        {
            return Ok(relation.clone());
        }
        let SessionFacts { catalog, database_id, .. } = &*self.context.session;
        let published = published(catalog, *database_id, &self.options.publications, table)?
            .ok_or_else(|| Error::internal(format!("a change of \"{}\", which is not published", table.name)))?;
        let mut relation = Rc::new(Relation::new(catalog, table, &published.columns, table.replica_identity));
        if has_old_row && !relation.identifies_rows {
            relation = Rc::new(Relation::new(catalog, table, &published.columns, ReplicaIdentity::Full));
        }
        if known.is_none_or(|(old, _)| (old.version, &old.messages) != (relation.version, &relation.messages)) {
            for message in &relation.messages {
                out.data(0, |bytes| bytes.extend_from_slice(message))?;
            }
        }
        self.relations.insert(table.id, (relation.clone(), true));
        Ok(relation)
    }

    /// A tuple of the kind `K` has NULL outside the replica identity.
    fn tuple(&self, bytes: &mut Vec<u8>, kind: u8, relation: &Relation, row: &[Value]) {
        bytes.push(kind);
        bytes.extend((relation.columns.len() as u16).to_be_bytes());
        for column in &relation.columns {
            match row.get(column.position).filter(|_| kind != b'K' || column.is_key) {
                None | Some(Value::Null) => bytes.push(b'n'),
                Some(value) => self.value(bytes, value, column.data_type),
            }
        }
    }

    fn value(&self, bytes: &mut Vec<u8>, value: &Value, data_type: DataType) {
        bytes.extend([if self.options.is_binary { b'b' } else { b't' }, 0, 0, 0, 0]);
        let (start, style) = (bytes.len(), &self.context.session.style);
        if self.options.is_binary {
            binary::encode_with(value, data_type, style, bytes);
        } else if data_type.kind.is_object_name() {
            bytes.extend_from_slice(to_text(value, data_type, &self.context).as_bytes());
        } else {
            text::write_with(value, data_type, style, bytes);
        }
        // If this does not fit, the message is refused for its own length.
        let length = (bytes.len() - start) as u32;
        bytes[start - 4..start].copy_from_slice(&length.to_be_bytes());
    }
}

/// A table as the client knows it.
struct Relation {
    version: u32,
    columns: Vec<SentColumn>,
    /// It has REPLICA IDENTITY FULL.
    is_full: bool,
    /// It has an identity, all of whose columns are sent.
    identifies_rows: bool,
    /// Its Type messages, and then its Relation message.
    messages: Vec<Vec<u8>>,
}

struct SentColumn {
    position: usize,
    data_type: DataType,
    is_key: bool,
}

impl Relation {
    fn new(catalog: &Catalog, table: &Table, positions: &[usize], kind: ReplicaIdentity) -> Relation {
        let is_full = kind == ReplicaIdentity::Full;
        let identity = if is_full { positions.to_vec() } else { identity_columns(table) };
        let identifies_rows = is_full || !identity.is_empty() && identity.iter().all(|it| positions.contains(it));
        let sent = Vec::from_iter(positions.iter().filter_map(|&at| Some((at, table.columns.get(at)?))));
        let (mut columns, mut messages) = (Vec::new(), Vec::new());
        let mut message = naming(b'R', table.id.0, schema_name(catalog, table.schema), &table.name);
        message.push(kind.letter() as u8);
        message.extend((sent.len() as u16).to_be_bytes());
        for (position, &Column { ref name, data_type, domain, .. }) in sent {
            let (declared, is_key) = (DeclaredType { data_type, domain }, identity.binary_search(&position).is_ok());
            let modifier = if domain.is_some() { -1 } else { data_type.shown_modifier() };
            message.push(u8::from(is_key));
            message.extend(name.bytes().chain([0]));
            message.extend(declared.oid().to_be_bytes());
            message.extend(modifier.to_be_bytes());
            columns.push(SentColumn { position, data_type, is_key });
            if declared.oid() >= FIRST_DESCRIBED_OID {
                messages.push(type_message(catalog, declared));
            }
        }
        messages.push(message);
        Relation { version: table.version, columns, is_full, identifies_rows, messages }
    }

    /// Whether an update must say which row it changes, because the new row does not.
    fn needs_old_row(&self, old: &[Value], new: &[Value]) -> bool {
        self.is_full || self.key_of(old) != self.key_of(new)
    }

    /// The replica identity as a stored row. Unlike the values, these bytes tell 1.0 from 1.00.
    fn key_of(&self, values: &[Value]) -> Vec<u8> {
        let keys = self.columns.iter().filter(|it| it.is_key);
        let (key, types): (Vec<Value>, Vec<DataType>) =
            keys.filter_map(|it| Some((values.get(it.position)?.clone(), it.data_type))).unzip();
        row::encode(0, &key, &types)
    }
}

/// As in PostgreSQL, a domain has the name of its base type, and an empty schema is `pg_catalog`.
fn type_message(catalog: &Catalog, declared: DeclaredType) -> Vec<u8> {
    let array_of_domain = declared.domain.filter(|oid| user_element_oid(*oid) != *oid);
    let base = array_of_domain.unwrap_or_else(|| declared.data_type.oid());
    let (schema, name) = match catalog.type_identity(user_element_oid(base)) {
        Some((schema, name)) if declared.data_type.array => (schema_name(catalog, schema), format!("_{name}")),
        Some((schema, name)) => (schema_name(catalog, schema), name.to_owned()),
        None => ("", declared.data_type.catalog_name()),
    };
    naming(b'Y', declared.oid(), schema, &name)
}

/// A Type message, or the start of a Relation message.
fn naming(kind: u8, oid: u32, schema: &str, name: &str) -> Vec<u8> {
    [&[kind][..], &oid.to_be_bytes(), schema.as_bytes(), &[0], name.as_bytes(), &[0]].concat()
}

fn schema_name(catalog: &Catalog, id: SchemaId) -> &str {
    catalog.schema(id).map_or("", |schema| &schema.name)
}
