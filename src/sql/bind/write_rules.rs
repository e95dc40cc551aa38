//! Binds what the write pipeline needs of a table: its stored SQL, and queries for the rows with given keys.

use super::{
    BindContext, Binder, outdated_indexes,
    planning::{WithCatalog, plan_lookup, plan_query},
    stored::Row,
};
use crate::{
    base::{
        types::{DataType, DeclaredType, TypeKind},
        value::Value,
    },
    catalog::{Column, Index, Table},
    error::{Error, Result},
    sql::{
        actor::Need,
        expr::{Comparison, Expr, functions::sequences::identity_value},
        optimize::{self, listed_keys::ListedKeys},
        parse::SourceText,
        plan::{
            JoinKind, Node,
            expressions::{BOOL, any, column, columns_of, conjuncts, move_columns, walk},
            logical::{Logical, with_plan_stack},
            recheck::Recheck,
            write::{RowProgram, TableRules},
        },
    },
};
use sqlparser::tokenizer::Span;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The rules of a table that the statement does not name, such as the child of a foreign key.
pub fn table_rules(table: &Arc<Table>, context: &BindContext<'_>) -> Result<TableRules> {
    Binder::new(context, &SourceText::new("")).rules_of(table, false)
}

/// The defaults of the columns at some stored positions.
pub fn column_defaults(table: &Table, positions: &[usize], context: &BindContext<'_>) -> Result<RowProgram> {
    let source = SourceText::new("");
    let mut binder = Binder::new(context, &source);
    let defaults = positions.iter().map(|&position| binder.column_default(&table.columns[position]));
    Ok(program(defaults.collect::<Result<_>>()?))
}

/// The condition of one CHECK constraint.
pub fn check_condition(table: &Table, oid: u32, context: &BindContext<'_>) -> Result<(String, RowProgram)> {
    let check = table.checks.iter().find(|check| check.oid == oid);
    let check = check.ok_or_else(|| Error::internal("a missing CHECK constraint is validated"))?;
    let condition = super::stored::bind_stored(&check.expression, Row::Table(table), Some(BOOL), context)?;
    Ok((check.name.clone(), program(vec![condition])))
}

/// The value of a generated column, without the checks of its domain.
pub fn generated_value(table: &Table, column: &Column, context: &BindContext<'_>) -> Result<RowProgram> {
    let sql = column.generated.as_ref().ok_or_else(|| Error::internal("a column is not generated"))?;
    Ok(program(vec![super::stored::bind_stored(sql, Row::Table(table), Some(column.data_type), context)?]))
}

/// A query for `columns` and the key of the rows that have one of `keys` at `positions`. Where keys have several columns,
/// it may also find rows that mix the values of different keys. NULL matches NULL. The columns are compared in `types`.
pub fn rows_with_keys(
    table: &Arc<Table>,
    columns: &[usize],
    (positions, types): (&[usize], &[DataType]),
    keys: &[Vec<Value>],
    context: &BindContext<'_>,
) -> Node {
    let (mut filter, mut operands) = (Vec::with_capacity(positions.len()), Vec::new());
    for (place, &position) in positions.iter().enumerate() {
        let (stored, data_type) = (table.columns[position].data_type, types[place]);
        let operand = || {
            let operand = Box::new(column(columns.partition_point(|other| *other < position), stored));
            if stored == data_type { operand } else { Box::new(Expr::Cast { operand, to: data_type, explicit: false }) }
        };
        operands.extend((keys.len() > 1).then(|| *operand()));
        let mut values: Vec<&Value> = keys.iter().map(|key| &key[place]).filter(|value| !value.is_null()).collect();
        let has_null = values.len() < keys.len();
        values.sort_by(|left, right| left.compare(right));
        values.dedup_by(|left, right| left.compare(right).is_eq());
        let mut list: Vec<Expr> =
            values.into_iter().map(|value| Expr::Literal { value: value.clone(), data_type }).collect();
        let is_null = Expr::IsNull { operand: operand(), negated: false };
        let is_listed = match list.len() {
            0 => None,
            1 => list.pop().map(|only| Expr::Compare {
                operator: Comparison::Equal,
                left: operand(),
                right: Box::new(only),
            }),
            _ => Some(Expr::InList { operand: operand(), list, negated: false }),
        };
        filter.push(match is_listed {
            None => is_null,
            Some(is_listed) if has_null => Expr::Or(vec![is_listed, is_null]),
            Some(is_listed) => is_listed,
        });
    }
    let listed = ListedKeys { table, columns, operands: &operands, keys, lists: &filter };
    if let Some(plan) = listed.plan(&WithCatalog::for_lookup(context)) {
        return plan;
    }
    plan_lookup(Logical::Scan { table: table.clone(), columns: columns.to_vec(), filter, with_key: true }, context)
}

