//! DEFAULT expressions: binding them, and the text that the catalog stores.
//!
//! A default is stored in two steps. Binding the DDL statement gives a text that is checked to parse back into the tree that was
//! written. When the statement runs, [`stored_default`] reads each literal with the session's settings and clock, and replaces it
//! by a typed constant that every session reads alike.

use super::{
    BindContext, Binder,
    compare::unnested,
    scope::{Clause, Namespace, Scope},
};
use crate::{
    base::{
        limits::DEFAULT_DEPTH_MAX,
        sqlstate::SqlState,
        text,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::Column,
    error::{Error, Result},
    sql::{
        expr::{self, Context, Expr, function::type_name},
        names, parse,
        plan::expressions::data_type,
    },
};
use sqlparser::{
    ast::{self, Spanned, Visit, Visitor, VisitorMut},
    tokenizer::{Location, Span},
};
use std::{collections::BTreeMap, ops::ControlFlow};

/// The text to store for a default; `None` if it is NULL. Its constants are written as `pg_get_expr` shows them.
pub fn stored_default(text: &str, to: DataType, bind: &BindContext<'_>, context: &Context) -> Result<Option<String>> {
    let stored = parse::with_expression(text, |tree, source| {
        let mut tree = unnested(tree).clone();
        let uncast = match &tree {
            ast::Expr::Cast { kind: _, expr, data_type: _, format: _ } => &**expr,
            other => other,
        };
        if matches!(uncast, ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Null, span: _ })) {
            return Ok(None);
        }
        let binder = || Binder { style: Some(bind.style), ..Binder::new(bind, source) };
        let types = binder().literal_types(&tree, to);
        let mut constants = Constants { binder: binder(), types, context, is_root: true };
        if let ControlFlow::Break(error) = parse::walk(&mut tree, &mut constants) {
            return Err(error);
        }
        let is_operator = matches!(tree, ast::Expr::BinaryOp { left: _, op: _, right: _ });
        Ok(Some(if is_operator { format!("({})", printed(tree)) } else { printed(tree) }))
    })?;
    // Otherwise every later INSERT would fail.
    if let Some(stored) = &stored {
        super::default_value(stored, to, bind)?;
    }
    Ok(stored)
}

impl Binder<'_> {
    /// The default of a column in its type; NULL if it has none.
    pub(super) fn default_of(&mut self, column: &Column) -> Result<Expr> {
        let Some(stored) = &column.default else {
            return Ok(Expr::Literal { value: Value::Null, data_type: column.data_type });
        };
        self.stored_expression(stored, super::stored::Row::None, Some(column.data_type))
    }

    /// Checks a DEFAULT and gives a text that parses into the same tree.
    pub(super) fn default_text(&mut self, tree: &ast::Expr, name: &str, to: DataType) -> Result<String> {
        if let ControlFlow::Break(error) = Visit::visit(tree, &mut Admissible { depth: 0 }) {
            return Err(error);
        }
        self.default(tree, name, to)?;
        let mut written = tree.clone();
        let _ = parse::walk(&mut written, &mut Normalize);
        let text = printed(written.clone());
        match parse::with_expression(&text, |parsed, _| Ok(*parsed == written)) {
            Ok(true) => Ok(text),
            Err(error) if error.state() != SqlState::SYNTAX_ERROR => Err(error),
            Ok(false) | Err(_) => {
                let hint = "Write the expression with plain operators and function calls.";
                Err(self.unsupported("this form of expression in DEFAULT", tree.span()).with_hint(hint))
            }
        }
    }

    /// A default expression in the type of its column.
    pub(super) fn default(&mut self, tree: &ast::Expr, name: &str, to: DataType) -> Result<Expr> {
        let namespace = Namespace::default();
        let scope = Scope { namespace: &namespace, clause: Clause::Default };
        let bound = self.expression(tree, scope).map_err(|error| {
            let is_qualified = matches!(tree, ast::Expr::CompoundIdentifier(_));
            if error.state() != SqlState::UNDEFINED_COLUMN && !is_qualified {
                return error;
            }
            self.error(
                SqlState::FEATURE_NOT_SUPPORTED,
                "cannot use column reference in DEFAULT expression",
                tree.span(),
            )
        })?;
        let from = data_type(&bound);
        self.assign(bound, name, to, tree.span()).map_err(|error| {
            if error.state() != SqlState::DATATYPE_MISMATCH {
                return error;
            }
            let message = format!(
                "column \"{name}\" is of type {} but default expression is of type {}",
                type_name(to),
                type_name(from)
            );
            let error = Error::new(SqlState::DATATYPE_MISMATCH, message);
            self.at(error.with_hint("You will need to rewrite or cast the expression."), tree.span())
        })
    }

    /// The types that the untyped literals of a default resolve to, by their position. An untyped parameter resolves as they do
    /// and reports its type, so they are replaced by parameters. A literal that stays untyped has no entry.
    fn literal_types(mut self, tree: &ast::Expr, to: DataType) -> BTreeMap<Location, DataType> {
        if let Some(position) = string_position(tree) {
            // The fields of an interval column decide what a number without a unit counts.
            return [(position, if to.kind == TypeKind::Interval { to } else { to.with_modifier(-1) })].into();
        }
        let (mut tree, mut parameters) = (tree.clone(), AsParameters { positions: Vec::new(), intervals: 0 });
        let _ = parse::walk(&mut tree, &mut parameters);
        let namespace = Namespace::default();
        let bound = self.expression(&tree, Scope { namespace: &namespace, clause: Clause::Default });
        if bound.and_then(|bound| self.assign(bound, "", to, Span::empty())).is_err() {
            return BTreeMap::new();
        }
        let types = parameters.positions.into_iter().zip(self.parameters);
        types
            .filter_map(|(position, found)| Some((position, found.filter(|it| it.kind != TypeKind::Unknown)?)))
            .collect()
    }
}

