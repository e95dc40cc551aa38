//! Values with their types, and the conversions that assignments and results need.

use crate::{
    base::{
        ids::TableId,
        sqlstate::SqlState,
        text,
        types::{Collation, DataType, RowField, TypeKind, described_fields, field_values},
        value::Value,
    },
    catalog::Catalog,
    error::{Error, Result},
    sql::{
        bind::overloads::is_same,
        expr::{
            Context, Expr,
            cast::is_assignable,
            constant,
            convert::{convert, to_text},
            registry::find_internal,
        },
        plan::Field,
    },
};

/// A value whose type is known only while a function runs.
#[derive(Clone, Debug)]
pub struct Typed {
    pub value: Value,
    pub data_type: DataType,
}

/// Whether values of a type are single rows.
pub fn is_row(data_type: DataType) -> bool {
    data_type.kind.is_row() && !data_type.array
}

/// Whether it is `record` without known fields.
pub fn is_shapeless(data_type: DataType) -> bool {
    data_type.kind == TypeKind::Record && data_type.shape().is_none()
}

impl Typed {
    pub fn of(value: Value, kind: TypeKind) -> Typed {
        Typed { value, data_type: DataType::of(kind) }
    }

    pub fn null(data_type: DataType) -> Typed {
        Typed { value: Value::Null, data_type }
    }

    pub fn text(text: &str) -> Typed {
        Typed::of(Value::text(text), TypeKind::Text)
    }

    /// A row of a statement.
    pub fn row(row_type: DataType, values: Vec<Value>) -> Typed {
        Typed { value: Value::Record(values.into()), data_type: row_type }
    }

    /// The same with the type that a row of type `record` describes.
    pub fn resolved(self) -> Typed {
        let Value::Record(row) = &self.value else { return self };
        match described_fields(row) {
            Some(fields) => Typed::row(DataType::record(fields), field_values(row).to_vec()),
            None => self,
        }
    }

    /// The field at the end of a path; `None` for an empty path.
    pub fn field_at(&self, path: &[String], context: &Context) -> Option<(RowField, Typed)> {
        let (name, rest) = path.split_first()?;
        let found = self.fields(context).into_iter().find(|(field, _)| field.name == *name)?;
        if rest.is_empty() { Some(found) } else { found.1.field_at(rest, context) }
    }

    /// Its output form; `None` for NULL.
    pub fn shown(&self, context: &Context) -> Option<String> {
        (!self.value.is_null()).then(|| to_text(&self.value, self.data_type, context))
    }

    /// The fields of a row, which are all NULL in a NULL row.
    pub fn fields(&self, context: &Context) -> Vec<(RowField, Typed)> {
        let nulls = || vec![Value::Null; self.data_type.shape().map_or(0, |fields| fields.len())].into();
        let values = if let Value::Record(values) = &self.value { values.clone() } else { nulls() };
        let typed = |(field, value): (RowField, Value)| {
            let data_type = field.data_type;
            (field, Typed { value, data_type })
        };
        context.session.style.types.row(self.data_type, &values).into_iter().map(typed).collect()
    }

    /// The value in another type: by an assignment cast if there is one, else through text. Rows convert field by field.
    pub fn into_type(self, to: DataType, context: &Context) -> Result<Value> {
        let from = self.data_type;
        if self.fits(to) {
            Ok(self.value)
        } else if is_row(from) && is_row(to) {
            let mut fields = self.fields(context).into_iter();
            context.session.style.types.build_row(to, |field| match fields.next() {
                Some((_, typed)) => typed.into_type(field.data_type, context),
                None => Ok(Value::Null),
            })
        } else if is_assignable(from, to) {
            convert(&self.value, from, to, false, context)
        } else {
            let read = text::parse_with(&to_text(&self.value, from, context), to.bare(), &context.style())?;
            if to == to.bare() { Ok(read) } else { convert(&read, to.bare(), to, false, context) }
        }
    }

    /// Whether it needs no conversion.
    pub fn fits(&self, to: DataType) -> bool {
        let is_plain = is_same(self.data_type, to) && to.modifier == -1;
        self.value.is_null() || self.data_type == to || is_plain || is_shapeless(to) && self.data_type.kind.is_row()
    }

