//! Values of row types: their fields, and conversions between them.

use super::{Binder, errors::no_cast, share::repeat};
use crate::{
    base::{
        fiber,
        ids::ColumnId,
        sqlstate::SqlState,
        types::{DataType, RowField, TypeKind},
        value::Value,
    },
    catalog::Address,
    error::Result,
    sql::{
        expr::{
            Expr,
            cast::{CastContext, cast_context},
            function::type_name,
            registry,
        },
        names,
    },
};
use sqlparser::{ast, tokenizer::Span};
use std::sync::Arc;

/// A call of a function that SQL cannot name.
pub(super) fn internal_call(name: &str, arguments: Vec<Expr>, data_type: DataType) -> Result<Expr> {
    Ok(Expr::Call { function: registry::find_internal(name)?, arguments, data_type })
}

pub(super) fn integer_literal(number: usize) -> Expr {
    Expr::Literal { value: Value::Int4(number as i32), data_type: DataType::of(TypeKind::Int4) }
}

/// A row of a given type. Unlike a row constructor, it compares as one value.
pub(super) fn typed_row(fields: Vec<Expr>, data_type: DataType) -> Expr {
    Expr::Coalesce { operands: vec![Expr::Row(fields)], data_type }
}

/// The field at a position of a row.
pub(super) fn field_at(row: Expr, position: usize, data_type: DataType) -> Result<Expr> {
    match row {
        Expr::Row(mut fields) if position < fields.len() => Ok(fields.swap_remove(position)),
        Expr::Coalesce { mut operands, .. } if matches!(operands.as_slice(), [Expr::Row(_)]) => {
            field_at(operands.swap_remove(0), position, data_type)
        }
        row => internal_call("row_field", vec![row, integer_literal(position)], data_type),
    }
}

/// The type's OID and the column number, for a field of a named row type.
pub(super) fn field_origin(row: DataType, position: usize) -> Option<(u32, u16)> {
    if let TypeKind::Composite(oid) = row.kind { Some((oid, position as u16 + 1)) } else { None }
}

/// Whether a field of [`Binder::fields_of`] has a place in the text. In stored SQL, one that was dropped since keeps it.
fn is_known(field: &RowField, row: DataType) -> bool {
    if row.kind == TypeKind::Record { !field.dropped } else { !field.name.is_empty() }
}

