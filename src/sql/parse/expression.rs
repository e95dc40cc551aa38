//! Operators, with PostgreSQL's precedence and associativity. Operands are in [`operand`].

use super::{
    depth,
    dialect::{Postgres, Step, accept, peek},
    markers::SYMMETRIC,
    operand,
};
use crate::{
    base::{fiber, limits::PARENTHESES_DEPTH_MAX, sqlstate::SqlState},
    error::Error,
};
use sqlparser::{
    ast::{self, BinaryOperator, Expr, UnaryOperator},
    parser::Parser,
    tokenizer::Token,
};

/// The operators of `pg_trgm` and `citext`, which dumps name with the schema of their extension.
const EXTENSION_OPERATORS: &[&str] = &[
    "%", "<%", "%>", "<<%", "%>>", "<->", "<<->", "<->>", "<<<->", "<->>>", "=", "<>", "<", "<=", ">", ">=", "~", "~*",
    "!~", "!~*", "~~", "~~*", "!~~", "!~~*",
];

/// From the loosest to the tightest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Precedence {
    None,
    Or,
    And,
    Not,
    Is,
    Comparison,
    /// BETWEEN, IN, LIKE, ILIKE and SIMILAR TO.
    Like,
    /// Every operator that is not named here.
    Other,
    Sum,
    Product,
    Power,
    TimeZone,
    Collate,
    Sign,
    Cast,
}

/// Which operators an expression may have outside of brackets.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operators {
    All,
    /// Symbols and IS DISTINCT FROM, where a following AND, NOT, IN or COLLATE belongs to the clause.
    Restricted,
}

/// Operators of one of these kinds in a row are bound in a loop.
#[derive(PartialEq, Eq)]
enum Chain {
    And,
    Or,
    Arithmetic,
}

impl Postgres {
    pub(super) fn expression(&self, parser: &mut Parser<'_>) -> Step<Expr> {
        self.tighter_than(parser, Precedence::None, Operators::All)
    }

    /// The expression of a column's DEFAULT, of the lower bound of BETWEEN, or in POSITION.
    pub(super) fn restricted_expression(&self, parser: &mut Parser<'_>) -> Step<Expr> {
        self.tighter_than(parser, Precedence::None, Operators::Restricted)
    }

    /// One or more, separated by commas.
    pub(super) fn expressions(&self, parser: &mut Parser<'_>) -> Step<Vec<Expr>> {
        let mut trees = vec![self.expression(parser)?];
        while accept(parser, ",") {
            trees.push(self.expression(parser)?);
        }
        Ok(trees)
    }

    fn tighter_than(&self, parser: &mut Parser<'_>, floor: Precedence, operators: Operators) -> Step<Expr> {
        self.nested(parser, |parser| self.operators(parser, floor, operators))
    }

