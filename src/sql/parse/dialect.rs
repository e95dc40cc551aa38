//! PostgreSQL 15 as a dialect of `sqlparser`.
//!
//! `sqlparser` parses statements, queries and types. Wherever it wants an expression, [`Dialect::parse_prefix`] reads a whole one
//! ([`expression`](super::expression)), so no operator is left for its own precedence rules. That grammar never backtracks, and
//! its first error is final.

use super::{
    depth::{self, Height, Shape},
    errors, keywords, rewrite,
    source::Source,
    tokens::{self, Tokens},
};
use crate::{
    base::fiber,
    error::{Error, Result},
};
use sqlparser::{
    ast,
    dialect::{Dialect, PostgreSqlDialect},
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::{Location, Token},
};
use std::{
    any::TypeId,
    cell::{Cell, RefCell},
    collections::BTreeSet,
};

/// The result of a step of the grammar. The error itself may be in [`Postgres::failure`].
pub type Step<T> = std::result::Result<T, ParserError>;

/// Operands that may be read in all, and for each token. `sqlparser` tries each parenthesis in FROM as a subquery first and as a
/// join then, so it reads what is inside many of them many times.
const STEPS_MAX: usize = 1_000_000;
const STEPS_PER_TOKEN: usize = 4;
/// The work of parsing an operand or a name, in the units of [`fiber::charge`].
const STEP_UNITS: usize = 200;

#[derive(Debug)]
enum Failure {
    Syntax(Location),
    Other(Error, Location),
}

/// The state of parsing one statement.
#[derive(Debug)]
pub struct Postgres {
    /// The tallest expression that was completed since this was last taken.
    pub(super) tallest: Cell<Height>,
    /// Expressions that are open.
    pub(super) depth: Cell<usize>,
    pub(super) deferred_height: Height,
    /// Where a reserved word stands for a name, and may.
    pub(super) labels: RefCell<BTreeSet<Location>>,
    pub(super) stack_bytes: usize,
    steps_left: Cell<usize>,
    failure: RefCell<Option<Failure>>,
}

