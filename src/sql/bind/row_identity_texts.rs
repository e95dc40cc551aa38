//! Comparisons of `ctid` with a string.
//!
//! A program may have kept either a key or a `tid` in the string. The wrong kind would match no row, and `NOT IN` would then take every
//! row. So the string is checked when the statement runs. Only the binding with `tid`s can tell `ctid` by its type, and it notes
//! the comparisons for the binding with keys.

use super::{
    Binder, Query,
    row_identity::{call, is_integer, is_string},
};
use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    error::Result,
    sql::{
        expr::{
            Comparison, Expr,
            functions::row_identity::{KEY_TEXT, UNHASHED_KEY_TEXT, has_hashed_block, starts_like_tid},
            operator,
            resolve::is_unknown,
        },
        plan::expressions::column,
    },
};
use sqlparser::tokenizer::Span;
use std::collections::{BTreeMap, BTreeSet};

/// The comparisons of one binding.
#[derive(Default)]
pub(super) struct Texts {
    /// How many were bound at each place. Rows have one for each field.
    counts: BTreeMap<Span, usize>,
    /// The side that has the string, by place and number.
    sides: BTreeMap<(Span, usize), usize>,
    /// The same for the literals that look like a `tid` and may be a key.
    literal_sides: BTreeMap<(Span, usize), usize>,
    /// The texts of those.
    possible_keys: BTreeSet<String>,
}

impl Texts {
    pub fn for_second_binding(self) -> Texts {
        Texts { counts: BTreeMap::new(), ..self }
    }

    pub fn is_possible_key(&self, written: &str) -> bool {
        self.possible_keys.contains(written)
    }

    pub fn has_possible_keys(&self) -> bool {
        !self.possible_keys.is_empty()
    }
}

/// The sides of a comparison, with a check of a string that `ctid` meets.
pub(super) fn checked_sides(
    binder: &mut Binder<'_>,
    comparison: Comparison,
    sides: [Expr; 2],
    span: Span,
) -> Result<[Expr; 2]> {
    checked(binder, comparison, sides, false, span)
}

/// The same for a value and the array of ANY or ALL.
pub(super) fn checked_elements(
    binder: &mut Binder<'_>,
    comparison: Comparison,
    sides: [Expr; 2],
    span: Span,
) -> Result<[Expr; 2]> {
    checked(binder, comparison, sides, true, span)
}

fn checked(
    binder: &mut Binder<'_>,
    comparison: Comparison,
    mut sides: [Expr; 2],
    has_array: bool,
    span: Span,
) -> Result<[Expr; 2]> {
    if !binder.source.names_row_identity() {
        return Ok(sides);
    }
    let identity = &mut binder.row_identity;
    let place = (span, *identity.texts.counts.entry(span).and_modify(|count| *count += 1).or_default());
    let is_equality = matches!(
        comparison,
        Comparison::Equal | Comparison::NotEqual | Comparison::DistinctFrom | Comparison::NotDistinctFrom
    );
    if identity.is_key {
        if identity.texts.literal_sides.get(&place).is_some_and(|side| may_be_position(&sides[1 - side])) {
            // The binding with `tid`s is used instead.
            return Err(binder.error(SqlState::DATATYPE_MISMATCH, "cannot compare this key with a tid", span));
        }
        if let Some(&side) = identity.texts.sides.get(&place) {
            let other = sides[1 - side].data_type();
            let key = DataType { array: if has_array { side == 1 } else { other.array }, ..other };
            let check = if is_equality && !may_be_position(&sides[1 - side]) { UNHASHED_KEY_TEXT } else { KEY_TEXT };
            sides[side] = as_key(binder, sides[side].clone(), key, check, span)?;
        }
        return Ok(sides);
    }
    let Some(side) = (0..2).find(|side| is_ctid(&sides[1 - side]) && !is_ctid(&sides[*side])) else { return Ok(sides) };
    let (from, is_written) = (sides[side].data_type(), is_string(sides[1 - side].data_type()));
    if let Expr::Literal { value, .. } = &sides[side] {
        match value.as_text().filter(|text| starts_like_tid(text)) {
            Some(text) if is_equality && !has_hashed_block(text) => {
                identity.texts.literal_sides.insert(place, side);
                identity.texts.possible_keys.insert(text.to_owned());
            }
            Some(_) => identity.means_tid.set(true),
            None => {}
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
    comparison: Comparison,
    value: Expr,
    mut query: Query,
    span: Span,
) -> Result<(Expr, Query)> {
    let ([field], true) = (&mut query.fields[..], binder.source.names_row_identity()) else {
        return Ok((value, query));
    };
    let [value, output] = checked_sides(binder, comparison, [value, column(0, field.data_type)], span)?;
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

/// Whether a side that is bound with keys can stand for a `tid` that is no hash: it is an integer key or a stored `tid`.
fn may_be_position(side: &Expr) -> bool {
    let value = match side {
        Expr::Cast { operand, to, .. } if is_string(*to) => &**operand,
        other => other,
    };
    is_integer(value) || value.data_type().kind == TypeKind::Tid
}

fn cast(value: Expr, kind: TypeKind) -> Expr {
    let to = DataType { array: value.data_type().array, ..DataType::of(kind) };
    Expr::Cast { operand: Box::new(value), to, explicit: true }
}

/// A value that stands for a key or an array of keys, and must not have the text of a `tid`.
fn as_key(binder: &mut Binder<'_>, mut value: Expr, key: DataType, check: &str, span: Span) -> Result<Expr> {
    if !is_string(key) {
        return Ok(value);
    }
    if is_unknown(value.data_type()) {
        let common = operator::comparison("=", key.element(), value.data_type())?;
        value = binder.implicit(value, DataType { array: key.array, ..common }, span)?;
    }
    let data_type = value.data_type();
    call(check, value, data_type)
}
