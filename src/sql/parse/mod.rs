//! Text → syntax trees, as PostgreSQL 15 reads it and at bounded cost.
//!
//! [`scan`] and [`tokens`] make the tokens of one statement at a time. `sqlparser` parses queries and DDL from them, with a
//! [`dialect`] that brings PostgreSQL's expressions and reserved words, after [`rewrite`] has adapted what no hook reaches.
//! [`utility`] parses the statements that `sqlparser` lacks or reads differently. The result is plain data
//! ([`syntax`](super::syntax)); [`markers`] reads the clauses that `sqlparser` has no field for. Nothing here looks at the catalog.
//!
//! Invariants: a text of any bytes gives a tree or an [`Error`], never a panic or a stack overflow ([`depth`]); parsing can be
//! preempted; a syntax error names the token and its position as PostgreSQL does ([`errors`]). A tree may hold markers for the
//! members of long lists ([`deferred`]).
//!
//! Start at [`Script`].

pub mod body;
mod collation;
mod copy;
mod cursor;
mod database;
mod deferred;
mod depth;
mod dialect;
mod dml;
mod errors;
mod expression;
mod grants;
mod identifiers;
mod json_table;
mod lists;
pub mod literal_roles;
mod locking;
pub(super) mod markers;
pub(crate) mod modifiers;
pub mod normalize;
pub(crate) mod objects;
mod operand;
pub(crate) mod plpgsql;
mod policy;
mod publication;
mod query_syntax;
pub(crate) mod reader;
mod rewrite;
mod roles;
pub(crate) mod routine;
pub(crate) mod scan;
mod script;
pub(crate) mod sequence;
mod session;
pub(crate) mod session_commands;
pub mod shape;
mod source;
pub(super) mod special;
pub(crate) mod sql_json;
pub(crate) mod statements;
mod statistics;
mod strings;
mod system_time;
pub(crate) mod table;
mod text_search;
mod tokens;
mod tree;
pub(crate) mod trigger;
pub(crate) mod types;
mod unsupported;
mod utility;
pub(crate) mod views;
mod walk;
mod weight;
pub(crate) mod zones;

use super::{keywords, syntax::utility::UtilityTree};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
};
use scan::Scanner;
use source::Source;
use sqlparser::{ast, dialect::PostgreSqlDialect, parser::Parser, tokenizer::Token};
use std::{collections::BTreeSet, ops::ControlFlow, sync::Arc};
use tokens::{OddNames, Tokens};

pub(super) use deferred::{is_deferred, items, rows, with_expression_at};
pub use script::Script;
pub use source::Source as SourceText;
pub use tree::{CreateFromQuery, ExplainTree, Tree};
pub(super) use walk::{Visited, visit, walk};
pub use weight::{kept_bytes, memory_bytes, text_bytes_max};

/// Stack for a statement, and for one that nests deeply: trees are built, bound and dropped by recursion. Grammar that was compiled
/// without optimisation, as in the debug build of a program that links this library, needs many times as much.
const STACK_BYTES: usize = if cfg!(debug_assertions) { 8 << 20 } else { 1 << 20 };
const DEEP_STACK_BYTES: usize = if cfg!(debug_assertions) { 512 << 20 } else { 64 << 20 };

/// One statement of a script. Cheap to clone.
#[derive(Clone)]
pub struct Parsed {
    /// Its own text, without the semicolon and the space around it.
    pub text: String,
    pub(in crate::sql) source: Arc<Source>,
    tree: Option<Arc<Tree>>,
    /// Whether it nests so deeply that whoever walks the tree needs more stack.
    deep: bool,
    names: OddNames,
    /// The offset of `text` in the script.
    start: usize,
    /// See [`Parsed::stand_in`].
    is_stand_in: bool,
}

