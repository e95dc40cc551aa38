//! Conversions: giving an expression the type that its place wants.

use super::{
    Binder,
    errors::{no_cast, no_common_type, wrong_type},
};
use crate::{
    base::{
        datetime::{DateOrder, MICROS_PER_DAY, Zone},
        fiber,
        sqlstate::SqlState,
        text::{self, Style},
        types::{Collation, DataType, TypeKind},
        value::Value,
    },
    error::Result,
    sql::{
        expr::{
            Expr,
            cast::{CastContext, cast_context, is_relabel},
            function::type_name,
            resolve::{common_type, is_unknown},
        },
        plan::expressions::data_type,
    },
};
use sqlparser::tokenizer::Span;
use std::sync::Arc;

const TEXT: DataType = DataType::of(TypeKind::Text);
/// Work of reading a byte of a literal, and of converting an expression, in the units of [`fiber::charge`].
const READ_UNITS: usize = 10;
const CONVERT_UNITS: usize = 100;

impl Binder<'_> {
    /// Converts to a type that a cast is known to lead to. Where no value changes, the result may keep its type and modifier, so
    /// that it still matches an index: see [`relabelled`].
    pub(super) fn convert(&mut self, expr: Expr, to: DataType, explicit: bool, span: Span) -> Result<Expr> {
        let from = data_type(&expr);
        fiber::charge(CONVERT_UNITS);
        if from == to {
            // An empty array must get a type here, if not before.
            return if to.array { self.settle(expr, span) } else { Ok(expr) };
        }
        self.row_identity.note_conversion(from, to);
        match expr {
            Expr::Literal { value: Value::Null, .. } => Ok(Expr::Literal { value: Value::Null, data_type: to }),
            Expr::Literal { value: Value::Text(written), .. } if is_unknown(from) => {
                self.literal_of(&written, to, explicit, span)
            }
            Expr::Parameter { number, .. } if is_unknown(from) => {
                let decided = self.decide_parameter(number, to, span)?;
                self.convert(decided, to, explicit, span)
            }
            expr if to.kind == TypeKind::Record && from.kind.is_row() && from.array == to.array => Ok(expr),
            Expr::Row(fields) if to.kind.is_row() && !to.array => self.composite_of(fields, to, explicit, span),
            Expr::Array { elements, .. } if from.kind == TypeKind::Record && to.kind.is_row() && to.array => {
                self.array_of(elements, to, explicit, span)
            }
            Expr::Row(_) if !to.kind.is_textual() || to.array => Err(no_cast(self.source, from, to, span)),
            Expr::Array { elements, data_type } if data_type.array && is_unknown(data_type.element()) && to.array => {
                self.array_of(elements, to, explicit, span)
            }
            expr if from.is_vector() && explicit => Ok(Expr::Cast { operand: Box::new(expr), to, explicit }),
            expr if same_type(from, to) && (to.modifier == -1 || to.kind == TypeKind::Jsonb) => Ok(expr),
            expr if is_relabel(from, to) && !explicit && to.modifier == -1 && is_column(&expr) => Ok(expr),
            expr => Ok(Expr::Cast { operand: Box::new(expr), to, explicit }),
        }
    }

    fn array_of(&mut self, elements: Vec<Expr>, to: DataType, explicit: bool, span: Span) -> Result<Expr> {
        let element = if elements.iter().any(|expr| data_type(expr).array) { to } else { to.element() };
        let elements: Result<Vec<Expr>> =
            elements.into_iter().map(|expr| fiber::recurse(|| self.convert(expr, element, explicit, span))).collect();
        Ok(Expr::Array { elements: elements?, data_type: to })
    }

    /// Decides the type of a parameter, or finds that it was decided.
    fn decide_parameter(&mut self, number: usize, to: DataType, span: Span) -> Result<Expr> {
        // The modifier of `int2vector` makes it a type of its own, with another text.
        let wanted = if to.is_vector() { to } else { DataType { modifier: -1, ..to } };
        let decided = match self.parameters.get(number).copied().flatten().filter(|&known| !is_unknown(known)) {
            Some(known) if cast_context(known, wanted).is_some_and(|context| context <= CastContext::Assignment) => {
                known
            }
            Some(known) => {
                let message = format!("inconsistent types deduced for parameter ${}", number + 1);
                let detail = format!("{} versus {}", type_name(known), type_name(wanted));
                return Err(self.error(SqlState::AMBIGUOUS_PARAMETER, message, span).with_detail(detail));
            }
            None => wanted,
        };
        if let Some(place) = self.parameters.get_mut(number) {
            *place = Some(decided);
        }
        Ok(Expr::Parameter { number, data_type: decided })
    }

    /// A literal of a type from what was written between the quotes.
    fn literal_of(&mut self, written: &str, to: DataType, explicit: bool, span: Span) -> Result<Expr> {
        fiber::charge(READ_UNITS * written.len());
        self.row_identity.note_literal(written, to);
        if self.context.fixes_clock && may_read_clock(to.kind) {
            self.context.state.is_private.set(true);
        }
        let written = &*self.literal_text(written, to);
        let bare = to.bare();
        let literal = |value: Value, data_type: DataType| Expr::Literal { value, data_type };
        let expr = match (to.kind, to.array) {
            (TypeKind::Unknown, _) => return Ok(literal(Value::Text(written.into()), to)),
            (kind, false) if kind.is_object_name() => {
                literal(Value::Oid(self.object_named(written, to.kind, span)?), bare)
            }
            (kind, true) if kind.is_object_name() => literal(self.objects_named(written, kind, span)?, bare),
            (TypeKind::Enum(_) | TypeKind::Composite(_), _) => {
                let style = Style { types: self.context.catalog.types(), ..self.style.cloned().unwrap_or_default() };
                literal(text::parse_with(written, bare, &style).map_err(|error| self.at(error, span))?, bare)
            }
            _ if to.is_vector() => literal(self.read_literal(written, to).map_err(|error| self.at(error, span))?, to),
            // Its fields decide what a number without a unit counts.
            (TypeKind::Interval, _) => {
                let value = self.read_literal(written, to).map_err(|error| self.at(error, span))?;
                return Ok(literal(value, to));
            }
            _ if self.context.fixes_clock && !self.is_stored_default() => {
                literal(self.read_literal(written, bare).map_err(|error| self.at(error, span))?, bare)
            }
            _ => match meaning(written, bare, self.style).map_err(|error| self.at(error, span))? {
                Some(value) => literal(value, bare),
                None => {
                    let operand = Box::new(literal(Value::Text(written.into()), TEXT));
                    Expr::Cast { operand, to: bare, explicit: true }
                }
            },
        };
        Ok(if to.shown_modifier() == -1 { expr } else { Expr::Cast { operand: Box::new(expr), to, explicit } })
    }

    /// An array of a reg* type, from the names of its objects.
    fn objects_named(&mut self, written: &str, kind: TypeKind, span: Span) -> Result<Value> {
        let Value::Array(names) = self.read_literal(written, DataType::array_of(TypeKind::Text))? else {
            return Ok(Value::Null);
        };
        let mut array = Arc::unwrap_or_clone(names);
        for value in &mut array.values {
            if let Some(name) = value.as_text() {
                *value = Value::Oid(self.object_named(name, kind, span)?);
            }
        }
        Ok(Value::Array(Arc::new(array)))
    }

    /// Whether the text comes from the catalog, where an earlier version may have put what is refused now.
    pub(super) fn is_stored_default(&self) -> bool {
        self.style.is_none()
    }

    /// Reads a literal whose value does not depend on when the plan runs.
    fn read_literal(&self, written: &str, to: DataType) -> Result<Value> {
        self.style.map_or_else(|| text::parse(written, to), |style| text::parse_with(written, to, style))
    }

    /// Converts where an implicit cast is wanted and resolution has found that there is one.
    pub(super) fn implicit(&mut self, expr: Expr, to: DataType, span: Span) -> Result<Expr> {
        let from = data_type(&expr);
        if cast_context(from, to).is_none() {
            return Err(no_cast(self.source, from, to, span));
        }
        self.convert(expr, to, false, span)
    }

    /// CAST and `::`.
    pub(super) fn explicit(&mut self, expr: Expr, to: DataType, span: Span) -> Result<Expr> {
        let from = data_type(&expr);
        let empty_array = from.array && is_unknown(from.element()) && to.array;
        if cast_context(from, to).is_none() && !empty_array {
            return Err(no_cast(self.source, from, to, span));
        }
        self.convert(expr, to, true, span)
    }

    /// Converts a value to the type of the column that it is stored in.
    pub(super) fn assign(&mut self, expr: Expr, column: &str, to: DataType, span: Span) -> Result<Expr> {
        let from = data_type(&expr);
        match cast_context(from, to) {
            Some(CastContext::Implicit | CastContext::Assignment) => self.convert(expr, to, false, span),
            _ => {
                let message = format!(
                    "column \"{column}\" is of type {} but expression is of type {}",
                    type_name(to),
                    type_name(from)
                );
                Err(self
                    .error(SqlState::DATATYPE_MISMATCH, message, span)
                    .with_hint("You will need to rewrite or cast the expression."))
            }
        }
    }

    /// Converts a condition to boolean.
    pub(super) fn boolean(&mut self, expr: Expr, place: &str, span: Span) -> Result<Expr> {
        let from = data_type(&expr);
        if from.kind == TypeKind::Bool && !from.array {
            return Ok(expr);
        }
        if is_unknown(from) {
            return self.convert(expr, DataType::of(TypeKind::Bool), false, span);
        }
        Err(wrong_type(self.source, place, "boolean", from, span))
    }

    /// Gives a literal or parameter that nothing decided the type text.
    pub(super) fn settle(&mut self, expr: Expr, span: Span) -> Result<Expr> {
        let from = data_type(&expr);
        if is_unknown(from) {
            return self.convert(expr, TEXT, false, span);
        }
        if let Expr::Array { .. } = &expr
            && from.array
            && from.kind == TypeKind::Unknown
        {
            let message = "cannot determine type of empty array";
            return Err(self
                .error(SqlState::INDETERMINATE_DATATYPE, message, span)
                .with_hint("Explicitly cast to the desired type, for example ARRAY[]::integer[]."));
        }
        Ok(expr)
    }

    /// Converts one of the values that meet in a column or a result.
    pub(super) fn in_common_type(&mut self, expr: Expr, common: DataType, span: Span) -> Result<Expr> {
        let converted = self.implicit(expr, common, span)?;
        super::anonymous_rows::described(converted, common)
    }

    /// Converts all to their common type.
    pub(super) fn unify(&mut self, exprs: Vec<(Expr, Span)>, place: &str) -> Result<(Vec<Expr>, DataType)> {
        let types: Vec<DataType> = exprs.iter().map(|(expr, _)| data_type(expr)).collect();
        let Some(common) = common_type(&types) else {
            let first = types.iter().copied().find(|&data_type| !is_unknown(data_type)).unwrap_or(TEXT);
            let clash = types.iter().position(|&data_type| common_type(&[first, data_type]).is_none());
            let clash = clash.unwrap_or(types.len().saturating_sub(1));
            let span = exprs.get(clash).map_or(Span::empty(), |(_, span)| *span);
            let second = types.get(clash).copied().unwrap_or(TEXT);
            return Err(no_common_type(self.source, place, first, second, span));
        };
        // A modifier marks `int2vector` and `oidvector`, but they are types of their own, which a NULL beside them takes.
        let is_null =
            |expr: &Expr| matches!(expr, Expr::Literal { value: Value::Null, data_type } if is_unknown(*data_type));
        let fits_all = |vector: &DataType| exprs.iter().all(|(expr, _)| data_type(expr) == *vector || is_null(expr));
        let common = types.iter().copied().find(DataType::is_vector).filter(fits_all).unwrap_or(common);
        let converted: Result<Vec<Expr>> =
            exprs.into_iter().map(|(expr, span)| self.in_common_type(expr, common, span)).collect();
        Ok((converted?, common))
    }

    /// A parameter by its name in the text, `$1`.
    pub(super) fn parameter(&mut self, name: &str, span: Span) -> Result<Expr> {
        let number = name.strip_prefix('$').and_then(|digits| digits.parse::<usize>().ok());
        let Some(number) = number.filter(|number| (1..=crate::base::limits::PARAMETERS_MAX).contains(number)) else {
            return Err(self.error(SqlState::UNDEFINED_PARAMETER, format!("there is no parameter {name}"), span));
        };
        if self.parameters.len() < number {
            self.parameters.resize(number, None);
        }
        let data_type = self.parameters[number - 1].unwrap_or(DataType::of(TypeKind::Unknown));
        let data_type = self.context.catalog.type_in(self.context.database, data_type);
        Ok(Expr::Parameter { number: number - 1, data_type })
    }

    /// An expression that must be an integer, as LIMIT wants it.
    pub(super) fn count(&mut self, expr: Expr, place: &str, span: Span) -> Result<Expr> {
        let wanted = DataType::of(TypeKind::Int8);
        let from = data_type(&expr);
        match cast_context(from, wanted) {
            Some(CastContext::Implicit | CastContext::Assignment) => self.convert(expr, wanted, false, span),
            _ => Err(wrong_type(self.source, place, "bigint", from, span)),
        }
    }
}

