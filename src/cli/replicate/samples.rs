//! Tries single rows of the source in the target: a few of each table, and those that are most likely to exceed a limit.

use super::{
    copy, during, is_transient,
    schema::{Item, Table},
    servers::Source,
    trial::tentatively,
};
use crate::{
    Error, Result,
    base::{limits::COMPUTED_ROW_BYTES_MAX, sqlstate::SqlState},
    cli::pg::{Connection, Row, literal},
};
use std::collections::BTreeMap;

const FIRST_ROWS: usize = 20;
/// A sample ends with the row that takes it beyond this.
const SAMPLE_BYTES: usize = 4 << 20;
/// Gives a table, an index or constraint if there is one, and an expression that is greatest for the row to try.
const SUSPECTS: &str = include_str!("suspects.sql");

pub struct Samples {
    /// By the table's oid.
    suspects: BTreeMap<u32, Vec<[String; 2]>>,
    /// Why an index or a constraint does not take the rows, by the name of its item.
    pub refused: BTreeMap<String, String>,
}

impl Samples {
    pub fn new(source: &mut Source, tables: &[Table]) -> Result<Samples> {
        let mut suspects = BTreeMap::<u32, Vec<_>>::new();
        if source.postgres_version.is_some() {
            let query = format!("WITH given (oid) AS (SELECT unnest({})),\n{SUSPECTS}", Table::oids(tables));
            for [oid, object, score] in source.connection.texts(&query)? {
                suspects.entry(oid.parse().unwrap_or_default()).or_default().push([object, score]);
            }
        }
        Ok(Samples { suspects, refused: BTreeMap::new() })
    }

    /// Examines a table that the target's open transaction has created. Fails if that cannot store one of the rows.
    pub fn examine(
        &mut self,
        source: &mut Source,
        target: &mut Connection,
        table: &Table,
        items: &[Item],
    ) -> Result<()> {
        // Otherwise only the comparison would find a type that the target cannot print.
        let query = format!("COPY (SELECT * FROM {} LIMIT 0) TO STDOUT", table.target);
        tentatively(target, |target| target.query(&query))?.map_err(|error| {
            during(format!("cannot compare {}", table.name))(error)
                .with_hint("Change the column's type in the source, or leave the table out with --exclude-table.")
        })?;
        if source.postgres_version.is_none() {
            return Ok(());
        }
        let (columns, name) = (table.column_list(), &table.name);
        let select = format!("SELECT {} FROM ONLY {name}", columns.trim_start_matches('(').trim_end_matches(')'));
        let into = format!("{} {columns}", table.target);
        let unstorable = |error| {
            during(format!("cannot copy {name}"))(error)
                .with_hint("Change the row in the source, or leave the table out with --exclude-table.")
        };
        let rows = read(source, &format!("{select} LIMIT {FIRST_ROWS}"))?;
        tentatively(target, |target| load(target, &into, &rows, || Ok(())))?.map_err(unstorable)?;
        for [object, score] in self.suspects.remove(&table.oid).unwrap_or_default() {
            let query = format!("SELECT ctid, {score} FROM ONLY {name} WHERE {score} > 0 ORDER BY 2 DESC LIMIT 1");
            let found = Vec::from_iter(ask(source, &query)?.into_iter().flatten().flatten().flatten());
            let [place, bytes] = &found[..] else { continue };
            if bytes.parse().is_ok_and(|bytes: usize| bytes > 2 * COMPUTED_ROW_BYTES_MAX) {
                return Err(unstorable(Error::new(
                    SqlState::PROGRAM_LIMIT_EXCEEDED,
                    format!("a row has {bytes} bytes"),
                )));
            }
            let row = read(source, &format!("{select} WHERE ctid = {}", literal(place)))?;
            let index = items.iter().find(|item| item.object == object);
            let outcome = tentatively(target, |target| {
                load(target, &into, &row, || Ok(()))?;
                Ok(index.and_then(|index| target.query(&index.text).err()))
            })?;
            if let Some(error) =
                outcome.map_err(unstorable)?.filter(|it| it.state() == SqlState::PROGRAM_LIMIT_EXCEEDED)
            {
                self.refused.insert(object, error.message().to_owned());
            }
        }
        Ok(())
    }
}

/// Runs a query that may call the source's routines. `None` if the source refuses it.
pub fn ask(source: &mut Source, query: &str) -> Result<Option<Vec<Row>>> {
    source.with_search_path(|source| match source.connection.query(query) {
        Err(error) if is_transient(&error) => Err(error),
        rows => Ok(rows.ok()),
    })
}

/// The first rows of a query, as the data of COPY.
pub fn read(source: &mut Source, query: &str) -> Result<Vec<u8>> {
    let rows = source.with_search_path(|source| {
        let mut rows = Vec::new();
        source.connection.start(&format!("COPY ({query}) TO STDOUT"))?;
        while let Some(data) = copy::next_data(&mut source.connection)? {
            if rows.len() < SAMPLE_BYTES || !rows.ends_with(b"\n") {
                rows.extend_from_slice(&data);
            }
        }
        Ok(rows)
    });
    rows.map_err(during("cannot read the source"))
}

/// Copies rows into a table of the target, and calls `meanwhile` between the pieces.
pub fn load(target: &mut Connection, into: &str, rows: &[u8], meanwhile: impl FnMut() -> Result<()>) -> Result<()> {
    copy::begin_load(target, into)?;
    copy::send(target, rows, meanwhile)?;
    copy::end_load(target)
}