impl Parsed {
    /// Parses the next statement that is not empty.
    fn read(source: &Arc<Source>, scanner: &mut Scanner<'_>) -> Result<Option<Parsed>> {
        while !scanner.is_at_end() {
            let start = scanner.clone();
            let hide = |error: Error| roles::without_password(error, source.text(), start.clone());
            let mut tokens = tokens::read(source, scanner).map_err(hide)?;
            let Some(first) = tokens.list.first() else { continue };
            let (semicolon, names) = (tokens.semicolon, std::mem::take(&mut tokens.names));
            let bytes = source.offset(first.span.start)..semicolon.unwrap_or(scanner.offset());
            let end = semicolon.map(|offset| Source::span(offset..offset).start);
            let read = dialect::parse(source, tokens, |dialect, parser| utility::parse(source, dialect, parser, end));
            let (tree, deep) = match read.map_err(|error| unsupported::instead_of(error, source, bytes.clone())) {
                Ok((tree, height)) => (tree, height.is_deep()),
                Err(error) if error.state() == SqlState::FEATURE_NOT_SUPPORTED => (Tree::Unsupported(error), false),
                Err(error) => return Err(errors::at_semicolon(source, hide(error), semicolon)),
            };
            let (text, tree, start) = (String::new(), Some(Arc::new(tree)), bytes.start);
            let mut parsed = Parsed { text, source: source.clone(), tree, deep, names, start, is_stand_in: false };
            source.text().get(bytes).unwrap_or_default().trim_ascii_end().clone_into(&mut parsed.text);
            return Ok(Some(parsed));
        }
        Ok(None)
    }

    /// The only statement of a script that has the same [shape](shape::Shape) as this one's, without parsing it. The tree still has
    /// this one's literals, so it tells only the kind of the statement. The binder parses the text if it comes to need it.
    pub fn stand_in(&self, script: &str) -> Option<Parsed> {
        let behind = self.script_text().len() - self.start - self.text.len();
        Some(Parsed {
            text: script.get(self.start..script.len().checked_sub(behind)?)?.to_owned(),
            source: Arc::new(Source::new(script)),
            tree: self.tree.clone(),
            deep: self.deep,
            names: self.names.clone(),
            start: self.start,
            is_stand_in: true,
        })
    }

    /// Whether it comes from [`Parsed::stand_in`].
    #[inline]
    pub fn is_stand_in(&self) -> bool {
        self.is_stand_in
    }

    /// Parses the text of a stand-in. `None` for any other statement.
    pub(super) fn with_own_tree(&self) -> Result<Option<Parsed>> {
        if self.is_stand_in { Script::new(self.script_text())?.next() } else { Ok(None) }
    }

    /// The statement with those unquoted names folded by Unicode's rules for which `chosen` holds; `None` if there are none.
    /// Release 0.1.0 folded all names so, and its catalogs have `ärger` for what was created as `Ärger`.
    pub(super) fn with_unicode_folding(&self, chosen: impl Fn(&str) -> bool) -> Result<Option<Parsed>> {
        let names: BTreeSet<String> = self.names.with_capitals.iter().filter(|name| chosen(name)).cloned().collect();
        if names.is_empty() {
            return Ok(None);
        }
        let mut source = Source::new(&self.text);
        source.unicode_folded = names;
        Parsed::read(&Arc::new(source), &mut Scanner::new(&self.text, 0..self.text.len()))
    }

    /// Its text as logs may show it: without a password.
    pub fn redacted(&self) -> std::borrow::Cow<'_, str> {
        roles::redacted(&self.text).map_or(self.text.as_str().into(), Into::into)
    }

    /// The text of its whole script, which the positions of errors refer to.
    pub fn script_text(&self) -> &str {
        self.source.text()
    }

    /// The same, to be kept.
    pub fn script(&self) -> &Arc<Source> {
        &self.source
    }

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
            names: OddNames::default(),
            start: 0,
            is_stand_in: false,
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
        self.names.long.iter().map(|name| {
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
        f.debug_struct("Parsed").field("text", &self.redacted()).finish_non_exhaustive()
    }
}

fn on_stack<T>(deep: bool, run: impl FnOnce() -> T) -> T {
    let bytes = if deep { DEEP_STACK_BYTES } else { STACK_BYTES };
    crate::base::fiber::with_stack(bytes, bytes + STACK_BYTES, run)
}

/// All statements of a [`Script`] at once.
pub fn script(text: &str) -> Result<Vec<Parsed>> {
    let mut script = Script::new(text)?;
    std::iter::from_fn(|| script.next().transpose()).collect()
}

/// Parses a stored expression, and shows it to `walk`, which recurses over it.
pub fn with_expression<T>(text: &str, walk: impl FnOnce(&ast::Expr, &Source) -> Result<T>) -> Result<T> {
    with_height(text, |tree, source, _| walk(tree, source))
}