/// Gives a converted value exactly the type `to`, for a place that goes on to use the type. It keeps its collation.
pub(super) fn relabelled(value: Expr, to: DataType) -> Expr {
    let from = value.data_type();
    if !modifier_limits_values(from)
        || !is_relabel(from, to)
        || same_type(from, to) && from.shown_modifier() == to.shown_modifier()
    {
        return value;
    }
    let collation = from.collation().or((from.kind == TypeKind::Name).then_some(Collation::C));
    let to = collation.and_then(|collation| to.with_collation(collation)).unwrap_or(to);
    Expr::Cast { operand: Box::new(value), to, explicit: false }
}

/// False for the types whose modifier only describes their representation.
pub(super) fn modifier_limits_values(data_type: DataType) -> bool {
    !(data_type.kind.is_row() || data_type.kind == TypeKind::Jsonb || data_type.is_vector())
}

/// The value within an implicit cast that changes only its type.
pub(super) fn without_relabel(expr: &Expr) -> &Expr {
    match expr {
        _ if super::call_collation::is_sealed(expr) => expr,
        Expr::Cast { operand, to, explicit: false } if !to.kind.is_row() && is_relabel(operand.data_type(), *to) => {
            operand
        }
        other => other,
    }
}

/// Whether the input of a type may depend on the time. Ranges and composite types can contain dates.
fn may_read_clock(kind: TypeKind) -> bool {
    use TypeKind::{Bool, Bytea, Enum, Int2, Int4, Int8, Interval, Json, Jsonb, Numeric, Text, Unknown, Uuid, Varchar};
    !matches!(kind, Bool | Int2 | Int4 | Int8 | Numeric | Interval | Uuid | Enum(_))
        && !matches!(kind, Unknown | Text | Varchar | TypeKind::Bpchar | Bytea | Json | Jsonb)
}

