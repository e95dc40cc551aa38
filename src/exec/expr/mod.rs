//! Typed expressions. Binding decides every type and every cast, so evaluation never guesses.

//!
//! Where to start: [`function`], [`operator`], [`aggregate`] and [`cast`] say what exists and what a call means (for the
//! binder); [`Context`] is what an expression sees beside its rows.

pub mod aggregate;
pub mod cast;
pub mod collation_key;
pub mod comparable;
pub mod context;
pub mod convert;
pub mod evaluate;
pub mod function;
pub mod functions;
pub mod host;
mod identity;
pub mod kinds;
pub mod operator;
pub mod registry;
pub mod resolve;
pub mod system_catalog;
#[cfg(test)]
pub(crate) mod testing;

pub use context::{Context, SessionFacts, SettingChange};
pub use evaluate::is_too_much;
pub use evaluate::{
    constant, evaluate, evaluate_borrowed, fold, narrow, predicate, predicate_at_once, project, project_at_once,
    select, select_at_once, volatility,
};
pub(crate) use evaluate::{float_overflow, out_of_range};

use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        types::{DataType, RowField, TypeKind},
        value::Value,
    },
    error::Error,
};
use std::sync::Arc;

/// An expression over the columns of an operator's input.
#[derive(Clone, Debug)]
pub enum Expr {
    /// Input column by position.
    Column {
        position: usize,
        data_type: DataType,
    },
    Literal {
        value: Value,
        data_type: DataType,
    },
    /// `$number`, from 0.
    Parameter {
        number: usize,
        data_type: DataType,
    },
    And(Vec<Expr>),
    Or(Vec<Expr>),
    Not(Box<Expr>),
    IsNull {
        operand: Box<Expr>,
        negated: bool,
    },
    /// IS \[NOT\] TRUE | FALSE (a boolean test that is never NULL).
    IsBool {
        operand: Box<Expr>,
        is: bool,
        negated: bool,
    },
    /// Both sides already have the same comparable kind.
    Compare {
        operator: Comparison,
        left: Box<Expr>,
        right: Box<Expr>,
    },
    /// `operand [NOT] IN (list)`, all of one kind.
    InList {
        operand: Box<Expr>,
        list: Vec<Expr>,
        negated: bool,
    },
    /// The same for a long list of constants, which are in ascending order with NULLs last.
    InSorted {
        operand: Box<Expr>,
        members: Arc<[Value]>,
        negated: bool,
    },
    /// `(a, b) < (x, y)` and the other orderings of rows: the first pair that is not equal decides.
    CompareRows {
        operator: Comparison,
        pairs: Vec<(Expr, Expr)>,
    },
    /// Evaluates `values` once, for a `body` that uses them several times.
    Let {
        values: Vec<Expr>,
        body: Box<Expr>,
    },
    /// A value of the innermost [`Expr::Let`] whose body this is part of. It must not be moved out of that body.
    Local {
        index: usize,
        data_type: DataType,
    },
    Case {
        branches: Vec<(Expr, Expr)>,
        otherwise: Option<Box<Expr>>,
        data_type: DataType,
    },
    Coalesce {
        operands: Vec<Expr>,
        data_type: DataType,
    },
    /// A conversion, as explicit as it was written (varchar truncation differs).
    Cast {
        operand: Box<Expr>,
        to: DataType,
        explicit: bool,
    },
    /// Operators (`+`, `||`, `~` …) and functions alike.
    Call {
        function: super::expr::function::Function,
        arguments: Vec<Expr>,
        data_type: DataType,
    },
    /// A long run of binary operators that follow each other (`a + b - c …`), each applied to what those before it gave and
    /// the next operand. It means the same as calls within calls, but is not as deep as it is long.
    Chain {
        /// One more than there are links.
        operands: Vec<Expr>,
        links: Vec<(super::expr::function::Function, DataType)>,
    },
    /// ARRAY[…]
    Array {
        elements: Vec<Expr>,
        data_type: DataType,
    },
    /// ROW(…)
    Row(Vec<Expr>),
    /// A value that is known before the plan runs: that of an uncorrelated subquery, or within a subquery that of an
    /// expression of the query around it. Number of the subplan.
    Subplan {
        number: usize,
        data_type: DataType,
    },
    /// The value of a subquery that is run for each row, with these values of it. In a plan it stands only in a
    /// projection.
    Correlated {
        number: usize,
        /// The subplans that stand for the keys within the subquery.
        slots: Vec<usize>,
        keys: Vec<Expr>,
        data_type: DataType,
    },
}

/// The error for an expression beyond [`EXPRESSION_DEPTH_MAX`](crate::base::limits::EXPRESSION_DEPTH_MAX).
pub fn too_deep() -> Error {
    Error::new(SqlState::STATEMENT_TOO_COMPLEX, "expression is nested too deeply")
        .with_hint("Split the expression, or move parts of it into a subquery.")
}

/// Comparison operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    DistinctFrom,
    NotDistinctFrom,
}

/// One aggregate call.
#[derive(Clone, Debug)]
pub struct Aggregate {
    pub function: super::expr::function::AggregateFunction,
    pub arguments: Vec<Expr>,
    pub distinct: bool,
    pub filter: Option<Expr>,
    /// ORDER BY within the call: the order in which its rows are taken.
    pub order_by: Vec<super::plan::SortKey>,
    pub data_type: DataType,
}

