//! CREATE INDEX, ALTER INDEX and REINDEX.

use super::{constraint::check_storable, modes::no_unique, operator_class::operator_class, storage::index_parameters};
use crate::{
    base::{
        fiber,
        ids::{IndexId, TableId},
        limits::TABLE_COLUMNS_MAX,
        sqlstate::SqlState,
        types::TypeKind,
    },
    catalog::{
        Index, IndexColumn, IndexExpression, IndexMethod, KeyExpression, KeyOptions, Privileges, Relation, Table,
        index::ExclusionMethod,
    },
    error::{Error, Result},
    sql::{
        bind::{
            BindContext, Binder,
            collation::collation_named,
            compare::unnested,
            new_values::key_name,
            relation::{Name, located},
            stored::{Purpose, Row, store_expression},
        },
        define::{CreateIndex, Define, Reindex},
        parse::{self, SourceText},
        syntax::table::{CreateIndexTree, Exclusion, IndexKey, KeyValue, ReindexTarget},
    },
};
use sqlparser::{
    ast::{self, Spanned},
    tokenizer::Span,
};
use std::sync::Arc;

const FIELD_NAME_BYTES_MAX: usize = 255;

/// What a key column turns out to hold.
enum Key {
    Column(ast::Ident),
    /// `distdb_field(column, 'name')`
    Field(ast::Ident, String),
    Expression(String),
}

pub(super) fn create_index(binder: &mut Binder<'_>, tree: &CreateIndexTree) -> Result<Define> {
    let table_name = binder.name(&tree.table)?;
    let table = binder.table(&table_name, Privileges::NONE)?;
    index_of_table(binder, table, tree, table_name.span).map(Define::CreateIndex)
}

/// The index of an exclusion constraint.
pub fn exclusion_index(table: &Arc<Table>, tree: &Exclusion, context: &BindContext<'_>) -> Result<CreateIndex> {
    let source = SourceText::new("");
    let bound = index_of_table(&Binder::new(context, &source), table.clone(), &tree.index, Span::empty());
    let mut create = bound.map_err(Error::without_position)?;
    if tree.method == ExclusionMethod::Gist && !context.catalog.has_extension(context.database, "btree_gist") {
        let message = "the key has no default operator class for access method \"gist\"";
        return Err(
            Error::new(SqlState::UNDEFINED_OBJECT, message).with_hint("Use btree, or CREATE EXTENSION btree_gist.")
        );
    }
    create.index.hash &= !table.is_multi();
    create.index = Index { constraint: true, exclusion: Some(tree.method), deferral: tree.deferral, ..create.index };
    Ok(create)
}

fn index_of_table(binder: &Binder<'_>, table: Arc<Table>, tree: &CreateIndexTree, span: Span) -> Result<CreateIndex> {
    if tree.unique && table.is_multi() {
        return Err(binder.at(no_unique(), span));
    }
    if tree.keys.len() + tree.include.len() > TABLE_COLUMNS_MAX {
        let message = format!("cannot use more than {TABLE_COLUMNS_MAX} columns in an index");
        return Err(binder.error(SqlState::TOO_MANY_COLUMNS, message, span));
    }
    let (method, is_hash) = index_method(binder.source, tree, span)?;
    let mut index = Index {
        unique: tree.unique,
        hash: is_hash,
        method,
        nulls_not_distinct: tree.nulls_not_distinct && tree.unique,
        parameters: index_parameters(binder.source, &tree.parameters, method, span)?,
        ..Index::new(IndexId::PRIMARY, 0, String::new(), Vec::new())
    };
    if let Some(text) = &tree.predicate {
        let row = Row::Table(&table);
        index.predicate = Some(store_expression(text, Purpose::IndexPredicate, row, None, binder.context)?.0);
    }
    let takes_field = tree.keys.len() == 1 && !tree.unique && tree.predicate.is_none() && tree.include.is_empty();
    let mut column_names = Vec::new();
    for key in &tree.keys {
        fiber::charge(10 * table.columns.len());
        let key = &with_outer_collation(key)?;
        column_names.push(add_index_key(binder, &table, &mut index, key, classify(&key.value, takes_field)?)?);
    }
    if index.key_options.iter().all(|options| *options == KeyOptions::default()) {
        index.key_options.clear();
    }
    for (name, span) in tree.include.iter().map(located) {
        index.include.push(table.columns[column_of_index(binder, &table, &name, span)?].id);
        column_names.push(name);
    }
    let (name, if_not_exists, concurrently) = (tree.name.clone(), tree.if_not_exists, tree.concurrently);
    Ok(CreateIndex { table: table.id, name, column_names, index, if_not_exists, concurrently })
}

