//! Runs ANALYZE for the API, and shows what it has found.

use crate::{
    base::{
        boxed::{Boxed, boxed},
        key,
        text::to_text,
    },
    catalog::{Column, ColumnStatistics, TableStatistics},
    coordinator::{Coordinator, Startup, TableName},
    error::{Error, Result},
    sql::expr::functions::quote::identifier,
};
use serde_json::{Value, json};

/// How long ANALYZE waits for the catalog's lock. It has no client that could cancel it.
const LOCK_TIMEOUT: &str = "30s";

/// The statistics of tables.
pub struct Statistics(pub(in crate::coordinator) Coordinator);

impl Statistics {
    /// Gathers a table's statistics. The future must be run to its end.
    pub fn analyze<'a>(&'a self, name: &'a TableName) -> Boxed<'a, Result<()>> {
        boxed(async move {
            let (catalog, table) = self.0.partitions().resolve(name).await?;
            let schema = catalog.schema(table.schema);
            let database =
                schema.and_then(|schema| catalog.databases().find(|database| database.id == schema.database));
            let (schema, database) =
                schema.zip(database).ok_or_else(|| Error::internal("a table is in no database"))?;
            let mut session = self.0.open_session(Startup {
                user: "distdb".into(),
                database: database.name.clone(),
                parameters: vec![("lock_timeout".into(), LOCK_TIMEOUT.into())],
                ..Startup::default()
            })?;
            let text = format!("ANALYZE {}.{}", identifier(&schema.name), identifier(&table.name));
            let analyzing = async {
                session.prepare("", &text, &[]).await?;
                session.bind("", "", Vec::new()).await?;
                session.expect_sync(true);
                session.start_portal("").await?;
                session.end_batch().await
            };
            let outcome = analyzing.await;
            if let Err(error) = &outcome {
                session.fail(error).await;
            }
            outcome
        })
    }

    /// The rows that the last ANALYZE has counted; `None` if there was none.
    pub fn row_count<'a>(&'a self, name: &'a TableName) -> Boxed<'a, Result<Option<u64>>> {
        boxed(async move {
            let (catalog, table) = self.0.partitions().resolve(name).await?;
            Ok(catalog.statistics(&table).map(|found| rows(found)))
        })
    }

    /// An object with the row count, the time of the last ANALYZE, and every column.
    pub fn columns<'a>(&'a self, name: &'a TableName) -> Boxed<'a, Result<Value>> {
        boxed(async move {
            let (catalog, table) = self.0.partitions().resolve(name).await?;
            let (found, mut columns) = (catalog.statistics(&table), Vec::new());
            for (_, column) in table.live_columns() {
                let known = found.and_then(|found| found.columns.get(&column.id));
                columns.push(column_json(column, known.filter(|known| known.data_type == column.data_type)));
                self.0.shard().env().yield_if_needed().await;
            }
            let time = found.and_then(|found| jiff::Timestamp::from_microsecond(found.gathered_micros).ok());
            let analyzed_at = time.map(|time| time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string());
            let mut shown = json!({ "row_count": found.map(|found| rows(found)), "analyzed_at": analyzed_at });
            shown["columns"] = columns.into();
            Ok(shown)
        })
    }
}

fn rows(found: &TableStatistics) -> u64 {
    found.rows.round() as u64
}

fn column_json(column: &Column, known: Option<&ColumnStatistics>) -> Value {
    let text = |mut bytes: &[u8]| {
        key::decode_value(&mut bytes, column.data_type, false).ok().map(|value| to_text(&value, column.data_type))
    };
    let common = known.into_iter().flat_map(|known| &known.common);
    let common = common.filter_map(|(value, fraction)| Some(json!({ "value": text(value)?, "fraction": fraction })));
    let histogram = known.into_iter().flat_map(|known| &known.histogram).filter_map(|bound| text(bound));
    json!({
        "name": column.name,
        "type": column.data_type.name(),
        "distinct": known.map(|known| known.distinct.round() as u64),
        "null_fraction": known.map(|known| known.null_fraction),
        "average_bytes": known.map(|known| known.width_bytes),
        "most_common": Vec::from_iter(common),
        "histogram": Vec::from_iter(histogram),
    })
}
