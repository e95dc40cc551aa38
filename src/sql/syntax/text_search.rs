//! The statements that define text search configurations and dictionaries.

use super::name::QualifiedName;

/// CREATE TEXT SEARCH CONFIGURATION or DICTIONARY.
#[derive(Debug)]
pub struct CreateSearchObject {
    pub name: QualifiedName,
    pub is_configuration: bool,
    pub options: Vec<(String, QualifiedName)>,
}

/// ALTER TEXT SEARCH CONFIGURATION … MAPPING.
#[derive(Debug)]
pub struct AlterMapping {
    pub name: QualifiedName,
    /// The aliases of token types; none for all.
    pub token_types: Vec<String>,
    pub change: MappingChange,
}

/// What [`AlterMapping`] does to the dictionaries of each type.
#[derive(Debug)]
pub enum MappingChange {
    Add(Vec<QualifiedName>),
    Set(Vec<QualifiedName>),
    Replace { old: QualifiedName, new: QualifiedName },
    Drop { if_exists: bool },
}
