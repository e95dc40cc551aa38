//! Maps syntax nodes to the code that carries them out.

use super::CatalogEdit;
use crate::sql::syntax::Edit;
use std::sync::Arc;

/// The edit that a statement asks for.
pub fn executable(statement: &Edit) -> Arc<dyn CatalogEdit> {
    match statement {
        Edit::AlterComposite(node) => node.clone(),
        Edit::AlterDomain(node) => node.clone(),
        Edit::AlterEnum(node) => node.clone(),
        Edit::AlterObject(node) => node.clone(),
        Edit::AlterRoutine(node) => node.clone(),
        Edit::AlterSequence(node) => node.clone(),
        Edit::AlterSettings(node) => node.clone(),
        Edit::AlterView(node) => node.clone(),
        Edit::Comment(node) => node.clone(),
        Edit::CreateComposite(node) => node.clone(),
        Edit::CreateDomain(node) => node.clone(),
        Edit::CreateEnum(node) => node.clone(),
        Edit::CreateExtension(node) => node.clone(),
        Edit::CreateRoutine(node) => node.clone(),
        Edit::CreateSequence(node) => node.clone(),
        Edit::CreateTrigger(node) => node.clone(),
        Edit::CreateView(node) => node.clone(),
        Edit::DropAbsent(node) => node.clone(),
        Edit::DropDatabaseByForce(node) => node.clone(),
        Edit::DropObjects(node) => node.clone(),
        Edit::Refresh(node) => node.clone(),
        Edit::SchemaScript(node) => node.clone(),
    }
}
