//! Operands: literals, names, calls, subqueries and what stands in parentheses.

use super::{
    deferred,
    dialect::{Postgres, Step, accept, peek},
    keywords::{self, Category},
    tokens,
};
use crate::base::fiber;
use sqlparser::{
    ast::{self, AccessExpr, Expr, Ident, helpers::attached_token::AttachedToken},
    parser::Parser,
    tokenizer::Token,
};

/// The work of looking at a token, in the units of [`fiber::charge`].
const LOOKAHEAD_UNITS: usize = 10;

impl Postgres {
    pub(super) fn operand(&self, parser: &mut Parser<'_>) -> Step<Expr> {
        match &parser.peek_token_ref().token {
            Token::Number(..)
            | Token::SingleQuotedString(_)
            | Token::NationalStringLiteral(_)
            | Token::SingleQuotedByteStringLiteral(_)
            | Token::HexStringLiteral(_) => self.literal(parser).map(Expr::Value),
            Token::Placeholder(name) => {
                if name == deferred::MARKER {
                    self.tallest.set(self.deferred_height);
                }
                let parameter = Expr::Value(parser.parse_value()?);
                self.indirection(parser, parameter, Vec::new())
            }
            Token::LParen => self.parenthesized(parser),
            Token::Word(_) if is_typed_string(parser) => self.typed_string(parser),
            Token::Word(_) => match self.special(parser)? {
                Some(tree) => Ok(tree),
                None => self.named(parser),
            },
            _ => self.syntax_error(parser),
        }
    }

    pub(super) fn literal(&self, parser: &mut Parser<'_>) -> Step<ast::ValueWithSpan> {
        // `parse_value` copies a string twice, and it may be long.
        let next = parser.peek_token_ref();
        let Token::SingleQuotedString(text) = &next.token else { return parser.parse_value() };
        let value = ast::Value::SingleQuotedString(text.clone()).with_span(next.span);
        parser.advance_token();
        Ok(value)
    }

    pub(super) fn data_type(&self, parser: &mut Parser<'_>) -> Step<ast::DataType> {
        let mut data_type = parser.parse_data_type()?;
        self.check_names(parser, &mut data_type)?;
        Ok(data_type)
    }

    /// A query in parentheses.
    pub(super) fn subquery(&self, parser: &mut Parser<'_>) -> Step<Box<ast::Query>> {
        self.expect(parser, "(")?;
        let mut query = parser.parse_query()?;
        self.expect(parser, ")")?;
        self.check_names(parser, &mut query)?;
        Ok(query)
    }

    fn parenthesized(&self, parser: &mut Parser<'_>) -> Step<Expr> {
        // More parentheses around a scalar subquery are those of an expression, which hands on the name of its column.
        if is_subquery(parser) && !is_doubled(parser) {
            let subquery = Expr::Subquery(self.subquery(parser)?);
            return self.indirection(parser, subquery, Vec::new());
        }
        parser.advance_token();
        let items = self.expressions(parser)?;
        self.expect(parser, ")")?;
        match <[Expr; 1]>::try_from(items) {
            Ok([only]) => self.indirection(parser, Expr::Nested(Box::new(only)), Vec::new()),
            Err(items) => self.row(parser, Expr::Tuple(items)),
        }
    }

    /// A row, or `row OVERLAPS row`.
    pub(super) fn row(&self, parser: &mut Parser<'_>, row: Expr) -> Step<Expr> {
        if !accept(parser, "overlaps") {
            return Ok(row);
        }
        if !matches!(peek(parser, 0), "(" | "row") {
            return self.syntax_error(parser);
        }
        let right = Box::new(self.nested(parser, |parser| self.operand(parser))?);
        self.tallest.set(self.tallest.get().above(2));
        Ok(Expr::BinaryOp { left: Box::new(row), op: ast::BinaryOperator::Overlaps, right })
    }

