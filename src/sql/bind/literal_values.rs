//! Reads the literals of a [`Shape`] as the parameters of a plan, with the values that the binder would give them.
//!
//! It reports no error. A statement whose literals it cannot read is planned from its text, which finds the error and its position.

use super::{coerce::meaning, literal::number_value};
use crate::{
    base::{
        text::Style,
        types::{DataType, TypeKind},
        value::Value,
    },
    sql::{
        expr::{Context, Expr, convert::convert},
        parse::{
            literal_roles::Role,
            shape::{LiteralKind, Shape},
        },
        plan::expressions::any,
    },
};

/// Bytes of the literals that are neither integers nor text. Reading them is not preempted.
const PARSED_BYTES_MAX: usize = 1 << 10;

/// The type oid to declare for the parameter that replaces a literal. A string takes its type from its place.
pub fn declared_oid(kind: LiteralKind) -> u32 {
    match kind {
        LiteralKind::Int4 => DataType::of(TypeKind::Int4).oid(),
        LiteralKind::Int8 => DataType::of(TypeKind::Int8).oid(),
        LiteralKind::Numeric => DataType::of(TypeKind::Numeric).oid(),
        LiteralKind::String => 0,
    }
}

/// Whether the value of a literal of this type depends on neither the catalog nor a type modifier.
pub fn is_readable(data_type: DataType) -> bool {
    use TypeKind as T;
    match data_type.kind {
        // The array may stand for an `int2vector`.
        T::Int2 => !data_type.array,
        T::Bool | T::Int4 | T::Int8 | T::Float4 | T::Float8 | T::Numeric => true,
        T::Text | T::Varchar | T::Bpchar | T::Citext | T::UnicodeCitext | T::Bytea | T::Json | T::Jsonb => true,
        T::Date | T::Time | T::Timestamp | T::Timestamptz | T::Uuid | T::Inet => true,
        _ => false,
    }
}

/// How the literals of one shape become values.
pub struct LiteralReader {
    parameters: Vec<(Role, DataType)>,
    /// Casts of parameters that must be known to succeed before the statement starts.
    casts: Vec<Expr>,
    context: Context,
}

impl LiteralReader {
    /// `checked` are the expressions whose errors the planner would raise if they had literals. `None` if one is more than casts.
    pub fn new<'e>(
        roles: &[Role],
        types: &[DataType],
        checked: impl Iterator<Item = &'e Expr>,
    ) -> Option<LiteralReader> {
        let is_parameter = |part: &Expr| matches!(part, Expr::Parameter { .. });
        let is_other = |part: &Expr| !matches!(part, Expr::Parameter { .. } | Expr::Cast { .. });
        let casts = checked.filter(|it| !is_parameter(it) && any(it, &is_parameter));
        Some(LiteralReader {
            parameters: roles.iter().copied().zip(types.iter().copied()).collect(),
            casts: casts.map(|it| (!any(it, &is_other)).then(|| it.clone())).collect::<Option<_>>()?,
            context: Context::default(),
        })
    }

    /// `None` if a literal is invalid, long, or depends on the clock.
    pub fn read(&self, shape: &Shape<'_>, style: &Style) -> Option<Vec<Value>> {
        use TypeKind::{Bpchar, Int4, Int8, Text, Varchar};
        let (mut values, mut bytes_left) = (Vec::with_capacity(self.parameters.len()), PARSED_BYTES_MAX);
        for (literal, &(role, data_type)) in shape.literals.iter().zip(&self.parameters) {
            if data_type.array || !matches!(data_type.kind, Int4 | Int8 | Text | Varchar | Bpchar) {
                bytes_left = bytes_left.checked_sub(literal.bytes.len())?;
            }
            values.push(if literal.kind == LiteralKind::String {
                meaning(&shape.content(literal)?, data_type, Some(style)).ok()??
            } else {
                let start = literal.bytes.start - usize::from(role == Role::NegativeValue);
                let (value, kind) = number_value(shape.text.get(start..literal.bytes.end)?).ok()?;
                // -2147483648 has a narrower type than its digits.
                (kind == data_type.kind).then_some(value)?
            });
        }
        self.casts
            .iter()
            .all(|cast| is_short(cast, &values) || self.value_of(cast, &values).is_some())
            .then_some(values)
    }

    fn value_of(&self, expr: &Expr, values: &[Value]) -> Option<Value> {
        match expr {
            Expr::Parameter { number, data_type: _ } => values.get(*number).cloned(),
            Expr::Cast { operand, to, explicit } => {
                convert(&self.value_of(operand, values)?, operand.data_type(), *to, *explicit, &self.context).ok()
            }
            _ => None,
        }
    }
}

/// Whether a cast gives a text a length that it has room in. That costs less than converting it.
fn is_short(cast: &Expr, values: &[Value]) -> bool {
    let Expr::Cast { operand, to, .. } = cast else { return false };
    let Expr::Parameter { number, .. } = **operand else { return false };
    to.length().zip(values.get(number).and_then(Value::as_text)).is_some_and(|(length, text)| text.len() <= length)
}
