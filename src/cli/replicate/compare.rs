//! Compares the rows of the source and the target, by their number and the sum of their hashes.
//!
//! The sum needs no order, on which the collations of two servers might disagree.

use super::{
    copy::{Meter, next_data},
    schema::Table,
    servers::Source,
};
use crate::{
    Result,
    cli::pg::{Connection, identifier},
};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_128;

#[derive(Default, PartialEq)]
struct Digest {
    rows: u64,
    sum: u128,
    /// The start of a row whose end has not arrived.
    line: Vec<u8>,
}

impl Digest {
    /// Adds the next piece of a COPY, and returns its length. `None` at the end.
    fn read(&mut self, connection: &mut Connection) -> Result<Option<usize>> {
        let Some(data) = next_data(connection)? else { return Ok(None) };
        for part in data.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend_from_slice(part);
            if part.ends_with(b"\n") {
                (self.rows, self.sum) = (self.rows + 1, self.sum.wrapping_add(xxh3_128(&self.line)));
                self.line.clear();
            }
        }
        Ok(Some(data.len()))
    }
}

/// Describes each table that differs.
pub fn differences(source: &mut Source, target: &mut Connection, tables: &[Table]) -> Result<Vec<String>> {
    let mut by_target = BTreeMap::<&str, Vec<&Table>>::new();
    tables.iter().for_each(|table| by_target.entry(&table.target).or_default().push(table));
    let (mut meter, mut differences) = (Meter::new("comparing", source, tables)?, Vec::new());
    for (name, parts) in by_target {
        let columns = Vec::from_iter(parts[0].columns.iter().map(|column| identifier(&column.name))).join(", ");
        let query = |table: &str| format!("COPY (SELECT {columns} FROM ONLY {table}) TO STDOUT");
        let (mut theirs, mut ours, mut has_more) = (Digest::default(), Digest::default(), true);
        target.start(&query(name))?;
        for part in parts {
            source.connection.start(&query(&part.name))?;
            while let Some(bytes) = theirs.read(&mut source.connection)? {
                meter.advance(part, bytes);
                // In step, so that both servers work at once.
                while has_more && ours.rows < theirs.rows {
                    has_more = ours.read(target)?.is_some();
                }
            }
            meter.end(part);
        }
        while has_more {
            has_more = ours.read(target)?.is_some();
        }
        if theirs.rows != ours.rows {
            differences.push(format!("{name} has {} rows instead of {}", ours.rows, theirs.rows));
        } else if theirs != ours {
            differences.push(format!("{name} has other values"));
        }
    }
    meter.bar.finish_and_clear();
    Ok(differences)
}
