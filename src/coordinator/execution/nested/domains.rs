//! Checks values that get a domain outside any plan: parameters, and the variables and results of routines.

use super::held_rows::send_held_rows;
use crate::{
    base::{ids::RoleId, sqlstate::SqlState, types::DeclaredType, value::Value},
    coordinator::{
        execution::{
            Execution,
            plan::{stamp::CatalogStamp, with_bind_context},
        },
        state::connection::Connection,
    },
    error::{Error, Result},
    sql::{
        BindContext,
        bind::new_values::within_domain,
        expr::{self, Expr},
        plan::expressions::needs_coordinator,
    },
};
use std::{cell::RefCell, rc::Rc};

const CACHED_CHECKS_MAX: usize = 16;

/// A check is bound for a type, a catalog, and the role that must be allowed to call its functions.
type CheckKey = (DeclaredType, CatalogStamp, RoleId);

/// The latest checks, each an expression over the parameter `$1`.
#[derive(Default)]
pub struct DomainChecks(RefCell<Vec<(CheckKey, Rc<Expr>)>>);

impl DomainChecks {
    /// Fails unless a value satisfies every domain in the type with this oid.
    pub async fn check(&self, execution: &mut Execution<'_>, value: &Value, oid: u32) -> Result<()> {
        let catalog = execution.connection.catalog();
        let Some(declared) = catalog.type_of_oid(oid) else {
            return Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("type with OID {oid} does not exist")));
        };
        if !catalog.has_domain(declared) {
            return Ok(());
        }
        let check = self.bound(execution.connection, declared).await?;
        // The context fixes which writes a stable function sees, so its call would send them too late.
        if execution.state.held_rows.is_some() && needs_coordinator(&check) {
            send_held_rows(execution).await?;
        }
        // The statement that passes an argument goes on afterwards, and its context collects its effects.
        let outer = execution.state.context.take();
        let context = execution.context(vec![value.clone()]);
        let checked = match execution.evaluate(|| expr::constant(&check, &context)).await {
            Ok(_) => execution.apply_effects().await,
            Err(error) => Err(error),
        };
        execution.state.context = outer;
        checked
    }

    async fn bound(&self, connection: &Connection, declared: DeclaredType) -> Result<Rc<Expr>> {
        let (catalog, style) = (connection.catalog(), connection.style());
        let key = (declared, CatalogStamp::of(&catalog, connection.catalog_change()), connection.actor(&catalog).role);
        if let Some((_, check)) = self.0.borrow().iter().find(|(other, _)| *other == key) {
            return Ok(check.clone());
        }
        let value = Expr::Parameter { number: 0, data_type: declared.data_type };
        let bind = |context: &BindContext<'_>| within_domain(value, declared, context);
        let check =
            Rc::new(connection.preemptible().run(|| with_bind_context(connection, &catalog, &style, bind)).await?);
        let mut cached = self.0.borrow_mut();
        cached.insert(0, (key, check.clone()));
        cached.truncate(CACHED_CHECKS_MAX);
        Ok(check)
    }
}

/// Checks the parameters that a client has declared with user-defined types, given by their numbers and oids.
pub async fn check_parameters(
    execution: &mut Execution<'_>,
    declared: &[(usize, u32)],
    values: &[Value],
) -> Result<()> {
    let checks = DomainChecks::default();
    for &(number, oid) in declared {
        if let Some(value) = values.get(number) {
            checks.check(execution, value, oid).await?;
        }
    }
    Ok(())
}
