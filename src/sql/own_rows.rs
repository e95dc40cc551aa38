//! Lets a statement see what its transaction has written to multi-leader tables.
//!
//! No replica has these rows before the commit. So each scan of such a table becomes the union of the stored rows with other keys
//! and a list of the transaction's own. The optimizer then pushes filters down and chooses indexes as in any union.

use super::{
    bind::{Bound, copy::copied_columns},
    expr::Expr,
    plan::{
        expressions::column,
        logical::{BoundSubplan, Logical, scan_types},
    },
    utility::{Copy, CopySource, Utility},
};
use crate::{
    base::{
        fiber,
        merge::VersionVector,
        row::RowReader,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{HiddenColumn, Table},
    error::Result,
};

/// A row as its transaction has left it.
#[derive(Clone, Copy)]
pub struct OwnRow<'a> {
    /// The user key.
    pub key: &'a [u8],
    /// The stored form; `None` if it is deleted.
    pub row: Option<&'a [u8]>,
    /// In a vector table, the siblings that it replaces.
    pub context: Option<&'a VersionVector>,
}

/// Gives the own rows of a table in key order.
pub type OwnRows<'a> = &'a dyn Fn(&Table) -> Vec<OwnRow<'a>>;

impl OwnRow<'_> {
    /// The values at these positions, unless the row is deleted. It has no timestamp yet, so the columns that show one are NULL.
    pub fn values(&self, table: &Table, positions: &[usize]) -> Result<Option<Vec<Value>>> {
        let Some(row) = self.row.map(RowReader::new).transpose()? else { return Ok(None) };
        let value = |position: &usize| {
            let column = &table.columns[*position];
            match column.hidden {
                None => row.get(*position, column.data_type)?.map_or_else(|| column.missing_value(), Ok),
                Some(HiddenColumn::Siblings) => Ok(Value::Int4(1)),
                Some(HiddenColumn::Context) => {
                    Ok(self.context.map_or(Value::Null, |context| Value::text(context.to_context(self.key))))
                }
                Some(HiddenColumn::Timestamp | HiddenColumn::Versions) => Ok(Value::Null),
            }
        };
        positions.iter().map(value).collect::<Result<_>>().map(Some)
    }
}

/// Changes all scans of a bound statement.
pub(super) fn add_to(bound: &mut Bound, subplans: &mut [BoundSubplan], own: OwnRows<'_>) -> Result<()> {
    if let Bound::Utility(Utility::Copy(Copy {
        source: CopySource::Table { table, columns },
        from: false,
        options,
        ..
    })) = &*bound
    {
        let scanned = table.readable_columns().map(|(position, _)| position).collect();
        let rows = Logical::Scan { table: table.clone(), columns: scanned, filter: Vec::new(), with_key: false };
        *bound = Bound::CopyQuery(copied_columns(rows, table, columns), options.clone());
    }
    let mut pending = Vec::from_iter(subplans.iter_mut().map(|subplan| &mut subplan.plan).chain(bound.plan_mut()));
    while let Some(plan) = pending.pop() {
        fiber::charge(50);
        match with_own_rows(plan, own)? {
            Some(union) => *plan = union,
            None => pending.extend(plan.inputs_mut()),
        }
    }
    Ok(())
}

/// What stands for a scan of a table that has own rows. `None` for any other operator.
fn with_own_rows(plan: &Logical, own: OwnRows<'_>) -> Result<Option<Logical>> {
    let Logical::Scan { table, columns, filter, with_key } = plan else { return Ok(None) };
    let written = own(table);
    if written.is_empty() {
        return Ok(None);
    }
    let (types, mut rows) = (scan_types(table, columns, *with_key), Vec::new());
    for row in &written {
        fiber::charge(50);
        let Some(values) = row.values(table, columns)? else { continue };
        let values = values.into_iter().chain(with_key.then(|| Value::Bytea(row.key.into())));
        rows.push(
            values.zip(&types).map(|(value, data_type)| Expr::Literal { value, data_type: *data_type }).collect(),
        );
    }
    let is_stored = Expr::InSorted {
        operand: Box::new(column(columns.len(), DataType::of(TypeKind::Bytea))),
        members: written.iter().map(|row| Value::Bytea(row.key.into())).collect(),
        negated: true,
    };
    let scan = Logical::Scan { table: table.clone(), columns: columns.clone(), filter: Vec::new(), with_key: true };
    let stored = Logical::Project {
        input: Box::new(Logical::Filter { input: Box::new(scan), predicate: vec![is_stored] }),
        expressions: types.iter().enumerate().map(|(place, data_type)| column(place, *data_type)).collect(),
    };
    let union = match rows.is_empty() {
        true => stored,
        false => Logical::Append { inputs: vec![stored, Logical::Values { rows, types }] },
    };
    Ok(Some(if filter.is_empty() {
        union
    } else {
        Logical::Filter { input: Box::new(union), predicate: filter.clone() }
    }))
}
