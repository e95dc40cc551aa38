//! DROP, ALTER and COMMENT, which take objects of many kinds, and the creation of schemas and extensions.

use super::{
    access::RoleName,
    name::QualifiedName,
    target::{Kind, Target},
};

/// DROP of objects of one kind.
#[derive(Debug)]
pub struct DropObjects {
    pub kind: Kind,
    pub targets: Vec<Target>,
    pub if_exists: bool,
    pub cascade: bool,
    pub concurrently: bool,
    /// The table of `DROP INDEX … ON table`.
    pub on: Option<QualifiedName>,
}

/// DROP DATABASE … WITH (FORCE).
#[derive(Debug)]
pub struct DropDatabaseByForce {
    pub name: String,
    pub if_exists: bool,
}

/// DROP … IF EXISTS of a kind of object that cannot be created, as the scripts of other databases have it.
#[derive(Debug)]
pub struct DropAbsent {
    pub tag: &'static str,
    pub name: String,
}

/// ALTER with one of the actions that all kinds share.
#[derive(Debug)]
pub struct AlterObject {
    pub target: Target,
    pub if_exists: bool,
    pub action: Action,
}

/// What [`AlterObject`] does.
#[derive(Debug)]
pub enum Action {
    Rename(String),
    SetSchema(String),
    SetOwner(RoleName),
}

/// Sets or removes the comment on an object.
#[derive(Debug)]
pub struct Comment {
    pub target: Target,
    pub text: Option<String>,
}

/// Installs an extension in the current database.
#[derive(Debug)]
pub struct CreateExtension {
    pub name: String,
    pub if_not_exists: bool,
    pub schema: Option<String>,
    pub version: Option<String>,
}

/// ALTER EXTENSION … UPDATE.
#[derive(Debug)]
pub struct UpdateExtension {
    pub name: String,
    pub version: Option<String>,
}

/// CREATE STATISTICS.
#[derive(Debug)]
pub struct CreateStatistics {
    pub name: Option<QualifiedName>,
    pub if_not_exists: bool,
    pub kinds: Vec<String>,
    /// The text of each column or expression.
    pub items: Vec<String>,
    pub table: QualifiedName,
}

/// ALTER STATISTICS … SET STATISTICS.
#[derive(Debug)]
pub struct AlterStatistics {
    pub name: QualifiedName,
    pub if_exists: bool,
    pub target: Option<i16>,
}

/// CREATE SCHEMA with the statements that fill it. The coordinator runs them one by one.
#[derive(Clone, Debug)]
pub struct SchemaScript {
    /// CREATE SCHEMA without its elements.
    pub head: String,
    /// In an order in which they may refer to each other.
    pub elements: Vec<String>,
}