    /// Whether it is a row with as many fields as a row type has.
    pub fn has_width_of(&self, to: DataType, context: &Context) -> bool {
        let width = |data_type| Typed::null(data_type).fields(context).len();
        self.fits(to) || is_row(self.data_type) && self.fields(context).len() == width(to)
    }

    /// This value with the field at the end of a path replaced by what `change` makes of it.
    pub fn with_field(
        self,
        (variable, path): (&str, &[String]),
        context: &Context,
        change: impl FnOnce(Typed) -> Result<Typed>,
    ) -> Result<Value> {
        let data_type = self.data_type;
        let Some((name, rest)) = path.split_first() else { return change(self)?.into_type(data_type, context) };
        if is_shapeless(data_type) {
            let message = format!("record \"{variable}\" is not assigned yet");
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        let mut fields = if is_row(data_type) { self.fields(context) } else { Vec::new() };
        let Some((_, field)) = fields.iter_mut().find(|(field, _)| field.name == *name) else {
            return Err(Error::new(
                SqlState::UNDEFINED_COLUMN,
                format!("record \"{variable}\" has no field \"{name}\""),
            ));
        };
        field.value = field.clone().with_field((name, rest), context, change)?;
        let mut values = fields.into_iter().map(|(_, field)| field.value);
        context.session.style.types.build_row(data_type, |_| Ok(values.next().unwrap_or(Value::Null)))
    }

    /// This array or jsonb document with another value at some subscripts.
    pub fn with_element(self, subscripts: Vec<Typed>, element: Typed, context: &Context) -> Result<Typed> {
        let data_type = self.data_type;
        let (kernel, element_type) = match data_type.kind {
            _ if data_type.array => ("array_assign", data_type.element()),
            TypeKind::Jsonb => ("jsonb_assign", data_type),
            _ => {
                let message = format!("cannot subscript type {data_type} because it does not support subscripting");
                return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
            }
        };
        let literal =
            |typed: Typed, to: DataType| Ok(Expr::Literal { value: typed.into_type(to, context)?, data_type: to });
        let subscript = |typed: Typed| {
            let is_number = data_type.array || typed.data_type.kind.is_integer();
            literal(typed, DataType::of(if is_number { TypeKind::Int4 } else { TypeKind::Text }))
        };
        let arguments = [literal(self, data_type), literal(element, element_type)]
            .into_iter()
            .chain(subscripts.into_iter().map(subscript));
        let call =
            Expr::Call { function: find_internal(kernel)?, arguments: arguments.collect::<Result<_>>()?, data_type };
        Ok(Typed { value: constant(&call, context)?, data_type })
    }
}

/// The type of a statement's rows. A column of a table keeps its domain.
pub fn row_type(fields: &[Field], catalog: &Catalog) -> DataType {
    let domain = |(oid, number): (u32, u16)| {
        catalog.table(TableId(oid))?.columns.get(usize::from(number).checked_sub(1)?)?.domain
    };
    let field = |field: &Field| RowField {
        domain: field.origin.and_then(domain),
        ..RowField::new(field.name.clone(), field.data_type)
    };
    DataType::record(fields.iter().map(field).collect())
}

/// A statement's row as the value that becomes a function's result: its only column, or else all of them.
pub fn result_of(row: Typed, to: DataType, context: &Context) -> Result<Typed> {
    let mut fields = row.fields(context);
    let is_whole = |only: &Typed| !is_row(to) || is_row(only.data_type) && only.has_width_of(to, context);
    match fields.pop() {
        Some((_, only)) if fields.is_empty() && is_whole(&only) => Ok(only),
        _ if is_row(to) && row.has_width_of(to, context) => Ok(row),
        _ => Err(Error::new(SqlState::DATATYPE_MISMATCH, "structure of query does not match function result type")
            .with_detail("The number of returned columns does not match the expected column count.")),
    }
}

/// The collation of a call with arguments of these types. The binder has given it to all of them, unless theirs conflict.
pub fn common_collation(types: impl Iterator<Item = DataType>) -> Option<Collation> {
    let mut collations = types.filter(|it| it.kind.is_collatable()).map(|it| it.collation());
    let first = collations.next()??;
    collations.all(|other| other == Some(first)).then_some(first)
}

/// The type of a variable in a call with this collation.
pub fn in_collation(data_type: DataType, collation: Option<Collation>) -> DataType {
    collation.and_then(|collation| data_type.with_collation(collation)).unwrap_or(data_type)
}
