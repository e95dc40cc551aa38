//! The frame clause of a window.

use super::{
    Binder,
    position::Start,
    scope::{Clause, Namespace, Scope},
};
use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    error::Result,
    sql::{
        expr::{Expr, cast::is_implicit, function::type_name, resolve::is_unknown},
        parse::markers::FrameExclusion,
        plan::{
            SortKey,
            expressions::is_free_of_columns,
            window::{Exclusion, Frame, FrameBound, FrameUnits},
        },
    },
};
use sqlparser::{
    ast::{self, WindowFrameBound as Written},
    tokenizer::Span,
};
use std::mem::discriminant;

/// Whether two frames over the same order have the same rows.
pub(super) fn same_frame(one: &Frame, other: &Frame) -> bool {
    let same = |one: &FrameBound, other: &FrameBound| {
        discriminant(one) == discriminant(other) && one.offset().zip(other.offset()).is_none_or(|(a, b)| a.is_same(b))
    };
    (one.units, one.exclusion) == (other.units, other.exclusion)
        && same(&one.start, &other.start)
        && same(&one.end, &other.end)
}

/// What is wrong with the order of the two ends, if anything.
fn misordered(start: &Written, end: &Written) -> Option<&'static str> {
    Some(match (start, end) {
        (Written::Following(None), _) => "frame start cannot be UNBOUNDED FOLLOWING",
        (_, Written::Preceding(None)) => "frame end cannot be UNBOUNDED PRECEDING",
        (Written::CurrentRow, Written::Preceding(_)) => "frame starting from current row cannot have preceding rows",
        (Written::Following(_), Written::Preceding(_) | Written::CurrentRow) => {
            "frame starting from following row cannot have preceding rows"
        }
        _ => return None,
    })
}

/// For a sort key of RANGE: the type of its offsets, and the type in which they are added. Integers are widened and times
/// become intervals, so that the sum neither overflows nor wraps around midnight.
fn range_types(key: DataType, offsets: &[&Expr]) -> Option<(TypeKind, TypeKind)> {
    use TypeKind as K;
    let has_long_offset = offsets.iter().any(|offset| offset.data_type().kind == K::Int8);
    Some(match key.kind {
        _ if key.array => return None,
        K::Int2 | K::Int4 if !has_long_offset => (K::Int4, K::Int8),
        K::Int2 | K::Int4 | K::Int8 => (K::Int8, K::Numeric),
        K::Float4 | K::Float8 => (K::Float8, K::Float8),
        K::Numeric => (K::Numeric, K::Numeric),
        K::Date | K::Timestamp => (K::Interval, K::Timestamp),
        K::Timestamptz => (K::Interval, K::Timestamptz),
        K::Time | K::Interval => (K::Interval, K::Interval),
        _ => return None,
    })
}

