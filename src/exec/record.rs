//! Reads the records of a multi-leader table as rows: the visible row, and the hidden columns that its merge state gives.

use crate::{
    base::{
        batch::Column,
        ids::NodeId,
        json::{self, Json},
        merge::{self, Version},
        row::{self, RowReader},
        sqlstate::SqlState,
        types::{DataType, TypeKind, Types},
        value::Value,
    },
    catalog::{HiddenColumn, RowRules, Table},
    cluster::Topology,
    error::{Error, Result},
};
use std::sync::Arc;

/// The columns of a stored row, as the members of a JSON object.
pub fn json_members(table: &Table, row: &[u8], types: &Types) -> Result<Vec<(String, Json)>> {
    let (row, mut members) = (RowReader::new(row)?, Vec::new());
    for (position, column) in table.live_columns() {
        let value = row.get(position, column.data_type)?.map_or_else(|| column.missing_value(), Ok)?;
        members.push((column.name.clone(), to_json(&value, column.data_type, types)));
    }
    Ok(members)
}

/// Decodes some columns of a table's records.
pub struct RecordReader {
    table: Arc<Table>,
    /// Positions in `table.columns`, ascending.
    positions: Vec<usize>,
    /// Type of each, and its value in rows that are older than the column.
    wanted: Vec<(DataType, Value)>,
    /// The hidden ones among them, by their place in the output.
    hidden: Vec<(usize, HiddenColumn)>,
    /// Names the nodes in version vectors.
    topology: Arc<Topology>,
    /// Empty unless the table has enums or computed columns.
    types: Types,
    /// Present if it reads a computed column.
    rules: Option<Arc<dyn RowRules>>,
    /// The positions whose values the caller uses, if those are not all.
    used: Option<Vec<usize>>,
}

impl RecordReader {
    /// A reader of the columns at these positions.
    pub fn new(table: &Arc<Table>, positions: Vec<usize>, topology: Arc<Topology>) -> Result<RecordReader> {
        let (mut wanted, mut hidden) = (Vec::with_capacity(positions.len()), Vec::new());
        for (place, &position) in positions.iter().enumerate() {
            let column = table.columns.get(position).ok_or_else(|| Error::internal("a read of an unknown column"))?;
            wanted.push((column.data_type, column.missing_value()?));
            hidden.extend(column.hidden.map(|kind| (place, kind)));
        }
        Ok(RecordReader {
            table: table.clone(),
            positions,
            wanted,
            hidden,
            topology,
            types: Types::default(),
            rules: None,
            used: None,
        })
    }

    /// For a table with enums or computed columns. It needs the rules if it [reads such a column](RecordReader::reads_computed).
    pub fn with_definitions(self, types: Types, rules: Option<Arc<dyn RowRules>>) -> RecordReader {
        RecordReader { types, rules, ..self }
    }

    /// For a caller that uses only the columns at these positions. Other generated columns are NULL where they cannot be computed.
    pub fn using(self, used: Option<Vec<usize>>) -> RecordReader {
        RecordReader { used, ..self }
    }

    fn used(&self) -> &[usize] {
        self.used.as_ref().unwrap_or(&self.positions)
    }

    /// Whether it shows a generated column that rows do not store.
    pub fn reads_computed(&self) -> bool {
        self.positions.iter().any(|position| self.table.shows_computed(*position))
    }

    /// Whether it needs more of a record than the stored values of the visible row.
    pub fn reads_hidden(&self) -> bool {
        !self.hidden.is_empty() || self.rules.is_some()
    }

    /// Fails with 40001 if columns that were read have an enum label that is newer than the statement's types, or without those
    /// than this node's. Rows spread between replicas whatever catalogs these have.
    pub fn check_labels(&self, columns: &[Column], statement: Option<&Types>) -> Result<()> {
        for ((data_type, _), column) in self.wanted.iter().zip(columns) {
            if matches!(data_type.kind, TypeKind::Enum(_)) {
                let types = statement.filter(|types| types.labels(*data_type).is_ok()).unwrap_or(&self.types);
                column.values().try_for_each(|value| self.check_label(&value, *data_type, types))?;
            }
        }
        Ok(())
    }

    fn check_label(&self, value: &Value, data_type: DataType, types: &Types) -> Result<()> {
        let labels = types.labels(data_type).unwrap_or_default();
        match value {
            Value::Array(array) => array.values.iter().try_for_each(|value| self.check_label(value, data_type, types)),
            Value::Bytea(key) if labels.binary_search_by(|label| label.key.as_slice().cmp(&key[..])).is_err() => {
                let message =
                    format!("table \"{}\" has an enum label that this node does not know yet", self.table.name);
                let error =
                    Error::new(SqlState::SERIALIZATION_FAILURE, message).with_stale_snapshot().with_stale_catalog();
                Err(error.with_hint("Run the statement again, on a node that reaches a majority."))
            }
            _ => Ok(()),
        }
    }

    /// Empty columns of the types that it reads.
    pub fn empty_columns(&self) -> Vec<Column> {
        self.wanted.iter().map(|(data_type, _)| Column::new(*data_type)).collect()
    }