/// Refuses what a default may not contain, and bounds the recursion of the steps that follow.
struct Admissible {
    depth: usize,
}

impl Visitor for Admissible {
    type Break = Error;

    fn pre_visit_query(&mut self, _: &ast::Query) -> ControlFlow<Error> {
        ControlFlow::Break(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot use subquery in DEFAULT expression"))
    }

    fn pre_visit_value(&mut self, value: &ast::ValueWithSpan) -> ControlFlow<Error> {
        let ast::ValueWithSpan { value: ast::Value::Placeholder(name), span: _ } = value else {
            return ControlFlow::Continue(());
        };
        ControlFlow::Break(Error::new(SqlState::UNDEFINED_PARAMETER, format!("there is no parameter {name}")))
    }

    fn pre_visit_expr(&mut self, _: &ast::Expr) -> ControlFlow<Error> {
        self.depth += 1;
        if self.depth <= DEFAULT_DEPTH_MAX {
            return ControlFlow::Continue(());
        }
        ControlFlow::Break(
            Error::new(SqlState::STATEMENT_TOO_COMPLEX, "default expression nests too deeply")
                .with_hint("Simplify it, or give the value where rows are inserted."),
        )
    }

    fn post_visit_expr(&mut self, _: &ast::Expr) -> ControlFlow<Error> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }
}

/// Brings a tree into the form in which it is printed: plain strings, function names in PostgreSQL's case, and parentheses
/// between two signs, because `--` would begin a comment.
struct Normalize;

impl VisitorMut for Normalize {
    type Break = ();

