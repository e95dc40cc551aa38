//! The SQL/JSON functions, whose arguments have clauses between them.
//!
//! Such a call is a list of [`Item`]s, each the words that precede an operand, so that the binder and the deparser both read it
//! from left to right. A call without any clause is an ordinary one: it may mean a user's function.

use super::{
    dialect::{Postgres, Step, accept, peek},
    operand,
};
use crate::error::Error;
use sqlparser::{
    ast::{self, Expr, FunctionArg, FunctionArgExpr, Ident},
    parser::Parser,
    tokenizer::Token,
};

/// Qualifies the name of such a call.
const MARKER: &str = "\0sql/json";

/// Words in upper case, a comma, a colon or nothing, and what follows.
pub(crate) struct Item<'t> {
    pub words: &'t str,
    pub operand: Operand<'t>,
}

#[derive(Clone, Copy)]
pub(crate) enum Operand<'t> {
    None,
    Value(&'t Expr),
    /// After RETURNING.
    Type(&'t ast::DataType),
    /// After AS.
    Name(&'t str),
}

/// Whether a call of this name without clauses is one of these functions, unless a user's function takes it.
pub(crate) fn is_plain_form(name: &str) -> bool {
    matches!(
        name,
        "json_array" | "json_exists" | "json_object" | "json_query" | "json_scalar" | "json_serialize" | "json_value"
    )
}

/// The name and the items of a call with clauses; `None` for any other call.
pub(crate) fn items(call: &ast::Function) -> Option<(&str, Vec<Item<'_>>)> {
    let ([marker, name], ast::FunctionArguments::List(list)) = (&call.name.0[..], &call.args) else { return None };
    marker.as_ident().filter(|marker| marker.value == MARKER)?;
    let items = list.args.iter().filter_map(|argument| {
        let FunctionArg::Named { name: words, arg, operator: _ } = argument else { return None };
        let operand = match (words.value.as_str(), arg) {
            ("RETURNING", FunctionArgExpr::Expr(Expr::Cast { data_type, .. })) => Operand::Type(data_type),
            (
                "AS",
                FunctionArgExpr::Expr(Expr::Value(ast::ValueWithSpan {
                    value: ast::Value::SingleQuotedString(name),
                    ..
                })),
            ) => Operand::Name(name),
            (_, FunctionArgExpr::Expr(tree)) => Operand::Value(tree),
            _ => Operand::None,
        };
        Some(Item { words: &words.value, operand })
    });
    Some((&name.as_ident()?.value, items.collect()))
}

/// The spellings of a clause without an operand, and the words of its item. Longer spellings come first.
type Clause = (&'static [&'static str], &'static str);

const FORMAT: &[Clause] = &[(&["format json encoding utf8", "format json"], "FORMAT JSON")];
const NULLS: &[Clause] = &[(&["null on null"], "NULL ON NULL"), (&["absent on null"], "ABSENT ON NULL")];
const KEYS: &[Clause] = &[
    (&["with unique keys", "with unique"], "WITH UNIQUE KEYS"),
    (&["without unique keys", "without unique"], "WITHOUT UNIQUE KEYS"),
];
const WRAPPER: &[Clause] = &[
    (&["without wrapper", "without array wrapper"], "WITHOUT WRAPPER"),
    (&["with conditional wrapper", "with conditional array wrapper"], "WITH CONDITIONAL WRAPPER"),
    (
        &["with wrapper", "with array wrapper", "with unconditional wrapper", "with unconditional array wrapper"],
        "WITH UNCONDITIONAL WRAPPER",
    ),
];
const QUOTES: &[Clause] = &[
    (&["keep quotes on scalar string", "keep quotes"], "KEEP QUOTES"),
    (&["omit quotes on scalar string", "omit quotes"], "OMIT QUOTES"),
];
const BEHAVIOURS: &[Clause] = &[
    (&["error"], "ERROR"),
    (&["null"], "NULL"),
    (&["true"], "TRUE"),
    (&["false"], "FALSE"),
    (&["unknown"], "UNKNOWN"),
    (&["empty object"], "EMPTY OBJECT"),
    (&["empty array", "empty"], "EMPTY ARRAY"),
];

/// Reads one of some clauses, if it is next.
fn clause(parser: &mut Parser<'_>, clauses: &[Clause]) -> Option<&'static str> {
    let is_next = |phrase: &str| phrase.split(' ').enumerate().all(|(ahead, word)| peek(parser, ahead) == word);
    let (phrase, words) =
        clauses.iter().find_map(|(phrases, words)| Some((*phrases.iter().find(|it| is_next(it))?, *words)))?;
    phrase.split(' ').for_each(|_| parser.advance_token());
    Some(words)
}

/// `JSON [VALUE | SCALAR | ARRAY | OBJECT] [WITH[OUT] UNIQUE [KEYS]]`, after IS.
pub(super) fn predicate(parser: &mut Parser<'_>, expr: Box<Expr>, negated: bool) -> Expr {
    use ast::{JsonKeyUniqueness as Keys, JsonPredicateType as Kind};
    parser.advance_token();
    let kinds = [("value", Kind::Value), ("scalar", Kind::Scalar), ("array", Kind::Array), ("object", Kind::Object)];
    let kind = kinds.into_iter().find(|(word, _)| accept(parser, word)).map(|(_, kind)| kind);
    let unique_keys = (clause(parser, KEYS) == Some("WITH UNIQUE KEYS")).then_some(Keys::WithUniqueKeys);
    Expr::IsJson { expr, kind, unique_keys, negated }
}

/// The items of a call that is being read.
#[derive(Default)]
struct Read(Vec<(&'static str, Option<Expr>)>);

impl Read {
    fn optional(&mut self, parser: &mut Parser<'_>, clauses: &[Clause]) {
        self.0.extend(clause(parser, clauses).map(|words| (words, None)));
    }

    fn has(&self, words: &str) -> bool {
        self.0.iter().any(|(other, _)| *other == words)
    }

    fn into_call(self, name: Ident) -> Expr {
        if self.0.iter().all(|(words, _)| matches!(*words, "" | ",")) {
            return operand::call(name, Some(self.0.into_iter().filter_map(|(_, tree)| tree).collect()));
        }
        let argument = |(words, tree): (&str, Option<Expr>)| FunctionArg::Named {
            name: Ident::with_quote('"', words),
            arg: tree.map_or(FunctionArgExpr::Wildcard, FunctionArgExpr::Expr),
            operator: ast::FunctionArgOperator::RightArrow,
        };
        let mut call = operand::call(name.clone(), None);
        if let Expr::Function(function) = &mut call {
            let args = self.0.into_iter().map(argument).collect();
            function.name = vec![Ident::with_quote_and_span('"', name.span, MARKER), name].into();
            function.args = ast::FunctionArguments::List(ast::FunctionArgumentList {
                duplicate_treatment: None,
                args,
                clauses: Vec::new(),
            });
        }
        call
    }
}

fn cast(tree: Expr, data_type: ast::DataType) -> Expr {
    Expr::Cast { kind: ast::CastKind::DoubleColon, expr: Box::new(tree), data_type, format: None }
}

/// What follows the name of a function that is no aggregate.
pub(super) fn json_function(dialect: &Postgres, parser: &mut Parser<'_>, name: Ident) -> Step<Expr> {
    let mut read = Read::default();
    dialect.expect(parser, "(")?;
    if matches!(peek(parser, 0), "select" | "with") && name.value == "json_array" {
        let error = Error::unsupported("JSON_ARRAY of a query").with_hint("Use JSON_ARRAYAGG in a subquery.");
        return dialect.refuse(parser, error);
    }
    if !matches!(peek(parser, 0), ")" | "returning") {
        json_operands(dialect, parser, &mut read)?;
    }
    if accept(parser, "passing") {
        json_variables(dialect, parser, &mut read)?;
    }
    read.optional(parser, NULLS);
    read.optional(parser, KEYS);
    json_returning(dialect, parser, &mut read)?;
    read.optional(parser, WRAPPER);
    read.optional(parser, QUOTES);
    json_behaviours(dialect, parser, &mut read)?;
    dialect.expect(parser, ")")?;
    Ok(read.into_call(name))
}

/// `value [FORMAT JSON], …` or `key : value [FORMAT JSON], …`
fn json_operands(dialect: &Postgres, parser: &mut Parser<'_>, read: &mut Read) -> Step<()> {
    let mut separator = "";
    loop {
        read.0.push((separator, Some(dialect.expression(parser)?)));
        if parser.consume_token(&Token::Colon) || accept(parser, "value") {
            read.0.push((":", Some(dialect.expression(parser)?)));
        }
        read.optional(parser, FORMAT);
        if !accept(parser, ",") {
            return Ok(());
        }
        separator = ",";
    }
}

/// `value [FORMAT JSON] AS name, …`
fn json_variables(dialect: &Postgres, parser: &mut Parser<'_>, read: &mut Read) -> Step<()> {
    let mut separator = "PASSING";
    loop {
        read.0.push((separator, Some(dialect.expression(parser)?)));
        read.optional(parser, FORMAT);
        dialect.expect(parser, "as")?;
        let name = dialect.label(parser)?;
        read.0.push((
            "AS",
            Some(Expr::Value(ast::Value::SingleQuotedString(crate::sql::names::fold(&name)).with_span(name.span))),
        ));
        if !accept(parser, ",") {
            return Ok(());
        }
        separator = ",";
    }
}

fn json_returning(dialect: &Postgres, parser: &mut Parser<'_>, read: &mut Read) -> Step<()> {
    if accept(parser, "returning") {
        let null = Expr::Value(ast::Value::Null.with_span(parser.peek_token_ref().span));
        read.0.push(("RETURNING", Some(cast(null, dialect.data_type(parser)?))));
        // It is the only format.
        clause(parser, FORMAT);
    }
    Ok(())
}

/// `[behaviour ON EMPTY] [behaviour ON ERROR]`
fn json_behaviours(dialect: &Postgres, parser: &mut Parser<'_>, read: &mut Read) -> Step<()> {
    while !read.has("ON ERROR") {
        let behaviour = match clause(parser, BEHAVIOURS) {
            Some(words) => (words, None),
            None if accept(parser, "default") => ("DEFAULT", Some(dialect.expression(parser)?)),
            None => break,
        };
        dialect.expect(parser, "on")?;
        let is_on_empty = !read.has("ON EMPTY") && accept(parser, "empty");
        if !is_on_empty {
            dialect.expect(parser, "error")?;
        }
        read.0.extend([behaviour, (if is_on_empty { "ON EMPTY" } else { "ON ERROR" }, None)]);
    }
    Ok(())
}

/// `JSON_ARRAYAGG` or `JSON_OBJECTAGG`, as a call of the aggregate that has its options.
pub(super) fn json_aggregate(dialect: &Postgres, parser: &mut Parser<'_>, name: Ident) -> Step<Expr> {
    let (mut read, mut clauses) = (Read::default(), Vec::new());
    dialect.expect(parser, "(")?;
    json_operands(dialect, parser, &mut read)?;
    if accept(parser, "order") {
        dialect.expect(parser, "by")?;
        clauses.push(ast::FunctionArgumentClause::OrderBy(parser.parse_comma_separated(Parser::parse_order_by_expr)?));
    }
    read.optional(parser, NULLS);
    read.optional(parser, KEYS);
    json_returning(dialect, parser, &mut read)?;
    dialect.expect(parser, ")")?;
    let returning = match read.0.pop_if(|(words, _)| *words == "RETURNING") {
        Some((_, Some(Expr::Cast { data_type, .. }))) => Some(data_type),
        _ => None,
    };
    let is_binary = matches!(returning, Some(ast::DataType::JSONB));
    let function = match (name.value == "json_arrayagg", read.has("WITH UNIQUE KEYS"), read.has("ABSENT ON NULL")) {
        (true, ..) if read.has("NULL ON NULL") => "json_agg",
        (true, ..) | (false, false, false) => name.value.as_str(),
        (false, false, true) if is_binary => "jsonb_object_agg_strict",
        (false, true, true) if is_binary => "jsonb_object_agg_unique_strict",
        (false, false, true) => "json_object_agg_strict",
        (false, true, false) => "json_object_agg_unique",
        (false, true, true) => "json_object_agg_unique_strict",
    };
    let lacks_returning = returning.is_none() && function.ends_with("_strict");
    let (function, has_format) = (Ident::with_span(name.span, function), read.has("FORMAT JSON"));
    let mut arguments = Vec::from_iter(read.0.into_iter().filter_map(|(_, tree)| tree));
    // Without RETURNING, the type of the value decides which nulls are absent. Unless it is cast to `json`, only the binder
    // knows that type. So such a cast in a call with this clause stands for FORMAT JSON.
    if lacks_returning && !matches!(arguments.last(), Some(Expr::Cast { data_type: ast::DataType::JSON, .. })) {
        clauses.push(ast::FunctionArgumentClause::JsonNullClause(ast::JsonNullClause::AbsentOnNull));
    }
    if let Some(value) = arguments.pop_if(|_| has_format) {
        arguments.push(cast(value, ast::DataType::JSON));
    }
    let mut call = operand::call(function, Some(arguments));
    if let Expr::Function(function) = &mut call {
        if let ast::FunctionArguments::List(list) = &mut function.args {
            list.clauses = clauses;
        }
        filter_and_window(dialect, parser, function)?;
    }
    Ok(match returning {
        Some(data_type) => cast(call, data_type),
        None => call,
    })
}

fn filter_and_window(dialect: &Postgres, parser: &mut Parser<'_>, call: &mut ast::Function) -> Step<()> {
    if peek(parser, 1) == "(" && accept(parser, "filter") {
        ["(", "where"].into_iter().try_for_each(|word| dialect.expect(parser, word))?;
        call.filter = Some(Box::new(dialect.expression(parser)?));
        dialect.expect(parser, ")")?;
    }
    if accept(parser, "over") {
        call.over = Some(match accept(parser, "(") {
            true => ast::WindowType::WindowSpec(parser.parse_window_spec()?),
            false => ast::WindowType::NamedWindow(dialect.label(parser)?),
        });
    }
    Ok(())
}