/// The method, and whether it is hash. That keeps its entries in order too, and differs in where they are placed.
fn index_method(source: &SourceText, tree: &CreateIndexTree, span: Span) -> Result<(IndexMethod, bool)> {
    let method = match tree.method.as_deref() {
        None | Some("btree") => return Ok((IndexMethod::Btree, false)),
        Some("hash") => return Ok((IndexMethod::Btree, true)),
        Some("brin") => IndexMethod::Brin,
        Some("gin") => IndexMethod::Gin,
        Some("gist") => IndexMethod::Gist,
        Some("spgist") => IndexMethod::Spgist,
        Some(name) => {
            let message = format!("access method \"{name}\" does not exist");
            let error = source.error(SqlState::UNDEFINED_OBJECT, message, span);
            return Err(error.with_hint("The index methods are btree, hash, brin, gin, gist and spgist."));
        }
    };
    let lacking = if tree.unique {
        "unique indexes"
    } else if !tree.include.is_empty() && matches!(method, IndexMethod::Brin | IndexMethod::Gin) {
        "included columns"
    } else if tree.keys.iter().any(|key| key.descending || key.nulls_first.is_some()) {
        "ASC/DESC options"
    } else {
        return Ok((method, false));
    };
    let message = format!("access method \"{}\" does not support {lacking}", method.name());
    Err(source.error(SqlState::FEATURE_NOT_SUPPORTED, message, span).with_hint("Use a btree index."))
}

/// Gives the name that stands for the key in a generated index name.
fn add_index_key(binder: &Binder<'_>, table: &Table, index: &mut Index, tree: &IndexKey, key: Key) -> Result<String> {
    let (column, data_type, name, span) = match key {
        Key::Column(ref name) | Key::Field(ref name, _) => {
            if let Key::Field(_, field) = &key {
                index.expression = Some(index_field(binder, table, name, field)?);
            }
            let (name, span) = located(name);
            let column = &table.columns[column_of_index(binder, table, &name, span)?];
            (column.id, column.data_type, name, span)
        }
        Key::Expression(text) => {
            let name = key_name(&text);
            let (sql, bound) = store_expression(&text, Purpose::IndexKey, Row::Table(table), None, binder.context)?;
            let (data_type, column) = (bound.data_type(), IndexColumn::expression_id(index.expressions.len()));
            check_storable(&name, data_type)?;
            index.expressions.push(KeyExpression { sql, data_type: data_type.with_value_keys() });
            (column, data_type, name, Span::empty())
        }
    };
    let collation = tree.collation.as_ref().map(|name| collation_named(binder, name, data_type)).transpose()?;
    let collation = collation.filter(|it| it.oid() != data_type.collation_oid());
    let collation = collation.map(|it| crate::catalog::collation::oid(binder.context.catalog, it));
    let class =
        operator_class(binder, tree.class.as_ref(), index.method, data_type).map_err(|it| binder.at(it, span))?;
    index.key_options.push(KeyOptions { class, collation });
    let descending = tree.descending;
    index.columns.push(IndexColumn { column, descending, nulls_first: tree.nulls_first.unwrap_or(descending) });
    Ok(name)
}

fn index_field(binder: &Binder<'_>, table: &Table, column: &ast::Ident, field: &str) -> Result<IndexExpression> {
    let (name, span) = located(column);
    let data_type = table.columns[column_of_index(binder, table, &name, span)?].data_type;
    if data_type.array || !matches!(data_type.kind, TypeKind::Text | TypeKind::Varchar | TypeKind::Bytea) {
        let message = format!("distdb_field cannot index a column of type {}", data_type.name());
        return Err(binder.error(SqlState::DATATYPE_MISMATCH, message, span).with_hint("Use text or bytea."));
    }
    if field.len() > FIELD_NAME_BYTES_MAX {
        let message = format!("the name of an indexed field has at most {FIELD_NAME_BYTES_MAX} bytes");
        return Err(binder.error(SqlState::INVALID_PARAMETER_VALUE, message, span).with_hint("Use a shorter name."));
    }
    Ok(IndexExpression::Field(field.into()))
}

fn column_of_index(binder: &Binder<'_>, table: &Table, name: &str, span: Span) -> Result<usize> {
    binder.column_of_table(table, name, span).map_err(|error| {
        let plain = Error::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist"));
        let plain = match error.hint() {
            Some(hint) => plain.with_hint(hint),
            None => plain,
        };
        binder.at(plain, span)
    })
}

pub(super) fn alter_index(
    binder: &mut Binder<'_>,
    name: &ast::ObjectName,
    if_exists: bool,
    (set, reset): (&[ast::SqlOption], &[String]),
) -> Result<Define> {
    let name = binder.name(name)?;
    if if_exists && binder.relation(&name).is_none() {
        return Ok(Define::AlterIndex { table: None, name: name.shown(), set: Vec::new(), reset: Vec::new() });
    }
    let (table, index) = index_named(binder, &name)?;
    let is_primary_key = index.is_none();
    let set = index_parameters(binder.source, set, index.map(|index| index.method).unwrap_or_default(), name.span)?;
    if is_primary_key {
        super::storage::check_primary_key_parameters(binder.source, &set, name.span)?;
    }
    Ok(Define::AlterIndex { table: Some(table), name: name.name, set, reset: reset.to_vec() })
}

