//! COMMENT ON.

use super::{CatalogEdit, Editor};
use crate::{
    base::{ids::RoleId, sqlstate::SqlState},
    error::{Error, Result},
    sql::syntax::{objects::Comment, target::Kind},
};

/// Every core holds all comments in memory.
const COMMENT_BYTES_MAX: usize = 1 << 16;

impl CatalogEdit for Comment {
    fn tag(&self) -> &'static str {
        "COMMENT"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        if self.text.as_ref().is_some_and(|text| text.len() > COMMENT_BYTES_MAX) {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "comment is too long")
                .with_hint(format!("A comment may have {COMMENT_BYTES_MAX} bytes.")));
        }
        // Old dumps set the comment that this extension always has.
        if self.target.kind == Kind::Extension && self.target.name.name == "plpgsql" {
            edit.notice(Error::new(
                SqlState::SUCCESSFUL_COMPLETION,
                "the comment on extension \"plpgsql\" is fixed, skipping",
            ));
            return Ok(());
        }
        let address = edit.finder().find(&self.target)?;
        match self.target.kind {
            Kind::Role => require_role_manager(edit, RoleId(address.oid))?,
            _ => edit.require_owner(edit.finder().owning_object(address.oid)?)?,
        }
        edit.catalog.set_comment(address, self.text.clone().filter(|text| !text.is_empty()));
        Ok(())
    }
}

fn require_role_manager(edit: &Editor<'_>, role: RoleId) -> Result<()> {
    let roles = edit.catalog.roles();
    match roles.get(edit.role()) {
        Some(actor) if actor.is_superuser || actor.can_create_roles && !roles.is_superuser(role) => Ok(()),
        _ => Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, "permission denied to comment on role")
            .with_hint("Ask an administrator, or a role with CREATEROLE.")),
    }
}
