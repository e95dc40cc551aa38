//! COMMENT ON.

use super::{CatalogEdit, Editor};
use crate::{
    base::{ids::RoleId, sqlstate::SqlState},
    catalog::dump_tools::unmarked_comment,
    error::{Error, Result},
    sql::{
        access::require_manager,
        routines::sequence,
        syntax::{objects::Comment, sequence::SequenceClauses, target::Kind},
    },
};

/// Every core holds all comments in memory.
const COMMENT_BYTES_MAX: usize = 1 << 16;

impl CatalogEdit for Comment {
    fn tag(&self) -> &'static str {
        "COMMENT"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let unmarked = self.text.as_deref().filter(|_| self.target.kind == Kind::Sequence).and_then(unmarked_comment);
        let text = unmarked.or(self.text.as_deref());
        if text.is_some_and(|text| text.len() > COMMENT_BYTES_MAX) {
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
            Kind::Role => require_manager(&edit.catalog, edit.role(), RoleId(address.oid), "comment on")?,
            _ => edit.require_owner(edit.finder().owning_object(address.oid)?)?,
        }
        if unmarked.is_some() {
            sequence::alter(edit, address.oid, &SequenceClauses { is_ordered: Some(true), ..Default::default() })?;
        }
        edit.catalog.set_comment(address, text.filter(|text| !text.is_empty()).map(str::to_owned));
        Ok(())
    }
}
