//! Compares the rows of the source and the target, by their number and the sum of their hashes.
//!
//! The sum needs no order, on which the collations of two servers might disagree. There is one sum for each bucket of keys, so a
//! second reading of a table that differs needs to keep only the rows of a few buckets in order to name some.

use super::{
    Options,
    copy::{Meter, next_data},
    during,
    schema::{Column, Table},
    servers::Source,
    state::List,
    tell, values,
};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    cli::{
        pg::{Connection, identifier, literal},
        table::printable,
    },
};
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

const BUCKETS: usize = 1 << 16;
/// The memory for the rows of the second reading, about.
const KEPT_BYTES: usize = 32 << 20;
/// What a kept row takes beside the hashes of its values.
const KEPT_ROW_BYTES: usize = 300;
const ROWS_SHOWN_MAX: usize = 5;
const KEY_BYTES_SHOWN_MAX: usize = 100;
/// The signs of a row in a sum.
const SOURCE: i8 = 1;
const TARGET: i8 = -1;

/// A table that differs.
pub struct Difference {
    summary: String,
    /// Describes the first rows.
    rows: Vec<String>,
    is_in_generated_columns: bool,
}

/// Reads the source through `snapshot`, if there is one. The generated columns that the check has listed are not compared.
pub fn differences(
    source: &mut Source,
    snapshot: Option<&mut Connection>,
    target: &mut Connection,
    tables: &[Table],
) -> Result<Vec<Difference>> {
    let mut by_target = BTreeMap::<&str, Vec<&Table>>::new();
    tables.iter().for_each(|table| by_target.entry(&table.target).or_default().push(table));
    let (meter, recomputed) = (&mut Meter::new("comparing", source, tables)?, List::RECOMPUTED.load(target)?);
    target.query(&source.set_search_path)?;
    let differences = source.with_search_path(|source| {
        let (source, mut differences) = (snapshot.unwrap_or(&mut source.connection), Vec::new());
        for (name, parts) in by_target {
            let key = key(target, parts[0])?;
            let mut columns =
                Vec::from_iter(parts[0].columns.iter().filter(|it| !recomputed.contains(&parts[0].name_of(it))));
            columns.sort_by_key(|column| key.iter().position(|name| *name == column.name).unwrap_or(usize::MAX));
            let key_columns = columns.iter().filter(|column| key.contains(&column.name)).count();
            let mut reading = Reading { source, target, meter, parts, columns, key_columns };
            differences.extend(reading.difference().map_err(during(format!("cannot compare {name}")))?);
        }
        Ok(differences)
    })?;
    target.query("SET search_path = ''")?;
    meter.bar.finish_and_clear();
    Ok(differences)
}

/// Prints the rows that differ, and fails unless the options accept them.
pub fn require_none(differences: &[Difference], options: &Options) -> Result<()> {
    differences.iter().flat_map(|table| &table.rows).for_each(tell);
    let summary = Vec::from_iter(differences.iter().map(|table| table.summary.as_str())).join("; ");
    let hint = match differences.iter().all(|table| table.is_in_generated_columns) {
        _ if differences.is_empty() => return Ok(()),
        true if options.accepts_differences => {
            tell(format!("warning: the target keeps its own values of generated columns: {summary}"));
            return Ok(());
        }
        true => "Only generated columns differ, which the target computes. Keep its values with --accept-differences.",
        false => "Correct the target's rows and run the command again, or give up with --abandon.",
    };
    let message = printable(&format!("the target differs from the source: {summary}"));
    Err(Error::new(SqlState::DATA_EXCEPTION, message).with_hint(hint))
}

/// The columns by which a user finds a row, if there are any.
fn key(target: &mut Connection, table: &Table) -> Result<Vec<String>> {
    let query = format!(
        "SELECT attname FROM (SELECT indrelid, indkey, indnkeyatts FROM pg_index WHERE indrelid = {}::regclass \
         AND (indisprimary OR indisreplident) ORDER BY indisprimary DESC LIMIT 1) i, generate_series(1, indnkeyatts) place, \
         pg_attribute WHERE attrelid = indrelid AND attnum = indkey[place - 1] ORDER BY place",
        literal(&table.target)
    );
    values(target, &query)
}

