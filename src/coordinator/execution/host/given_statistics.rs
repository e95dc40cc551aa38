//! `pg_restore_relation_stats` and `pg_restore_attribute_stats`, with which a dump of PostgreSQL 18 brings its statistics.
//!
//! The figures that the optimizer has a use for replace those of the last ANALYZE. It computes the others, such as `relpages`.

use crate::{
    base::{
        key,
        sqlstate::SqlState,
        text::{self, Style},
        types::DataType,
        value::Value,
    },
    catalog::{Column, ColumnStatistics, Relation},
    coordinator::execution::{
        Execution,
        sample::{TableSample, store_statistics},
    },
    error::{Error, Result},
    kv::CatalogAccess,
};
use std::collections::BTreeMap;

/// The most common values and the bounds of one column, and the bytes of each: every core holds them.
const VALUES_MAX: usize = 100;
const VALUE_BYTES_MAX: usize = 256;

/// The arguments that PostgreSQL knows, for a relation and for a column.
const OF_RELATION: &str = "version schemaname relname relpages reltuples relallvisible relallfrozen";
const OF_COLUMN: &str = "version schemaname relname attname attnum inherited null_frac avg_width n_distinct \
    most_common_vals most_common_freqs histogram_bounds correlation most_common_elems most_common_elem_freqs \
    elem_count_histogram range_length_histogram range_empty_frac range_bounds_histogram";

/// The arguments by name, without those that are NULL.
struct Given<'a>(BTreeMap<&'a str, &'a Value>);

fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
        .with_hint("Give pairs of a name and a value, as pg_dump does.")
}

impl<'a> Given<'a> {
    fn of(pairs: &'a [Value]) -> Result<Given<'a>> {
        let mut given = BTreeMap::new();
        for pair in pairs.chunks(2) {
            let [Value::Text(name), value] = pair else { return Err(invalid("arguments must be name/value pairs")) };
            given.extend((!value.is_null()).then_some((&**name, value)));
        }
        Ok(Given(given))
    }

    /// Warnings for the arguments that are passed over by mistake.
    fn mistakes(&self, known: &str) -> Vec<Error> {
        let mistake = |name: &str| {
            if !known.split(' ').any(|it| it == name) {
                return Some(format!("unrecognized argument name: \"{name}\""));
            }
            let is_number = ["reltuples", "null_frac", "avg_width", "n_distinct"].contains(&name);
            (is_number && self.number(name).is_none())
                .then(|| format!("argument \"{name}\" must be a finite real or an integer"))
        };
        self.0.keys().filter_map(|name| mistake(name)).map(|message| Error::new(SqlState::WARNING, message)).collect()
    }

    fn text(&self, name: &str) -> Result<&'a str> {
        self.0
            .get(name)
            .and_then(|value| value.as_text())
            .ok_or_else(|| invalid(format!("argument \"{name}\" must be a text")))
    }

    fn number(&self, name: &str) -> Option<f64> {
        self.0.get(name).and_then(|value| number(value))
    }

    /// The keys of the elements of an array that is given as text.
    fn keys(&self, name: &str, data_type: DataType, style: &Style) -> Result<Option<Vec<Vec<u8>>>> {
        if !self.0.contains_key(name) || data_type.array {
            return Ok(None);
        }
        let Value::Array(array) = text::parse_with(self.text(name)?, DataType::array_of(data_type.kind), style)? else {
            return Ok(None);
        };
        let encoded = array.values.iter().filter(|value| !value.is_null()).map(|value| {
            let mut bytes = Vec::new();
            key::encode_value(value, data_type, false, false, &mut bytes);
            bytes
        });
        Ok(Some(encoded.collect()))
    }