/// The index is `None` for a primary key.
fn index_named(binder: &mut Binder<'_>, name: &Name) -> Result<(TableId, Option<Index>)> {
    let found = match binder.relation(name) {
        Some(Relation::Index(table, index)) => binder.context.catalog.table(table).map(|table| (table, index)),
        Some(_) => None,
        None => return Err(binder.no_table(name)),
    };
    let Some((table, index)) = found else {
        return Err(binder.error(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is not an index", name.name), name.span));
    };
    binder.depend(table);
    binder.need(table, Privileges::NONE);
    Ok((table.id, index.and_then(|index| table.index(index).cloned())))
}

pub(super) fn reindex(
    binder: &mut Binder<'_>,
    target: ReindexTarget,
    name: &ast::ObjectName,
    concurrently: bool,
) -> Result<Define> {
    let (catalog, database, name) = (binder.context.catalog, binder.context.database, binder.name(name)?);
    let (tables, only, outside_block) = match target {
        ReindexTarget::Index => {
            let (table, index) = index_named(binder, &name)?;
            // No index has the oid 0: a primary key is the table itself, and has nothing to rebuild.
            (vec![table], Some(index.map_or(0, |index| index.oid)), None)
        }
        ReindexTarget::Table => (vec![binder.table(&name, Privileges::NONE)?.id], None, None),
        ReindexTarget::Schema => {
            let schema = catalog.resolve_schema(database, &name.name).ok_or_else(|| {
                Error::new(SqlState::INVALID_SCHEMA_NAME, format!("schema \"{}\" does not exist", name.name))
            })?;
            (catalog.tables_of(schema.id), None, Some("REINDEX SCHEMA"))
        }
        _ if catalog.database(&name.name).is_none_or(|named| named.id != database) => {
            let message = "can only reindex the currently open database";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        ReindexTarget::Database => {
            let schemas = catalog.schemas(database).filter(|schema| !catalog.is_temporary(schema.id));
            (schemas.flat_map(|schema| catalog.tables_of(schema.id)).collect(), None, Some("REINDEX DATABASE"))
        }
        ReindexTarget::System if concurrently => {
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot reindex system catalogs concurrently"));
        }
        ReindexTarget::System => (Vec::new(), None, Some("REINDEX SYSTEM")),
    };
    let outside_block = if concurrently { Some("REINDEX CONCURRENTLY") } else { outside_block };
    Ok(Define::Reindex(Reindex { tables, only, concurrently, outside_block }))
}

/// `(x COLLATE c)` is the key `x` with that collation.
fn with_outer_collation(key: &IndexKey) -> Result<IndexKey> {
    let KeyValue::Expression(text) = &key.value else { return Ok(key.clone()) };
    let split = parse::with_expression(text, |tree, source| {
        let ast::Expr::Collate { expr: _, collation } = tree else { return Ok(None) };
        let before = text.get(..source.offset(collation.span().start)).unwrap_or_default().trim_end();
        let parts = before.len().checked_sub("collate".len()).and_then(|end| before.split_at_checked(end));
        let operand = parts.filter(|(_, word)| word.eq_ignore_ascii_case("collate")).map(|(operand, _)| operand);
        let name = collation.0.iter().filter_map(|part| part.as_ident()).map(without_span);
        Ok(operand.map(|operand| (operand.trim_end().to_owned(), ast::ObjectName::from(name.collect::<Vec<_>>()))))
    });
    let Some((operand, collation)) = split.map_err(Error::without_position)? else { return Ok(key.clone()) };
    let collation = key.collation.clone().or(Some(collation));
    Ok(IndexKey { value: KeyValue::Expression(operand), collation, ..key.clone() })
}

/// The spans in the tree of a key's text are not those of the statement.
fn without_span(name: &ast::Ident) -> ast::Ident {
    ast::Ident { span: Span::empty(), ..name.clone() }
}

/// A column in parentheses is still a column.
fn classify(value: &KeyValue, takes_field: bool) -> Result<Key> {
    let text = match value {
        KeyValue::Column(name) => return Ok(Key::Column(name.clone())),
        KeyValue::Expression(text) => text,
    };
    let key = parse::with_expression(text, |tree, _| {
        Ok(match (unnested(tree), field_call(tree)) {
            (ast::Expr::Identifier(name), _) => Key::Column(without_span(name)),
            (_, Some((column, field))) if takes_field => Key::Field(without_span(column), field.to_owned()),
            _ => Key::Expression(text.clone()),
        })
    });
    key.map_err(Error::without_position)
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
