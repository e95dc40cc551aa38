//! Operands that begin with a keyword and have a syntax of their own.

use super::{
    dialect::{Postgres, Step, accept, peek},
    operand, sql_json, tokens,
};
use crate::error::Error;
use sqlparser::{
    ast::{self, Expr},
    parser::Parser,
    tokenizer::Token,
};

impl Postgres {
    /// `None` if the next word begins a name or a plain call.
    pub(super) fn special(&self, parser: &mut Parser<'_>) -> Step<Option<Expr>> {
        let tree = match (peek(parser, 0), peek(parser, 1)) {
            ("true" | "false" | "null", _) => Expr::Value(parser.parse_value()?),
            ("case", _) => {
                parser.advance_token();
                parser.parse_case_expr()?
            }
            ("array", "[") => {
                parser.advance_token();
                self.array(parser, true)?
            }
            ("current_time" | "current_timestamp" | "localtime" | "localtimestamp", "(") => self.with_digits(parser)?,
            ("current_time" | "current_timestamp" | "localtime" | "localtimestamp" | "current_date", _)
            | ("current_catalog" | "current_user" | "session_user" | "user", _) => {
                operand::call(upper_case(self.label(parser)?), None)
            }
            ("current_schema", "(") => return Ok(None),
            ("current_schema" | "current_role", _) => operand::call(upper_case(self.label(parser)?), None),
            ("default" | "on", _) if stands_alone(parser) => Expr::Identifier(self.label(parser)?),
            ("collation", "for") => {
                let span = self.label(parser)?.span;
                parser.advance_token();
                self.plain_call(parser, ast::Ident::with_span(span, "pg_collation_for"))?
            }
            // It becomes a call of that name, which no function has, since the word is reserved.
            ("variadic", _) if matches!(tokens::text(parser.get_current_token()), "(" | ",") => {
                let marker = upper_case(self.label(parser)?);
                operand::call(marker, Some(vec![self.expression(parser)?]))
            }
            (_, "(") => return self.special_call(parser),
            _ => return Ok(None),
        };
        Ok(Some(tree))
    }

