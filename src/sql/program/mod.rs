//! Row programs: statements that touch a few rows by key, compiled so that they run without operators and fragments.
//!
//! The planner chooses a program once and stores it with the statement, beside the general plan. A program may give up before it
//! has had any effect, and the general plan then runs. With `distdb.row_programs = off` the planner chooses none.

mod claim;
mod compile_write;
mod key;
mod parent;
mod prefix;
pub mod read;
mod simple;
mod write;

pub use claim::ClaimProgram;
pub use distdb_exec::sql::program::change;
use distdb_exec::sql::program::{covered, integers, scalar};
pub use key::{KeyFormat, KeyTemplate, Operand};
pub use parent::Parent;
pub use read::ReadProgram;
pub use simple::Simple;
pub use write::{ChangeProgram, InsertProgram};

use super::{
    expr::{Expr, evaluate::own_volatility, function::Volatility, functions::sequences::draws_value},
    plan::expressions::{any, is_volatile, needs_coordinator},
    statement::{Body, Statement},
};
use crate::catalog::Catalog;
use std::sync::Arc;

/// Larger expressions take the general path.
const EXPRESSION_PARTS_MAX: usize = 64;

/// Volatile functions without side effects, whose results a program may discard.
const RANDOM: &[&str] = &["random", "gen_random_uuid", "uuid_generate_v4", "uuidv4"];

/// The compiled form of a statement.
#[derive(Clone, Debug)]
pub enum Program {
    Read(Arc<ReadProgram>),
    Insert(Arc<InsertProgram>),
    Change(Arc<ChangeProgram>),
    /// Its key has only the first columns of the primary key, and it changes all rows that have those values.
    ChangePrefix(Arc<ChangeProgram>),
    /// It runs only as a transaction of its own.
    Claim(Arc<ClaimProgram>),
    /// Aggregates over all rows of a small table. It runs only on a single node, and in a plan that is used often.
    Total(Arc<ReadProgram>),
}

impl Program {
    /// The program of a statement that was planned with this catalog, if it can have one.
    pub fn of(statement: &Statement, catalog: &Catalog) -> Option<Program> {
        match statement.body {
            Body::Query(_) | Body::PointRead(_) => match ReadProgram::of(statement, catalog) {
                Some(program) => Some(Program::Read(Arc::new(program))),
                None => read::total(statement, catalog).map(Arc::new).map(Program::Total),
            },
            _ if !statement.subplans.is_empty() => {
                ClaimProgram::of(statement, catalog).map(Arc::new).map(Program::Claim)
            }
            _ => compile_write::compile(statement, catalog),
        }
    }

    /// Whether the general plan runs only after the program has given up.
    #[inline]
    pub fn replaces_plan(&self) -> bool {
        !matches!(self, Program::Claim(_) | Program::Total(_))
    }

    /// What EXPLAIN calls it.
    pub fn name(&self) -> &'static str {
        match self {
            Program::Read(read) => read.name(),
            Program::Insert(_) => "insert one row",
            Program::Change(change) => change.name(),
            Program::ChangePrefix(_) => "change by key prefix",
            Program::Claim(_) => "claim one row",
            Program::Total(_) => "small table",
        }
    }
}

/// Whether an expression is small, has no side effects, and reads nothing but its input.
pub fn is_plain(expr: &Expr) -> bool {
    is_repeatable(expr) && !is_volatile(expr)
}

fn has_effects(part: &Expr) -> bool {
    own_volatility(part) == Volatility::Volatile && !calls(part, RANDOM) && !reads_clock(part)
}

fn reads_clock(part: &Expr) -> bool {
    matches!(part, Expr::Call { function, .. } if function.reads_clock())
}

fn calls(part: &Expr, names: &[&str]) -> bool {
    matches!(part, Expr::Call { function, .. } if function.overloads().any(|it| names.contains(&it.name)))
}

/// Whether an expression has no other effect than to draw values from sequences.
fn only_draws(expr: &Expr) -> bool {
    !any(expr, &|part| match part {
        Expr::Call { function, .. } if draws_value(*function) => false,
        Expr::Call { function, .. } if function.runs_on_coordinator() => true,
        _ => has_effects(part),
    })
}

/// Like [`is_plain`], but it may also read the clock and draw random values.
fn is_repeatable(expr: &Expr) -> bool {
    fn is_small(expr: &Expr, left: &mut usize) -> bool {
        let Some(rest) = left.checked_sub(1) else { return false };
        *left = rest;
        !matches!(expr, Expr::Subplan { .. }) && expr.children().into_iter().all(|child| is_small(child, left))
    }
    let mut left = EXPRESSION_PARTS_MAX;
    matches!(expr, Expr::Column { .. } | Expr::Literal { .. } | Expr::Parameter { .. })
        || is_small(expr, &mut left) && !any(expr, &has_effects) && !needs_coordinator(expr)
}
