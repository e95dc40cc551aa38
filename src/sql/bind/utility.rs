//! Statements about the session and transactions.

use super::{
    Binder,
    scope::{Clause, Namespace, Scope},
};
use crate::{
    base::sqlstate::SqlState,
    catalog::Privileges,
    error::{Error, Result},
    sql::{
        names,
        parse::{
            AnalyzeTree, SetScope, Tree, UtilityTree,
            session_commands::{SessionTree, setting_text},
        },
        utility::{AnalyzeTable, Enclosing, Listing, Utility},
    },
};
use sqlparser::ast;

impl Binder<'_> {
    pub(super) fn utility(&mut self, tree: &UtilityTree) -> Result<Utility> {
        Ok(match tree {
            UtilityTree::Set { scope, name, value } => Utility::Set {
                name: name.clone(),
                value: value.as_ref().map(|values| setting_text(name, values)).transpose()?,
                local: *scope == SetScope::Local,
            },
            UtilityTree::SetTransaction { session: false, modes } => Utility::SetTransaction(*modes),
            UtilityTree::SetTransaction { session: true, modes } => Utility::SetSessionCharacteristics(*modes),
            UtilityTree::Show(name) => Utility::Show(name.clone()),
            UtilityTree::ShowDatabases => Utility::ShowListing(Listing::Databases),
            UtilityTree::ShowTables { schema } => Utility::ShowListing(Listing::Tables { schema: schema.clone() }),
            UtilityTree::ShowCreateTable(tree) => {
                let name = self.name(tree)?;
                Utility::ShowListing(Listing::CreateTable(self.table(&name, Privileges::SELECT)?.id))
            }
            UtilityTree::Reset(name) => Utility::Reset(name.clone()),
            UtilityTree::Session(SessionTree::Ready(utility)) => Utility::clone(utility),
            UtilityTree::Session(SessionTree::Lock { tables, mode, no_wait }) => {
                self.lock_tables(tables, *mode, *no_wait)?
            }
            UtilityTree::Session(SessionTree::Declare(utility, query)) => {
                if let (Utility::Declare { statement, .. }, Tree::Sql(query)) = (&**utility, &**query)
                    && statement.contains('$')
                {
                    self.sql(query)?;
                }
                Utility::clone(utility)
            }
            UtilityTree::Fetch { name, travel, moves } => {
                Utility::Fetch { name: name.clone(), travel: *travel, moves: *moves }
            }
            UtilityTree::Close(name) => Utility::Close(name.clone()),
            UtilityTree::Deallocate(name) => Utility::Deallocate(name.clone()),
            UtilityTree::Discard => Utility::Discard,
            UtilityTree::Prepare { name, types, statement } => {
                let types: Result<Vec<_>> = types.iter().map(|tree| self.declared_type(tree)).collect();
                Utility::Prepare { name: name.clone(), types: types?, statement: statement.clone() }
            }
            UtilityTree::Execute { name, arguments } => self.execute(name, arguments, None)?,
            UtilityTree::Session(SessionTree::EnclosedExecute { within, name, arguments }) => {
                self.execute(name, arguments, Some(within.clone()))?
            }
            UtilityTree::Vacuum { tables, analyze, verbose } => {
                if !analyze && tables.iter().any(|tree| !tree.columns.is_empty()) {
                    let message = "ANALYZE option must be specified when a column list is provided";
                    return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
                }
                Utility::Vacuum { tables: self.analyzed(tables)?, analyze: *analyze, verbose: *verbose }
            }
            UtilityTree::Analyze { tables, verbose } => {
                Utility::Analyze { tables: self.analyzed(tables)?, verbose: *verbose }
            }
            UtilityTree::Begin { modes, tag } => Utility::Begin { modes: *modes, tag },
            UtilityTree::Commit { chain } => Utility::Commit { chain: *chain },
            UtilityTree::Rollback { chain } => Utility::Rollback { chain: *chain },
            UtilityTree::Accepted(tag) => Utility::Accepted(tag),
        })
    }

    /// Literals without a type keep it open: the statement that is executed decides.
    fn execute(&mut self, name: &str, trees: &[ast::Expr], within: Option<Box<Enclosing>>) -> Result<Utility> {
        let namespace = Namespace::default();
        let scope = Scope { namespace: &namespace, clause: Clause::Execute };
        let mut arguments = Vec::with_capacity(trees.len());
        for tree in trees {
            arguments.push(self.expression(tree, scope)?);
        }
        Ok(Utility::Execute { name: name.to_owned(), arguments, within })
    }

    fn analyzed(&mut self, trees: &[AnalyzeTree]) -> Result<Vec<AnalyzeTable>> {
        let mut tables = Vec::with_capacity(trees.len());
        for tree in trees {
            let name = self.name(&tree.table)?;
            let table = self.table(&name, Privileges::NONE)?;
            let mut columns = Vec::with_capacity(tree.columns.len());
            for identifier in &tree.columns {
                let column = names::fold(identifier);
                let &ast::Ident { value: _, quote_style: _, span } = identifier;
                let message = || format!("column \"{column}\" of relation \"{}\" does not exist", table.name);
                let found = table.column_by_name(&column);
                let (_, found) = found.ok_or_else(|| self.error(SqlState::UNDEFINED_COLUMN, message(), span))?;
                if columns.contains(&found.id) {
                    let message = format!("column \"{column}\" of relation \"{}\" appears more than once", table.name);
                    return Err(self.error(SqlState::DUPLICATE_COLUMN, message, span));
                }
                columns.push(found.id);
            }
            tables.push(AnalyzeTable { table: table.id, columns });
        }
        Ok(tables)
    }
}
