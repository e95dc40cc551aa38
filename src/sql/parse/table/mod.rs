//! The grammar of CREATE TABLE, ALTER TABLE, CREATE INDEX, ALTER INDEX, REINDEX and TRUNCATE.

pub(super) mod alter;
mod column;
mod constraint;
mod exclusion;
mod index;

use super::{Tree, utility::Reader};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    sql::syntax::{
        table::{CreateTableTree, Element, Persistence, TableOptions, TableStatement},
        table_change::{LikeOptions, OnCommit},
    },
};
use sqlparser::{ast, parser::Parser, tokenizer::Token};

/// `None` for any other statement.
pub(super) fn statement(reader: &mut Reader<'_, '_>) -> Result<Option<Tree>> {
    let statement = if reader.accept("create") {
        if reader.next_is("index") || reader.next_are(&["unique", "index"]) {
            index::create(reader)?
        } else {
            let persistence = persistence(reader);
            if !reader.accept("table") {
                return Ok(None);
            }
            create_table(reader, persistence)?
        }
    } else if reader.accept_all(&["alter", "table"]) {
        alter::statement(reader)?
    } else if reader.accept_all(&["alter", "index"]) {
        index::alter(reader)?
    } else if reader.accept("reindex") {
        index::reindex(reader)?
    } else if reader.accept("truncate") {
        truncate(reader)?
    } else {
        return Ok(None);
    };
    Ok(Some(Tree::Table(Box::new(statement))))
}

/// `[GLOBAL | LOCAL] {TEMPORARY | TEMP}`, `UNLOGGED` or nothing.
pub(super) fn persistence(reader: &mut Reader<'_, '_>) -> Persistence {
    if matches!((reader.peek(0), reader.peek(1)), ("global" | "local", "temp" | "temporary")) {
        reader.parser.advance_token();
    }
    if reader.accept("temp") || reader.accept("temporary") {
        Persistence::Temporary
    } else if reader.accept("unlogged") {
        Persistence::Unlogged
    } else {
        Persistence::Permanent
    }
}

fn create_table(reader: &mut Reader<'_, '_>, persistence: Persistence) -> Result<TableStatement> {
    let if_not_exists = reader.accept_all(&["if", "not", "exists"]);
    let name = object_name(reader)?;
    if reader.next_is("of") {
        return Err(Error::unsupported("CREATE TABLE OF").with_hint("List the columns of the type."));
    }
    if reader.next_are(&["partition", "of"]) {
        return Err(partitions_are_no_tables("PARTITION OF"));
    }
    let elements =
        reader.parenthesized(|reader| if reader.peek(0) == ")" { Ok(Vec::new()) } else { reader.list(element) })?;
    if reader.next_is("inherits") {
        return Err(Error::unsupported("INHERITS").with_hint("List the parent's columns in the table, or use LIKE."));
    }
    let options = table_options(reader)?;
    Ok(TableStatement::Create(CreateTableTree { name, persistence, if_not_exists, elements, options }))
}

fn element(reader: &mut Reader<'_, '_>) -> Result<Element> {
    if reader.accept("like") {
        return Ok(Element::Like(object_name(reader)?, like_options(reader)?));
    }
    match constraint::of_table(reader)? {
        Some(constraint) => Ok(Element::Constraint(constraint)),
        None => column::definition(reader).map(Element::Column),
    }
}

fn like_options(reader: &mut Reader<'_, '_>) -> Result<LikeOptions> {
    let mut options = LikeOptions::default();
    while reader.next_is("including") || reader.next_is("excluding") {
        let is_included = reader.word()? == "including";
        let LikeOptions { comments, constraints, defaults, generated, identity, indexes, statistics, storage } =
            &mut options;
        let chosen = match reader.peek(0) {
            "all" => vec![comments, constraints, defaults, generated, identity, indexes, statistics, storage],
            "comments" => vec![comments],
            "constraints" => vec![constraints],
            "defaults" => vec![defaults],
            "generated" => vec![generated],
            "identity" => vec![identity],
            "indexes" => vec![indexes],
            "storage" => vec![storage],
            "statistics" => vec![statistics],
            // It has no effect here.
            "compression" => Vec::new(),
            _ => return reader.here(),
        };
        chosen.into_iter().for_each(|option| *option = is_included);
        reader.parser.advance_token();
    }
    Ok(options)
}

