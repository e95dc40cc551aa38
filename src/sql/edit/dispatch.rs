//! Maps syntax nodes to the code that carries them out.

use super::{CatalogEdit, Editor};
use crate::{
    error::Result,
    sql::{define::EditStatement, syntax::Edit},
};

impl EditStatement {
    /// The command tag.
    pub fn tag(&self) -> &'static str {
        executable(self).tag()
    }
}

impl CatalogEdit for EditStatement {
    fn tag(&self) -> &'static str {
        executable(self).tag()
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        executable(self).apply(edit)
    }
}

/// The edit that a statement asks for.
fn executable(statement: &EditStatement) -> &dyn CatalogEdit {
    let plain = match statement {
        EditStatement::Plain(plain) => plain,
        EditStatement::FromQuery(node) => return &**node,
    };
    match plain {
        Edit::AlterComposite(node) => &**node,
        Edit::AlterDomain(node) => &**node,
        Edit::AlterEnum(node) => &**node,
        Edit::AlterMapping(node) => &**node,
        Edit::AlterObject(node) => &**node,
        Edit::AlterRoutine(node) => &**node,
        Edit::AlterSequence(node) => &**node,
        Edit::AlterSettings(node) => &**node,
        Edit::AlterStatistics(node) => &**node,
        Edit::AlterView(node) => &**node,
        Edit::Comment(node) => &**node,
        Edit::CreateCollation(node) => &**node,
        Edit::CreateComposite(node) => &**node,
        Edit::CreateDomain(node) => &**node,
        Edit::CreateEnum(node) => &**node,
        Edit::CreateExtension(node) => &**node,
        Edit::CreateRoutine(node) => &**node,
        Edit::CreateSearchObject(node) => &**node,
        Edit::CreateSequence(node) => &**node,
        Edit::CreateStatistics(node) => &**node,
        Edit::CreateTrigger(node) => &**node,
        Edit::CreateView(node) => &**node,
        Edit::DefinePolicy(node) => &**node,
        Edit::DefinePublication(node) => &**node,
        Edit::DropAbsent(node) => &**node,
        Edit::DropDatabaseByForce(node) => &**node,
        Edit::DropObjects(node) => &**node,
        Edit::Refresh(node) => &**node,
        Edit::SchemaScript(node) => &**node,
        Edit::UpdateExtension(node) => &**node,
    }
}
