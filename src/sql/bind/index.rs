//! CREATE INDEX.

use super::{Binder, constraint::located};
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    catalog::{IndexColumn, IndexExpression, Privileges, Table},
    error::{Error, Result},
    sql::define::{CreateIndex, Define},
};
use sqlparser::{
    ast::{self, IndexType, Spanned},
    tokenizer::Span,
};

const FIELD_NAME_BYTES_MAX: usize = 255;

impl Binder<'_> {
    pub(super) fn create_index(&mut self, create: &ast::CreateIndex) -> Result<Define> {
        #[rustfmt::skip]
        let ast::CreateIndex {
            name, table_name, using, columns, unique, concurrently, r#async, if_not_exists, include, nulls_distinct,
            with, predicate, index_options, alter_options,
        } = create;
        let table_name = self.name(table_name)?;
        let span = table_name.span;
        // The first release also takes the method after the columns.
        let (method, has_other_options) = match (using, &index_options[..]) {
            (None, [ast::IndexOption::Using(method)]) => (Some(method), false),
            (method, options) => (method.as_ref(), !options.is_empty()),
        };
        let foreign = [
            (*r#async, "ASYNC"),
            (has_other_options, "COMMENT or a second USING"),
            (!alter_options.is_empty(), "ALGORITHM or LOCK"),
        ];
        self.reject_clauses("CREATE INDEX", &foreign, span)?;
        let name = name.as_ref().map(|name| self.plain_name(name)).transpose()?;
        let table = self.table(&table_name, Privileges::NONE)?;
        self.reject_feature(predicate.is_some(), "a partial index", "Index all rows: leave out WHERE.", span)?;
        self.reject_feature(!include.is_empty(), "INCLUDE", "Add the columns to the key, or leave them out.", span)?;
        self.reject_nulls_not_distinct(*nulls_distinct == Some(false), span)?;
        if *unique && table.is_multi() {
            return Err(self.at(super::modes::no_unique(), span));
        }
        // Each replica of a multi-leader table derives its indexes from its own rows, so they are all local.
        let hash = self.is_hash_method(method, span)? && !table.is_multi();
        self.index_parameters(with, span)?;
        let field = match &columns[..] {
            [only] if !*unique => field_call(&only.column.expr),
            _ => None,
        };
        let expression = field.map(|(column, name)| self.index_field(&table, column, name)).transpose()?;
        let source = field.map(|(column, _)| column);
        let columns = columns.iter().map(|tree| self.index_column(tree, source, &table)).collect::<Result<_>>()?;
        let (unique, if_not_exists, concurrently) = (*unique, *if_not_exists, *concurrently);
        Ok(Define::CreateIndex(CreateIndex {
            table: table.id,
            name,
            columns,
            unique,
            hash,
            expression,
            if_not_exists,
            concurrently,
        }))
    }

    /// Both methods keep their entries in order, and differ in where the entries are placed.
    fn is_hash_method(&self, method: Option<&IndexType>, span: Span) -> Result<bool> {
        let (name, exists) = match method {
            None | Some(IndexType::BTree) => return Ok(false),
            Some(IndexType::Hash) => return Ok(true),
            Some(IndexType::Custom(name)) => (located(name).0, false),
            Some(other) => (other.to_string().to_lowercase(), true),
        };
        let error = match exists {
            _ if name == "btree" || name == "hash" => return Ok(name == "hash"),
            true => self.unsupported(&format!("the index method {name}"), span),
            false => self.error(SqlState::UNDEFINED_OBJECT, format!("access method \"{name}\" does not exist"), span),
        };
        Err(error.with_hint("The index methods are btree and hash."))
    }

    fn index_field(&self, table: &Table, column: &ast::Ident, field: &str) -> Result<IndexExpression> {
        let (name, span) = located(column);
        let data_type = table.columns[self.column_of_index(table, &name, span)?].data_type;
        if data_type.array || !matches!(data_type.kind, TypeKind::Text | TypeKind::Varchar | TypeKind::Bytea) {
            let message = format!("distdb_field cannot index a column of type {}", data_type.name());
            return Err(self.error(SqlState::DATATYPE_MISMATCH, message, span).with_hint("Use text or bytea."));
        }
        if field.len() > FIELD_NAME_BYTES_MAX {
            let message = format!("the name of an indexed field has at most {FIELD_NAME_BYTES_MAX} bytes");
            return Err(self.error(SqlState::INVALID_PARAMETER_VALUE, message, span).with_hint("Use a shorter name."));
        }
        Ok(IndexExpression::Field(field.into()))
    }

    /// `source` is the column that the tree's expression reads, if that is a field.
    fn index_column(&self, tree: &ast::IndexColumn, source: Option<&ast::Ident>, table: &Table) -> Result<IndexColumn> {
        fiber::charge(10 * table.columns.len());
        let ast::IndexColumn { column, operator_class } = tree;
        let ast::OrderByExpr { expr, options: ast::OrderByOptions { sort, nulls_first }, with_fill } = column;
        let (operand, collation) = match expr {
            ast::Expr::Collate { expr, collation } => (&**expr, Some(collation)),
            other => (other, None),
        };
        let ((ast::Expr::Identifier(name), _) | (_, Some(name))) = (operand, source) else {
            let hint = "Store the value in a column and index that. An index that is not unique may instead have \
                distdb_field(column, 'name') as its only column.";
            return Err(self.unsupported("an index on an expression", expr.span()).with_hint(hint));
        };
        let (name, span) = located(name);
        let foreign = [(with_fill.is_some(), "WITH FILL"), (matches!(sort, Some(ast::OrderBySort::Using(_))), "USING")];
        self.reject_clauses("an index column", &foreign, span)?;
        let stored = &table.columns[self.column_of_index(table, &name, span)?];
        if let Some(collation) = collation {
            self.check_collation(collation, stored.data_type)?;
        }
        match operator_class {
            Some(class) => self.check_operator_class(class, stored.data_type)?,
            None => self.check_indexable(stored.data_type, span)?,
        }
        let descending = matches!(sort, Some(ast::OrderBySort::Desc));
        Ok(IndexColumn { column: stored.id, descending, nulls_first: nulls_first.unwrap_or(descending) })
    }

    fn column_of_index(&self, table: &Table, name: &str, span: Span) -> Result<usize> {
        self.column_of_table(table, name, span).map_err(|error| {
            let plain = Error::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist"));
            let plain = match error.hint() {
                Some(hint) => plain.with_hint(hint),
                None => plain,
            };
            self.at(plain, span)
        })
    }

    /// json has neither equality nor an order.
    pub(super) fn check_indexable(&self, data_type: DataType, span: Span) -> Result<()> {
        if data_type != DataType::of(TypeKind::Json) {
            return Ok(());
        }
        let message = "data type json has no default operator class for access method \"btree\"";
        Err(self.error(SqlState::UNDEFINED_OBJECT, message, span).with_hint("Use jsonb or text for the column."))
    }

    /// The classes that exist are those of each type's own order. Text is ordered by bytes, as its pattern classes ask.
    fn check_operator_class(&self, tree: &ast::ObjectName, data_type: DataType) -> Result<()> {
        let class = self.name(tree)?;
        let stem =
            class.name.strip_suffix("_ops").filter(|_| class.schema.as_ref().is_none_or(|it| it == "pg_catalog"));
        let family = |kind: TypeKind| match kind {
            TypeKind::Varchar => TypeKind::Text,
            kind if kind.is_oid() => TypeKind::Oid,
            kind => kind,
        };
        let accepts = |kind: TypeKind| !data_type.array && family(kind) == family(data_type.kind);
        let fits = match stem {
            Some("array") => Some(data_type.array),
            Some("text_pattern" | "varchar_pattern") => Some(accepts(TypeKind::Text)),
            Some("bpchar_pattern") => Some(accepts(TypeKind::Bpchar)),
            Some("json") | None => None,
            Some(stem) => DataType::from_name(stem).filter(|it| it.kind.name() == stem).map(|it| accepts(it.kind)),
        };
        let (state, problem) = match fits {
            Some(true) => return Ok(()),
            Some(false) => (SqlState::DATATYPE_MISMATCH, format!("does not accept data type {}", data_type.name())),
            None => (SqlState::UNDEFINED_OBJECT, "does not exist for access method \"btree\"".to_owned()),
        };
        let error = self.error(state, format!("operator class \"{}\" {problem}", class.shown()), class.span);
        Err(error.with_hint("Leave out the operator class."))
    }
}

/// The column and the name in `distdb_field(column, 'name')`.
fn field_call(mut tree: &ast::Expr) -> Option<(&ast::Ident, &str)> {
    while let ast::Expr::Nested(inner) = tree {
        tree = inner;
    }
    #[rustfmt::skip]
    let ast::Expr::Function(ast::Function {
        name, args: ast::FunctionArguments::List(list), uses_odbc_syntax: false, parameters: ast::FunctionArguments::None,
        within_group, filter: None, null_treatment: None, over: None,
    }) = tree else { return None };
    let ast::FunctionArgumentList { duplicate_treatment, args, clauses } = list;
    let is_plain = duplicate_treatment.is_none() && clauses.is_empty() && within_group.is_empty();
    let is_field = matches!(&name.0[..], [ast::ObjectNamePart::Identifier(name)] if located(name).0 == "distdb_field");
    let [
        ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(ast::Expr::Identifier(column))),
        ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(ast::Expr::Value(field))),
    ] = &args[..]
    else {
        return None;
    };
    let (ast::Value::SingleQuotedString(field) | ast::Value::EscapedStringLiteral(field)) = &field.value else {
        return None;
    };
    (is_plain && is_field).then_some((column, field))
}
