//! DROP DATABASE. The other objects are dropped by `sql/edit/drop.rs`.

use super::Binder;
use crate::{error::Result, sql::define::Define};
use sqlparser::{ast, tokenizer::Span};

impl Binder<'_> {
    pub(super) fn drop_database(
        &self,
        kind: ast::ObjectType,
        names: &[ast::ObjectName],
        if_exists: bool,
    ) -> Result<Define> {
        match (kind, names) {
            (ast::ObjectType::Database, [name]) => Ok(Define::DropDatabase { name: self.plain_name(name)?, if_exists }),
            (ast::ObjectType::Database, _) => Err(self.no_such_clause("DROP DATABASE", "several names", Span::empty())),
            _ => Err(self.no_such_clause("DROP", &kind.to_string(), Span::empty())),
        }
    }
}