/// A query for the keys of the rows whose entries in a partial index, or one on expressions, have these values.
pub fn rows_with_entry(table: &Arc<Table>, index: &Index, values: &[Value], context: &BindContext<'_>) -> Result<Node> {
    let mut stored = super::new_values::index_sql(table, index, context)?;
    let mut filter = index.predicate.as_ref().and_then(|_| stored.pop()).map(conjuncts).unwrap_or_default();
    for (part, value) in index.columns.iter().zip(values) {
        let key = match part.expression() {
            Some(place) => stored[place].clone(),
            None => column(usize::from(part.column.0), table.key_type(index, part)),
        };
        let right = Box::new(Expr::Literal { value: value.clone(), data_type: key.data_type() });
        filter.push(Expr::Compare { operator: Comparison::Equal, left: Box::new(key), right });
    }
    let read = Vec::from_iter(filter.iter().flat_map(columns_of).collect::<BTreeSet<usize>>());
    filter.iter_mut().for_each(|part| move_columns(part, &|position| read.partition_point(|other| *other < position)));
    let key = column(read.len(), DataType::of(TypeKind::Bytea));
    let scan = Logical::Scan { table: table.clone(), columns: read, filter: Vec::new(), with_key: true };
    Ok(plan_lookup(scan.filtered(filter).projected(vec![key]), context))
}

/// A query for the values of a foreign key in those rows of the child that may have no parent. It may find more: all rows, if a join
/// would not compare the columns as the parent's key does. Rows of only NULLs are left out.
pub fn possible_orphans(
    (child, child_positions): (&Arc<Table>, &[usize]),
    (parent, parent_positions): (&Arc<Table>, &[usize]),
    context: &BindContext<'_>,
) -> Node {
    let (children, values) = scan_of(child, child_positions, 0);
    let is_given = |value: &Expr| Expr::IsNull { operand: Box::new(value.clone()), negated: true };
    let is_checked = match &values[..] {
        [only] => is_given(only),
        several => Expr::Or(several.iter().map(is_given).collect()),
    };
    let mut rows = Logical::Filter { input: Box::new(children), predicate: vec![is_checked] };
    let (parents, keys) = scan_of(parent, parent_positions, BTreeSet::from_iter(child_positions).len());
    if let Some(condition) = values.iter().zip(keys).map(|(value, key)| key_equality(value.clone(), key)).collect() {
        rows = Logical::Join { left: Box::new(rows), right: Box::new(parents), kind: JoinKind::Anti, condition };
    }
    plan_query(rows.projected(values), context)
}

/// A scan of the columns at some stored positions, and these columns in a row in which `before` others precede the scan's.
fn scan_of(table: &Arc<Table>, positions: &[usize], before: usize) -> (Logical, Vec<Expr>) {
    let columns = Vec::from_iter(BTreeSet::from_iter(positions.iter().copied()));
    let place = |position: usize| before + columns.partition_point(|other| *other < position);
    let values = positions.iter().map(|&position| column(place(position), table.columns[position].data_type)).collect();
    (Logical::Scan { table: table.clone(), columns, filter: Vec::new(), with_key: false }, values)
}

/// `value = key`, if that holds only where both give the same key.
fn key_equality(value: Expr, key: Expr) -> Option<Expr> {
    use TypeKind as K;
    let (from, to) = (value.data_type(), key.data_type());
    let is_plain = |data_type: DataType| !data_type.array && data_type.collation().is_none();
    let common = match (from.kind, to.kind) {
        _ if !is_plain(from) || !is_plain(to) => return None,
        (K::Int2 | K::Int4 | K::Int8, K::Int2 | K::Int4 | K::Int8) => from.kind.max(to.kind),
        (K::Text | K::Varchar, K::Text | K::Varchar) => to.kind,
        (K::Numeric | K::Bpchar | K::Bytea | K::Date | K::Timestamp | K::Timestamptz | K::Uuid, _)
            if from.kind == to.kind =>
        {
            to.kind
        }
        _ => return None,
    };
    let compared = |operand: Expr| match operand.data_type().kind == common {
        true => Box::new(operand),
        false => Box::new(Expr::Cast { operand: Box::new(operand), to: DataType::of(common), explicit: false }),
    };
    Some(Expr::Compare { operator: Comparison::Equal, left: compared(value), right: compared(key) })
}

/// Expressions without correlated subqueries as a program.
pub(super) fn program(expressions: Vec<Expr>) -> RowProgram {
    let mut expressions: Vec<Expr> = expressions.into_iter().map(optimize::folded).collect();
    let mut read = BTreeMap::new();
    for expression in &expressions {
        walk(expression, &mut |part| {
            if let Expr::Column { position, data_type } = part {
                read.insert(*position, *data_type);
            }
        });
    }
    let inputs: Vec<_> = read.into_iter().collect();
    for expression in &mut expressions {
        move_columns(expression, &|position| inputs.partition_point(|(other, _)| *other < position));
    }
    RowProgram { inputs, expressions, query: None, routines: Vec::new() }
}

/// Whether evaluating an expression may run statements or take locks. Sequences and `set_config` do neither.
pub fn may_run_statements(expr: &Expr) -> bool {
    any(expr, &|part| match part {
        Expr::Call { function, .. } => {
            function.runs_on_coordinator()
                && !function.changes_settings()
                && !function.entry().is_some_and(|entry| is_of_sequence(entry.signature.name))
        }
        _ => false,
    })
}