/// The value of a literal in the session's style. `None` if it depends on the clock, or without a style on the session: it is
/// then read when the statement runs.
pub(super) fn meaning(written: &str, data_type: DataType, style: Option<&Style>) -> Result<Option<Value>> {
    let value =
        style.map_or_else(|| text::parse(written, data_type), |style| text::parse_with(written, data_type, style));
    if !matches!(
        data_type.kind,
        TypeKind::Date | TypeKind::Time | TypeKind::Timetz | TypeKind::Timestamp | TypeKind::Timestamptz
    ) {
        return value.map(Some);
    }
    let others = unlike_sessions().map(|other| {
        let other = style.map_or(other.clone(), |style| Style { now_micros: other.now_micros, ..style.clone() });
        text::parse_with(written, data_type, &other).ok()
    });
    match value {
        Ok(value) if others.iter().all(|other| other.as_ref() == Some(&value)) => Ok(Some(value)),
        Err(error) if others.iter().all(Option::is_none) => Err(error),
        _ => Ok(None),
    }
}

/// Sessions that have nothing in common with each other and a new one: neither time zone, nor date order, nor clock.
fn unlike_sessions() -> [Style; 2] {
    // Years and seasons apart, because zones change their offsets, and at other times of the day.
    let session = |date_order, hours_east: i32, days: i64| Style {
        date_order,
        zone: Zone::fixed(hours_east * 3600),
        now_micros: days * MICROS_PER_DAY + i64::from(hours_east) * MICROS_PER_DAY / 7,
        ..Style::default()
    };
    [session(DateOrder::DayMonthYear, 1, 4_200), session(DateOrder::YearMonthDay, 2, 9_000)]
}

fn same_type(from: DataType, to: DataType) -> bool {
    from.kind == to.kind && from.array == to.array
}

fn is_column(expr: &Expr) -> bool {
    matches!(expr, Expr::Column { .. } | Expr::Parameter { .. } | Expr::Literal { .. })
        || relabelled_column(expr).is_some()
}

/// The column within the result of an inlined function, if [`relabelled`] has changed nothing that a comparison looks at.
pub(super) fn relabelled_column(expr: &Expr) -> Option<&Expr> {
    let column @ Expr::Column { data_type: from, .. } = without_relabel(expr) else { return None };
    let to = expr.data_type();
    let is_alike = from.kind == to.kind || (from.kind, to.kind) == (TypeKind::Varchar, TypeKind::Text);
    (*from != to && is_alike && from.collation() == to.collation() && to.rules().is_none()).then_some(column)
}
