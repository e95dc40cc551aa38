//! Text → syntax trees, bounded.
//!
//! `sqlparser` (PostgreSQL dialect) does the grammar of queries and DDL; [`utility`] parses the statements it does not
//! know or reads differently from PostgreSQL, and [`rewrite`] and [`strings`] turn a few spellings into ones it takes.
//! Nothing here looks at the catalog.
//!
//! Invariants: a text of any bytes gives a tree or an [`Error`], never a panic or a stack overflow ([`depth`] bounds
//! nesting before the grammar runs); a syntax error names the token and its position as PostgreSQL does ([`errors`]).
//!
//! Start at [`script`].

mod copy;
mod cursor;
mod depth;
mod dialect;
mod errors;
mod rewrite;
mod session;
mod source;
mod strings;
mod unsupported;
mod utility;
mod weight;
mod wildcard;

use crate::{
    base::{limits::IDENTIFIER_BYTES_MAX, sqlstate::SqlState},
    error::{Error, Result},
};
use source::Source;
use sqlparser::{
    ast,
    dialect::PostgreSqlDialect,
    parser::Parser,
    tokenizer::{Token, TokenWithSpan, Tokenizer},
};
use std::sync::Arc;

pub use source::Source as SourceText;
pub use utility::{AnalyzeTree, CopyOptionValue, CopyTree, ExplainTree, SetScope, SettingValue, UtilityTree};
pub use weight::{kept_bytes, memory_bytes, text_bytes_max};

/// Nesting that the grammar itself is allowed; [`depth`] refuses deeper statements before.
const RECURSION_MAX: usize = 4 * crate::base::limits::STATEMENT_DEPTH_MAX;
/// Stack for a statement, and for one that nests deeply: trees are built, bound and dropped by recursion. Grammar that was compiled
/// without optimisation, as in the debug build of a program that links this library, needs many times as much.
const STACK_BYTES: usize = if cfg!(debug_assertions) { 8 << 20 } else { 1 << 20 };
const DEEP_STACK_BYTES: usize = if cfg!(debug_assertions) { 512 << 20 } else { 64 << 20 };

/// Tokens that are looked at to tell what a statement is, space between them included.
const FIRST_TOKENS: usize = 8;

/// One statement of a script. Cheap to clone.
#[derive(Clone)]
pub struct Parsed {
    /// Its own text, without the semicolon and the space around it.
    pub text: String,
    pub(in crate::sql) source: Arc<Source>,
    tree: Option<Arc<Tree>>,
    /// Whether it nests so deeply that whoever walks the tree needs more stack.
    deep: bool,
    /// Identifiers that were cut, in full.
    long_names: Vec<String>,
}

/// What a statement was parsed into.
#[derive(Clone, Debug)]
pub enum Tree {
    Sql(Box<ast::Statement>),
    Utility(UtilityTree),
    Explain(ExplainTree),
    Copy(Box<CopyTree>),
    /// Nothing but space and comments.
    Empty,
}

impl Parsed {
    /// The syntax tree.
    pub fn tree(&self) -> &Tree {
        self.tree.as_deref().unwrap_or(&Tree::Empty)
    }

    /// A statement with nothing in it.
    pub fn empty() -> Parsed {
        Parsed {
            text: String::new(),
            source: Arc::new(Source::new("")),
            tree: None,
            deep: false,
            long_names: Vec::new(),
        }
    }

    /// Whether it is one that a failed transaction still takes: COMMIT, ROLLBACK, ROLLBACK TO.
    pub fn ends_transaction(&self) -> bool {
        match self.tree() {
            Tree::Utility(UtilityTree::Commit { .. } | UtilityTree::Rollback { .. }) => true,
            Tree::Sql(statement) => matches!(**statement, ast::Statement::Rollback { .. }),
            _ => false,
        }
    }

    /// What there is to say about names that are too long.
    pub fn notices(&self) -> impl Iterator<Item = Error> {
        self.long_names.iter().map(|name| {
            let cut = super::names::cut(name.clone());
            Error::new(SqlState::NAME_TOO_LONG, format!("identifier \"{name}\" will be truncated to \"{cut}\""))
        })
    }

    /// Whether there is nothing in it.
    pub fn is_empty(&self) -> bool {
        matches!(self.tree(), Tree::Empty)
    }

    /// Runs `walk`, which recurses over the tree, with as much stack as this tree needs.
    pub fn with_stack<T>(&self, walk: impl FnOnce() -> T) -> T {
        on_stack(self.deep, walk)
    }
}

impl Drop for Parsed {
    fn drop(&mut self) {
        if self.deep {
            let tree = self.tree.take();
            on_stack(true, || drop(tree));
        }
    }
}

impl std::fmt::Debug for Parsed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Parsed").field("text", &self.text).finish_non_exhaustive()
    }
}

fn on_stack<T>(deep: bool, run: impl FnOnce() -> T) -> T {
    let bytes = if deep { DEEP_STACK_BYTES } else { STACK_BYTES };
    crate::base::fiber::with_stack(bytes, bytes + STACK_BYTES, run)
}

