//! The hidden column `ctid`, with which a statement tells rows apart or divides a table.
//!
//! Rows have no physical place here, so the `tid` is [computed](crate::sql::expr::functions::row_identity) from the key. It has only
//! 48 bits, and no index finds a hash. So a statement that only compares one `ctid` with another, as one that deletes duplicates
//! does, is bound a second time with the key itself in its place: the primary key if that has one column, else the stored key as text.
//! Earlier releases also let programs keep it in a text. A statement that compares it with one is bound with the `tid` as text.

use super::{
    Binder, Bound, BoundStatement,
    from::Source,
    lookup::Mode,
    scope::{ScopeColumn, plain},
};
use crate::{
    base::types::{DataType, TypeKind},
    catalog::Table,
    error::Result,
    sql::{
        expr::{
            Comparison, Expr,
            functions::row_identity::{INTEGER_BOUNDS, ROW_IDENTITY, TID_OF_INTEGER, TID_OF_STORED_KEY},
            registry::find_internal,
        },
        parse::SourceText,
        plan::{
            Field,
            expressions::{columns, is_free_of_columns, is_volatile},
            logical::Logical,
        },
    },
};
use std::cell::Cell;

const TID: DataType = DataType::of(TypeKind::Tid);

/// How one binding of a text treats `ctid`, and what it has found.
#[derive(Default)]
pub(super) struct RowIdentity {
    /// The key stands for it.
    is_key: bool,
    /// Where that would be a string, the text of the `tid` stands for it.
    is_text: bool,
    /// A `tid` is converted, or passed to a function.
    is_exposed: Cell<bool>,
    /// A literal is meant to be a `tid`.
    has_literal: Cell<bool>,
    /// One that is compared with a `tid` is meant to be a key.
    has_key_literal: Cell<bool>,
}

impl RowIdentity {
    /// Is shown the types of a conversion or of a call's arguments.
    pub fn note_use(&self, types: &[DataType]) {
        if types.iter().any(|data_type| data_type.kind == TypeKind::Tid) {
            self.is_exposed.set(true);
        }
    }

    /// The same for a function. Keys serve some as well, where the hashes of many rows would collide.
    pub fn note_call(&self, name: &str, types: &[DataType]) {
        if !matches!(name, "unnest" | "array_length" | "cardinality") {
            self.note_use(types);
        }
    }

    pub fn note_literal(&self, written: &str, to: DataType) {
        if to.kind == TypeKind::Tid {
            let start = written.trim_start_matches(|it: char| it.is_whitespace() || matches!(it, '{' | '"'));
            let found = if start.starts_with('(') { &self.has_literal } else { &self.has_key_literal };
            found.set(true);
        }
    }
}

/// Binds a text that names `ctid`. Programs for earlier releases compare it with keys, which binds only the second way.
pub(super) fn bind_either_way(
    bind: impl Fn(RowIdentity) -> (Result<BoundStatement>, RowIdentity),
) -> Result<BoundStatement> {
    let by_key = |is_text: bool| bind(RowIdentity { is_key: true, is_text, ..RowIdentity::default() }).0;
    match bind(RowIdentity::default()) {
        (Err(error), found) if found.has_literal.get() => Err(error),
        (Err(error), found) => by_key(!found.has_key_literal.get()).map_err(|_| error),
        (Ok(statement), found) if found.is_exposed.get() => Ok(statement),
        (Ok(statement), _) => {
            let types = |it: &BoundStatement| Some(Vec::from_iter(fields(&it.bound)?.iter().map(|it| it.data_type)));
            let shown = types(&statement);
            Ok(by_key(false).ok().filter(|other| shown.is_some() && types(other) == shown).unwrap_or(statement))
        }
    }
}

/// The output of a query or a change.
fn fields(bound: &Bound) -> Option<&[Field]> {
    match bound {
        Bound::Query(query) | Bound::CopyQuery(query, _) => Some(&query.fields),
        Bound::Insert { returning, .. }
        | Bound::Update { returning, .. }
        | Bound::Delete { returning, .. }
        | Bound::ChangeFound { returning, .. } => Some(returning.as_ref().map_or(&[], |it| it.fields.as_slice())),
        Bound::Write(write) => Some(&write.fields),
        Bound::Explain { statement, .. } => fields(statement),
        Bound::Define(_) | Bound::Utility(_) => None,
    }
}

