//! CREATE INDEX, ALTER INDEX and REINDEX.

use super::{
    alter::parameter_names, collation, constraint, invalid_syntax, located_name, object_name, parameters,
    partitions_are_no_tables, relation, tablespace,
};
use crate::{
    base::fiber,
    error::{Error, Result},
    sql::{
        parse::{tokens, utility::Reader},
        syntax::table::{CreateIndexTree, IndexKey, KeyValue, ReindexTarget, TableStatement},
    },
};
use sqlparser::tokenizer::Token;

/// What follows CREATE.
pub(super) fn create(reader: &mut Reader<'_, '_>) -> Result<TableStatement> {
    let unique = reader.accept("unique");
    reader.expect_word("index")?;
    let concurrently = reader.accept("concurrently");
    let if_not_exists = reader.accept_all(&["if", "not", "exists"]);
    let name = (if_not_exists || !reader.next_is("on")).then(|| reader.identifier()).transpose()?;
    reader.expect_word("on")?;
    let table = relation(reader)?;
    let mut method = reader.accept("using").then(|| reader.identifier()).transpose()?;
    let keys = reader.parenthesized(|reader| reader.list(key))?;
    let mut include = Vec::new();
    if reader.accept("include") {
        include = reader.parenthesized(|reader| reader.list(included_column))?;
    }
    let nulls_not_distinct = constraint::nulls_not_distinct(reader)?;
    let parameters = if reader.accept("with") { parameters(reader)? } else { Vec::new() };
    if reader.accept("tablespace") {
        tablespace(reader)?;
    }
    let predicate = reader.accept("where").then(|| reader.expression_text()).transpose()?;
    // The first release also takes the method last.
    if method.is_none() && reader.accept("using") {
        method = Some(reader.identifier()?);
    }
    Ok(TableStatement::CreateIndex(CreateIndexTree {
        name,
        table,
        unique,
        concurrently,
        if_not_exists,
        method,
        keys,
        include,
        nulls_not_distinct,
        parameters,
        predicate,
    }))
}

pub(super) fn included_column(reader: &mut Reader<'_, '_>) -> Result<sqlparser::ast::Ident> {
    if reader.peek(0) == "(" || reader.peek(1) == "(" {
        return Err(Error::unsupported("an expression in INCLUDE").with_hint("Make the expression a key column."));
    }
    located_name(reader)
}

pub(super) fn key(reader: &mut Reader<'_, '_>) -> Result<IndexKey> {
    let value = if reader.peek(0) == "(" {
        KeyValue::Expression(reader.parenthesized(|reader| reader.expression_text())?)
    } else if matches!(reader.peek(1), "(" | ".") {
        KeyValue::Expression(reader.text_of(skip_call)?.1)
    } else {
        KeyValue::Column(located_name(reader)?)
    };
    let collation = collation(reader)?;
    let has_class = tokens::is_name(reader.parser.peek_token_ref())
        && !matches!((reader.peek(0), reader.peek(1)), ("nulls", "first" | "last"));
    let class = has_class.then(|| object_name(reader)).transpose()?;
    if has_class && reader.peek(0) == "(" {
        return Err(Error::unsupported("parameters of an operator class").with_hint("Leave them out."));
    }
    let descending = !reader.accept("asc") && reader.accept("desc");
    let nulls_first = match reader.accept("nulls") {
        true if reader.accept("first") => Some(true),
        true => reader.expect_word("last").map(|()| Some(false))?,
        false => None,
    };
    Ok(IndexKey { value, collation, class, descending, nulls_first })
}

/// Moves past a function call. The grammar of expressions would read on into COLLATE or an operator, so the binder parses it.
fn skip_call(reader: &mut Reader<'_, '_>) -> Result<()> {
    reader.word()?;
    while reader.accept_token(&Token::Period) {
        reader.word()?;
    }
    reader.expect(&Token::LParen)?;
    let mut depth = 1_usize;
    while depth > 0 {
        fiber::charge(30);
        match reader.peek(0) {
            "(" => depth += 1,
            ")" => depth -= 1,
            _ if reader.is_at_end() => return reader.here(),
            _ => {}
        }
        reader.parser.advance_token();
    }
    Ok(())
}

/// What follows ALTER INDEX.
pub(super) fn alter(reader: &mut Reader<'_, '_>) -> Result<TableStatement> {
    if reader.next_are(&["all", "in"]) {
        return Err(Error::unsupported("ALTER INDEX ALL IN TABLESPACE").with_hint("The only tablespace is pg_default."));
    }
    let if_exists = reader.accept_all(&["if", "exists"]);
    let name = object_name(reader)?;
    let (mut set, mut reset) = (Vec::new(), Vec::new());
    reader.list(|reader| match (reader.peek(0), reader.peek(1)) {
        ("attach", "partition") => Err(partitions_are_no_tables("ATTACH PARTITION")),
        ("alter", _) => Err(Error::unsupported("ALTER INDEX … SET STATISTICS")
            .with_hint("ANALYZE gathers statistics of columns, not of expressions.")),
        ("set", "tablespace") => reader.expect_all(&["set", "tablespace"]).and_then(|()| tablespace(reader)),
        ("reset", _) => {
            reader.parser.advance_token();
            parameter_names(reader).map(|names| reset.extend(names))
        }
        _ => {
            reader.expect_word("set")?;
            parameters(reader).map(|options| set.extend(options))
        }
    })?;
    Ok(TableStatement::AlterIndex { name, if_exists, set, reset })
}

/// What follows REINDEX.
pub(super) fn reindex(reader: &mut Reader<'_, '_>) -> Result<TableStatement> {
    let mut concurrently = false;
    if reader.peek(0) == "(" {
        reader.parenthesized(|reader| reader.list(|reader| reindex_option(reader, &mut concurrently)))?;
    }
    let target = match reader.peek(0) {
        "index" => ReindexTarget::Index,
        "table" => ReindexTarget::Table,
        "schema" => ReindexTarget::Schema,
        "database" => ReindexTarget::Database,
        "system" => ReindexTarget::System,
        _ => return reader.here(),
    };
    reader.parser.advance_token();
    concurrently |= reader.accept("concurrently");
    if matches!(target, ReindexTarget::Database | ReindexTarget::System)
        && reader.parser.peek_token_ref().token == sqlparser::tokenizer::Token::EOF
    {
        return Err(Error::unsupported("REINDEX without a name").with_hint("Name the database."));
    }
    Ok(TableStatement::Reindex { target, name: object_name(reader)?, concurrently })
}

fn reindex_option(reader: &mut Reader<'_, '_>, concurrently: &mut bool) -> Result<()> {
    let name = reader.word()?;
    if name == "tablespace" {
        return tablespace(reader);
    }
    if name != "verbose" && name != "concurrently" {
        return Err(invalid_syntax(reader, format!("unrecognized REINDEX option \"{name}\"")));
    }
    let value = if matches!(reader.peek(0), "," | ")") { "true".to_owned() } else { reader.option_word()? };
    let is_on = match value.to_ascii_lowercase().as_str() {
        "true" | "on" | "1" => true,
        "false" | "off" | "0" => false,
        _ => return Err(invalid_syntax(reader, format!("{name} requires a Boolean value"))),
    };
    if name == "concurrently" {
        *concurrently = is_on;
    }
    Ok(())
}
