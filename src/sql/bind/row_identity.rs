//! The hidden column `ctid`, with which a statement tells rows apart or divides a table.
//!
//! Rows have no physical place here, so the `tid` is [computed](crate::sql::expr::functions::row_identity) from the key. It has only
//! 48 bits, and no index finds a hash. So a statement that only compares one `ctid` with another, as one that deletes duplicates
//! does, is bound a second time with the key itself in its place: the primary key if that has one column, else the stored key as text.
//! Earlier releases also let programs keep it in a text. A statement that compares it with one is bound with the `tid` as text.
//! A change that picks its rows by hashes fails if two of them have the same.

use super::{
    Binder, Bound, BoundStatement,
    from::Source,
    lookup::Mode,
    scope::{Namespace, ScopeColumn, plain},
    window::numbered,
};
use crate::{
    base::{
        fiber,
        types::{DataType, TypeKind},
    },
    catalog::Table,
    error::Result,
    sql::{
        expr::{
            Comparison, Expr,
            functions::row_identity::{
                INTEGER_BOUNDS, IS_ONLY_ROW, ROW_IDENTITY, TID_BESIDE_KEY, TID_OF_INTEGER, TID_OF_STORED_KEY,
            },
            registry::find_internal,
        },
        parse::SourceText,
        plan::{
            Field, SortKey,
            expressions::{BOOL, any, column, columns, is_free_of_columns, is_volatile},
            logical::Logical,
            window::WindowFunction,
        },
    },
};
use std::cell::Cell;

const TID: DataType = DataType::of(TypeKind::Tid);
const TEXT: DataType = DataType::of(TypeKind::Text);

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
    /// A `tid` is compared with a string.
    meets_string: Cell<bool>,
}

impl RowIdentity {
    pub fn as_key(is_text: bool) -> RowIdentity {
        RowIdentity { is_key: true, is_text, ..RowIdentity::default() }
    }

    /// Is shown the types of the sides of a comparison.
    pub fn note_comparison(&self, types: [DataType; 2]) {
        if types.contains(&TID) && types.into_iter().any(is_string) {
            self.meets_string.set(true);
        }
    }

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
    let by_key = |is_text: bool| bind(RowIdentity::as_key(is_text)).0;
    match bind(RowIdentity::default()) {
        (Err(error), found) if found.has_literal.get() => Err(error),
        (Err(error), found) => by_key(found.meets_string.get() && !found.has_key_literal.get()).map_err(|_| error),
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
        key => {
            let Logical::Scan { with_key, .. } = plan.below_policies_mut() else { return Ok((plan, namespace)) };
            *with_key = true;
            let (name, data_type) = if is_key { (ROW_IDENTITY, TEXT) } else { (TID_OF_STORED_KEY, TID) };
            let mut expressions = columns(plan.types());
            let position = expressions.len();
            let mut identity = call(name, expressions[position - 1].clone(), data_type)?;
            if is_text {
                identity = as_text(identity);
            }
            let data_type = identity.data_type();
            expressions.push(identity);
            plan = plan.projected(expressions);
            let mut column = plain(SourceText::ROW_IDENTITY, position, data_type, None);
            if let Some(key) = key.filter(|_| is_text) {
                let arguments = vec![column.expression, as_text(key.expression)];
                column.expression = Expr::Call { function: find_internal(TID_BESIDE_KEY)?, arguments, data_type };
            }
            column
        }
    };
    if let Some(own) = namespace.tables.first_mut() {
        own.hidden.push(column);
    }
    Ok((plan, namespace))
}

fn as_text(value: Expr) -> Expr {
    Expr::Cast { operand: Box::new(value), to: TEXT, explicit: false }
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

/// Brings the key into `ctid = value`. An integer key gets bounds, so that the row is looked up. A string may also be the key itself.
pub(super) fn with_key(comparison: Expr) -> Result<Expr> {
    let Expr::Compare { operator: Comparison::Equal, left, right } = &comparison else { return Ok(comparison) };
    let Expr::Call { function, arguments, .. } = &**left else { return Ok(comparison) };
    let name = function.implementation().signature.name;
    if ![TID_OF_INTEGER, TID_BESIDE_KEY].contains(&name) || !is_free_of_columns(right) || is_volatile(right) {
        return Ok(comparison);
    }
    if name == TID_BESIDE_KEY {
        let (left, right) = (Box::new(arguments[1].clone()), right.clone());
        return Ok(Expr::Or(vec![comparison, Expr::Compare { operator: Comparison::Equal, left, right }]));
    }
    let mut parts = Vec::new();
    for (name, operator) in INTEGER_BOUNDS.into_iter().zip([Comparison::GreaterOrEqual, Comparison::LessOrEqual]) {
        let bound = call(name, (**right).clone(), arguments[0].data_type())?;
        parts.push(Expr::Compare { operator, left: Box::new(arguments[0].clone()), right: Box::new(bound) });
    }
    parts.push(comparison);
    Ok(Expr::And(parts))
}

/// The `ctid` of the table that a change names first, if it may be a hash and the conditions pick rows by its value.
pub(super) fn picking_hash(binder: &Binder<'_>, namespace: &Namespace, conditions: &[Expr]) -> Option<Expr> {
    let ctid = &namespace.tables.first()?.hidden.iter().find(|it| it.name == SourceText::ROW_IDENTITY)?.expression;
    let is_hash = ctid.data_type() == TID || binder.row_identity.is_text && ctid.data_type() == TEXT;
    (is_hash && conditions.iter().any(|condition| picks_by(condition, ctid))).then(|| ctid.clone())
}

/// Ranges and exclusions are not meant to name rows, and in a large table they take in some that share a hash.
fn picks_by(condition: &Expr, ctid: &Expr) -> bool {
    match condition {
        Expr::And(parts) | Expr::Or(parts) => parts.iter().any(|part| fiber::recurse(|| picks_by(part, ctid))),
        Expr::Not(_) | Expr::IsNull { .. } | Expr::InList { negated: true, .. } => false,
        Expr::Compare { operator, .. } if !matches!(operator, Comparison::Equal | Comparison::NotDistinctFrom) => false,
        other => any(other, &|part| part.is_same(ctid)),
    }
}

/// The same rows of a change of `table`, with a check that fails if two different ones have the same `ctid`.
pub(super) fn without_collisions(rows: Logical, table: &Table, ctid: Expr) -> Result<Logical> {
    let own = columns(rows.types());
    let by = |expression: Expr| SortKey { expression, descending: false, nulls_first: false };
    let (hash, key) = (by(column(own.len(), ctid.data_type())), by(own[table.readable_columns().count()].clone()));
    let input = Box::new(rows.projected(own.iter().cloned().chain([ctid]).collect()));
    let sorted = Logical::Sort { input, keys: vec![hash.clone(), key.clone()] };
    let (ranked, rank) = numbered(sorted, WindowFunction::DenseRank, vec![hash], vec![key]);
    Ok(ranked.filtered(vec![call(IS_ONLY_ROW, rank, BOOL)?]).projected(own))
}
