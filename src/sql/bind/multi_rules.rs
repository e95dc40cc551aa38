//! Which definitions fit a multi-leader table, and the evaluation of its CHECK constraints and generated columns.
//!
//! Replicas evaluate these too: for late writes, and for rows that they have merged. They have no session, and must all get the same
//! result. So the expressions are immutable, and call no function that a user could replace.

use super::{
    ddl::modes::{check_name, no_primary_key, no_unique},
    sessionless::{bind, evaluate, session_of},
    stored::is_mutable,
    write_rules::program,
};
use crate::{
    base::{
        modes::Conflict,
        row,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{Catalog, CheckConstraint, Column, FIRST_USER_OID, RowRules, StoredSql, Table, show_value},
    error::{Error, Result},
    sql::{
        expr::{Context, Expr, SessionFacts},
        parse::zones::zones_in,
        plan::{
            expressions::{BOOL, any, columns_of, needs_coordinator},
            write::RowProgram,
        },
    },
};
use std::sync::Arc;

const USE_RAFT: &str = "Use an ordinary table with replication = 'raft'.";
const COMPUTED: &str = "The column is computed from the merged row, which no replica can refuse.";

/// Fails with the reason (0A000, 42P16 or 42701) unless a multi-leader table can have this definition. `table` has its
/// multi-leader options, and need not be in the catalog.
pub fn check_definition(catalog: &Catalog, table: &Table) -> Result<()> {
    if table.primary_key.is_none() {
        return Err(no_primary_key(&table.name));
    }
    if table.indexes.iter().any(|index| index.unique) {
        return Err(no_unique());
    }
    table.live_columns().try_for_each(|(_, column)| check_name(&column.name, table.conflict()))?;
    if table.has_conflict_log() && table.conflict() != Some(Conflict::Lww) {
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "conflict_log needs conflict = 'lww'")
            .with_hint("Leave it out: the other modes keep or merge concurrent rows."));
    }
    if let Some(feature) = unsupported_feature(table) {
        let detail = "Its replicas merge rows outside of transactions, and may have an outdated catalog.";
        return Err(refusal(table, feature).with_detail(detail).with_hint(USE_RAFT));
    }
    if !table.has_row_rules() {
        return Ok(());
    }
    let session = session_of(catalog, table);
    for check in &table.checks {
        check_survives_merges(table, check, &bind(table, &check.expression, BOOL, &session)?)?;
        check_repeatable(table, &format!("CHECK constraint \"{}\"", check.name), (&check.expression, BOOL), &session)?;
    }
    for (position, column, sql) in generated_columns(table) {
        check_generated(table, position, sql)?;
        check_repeatable(table, &format!("generated column \"{}\"", column.name), (sql, column.data_type), &session)?;
    }
    Ok(())
}

fn refusal(table: &Table, feature: &str) -> Error {
    Error::unsupported(format_args!("{feature} on multi-leader table \"{}\"", table.name))
}

fn unsupported_feature(table: &Table) -> Option<&'static str> {
    let has_column = |test: fn(&Column) -> bool| table.live_columns().any(|(_, column)| test(column));
    // An index on a computed column is stale during a rolling upgrade that corrects its functions. Replicas still maintain it.
    let has_special_index =
        table.indexes.iter().any(|it| !it.is_built() || it.has_extended_entries() || it.needs_pipeline());
    let features = [
        (!table.triggers.is_empty(), "a trigger"),
        // A policy would see only one of a row's siblings.
        (
            table.row_security.is_enabled && table.conflict() == Some(Conflict::Vector),
            "row-level security with siblings",
        ),
        (!table.foreign_keys.is_empty() || !table.referenced_by.is_empty(), "a foreign key"),
        (has_special_index, "this kind of index"),
        (has_column(|column| column.domain.is_some()), "a column of a domain"),
        (has_column(|column| matches!(column.data_type.kind, TypeKind::Composite(_))), "a column of a composite type"),
    ];
    features.into_iter().find_map(|(is_used, feature)| is_used.then_some(feature))
}