/// Parses a script: statements separated by semicolons. Empty statements between semicolons are left out; a script
/// with nothing in it is one [`Tree::Empty`].
pub fn script(text: &str) -> Result<Vec<Parsed>> {
    let source = Arc::new(Source::new(text));
    let tokens = tokenize(&source)?;
    let mut statements = Vec::new();
    for (tokens, end) in split(tokens) {
        if tokens.iter().all(|token| matches!(token.token, Token::Whitespace(_))) {
            continue;
        }
        statements.push(statement(&source, tokens, end)?);
    }
    if statements.is_empty() {
        let text = String::new();
        statements.push(Parsed { text, source, tree: None, deep: false, long_names: Vec::new() });
    }
    Ok(statements)
}

/// Parses a DEFAULT as the catalog keeps it, and shows it to `walk`, which recurses over it. It must be shallow: statements are
/// given the stack that their own text needs, not what they find in the catalog.
pub fn with_expression<T>(text: &str, walk: impl FnOnce(&ast::Expr, &Source) -> Result<T>) -> Result<T> {
    let source = Source::new(text);
    let tokens = tokenize(&source)?;
    if depth::check(&source, &tokens)? > depth::SHALLOW {
        return Err(depth::too_deep_to_keep());
    }
    on_stack(false, || {
        let mut parser = parser(tokens);
        let parsed = parser.parse_expr().map_err(|error| errors::syntax(&source, &parser, error))?;
        match parser.peek_token().token {
            Token::EOF => walk(&parsed, &source),
            _ => Err(errors::at_token(&source, &parser.peek_token())),
        }
    })
}

fn tokenize(source: &Source) -> Result<Vec<TokenWithSpan>> {
    let mut tokens = Tokenizer::new(&dialect::Tokens, source.text())
        .tokenize_with_location()
        .map_err(|error| errors::tokenizer(source, &error))?;
    strings::join(source, &mut tokens)?;
    rewrite::tokens(&mut tokens);
    Ok(tokens)
}

fn parser(tokens: Vec<TokenWithSpan>) -> Parser<'static> {
    Parser::new(&PostgreSqlDialect {}).with_recursion_limit(RECURSION_MAX).with_tokens_with_locations(tokens)
}

/// Cuts the tokens at semicolons; with each statement the location where it ends.
fn split(tokens: Vec<TokenWithSpan>) -> Vec<(Vec<TokenWithSpan>, Option<sqlparser::tokenizer::Location>)> {
    let mut statements = Vec::new();
    let mut current = Vec::new();
    for token in tokens {
        if token.token == Token::SemiColon {
            statements.push((std::mem::take(&mut current), Some(token.span.start)));
        } else if token.token != Token::EOF {
            current.push(token);
        }
    }
    statements.push((current, None));
    statements
}

fn statement(
    source: &Arc<Source>,
    tokens: Vec<TokenWithSpan>,
    end: Option<sqlparser::tokenizer::Location>,
) -> Result<Parsed> {
    let deep = depth::check(source, &tokens)? > depth::SHALLOW;
    let start = tokens.iter().find(|token| !matches!(token.token, Token::Whitespace(_))).map(|token| token.span.start);
    let start = start.map_or(0, |location| source.offset(location));
    let stop = end.map_or(source.text().len(), |location| source.offset(location)).max(start);
    let text = source.text().get(start..stop).unwrap_or_default().trim_end().to_owned();
    let long_names = long_names(&tokens);
    let tree =
        on_stack(deep, || tree(source, tokens, end)).map_err(|error| errors::at_semicolon(source, error, end))?;
    Ok(Parsed { text, source: source.clone(), tree: Some(Arc::new(tree)), deep, long_names })
}

/// The identifiers that are longer than names may be, as they would be if they were not cut.
fn long_names(tokens: &[TokenWithSpan]) -> Vec<String> {
    let word = |token: &TokenWithSpan| match &token.token {
        Token::Word(word) if word.value.len() > IDENTIFIER_BYTES_MAX => Some(match word.quote_style {
            Some(_) => word.value.clone(),
            None => word.value.to_lowercase(),
        }),
        _ => None,
    };
    tokens.iter().filter_map(word).collect()
}

fn tree(source: &Source, tokens: Vec<TokenWithSpan>, end: Option<sqlparser::tokenizer::Location>) -> Result<Tree> {
    wildcard::check(source, &tokens)?;
    let first: Vec<TokenWithSpan> = tokens.iter().take(FIRST_TOKENS).cloned().collect();
    let mut parser = parser(tokens);
    let tree = utility::parse(source, &mut parser, end).map_err(|error| unsupported::instead_of(error, &first))?;
    let next = parser.peek_token();
    if next.token != Token::EOF {
        return Err(unsupported::instead_of(errors::at_token(source, &next), &first));
    }
    Ok(tree)
}

#[cfg(test)]
mod tests;