    fn post_visit_value(&mut self, value: &mut ast::ValueWithSpan) -> ControlFlow<()> {
        let ast::ValueWithSpan { value, span: _ } = value;
        if let Some(text) = string(value) {
            *value = ast::Value::SingleQuotedString(text.to_owned());
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, tree: &mut ast::Expr) -> ControlFlow<()> {
        match tree {
            ast::Expr::UnaryOp { op: _, expr } if matches!(**expr, ast::Expr::UnaryOp { op: _, expr: _ }) => {
                **expr = ast::Expr::Nested(expr.clone());
            }
            #[rustfmt::skip]
            ast::Expr::Function(ast::Function {
                name, args, uses_odbc_syntax: _, parameters: _, within_group: _, filter: _, null_treatment: _, over: _,
            }) => {
                if let [ast::ObjectNamePart::Identifier(name)] = name.0.as_mut_slice() {
                    let folded = names::fold(name);
                    let is_keyword = matches!(args, ast::FunctionArguments::None)
                        || matches!(folded.as_str(), "coalesce" | "nullif" | "greatest" | "least");
                    if let ast::Ident { value, quote_style: None, span: _ } = name {
                        *value = if is_keyword { folded.to_ascii_uppercase() } else { folded };
                    }
                }
            },
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

/// Replaces strings by `$1`, `$2` and so on, but for those of `INTERVAL '…'`.
struct AsParameters {
    positions: Vec<Location>,
    intervals: usize,
}

impl VisitorMut for AsParameters {
    type Break = ();

    fn pre_visit_expr(&mut self, tree: &mut ast::Expr) -> ControlFlow<()> {
        self.intervals += usize::from(matches!(tree, ast::Expr::Interval(_)));
        if let Some(position) = string_position(tree).filter(|_| self.intervals == 0) {
            self.positions.push(position);
            *tree = verbatim(format!("${}", self.positions.len()));
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, tree: &mut ast::Expr) -> ControlFlow<()> {
        self.intervals -= usize::from(matches!(tree, ast::Expr::Interval(_)));
        ControlFlow::Continue(())
    }
}

/// Replaces literals by the text of their values.
struct Constants<'a> {
    binder: Binder<'a>,
    types: BTreeMap<Location, DataType>,
    context: &'a Context,
    is_root: bool,
}

impl Constants<'_> {
    /// `None` if the node is not a literal of a known type.
    fn text_of(&mut self, tree: &ast::Expr, is_root: bool) -> Result<Option<String>> {
        let resolved = string_position(tree).and_then(|position| self.types.get(&position)).copied();
        let is_literal = match tree {
            ast::Expr::TypedString(_) | ast::Expr::Interval(_) => true,
            ast::Expr::Cast { kind: _, expr, data_type: _, format: _ } => string_position(unnested(expr)).is_some(),
            ast::Expr::UnaryOp { op: ast::UnaryOperator::Minus, expr } => is_root && is_number(expr),
            ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::NationalStringLiteral(_), span: _ }) => true,
            _ => resolved.is_some() || is_root && is_number(tree),
        };
        if !is_literal {
            return Ok(None);
        }
        let namespace = Namespace::default();
        let mut bound = self.binder.expression(tree, Scope { namespace: &namespace, clause: Clause::Default })?;
        if let Some(to) = resolved {
            bound = self.binder.explicit(bound, to, Span::empty())?;
        }
        Ok(Some(constant_text(&expr::constant(&bound, self.context)?, data_type(&bound))))
    }
}

impl VisitorMut for Constants<'_> {
    type Break = Error;

    fn pre_visit_expr(&mut self, tree: &mut ast::Expr) -> ControlFlow<Error> {
        let is_root = std::mem::take(&mut self.is_root);
        match self.text_of(tree, is_root) {
            Ok(Some(text)) => *tree = verbatim(text),
            Ok(None) => {}
            Err(error) => return ControlFlow::Break(error),
        }
        ControlFlow::Continue(())
    }
}

/// A value as SQL that means the same under all settings: dates in ISO form, times with their offset, relations by oid.
fn constant_text(value: &Value, data_type: DataType) -> String {
    let text = text::to_text(value, data_type);
    let is_unsigned = text.starts_with(|first: char| first.is_ascii_digit());
    match value {
        Value::Bool(truth) => truth.to_string(),
        Value::Int4(_) if is_unsigned => text,
        Value::Numeric(_) if is_unsigned && text.contains('.') => text,
        _ => format!("{}::{}", quoted(&text), data_type.name()),
    }
}

/// The text of a tree. Strings are quoted here: sqlparser leaves some quotes within them undoubled.
fn printed(mut tree: ast::Expr) -> String {
    struct Quote;
    impl VisitorMut for Quote {
        type Break = ();

        fn post_visit_value(&mut self, value: &mut ast::ValueWithSpan) -> ControlFlow<()> {
            let ast::ValueWithSpan { value, span: _ } = value;
            if let Some(text) = string(value) {
                *value = ast::Value::Placeholder(quoted(text));
            } else if let ast::Value::NationalStringLiteral(text) = value {
                *value = ast::Value::Placeholder(format!("N{}", quoted(text)));
            }
            ControlFlow::Continue(())
        }
    }
    let _ = parse::walk(&mut tree, &mut Quote);
    tree.to_string()
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// A node that is printed as this text.
fn verbatim(text: String) -> ast::Expr {
    ast::Expr::Value(ast::Value::Placeholder(text).with_empty_span())
}

/// The content of an untyped string literal.
fn string(value: &ast::Value) -> Option<&str> {
    use ast::Value as V;
    match value {
        V::SingleQuotedString(text) | V::EscapedStringLiteral(text) | V::UnicodeStringLiteral(text) => Some(text),
        V::DollarQuotedString(ast::DollarQuotedString { value, tag: _ }) => Some(value),
        _ => None,
    }
}

fn is_number(tree: &ast::Expr) -> bool {
    matches!(tree, ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(_, _), span: _ }))
}

fn string_position(tree: &ast::Expr) -> Option<Location> {
    let ast::Expr::Value(ast::ValueWithSpan { value, span }) = tree else { return None };
    string(value).map(|_| span.start)
}
