//! Statements about views.

use super::{name::QualifiedName, target::Kind};

/// CREATE \[OR REPLACE\] VIEW.
#[derive(Debug)]
pub struct CreateView {
    pub name: QualifiedName,
    pub or_replace: bool,
    pub is_temporary: bool,
    pub columns: Vec<String>,
    /// WITH CHECK OPTION is among them.
    pub options: Vec<ViewOption>,
    pub query: String,
}

/// The name of an option, and its value if one is given.
pub type ViewOption = (String, Option<String>);

/// ALTER VIEW and ALTER MATERIALIZED VIEW, but for the actions that all objects share.
#[derive(Clone, Debug)]
pub struct AlterView {
    /// [`Kind::View`] or [`Kind::MaterializedView`].
    pub kind: Kind,
    pub name: QualifiedName,
    pub if_exists: bool,
    pub actions: Vec<ViewAction>,
}

/// An action of [`AlterView`].
#[derive(Clone, Debug)]
pub enum ViewAction {
    RenameColumn(String, String),
    SetDefault(String, Option<String>),
    SetOptions(Vec<ViewOption>),
    ResetOptions(Vec<String>),
}

/// REFRESH MATERIALIZED VIEW.
#[derive(Debug)]
pub struct Refresh {
    pub name: QualifiedName,
    pub concurrently: bool,
    pub with_data: bool,
}