/// Runs `read`, which must use up the tokens. Gives its result and the height of the tree.
pub fn parse<T>(
    source: &Source,
    tokens: Tokens,
    read: impl FnOnce(&Postgres, &mut Parser<'_>) -> Result<T>,
) -> Result<(T, Height)> {
    let adapted = super::locking::adapt(super::query_syntax::adapt(super::dml::adapt(tokens.list)));
    let adapted = super::system_time::adapt(source, adapted)?;
    let (list, labels) = rewrite::tokens(source, super::modifiers::adapt(adapted)?)?;
    let shape = Shape::of(source, &list)?;
    let dialect = Postgres {
        tallest: Cell::default(),
        depth: Cell::new(0),
        deferred_height: tokens.deferred_height,
        labels: RefCell::new(labels),
        stack_bytes: shape.stack_bytes(),
        steps_left: Cell::new(STEPS_MAX + STEPS_PER_TOKEN * list.len()),
        failure: RefCell::new(None),
    };
    // With some to spare, so that the first expression does not need another segment.
    let stack_bytes = dialect.stack_bytes + dialect.stack_bytes / 2;
    fiber::with_stack(stack_bytes, 2 * stack_bytes, || {
        let mut parser =
            Parser::new(&dialect).with_recursion_limit(shape.recursion_max()).with_tokens_with_locations(list);
        let read = read(&dialect, &mut parser);
        let error = match (dialect.failure.take(), read) {
            (Some(Failure::Syntax(location)), _) => errors::at_location(source, location),
            (Some(Failure::Other(error, location)), _) if location.line == 0 => error,
            (Some(Failure::Other(error, location)), _) => error.with_position(source.position(location)),
            (None, Err(error)) => return Err(error),
            (None, Ok(_)) if parser.peek_token_ref().token != Token::EOF => return errors::here(source, &parser),
            (None, Ok(value)) => return Ok((value, shape.height(dialect.tallest.get()))),
        };
        Err(error)
    })
}

/// The [`tokens::text`] of the token that is so many ahead.
pub fn peek<'p>(parser: &'p Parser<'_>, ahead: usize) -> &'p str {
    tokens::text(parser.token_at(parser.index() + ahead))
}

/// Reads a word or a piece of punctuation if it is next.
pub fn accept(parser: &mut Parser<'_>, text: &str) -> bool {
    let found = peek(parser, 0) == text;
    if found {
        parser.advance_token();
    }
    found
}

impl Postgres {
    /// Ends parsing. This is the one error that `sqlparser` passes on without trying another reading.
    fn fail<T>(&self, failure: Failure) -> Step<T> {
        self.failure.borrow_mut().get_or_insert(failure);
        Err(ParserError::RecursionLimitExceeded)
    }

    pub(super) fn syntax_error_at<T>(&self, location: Location) -> Step<T> {
        self.fail(Failure::Syntax(location))
    }

    /// A syntax error at the next token.
    pub(super) fn syntax_error<T>(&self, parser: &Parser<'_>) -> Step<T> {
        self.syntax_error_at(parser.peek_token_ref().span.start)
    }

    /// Another error at the next token.
    pub(super) fn refuse<T>(&self, parser: &Parser<'_>, error: Error) -> Step<T> {
        self.fail(Failure::Other(error, parser.peek_token_ref().span.start))
    }

    pub(super) fn expect(&self, parser: &mut Parser<'_>, text: &str) -> Step<()> {
        if accept(parser, text) { Ok(()) } else { self.syntax_error(parser) }
    }

    /// Accounts for one operand.
    pub(super) fn step(&self, parser: &Parser<'_>) -> Step<()> {
        fiber::charge(STEP_UNITS);
        match self.steps_left.get().checked_sub(1) {
            Some(left) => self.steps_left.set(left),
            None => return self.refuse(parser, depth::too_deep()),
        }
        Ok(())
    }

    /// An expression where `sqlparser` asks for one.
    fn whole_expression(&self, parser: &mut Parser<'_>) -> Step<ast::Expr> {
        let tree = self.expression(parser)?;
        // `sqlparser` would go on with these.
        if matches!(peek(parser, 0), "." | "[") { self.syntax_error(parser) } else { Ok(tree) }
    }
}

/// Turns on optional parts of `sqlparser`'s grammar.
macro_rules! enable {
    ($($name:ident)*) => {
        $(fn $name(&self) -> bool {
            true
        })*
    };
}

impl Dialect for Postgres {
    fn dialect(&self) -> TypeId {
        TypeId::of::<PostgreSqlDialect>()
    }

    fn is_identifier_start(&self, character: char) -> bool {
        PostgreSqlDialect {}.is_identifier_start(character)
    }

    fn is_identifier_part(&self, character: char) -> bool {
        PostgreSqlDialect {}.is_identifier_part(character)
    }

    fn parse_prefix(&self, parser: &mut Parser<'_>) -> Option<Step<ast::Expr>> {
        Some(self.whole_expression(parser))
    }

    fn get_next_precedence(&self, _: &Parser<'_>) -> Option<Step<u8>> {
        Some(Ok(self.prec_unknown()))
    }

    fn is_select_item_alias(&self, explicit: bool, _: &Keyword, parser: &mut Parser<'_>) -> bool {
        let alias = parser.get_current_token();
        let is_alias = explicit || keywords::is_bare_label(tokens::text(alias));
        if is_alias && !tokens::is_name(alias) {
            self.labels.borrow_mut().insert(alias.span.start);
        }
        is_alias
    }

    fn is_table_factor_alias(&self, explicit: bool, keyword: &Keyword, parser: &mut Parser<'_>) -> bool {
        explicit || *keyword != Keyword::SET && tokens::is_name(parser.get_current_token())
    }

    /// `sqlparser` asks this for each part of a name, which is the only call that a long FROM list makes.
    fn is_identifier_generating_function_name(&self, _: &ast::Ident, _: &[ast::ObjectNamePart]) -> bool {
        fiber::charge(STEP_UNITS);
        self.steps_left.set(self.steps_left.get().saturating_sub(1));
        false
    }

    enable! {
        allow_extract_custom
        allow_extract_single_quotes
        supports_alter_column_type_using
        supports_array_typedef_with_brackets
        supports_create_index_with_clause
        supports_cte_materialization
        supports_empty_projections
        supports_exclude_constraint
        supports_filter_during_aggregation
        supports_group_by_expr
        supports_insert_table_alias
        supports_interval_options
        supports_named_fn_args_with_assignment_operator
        supports_named_fn_args_with_expr_name
        supports_order_by_using_operator
    }
}
