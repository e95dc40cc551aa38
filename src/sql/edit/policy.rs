//! CREATE POLICY and ALTER POLICY.

use super::{CatalogEdit, Editor};
use crate::{
    base::{ids::RoleId, sqlstate::SqlState},
    catalog::{Object, Policy, PolicyCommand, Table, TableKind},
    error::{Error, Result},
    sql::{
        bind::policy_sql::store_condition,
        syntax::{access::RoleName, policy::DefinePolicy},
    },
};

/// Those of one table. A statement binds all that apply to it.
const POLICIES_MAX: usize = 1000;

impl CatalogEdit for DefinePolicy {
    fn tag(&self) -> &'static str {
        if self.new.is_some() { "CREATE POLICY" } else { "ALTER POLICY" }
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let old = edit.table(&self.table)?;
        edit.require_owner(Object::Table(old.id))?;
        edit.require_changeable(old.id.0)?;
        if old.kind == TableKind::MaterializedView {
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is not a table", old.name)));
        }
        let mut table = Table::clone(&old);
        let place = self.place_in(edit, &mut table)?;
        let policy = &mut table.row_security.policies[place];
        self.check_clauses(policy.command)?;
        if let Some(names) = &self.roles {
            policy.roles = roles(edit, names)?;
        }
        for (text, stored) in [(&self.using, &mut policy.using), (&self.check, &mut policy.check)] {
            if let Some(text) = text {
                *stored = Some(store_condition(text, &old, &edit.bind())?);
            }
        }
        edit.catalog.put_table(table);
        Ok(())
    }
}

impl DefinePolicy {
    /// Finds the policy, or adds it without conditions.
    fn place_in(&self, edit: &mut Editor<'_>, table: &mut Table) -> Result<usize> {
        let subject = format!("policy \"{}\" for table \"{}\"", self.name, table.name);
        let policies = &mut table.row_security.policies;
        match (policies.binary_search_by(|other| other.name.cmp(&self.name)), self.new) {
            (Ok(place), None) => Ok(place),
            (Ok(_), Some(_)) => Err(Error::new(SqlState::DUPLICATE_OBJECT, format!("{subject} already exists"))),
            (Err(_), None) => Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("{subject} does not exist"))),
            (Err(_), Some(_)) if policies.len() >= POLICIES_MAX => {
                let message = format!("a table can have at most {POLICIES_MAX} policies");
                Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                    .with_hint("Write one policy that looks the role up in a table."))
            }
            (Err(place), Some((command, is_permissive))) => {
                let (oid, name, roles) =
                    (edit.catalog.next_oid_in(table.schema), self.name.clone(), vec![RoleId::PUBLIC]);
                policies.insert(place, Policy { oid, name, command, is_permissive, roles, using: None, check: None });
                Ok(place)
            }
        }
    }

    fn check_clauses(&self, command: PolicyCommand) -> Result<()> {
        let message = match command {
            PolicyCommand::Select | PolicyCommand::Delete if self.check.is_some() => {
                "WITH CHECK cannot be applied to SELECT or DELETE"
            }
            PolicyCommand::Insert if self.using.is_some() => "only WITH CHECK expression allowed for INSERT",
            _ => return Ok(()),
        };
        Err(Error::new(SqlState::SYNTAX_ERROR, message)
            .with_hint("USING is for existing rows, WITH CHECK for new ones."))
    }
}

fn roles(edit: &mut Editor<'_>, names: &[RoleName]) -> Result<Vec<RoleId>> {
    if names.contains(&RoleName::Public) {
        if names.len() > 1 {
            let warning = Error::new(SqlState::INVALID_PARAMETER_VALUE, "ignoring specified roles other than PUBLIC");
            edit.effects.warnings.push(warning.with_hint("PUBLIC includes every role."));
        }
        return Ok(vec![RoleId::PUBLIC]);
    }
    let (scope, mut roles) = (edit.session().scope(), Vec::new());
    for name in names {
        let role = scope.holder(&edit.catalog, name)?;
        if !roles.contains(&role) {
            roles.push(role);
        }
    }
    Ok(roles)
}
