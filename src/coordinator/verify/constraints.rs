//! Checks rows against NOT NULL, generated columns, CHECK constraints, domains and foreign keys. `indexes.rs` checks unique keys.

use super::{
    FindingKind,
    finding::{Checked, Fault},
    rows::{Checker, ROWS_AT_ONCE, Row, unless_unchecked},
};
use crate::{
    base::{
        row::encode,
        types::{DataType, DeclaredType, Types},
        value::Value,
    },
    catalog::{Catalog, CheckConstraint, ForeignKey, Table},
    coordinator::{ddl::duplicates::show_columns, dml::Reference},
    error::{Error, Result},
    sql::bind::write_rules::{check_condition, generated_value, table_rules},
};

pub(super) async fn check(checker: &mut Checker<'_>, rows: &[Row<'_>], checked: &mut Checked) -> Result<()> {
    let table = &*checker.part.table;
    for (position, column) in table.live_columns().filter(|(_, column)| column.not_null) {
        for row in rows.iter().filter(|row| row.values[position].is_null()) {
            row.report(table, FindingKind::NotNull, format!("NOT NULL column \"{}\" is null", column.name), checked);
        }
    }
    for (position, column) in table.live_columns().filter(|(at, it)| it.generated.is_some() && !table.is_computed(*at))
    {
        let outcome = check_generated(checker, position, rows, checked).await;
        unless_unchecked(outcome, &format!("generated column \"{}\"", column.name), checked)?;
    }
    for check in table.checks.iter().filter(|check| check.validated) {
        let outcome = check_constraint(checker, check, rows, checked).await;
        unless_unchecked(outcome, &format!("constraint \"{}\"", check.name), checked)?;
    }
    let has_domain = declared_types(table).any(|declared| checker.catalog.has_domain(declared));
    if has_domain && !has_unvalidated_domain(checker.catalog, table) {
        let outcome = check_domains(checker, rows, checked).await;
        unless_unchecked(outcome, "a domain", checked)?;
    }
    for key in table.foreign_keys.iter().filter(|key| key.validated) {
        check_foreign_key(checker, key, rows, checked).await?;
    }
    Ok(())
}

fn declared_types(table: &Table) -> impl Iterator<Item = DeclaredType> {
    table.live_columns().map(|(_, column)| DeclaredType { data_type: column.data_type, domain: column.domain })
}

/// Whether a column's domain has a constraint that older values may violate.
pub(super) fn has_unvalidated_domain(catalog: &Catalog, table: &Table) -> bool {
    let types = declared_types(table).flat_map(|declared| catalog.types_within(declared));
    let mut checks = types.filter_map(|oid| catalog.user_type(oid)?.domain()).flat_map(|domain| &domain.checks);
    checks.any(|check| !check.validated)
}