fn is_of_sequence(function: &str) -> bool {
    matches!(function, "nextval" | "identity_value")
}

fn declared(column: &Column) -> DeclaredType {
    DeclaredType { data_type: column.data_type, domain: column.domain }
}

/// Binds stored SQL as a program with its own privileges, so that a statement needs only those of the programs that it evaluates.
/// `None` if there are no expressions.
fn stored_program(context: &BindContext<'_>, bind: impl FnOnce() -> Result<Vec<Expr>>) -> Result<Option<RowProgram>> {
    let (expressions, needs) = context.state.with_needs(bind)?;
    // A stored expression has no subquery, and so needs nothing else.
    let routines = needs.iter().filter_map(|need| match need {
        Need::Routine { oid, .. } | Need::BuiltIn(oid) => Some(*oid),
        _ => None,
    });
    Ok((!expressions.is_empty()).then(|| RowProgram { routines: routines.collect(), ..program(expressions) }))
}

impl Binder<'_> {
    /// What a column gets where a statement gives no value. NULL for a generated column, which the pipeline computes.
    pub(super) fn column_default(&mut self, column: &Column) -> Result<Expr> {
        if let Some(identity) = column.identity {
            return self.assign(identity_value(identity.sequence)?, &column.name, column.data_type, Span::empty());
        }
        if let (None, None, Some(domain)) = (&column.default, &column.generated, column.domain)
            && let Some(default) = self.domain_default(domain)?
        {
            return self.assign(default, &column.name, column.data_type, Span::empty());
        }
        self.default_of(column)
    }

    /// The default of a column in its type; NULL if it has none.
    pub(super) fn default_of(&mut self, column: &Column) -> Result<Expr> {
        match &column.default {
            Some(stored) => self.stored_expression(stored, Row::None, Some(column.data_type)),
            None => Ok(Expr::Literal { value: Value::Null, data_type: column.data_type }),
        }
    }

    /// Whether a column's values must be checked against a domain.
    pub(super) fn has_domain(&self, column: &Column) -> bool {
        self.context.catalog.has_domain(declared(column))
    }

    /// Whether any write of a row needs the pipeline.
    pub(super) fn has_rules(&self, table: &Table) -> bool {
        table.needs_pipeline() || table.live_columns().any(|(_, column)| self.has_domain(column))
    }

    pub(super) fn rules_of(&mut self, table: &Arc<Table>, is_view: bool) -> Result<TableRules> {
        let context = self.context;
        let computed =
            || table.live_columns().filter_map(|(position, it)| Some((position, it, it.generated.as_ref()?)));
        let generated = stored_program(context, || {
            let values = computed().map(|(_, stored, sql)| {
                let value = self.stored_expression(sql, Row::Table(table), Some(stored.data_type))?;
                self.enforce_domains(value, declared(stored))
            });
            values.collect()
        })?;
        let domains = stored_program(context, || {
            let checked =
                Vec::from_iter(table.live_columns().filter(|(_, it)| it.generated.is_none() && self.has_domain(it)));
            checked.into_iter().map(|(at, it)| self.enforce_domains(column(at, it.data_type), declared(it))).collect()
        })?;
        let mut sorted = Vec::from_iter(&table.checks);
        sorted.sort_by_key(|check| &check.name);
        let checks = stored_program(context, || {
            sorted
                .iter()
                .map(|check| self.stored_expression(&check.expression, Row::Table(table), Some(BOOL)))
                .collect()
        })?;
        let mut triggers = Vec::with_capacity(table.triggers.len());
        for trigger in &table.triggers {
            let condition = stored_program(context, || {
                trigger
                    .condition
                    .iter()
                    .map(|sql| self.stored_expression(sql, Row::OldNew(table), Some(BOOL)))
                    .collect()
            })?;
            triggers.push((trigger.clone(), condition));
        }
        triggers.sort_by(|left, right| left.0.name.cmp(&right.0.name));
        Ok(TableRules {
            table: table.clone(),
            schema: self.context.catalog.schema(table.schema).map(|schema| schema.name.clone()).unwrap_or_default(),
            is_view,
            live: table.live_columns().map(|(position, _)| position).collect(),
            domains,
            generated: generated.map(|values| (computed().map(|(position, ..)| position).collect(), values)),
            checks: checks.map(|conditions| (sorted.iter().map(|check| check.name.clone()).collect(), conditions)),
            index_values: stored_program(context, || super::new_values::written_index_values(table, context))?,
            outdated: table
                .indexes
                .iter()
                .filter_map(|it| Some((it.id, outdated_indexes::reason(context.catalog, table, it)?)))
                .collect(),
            triggers,
        })
    }
}

/// The input of a change for newer versions of some of its rows.
pub fn rechecked_rows(recheck: &Recheck, rows: Vec<Vec<Value>>, context: &BindContext<'_>) -> Node {
    with_plan_stack(|| plan_query(recheck.with_rows(rows), context))
}
