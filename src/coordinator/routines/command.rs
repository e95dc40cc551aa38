//! DDL, EXPLAIN and utility statements inside a function.

use crate::{
    base::{
        batch::{Batch, Column},
        boxed::boxed,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    coordinator::{
        ddl::run_define_with,
        dml::{run_change, set_constraints},
        execution::{
            Execution,
            nested::utility,
            plan::CachedPlan,
            query::{explain::run_explain, kept::Kept},
        },
        vacuum::maintain,
    },
    error::{Error, Result},
    sql::{statement::Body, utility::Utility},
};

/// Runs the statement, and gives its rows.
pub async fn run(execution: &mut Execution<'_>, plan: &CachedPlan, values: Vec<Value>) -> Result<Kept> {
    let general = plan.statement(execution.connection).await?;
    let statement = plan.for_values(execution.connection, general, &values).await?;
    let lines = match &statement.body {
        Body::Explain(explain) => boxed(run_explain(execution, explain, values, run_change)).await?,
        Body::Utility(Utility::Show(Some(name))) => vec![execution.connection.settings.show(name)?],
        Body::Utility(utility) => return run_utility(execution, utility, plan).await.map(|()| Kept::default()),
        _ => return boxed(run_define_with(execution, plan, &values)).await.map(|_| Kept::default()),
    };
    let mut column = Column::new(DataType::of(TypeKind::Text));
    lines.iter().for_each(|line| column.push(Value::text(line)));
    Ok(Kept::of(Batch { rows: lines.len(), columns: vec![column] }))
}

async fn run_utility(execution: &mut Execution<'_>, utility: &Utility, plan: &CachedPlan) -> Result<()> {
    if utility::run(execution, utility).await? {
        return Ok(());
    }
    match utility {
        Utility::Empty | Utility::Accepted(_) => Ok(()),
        Utility::SetConstraints { names, deferred } => boxed(set_constraints(execution, names, *deferred)).await,
        Utility::Analyze { tables, verbose } => boxed(maintain(execution, tables, (None, true), *verbose)).await,
        Utility::Vacuum { .. } => {
            Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, "VACUUM cannot be executed from a function"))
        }
        _ => {
            let command = plan.parsed().text.split_whitespace().next().unwrap_or_default().to_uppercase();
            Err(Error::unsupported(format_args!("{command} in a function")).with_hint("Send it from the client."))
        }
    }
}
