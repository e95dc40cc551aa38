//! Tells whether an update frees a value of a unique index, which another row of its transaction may have taken.
//!
//! Where the answer is uncertain it is yes, because a delete and an insert always give the right table.

use super::published::RowDecoder;
use crate::{
    base::value::Value,
    catalog::{Catalog, Index, Table},
    error::Result,
    sql::{bind::sessionless::RowExpression, plan::expressions::BOOL},
};

/// The key of a unique index or an exclusion constraint.
pub struct UniqueKey {
    /// The stored positions that its entries depend on.
    pub columns: Vec<usize>,
    /// `None` if its SQL cannot be bound.
    definition: Option<Definition>,
}

struct Definition {
    index: Index,
    expressions: Vec<RowExpression>,
    predicate: Option<RowExpression>,
}

impl Definition {
    fn bind(catalog: &Catalog, table: &Table, index: &Index) -> Result<Definition> {
        let expressions =
            index.expressions.iter().map(|key| RowExpression::bind(catalog, table, &key.sql, key.data_type));
        let predicate = index.predicate.as_ref().map(|sql| RowExpression::bind(catalog, table, sql, BOOL));
        Ok(Definition {
            index: index.clone(),
            expressions: expressions.collect::<Result<_>>()?,
            predicate: predicate.transpose()?,
        })
    }

    fn plain_columns(&self) -> impl Iterator<Item = usize> + '_ {
        self.index.columns.iter().filter(|part| part.expression().is_none()).map(|part| usize::from(part.column.0))
    }

    /// The values that a row keeps other rows from having, if any.
    fn held_by(&self, row: &[Value]) -> Result<Option<Vec<Value>>> {
        if let Some(predicate) = &self.predicate
            && !matches!(predicate.evaluate(row)?, Value::Bool(true))
        {
            return Ok(None);
        }
        let plain = self.plain_columns().map(|position| match &self.index.expression {
            Some(field) => Ok(field.evaluate(&row[position])),
            None => Ok(row[position].clone()),
        });
        let values: Vec<Value> =
            plain.chain(self.expressions.iter().map(|key| key.evaluate(row))).collect::<Result<_>>()?;
        let collides = self.index.nulls_not_distinct || !values.iter().any(|value| matches!(value, Value::Null));
        Ok(collides.then_some(values))
    }
}

impl UniqueKey {
    pub fn new(catalog: &Catalog, table: &Table, index: &Index) -> UniqueKey {
        let definition = Definition::bind(catalog, table, index).ok();
        let columns = match &definition {
            Some(it) => it
                .expressions
                .iter()
                .chain(&it.predicate)
                .flat_map(RowExpression::columns)
                .chain(it.plain_columns())
                .collect(),
            None => (0..table.columns.len()).collect(),
        };
        UniqueKey { columns, definition }
    }

    pub fn is_freed(&self, decoder: &RowDecoder, old: &[Value], new: &[Value]) -> bool {
        decoder.differ(old, new, &self.columns)
            && match self.definition.as_ref().map(|it| (it.held_by(old), it.held_by(new))) {
                Some((Ok(None), _)) => false,
                Some((Ok(before), Ok(after))) => before != after,
                _ => true,
            }
    }
}