    fn special_call(&self, parser: &mut Parser<'_>) -> Step<Option<Expr>> {
        type Read = fn(&Postgres, &mut Parser<'_>, ast::Ident) -> Step<Expr>;
        let read: Read = match peek(parser, 0) {
            "array" => Postgres::array_of_query,
            "cast" => Postgres::cast,
            "coalesce" | "nullif" | "greatest" | "least" => {
                |dialect, parser, name| dialect.plain_call(parser, upper_case(name))
            }
            "grouping" => Postgres::plain_call,
            "normalize" => Postgres::normalize,
            name if name == "json" || sql_json::is_plain_form(name) => sql_json::json_function,
            "json_arrayagg" | "json_objectagg" => sql_json::json_aggregate,
            "exists" => |dialect, parser, _| Ok(Expr::Exists { subquery: dialect.subquery(parser)?, negated: false }),
            "extract" => |_, parser, _| parser.parse_extract_expr(),
            "overlay" => Postgres::overlay,
            "position" => Postgres::position,
            "row" => Postgres::explicit_row,
            "substring" => Postgres::substring,
            "trim" => Postgres::trim,
            name @ ("treat" | "xmlconcat" | "xmlelement" | "xmlexists" | "xmlforest" | "xmlparse" | "xmlpi"
            | "xmlroot" | "xmlserialize") => return self.refuse(parser, Error::unsupported(name.to_uppercase())),
            _ => return Ok(None),
        };
        let name = self.label(parser)?;
        read(self, parser, name).map(Some)
    }

    /// `[…]`, whose elements are all expressions or all in brackets themselves.
    fn array(&self, parser: &mut Parser<'_>, named: bool) -> Step<Expr> {
        self.expect(parser, "[")?;
        let elem = match peek(parser, 0) {
            "]" => Vec::new(),
            "[" => parser.parse_comma_separated(|parser| {
                self.nested(parser, |parser| {
                    let inner = self.array(parser, false)?;
                    self.tallest.set(self.tallest.get().above(2));
                    Ok(inner)
                })
            })?,
            _ => self.expressions(parser)?,
        };
        self.expect(parser, "]")?;
        Ok(Expr::Array(ast::Array { elem, named }))
    }

    fn array_of_query(&self, parser: &mut Parser<'_>, name: ast::Ident) -> Step<Expr> {
        let mut call = operand::call(name, None);
        if let Expr::Function(function) = &mut call {
            function.args = ast::FunctionArguments::Subquery(self.subquery(parser)?);
        }
        Ok(call)
    }

    /// `CURRENT_TIMESTAMP(3)`
    fn with_digits(&self, parser: &mut Parser<'_>) -> Step<Expr> {
        let name = self.label(parser)?;
        self.expect(parser, "(")?;
        if !matches!(parser.peek_token_ref().token, Token::Number(..)) {
            return self.syntax_error(parser);
        }
        let digits = Expr::Value(parser.parse_value()?);
        self.close(parser, operand::call(name, Some(vec![digits])))
    }

    fn close(&self, parser: &mut Parser<'_>, tree: Expr) -> Step<Expr> {
        self.expect(parser, ")").map(|()| tree)
    }

    /// The expression after a keyword, if that is next.
    fn after(&self, parser: &mut Parser<'_>, keyword: &str) -> Step<Option<Box<Expr>>> {
        accept(parser, keyword).then(|| self.expression(parser).map(Box::new)).transpose()
    }

    fn required_after(&self, parser: &mut Parser<'_>, keyword: &str) -> Step<Box<Expr>> {
        self.expect(parser, keyword)?;
        self.expression(parser).map(Box::new)
    }

    fn cast(&self, parser: &mut Parser<'_>, _: ast::Ident) -> Step<Expr> {
        let expr = self.required_after(parser, "(")?;
        self.expect(parser, "as")?;
        let data_type = self.data_type(parser)?;
        self.close(parser, Expr::Cast { kind: ast::CastKind::Cast, expr, data_type, format: None })
    }

    fn plain_call(&self, parser: &mut Parser<'_>, name: ast::Ident) -> Step<Expr> {
        let first = self.required_after(parser, "(")?;
        self.rest_of_call(parser, name, *first)
    }

    fn rest_of_call(&self, parser: &mut Parser<'_>, name: ast::Ident, first: Expr) -> Step<Expr> {
        let mut arguments = vec![first];
        while accept(parser, ",") {
            arguments.push(self.expression(parser)?);
        }
        self.close(parser, operand::call(name, Some(arguments)))
    }

    /// `NORMALIZE(text [, form])`, whose form is a keyword.
    fn normalize(&self, parser: &mut Parser<'_>, name: ast::Ident) -> Step<Expr> {
        let mut arguments = vec![*self.required_after(parser, "(")?];
        if accept(parser, ",") {
            if !matches!(peek(parser, 0), "nfc" | "nfd" | "nfkc" | "nfkd") {
                return self.syntax_error(parser);
            }
            let form = upper_case(self.label(parser)?);
            arguments.push(Expr::Value(ast::Value::SingleQuotedString(form.value).with_span(form.span)));
        }
        self.close(parser, operand::call(name, Some(arguments)))
    }

    fn explicit_row(&self, parser: &mut Parser<'_>, name: ast::Ident) -> Step<Expr> {
        self.expect(parser, "(")?;
        let fields = if peek(parser, 0) == ")" { Vec::new() } else { self.expressions(parser)? };
        self.expect(parser, ")")?;
        self.row(parser, operand::call(name, Some(fields)))
    }

    fn overlay(&self, parser: &mut Parser<'_>, name: ast::Ident) -> Step<Expr> {
        let expr = self.required_after(parser, "(")?;
        let Some(overlay_what) = self.after(parser, "placing")? else { return self.rest_of_call(parser, name, *expr) };
        let (overlay_from, overlay_for) = (self.required_after(parser, "from")?, self.after(parser, "for")?);
        self.close(parser, Expr::Overlay { expr, overlay_what, overlay_from, overlay_for })
    }

    fn position(&self, parser: &mut Parser<'_>, _: ast::Ident) -> Step<Expr> {
        self.expect(parser, "(")?;
        let expr = Box::new(self.restricted_expression(parser)?);
        self.expect(parser, "in")?;
        let within = Box::new(self.restricted_expression(parser)?);
        self.close(parser, Expr::Position { expr, r#in: within })
    }

    /// `SIMILAR pattern ESCAPE character` is the newer spelling of `FROM pattern FOR character`.
    fn substring(&self, parser: &mut Parser<'_>, name: ast::Ident) -> Step<Expr> {
        let expr = self.required_after(parser, "(")?;
        let (substring_from, substring_for) = match peek(parser, 0) {
            "from" => (self.after(parser, "from")?, self.after(parser, "for")?),
            "similar" => (self.after(parser, "similar")?, Some(self.required_after(parser, "escape")?)),
            "for" => {
                let count = self.after(parser, "for")?;
                (self.after(parser, "from")?, count)
            }
            _ => return self.rest_of_call(parser, name, *expr),
        };
        self.close(parser, Expr::Substring { expr, substring_from, substring_for, special: false, shorthand: false })
    }

    /// `TRIM([side] [[characters] FROM] text [, characters])`
    fn trim(&self, parser: &mut Parser<'_>, _: ast::Ident) -> Step<Expr> {
        self.expect(parser, "(")?;
        let has_side = matches!(peek(parser, 0), "both" | "leading" | "trailing");
        let trim_where = has_side.then(|| parser.parse_trim_where()).transpose()?;
        let (trim_what, expr) = match self.after(parser, "from")? {
            Some(text) => (None, text),
            None => {
                let first = Box::new(self.expression(parser)?);
                match self.after(parser, "from")? {
                    Some(text) => (Some(first), text),
                    None => (None, first),
                }
            }
        };
        let trim_characters = accept(parser, ",").then(|| self.expressions(parser)).transpose()?;
        self.close(parser, Expr::Trim { expr, trim_where, trim_what, trim_characters })
    }
}

/// As PostgreSQL prints these keywords. The text of a DEFAULT is printed from its tree.
fn upper_case(mut keyword: ast::Ident) -> ast::Ident {
    keyword.value.make_ascii_uppercase();
    keyword
}

/// Whether the next word is a whole value of a row, an assignment or an option, as DEFAULT and ON may be.
fn stands_alone(parser: &Parser<'_>) -> bool {
    let before = parser.get_current_token();
    let begins = before.token == Token::Eq || peek(parser, 0) == "default" && matches!(tokens::text(before), "(" | ",");
    let ends = parser.peek_nth_token_ref(1).token == Token::EOF
        || matches!(peek(parser, 1), ")" | "," | "where" | "from" | "returning" | "when");
    begins && ends
}
