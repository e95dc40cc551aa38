//! `(row).*` in a row of VALUES.

use super::{Binder, position::Start, scope::Scope};
use crate::error::Result;
use sqlparser::ast::{self, AccessExpr};
use std::borrow::Cow;

impl Binder<'_> {
    /// The items of a row, with `(row).field` for each field of an item `(row).*`.
    pub(super) fn expanded_items<'t>(
        &mut self,
        items: &'t [ast::Expr],
        scope: Scope<'_>,
    ) -> Result<Cow<'t, [ast::Expr]>> {
        if items.iter().all(|item| starred(item).is_none()) {
            return Ok(Cow::Borrowed(items));
        }
        let mut expanded = Vec::new();
        for item in items {
            let Some((root, path)) = starred(item) else {
                expanded.push(item.clone());
                continue;
            };
            let row = self.expression(item, scope)?;
            for (name, _) in self.expand_row(row, item.start())? {
                let field = AccessExpr::Dot(ast::Expr::Identifier(ast::Ident::with_quote('"', name)));
                let access_chain = path.iter().cloned().chain([field]).collect();
                expanded.push(ast::Expr::CompoundFieldAccess { root: Box::new(root.clone()), access_chain });
            }
        }
        Ok(Cow::Owned(expanded))
    }
}

/// What stands before `.*`.
fn starred(item: &ast::Expr) -> Option<(&ast::Expr, &[AccessExpr])> {
    let ast::Expr::CompoundFieldAccess { root, access_chain } = item else { return None };
    let [path @ .., AccessExpr::Dot(ast::Expr::Wildcard(_))] = access_chain.as_slice() else { return None };
    Some((root, path))
}
