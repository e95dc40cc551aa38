//! Comparisons of `ctid` with a string.
//!
//! A program may have kept either a key or a `tid` in the string. The wrong kind would match no row, and `NOT IN` would then take every
//! row. So the string is checked when the statement runs. Only the binding with `tid`s can tell `ctid` by its type, and it notes
//! the comparisons for the binding with keys.

use super::{
    Binder, Query,
    row_identity::{call, is_string},
};
use crate::{
    base::types::{DataType, TypeKind},
    error::Result,
    sql::{
        expr::{
            Expr,
            functions::row_identity::{KEY_TEXT, starts_like_tid},
            operator,
            resolve::is_unknown,
        },
        plan::expressions::column,
    },
};
use sqlparser::tokenizer::Span;
use std::collections::BTreeMap;

/// The comparisons of one binding.
#[derive(Default)]
pub(super) struct Texts {
    /// How many were bound at each place. Rows have one for each field.
    counts: BTreeMap<Span, usize>,
    /// The side that has the string, by place and number.
    sides: BTreeMap<(Span, usize), usize>,
}

impl Texts {
    pub fn for_second_binding(self) -> Texts {
        Texts { counts: BTreeMap::new(), sides: self.sides }
    }
}

/// The sides of a comparison, with a check of a string that `ctid` meets.
pub(super) fn checked_sides(binder: &mut Binder<'_>, sides: [Expr; 2], span: Span) -> Result<[Expr; 2]> {
    checked(binder, sides, false, span)
}

/// The same for a value and the array of ANY or ALL.
pub(super) fn checked_elements(binder: &mut Binder<'_>, sides: [Expr; 2], span: Span) -> Result<[Expr; 2]> {
    checked(binder, sides, true, span)
}

fn checked(binder: &mut Binder<'_>, mut sides: [Expr; 2], has_array: bool, span: Span) -> Result<[Expr; 2]> {
    if !binder.source.names_row_identity() {
        return Ok(sides);
    }
    let identity = &mut binder.row_identity;
    let place = (span, *identity.texts.counts.entry(span).and_modify(|count| *count += 1).or_default());
    if identity.is_key {
        if let Some(&side) = identity.texts.sides.get(&place) {
            let other = sides[1 - side].data_type();
            let key = DataType { array: if has_array { side == 1 } else { other.array }, ..other };
            sides[side] = as_key(binder, sides[side].clone(), key, span)?;
        }
        return Ok(sides);
    }
    let Some(side) = (0..2).find(|side| is_ctid(&sides[1 - side]) && !is_ctid(&sides[*side])) else { return Ok(sides) };
    let (from, is_written) = (sides[side].data_type(), is_string(sides[1 - side].data_type()));
    if let Expr::Literal { value, .. } = &sides[side] {
        if value.as_text().is_some_and(starts_like_tid) {
            identity.means_tid.set(true);
        }
        if is_unknown(from) || is_written {
            return Ok(sides);
        }
    }
    if is_string(from) || is_unknown(from) {
        identity.texts.sides.insert(place, side);
    }
    if is_string(from) {
        identity.is_exposed.set(true);
        let tid = cast(sides[side].clone(), TypeKind::Tid);
        sides[side] = if is_written { cast(tid, TypeKind::Text) } else { tid };
    }
    Ok(sides)
}

/// The same for a value and the only column of a subquery.
pub(super) fn checked_query(
    binder: &mut Binder<'_>,
    value: Expr,
    mut query: Query,
    span: Span,
) -> Result<(Expr, Query)> {
    let ([field], true) = (&mut query.fields[..], binder.source.names_row_identity()) else {
        return Ok((value, query));
    };
    let [value, output] = checked_sides(binder, [value, column(0, field.data_type)], span)?;
    if !matches!(output, Expr::Column { .. }) {
        field.data_type = output.data_type();
        query.plan = query.plan.projected(vec![output]);
    }
    Ok((value, query))
}

/// Whether it is a `tid`, or one that is cast to a string.
fn is_ctid(side: &Expr) -> bool {
    match side {
        Expr::Cast { operand, to, .. } if is_string(*to) => operand.data_type().kind == TypeKind::Tid,
        other => other.data_type().kind == TypeKind::Tid,
    }
}

fn cast(value: Expr, kind: TypeKind) -> Expr {
    let to = DataType { array: value.data_type().array, ..DataType::of(kind) };
    Expr::Cast { operand: Box::new(value), to, explicit: true }
}

/// A value that stands for a key or an array of keys, and must not have the text of a `tid`.
fn as_key(binder: &mut Binder<'_>, mut value: Expr, key: DataType, span: Span) -> Result<Expr> {
    if !is_string(key) {
        return Ok(value);
    }
    if is_unknown(value.data_type()) {
        let common = operator::comparison("=", key.element(), value.data_type())?;
        value = binder.implicit(value, DataType { array: key.array, ..common }, span)?;
    }
    let data_type = value.data_type();
    call(KEY_TEXT, value, data_type)
}