    /// A column or a call.
    fn named(&self, parser: &mut Parser<'_>) -> Step<Expr> {
        let category = keywords::category(peek(parser, 0));
        let is_call = peek(parser, 1) == "(";
        let first = self.label(parser)?;
        match category {
            Category::Reserved => return self.syntax_error_at(first.span.start),
            Category::FunctionName if !is_call => return self.syntax_error(parser),
            Category::ColumnName if is_call => return self.syntax_error(parser),
            _ if !matches!(peek(parser, 0), "." | "(" | "[") => return Ok(Expr::Identifier(first)),
            _ => {}
        }
        let mut parts = vec![first];
        while accept(parser, ".") {
            if peek(parser, 0) == "*" {
                return Ok(Expr::QualifiedWildcard(parts.into(), AttachedToken(parser.next_token())));
            }
            parts.push(self.label(parser)?);
        }
        match peek(parser, 0) {
            "(" => parser.parse_function(parts.into()),
            "[" => {
                let root = Expr::Identifier(parts.remove(0));
                self.indirection(parser, root, parts.into_iter().map(Expr::Identifier).map(AccessExpr::Dot).collect())
            }
            _ => Ok(Expr::CompoundIdentifier(parts)),
        }
    }

    /// Any word as a name.
    pub(super) fn label(&self, parser: &mut Parser<'_>) -> Step<Ident> {
        let next = parser.peek_token_ref();
        let Token::Word(word) = &next.token else { return self.syntax_error(parser) };
        let name = word.to_ident(next.span);
        parser.advance_token();
        Ok(name)
    }

    /// Subscripts and fields, if any follow.
    fn indirection(&self, parser: &mut Parser<'_>, root: Expr, mut access_chain: Vec<AccessExpr>) -> Step<Expr> {
        loop {
            if accept(parser, "[") {
                access_chain.push(AccessExpr::Subscript(self.subscript(parser)?));
                self.expect(parser, "]")?;
            } else if accept(parser, ".") {
                if peek(parser, 0) == "*" {
                    access_chain.push(AccessExpr::Dot(Expr::Wildcard(AttachedToken(parser.next_token()))));
                    return Ok(Expr::CompoundFieldAccess { root: Box::new(root), access_chain });
                }
                access_chain.push(AccessExpr::Dot(Expr::Identifier(self.label(parser)?)));
            } else if access_chain.is_empty() {
                return Ok(root);
            } else {
                return Ok(Expr::CompoundFieldAccess { root: Box::new(root), access_chain });
            }
        }
    }

    fn subscript(&self, parser: &mut Parser<'_>) -> Step<ast::Subscript> {
        let mut lower_bound = None;
        if !parser.consume_token(&Token::Colon) {
            let index = self.expression(parser)?;
            if !parser.consume_token(&Token::Colon) {
                return Ok(ast::Subscript::Index { index });
            }
            lower_bound = Some(index);
        }
        let upper_bound = (peek(parser, 0) != "]").then(|| self.expression(parser)).transpose()?;
        Ok(ast::Subscript::Slice { lower_bound, upper_bound, stride: None })
    }

    /// `type 'text'`
    fn typed_string(&self, parser: &mut Parser<'_>) -> Step<Expr> {
        if peek(parser, 0) == "interval" && peek(parser, 1) != "(" {
            return self.interval(parser);
        }
        let span = parser.peek_token_ref().span;
        let data_type = match self.data_type(parser)? {
            // Here alone, a missing length does not mean 1.
            ast::DataType::Char(None) | ast::DataType::Character(None) => {
                ast::DataType::Custom(vec![Ident::with_span(span, "bpchar")].into(), Vec::new())
            }
            other => other,
        };
        if !matches!(parser.peek_token_ref().token, Token::SingleQuotedString(_)) {
            return self.syntax_error(parser);
        }
        Ok(Expr::TypedString(ast::TypedString { data_type, value: self.literal(parser)?, uses_odbc_syntax: false }))
    }

    /// `INTERVAL 'text' [field [TO field]] [(digits)]`
    fn interval(&self, parser: &mut Parser<'_>) -> Step<Expr> {
        parser.advance_token();
        let value = Box::new(Expr::Value(self.literal(parser)?));
        let ends: Option<&[&str]> = match peek(parser, 0) {
            "year" => Some(&["month"]),
            "day" => Some(&["hour", "minute", "second"]),
            "hour" => Some(&["minute", "second"]),
            "minute" => Some(&["second"]),
            "month" | "second" => Some(&[]),
            _ => None,
        };
        let (mut leading_field, mut last_field, mut digits) = (None, None, None);
        if let Some(ends) = ends {
            leading_field = Some(parser.parse_date_time_field()?);
            if !ends.is_empty() && accept(parser, "to") {
                if !ends.contains(&peek(parser, 0)) {
                    return self.syntax_error(parser);
                }
                last_field = Some(parser.parse_date_time_field()?);
            }
            if tokens::text(parser.get_current_token()) == "second" {
                digits = parser.parse_optional_precision()?;
            }
        }
        let (leading_precision, fractional_seconds_precision) =
            if last_field.is_some() { (None, digits) } else { (digits, None) };
        let interval =
            ast::Interval { value, leading_field, leading_precision, last_field, fractional_seconds_precision };
        Ok(Expr::Interval(interval))
    }
}

