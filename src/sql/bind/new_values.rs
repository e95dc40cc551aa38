//! What a schema change computes for the rows that exist. Columns in these expressions have their stored positions.

use super::{
    BindContext, Binder,
    outdated_indexes::{are_all_upgraded, needs_rebuild},
    stored::{Purpose, Row, bind_stored, store_expression},
};
use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, DeclaredType},
        value::Value,
    },
    catalog::{Column, Index, IndexState, StoredSql, Table},
    error::{Error, Result},
    sql::{
        expr::{Expr, function::type_name},
        names,
        parse::SourceText,
        plan::expressions::{BOOL, any, columns_of},
        syntax::table_change::TypeChange,
    },
};

pub use super::ddl::{exclusion_index, modes::no_unique};

/// The value of a column that was just added to a table, before its domain is checked.
pub fn added_value(table: &Table, column: &Column, context: &BindContext<'_>) -> Result<Expr> {
    if let Some(generated) = &column.generated {
        return bind_stored(generated, Row::Table(table), Some(column.data_type), context);
    }
    let source = SourceText::new("");
    let mut binder = Binder::new(context, &source);
    let of_domain = column.domain.filter(|_| column.default.is_none()).map(|domain| binder.domain_default(domain));
    match of_domain.transpose()?.flatten() {
        Some(default) => Ok(default),
        None => binder.default_of(column),
    }
}

/// A value that raises an error unless it meets the constraints of its domain.
pub fn within_domain(value: Expr, declared: DeclaredType, context: &BindContext<'_>) -> Result<Expr> {
    Binder::new(context, &SourceText::new("")).enforce_domains(value, declared)
}

/// The new value of a column whose type changes, over the old row.
pub fn converted_value(table: &Table, change: &TypeChange, context: &BindContext<'_>) -> Result<Expr> {
    let (name, to) = (names::quote(&change.column), change.to.data_type);
    let text = change.using.as_ref().unwrap_or(&name);
    let error = match store_expression(text, Purpose::Transform, Row::Table(table), Some(to), context) {
        Ok((sql, _)) => {
            return within_domain(bind_stored(&sql, Row::Table(table), Some(to), context)?, change.to, context);
        }
        Err(error) => error,
    };
    if error.state() != SqlState::DATATYPE_MISMATCH || !error.message().contains("USING expression") {
        return Err(error);
    }
    Err(match change.using {
        Some(_) => not_castable(&format!("result of USING clause for column \"{}\"", change.column), to)
            .with_hint("You might need to add an explicit cast."),
        None => not_castable(&format!("column \"{}\"", change.column), to)
            .with_hint(format!("You might need to specify \"USING {name}::{}\".", to.name())),
    })
}

/// 42804 for a value that ALTER COLUMN TYPE cannot convert.
pub fn not_castable(what: &str, to: DataType) -> Error {
    Error::new(SqlState::DATATYPE_MISMATCH, format!("{what} cannot be cast automatically to type {}", type_name(to)))
}

/// Checks the expression of a generated column. `is_generated` tells by position which columns are generated too.
pub fn generation_expression(
    text: &str,
    (table, column): (&Table, &Column),
    is_generated: impl Fn(usize) -> bool,
    context: &BindContext<'_>,
) -> Result<StoredSql> {
    let (sql, bound) = store_expression(text, Purpose::Generated, Row::Table(table), Some(column.data_type), context)?;
    let Some(other) = columns_of(&bound).into_iter().find(|position| is_generated(*position)) else { return Ok(sql) };
    let message =
        format!("cannot use generated column \"{}\" in column generation expression", table.columns[other].name);
    Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message)
        .with_detail("A generated column cannot reference another generated column."))
}

/// The key expressions of an index, then its predicate.
pub fn index_sql(table: &Table, index: &Index, context: &BindContext<'_>) -> Result<Vec<Expr>> {
    let keys = index.expressions.iter().map(|key| (&key.sql, None));
    let all = keys.chain(index.predicate.iter().map(|predicate| (predicate, Some(BOOL))));
    all.map(|(sql, to)| bind_stored(sql, Row::Table(table), to, context)).collect()
}

/// Fails with 42P17 if new types have given the SQL of an index a function that depends on more than its arguments.
pub fn require_immutable(index_sql: &[Expr]) -> Result<()> {
    if !index_sql.iter().any(|sql| any(sql, &super::stored::is_mutable)) {
        return Ok(());
    }
    Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, "functions in index expression must be marked IMMUTABLE"))
}

/// The values of [`Table::index_expressions`]. The keys of a partial index are computed only where its predicate holds.
pub fn index_values(table: &Table, context: &BindContext<'_>) -> Result<Vec<Expr>> {
    values_of_indexes(table, context, |_| true)
}

/// The same for a change of rows, with NULL for an index that enforces nothing and that no query reads before a rebuild. Its
/// expressions may fail for the rows that must be changed before it can be rebuilt.
pub fn written_index_values(table: &Table, context: &BindContext<'_>) -> Result<Vec<Expr>> {
    // An older node may still read an outdated index.
    let are_all_upgraded = are_all_upgraded(|feature| context.statistics.is_enabled(feature));
    values_of_indexes(table, context, |index| {
        let is_unread = index.state == IndexState::Stale || are_all_upgraded && needs_rebuild(context, table, index);
        !is_unread || index.unique || index.exclusion.is_some()
    })
}

fn values_of_indexes(
    table: &Table,
    context: &BindContext<'_>,
    is_computed: impl Fn(&Index) -> bool,
) -> Result<Vec<Expr>> {
    let mut values = Vec::new();
    for index in table.indexes.iter().filter(|index| index.is_maintained()) {
        let mut keys = index_sql(table, index, context)?;
        if !is_computed(index) {
            values.extend(keys.iter().map(|key| Expr::Literal { value: Value::Null, data_type: key.data_type() }));
            continue;
        }
        let predicate = index.predicate.as_ref().and_then(|_| keys.pop());
        values.extend(keys.into_iter().map(|key| match &predicate {
            Some(predicate) => {
                let data_type = key.data_type();
                Expr::Case { branches: vec![(predicate.clone(), key)], otherwise: None, data_type }
            }
            None => key,
        }));
        values.extend(predicate);
    }
    Ok(values)
}

/// What a generated index name calls a key expression.
pub fn key_name(text: &str) -> String {
    let name = crate::sql::parse::with_expression(text, |tree, _| Ok(super::output_name::of(tree)));
    name.ok().filter(|name| name != "?column?").unwrap_or_else(|| "expr".to_owned())
}