/// A merge of rows that satisfy the constraint must satisfy it.
fn check_survives_merges(table: &Table, check: &CheckConstraint, condition: &Expr) -> Result<()> {
    // A reference to the whole row reads columns that the constraint does not name.
    let read = columns_of(condition);
    let positions = || read.iter().copied();
    let (what, detail, hint) = if positions().any(|position| table.columns[position].crdt.is_some()) {
        ("a CRDT column", "Concurrent updates that each satisfy it could add up to a value that does not.", USE_RAFT)
    } else if positions().any(|position| table.is_computed(position)) {
        ("a generated column", COMPUTED, "Constrain the columns that it is computed from.")
    } else if table.conflict() == Some(Conflict::Crdt) && positions().count() > 1 {
        let detail = "Rows merge by column, so concurrent updates that each satisfy it could give a row that does not.";
        ("several columns", detail, "Give each column a constraint of its own, or use conflict = 'lww' or 'vector'.")
    } else {
        return Ok(());
    };
    Err(refusal(table, &format!("CHECK constraint \"{}\" over {what}", check.name)).with_detail(detail).with_hint(hint))
}

fn check_generated(table: &Table, position: usize, sql: &StoredSql) -> Result<()> {
    let column = &table.columns[position];
    let (what, detail) = if table.key_positions().any(|key| key == position) {
        ("in the primary key", "An update could change the key, and a new key is another row.")
    } else if column.crdt.is_some() {
        ("of a CRDT type", "A CRDT column changes only by updates that commute.")
    } else if table.is_computed(position) && column.not_null {
        ("with NOT NULL", COMPUTED)
    } else if table.is_computed(position) && zones_in(sql.text()).is_none_or(|all| all.iter().any(|it| it != "utc")) {
        ("with a time zone other than UTC", "Each replica computes the column, and their time zone rules may differ.")
    } else {
        return Ok(());
    };
    let error = refusal(table, &format!("generated column \"{}\" {what}", column.name));
    Err(error.with_detail(detail).with_hint("Use an ordinary column, and compute its value in the statement."))
}

fn check_repeatable(
    table: &Table,
    what: &str,
    (sql, to): (&StoredSql, DataType),
    session: &SessionFacts,
) -> Result<()> {
    let varies = |bound: Expr| any(&bound, &is_mutable) || needs_coordinator(&bound);
    let is_changeable = |argument: &Expr| {
        let is_built_in = matches!(argument, Expr::Literal { value: Value::Oid(oid), .. } if *oid < FIRST_USER_OID);
        matches!(argument.data_type().kind, TypeKind::Regconfig | TypeKind::Regdictionary) && !is_built_in
    };
    let parses_text = |node: &Expr| matches!(node, Expr::Call { arguments, .. } if arguments.iter().any(is_changeable));
    let cause = if !sql.meanings().routines.is_empty() {
        "a user-defined function"
    } else if varies(bind(table, sql, to, session)?) {
        "a function or cast that is not immutable"
    } else if any(&bind(table, sql, to, session)?, &parses_text) {
        "a text search configuration that may not be built in"
    } else {
        return Ok(());
    };
    Err(refusal(table, &format!("{what} with {cause}"))
        .with_detail("Replicas evaluate it without a session, and must all get the same result.")
        .with_hint("Use only immutable built-in functions, or replication = 'raft'."))
}

fn generated_columns(table: &Table) -> impl Iterator<Item = (usize, &Column, &StoredSql)> {
    table.live_columns().filter_map(|(position, column)| Some((position, column, column.generated.as_ref()?)))
}

/// Binds the rules of a table that has passed [`check_definition`].
pub fn bind_rules(catalog: &Catalog, table: &Table) -> Result<Arc<dyn RowRules>> {
    let (session, mut generated, mut checks) = (session_of(catalog, table), Vec::new(), Vec::new());
    for (position, column, sql) in generated_columns(table) {
        generated.push((position, program(vec![bind(table, sql, column.data_type, &session)?])));
    }
    for check in &table.checks {
        checks.push(program(vec![bind(table, &check.expression, BOOL, &session)?]));
    }
    let schema = catalog.schema(table.schema).map(|schema| schema.name.clone()).unwrap_or_default();
    Ok(Arc::new(BoundRules {
        table: table.clone(),
        schema,
        generated,
        checks,
        context: Context::of(Arc::new(session)),
    }))
}

