//! The objects that DROP, ALTER, COMMENT and GRANT name.

use super::name::QualifiedName;
use sqlparser::ast;

/// The kinds of objects, as statements name them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Table,
    View,
    MaterializedView,
    Index,
    Sequence,
    Type,
    Collation,
    Domain,
    SearchConfiguration,
    SearchDictionary,
    Function,
    Procedure,
    Routine,
    Trigger,
    Policy,
    Schema,
    Database,
    Extension,
    Statistics,
    Publication,
    Column,
    Constraint,
    Role,
}

impl Kind {
    /// Its name, and its tags for DROP and ALTER.
    pub fn words(self) -> (&'static str, &'static str, &'static str) {
        let (_, name, drop, alter) = KINDS[self as usize];
        (name, drop, alter)
    }

    /// Its name after "a" or "an".
    pub fn with_article(self) -> String {
        format!("{} {}", if self == Kind::Index { "an" } else { "a" }, self.words().0)
    }
}

/// Each kind with its words, and its tags for DROP and ALTER.
pub const KINDS: [(Kind, &str, &str, &str); 23] = [
    (Kind::Table, "table", "DROP TABLE", "ALTER TABLE"),
    (Kind::View, "view", "DROP VIEW", "ALTER VIEW"),
    (Kind::MaterializedView, "materialized view", "DROP MATERIALIZED VIEW", "ALTER MATERIALIZED VIEW"),
    (Kind::Index, "index", "DROP INDEX", "ALTER INDEX"),
    (Kind::Sequence, "sequence", "DROP SEQUENCE", "ALTER SEQUENCE"),
    (Kind::Type, "type", "DROP TYPE", "ALTER TYPE"),
    (Kind::Collation, "collation", "DROP COLLATION", "ALTER COLLATION"),
    (Kind::Domain, "domain", "DROP DOMAIN", "ALTER DOMAIN"),
    (
        Kind::SearchConfiguration,
        "text search configuration",
        "DROP TEXT SEARCH CONFIGURATION",
        "ALTER TEXT SEARCH CONFIGURATION",
    ),
    (Kind::SearchDictionary, "text search dictionary", "DROP TEXT SEARCH DICTIONARY", "ALTER TEXT SEARCH DICTIONARY"),
    (Kind::Function, "function", "DROP FUNCTION", "ALTER FUNCTION"),
    (Kind::Procedure, "procedure", "DROP PROCEDURE", "ALTER PROCEDURE"),
    (Kind::Routine, "routine", "DROP ROUTINE", "ALTER ROUTINE"),
    (Kind::Trigger, "trigger", "DROP TRIGGER", "ALTER TRIGGER"),
    (Kind::Policy, "policy", "DROP POLICY", "ALTER POLICY"),
    (Kind::Schema, "schema", "DROP SCHEMA", "ALTER SCHEMA"),
    (Kind::Database, "database", "DROP DATABASE", "ALTER DATABASE"),
    (Kind::Extension, "extension", "DROP EXTENSION", "ALTER EXTENSION"),
    (Kind::Statistics, "statistics", "DROP STATISTICS", "ALTER STATISTICS"),
    (Kind::Publication, "publication", "DROP PUBLICATION", "ALTER PUBLICATION"),
    (Kind::Column, "column", "", ""),
    (Kind::Constraint, "constraint", "", ""),
    (Kind::Role, "role", "", ""),
];

/// An object as it was written.
#[derive(Clone, Debug)]
pub struct Target {
    pub kind: Kind,
    /// For a column, constraint, trigger or policy, that of its table, view or domain.
    pub name: QualifiedName,
    /// The name of a column, constraint, trigger or policy.
    pub member: String,
    /// Of a routine, if they are given: each type, and whether it is that of an input.
    pub arguments: Option<Vec<(ast::DataType, bool)>>,
    /// A constraint is one of a domain.
    pub is_of_domain: bool,
}

impl Target {
    /// An object that its name alone identifies.
    pub fn named(kind: Kind, name: QualifiedName) -> Target {
        Target { kind, name, member: String::new(), arguments: None, is_of_domain: false }
    }
}