    /// Puts the figures of a column in place of those that are known.
    fn apply(&self, known: &mut ColumnStatistics, rows: f64, style: &Style) -> Result<()> {
        known.null_fraction = self.number("null_frac").map_or(known.null_fraction, |part| part.clamp(0.0, 1.0));
        known.width_bytes = self.number("avg_width").map_or(known.width_bytes, |width| width.max(0.0));
        if let Some(distinct) = self.number("n_distinct") {
            known.distinct = if distinct < 0.0 { (-distinct).min(1.0) * rows } else { distinct };
        }
        if let Some(values) = self.keys("most_common_vals", known.data_type, style)?
            && let Some(Value::Array(parts)) = self.0.get("most_common_freqs")
        {
            let pairs = values.into_iter().zip(parts.values.iter().map(|it| number(it).unwrap_or(0.0).clamp(0.0, 1.0)));
            known.common = pairs.filter(|(value, _)| value.len() <= VALUE_BYTES_MAX).take(VALUES_MAX).collect();
        }
        if let Some(mut bounds) = self.keys("histogram_bounds", known.data_type, style)? {
            bounds.retain(|bound| bound.len() <= VALUE_BYTES_MAX);
            bounds.sort();
            let ranges = bounds.len().saturating_sub(1).min(VALUES_MAX);
            let kept =
                (0..=ranges).filter(|_| ranges > 0).map(|place| bounds[place * (bounds.len() - 1) / ranges].clone());
            known.histogram = kept.collect();
        }
        Ok(())
    }
}

fn number(value: &Value) -> Option<f64> {
    let number = match value {
        Value::Float4(number) => f64::from(*number),
        Value::Float8(number) => *number,
        other => other.as_integer()? as f64,
    };
    number.is_finite().then_some(number)
}

fn unknown(column: &Column) -> ColumnStatistics {
    let (data_type, common, histogram) = (column.data_type, Vec::new(), Vec::new());
    ColumnStatistics { data_type, null_fraction: 0.0, distinct: 1.0, width_bytes: 0.0, common, histogram }
}

pub async fn restore(execution: &mut Execution<'_>, pairs: Vec<Value>, is_of_column: bool) -> Result<Value> {
    execution.connection.check_writable("restoring statistics")?;
    let (given, catalog) = (Given::of(&pairs)?, execution.connection.catalog());
    let (schema, name) = (given.text("schemaname")?, given.text("relname")?);
    let relation =
        catalog.resolve_schema(execution.connection.database, schema).and_then(|it| catalog.relation(it.id, name));
    let table = match relation {
        Some(Relation::Table(id) | Relation::Index(id, _)) => catalog.table(id).cloned(),
        _ => None,
    };
    let table = table
        .ok_or_else(|| Error::new(SqlState::UNDEFINED_TABLE, format!("table \"{schema}.{name}\" does not exist")))?;
    catalog.require_maintainer(execution.connection.actor(&catalog).role, table.id)?;
    let mistakes = given.mistakes(if is_of_column { OF_COLUMN } else { OF_RELATION });
    let is_complete = mistakes.is_empty();
    mistakes.into_iter().for_each(|warning| execution.connection.warning(warning));
    let before = catalog.statistics(&table);
    let rows =
        if is_of_column { before.map(|it| it.rows) } else { given.number("reltuples").filter(|rows| *rows >= 0.0) };
    // An index has the figures of its table, and those of a column say nothing without the number of rows.
    let (Some(Relation::Table(_)), Some(rows)) = (relation, rows) else {
        return Ok(Value::Bool(is_complete && !is_of_column));
    };
    let mut columns = BTreeMap::new();
    if is_of_column {
        let name = given.text("attname")?;
        let missing = || Error::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist"));
        let (_, column) = table.column_by_name(name).ok_or_else(missing)?;
        let known = before.and_then(|it| it.columns.get(&column.id)).filter(|it| it.data_type == column.data_type);
        let mut known = known.cloned().unwrap_or_else(|| unknown(column));
        given.apply(&mut known, rows, &execution.connection.style())?;
        columns.insert(column.id, known);
    }
    match table.id.is_temporary() {
        true => execution.connection.begin_definition_of(true).await?,
        false => execution.connection.begin_definition(CatalogAccess::Metadata).await?,
    }
    let now = execution.connection.core.shard.env().wall_micros();
    store_statistics(execution.connection.catalog_mut()?, TableSample::given(table, rows as u64, columns), now);
    Ok(Value::Bool(is_complete))
}