    /// Runs one level of the recursion, with the stack for it. Heights start anew inside.
    pub(super) fn nested(
        &self,
        parser: &mut Parser<'_>,
        level: impl FnOnce(&mut Parser<'_>) -> Step<Expr>,
    ) -> Step<Expr> {
        self.step(parser)?;
        let depth = self.depth.get();
        if depth > PARENTHESES_DEPTH_MAX {
            return self.refuse(parser, depth::too_deep());
        }
        self.depth.set(depth + 1);
        let siblings = self.tallest.take();
        let tree = fiber::with_stack(self.stack_bytes, 2 * self.stack_bytes, || level(parser));
        self.tallest.set(self.tallest.get().max(siblings));
        self.depth.set(depth);
        tree
    }

    fn operators(&self, parser: &mut Parser<'_>, floor: Precedence, operators: Operators) -> Step<Expr> {
        let mut tree = self.prefixed(parser, operators)?;
        let mut height = self.tallest.take().above(operand::levels(&tree));
        loop {
            if !height.is_allowed() {
                return self.refuse(parser, depth::too_deep());
            }
            let Some(precedence) = next_precedence(parser, operators).filter(|&next| next > floor) else {
                self.tallest.set(height);
                return Ok(tree);
            };
            // Query builders write `((a OR b) OR c) OR d`, which is a chain.
            tree = match (tree, precedence) {
                (Expr::Nested(inner), Precedence::And | Precedence::Or) if chain(&inner) == logic(precedence) => {
                    height = height.below();
                    *inner
                }
                (tree, _) => tree,
            };
            let continued = chain(&tree);
            tree = self.infix(parser, Box::new(tree), precedence, operators)?;
            let levels = usize::from(continued.is_none() || continued != chain(&tree));
            height = height.above(levels).max(self.tallest.take().above(1));
        }
    }

    /// An operand, or a prefix operator with all that it applies to.
    fn prefixed(&self, parser: &mut Parser<'_>, operators: Operators) -> Step<Expr> {
        let (op, floor) = match (&parser.peek_token_ref().token, peek(parser, 0)) {
            (Token::Plus, _) => (UnaryOperator::Plus, Precedence::Sign),
            (Token::Minus, _) => (UnaryOperator::Minus, Precedence::Sign),
            (_, "not") if operators == Operators::All => (UnaryOperator::Not, Precedence::Not),
            (Token::CustomBinaryOperator(_), _) => (self.prefix_operator(parser)?, Precedence::Other),
            (_, "operator") if peek(parser, 1) == "(" => (self.prefix_operator(parser)?, Precedence::Other),
            _ => return self.operand(parser),
        };
        if floor != Precedence::Other {
            parser.advance_token();
        }
        Ok(match (op, self.tighter_than(parser, floor, operators)?) {
            (UnaryOperator::Not, Expr::Exists { subquery, negated: false }) => Expr::Exists { subquery, negated: true },
            (op, operand) => Expr::UnaryOp { op, expr: Box::new(operand) },
        })
    }

    fn prefix_operator(&self, parser: &mut Parser<'_>) -> Step<UnaryOperator> {
        let symbol = self.symbol(parser)?.to_string();
        Ok(match symbol.as_str() {
            "+" => UnaryOperator::Plus,
            "-" => UnaryOperator::Minus,
            "~" => UnaryOperator::BitwiseNot,
            "@" => UnaryOperator::PGAbs,
            "!!" => UnaryOperator::PGPrefixFactorial,
            "|/" => UnaryOperator::PGSquareRoot,
            "||/" => UnaryOperator::PGCubeRoot,
            _ if parser.peek_token_ref().token == Token::EOF => return self.syntax_error(parser),
            "#" | "@-@" | "@@" | "?-" | "?|" => {
                parser.prev_token();
                return self.refuse(parser, Error::unsupported(format_args!("the operator {symbol}")));
            }
            _ => {
                // What follows may be a syntax error, which comes first.
                self.tighter_than(parser, Precedence::Other, Operators::All)?;
                let error = Error::new(SqlState::UNDEFINED_FUNCTION, format!("operator does not exist: {symbol}"));
                return self.refuse(parser, error.with_hint("The prefix operators are + - ~ @ !! |/ and ||/."));
            }
        })
    }

    /// Reads an operator that is written as a symbol or as `OPERATOR(schema.symbol)`.
    fn symbol(&self, parser: &mut Parser<'_>) -> Step<BinaryOperator> {
        let is_named = accept(parser, "operator");
        if is_named {
            self.expect(parser, "(")?;
            if let Token::Word(schema) = &parser.peek_token_ref().token {
                let operator = binary_operator(&parser.peek_nth_token_ref(2).token).map(|it| it.to_string());
                let is_of_extension = operator.is_some_and(|it| EXTENSION_OPERATORS.contains(&it.as_str()));
                if schema.value != "pg_catalog" && !is_of_extension {
                    let error = Error::new(SqlState::UNDEFINED_FUNCTION, "operator does not exist");
                    return self.refuse(parser, error.with_hint("All operators are in pg_catalog."));
                }
                parser.advance_token();
                self.expect(parser, ".")?;
            }
        }
        let Some(op) = binary_operator(&parser.peek_token_ref().token) else { return self.syntax_error(parser) };
        parser.advance_token();
        if is_named {
            self.expect(parser, ")")?;
        }
        Ok(op)
    }

    fn infix(
        &self,
        parser: &mut Parser<'_>,
        left: Box<Expr>,
        precedence: Precedence,
        operators: Operators,
    ) -> Step<Expr> {
        match precedence {
            Precedence::Or | Precedence::And => {
                parser.advance_token();
                let op = if precedence == Precedence::Or { BinaryOperator::Or } else { BinaryOperator::And };
                Ok(Expr::BinaryOp { left, op, right: self.right_operand(parser, precedence, operators)? })
            }
            Precedence::Is => self.is(parser, left, operators),
            Precedence::Like => self.membership(parser, left),
            Precedence::TimeZone if peek(parser, 1) == "local" => {
                let span = parser.next_token().span;
                let setting =
                    Expr::Value(ast::Value::SingleQuotedString("TimeZone".into()).with_span(parser.next_token().span));
                let zone = operand::call(ast::Ident::with_span(span, "current_setting"), Some(vec![setting]));
                Ok(Expr::AtTimeZone { timestamp: left, time_zone: Box::new(zone) })
            }
            Precedence::TimeZone => {
                for word in ["at", "time", "zone"] {
                    self.expect(parser, word)?;
                }
                Ok(Expr::AtTimeZone { timestamp: left, time_zone: self.right_operand(parser, precedence, operators)? })
            }
            Precedence::Collate => {
                parser.advance_token();
                let mut collation = parser.parse_object_name(false)?;
                self.check_names(parser, &mut collation)?;
                Ok(Expr::Collate { expr: left, collation })
            }
            Precedence::Cast => {
                parser.advance_token();
                let data_type = self.data_type(parser)?;
                Ok(Expr::Cast { kind: ast::CastKind::DoubleColon, expr: left, data_type, format: None })
            }
            _ => {
                let op = self.symbol(parser)?;
                if operators == Operators::All && is_quantifier(parser) {
                    return self.quantified(parser, left, op);
                }
                Ok(Expr::BinaryOp { left, op, right: self.right_operand(parser, precedence, operators)? })
            }
        }
    }

    fn right_operand(&self, parser: &mut Parser<'_>, precedence: Precedence, operators: Operators) -> Step<Box<Expr>> {
        let tree = self.tighter_than(parser, precedence, operators)?;
        let associates = !matches!(precedence, Precedence::Is | Precedence::Comparison | Precedence::Like);
        if !associates && next_precedence(parser, operators) == Some(precedence) {
            return self.syntax_error(parser);
        }
        Ok(Box::new(tree))
    }

    /// `ANY (…)`, `SOME (…)` or `ALL (…)` after an operator.
    fn quantified(&self, parser: &mut Parser<'_>, left: Box<Expr>, compare_op: BinaryOperator) -> Step<Expr> {
        let (is_all, is_some) = (peek(parser, 0) == "all", peek(parser, 0) == "some");
        parser.advance_token();
        let right = Box::new(if operand::is_subquery(parser) {
            Expr::Subquery(self.subquery(parser)?)
        } else {
            self.expect(parser, "(")?;
            let array = self.expression(parser)?;
            self.expect(parser, ")")?;
            array
        });
        Ok(if is_all {
            Expr::AllOp { left, compare_op, right }
        } else {
            Expr::AnyOp { left, compare_op, right, is_some }
        })
    }

    fn is(&self, parser: &mut Parser<'_>, left: Box<Expr>, operators: Operators) -> Step<Expr> {
        if accept(parser, "isnull") {
            return Ok(Expr::IsNull(left));
        }
        if accept(parser, "notnull") {
            return Ok(Expr::IsNotNull(left));
        }
        self.expect(parser, "is")?;
        let negated = accept(parser, "not");
        if accept(parser, "distinct") {
            self.expect(parser, "from")?;
            let right = self.right_operand(parser, Precedence::Is, operators)?;
            return Ok(if negated { Expr::IsNotDistinctFrom(left, right) } else { Expr::IsDistinctFrom(left, right) });
        }
        let tree = match (peek(parser, 0), negated) {
            _ if operators == Operators::Restricted => return self.syntax_error(parser),
            ("null", false) => Expr::IsNull(left),
            ("null", true) => Expr::IsNotNull(left),
            ("true", false) => Expr::IsTrue(left),
            ("true", true) => Expr::IsNotTrue(left),
            ("false", false) => Expr::IsFalse(left),
            ("false", true) => Expr::IsNotFalse(left),
            ("unknown", false) => Expr::IsUnknown(left),
            ("unknown", true) => Expr::IsNotUnknown(left),
            ("json", negated) => return Ok(super::sql_json::predicate(parser, left, negated)),
            ("document", _) => return self.refuse(parser, Error::unsupported("IS DOCUMENT")),
            (word @ ("normalized" | "nfc" | "nfd" | "nfkc" | "nfkd"), negated) => {
                use ast::NormalizationForm as Form;
                let forms = [("nfc", Form::NFC), ("nfd", Form::NFD), ("nfkc", Form::NFKC), ("nfkd", Form::NFKD)];
                let form = forms.into_iter().find(|(name, _)| *name == word).map(|(_, form)| form);
                if form.is_some() {
                    parser.advance_token();
                }
                return self.expect(parser, "normalized").map(|()| Expr::IsNormalized { expr: left, form, negated });
            }
            _ => return self.syntax_error(parser),
        };
        parser.advance_token();
        Ok(tree)
    }

    /// `[NOT] IN`, BETWEEN, LIKE, ILIKE or SIMILAR TO.
    fn membership(&self, parser: &mut Parser<'_>, expr: Box<Expr>) -> Step<Expr> {
        let negated = accept(parser, "not");
        if accept(parser, "in") {
            if operand::is_subquery(parser) {
                let target = ast::InTarget::Subquery(self.subquery(parser)?);
                return Ok(Expr::In { expr, target, negated, global: false });
            }
            self.expect(parser, "(")?;
            let list = self.expressions(parser)?;
            self.expect(parser, ")")?;
            return Ok(Expr::In { expr, target: ast::InTarget::List(list), negated, global: false });
        }
        if accept(parser, "between") {
            let span = parser.peek_token_ref().span;
            let symmetric = !accept(parser, "asymmetric") && accept(parser, "symmetric");
            let mut low = self.restricted_expression(parser)?;
            if symmetric {
                low = operand::call(ast::Ident::with_quote_and_span('"', span, SYMMETRIC), Some(vec![low]));
            }
            self.expect(parser, "and")?;
            let high = self.right_operand(parser, Precedence::Like, Operators::All)?;
            return Ok(Expr::Between { expr, negated, low: Box::new(low), high });
        }
        if accept(parser, "similar") {
            self.expect(parser, "to")?;
            let (pattern, escape_char) = self.pattern(parser)?;
            return Ok(Expr::SimilarTo { negated, expr, pattern, escape_char });
        }
        let ignores_case = peek(parser, 0) == "ilike";
        parser.advance_token();
        if is_quantifier(parser) {
            let op = match (ignores_case, negated) {
                (false, false) => BinaryOperator::PGLikeMatch,
                (false, true) => BinaryOperator::PGNotLikeMatch,
                (true, false) => BinaryOperator::PGILikeMatch,
                (true, true) => BinaryOperator::PGNotILikeMatch,
            };
            return self.quantified(parser, expr, op);
        }
        let (pattern, escape_char) = self.pattern(parser)?;
        Ok(match ignores_case {
            true => Expr::ILike { negated, any: false, expr, pattern, escape_char },
            false => Expr::Like { negated, any: false, expr, pattern, escape_char },
        })
    }

    /// A pattern and its ESCAPE.
    fn pattern(&self, parser: &mut Parser<'_>) -> Step<(Box<Expr>, Option<Box<Expr>>)> {
        let pattern = self.right_operand(parser, Precedence::Like, Operators::All)?;
        let escape = accept(parser, "escape").then(|| self.right_operand(parser, Precedence::Like, Operators::All));
        Ok((pattern, escape.transpose()?))
    }
}

fn is_quantifier(parser: &Parser<'_>) -> bool {
    matches!(peek(parser, 0), "any" | "some" | "all")
}

/// The precedence of the next token, if it is an infix or postfix operator.
fn next_precedence(parser: &Parser<'_>, operators: Operators) -> Option<Precedence> {
    Some(match parser.peek_token_ref().token {
        Token::Eq | Token::Neq | Token::Lt | Token::LtEq | Token::Gt | Token::GtEq => Precedence::Comparison,
        Token::CustomBinaryOperator(_) => Precedence::Other,
        Token::Plus | Token::Minus => Precedence::Sum,
        Token::Mul | Token::Div | Token::Mod => Precedence::Product,
        Token::Caret => Precedence::Power,
        Token::DoubleColon => Precedence::Cast,
        Token::Word(_) => match (peek(parser, 0), peek(parser, 1)) {
            ("operator", "(") => Precedence::Other,
            ("is", _) => Precedence::Is,
            _ if operators == Operators::Restricted => return None,
            ("or", _) => Precedence::Or,
            ("and", _) => Precedence::And,
            ("isnull" | "notnull", _) => Precedence::Is,
            ("between" | "in" | "like" | "ilike", _) | ("similar", "to") => Precedence::Like,
            ("not", "between" | "in" | "like" | "ilike" | "similar") => Precedence::Like,
            ("at", "time" | "local") => Precedence::TimeZone,
            ("collate", _) => Precedence::Collate,
            _ => return None,
        },
        _ => return None,
    })
}

fn binary_operator(token: &Token) -> Option<BinaryOperator> {
    use BinaryOperator as B;
    Some(match token {
        Token::Eq => B::Eq,
        Token::Neq => B::NotEq,
        Token::Lt => B::Lt,
        Token::LtEq => B::LtEq,
        Token::Gt => B::Gt,
        Token::GtEq => B::GtEq,
        Token::Plus => B::Plus,
        Token::Minus => B::Minus,
        Token::Mul => B::Multiply,
        Token::Div => B::Divide,
        Token::Mod => B::Modulo,
        Token::Caret => B::PGExp,
        Token::CustomBinaryOperator(symbol) => match symbol.as_str() {
            "||" => B::StringConcat,
            "|" => B::BitwiseOr,
            "&" => B::BitwiseAnd,
            "#" => B::PGBitwiseXor,
            "<<" => B::PGBitwiseShiftLeft,
            ">>" => B::PGBitwiseShiftRight,
            "&&" => B::PGOverlap,
            "^@" => B::PGStartsWith,
            "~" => B::PGRegexMatch,
            "~*" => B::PGRegexIMatch,
            "!~" => B::PGRegexNotMatch,
            "!~*" => B::PGRegexNotIMatch,
            "~~" => B::PGLikeMatch,
            "~~*" => B::PGILikeMatch,
            "!~~" => B::PGNotLikeMatch,
            "!~~*" => B::PGNotILikeMatch,
            "->" => B::Arrow,
            "->>" => B::LongArrow,
            "#>" => B::HashArrow,
            "#>>" => B::HashLongArrow,
            "@>" => B::AtArrow,
            "<@" => B::ArrowAt,
            _ => B::Custom(symbol.clone()),
        },
        _ => return None,
    })
}

/// The kind of chain that the top node of a tree belongs to.
fn chain(tree: &Expr) -> Option<Chain> {
    use BinaryOperator as B;
    let Expr::BinaryOp { op, .. } = tree else { return None };
    match op {
        B::And => Some(Chain::And),
        B::Or => Some(Chain::Or),
        B::Plus | B::Minus | B::Multiply | B::Divide | B::Modulo | B::StringConcat => Some(Chain::Arithmetic),
        _ => None,
    }
}

fn logic(precedence: Precedence) -> Option<Chain> {
    match precedence {
        Precedence::And => Some(Chain::And),
        Precedence::Or => Some(Chain::Or),
        _ => None,
    }
}