/// One table of the target, and the tables of the source that it has the rows of.
struct Reading<'a> {
    source: &'a mut Connection,
    target: &'a mut Connection,
    meter: &'a mut Meter,
    parts: Vec<&'a Table>,
    /// Those of the key come first.
    columns: Vec<&'a Column>,
    key_columns: usize,
}

#[derive(Clone, Copy, Default)]
struct Bucket {
    /// The source's hashes less the target's.
    sum: u128,
    rows: usize,
}

/// A row that one side has more often than the other.
struct Surplus {
    /// Negative for the target.
    count: i64,
    key_hash: u64,
    key: String,
    value_hashes: Vec<u64>,
}

impl Reading<'_> {
    fn difference(&mut self) -> Result<Option<Difference>> {
        let (buckets, [theirs, ours]) = self.buckets()?;
        if theirs == ours && buckets.iter().all(|bucket| bucket.sum == 0) {
            return Ok(None);
        }
        let (surplus, column_sums) = self.surplus(&buckets)?;
        let (table, rows) = (&self.parts[0].target, self.describe(surplus));
        if theirs != ours {
            let summary = format!("{table} has {ours} rows instead of {theirs}");
            return Ok(Some(Difference { summary, rows, is_in_generated_columns: false }));
        }
        let differing =
            Vec::from_iter(self.columns.iter().zip(column_sums).filter(|(_, sum)| *sum != 0).map(|(it, _)| *it));
        let names = Vec::from_iter(differing.iter().map(|column| column.name.as_str())).join(", ");
        let summary = format!("{table} has other values{}{names}", if names.is_empty() { "" } else { " in " });
        let mut is_in_generated_columns = !differing.is_empty() && differing.iter().all(|column| column.is_generated);
        if is_in_generated_columns {
            // The sum of a column does not show that two rows have swapped its values.
            self.columns.retain(|column| !column.is_generated);
            self.key_columns = 0;
            is_in_generated_columns = self.buckets()?.0.iter().all(|bucket| bucket.sum == 0);
        }
        Ok(Some(Difference { summary, rows, is_in_generated_columns }))
    }

    /// Also returns the number of rows of the source and the target.
    fn buckets(&mut self) -> Result<(Vec<Bucket>, [u64; 2])> {
        let mut buckets = vec![Bucket::default(); BUCKETS];
        let counts = self.read(|sign, key, row| {
            let bucket = &mut buckets[xxh3_64(key) as usize % BUCKETS];
            bucket.sum = bucket.sum.wrapping_add(xxh3_128(row).wrapping_mul(sign as u128));
            bucket.rows += 1;
        })?;
        Ok((buckets, counts))
    }

    /// The rows that differ in as many buckets as fit, and a sum for each column of the whole table.
    fn surplus(&mut self, buckets: &[Bucket]) -> Result<(Vec<Surplus>, Vec<u64>)> {
        let rows_max = KEPT_BYTES / (KEPT_ROW_BYTES + size_of::<u64>() * self.columns.len());
        let (mut chosen, mut rows) = (BTreeSet::new(), 0);
        for (place, bucket) in buckets.iter().enumerate().filter(|(_, bucket)| bucket.sum != 0) {
            if rows < rows_max {
                rows += bucket.rows;
                chosen.insert(place);
            }
        }
        let (mut kept, mut sums, mut is_complete) = (BTreeMap::new(), vec![0u64; self.columns.len()], true);
        self.read(|sign, key, row| {
            let (key_hash, value_hashes) = (xxh3_64(key), Vec::from_iter(row.split(|it| *it == b'\t').map(xxh3_64)));
            for (sum, hash) in sums.iter_mut().zip(&value_hashes) {
                *sum = sum.wrapping_add(hash.wrapping_mul(sign as u64));
            }
            is_complete &= kept.len() < 4 * rows_max;
            if is_complete && chosen.contains(&(key_hash as usize % BUCKETS)) {
                let new = || Surplus { count: 0, key_hash, key: shown(key), value_hashes };
                kept.entry(xxh3_128(row)).or_insert_with(new).count += i64::from(sign);
            }
        })?;
        Ok((kept.into_values().filter(|row| is_complete && row.count != 0).collect(), sums))
    }

    fn describe(&self, mut surplus: Vec<Surplus>) -> Vec<String> {
        // Shorter keys come first, which is the order of numbers.
        surplus.sort_by(|a, b| (a.key.len(), &a.key, a.key_hash).cmp(&(b.key.len(), &b.key, b.key_hash)));
        let names = Vec::from_iter(self.columns.iter().map(|column| column.name.as_str()));
        let key_names =
            if self.key_columns == 0 { String::new() } else { format!("({})=", names[..self.key_columns].join(", ")) };
        let describe = |rows: &[Surplus]| {
            let what = match (rows.iter().find(|row| row.count > 0), rows.iter().find(|row| row.count < 0)) {
                (Some(theirs), Some(ours)) => {
                    let pairs = names.iter().zip(theirs.value_hashes.iter().zip(&ours.value_hashes));
                    let differing = pairs.filter(|(_, (theirs, ours))| theirs != ours).map(|(name, _)| *name);
                    format!("differs in {}", Vec::from_iter(differing).join(", "))
                }
                (Some(_), None) => "is missing in the target".into(),
                (None, _) => "is only in the target".into(),
            };
            format!("{}: the row {key_names}({}) {what}", self.parts[0].target, rows[0].key)
        };
        surplus.chunk_by(|a, b| a.key_hash == b.key_hash).take(ROWS_SHOWN_MAX).map(describe).collect()
    }

    /// Gives `visit` the sign, the key and the text of each row. Without a key, that is the whole row. Returns both counts.
    fn read(&mut self, mut visit: impl FnMut(i8, &[u8], &[u8])) -> Result<[u64; 2]> {
        let columns = Vec::from_iter(self.columns.iter().map(|column| identifier(&column.name))).join(", ");
        let query = |table: &str| format!("COPY (SELECT {columns} FROM ONLY {table}) TO STDOUT");
        let last_key_column = self.key_columns.checked_sub(1);
        let mut visit = |sign, row: &[u8]| {
            let end = last_key_column.and_then(|last| memchr::memchr_iter(b'\t', row).nth(last));
            visit(sign, &row[..end.unwrap_or(row.len())], row);
        };
        let (mut theirs, mut ours, mut has_more) = (Lines::default(), Lines::default(), true);
        self.target.start(&query(&self.parts[0].target))?;
        for part in &self.parts {
            self.source.start(&query(&part.name))?;
            while let Some(bytes) = theirs.read(self.source, |row| visit(SOURCE, row))? {
                self.meter.advance(part, bytes);
                // In step, so that both servers work at once.
                while has_more && ours.count < theirs.count {
                    has_more = ours.read(self.target, |row| visit(TARGET, row))?.is_some();
                }
            }
            self.meter.end(part);
        }
        while has_more {
            has_more = ours.read(self.target, |row| visit(TARGET, row))?.is_some();
        }
        Ok([theirs.count, ours.count])
    }
}

/// The start of a key, from the text of COPY.
fn shown(key: &[u8]) -> String {
    let start = String::from_utf8_lossy(&key[..key.len().min(KEY_BYTES_SHOWN_MAX)]);
    let values = Vec::from_iter(start.split('\t').map(|value| if value == "\\N" { "NULL" } else { value }));
    values.join(", ") + if key.len() > KEY_BYTES_SHOWN_MAX { "…" } else { "" }
}

#[derive(Default)]
struct Lines {
    count: u64,
    /// The start of a line whose end has not arrived.
    line: Vec<u8>,
}

impl Lines {
    /// Visits the lines that the next piece of a COPY ends, and returns its length. `None` at the end.
    fn read(&mut self, connection: &mut Connection, mut visit: impl FnMut(&[u8])) -> Result<Option<usize>> {
        let Some(data) = next_data(connection)? else { return Ok(None) };
        for part in data.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend_from_slice(part);
            if let Some(line) = self.line.strip_suffix(b"\n") {
                visit(line);
                self.count += 1;
                self.line.clear();
            }
        }
        Ok(Some(data.len()))
    }
}