    /// Appends the row of the record at a user key to the first columns; false, and nothing appended, for a tombstone.
    pub fn push(&self, key: &[u8], record: &[u8], columns: &mut [Column]) -> Result<bool> {
        let header = merge::header(record)?;
        let Some(row) = header.row else { return Ok(false) };
        let is_used = |position: usize| self.used().contains(&position);
        let completed = self.rules.as_ref().map(|rules| rules.complete(row, &is_used)).transpose()?;
        let (row, mut next) = (completed.as_deref().unwrap_or(row), 0);
        for &(place, hidden) in &self.hidden {
            row::decode_columns(
                row,
                &self.positions[next..place],
                &self.wanted[next..place],
                &mut columns[next..place],
            )?;
            columns[place].push(match hidden {
                HiddenColumn::Timestamp => Value::Int8(header.stamp.0 as i64),
                HiddenColumn::Siblings => Value::Int4(merge::versions(record)?.len() as i32),
                HiddenColumn::Context => Value::text(merge::context(record)?.to_context(key)),
                HiddenColumn::Versions => self.versions(record)?,
            });
            next = place + 1;
        }
        row::decode_columns(row, &self.positions[next..], &self.wanted[next..], &mut columns[next..])?;
        Ok(true)
    }

    /// The value of `_versions`.
    fn versions(&self, record: &[u8]) -> Result<Value> {
        let versions = merge::versions(record)?;
        let versions =
            versions.iter().map(|version| self.version(version, versions.len() > 1)).collect::<Result<_>>()?;
        let mut text = String::new();
        Json::Array(versions).write(&mut text);
        Ok(Value::text(text))
    }

    fn version(&self, version: &Version<'_>, has_siblings: bool) -> Result<Json> {
        let is_used =
            |_: usize| self.used().iter().any(|at| self.table.columns[*at].hidden == Some(HiddenColumn::Versions));
        let completed = self.rules.as_ref().map(|rules| rules.complete(version.row, &is_used)).transpose()?;
        let row = completed.as_deref().unwrap_or(version.row);
        if self.table.has_enums() {
            let values = self.table.columns.iter().zip(self.table.row_values(row)?);
            let mut enums = values.filter(|(column, _)| matches!(column.data_type.kind, TypeKind::Enum(_)));
            enums.try_for_each(|(column, value)| self.check_label(&value, column.data_type, &self.types))?;
        }
        let columns = json_members(&self.table, row, &self.types)?;
        let stamps = version.vector.stamps().iter();
        let vector =
            stamps.map(|stamp| (self.topology.name_of(NodeId(stamp.node())), Json::String(stamp.0.to_string())));
        let mut members = vec![
            ("value".into(), Json::object(columns)),
            ("timestamp".into(), Json::String(version.stamp.0.to_string())),
            ("vector".into(), Json::object(vector.collect())),
        ];
        let texts = if has_siblings { self.exact_texts(row)? } else { Vec::new() };
        if !texts.is_empty() {
            members.push(("text".into(), Json::object(texts)));
        }
        Ok(Json::object(members))
    }

    /// The texts of the values that `jsonb` may change: it has no array bounds, no negative zero, and one null.
    /// Zero and a NULL of JSON are listed too, so that a reader can tell them from the answer of an older release.
    fn exact_texts(&self, row: &[u8]) -> Result<Vec<(String, Json)>> {
        use TypeKind as K;
        let (row, mut members) = (RowReader::new(row)?, Vec::new());
        for (position, column) in self.table.live_columns() {
            let data_type = column.data_type;
            let is_nested = data_type.array || matches!(data_type.kind, K::Json | K::Jsonb);
            if is_nested || matches!(data_type.kind, K::Float4 | K::Float8) {
                let value = row.get(position, data_type)?.map_or_else(|| column.missing_value(), Ok)?;
                if value.is_null() && is_nested && !data_type.array {
                    members.push((column.name.clone(), Json::Null));
                }
                let text = (!value.is_null()).then(|| self.types.text_of(&value, data_type));
                let text = text.filter(|text| is_nested || text == "-0" || text == "0");
                members.extend(text.map(|text| (column.name.clone(), Json::String(text))));
            }
        }
        Ok(members)
    }
}

/// Booleans, finite numbers, JSON, one-dimensional arrays and NULL are native; other values are their text.
fn to_json(value: &Value, data_type: DataType, types: &Types) -> Json {
    use TypeKind as K;
    match value {
        Value::Null => Json::Null,
        Value::Bool(truth) => Json::Bool(*truth),
        Value::Array(array) if array.dimensions.len() <= 1 => {
            Json::Array(array.values.iter().map(|element| to_json(element, data_type.element(), types)).collect())
        }
        _ => {
            let text = types.text_of(value, data_type);
            let is_number = matches!(data_type.kind, K::Int2 | K::Int4 | K::Int8 | K::Float4 | K::Float8 | K::Numeric);
            let is_native = !data_type.array && (is_number || matches!(data_type.kind, K::Json | K::Jsonb));
            is_native.then(|| json::parse(&text).ok()).flatten().unwrap_or(Json::String(text))
        }
    }
}