struct BoundRules {
    table: Table,
    schema: String,
    generated: Vec<(usize, RowProgram)>,
    /// One for each of the table's.
    checks: Vec<RowProgram>,
    context: Context,
}

impl BoundRules {
    fn evaluate(&self, program: &RowProgram, values: &[Value]) -> Result<Value> {
        evaluate(program, values, &self.context)
    }

    /// The name of the first of the selected constraints that a row violates.
    fn violated(&self, values: &[Value], is_selected: fn(&CheckConstraint) -> bool) -> Result<Option<&str>> {
        for (check, condition) in self.table.checks.iter().zip(&self.checks) {
            if is_selected(check) && matches!(self.evaluate(condition, values)?, Value::Bool(false)) {
                return Ok(Some(&check.name));
            }
        }
        Ok(None)
    }

    fn not_computable(&self, position: usize, cause: Error) -> Error {
        if !["22", "54"].iter().any(|class| cause.state().as_str().starts_with(class)) {
            return cause;
        }
        let (table, column) = (&self.table.name, &self.table.columns[position].name);
        let message =
            format!("generated column \"{column}\" of table \"{table}\" cannot be computed: {}", cause.message());
        Error::new(cause.state(), message)
            .with_detail("A row was merged from concurrent writes, or was written without knowledge of the column.")
            .with_hint(
                "`distdb verify` lists such rows. Update the columns that it is computed from, or delete the rows.",
            )
            .with_table(&self.schema, table)
            .with_column(column)
    }

    fn violation(&self, name: &str, message: String) -> Error {
        Error::new(SqlState::CHECK_VIOLATION, message).with_table(&self.schema, &self.table.name).with_constraint(name)
    }
}

impl RowRules for BoundRules {
    fn generate(&self, values: &mut [Value]) -> Result<()> {
        for (position, program) in &self.generated {
            values[*position] = self.evaluate(program, values)?;
        }
        Ok(())
    }

    fn check_new(&self, values: &[Value]) -> Result<()> {
        let Some(name) = self.violated(values, |_| true)? else { return Ok(()) };
        let table = &self.table.name;
        let error = match self.table.checks.iter().find(|check| check.is_not_null && check.name == name) {
            Some(check) => {
                let column = &self.table.columns[usize::from(check.columns[0].0)].name;
                let message =
                    format!("null value in column \"{column}\" of relation \"{table}\" violates not-null constraint");
                Error::new(SqlState::NOT_NULL_VIOLATION, message).with_table(&self.schema, table).with_column(column)
            }
            None => {
                self.violation(name, format!("new row for relation \"{table}\" violates check constraint \"{name}\""))
            }
        };
        let shown = self.table.live_columns().map(|(position, column)| show_value(&values[position], column.data_type));
        Err(error.with_detail(format!("Failing row contains ({}).", Vec::from_iter(shown).join(", "))))
    }

    fn check_stored(&self, row: &[u8]) -> Result<()> {
        let Some(name) = self.violated(&self.table.row_values(row)?, |check| check.validated)? else { return Ok(()) };
        let message =
            format!("check constraint \"{name}\" of relation \"{}\" is violated by some row", self.table.name);
        Err(self.violation(name, message))
    }

    fn complete(&self, stored: &[u8], is_used: &dyn Fn(usize) -> bool) -> Result<Vec<u8>> {
        let mut values = self.table.row_values(stored)?;
        for (position, program) in self.generated.iter().filter(|(position, _)| self.table.is_computed(*position)) {
            values[*position] = match self.evaluate(program, &values) {
                Err(cause) if is_used(*position) => return Err(self.not_computable(*position, cause)),
                outcome => outcome.unwrap_or(Value::Null),
            };
        }
        let types = Vec::from_iter(self.table.columns.iter().map(|column| column.data_type));
        Ok(row::encode(self.table.version, &values, &types))
    }
}
