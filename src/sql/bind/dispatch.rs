//! Hands each kind of statement to the code that binds it, and binds EXPLAIN.

use super::{
    Binder, Bound,
    copy::bind_copy,
    ddl::{
        database::{create_database, database_statement},
        edit::{catalog_edit, create_from_query, table_or_view},
        table::table_statement,
    },
    refusal::reject_clauses,
    utility::bind_utility,
};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    sql::{
        define::Define,
        names,
        parse::{ExplainTree, Tree},
        statement::{ExplainFormat, ExplainShape},
        utility::Utility,
    },
};
use sqlparser::{ast, tokenizer::Span};

pub(super) fn bind_tree(binder: &mut Binder<'_>, tree: &Tree) -> Result<Bound> {
    match tree {
        Tree::Sql(statement) => bind_sql(binder, statement),
        Tree::CreateDatabase(statement, options) => {
            create_database(binder.context, binder.source, statement, options).map(Bound::Define)
        }
        Tree::Access(statement) => Ok(Bound::Define(Define::Access(statement.clone()))),
        Tree::Edit(statement) => Ok(catalog_edit(statement)),
        Tree::FromQuery(statement) => create_from_query(binder, statement),
        Tree::Routine(tree) => binder.routine_statement(tree).map(Bound::Query),
        Tree::Table(statement) => table_statement(binder, statement).map(Bound::Define),
        Tree::TableOrView(table, view) => table_or_view(binder, table, view),
        Tree::Utility(utility) => bind_utility(binder, utility).map(Bound::Utility),
        Tree::Explain(explain) => bind_explain(binder, explain),
        Tree::Copy(copy) => bind_copy(binder, copy),
        Tree::Unsupported(error) => Err(error.clone()),
        Tree::Empty => Ok(Bound::Utility(Utility::Empty)),
    }
}

pub(super) fn bind_sql(binder: &mut Binder<'_>, statement: &ast::Statement) -> Result<Bound> {
    match statement {
        ast::Statement::Query(query) => binder.query_or_write(query),
        ast::Statement::Merge(merge) => binder.merge(merge),
        ast::Statement::Insert(insert) => binder.insert(insert),
        ast::Statement::Update(update) => binder.update(update),
        ast::Statement::Delete(delete) => binder.delete(delete),
        ast::Statement::Savepoint { name } => Ok(Bound::Utility(Utility::Savepoint(names::fold(name)))),
        ast::Statement::ReleaseSavepoint { name } => Ok(Bound::Utility(Utility::ReleaseSavepoint(names::fold(name)))),
        ast::Statement::Rollback { savepoint: Some(name), chain } => {
            reject_clauses(binder.source, "ROLLBACK TO", &[(*chain, "AND CHAIN")], Span::empty())?;
            Ok(Bound::Utility(Utility::RollbackTo(names::fold(name))))
        }
        other => database_statement(binder.context, binder.source, other).map(Bound::Define),
    }
}

fn bind_explain(binder: &mut Binder<'_>, explain: &ExplainTree) -> Result<Bound> {
    let (mut analyze, mut verbose, mut costs, mut timing) = (false, false, true, true);
    let (mut summary, mut format) = (None, ExplainFormat::Text);
    for (name, value) in &explain.options {
        let on = !matches!(value.as_str(), "false" | "off" | "0");
        match name.as_str() {
            "analyze" => analyze = on,
            "verbose" => verbose = on,
            "costs" => costs = on,
            "timing" => timing = on,
            "summary" => summary = Some(on),
            "format" if value == "text" => {}
            "format" if value == "json" => format = ExplainFormat::Json,
            "format" => return Err(Error::unsupported(format_args!("EXPLAIN (FORMAT {})", value.to_uppercase()))),
            "buffers" | "settings" | "wal" => {}
            _ => {
                let message = format!("unrecognized EXPLAIN option \"{name}\"");
                return Err(Error::new(SqlState::SYNTAX_ERROR, message));
            }
        }
    }
    let statement = Box::new(bind_tree(binder, &explain.statement)?);
    let summary = summary.unwrap_or(analyze);
    Ok(Bound::Explain { statement, shape: ExplainShape { analyze, verbose, costs, timing, summary, format } })
}