impl Binder<'_> {
    /// Binds a frame clause, with its EXCLUDE clause.
    pub(super) fn frame(
        &mut self,
        (tree, excluded): (&ast::WindowFrame, Option<FrameExclusion>),
        order: &[SortKey],
        namespace: &Namespace,
        span: Span,
    ) -> Result<Frame> {
        let ast::WindowFrame { units, start_bound, end_bound } = tree;
        let end_bound = end_bound.as_ref().unwrap_or(&Written::CurrentRow);
        if let Some(message) = misordered(start_bound, end_bound) {
            return Err(self.error(SqlState::WINDOWING_ERROR, message, span));
        }
        let (units, name) = match units {
            ast::WindowFrameUnits::Rows => (FrameUnits::Rows, "ROWS"),
            ast::WindowFrameUnits::Range => (FrameUnits::Range, "RANGE"),
            ast::WindowFrameUnits::Groups => (FrameUnits::Groups, "GROUPS"),
        };
        if units == FrameUnits::Groups && order.is_empty() {
            return Err(self.error(SqlState::WINDOWING_ERROR, "GROUPS mode requires an ORDER BY clause", span));
        }
        let exclusion = match excluded {
            Some(FrameExclusion::CurrentRow) => Exclusion::CurrentRow,
            Some(FrameExclusion::Group) => Exclusion::Group,
            Some(FrameExclusion::Ties) => Exclusion::Ties,
            Some(FrameExclusion::NoOthers) | None => Exclusion::NoOthers,
        };
        let (start, end) =
            (self.frame_bound(start_bound, name, namespace)?, self.frame_bound(end_bound, name, namespace)?);
        let frame = Frame { units, start, end, exclusion, range_key: None };
        if units == FrameUnits::Range && frame.start.offset().or(frame.end.offset()).is_some() {
            return self.with_distances(frame, order, span);
        }
        self.with_offsets(frame, |binder, offset| binder.count(offset, name, span))
    }

    fn frame_bound(&mut self, tree: &Written, units: &str, namespace: &Namespace) -> Result<FrameBound> {
        let (offset, bound): (_, fn(Expr) -> FrameBound) = match tree {
            Written::CurrentRow => return Ok(FrameBound::CurrentRow),
            Written::Preceding(None) | Written::Following(None) => return Ok(FrameBound::Unbounded),
            Written::Preceding(Some(offset)) => (&**offset, FrameBound::Preceding),
            Written::Following(Some(offset)) => (&**offset, FrameBound::Following),
        };
        // `sqlparser` takes whatever begins with a string for an interval.
        let offset = match offset {
            ast::Expr::Interval(interval) if interval.leading_field.is_none() => &interval.value,
            other => other,
        };
        let value = self.expression(offset, Scope { namespace, clause: Clause::Limit })?;
        if !is_free_of_columns(&value) {
            let message = format!("argument of {units} must not contain variables");
            return Err(self.error(SqlState::INVALID_COLUMN_REFERENCE, message, offset.start()));
        }
        Ok(bound(value))
    }

    fn with_offsets(&mut self, mut frame: Frame, convert: impl Fn(&mut Self, Expr) -> Result<Expr>) -> Result<Frame> {
        for bound in [&mut frame.start, &mut frame.end] {
            if let FrameBound::Preceding(offset) | FrameBound::Following(offset) = bound {
                *offset = convert(self, std::mem::replace(offset, Expr::Row(Vec::new())))?;
            }
        }
        Ok(frame)
    }

    /// A RANGE frame with its offsets in the types that are added to the sort key.
    fn with_distances(&mut self, mut frame: Frame, order: &[SortKey], span: Span) -> Result<Frame> {
        let [key] = order else {
            let message = "RANGE with offset PRECEDING/FOLLOWING requires exactly one ORDER BY column";
            return Err(self.error(SqlState::WINDOWING_ERROR, message, span));
        };
        let (key_type, offsets) =
            (key.expression.data_type(), frame.start.offset().into_iter().chain(frame.end.offset()));
        let refused =
            format!("RANGE with offset PRECEDING/FOLLOWING is not supported for column type {}", type_name(key_type));
        let Some((offset_kind, sum_kind)) = range_types(key_type, &offsets.collect::<Vec<_>>()) else {
            return Err(self.error(SqlState::FEATURE_NOT_SUPPORTED, refused, span));
        };
        let (offset_type, sum_type) = (DataType::of(offset_kind), DataType::of(sum_kind));
        frame.range_key =
            Some(SortKey { expression: self.explicit(key.expression.clone(), sum_type, span)?, ..key.clone() });
        self.with_offsets(frame, |binder, offset| {
            let written = offset.data_type();
            if !is_unknown(written) && !is_implicit(written, offset_type) {
                let message = format!("{refused} and offset type {}", type_name(written));
                return Err(binder.error(SqlState::FEATURE_NOT_SUPPORTED, message, span));
            }
            let offset = binder.implicit(offset, offset_type, span)?;
            if offset_kind == TypeKind::Interval { Ok(offset) } else { binder.implicit(offset, sum_type, span) }
        })
    }
}