/// The levels of recursion that the binder needs for the top node of an operand.
pub fn levels(operand: &Expr) -> usize {
    match operand {
        Expr::Value(_) | Expr::Identifier(_) | Expr::CompoundIdentifier(_) | Expr::TypedString(_) => 0,
        Expr::Nested(_) | Expr::UnaryOp { .. } => 1,
        _ => 2,
    }
}

/// A plain call; without arguments it has no parentheses either.
pub fn call(name: Ident, arguments: Option<Vec<Expr>>) -> Expr {
    let args = arguments.map_or(ast::FunctionArguments::None, |arguments| {
        let args = arguments.into_iter().map(ast::FunctionArgExpr::Expr).map(ast::FunctionArg::Unnamed).collect();
        ast::FunctionArguments::List(ast::FunctionArgumentList { duplicate_treatment: None, args, clauses: Vec::new() })
    });
    Expr::Function(ast::Function {
        name: vec![name].into(),
        uses_odbc_syntax: false,
        parameters: ast::FunctionArguments::None,
        args,
        within_group: Vec::new(),
        filter: None,
        null_treatment: None,
        over: None,
    })
}

/// Whether the next token opens a query, as in `((SELECT 1) UNION SELECT 2)`, and not an expression or a list that begins with one,
/// as in `((SELECT 1), 2)`.
pub fn is_subquery(parser: &Parser<'_>) -> bool {
    let opening = (0..).take_while(|&ahead| peek(parser, ahead) == "(").count();
    fiber::charge(opening * LOOKAHEAD_UNITS);
    let begins = matches!(
        (peek(parser, opening), peek(parser, opening + 1)),
        ("select" | "with" | "table", _) | ("values", "(")
    );
    opening > 0 && begins && after_opening(parser, opening).all(|next| next == ")" || continues_query(next))
}

/// Whether the second token opens all that is inside the parentheses that the first one opens.
fn is_doubled(parser: &Parser<'_>) -> bool {
    peek(parser, 1) == "(" && after_opening(parser, 2).all(|next| next == ")")
}

fn continues_query(word: &str) -> bool {
    matches!(word, "union" | "intersect" | "except" | "order" | "limit" | "offset" | "fetch" | "for")
}

/// The next tokens are so many opening parentheses. Gives the token after the end of each but the first, innermost first.
fn after_opening<'p>(parser: &'p Parser<'_>, opening: usize) -> impl Iterator<Item = &'p str> {
    let mut index = parser.index() + opening;
    (1..opening).map(move |_| {
        let mut depth = 1;
        while depth > 0 {
            fiber::charge(LOOKAHEAD_UNITS);
            match parser.token_at(index).token {
                Token::LParen => depth += 1,
                Token::RParen => depth -= 1,
                // Either reading reports the end of input.
                Token::EOF => return "",
                _ => {}
            }
            index += 1;
        }
        tokens::text(parser.token_at(index))
    })
}

/// Whether the name of a type and a string come next.
fn is_typed_string(parser: &Parser<'_>) -> bool {
    let token = |ahead: usize| &parser.token_at(parser.index() + ahead).token;
    let mut ahead = 1;
    if peek(parser, ahead) == "." {
        ahead += 2;
    }
    if matches!(peek(parser, ahead), "precision" | "varying") {
        ahead += 1;
    }
    if peek(parser, ahead) == "(" {
        let is_modifier = |ahead: &usize| matches!(token(*ahead), Token::Number(..) | Token::Comma | Token::Minus);
        ahead += 1 + (ahead + 1..).take(4).take_while(is_modifier).count();
        if peek(parser, ahead) != ")" {
            return false;
        }
        ahead += 1;
    }
    if matches!(peek(parser, ahead), "with" | "without") && peek(parser, ahead + 1) == "time" {
        ahead += 3;
    }
    matches!(token(ahead), Token::SingleQuotedString(_)) && tokens::is_name(parser.peek_token_ref())
}