/// Fails with 54001 for a DEFAULT that is taller than the nodes of earlier releases can read.
pub fn check_default_height(text: &str) -> Result<()> {
    with_height(text, |_, _, height| height.check_stored())
}

fn with_height<T>(text: &str, walk: impl FnOnce(&ast::Expr, &Source, depth::Height) -> Result<T>) -> Result<T> {
    let source = Source::new(text);
    let read = |tokens: Tokens| {
        dialect::parse(&source, tokens, |dialect, parser| {
            dialect.expression(parser).map_err(|error| errors::syntax(&source, parser, error))
        })
    };
    let (tree, height) = match tokens::read(&source, &mut Scanner::new(text, 0..text.len())).and_then(read) {
        Ok(parsed) => parsed,
        Err(error) if error.state() == SqlState::STATEMENT_TOO_COMPLEX => return Err(error),
        Err(error) => (released_expression(text).ok_or(error)?, depth::Height::default()),
    };
    // The tree is also dropped on that stack.
    on_stack(height.is_deep(), move || walk(&tree, &source, height))
}

/// Parses a stored query, and shows it to `walk`, which recurses over it.
pub fn with_query<T>(text: &str, walk: impl FnOnce(&ast::Query, &Source) -> Result<T>) -> Result<T> {
    let source = Source::new(text);
    let tokens = tokens::read(&source, &mut Scanner::new(text, 0..text.len()))?;
    let (tree, height) = dialect::parse(&source, tokens, |dialect, parser| {
        utility::Reader { source: &source, dialect, parser, end: None }.checked(Parser::parse_query)
    })?;
    on_stack(height.is_deep(), move || walk(&tree, &source))
}

/// The words and quoted names of a text, as names.
pub fn names_in(text: &str) -> BTreeSet<String> {
    let (mut scanner, mut names) = (Scanner::new(text, 0..text.len()), BTreeSet::new());
    while let Ok(Some(lexeme)) = scanner.next() {
        names.insert(super::names::cut(super::names::unquoted(lexeme.text)));
    }
    names
}

/// The names of a text that stand before an opening parenthesis.
pub fn called_names_in(text: &str) -> BTreeSet<String> {
    let (mut scanner, mut names, mut previous) = (Scanner::new(text, 0..text.len()), BTreeSet::new(), "");
    while let Ok(Some(lexeme)) = scanner.next() {
        if lexeme.text == "(" && !previous.is_empty() {
            names.insert(super::names::cut(super::names::unquoted(previous)));
        }
        previous = lexeme.text;
    }
    names
}

/// Whether a body runs strings as code, with EXECUTE or DO. Its text then does not show all the names that it uses.
pub fn has_dynamic_sql(text: &str) -> bool {
    let (mut scanner, mut follows_do) = (Scanner::new(text, 0..text.len()), false);
    while let Ok(Some(lexeme)) = scanner.next() {
        let is = |word: &str| lexeme.text.eq_ignore_ascii_case(word);
        if is("execute") || follows_do && !is("nothing") && !is("update") {
            return true;
        }
        follows_do = is("do");
    }
    false
}

/// Release 0.1.0 stored what `sqlparser`'s own dialect had read, such as `[1, 2]` or `1 = 1 = true`, if it was shallow.
fn released_expression(text: &str) -> Option<ast::Expr> {
    const RECURSION_MAX: usize = 200;
    on_stack(true, || {
        let mut parser =
            Parser::new(&PostgreSqlDialect {}).with_recursion_limit(RECURSION_MAX).try_with_sql(text).ok()?;
        let mut tree = parser.parse_expr().ok().filter(|_| parser.peek_token_ref().token == Token::EOF)?;
        let _ = walk(&mut tree, &mut NameArrays);
        Some(tree)
    })
}

/// Reads `[1, 2]` as `ARRAY[1, 2]`.
struct NameArrays;

impl ast::VisitorMut for NameArrays {
    type Break = ();

    fn post_visit_expr(&mut self, node: &mut ast::Expr) -> ControlFlow<()> {
        if let ast::Expr::Array(array) = node {
            array.named = true;
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests;
