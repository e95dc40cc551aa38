//! A call whose keys and columns are values of its table's types, and the choice of its statements.

use super::{
    Parser, RowOperation, RowSet, SIBLING_COLUMNS, parse_text,
    session::RowSession,
    statements::{Cell, KeyRange, OnConflict, Statement, Statements, has_siblings, key_columns},
};
use crate::{
    base::{
        fiber, key,
        merge::VersionVector,
        row_scan::RowScan,
        sqlstate::SqlState,
        text::{Style, shorten},
        types::DataType,
        value::Value,
    },
    catalog::{Column, Table},
    coordinator::key_value::{Listing, invalid, namespace::Namespace},
    error::{Error, Result},
    sql::modify::row_key_of,
};

/// The text of the longest key, with room for escapes.
const CURSOR_BYTES_MAX: usize = 256 << 10;

/// A call that is ready to run.
pub(in crate::coordinator::key_value) struct BoundCall<'a> {
    table: &'a Namespace,
    /// The whole primary key; empty for a list, and for a put that leaves it to defaults.
    key: Vec<Cell<'a>>,
    action: Action<'a>,
}

enum Action<'a> {
    Get,
    /// The columns that are not in `key`, in the table's order.
    Put(Vec<Cell<'a>>),
    Delete,
    List(Box<KeyRange<'a>>),
}

/// Whether a put must know if its row exists. An upsert would fire the triggers of both INSERT and UPDATE.
pub(super) fn needs_key_lock(table: &Table) -> bool {
    !table.triggers.is_empty()
}

impl<'a> BoundCall<'a> {
    pub(super) fn new(table: &'a Namespace, operation: &RowOperation, style: &Style) -> Result<BoundCall<'a>> {
        let reader = Reader { table: &table.table, style };
        if table.table.primary_key.is_none() {
            let message = format!("the rows of table \"{}\" are not stored by a primary key", table.table.name);
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_hint("Add a primary key that is not DEFERRABLE, or use SQL."));
        }
        let (key, action) = match operation {
            RowOperation::Get(key, _) => (reader.key(key, 0)?, Action::Get),
            RowOperation::Delete(key) => (reader.key(key, 0)?, Action::Delete),
            RowOperation::Put { key, columns, parser } => reader.put(key, reader.columns(columns, *parser)?)?,
            RowOperation::List(scan) => (Vec::new(), Action::List(Box::new(reader.range(scan)?))),
        };
        let bound = BoundCall { table, key, action };
        // A key that is too long to be stored must not be locked either.
        if let Some(columns) = bound.encoded_key() {
            let stored = row_key_of(&table.table, table.keyspace.partitioner().buckets(), &columns)?;
            // SQL reads a context only if the row exists.
            if let Some(context) = bound.context() {
                VersionVector::from_context(context, &stored)?;
            }
        }
        Ok(bound)
    }

    fn context(&self) -> Option<&str> {
        let Action::Put(columns) = &self.action else { return None };
        columns.iter().find(|(column, _)| column.hidden.is_some())?.1.as_text()
    }

    /// The encoded columns of its key, if it has one.
    pub fn encoded_key(&self) -> Option<Vec<u8>> {
        (!self.key.is_empty()).then(|| encode(self.key.iter().map(|(column, value)| (*column, value))))
    }

    /// The same for each row that it has returned.
    pub fn encoded_keys_of(&self, found: &RowSet) -> Vec<Vec<u8>> {
        let columns = || key_columns(&self.table.table);
        found.rows.iter().map(|row| encode(columns().zip(found.key.iter().map(|&position| &row[position])))).collect()
    }

    /// Runs its statements, of which at most one changes a row.
    pub async fn run(&self, session: &mut RowSession) -> Result<RowSet> {
        let statements = Statements(self.table);
        match &self.action {
            Action::Get => self.rows(session, statements.select(&self.key)).await,
            Action::Put(columns) => self.put(session, columns).await,
            Action::Delete => Ok(session.run(statements.delete(&self.key)).await?.0),
            Action::List(range) => self.rows(session, statements.list(range)).await,
        }
    }

    async fn put(&self, session: &mut RowSession, columns: &[Cell<'a>]) -> Result<RowSet> {
        let (statements, key, table) = (Statements(self.table), &self.key, &*self.table.table);
        if key.is_empty() {
            return self.rows(session, statements.insert(key, columns, OnConflict::Fail)).await;
        }
        if needs_key_lock(table) || columns.is_empty() {
            let found = self.rows(session, statements.select(key)).await?;
            let statement = match (found.rows.is_empty(), columns.is_empty()) {
                (false, true) => return Ok(found),
                (false, false) => statements.update(key, columns),
                (true, _) if needs_key_lock(table) => statements.insert(key, columns, OnConflict::Fail),
                (true, _) => statements.insert(key, columns, OnConflict::Update),
            };
            return self.rows(session, statement).await;
        }
        // An upsert computes and checks a whole new row, even if it then updates.
        let given = key.len() + columns.iter().filter(|(column, _)| column.hidden.is_none()).count();
        if given < table.live_columns().filter(|(_, column)| column.generated.is_none()).count()
            || key.iter().any(|(column, _)| column.generated.is_some() || column.identity.is_some_and(|it| it.always))
        {
            let updated = self.rows(session, statements.update(key, columns)).await?;
            if !updated.rows.is_empty() {
                return Ok(updated);
            }
        }
        self.rows(session, statements.insert(key, columns, OnConflict::Update)).await
    }

    /// Runs a statement that returns whole rows.
    async fn rows(&self, session: &mut RowSession, statement: Statement) -> Result<RowSet> {
        let (mut found, has_more) = session.run(statement).await?;
        let position = |column: &Column| found.fields.iter().position(|field| field.name == column.name);
        found.key = key_columns(&self.table.table).filter_map(position).collect();
        found.has_siblings = has_siblings(&self.table.table);
        if let (Action::List(range), Some(last), true) = (&self.action, found.rows.last(), has_more) {
            let rest = serde_json::Value::from_iter(found.key_of(last).into_iter().skip(range.prefix.len()));
            found.next = Some(rest.to_string().into_bytes());
        }
        Ok(found)
    }
}

fn encode<'v>(cells: impl IntoIterator<Item = (&'v Column, &'v Value)>) -> Vec<u8> {
    let mut encoded = Vec::new();
    for (column, value) in cells {
        key::encode_value(value, column.data_type, false, false, &mut encoded);
    }
    encoded
}

/// Reads the texts of a call as values of a table's columns.
struct Reader<'a, 's> {
    table: &'a Table,
    style: &'s Style,
}

impl<'a> Reader<'a, '_> {
    fn cell(&self, column: &'a Column, data_type: DataType, text: &str, parser: Parser) -> Result<Cell<'a>> {
        fiber::charge(text.len() + 1000);
        parser(text, data_type, self.style).map(|value| (column, value)).map_err(|error| {
            let hint = format!("Column \"{}\" has the type {}.", column.name, self.style.types.name(column.data_type));
            if error.hint().is_some() { error } else { error.with_hint(hint) }
        })
    }

    /// Fails for a value that the column would round or cut, because it would then name another row.
    fn key_cell(&self, column: &'a Column, text: &str) -> Result<Cell<'a>> {
        let ((_, stored), bare) = (self.cell(column, column.data_type, text, parse_text)?, column.data_type.bare());
        if bare != column.data_type {
            let (_, exact) = self.cell(column, bare, text, parse_text)?;
            if encode([(column, &exact)]) != encode([(column, &stored)]) {
                let message = format!("key column \"{}\" cannot hold \"{}\" exactly", column.name, shorten(text));
                return Err(invalid(message, "Give the key with the column's length or precision."));
            }
        }
        Ok((column, stored))
    }

    /// Some key columns, from the one at `first` on.
    fn key_part(&self, texts: &[Option<String>], first: usize) -> Result<Vec<Cell<'a>>> {
        let cell = |(column, text): (&'a Column, &Option<String>)| match text {
            Some(text) => self.key_cell(column, text),
            None => Err(self.bad_key("a key cannot contain NULL")),
        };
        key_columns(self.table).skip(first).zip(texts).map(cell).collect()
    }

    /// All key columns from the one at `first` on.
    fn key(&self, texts: &[Option<String>], first: usize) -> Result<Vec<Cell<'a>>> {
        if first + texts.len() != key_columns(self.table).count() {
            return Err(self.bad_key("the key does not have one value for each column of the primary key"));
        }
        self.key_part(texts, first)
    }

    fn bad_key(&self, message: &str) -> Error {
        let names = Vec::from_iter(key_columns(self.table).map(|column| column.name.as_str())).join(", ");
        invalid(message, format!("The primary key of table \"{}\" is ({names}).", self.table.name))
    }

    /// In the table's order, so that the same columns share a plan.
    fn columns(&self, given: &[(String, Option<String>)], parser: Parser) -> Result<Vec<Cell<'a>>> {
        let mut cells = Vec::with_capacity(given.len());
        for (name, text) in given {
            let column = self.column(name)?;
            cells.push(match text {
                Some(text) => self.cell(column, column.data_type, text, parser)?,
                None => (column, Value::Null),
            });
        }
        cells.sort_by_key(|(column, _)| column.id.0);
        if let Some(pair) = cells.windows(2).find(|pair| pair[0].0.id == pair[1].0.id) {
            let message = format!("column \"{}\" is given twice", pair[0].0.name);
            return Err(Error::new(SqlState::DUPLICATE_COLUMN, message).with_hint("Give it once."));
        }
        Ok(cells)
    }

    fn column(&self, name: &str) -> Result<&'a Column> {
        let is_context = name == SIBLING_COLUMNS[0];
        let mut columns = self.table.readable_columns().map(|(_, column)| column);
        match columns.find(|column| column.name == name && (column.hidden.is_none() || is_context)) {
            Some(Column { crdt: Some(kind), .. }) => {
                let message = format!("{} column \"{name}\" cannot be assigned a value", kind.name());
                Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                    .with_hint("Leave it out, and change it with SQL."))
            }
            Some(column) => Ok(column),
            None if is_context => Err(invalid(
                "a context does not apply to this table",
                "It belongs to replication = 'multi' with conflict = 'vector'. Leave it out.",
            )),
            None => {
                let names = Vec::from_iter(self.table.live_columns().map(|(_, column)| column.name.as_str()));
                let message = format!("table \"{}\" has no column \"{}\"", self.table.name, shorten(name));
                Err(Error::new(SqlState::UNDEFINED_COLUMN, message).with_hint(format!("It has {}.", names.join(", "))))
            }
        }
    }

    /// Separates the key of a put from its other columns.
    fn put(&self, key: &[Option<String>], mut columns: Vec<Cell<'a>>) -> Result<(Vec<Cell<'a>>, Action<'a>)> {
        let given = |wanted: &Column| columns.iter().find(|(column, _)| column.id == wanted.id).cloned();
        let key = match key {
            // INSERT reports a NULL, unless a trigger replaces it.
            [] => key_columns(self.table)
                .map(|column| given(column).filter(|(_, value)| !value.is_null()))
                .collect::<Option<Vec<_>>>()
                .unwrap_or_default(),
            key => self.key(key, 0)?,
        };
        for (column, value) in &key {
            if given(column).is_some_and(|(_, other)| encode([(*column, &other)]) != encode([(*column, value)])) {
                let message = format!("column \"{}\" differs from the key", column.name);
                return Err(invalid(message, "Leave it out. To change a primary key, use SQL."));
            }
        }
        if key.is_empty() && columns.iter().any(|(column, _)| column.hidden.is_some()) {
            return Err(self.bad_key("a context needs the key of its row"));
        }
        columns.retain(|(column, _)| key.iter().all(|(part, _)| part.id != column.id));
        Ok((key, Action::Put(columns)))
    }

    fn range(&self, scan: &RowScan) -> Result<KeyRange<'a>> {
        // The same limits as for records.
        Listing::new(scan.limit)?;
        let fixed = scan.prefix.len();
        if fixed + usize::from(scan.bounds.iter().any(Option::is_some)) > key_columns(self.table).count() {
            return Err(self.bad_key("the prefix and the bounds have more columns than the primary key"));
        }
        // Without the column's length or scale, which would round a bound.
        let [from, to] = scan.bounds.each_ref().map(|text| {
            let bound = key_columns(self.table).nth(fixed).zip(text.as_ref());
            bound.map(|(column, text)| self.cell(column, column.data_type.bare(), text, parse_text)).transpose()
        });
        let after = match &scan.after {
            Some(cursor) => self.cursor(cursor, fixed).ok_or_else(|| {
                invalid(
                    "the cursor names no row",
                    "Pass the `next` of the page before, with the same table and prefix.",
                )
            })?,
            None => Vec::new(),
        };
        let prefix = self.key_part(&scan.prefix, 0)?;
        Ok(KeyRange { prefix, from: from?, to: to?, after, limit: scan.limit, offset: scan.offset })
    }

    /// A cursor is a JSON array with the last row's key columns after the prefix.
    fn cursor(&self, cursor: &[u8], fixed: usize) -> Option<Vec<Cell<'a>>> {
        let cursor = Some(cursor).filter(|cursor| cursor.len() <= CURSOR_BYTES_MAX)?;
        let texts: Vec<Option<String>> = serde_json::from_slice(cursor).ok()?;
        self.key(&texts, fixed).ok().filter(|cells| !cells.is_empty())
    }
}
