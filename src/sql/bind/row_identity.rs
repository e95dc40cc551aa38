//! The hidden column `ctid`, with which a statement tells rows apart or divides a table.
//!
//! Rows have no physical place here, so the `tid` is [computed](crate::sql::expr::functions::row_identity) from the key. It has only
//! 48 bits, and no index finds a hash. So a statement may be bound a second time with the key itself in its place: the primary key
//! if that has one column, else the stored key as text.
//!
//! - Earlier releases had only the key, and programs have stored it. So a database with their defaults uses it in every statement
//!   that has no `tid` of its own. In an equality, a literal such as `'(1,2)'` is first tried as a key, since no hash is that low.
//! - With PostgreSQL's defaults the key is used where the result is the same, as in a statement that deletes duplicates.
//!
//! A change that picks its rows by hashes fails if two of them have the same.

use super::{
    BindContext, Binder, Bound, BoundStatement,
    from::Source,
    lookup::Mode,
    row_identity_texts::Texts,
    scope::{Namespace, ScopeColumn, plain},
    window::numbered,
};
use crate::{
    base::{
        fiber,
        types::{DataType, TypeKind},
    },
    catalog::{Table, defaults::Defaults},
    error::Result,
    sql::{
        expr::{
            Comparison, Expr,
            functions::row_identity::{
                INTEGER_BOUNDS, IS_ONLY_ROW, ROW_IDENTITY, TID_OF_INTEGER, TID_OF_STORED_KEY, starts_like_tid,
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
    pub is_key: bool,
    pub texts: Texts,
    /// A `tid` is converted, or passed to a function.
    pub is_exposed: Cell<bool>,
    /// The text has a `tid` of its own: a literal, or a cast from a string.
    pub means_tid: Cell<bool>,
    /// A literal that is compared with a `tid` is meant to be a key.
    has_key_literal: Cell<bool>,
}

impl RowIdentity {
    /// Is shown the types of a conversion.
    pub fn note_conversion(&self, from: DataType, to: DataType) {
        self.note_use(&[from, to]);
        if to.kind == TypeKind::Tid && is_string(from) {
            self.means_tid.set(true);
        }
    }

    fn note_use(&self, types: &[DataType]) {
        if types.iter().any(|data_type| data_type.kind == TypeKind::Tid) {
            self.is_exposed.set(true);
        }
    }

    /// Is shown the arguments of a call. Keys serve some functions as well, where the hashes of many rows would collide.
    pub fn note_call(&self, name: &str, types: &[DataType]) {
        if !matches!(name, "unnest" | "array_length" | "cardinality") {
            self.note_use(types);
        }
    }

    pub fn note_literal(&self, written: &str, to: DataType) {
        if to.kind == TypeKind::Tid {
            let starts_so = starts_like_tid(written);
            if starts_so && !self.texts.is_possible_key(written) {
                self.means_tid.set(true);
            }
            if !starts_so || written.contains(char::is_alphabetic) {
                self.has_key_literal.set(true);
            }
        }
    }
}

/// Binds a text that names `ctid`.
pub(super) fn bind_either_way(
    context: &BindContext<'_>,
    bind: impl Fn(RowIdentity) -> (Result<BoundStatement>, RowIdentity),
) -> Result<BoundStatement> {
    let (by_tid, found) = bind(RowIdentity::default());
    let has_keys = context.catalog.database_by_id(context.database).is_none_or(|it| it.defaults == Defaults::Distdb);
    // A key such as '(12, Main St)' only begins like a `tid`.
    let is_mistaken = has_keys && by_tid.is_err() && found.has_key_literal.get();
    let means_tid = found.means_tid.get() || !has_keys && found.texts.has_possible_keys();
    if means_tid && !is_mistaken {
        return by_tid;
    }
    let texts = found.texts.for_second_binding();
    let by_key = || bind(RowIdentity { is_key: true, texts, ..RowIdentity::default() }).0;
    if has_keys {
        return by_key().or_else(|error| by_tid.map_err(|_| error));
    }
    match by_tid {
        // Reports of damaged rows name them by their keys.
        Err(error) if found.has_key_literal.get() => by_key().map_err(|_| error),
        Ok(statement) if !found.is_exposed.get() => {
            let types = |it: &BoundStatement| Some(Vec::from_iter(fields(&it.bound)?.iter().map(|it| it.data_type)));
            let shown = types(&statement);
            Ok(by_key().ok().filter(|other| shown.is_some() && types(other) == shown).unwrap_or(statement))
        }
        other => other,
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
    let is_key = binder.row_identity.is_key;
    let column = match key_column(table) {
        Some(column) if is_key => column,
        Some(column) if is_integer(&column.expression) => {
            ScopeColumn { expression: call(TID_OF_INTEGER, column.expression, TID)?, ..column }
        }
        _ => {
            let Logical::Scan { with_key, .. } = plan.below_policies_mut() else { return Ok((plan, namespace)) };
            *with_key = true;
            let (name, data_type) = if is_key { (ROW_IDENTITY, TEXT) } else { (TID_OF_STORED_KEY, TID) };
            let mut expressions = columns(plan.types());
            let position = expressions.len();
            expressions.push(call(name, expressions[position - 1].clone(), data_type)?);
            plan = plan.projected(expressions);
            plain(SourceText::ROW_IDENTITY, position, data_type, None)
        }
    };
    if let Some(own) = namespace.tables.first_mut() {
        own.hidden.push(column);
    }
    Ok((plan, namespace))
}

/// Whether it is a string, or an array of strings.
pub(super) fn is_string(data_type: DataType) -> bool {
    data_type.kind.is_collatable()
}

pub(super) fn is_integer(key: &Expr) -> bool {
    key.data_type().kind.is_integer() && !key.data_type().array
}

pub(super) fn call(name: &str, argument: Expr, data_type: DataType) -> Result<Expr> {
    Ok(Expr::Call { function: find_internal(name)?, arguments: vec![argument], data_type })
}

/// The primary key under the name `ctid`, if it has one column.
fn key_column(table: &Table) -> Option<ScopeColumn> {
    let key = table.key_positions().next().filter(|_| table.key_positions().count() == 1)?;
    let (place, (_, column)) = table.readable_columns().enumerate().find(|(_, (position, _))| *position == key)?;
    Some(plain(SourceText::ROW_IDENTITY, place, column.data_type, None))
}

/// Gives `ctid = value` bounds on an integer key, so that the row is looked up.
pub(super) fn with_key(comparison: Expr) -> Result<Expr> {
    let Expr::Compare { operator: Comparison::Equal, left, right } = &comparison else { return Ok(comparison) };
    let Expr::Call { function, arguments, .. } = &**left else { return Ok(comparison) };
    let name = function.implementation().signature.name;
    if name != TID_OF_INTEGER || !is_free_of_columns(right) || is_volatile(right) {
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

/// The `ctid` of the table that a change names first, if it may be a hash and the conditions pick rows by its value.
pub(super) fn picking_hash(namespace: &Namespace, conditions: &[Expr]) -> Option<Expr> {
    let ctid = &namespace.tables.first()?.hidden.iter().find(|it| it.name == SourceText::ROW_IDENTITY)?.expression;
    (ctid.data_type() == TID && conditions.iter().any(|condition| picks_by(condition, ctid))).then(|| ctid.clone())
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
