//! Finds the literals of a statement that a parameter can replace without changing its meaning.
//!
//! These are the values that the outermost WHERE compares with columns, and those that VALUES or SET store. Any other may name a
//! result column, be a position or a type modifier, match an expression elsewhere, or decide the plan as LIMIT does.

use super::{Parsed, Tree, Visited, shape::Shape, source::Source, visit};
use crate::base::fiber;
use sqlparser::ast::{self, BinaryOperator as B, Expr, UnaryOperator};
use std::{fmt::Write, ops::ControlFlow};

/// What a literal is to its statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A part of its meaning.
    Fixed,
    Value,
    /// A value together with the minus sign directly before it.
    NegativeValue,
}

/// The role of each literal in the shape of a parsed text.
pub fn roles(parsed: &Parsed, shape: &Shape<'_>) -> Vec<Role> {
    let mut finder = Finder { shape, roles: vec![Role::Fixed; shape.literals.len()] };
    // The binder tells by the literals what `ctid` means.
    if let Tree::Sql(statement) = parsed.tree()
        && !(parsed.deep || parsed.is_stand_in || parsed.source.names_row_identity())
    {
        parsed.with_stack(|| finder.statement(statement));
    }
    finder.roles
}

/// The text with `$1`, `$2` … for the literals of its shape, of which none may be fixed.
pub fn with_parameters(shape: &Shape<'_>, roles: &[Role]) -> String {
    let (mut text, mut end) = (String::new(), 0);
    for (place, (literal, role)) in shape.literals.iter().zip(roles).enumerate() {
        let start = literal.bytes.start - usize::from(*role == Role::NegativeValue);
        _ = write!(text, "{} ${} ", shape.text.get(end..start).unwrap_or_default(), place + 1);
        end = literal.bytes.end;
    }
    text + shape.text.get(end..).unwrap_or_default()
}

struct Finder<'a> {
    shape: &'a Shape<'a>,
    roles: Vec<Role>,
}

impl Finder<'_> {
    fn statement(&mut self, statement: &ast::Statement) {
        match statement {
            ast::Statement::Query(query) => {
                if let ast::SetExpr::Select(select) = &*query.body {
                    select.selection.iter().for_each(|it| self.condition(it));
                }
            }
            ast::Statement::Insert(insert) => {
                if let Some(ast::SetExpr::Values(values)) = insert.source.as_ref().map(|query| &*query.body) {
                    values.rows.iter().flat_map(|row| &row.content).for_each(|it| self.value(it));
                }
                if let Some(ast::OnInsert::OnConflict(conflict)) = &insert.on
                    && let ast::OnConflictAction::DoUpdate(update) = &conflict.action
                {
                    update.assignments.iter().for_each(|it| self.assigned(&it.value));
                }
            }
            ast::Statement::Update(update) => {
                update.assignments.iter().for_each(|it| self.assigned(&it.value));
                update.selection.iter().for_each(|it| self.condition(it));
            }
            ast::Statement::Delete(delete) => delete.selection.iter().for_each(|it| self.condition(it)),
            _ => {}
        }
    }

    fn condition(&mut self, tree: &Expr) {
        fiber::recurse(|| match tree {
            Expr::Nested(expr) | Expr::UnaryOp { op: UnaryOperator::Not, expr } => self.condition(expr),
            Expr::BinaryOp { left, op: B::And | B::Or, right } => {
                self.condition(left);
                self.condition(right);
            }
            Expr::BinaryOp { left, op: B::Eq | B::NotEq | B::Lt | B::LtEq | B::Gt | B::GtEq, right } => {
                self.compared(left, right);
                self.compared(right, left);
            }
            Expr::Between { expr, negated: _, low, high } => {
                self.compared(expr, low);
                self.compared(expr, high);
            }
            Expr::In { expr, target: ast::InTarget::List(list), negated: _, global: _ } => {
                list.iter().for_each(|item| self.compared(expr, item))
            }
            Expr::AnyOp { left, compare_op: B::Eq, right, is_some: _ } => match &**right {
                Expr::Array(array) => array.elem.iter().for_each(|item| self.compared(left, item)),
                array => self.compared(left, array),
            },
            _ => {}
        });
    }

    fn compared(&mut self, operand: &Expr, value: &Expr) {
        if let (Expr::Tuple(operands), Expr::Tuple(values)) = (operand, value) {
            operands.iter().zip(values).filter(|(it, _)| names_column(it)).for_each(|(_, it)| self.value(it));
        } else if names_column(operand) {
            self.value(value);
        }
    }

    /// A value, or arithmetic on a column as in `balance + 5`.
    fn assigned(&mut self, mut tree: &Expr) {
        loop {
            tree = match tree {
                Expr::Nested(inner) => &**inner,
                Expr::BinaryOp { left, op: B::Plus | B::Minus | B::Multiply, right } if names_column(left) => {
                    self.value(right);
                    &**left
                }
                _ => return self.value(tree),
            };
        }
    }

    /// A literal, perhaps with a sign or a cast.
    fn value(&mut self, tree: &Expr) {
        let (tree, role) = match tree {
            Expr::UnaryOp { op: UnaryOperator::Minus, expr } => (&**expr, Role::NegativeValue),
            Expr::Cast { kind: _, expr, data_type, format: _ } if is_built_in(data_type) => (&**expr, Role::Value),
            _ => (tree, Role::Value),
        };
        let Expr::Value(ast::ValueWithSpan { value, span }) = tree else { return };
        let content = match value {
            ast::Value::Number(digits, false) => digits,
            ast::Value::SingleQuotedString(text) if role == Role::Value => text,
            _ => return,
        };
        let shape = self.shape;
        let Some(place) = shape.literals.iter().position(|it| Source::span(it.bytes.clone()) == *span) else { return };
        let literal = &shape.literals[place];
        let follows_sign = shape.text.get(..literal.bytes.start).is_some_and(|before| before.ends_with('-'));
        if shape.content(literal).as_deref() == Some(content.as_str()) && (role == Role::Value || follows_sign) {
            self.roles[place] = role;
        }
    }
}

/// False for what may be a domain, whose checks and collation treat a literal in their own way.
fn is_built_in(data_type: &ast::DataType) -> bool {
    !matches!(data_type, ast::DataType::Custom(..) | ast::DataType::Array(_))
}

fn names_column(tree: &Expr) -> bool {
    let found = visit(tree, &mut |part| match part {
        Visited::Expression(Expr::Identifier(_) | Expr::CompoundIdentifier(_)) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    });
    found.is_break()
}
