//! Constants and casts.

use super::{
    Printer,
    expression::{Form, Piece},
};
use crate::{
    base::{
        ids::ColumnId,
        text::{self, Style},
        types::{DataType, DeclaredType, TypeKind},
        value::Value,
    },
    sql::{
        bind::{assignment::row_fields, lookup::recorded},
        builtin::relations,
        expr::Expr,
        resolve::{text_search, types},
    },
};
use sqlparser::ast;

pub(super) fn unnested(mut tree: &ast::Expr) -> &ast::Expr {
    while let ast::Expr::Nested(inner) = tree {
        tree = inner;
    }
    tree
}

/// Whether it is a string or NULL, which takes its type from where it stands.
pub(super) fn is_untyped(tree: &ast::Expr) -> bool {
    let ast::Expr::Value(value) = unnested(tree) else { return false };
    matches!(value.value, ast::Value::SingleQuotedString(_) | ast::Value::Null)
}

pub(super) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// The literal below any casts.
fn literal_in(mut bound: &Expr) -> Option<(&Value, DataType)> {
    loop {
        match bound {
            Expr::Cast { operand, .. } => bound = operand,
            Expr::Literal { value, data_type } => return Some((value, *data_type)),
            _ => return None,
        }
    }
}

impl Printer<'_> {
    /// The whole of an expression. As in PostgreSQL, the cast of its assignment is not shown.
    pub(super) fn assigned(&self, tree: &ast::Expr, bound: &Expr) -> String {
        match is_untyped(tree) {
            true => self.argument(tree, Some(bound)).text,
            false => self.refitted_row(tree, bound.data_type()).unwrap_or_else(|| self.expression(tree, None)).text,
        }
    }

    /// A row constructor with the fields that its type has now, if some were added or dropped since.
    pub(super) fn refitted_row(&self, tree: &ast::Expr, to: DataType) -> Option<Piece> {
        let (known, fields) = (self.meanings.columns_of(to.oid())?, self.names.catalog.row_fields(to)?);
        let live = || (0..).map(ColumnId).zip(fields.iter()).filter(|(_, field)| !field.dropped).map(|(id, _)| id);
        let is_changed = !live().eq(known.iter().map(|(id, _)| *id));
        let values = row_fields(unnested(tree)).filter(|values| is_changed && values.len() == known.len())?;
        let value = |id: ColumnId| match known.iter().position(|(it, _)| *it == id) {
            Some(place) => self.argument_as(values[place], None, Some(fields[usize::from(id.0)].data_type)).text,
            None => "NULL".to_owned(),
        };
        Some(Piece::atom(format!("ROW({})", Vec::from_iter(live().map(value)).join(", "))))
    }

    /// An operand with the cast that turned it into `used`, if that is known.
    pub(super) fn argument(&self, tree: &ast::Expr, used: Option<&Expr>) -> Piece {
        self.argument_as(tree, used, used.map(Expr::data_type))
    }

    /// The same where the binder has left out a cast that changes no value.
    pub(super) fn argument_as(&self, tree: &ast::Expr, used: Option<&Expr>, to: Option<DataType>) -> Piece {
        if let Some(to) = to.filter(|to| is_untyped(tree) && !to.kind.is_pseudo()) {
            return Piece::atom(self.typed(tree, used, to.bare().into()));
        }
        if let Some(row) = to.and_then(|to| self.refitted_row(tree, to)) {
            return row;
        }
        let before_cast = used.map(|used| match used {
            Expr::Cast { operand, .. } if self.trace.bound(tree).is_none() => &**operand,
            other => other,
        });
        let piece = self.expression(tree, before_cast);
        let from = self.trace.bound(tree).or(before_cast).map(Expr::data_type);
        match from.zip(to) {
            Some((from, to))
                if (from.kind, from.array) != (to.kind, to.array) && !to.kind.is_pseudo() && !from.kind.is_pseudo() =>
            {
                self.cast_to(piece, to.bare().into())
            }
            _ => piece,
        }
    }

    pub(super) fn cast_to(&self, operand: Piece, to: DeclaredType) -> Piece {
        let is_bare = self.is_pretty && operand.form == Form::Atom;
        let operand = if is_bare { operand.text } else { format!("({})", operand.text) };
        Piece::atom(format!("{operand}::{}", self.type_name(to)))
    }

    /// Without a length, `character` would mean a length of 1.
    fn type_name(&self, declared: DeclaredType) -> String {
        let name = self.names.declared_type(declared);
        match name.trim_end_matches("[]") {
            "character" => name.replace("character", "bpchar"),
            _ => name,
        }
    }

    /// The type that a type name meant when the text was stored.
    pub(super) fn written_type(&self, tree: &ast::DataType) -> Option<DeclaredType> {
        let lookup = |schema: Option<&str>, name: &str| recorded(&self.meanings.types, schema, name).first().copied();
        let found = types::resolve_with(self.names.catalog, tree, &lookup).ok()?;
        Some(DeclaredType { data_type: self.names.catalog.type_in(self.names.database, found.data_type), ..found })
    }

    /// `operand::type`
    pub(super) fn cast(&self, operand: &ast::Expr, to: &ast::DataType, bound: Option<&Expr>) -> Piece {
        let Some(to) = self.written_type(to).or(bound.map(|bound| bound.data_type().into())) else {
            return Piece::atom(format!("({})::{to}", self.expression(operand, None).text));
        };
        if is_untyped(operand) {
            let literal = Piece::atom(self.typed(operand, bound, to.data_type.into()));
            return if to.domain.is_some() { self.cast_to(literal, to) } else { literal };
        }
        let piece = self.refitted_row(operand, to.data_type).unwrap_or_else(|| self.expression(operand, None));
        let from = self.trace.bound(operand).map(Expr::data_type);
        match unnested(operand) {
            ast::Expr::Array(array) if array.elem.is_empty() => Piece::atom(format!("ARRAY[]::{}", self.type_name(to))),
            _ if from == Some(to.data_type) && to.domain.is_none() && !to.data_type.kind.is_row() => piece,
            _ => self.cast_to(piece, to),
        }
    }

    /// A string or NULL as a constant of a type. Its value is that of `used`, if the binder has read it.
    fn typed(&self, tree: &ast::Expr, used: Option<&Expr>, to: DeclaredType) -> String {
        let is_of_type =
            |(_, found): &(&Value, DataType)| (found.kind, found.array) == (to.data_type.kind, to.data_type.array);
        match (used.and_then(literal_in).filter(is_of_type), unnested(tree)) {
            (Some((value, _)), _) => self.constant(value, to.data_type),
            (None, ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::SingleQuotedString(text), .. })) => {
                format!("{}::{}", quoted(text), self.type_name(to))
            }
            (None, _) => format!("NULL::{}", self.type_name(to)),
        }
    }

    /// A literal that has a type of its own.
    pub(super) fn literal(&self, bound: Option<&Expr>) -> Option<Piece> {
        let (value, found) = literal_in(bound?)?;
        let to = bound?.data_type();
        (found.kind == to.kind).then(|| Piece::atom(self.constant(value, to)))
    }

    /// A value as SQL that reads back with the same type.
    fn constant(&self, value: &Value, data_type: DataType) -> String {
        let name = match (value, data_type.kind) {
            (Value::Oid(oid), TypeKind::Regclass) => self.names.relation(*oid).or_else(|| self.system_relation(*oid)),
            (Value::Oid(oid), TypeKind::Regtype) => {
                self.names.catalog.type_of_oid(*oid).map(|it| self.names.declared_type(it))
            }
            (Value::Oid(oid), TypeKind::Regproc) => self.names.routine(*oid),
            (Value::Oid(oid), kind @ (TypeKind::Regconfig | TypeKind::Regdictionary)) => {
                text_search::name(self.names, kind, *oid)
            }
            _ => None,
        };
        let text = name.unwrap_or_else(|| {
            let (mut out, style) =
                (Vec::new(), Style { types: self.names.catalog.types(), ..self.names.style.clone() });
            if !matches!(value, Value::Null) {
                text::write_with(value, data_type, &style, &mut out);
            }
            String::from_utf8(out).unwrap_or_default()
        });
        let is_plain = text.starts_with(|first: char| first.is_ascii_digit()) && data_type.shown_modifier() == -1;
        match value {
            Value::Null if data_type.kind == TypeKind::Unknown => "NULL".to_owned(),
            Value::Null => format!("NULL::{}", self.type_name(data_type.into())),
            Value::Bool(truth) => truth.to_string(),
            Value::Int4(_) if is_plain => text,
            Value::Numeric(_) if is_plain && text.contains('.') => text,
            _ if data_type.kind == TypeKind::Unknown => quoted(&text),
            _ => format!("{}::{}", quoted(&text), self.type_name(data_type.into())),
        }
    }

    fn system_relation(&self, oid: u32) -> Option<String> {
        self.words.iter().flat_map(|word| word.trim_matches('\'').rsplit('.').next()).find_map(|name| {
            relations::relation(Some("pg_catalog"), name)
                .filter(|found| found.oid == oid)
                .map(|found| found.name.to_owned())
        })
    }
}