impl Binder<'_> {
    /// The fields of a row type, dropped ones included, as [`Lookup::known_fields`](super::lookup::Lookup::known_fields) gives
    /// them. `what` describes the syntax that needs them.
    fn fields_of(&self, data_type: DataType, what: &str, span: Span) -> Result<Arc<[RowField]>> {
        if data_type.array || !data_type.kind.is_row() {
            let message = format!("{what} applied to type {}, which is not a composite type", type_name(data_type));
            return Err(self.error(SqlState::WRONG_OBJECT_TYPE, message, span));
        }
        let fields = self.context.catalog.row_fields(data_type).map(|fields| match data_type.kind {
            TypeKind::Composite(oid) => self.lookup.known_fields(oid, &fields),
            _ => fields,
        });
        fields.ok_or_else(|| self.error(SqlState::WRONG_OBJECT_TYPE, "record type has not been registered", span))
    }

    fn field_named(&self, data_type: DataType, name: &ast::Ident) -> Result<(usize, Arc<[RowField]>)> {
        let (span, name) = (name.span, names::fold(name));
        let is_opaque = data_type == DataType::of(TypeKind::Record);
        let fields = if is_opaque {
            Arc::default()
        } else {
            self.fields_of(data_type, &format!("column notation .{name}"), span)?
        };
        let Some(position) = fields.iter().position(|field| !field.dropped && field.name == name) else {
            let message = match data_type.kind {
                TypeKind::Record => format!("could not identify column \"{name}\" in record data type"),
                _ => format!("column \"{name}\" not found in data type {}", type_name(data_type)),
            };
            return Err(self.error(SqlState::UNDEFINED_COLUMN, message, span));
        };
        self.uses_field(data_type, position, &name, span);
        Ok((position, fields))
    }

    /// Notes that a field is read. `span` is where it is named, or where the row before `.*` begins.
    fn uses_field(&self, row: DataType, position: usize, name: &str, span: Span) {
        let origin = field_origin(row, position);
        if let Some((oid, _)) = origin {
            self.lookup.record(|meanings| meanings.uses.push(Address::column(oid, ColumnId(position as u16))));
        }
        if let Some(trace) = &self.lookup.trace {
            trace.borrow_mut().field(span, name, origin);
        }
    }

    /// `(row).name`
    pub(super) fn field(&mut self, row: Expr, name: &ast::Ident) -> Result<Expr> {
        let (position, fields) = self.field_named(row.data_type(), name)?;
        self.settle(field_at(row, position, fields[position].data_type)?, name.span)
    }

    /// `(row).*`: the name and value of each field. As in PostgreSQL, the row is computed once for each.
    pub(super) fn expand_row(&mut self, row: Expr, span: Span) -> Result<Vec<(String, Expr)>> {
        let data_type = row.data_type();
        let fields = self.field_values(row, span)?;
        fields.iter().for_each(|(position, name, _)| self.uses_field(data_type, *position, name, span));
        Ok(fields.into_iter().map(|(_, name, value)| (name, value)).collect())
    }

    /// The same with their positions, for a caller that may not read them all.
    pub(super) fn field_values(&mut self, row: Expr, span: Span) -> Result<Vec<(usize, String, Expr)>> {
        let fields = self.fields_of(row.data_type(), "column notation .*", span)?;
        let mut expanded = Vec::with_capacity(fields.len());
        for (position, field) in fields.iter().enumerate().filter(|(_, field)| is_known(field, row.data_type())) {
            let value = match field.dropped {
                true => Expr::Literal { value: Value::Null, data_type: DataType::of(TypeKind::Text) },
                false => field_at(repeat(self.context, &row)?, position, field.data_type)?,
            };
            expanded.push((position, field.name.clone(), self.settle(value, span)?));
        }
        Ok(expanded)
    }

    /// The row with another value in one field, or in a field of a field.
    pub(super) fn assign_field(&mut self, row: Expr, path: &[ast::Ident], value: Expr, span: Span) -> Result<Expr> {
        let data_type = row.data_type();
        let Some((name, inner)) = path.split_first() else { return Ok(value) };
        let (position, fields) = self.field_named(data_type, name)?;
        let field = &fields[position];
        let value = match inner {
            [] => self.assign(value, &field.name, field.data_type, span)?,
            _ => {
                let old = field_at(repeat(self.context, &row)?, position, field.data_type)?;
                fiber::recurse(|| self.assign_field(old, inner, value, span))?
            }
        };
        internal_call(
            "with_row_field",
            vec![row, integer_literal(position), integer_literal(fields.len()), value],
            data_type,
        )
    }

    /// Converts a row constructor to a composite type, field by field.
    pub(super) fn composite_of(&mut self, values: Vec<Expr>, to: DataType, explicit: bool, span: Span) -> Result<Expr> {
        let fields = self.fields_of(to, "a cast", span)?;
        let refused = |binder: &Self, detail: String| {
            no_cast(binder.source, DataType::of(TypeKind::Record), to, span).with_detail(detail)
        };
        let mut values = values.into_iter().zip(1..);
        let mut converted = Vec::with_capacity(fields.len());
        for field in fields.iter() {
            if field.dropped || !is_known(field, to) {
                if is_known(field, to) {
                    values.next();
                }
                converted.push(Expr::Literal { value: Value::Null, data_type: field.data_type });
                continue;
            }
            let (value, number): (Expr, usize) =
                values.next().ok_or_else(|| refused(self, "Input has too few columns.".into()))?;
            let from = value.data_type();
            let is_empty_array = from == DataType::array_of(TypeKind::Unknown) && field.data_type.array;
            let context = cast_context(from, field.data_type);
            if !is_empty_array && context.is_none_or(|context| context == CastContext::Explicit && !explicit) {
                let (from, to) = (type_name(from), type_name(field.data_type));
                return Err(refused(self, format!("Cannot cast type {from} to {to} in column {number}.")));
            }
            converted.push(fiber::recurse(|| self.convert(value, field.data_type, explicit, span))?);
        }
        match values.next() {
            Some(_) => Err(refused(self, "Input has too many columns.".into())),
            None => Ok(typed_row(converted, to)),
        }
    }
}