/// The clauses after the column list. WITH may also come before PARTITION BY, as in the first release.
pub(super) fn table_options(reader: &mut Reader<'_, '_>) -> Result<TableOptions> {
    let mut options = TableOptions { partition_by: partition_by(reader)?, ..TableOptions::default() };
    if reader.accept("using") {
        access_method(reader)?;
    }
    if !reader.accept_all(&["without", "oids"]) && reader.next_are(&["with", "("]) {
        reader.parser.advance_token();
        options.parameters = parameters(reader)?;
        if options.partition_by.is_none() {
            options.partition_by = partition_by(reader)?;
        }
    }
    if reader.accept_all(&["on", "commit"]) {
        options.on_commit = Some(if reader.accept("drop") {
            OnCommit::Drop
        } else if reader.accept("delete") {
            reader.expect_word("rows").map(|()| OnCommit::DeleteRows)?
        } else {
            reader.expect_all(&["preserve", "rows"]).map(|()| OnCommit::PreserveRows)?
        });
    }
    if reader.accept("tablespace") {
        tablespace(reader)?;
    }
    Ok(options)
}

fn partition_by(reader: &mut Reader<'_, '_>) -> Result<Option<ast::Expr>> {
    reader.accept_all(&["partition", "by"]).then(|| reader.expression()).transpose()
}

/// `(name [= value], …)`
fn parameters(reader: &mut Reader<'_, '_>) -> Result<Vec<ast::SqlOption>> {
    let parameter = |reader: &mut Reader<'_, '_>| {
        let key = ast::ObjectName::from(ast::Ident::with_quote('"', parameter_name(reader)?));
        if !reader.accept_token(&Token::Eq) {
            return Ok(ast::SqlOption::Ident(key));
        }
        let is_word = matches!(reader.parser.peek_token_ref().token, Token::Word(_));
        let value = match is_word && matches!(reader.peek(1), "," | ")") {
            true => ast::Expr::Identifier(ast::Ident::with_quote('"', reader.word()?)),
            false => reader.expression()?,
        };
        Ok(ast::SqlOption::KeyValue { key, value })
    };
    reader.parenthesized(|reader| reader.list(parameter))
}

/// `[namespace.]name`
fn parameter_name(reader: &mut Reader<'_, '_>) -> Result<String> {
    let name = reader.word()?;
    Ok(if reader.accept_token(&Token::Period) { format!("{name}.{}", reader.word()?) } else { name })
}

fn truncate(reader: &mut Reader<'_, '_>) -> Result<TableStatement> {
    reader.accept("table");
    let names = reader.list(relation)?;
    let restart_identity = reader.accept_all(&["restart", "identity"]);
    if !restart_identity {
        reader.accept_all(&["continue", "identity"]);
    }
    Ok(TableStatement::Truncate { names, restart_identity, cascade: reader.cascade() })
}

/// `[ONLY] name [*]`. There are no child tables, so both mean the table alone.
fn relation(reader: &mut Reader<'_, '_>) -> Result<ast::ObjectName> {
    if reader.accept("only") && reader.peek(0) == "(" {
        return reader.parenthesized(object_name);
    }
    let name = object_name(reader)?;
    reader.accept_token(&Token::Mul);
    Ok(name)
}

fn object_name(reader: &mut Reader<'_, '_>) -> Result<ast::ObjectName> {
    reader.checked(|parser| parser.parse_object_name(false))
}

fn located_name(reader: &mut Reader<'_, '_>) -> Result<ast::Ident> {
    reader.checked(Parser::parse_identifier)
}

/// `(name, …)`
fn name_list(reader: &mut Reader<'_, '_>) -> Result<Vec<String>> {
    reader.parenthesized(|reader| reader.list(|reader| reader.identifier()))
}

fn collation(reader: &mut Reader<'_, '_>) -> Result<Option<ast::ObjectName>> {
    reader.accept("collate").then(|| object_name(reader)).transpose()
}

fn tablespace(reader: &mut Reader<'_, '_>) -> Result<()> {
    match reader.identifier()?.as_str() {
        "pg_default" => Ok(()),
        name => Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("tablespace \"{name}\" does not exist"))
            .with_hint("The only tablespace is pg_default.")),
    }
}

fn access_method(reader: &mut Reader<'_, '_>) -> Result<()> {
    match reader.word()?.as_str() {
        "heap" | "default" => Ok(()),
        name => Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("access method \"{name}\" does not exist"))
            .with_hint("Choose the storage with WITH (engine = 'lsm') or WITH (engine = 'memory').")),
    }
}

fn partitions_are_no_tables(feature: &str) -> Error {
    Error::unsupported(feature).with_hint("Partitions are not tables: declare them with WITH (bounds = …).")
}

/// 42601 with a message of its own, at the next token.
fn invalid_syntax(reader: &Reader<'_, '_>, message: impl Into<String>) -> Error {
    let start = reader.parser.peek_token_ref().span.start;
    let error = Error::new(SqlState::SYNTAX_ERROR, message);
    if start.line == 0 { error } else { error.with_position(reader.source.position(start)) }
}
