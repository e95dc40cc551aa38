//! TABLESAMPLE.

use super::{
    Binder,
    position::Start,
    scope::{Clause, Namespace, Scope},
};
use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    error::Result,
    sql::{
        expr::Expr,
        plan::{
            coordinated::{Operation, TableSample},
            expressions::column,
            logical::Logical,
        },
    },
};
use sqlparser::{ast, tokenizer::Span};

impl Binder<'_> {
    /// A sample of the rows of a scan.
    pub(super) fn sampled(&mut self, plan: Logical, tree: &ast::TableSampleKind, span: Span) -> Result<Logical> {
        let (ast::TableSampleKind::BeforeTableAlias(tree) | ast::TableSampleKind::AfterTableAlias(tree)) = tree;
        let ast::TableSample {
            modifier: ast::TableSampleModifier::TableSample,
            name: Some(ast::TableSampleMethod::Bernoulli | ast::TableSampleMethod::System),
            quantity: Some(ast::TableSampleQuantity { parenthesized: true, value, unit: None }),
            seed,
            bucket: None,
            offset: None,
        } = &**tree
        else {
            let error = self.error(SqlState::UNDEFINED_OBJECT, "this tablesample method does not exist", span);
            return Err(error.with_hint("Write TABLESAMPLE BERNOULLI (percent) or TABLESAMPLE SYSTEM (percent)."));
        };
        let Logical::Scan { table, columns, .. } = plan.below_policies() else {
            let message = "TABLESAMPLE clause can only be applied to tables and materialized views";
            return Err(self.error(SqlState::FEATURE_NOT_SUPPORTED, message, span));
        };
        let seed = match seed {
            None => None,
            Some(ast::TableSampleSeed { modifier: ast::TableSampleSeedModifier::Repeatable, value }) => {
                Some(self.sample_argument(&ast::Expr::Value(value.clone()))?)
            }
            Some(_) => return Err(self.other_dialect("SEED", span)),
        };
        let identifies = |stored: usize| table.primary_key.is_none() || table.key_positions().any(|key| key == stored);
        let read = columns
            .iter()
            .zip(plan.types())
            .enumerate()
            .filter(|(_, (stored, _))| seed.is_some() && identifies(**stored));
        let identity = read.map(|(position, (_, data_type))| column(position, data_type)).collect();
        let percent = self.sample_argument(value)?;
        // Each use of a WITH query must see the same sample.
        self.volatile_calls += usize::from(seed.is_none());
        Ok(plan.sequential(Operation::TableSample(TableSample { percent, seed, identity })))
    }

    fn sample_argument(&mut self, tree: &ast::Expr) -> Result<Expr> {
        let bound = self.expression(tree, Scope { namespace: &Namespace::default(), clause: Clause::FromFunction })?;
        self.implicit(bound, DataType::of(TypeKind::Float8), tree.start())
    }
}
