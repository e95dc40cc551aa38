//! Binds and evaluates the stored expressions of a table without a session, for replicas and change streams.

use super::{
    BindContext, BindState,
    stored::{Row, bind_stored},
    write_rules::program,
};
use crate::{
    base::{batch::Batch, types::DataType, value::Value},
    catalog::{Catalog, StoredSql, Table},
    error::{Error, Result},
    sql::{
        actor::Actor,
        expr::{self, Context, Expr, SessionFacts},
        plan::{expressions::needs_coordinator, statistics::Unknown, write::RowProgram},
    },
};
use std::sync::Arc;

/// The default settings, in the table's database.
pub(super) fn session_of(catalog: &Catalog, table: &Table) -> SessionFacts {
    let database_id = catalog.schema(table.schema).map(|schema| schema.database).unwrap_or_default();
    let mut session = SessionFacts { catalog: Arc::new(catalog.clone()), database_id, ..SessionFacts::default() };
    session.style.types = catalog.types();
    session
}

pub(super) fn bind(table: &Table, sql: &StoredSql, to: DataType, session: &SessionFacts) -> Result<Expr> {
    let context = BindContext {
        catalog: &session.catalog,
        database: session.database_id,
        search_path: &[],
        actor: Actor::administrator(""),
        settings: &|_| None,
        style: &session.style,
        fixes_clock: false,
        statistics: &Unknown,
        state: &BindState::default(),
    };
    bind_stored(sql, Row::Table(table), Some(to), &context)
}

pub(super) fn evaluate(program: &RowProgram, values: &[Value], context: &Context) -> Result<Value> {
    let mut input = Batch::new(program.inputs.iter().map(|(_, data_type)| *data_type));
    input.push_row(program.inputs.iter().map(|(position, _)| values[*position].clone()));
    Ok(expr::evaluate(&program.expressions[0], &input, context)?.value(0))
}

/// An expression over the rows of a table.
pub struct RowExpression {
    program: RowProgram,
    context: Context,
    needs_session: bool,
}

impl RowExpression {
    pub fn bind(catalog: &Catalog, table: &Table, sql: &StoredSql, to: DataType) -> Result<RowExpression> {
        let session = session_of(catalog, table);
        let bound = bind(table, sql, to, &session)?;
        let needs_session = !sql.meanings().routines.is_empty() || needs_coordinator(&bound);
        Ok(RowExpression { program: program(vec![bound]), context: Context::of(Arc::new(session)), needs_session })
    }

    /// The stored positions that it reads.
    pub fn columns(&self) -> impl Iterator<Item = usize> + '_ {
        self.program.inputs.iter().map(|(position, _)| *position)
    }

    /// Its value for a row, given by stored position. Fails with 0A000 if it calls a user's function.
    pub fn evaluate(&self, row: &[Value]) -> Result<Value> {
        if self.needs_session {
            return Err(Error::unsupported("evaluating this expression outside of a session"));
        }
        evaluate(&self.program, row, &self.context)
    }
}
