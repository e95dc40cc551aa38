//! Readers of the records of multi-leader tables.

use crate::{base::types::Types, catalog::Table, error::Result, rpc::Router, sql::record::RecordReader};
use std::sync::Arc;

/// A reader of the columns at these positions, with this node's names of nodes and labels of enums.
pub fn reader(router: &Router, table: &Arc<Table>, positions: Vec<usize>) -> Result<RecordReader> {
    let reader = RecordReader::new(table, positions, router.topology())?;
    if !table.has_computed_columns() && !table.has_enums() {
        return Ok(reader);
    }
    let catalog = router.catalog();
    let rules = if reader.reads_computed() { router.tablets().multi().rules(&catalog, table)? } else { None };
    Ok(reader.with_definitions(Types::new(catalog), rules))
}
