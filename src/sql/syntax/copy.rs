//! COPY.

use sqlparser::ast;

/// COPY.
#[derive(Clone, Debug)]
pub struct CopyTree {
    pub source: ast::CopySource,
    /// FROM, else TO.
    pub from: bool,
    pub target: ast::CopyTarget,
    pub options: Vec<(String, CopyOptionValue)>,
    /// COPY … FROM … WHERE.
    pub filter: Option<ast::Expr>,
}

/// The value of a COPY option.
#[derive(Clone, Debug, PartialEq)]
pub enum CopyOptionValue {
    None,
    Text(String),
    /// A bare word or number.
    Word(String),
    Columns(Vec<String>),
    /// `*`
    All,
}
