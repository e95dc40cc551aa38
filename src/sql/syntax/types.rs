//! Statements about enums, composite types and domains.

use super::name::QualifiedName;
use sqlparser::ast;

/// The type of an attribute, or the base type of a domain, as it was written.
#[derive(Debug)]
pub struct WrittenType {
    pub data_type: ast::DataType,
    pub collation: Option<QualifiedName>,
}

#[derive(Debug)]
pub struct CreateEnum {
    pub name: QualifiedName,
    pub labels: Vec<String>,
}

#[derive(Debug)]
pub struct AlterEnum {
    pub name: QualifiedName,
    pub change: EnumChange,
}

#[derive(Debug)]
pub enum EnumChange {
    Add { label: String, if_not_exists: bool, place: Place },
    Rename { from: String, to: String },
}

#[derive(Debug)]
pub enum Place {
    Last,
    Before(String),
    After(String),
}

#[derive(Debug)]
pub struct CreateComposite {
    pub name: QualifiedName,
    pub attributes: Vec<Attribute>,
}

#[derive(Debug)]
pub struct AlterComposite {
    pub name: QualifiedName,
    pub changes: Vec<AttributeChange>,
}

#[derive(Debug)]
pub struct Attribute {
    pub name: String,
    pub written: WrittenType,
}

#[derive(Debug)]
pub enum AttributeChange {
    Add(Attribute),
    Drop { name: String, if_exists: bool, cascade: bool },
    Retype(Attribute),
    Rename { from: String, to: String },
}

#[derive(Debug)]
pub struct CreateDomain {
    pub name: QualifiedName,
    pub base: WrittenType,
    pub default: Option<String>,
    pub not_null: bool,
    pub checks: Vec<Check>,
}

#[derive(Debug)]
pub struct AlterDomain {
    pub name: QualifiedName,
    pub change: DomainChange,
}

#[derive(Debug)]
pub struct Check {
    pub name: Option<String>,
    pub text: String,
}

#[derive(Debug)]
pub enum DomainChange {
    Default(Option<String>),
    NotNull(bool),
    Add { check: Check, validate: bool },
    Drop { name: String, if_exists: bool },
    Rename { from: String, to: String },
    Validate(String),
}
