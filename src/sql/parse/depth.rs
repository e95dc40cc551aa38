//! Bounds on the height of syntax trees, which are parsed, bound, cloned and dropped by recursion.
//!
//! The dialect measures each expression as it builds it ([`Height`]), and `sqlparser` counts its own recursion. What is left are
//! two chains that `sqlparser` builds in a loop, set operations and array types. Each link of those needs its own token, so
//! counting the tokens gives an upper bound ([`Shape`]).

use super::source::Source;
use crate::{
    base::{
        limits::{EXPRESSION_CHAIN_MAX, PARENTHESES_DEPTH_MAX, SET_OPERATIONS_MAX, STATEMENT_DEPTH_MAX},
        sqlstate::SqlState,
    },
    error::{Error, Result},
};
use sqlparser::{
    keywords::Keyword,
    tokenizer::{Token, TokenWithSpan},
};

/// Trees up to this height are walked on the usual stack.
const SHALLOW: usize = 64;
/// The height of a stored DEFAULT: statements get the stack that their own text needs, not what they find in the catalog.
const STORED_MAX: usize = 2 * SHALLOW + 8;
/// Operators above each other, where a call, row, CASE or subquery counts twice.
const NESTED_MAX: usize = 3 * STATEMENT_DEPTH_MAX;
/// `sqlparser` counts two levels for each nested query, and some for the statement.
const RECURSION_MAX: usize = 2 * STATEMENT_DEPTH_MAX + 20;
/// Stack for one level of `sqlparser`'s recursion, and for dropping one node. Without optimisation, as in the debug build of a
/// program that links this library, frames are many times as large.
const RECURSION_BYTES: usize = if cfg!(debug_assertions) { 384 << 10 } else { 32 << 10 };
const NODE_BYTES: usize = if cfg!(debug_assertions) { 1024 } else { 512 };

/// The height of an expression.
#[derive(Clone, Copy, Debug, Default)]
pub struct Height {
    /// What the binder recurses over. It goes along a chain of ANDs, of ORs or of arithmetic in a loop.
    nested: usize,
    total: usize,
}

impl Height {
    pub fn max(self, other: Height) -> Height {
        Height { nested: self.nested.max(other.nested), total: self.total.max(other.total) }
    }

    /// The height of a node above this one, which the binder needs so many levels for.
    pub fn above(self, levels: usize) -> Height {
        Height { nested: self.nested + levels, total: self.total + 1 }
    }

    /// The height without the top node, which took one level.
    pub fn below(self) -> Height {
        Height { nested: self.nested.saturating_sub(1), total: self.total.saturating_sub(1) }
    }

    pub fn is_allowed(self) -> bool {
        self.nested <= NESTED_MAX && self.total <= EXPRESSION_CHAIN_MAX
    }

    pub fn is_deep(self) -> bool {
        self.total > SHALLOW
    }

    /// Refuses an expression that is too tall for the catalog.
    pub fn check_stored(self) -> Result<()> {
        if self.total <= STORED_MAX {
            return Ok(());
        }
        Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, "default expression nests too deeply")
            .with_detail(format!("It may be {STORED_MAX} levels high, operators and parentheses included."))
            .with_hint("Simplify it, or give the value where rows are inserted."))
    }
}

/// What the tokens of a statement tell about its tree.
#[derive(Debug, Default)]
pub struct Shape {
    tokens: usize,
    brackets: usize,
    cases: usize,
    /// Queries, joins and set operations: each may stand above all others in the plan.
    relations: usize,
}

impl Shape {
    pub fn of(source: &Source, tokens: &[TokenWithSpan]) -> Result<Shape> {
        let mut shape = Shape { tokens: tokens.len(), ..Shape::default() };
        let (mut open, mut set_operations, mut dimensions) = (0_usize, 0, 0);
        for token in tokens {
            match &token.token {
                Token::LParen | Token::LBracket => open += 1,
                Token::RParen | Token::RBracket => open = open.saturating_sub(1),
                Token::Word(word) => match word.keyword {
                    Keyword::CASE => shape.cases += 1,
                    Keyword::UNION | Keyword::INTERSECT | Keyword::EXCEPT => set_operations += 1,
                    Keyword::SELECT | Keyword::VALUES | Keyword::JOIN => shape.relations += 1,
                    _ => {}
                },
                _ => {}
            }
            dimensions = match token.token {
                Token::LBracket => dimensions + 1,
                Token::RBracket | Token::Number(..) => dimensions,
                _ => 0,
            };
            shape.brackets = shape.brackets.max(open);
            if set_operations > SET_OPERATIONS_MAX {
                return Err(too_many_set_operations().with_position(source.position(token.span.start)));
            }
            if dimensions > STATEMENT_DEPTH_MAX {
                return Err(too_deep().with_position(source.position(token.span.start)));
            }
        }
        shape.relations += set_operations;
        Ok(shape)
    }

    /// The limit for `sqlparser`'s own count. It is no higher than these tokens can need, since the stack is sized by it.
    pub fn recursion_max(&self) -> usize {
        (3 * self.brackets + self.cases + 8).min(RECURSION_MAX)
    }

    /// Stack that suffices between two calls of the dialect, and for dropping the tree after an error.
    pub fn stack_bytes(&self) -> usize {
        let nodes = self.tokens.min(EXPRESSION_CHAIN_MAX + SET_OPERATIONS_MAX);
        (self.recursion_max() + 2) * RECURSION_BYTES + nodes * NODE_BYTES
    }

    /// The height of the whole tree, given that of its tallest expression.
    pub fn height(&self, expression: Height) -> Height {
        Height { total: expression.total + self.brackets + self.relations, ..expression }
    }
}

pub fn too_deep() -> Error {
    Error::new(SqlState::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
        .with_detail(format!(
            "A statement may nest {STATEMENT_DEPTH_MAX} queries or calls, {NESTED_MAX} operators and {PARENTHESES_DEPTH_MAX} \
             parentheses, and chain {EXPRESSION_CHAIN_MAX} of AND, OR, ||, + - * / %."
        ))
        .with_hint("Rewrite the statement with less nesting. IN and = ANY can replace a long chain of ORs.")
}

fn too_many_set_operations() -> Error {
    let message = format!("a statement can have at most {SET_OPERATIONS_MAX} of UNION, INTERSECT and EXCEPT");
    Error::new(SqlState::STATEMENT_TOO_COMPLEX, message)
        .with_hint("Write constant rows with VALUES, or split the statement.")
}