impl Expr {
    /// The type of its value.
    pub fn data_type(&self) -> DataType {
        match self {
            Expr::Column { data_type, .. }
            | Expr::Literal { data_type, .. }
            | Expr::Parameter { data_type, .. }
            | Expr::Local { data_type, .. }
            | Expr::Case { data_type, .. }
            | Expr::Coalesce { data_type, .. }
            | Expr::Call { data_type, .. }
            | Expr::Array { data_type, .. }
            | Expr::Subplan { data_type, .. }
            | Expr::Correlated { data_type, .. } => *data_type,
            Expr::Cast { to, .. } => *to,
            Expr::Let { body, .. } => body.data_type(),
            Expr::Chain { links, .. } => links.last().map_or(DataType::of(TypeKind::Unknown), |(_, last)| *last),
            Expr::Row(fields) => {
                let field = |(at, field): (usize, &Expr)| RowField::numbered(at, fiber::recurse(|| field.data_type()));
                DataType::record(fields.iter().enumerate().map(field).collect())
            }
            Expr::And(_)
            | Expr::Or(_)
            | Expr::Not(_)
            | Expr::IsNull { .. }
            | Expr::IsBool { .. }
            | Expr::Compare { .. }
            | Expr::CompareRows { .. }
            | Expr::InSorted { .. }
            | Expr::InList { .. } => DataType::of(TypeKind::Bool),
        }
    }

    /// Whether it evaluates some of its parts only for the rows that earlier parts leave undecided, or names values for them.
    /// A part that can fail or has effects must not be evaluated apart from it.
    pub fn controls_evaluation(&self) -> bool {
        matches!(self, Expr::And(_) | Expr::Or(_) | Expr::Case { .. } | Expr::Coalesce { .. } | Expr::Let { .. })
    }

    /// Puts the values of an [`Expr::Let`] in place of the references to them in its body, which this is.
    pub fn replace_locals(&mut self, values: &[Expr]) {
        let mut open = vec![self];
        while let Some(expr) = open.pop() {
            match expr {
                Expr::Local { index, .. } => {
                    if let Some(value) = values.get(*index) {
                        *expr = value.clone();
                    }
                }
                Expr::Let { values: inner, .. } => open.extend(inner),
                _ => open.extend(expr.children_mut()),
            }
        }
    }

    /// Its direct parts, in order.
    pub fn children(&self) -> Vec<&Expr> {
        match self {
            Expr::Column { .. }
            | Expr::Literal { .. }
            | Expr::Parameter { .. }
            | Expr::Subplan { .. }
            | Expr::Local { .. } => Vec::new(),
            Expr::And(list) | Expr::Or(list) | Expr::Row(list) => list.iter().collect(),
            Expr::InSorted { operand, .. } => vec![operand],
            Expr::CompareRows { pairs, .. } => pairs.iter().flat_map(|(left, right)| [left, right]).collect(),
            Expr::Let { values, body } => values.iter().chain([body.as_ref()]).collect(),
            Expr::Coalesce { operands: list, .. }
            | Expr::Call { arguments: list, .. }
            | Expr::Chain { operands: list, .. }
            | Expr::Array { elements: list, .. }
            | Expr::Correlated { keys: list, .. } => list.iter().collect(),
            Expr::Not(operand)
            | Expr::IsNull { operand, .. }
            | Expr::IsBool { operand, .. }
            | Expr::Cast { operand, .. } => vec![operand],
            Expr::Compare { left, right, .. } => vec![left, right],
            Expr::InList { operand, list, .. } => std::iter::once(operand.as_ref()).chain(list).collect(),
            Expr::Case { branches, otherwise, .. } => {
                let pairs = branches.iter().flat_map(|(condition, result)| [condition, result]);
                pairs.chain(otherwise.as_deref()).collect()
            }
        }
    }

    /// Its direct parts, in the same order, to change.
    pub fn children_mut(&mut self) -> Vec<&mut Expr> {
        match self {
            Expr::Column { .. }
            | Expr::Literal { .. }
            | Expr::Parameter { .. }
            | Expr::Subplan { .. }
            | Expr::Local { .. } => Vec::new(),
            Expr::And(list) | Expr::Or(list) | Expr::Row(list) => list.iter_mut().collect(),
            Expr::InSorted { operand, .. } => vec![operand],
            Expr::CompareRows { pairs, .. } => pairs.iter_mut().flat_map(|(left, right)| [left, right]).collect(),
            Expr::Let { values, body } => values.iter_mut().chain([body.as_mut()]).collect(),
            Expr::Coalesce { operands: list, .. }
            | Expr::Call { arguments: list, .. }
            | Expr::Chain { operands: list, .. }
            | Expr::Array { elements: list, .. }
            | Expr::Correlated { keys: list, .. } => list.iter_mut().collect(),
            Expr::Not(operand)
            | Expr::IsNull { operand, .. }
            | Expr::IsBool { operand, .. }
            | Expr::Cast { operand, .. } => vec![operand],
            Expr::Compare { left, right, .. } => vec![left, right],
            Expr::InList { operand, list, .. } => std::iter::once(operand.as_mut()).chain(list).collect(),
            Expr::Case { branches, otherwise, .. } => {
                let pairs = branches.iter_mut().flat_map(|(condition, result)| [condition, result]);
                pairs.chain(otherwise.as_deref_mut()).collect()
            }
        }
    }
}
