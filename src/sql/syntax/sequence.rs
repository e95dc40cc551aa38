//! Statements about sequences.

use super::name::QualifiedName;
use sqlparser::ast;
use std::sync::Arc;

/// CREATE SEQUENCE.
#[derive(Debug)]
pub struct CreateSequence {
    pub name: QualifiedName,
    pub is_temporary: bool,
    pub if_not_exists: bool,
    pub clauses: SequenceClauses,
}

/// ALTER SEQUENCE with options.
#[derive(Debug)]
pub struct AlterSequence {
    pub name: QualifiedName,
    pub if_exists: bool,
    pub clauses: SequenceClauses,
}

/// The options of a sequence as written. The inner `None` is NO MINVALUE, NO MAXVALUE, RESTART without a value, or OWNED BY NONE.
#[derive(Clone, Debug, Default)]
pub struct SequenceClauses {
    /// Shared, because a crate that clones a part of the syntax tree compiles `Clone` for all of it.
    pub data_type: Option<Arc<ast::DataType>>,
    pub increment: Option<i64>,
    pub min: Option<Option<i64>>,
    pub max: Option<Option<i64>>,
    pub start: Option<i64>,
    pub restart: Option<Option<i64>>,
    pub cache: Option<i64>,
    pub cycle: Option<bool>,
    /// ORDER or NO ORDER.
    pub is_ordered: Option<bool>,
    pub owned_by: Option<Option<(QualifiedName, String)>>,
    /// SEQUENCE NAME, of an identity column.
    pub name: Option<QualifiedName>,
}
