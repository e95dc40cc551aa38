//! Exclusion constraints.

use super::{constraint::attributes, index, parameters, tablespace};
use crate::{
    base::sqlstate::SqlState,
    catalog::index::ExclusionMethod,
    error::{Error, Result},
    sql::{
        parse::utility::Reader,
        syntax::table::{CreateIndexTree, Exclusion, IndexKey},
    },
};
use sqlparser::{ast, tokenizer::Token};

/// `EXCLUDE [USING method] (key WITH =, …) …`
pub(super) fn definition(reader: &mut Reader<'_, '_>, name: Option<String>) -> Result<Exclusion> {
    reader.expect_word("exclude")?;
    let method = if reader.accept("using") { method(&reader.identifier()?)? } else { ExclusionMethod::Btree };
    let keys = reader.parenthesized(|reader| reader.list(key))?;
    let mut include = Vec::new();
    if reader.accept("include") {
        include = reader.parenthesized(|reader| reader.list(index::included_column))?;
    }
    let parameters = if reader.accept("with") { parameters(reader)? } else { Vec::new() };
    if reader.accept_all(&["using", "index", "tablespace"]) {
        tablespace(reader)?;
    }
    let predicate = reader.accept("where").then(|| reader.parenthesized(|it| it.expression_text())).transpose()?;
    let attributes = attributes(reader, true)?;
    attributes.check("EXCLUDE")?;
    let index = CreateIndexTree {
        name,
        table: ast::ObjectName(Vec::new()),
        unique: true,
        concurrently: false,
        if_not_exists: false,
        method: None,
        keys,
        include,
        nulls_not_distinct: false,
        parameters,
        predicate,
    };
    Ok(Exclusion { index, method, deferral: attributes.deferral })
}

fn method(name: &str) -> Result<ExclusionMethod> {
    let (state, problem) = match name {
        "btree" => return Ok(ExclusionMethod::Btree),
        "hash" => return Ok(ExclusionMethod::Hash),
        "gist" => return Ok(ExclusionMethod::Gist),
        "spgist" => return Ok(ExclusionMethod::Spgist),
        "gin" | "brin" => (SqlState::FEATURE_NOT_SUPPORTED, "does not support exclusion constraints"),
        _ => (SqlState::UNDEFINED_OBJECT, "does not exist"),
    };
    Err(Error::new(state, format!("access method \"{name}\" {problem}")).with_hint("Use btree."))
}

fn key(reader: &mut Reader<'_, '_>) -> Result<IndexKey> {
    let key = index::key(reader)?;
    reader.expect_word("with")?;
    if reader.accept("operator") {
        reader.parenthesized(equality)?
    } else {
        equality(reader)?
    };
    Ok(key)
}

/// `[schema.]=`
fn equality(reader: &mut Reader<'_, '_>) -> Result<()> {
    if reader.peek(1) == "." {
        reader.word()?;
        reader.expect(&Token::Period)?;
    }
    if reader.accept_token(&Token::Eq) {
        return Ok(());
    }
    if reader.is_at_end() || !reader.peek(0).is_empty() {
        return reader.here();
    }
    Err(Error::unsupported("EXCLUDE with an operator other than =").with_hint(OVERLAP_HINT))
}

/// A check alone would let two open transactions both pass.
pub(super) const OVERLAP_HINT: &str = "Check the rows in a trigger, and write the table only at SERIALIZABLE. Or write it only at \
    READ COMMITTED, and let the trigger lock the key with pg_advisory_xact_lock before it checks. No check is safe at REPEATABLE READ.";
