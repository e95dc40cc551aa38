//! Errors for syntax that the parser accepts and binding refuses: that of other databases, and missing features of PostgreSQL.

use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    sql::{names, parse::SourceText},
};
use sqlparser::{
    ast::{self, Spanned},
    tokenizer::Span,
};

/// Whether a statement has a clause, and the clause's name.
type Clauses<'a> = &'a [(bool, &'a str)];

/// 42601 for the first of these clauses of other databases that the statement has.
pub(super) fn reject_clauses(source: &SourceText, statement: &str, clauses: Clauses<'_>, span: Span) -> Result<()> {
    match clauses.iter().find(|(present, _)| *present) {
        Some((_, clause)) => Err(no_such_clause(source, statement, clause, span)),
        None => Ok(()),
    }
}

pub(super) fn no_such_clause(source: &SourceText, statement: &str, clause: &str, span: Span) -> Error {
    source
        .error(SqlState::SYNTAX_ERROR, format!("syntax error: {statement} does not take {clause}"), span)
        .with_hint("This is not PostgreSQL's syntax. Rewrite the statement without it.")
}

/// 0A000 for a feature of PostgreSQL that is missing, if the statement uses it.
pub(super) fn reject_feature(source: &SourceText, used: bool, feature: &str, hint: &str, span: Span) -> Result<()> {
    if used { Err(source.at(Error::unsupported(feature), span).with_hint(hint)) } else { Ok(()) }
}

/// The name of an object that is not qualified by a schema.
pub(super) fn plain_name(source: &SourceText, tree: &ast::ObjectName) -> Result<String> {
    match tree.0.as_slice() {
        [ast::ObjectNamePart::Identifier(name)] => Ok(names::fold(name)),
        _ => Err(source
            .error(SqlState::SYNTAX_ERROR, "syntax error at or near \".\"", tree.span())
            .with_hint("Write this name without a schema.")),
    }
}

/// 42601 for syntax of another database.
pub(super) fn other_dialect(source: &SourceText, what: &str, span: Span) -> Error {
    source
        .error(SqlState::SYNTAX_ERROR, format!("{what} is not in PostgreSQL's language"), span)
        .with_hint("Remove it, or rewrite the statement in PostgreSQL's syntax.")
}