/// Adds `ctid` to the scan of a table, if the text names it. Stored SQL cannot, since its meaning follows the primary key.
pub(super) fn with_row_identity(
    binder: &Binder<'_>,
    (mut plan, mut namespace): Source,
    table: &Table,
) -> Result<Source> {
    let is_wanted = binder.source.names_row_identity() && matches!(binder.lookup.mode, Mode::Searching);
    if !is_wanted || table.is_multi() {
        return Ok((plan, namespace));
    }
    let (key, has_tids) = (key_column(table), binder.context.statistics.require_recent_sql().is_ok());
    let is_written = key.as_ref().is_none_or(|key| is_string(key.expression.data_type()));
    let is_text = has_tids && binder.row_identity.is_text && is_written;
    let is_key = !has_tids || binder.row_identity.is_key && !is_text;
    let column = match key {
        Some(column) if is_key => column,
        Some(column) if is_integer(&column.expression) => {
            ScopeColumn { expression: call(TID_OF_INTEGER, column.expression, TID)?, ..column }
        }
        _ => {
            let Logical::Scan { with_key, .. } = plan.below_policies_mut() else { return Ok((plan, namespace)) };
            *with_key = true;
            let (name, data_type) =
                if is_key { (ROW_IDENTITY, DataType::of(TypeKind::Text)) } else { (TID_OF_STORED_KEY, TID) };
            let mut expressions = columns(plan.types());
            let position = expressions.len();
            let mut identity = call(name, expressions[position - 1].clone(), data_type)?;
            if is_text {
                identity =
                    Expr::Cast { operand: Box::new(identity), to: DataType::of(TypeKind::Text), explicit: false };
            }
            let data_type = identity.data_type();
            expressions.push(identity);
            plan = plan.projected(expressions);
            plain(SourceText::ROW_IDENTITY, position, data_type, None)
        }
    };
    if let Some(own) = namespace.tables.first_mut() {
        own.hidden.push(column);
    }
    Ok((plan, namespace))
}

fn is_string(key: DataType) -> bool {
    !key.array && (key.kind.is_collatable() || key.kind.is_citext())
}

fn is_integer(key: &Expr) -> bool {
    key.data_type().kind.is_integer() && !key.data_type().array
}

fn call(name: &str, argument: Expr, data_type: DataType) -> Result<Expr> {
    Ok(Expr::Call { function: find_internal(name)?, arguments: vec![argument], data_type })
}

/// The primary key under the name `ctid`, if it has one column.
fn key_column(table: &Table) -> Option<ScopeColumn> {
    let key = table.key_positions().next().filter(|_| table.key_positions().count() == 1)?;
    let (place, (_, column)) = table.readable_columns().enumerate().find(|(_, (position, _))| *position == key)?;
    Some(plain(SourceText::ROW_IDENTITY, place, column.data_type, None))
}

/// Adds to `ctid = value` the bounds that follow for an integer key, so that the row is looked up.
pub(super) fn with_key_bounds(comparison: Expr) -> Result<Expr> {
    let Expr::Compare { operator: Comparison::Equal, left, right } = &comparison else { return Ok(comparison) };
    let Expr::Call { function, arguments, data_type: TID } = &**left else { return Ok(comparison) };
    if *function != find_internal(TID_OF_INTEGER)? || !is_free_of_columns(right) || is_volatile(right) {
        return Ok(comparison);
    }
    let mut parts = Vec::new();
    for (name, operator) in INTEGER_BOUNDS.into_iter().zip([Comparison::GreaterOrEqual, Comparison::LessOrEqual]) {
        let bound = call(name, (**right).clone(), arguments[0].data_type())?;
        parts.push(Expr::Compare { operator, left: Box::new(arguments[0].clone()), right: Box::new(bound) });
    }
    parts.push(comparison);
    Ok(Expr::And(parts))
}