async fn check_generated(
    checker: &mut Checker<'_>,
    position: usize,
    rows: &[Row<'_>],
    checked: &mut Checked,
) -> Result<()> {
    let table = &*checker.part.table;
    let (column, types) = (&table.columns[position], Types::new(checker.catalog.clone()));
    let value = checker.bind(|context| generated_value(table, column, context)).await?;
    for rows in rows.chunks(ROWS_AT_ONCE) {
        for (row, result) in rows.iter().zip(checker.evaluate(&value.expressions, &value.inputs, rows).await?) {
            let fault = match result {
                Ok(values) if is_same(&types, &row.values[position], &values[0], column.data_type) => continue,
                Ok(_) => "differs from the value of its expression".to_owned(),
                Err(error) => format!("cannot be computed: {}", error.message()),
            };
            if column.is_converted {
                let message = format!(
                    "generated column \"{}\" differs from its expression after a change of its type",
                    column.name
                );
                checked.faults.insert(Fault { at: Vec::new(), kind: FindingKind::Skipped, key: None, message });
                return Ok(());
            }
            row.report(table, FindingKind::BadRow, format!("generated column \"{}\" {fault}", column.name), checked);
        }
    }
    Ok(())
}

/// Compares the encodings, since some types have no equality, and that of others ignores case or scale. A stored record lacks the
/// fields that its type has got since, which its text shows as NULL.
fn is_same(types: &Types, stored: &Value, computed: &Value, data_type: DataType) -> bool {
    let [left, right] = [stored, computed].map(|value| encode(0, std::slice::from_ref(value), &[]));
    left == right
        || matches!(stored, Value::Record(_) | Value::Array(_))
            && !computed.is_null()
            && types.text_of(stored, data_type) == types.text_of(computed, data_type)
}

async fn check_constraint(
    checker: &mut Checker<'_>,
    check: &CheckConstraint,
    rows: &[Row<'_>],
    checked: &mut Checked,
) -> Result<()> {
    let table = &*checker.part.table;
    let (name, condition) = checker.bind(|context| check_condition(table, check.oid, context)).await?;
    for rows in rows.chunks(ROWS_AT_ONCE) {
        for (row, result) in rows.iter().zip(checker.evaluate(&condition.expressions, &condition.inputs, rows).await?) {
            let message = match result.as_deref() {
                Ok([Value::Bool(false)]) => format!("it violates check constraint \"{name}\""),
                Ok(_) => continue,
                Err(error) => format!("check constraint \"{name}\" fails for it: {}", error.message()),
            };
            row.report(table, FindingKind::Check, message, checked);
        }
    }
    Ok(())
}

async fn check_domains(checker: &mut Checker<'_>, rows: &[Row<'_>], checked: &mut Checked) -> Result<()> {
    let table = &checker.part.table;
    // An index under other time zone rules cannot be bound.
    let unindexed = std::sync::Arc::new(Table { indexes: Vec::new(), ..Table::clone(table) });
    let Some(domains) = checker.bind(|context| table_rules(&unindexed, context)).await?.domains else { return Ok(()) };
    for rows in rows.chunks(ROWS_AT_ONCE) {
        for (row, result) in rows.iter().zip(checker.evaluate(&domains.expressions, &domains.inputs, rows).await?) {
            if let Err(error) = result {
                row.report(table, FindingKind::Check, error.message().to_owned(), checked);
            }
        }
    }
    Ok(())
}

async fn check_foreign_key(
    checker: &Checker<'_>,
    key: &ForeignKey,
    rows: &[Row<'_>],
    checked: &mut Checked,
) -> Result<()> {
    let table = &*checker.part.table;
    let reference = Reference::find(checker.catalog.clone(), table.id, key.oid);
    let reference = reference.ok_or_else(|| Error::corrupt(format!("foreign key \"{}\" has no parent", key.name)))?;
    let (layout, positions, mut children) = (reference.parent_layout()?, &reference.child_positions, Vec::new());
    for row in rows {
        let values = Vec::from_iter(positions.iter().map(|position| row.values[*position].clone()));
        let is_exempt =
            if key.match_full { values.iter().all(Value::is_null) } else { values.iter().any(Value::is_null) };
        if !is_exempt {
            children.push((row, reference.parent_key(&layout, &values, &checker.context)));
        }
    }
    let mut keys = Vec::from_iter(children.iter().filter_map(|(_, key)| key.as_deref()));
    keys.sort_unstable();
    keys.dedup();
    let parents = checker.source.get(&keys, |_, _| ()).await?;
    let exists = |key: &[u8]| keys.binary_search(&key).is_ok_and(|place| parents[place].is_some());
    for (row, _) in children.iter().filter(|(_, key)| !key.as_deref().is_some_and(exists)) {
        let (shown, parent) = (show_columns(table, positions, &row.values), &reference.parent.name);
        let message = format!("it violates foreign key \"{}\": {shown} is not present in \"{parent}\"", key.name);
        row.report(table, FindingKind::ForeignKey, message, checked);
    }
    Ok(())
}
