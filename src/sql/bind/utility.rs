//! Statements about the session and transactions.

use super::{
    Binder,
    dispatch::bind_sql,
    lock_table::lock_tables,
    scope::{Clause, Namespace, Scope},
};
use crate::{
    base::sqlstate::SqlState,
    catalog::Privileges,
    error::{Error, Result},
    sql::{
        names,
        parse::session_commands::setting_text,
        syntax::utility::{AnalyzeTree, Enclosing, SessionTree, SetScope, UtilityTree},
        utility::{AnalyzeTable, Listing, Utility},
    },
};
use sqlparser::ast;

pub(super) fn bind_utility(binder: &mut Binder<'_>, tree: &UtilityTree) -> Result<Utility> {
    Ok(match tree {
        UtilityTree::Set { scope, name, value } => Utility::Set {
            name: name.clone(),
            value: value.as_ref().map(|values| setting_text(name, values)).transpose()?,
            local: *scope == SetScope::Local,
        },
        UtilityTree::SetTransaction { session: false, modes } => Utility::SetTransaction(*modes),
        UtilityTree::SetSnapshot(id) => Utility::SetSnapshot(id.clone()),
        UtilityTree::SetTransaction { session: true, modes } => Utility::SetSessionCharacteristics(*modes),
        UtilityTree::Show(name) => Utility::Show(name.clone()),
        UtilityTree::ShowDatabases => Utility::ShowListing(Listing::Databases),
        UtilityTree::ShowTables { schema } => Utility::ShowListing(Listing::Tables { schema: schema.clone() }),
        UtilityTree::ShowCreateTable(tree) => {
            let name = binder.name(tree)?;
            Utility::ShowListing(Listing::CreateTable(binder.table(&name, Privileges::SELECT)?.id))
        }
        UtilityTree::Reset(name) => Utility::Reset(name.clone()),
        UtilityTree::Session(tree) => session_command(binder, tree)?,
        UtilityTree::Fetch { name, travel, moves } => {
            Utility::Fetch { name: name.clone(), travel: *travel, moves: *moves }
        }
        UtilityTree::Close(name) => Utility::Close(name.clone()),
        UtilityTree::Deallocate(name) => Utility::Deallocate(name.clone()),
        UtilityTree::Discard => Utility::Discard,
        UtilityTree::Prepare { name, types, statement } => {
            let types: Result<Vec<_>> = types.iter().map(|tree| binder.declared_type(tree)).collect();
            Utility::Prepare { name: name.clone(), types: types?, statement: statement.clone() }
        }
        UtilityTree::Execute { name, arguments } => execute(binder, name, arguments, None)?,
        UtilityTree::Vacuum { full, tables, analyze, verbose } => {
            if !analyze && tables.iter().any(|tree| !tree.columns.is_empty()) {
                let message = "ANALYZE option must be specified when a column list is provided";
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            Utility::Vacuum { full: *full, tables: analyzed(binder, tables)?, analyze: *analyze, verbose: *verbose }
        }
        UtilityTree::Analyze { tables, verbose } => {
            Utility::Analyze { tables: analyzed(binder, tables)?, verbose: *verbose }
        }
        UtilityTree::Begin { modes, tag } => Utility::Begin { modes: *modes, tag },
        UtilityTree::Commit { chain } => Utility::Commit { chain: *chain },
        UtilityTree::Rollback { chain } => Utility::Rollback { chain: *chain },
        UtilityTree::Accepted(tag) => Utility::Accepted(tag),
    })
}

fn session_command(binder: &mut Binder<'_>, tree: &SessionTree) -> Result<Utility> {
    Ok(match tree {
        SessionTree::Lock { tables, mode, no_wait } => lock_tables(binder, tables, *mode, *no_wait)?,
        SessionTree::Declare { name, scroll, is_held, statement, query } => {
            if let Some(query) = query
                && statement.contains('$')
            {
                bind_sql(binder, query)?;
            }
            Utility::Declare { name: name.clone(), scroll: *scroll, is_held: *is_held, statement: statement.clone() }
        }
        SessionTree::EnclosedExecute { within, name, arguments } => {
            execute(binder, name, arguments, Some(within.clone()))?
        }
        SessionTree::Listen(channel) => Utility::Listen(channel.clone()),
        SessionTree::Unlisten(channel) => Utility::Unlisten(channel.clone()),
        SessionTree::Notify { channel, payload } => {
            Utility::Notify { channel: channel.clone(), payload: payload.clone() }
        }
        SessionTree::DiscardSequences => Utility::DiscardSequences,
        SessionTree::SetConstraints { names, deferred } => {
            Utility::SetConstraints { names: names.clone(), deferred: *deferred }
        }
    })
}

/// Literals without a type keep it open: the statement that is executed decides.
fn execute(
    binder: &mut Binder<'_>,
    name: &str,
    trees: &[ast::Expr],
    within: Option<Box<Enclosing>>,
) -> Result<Utility> {
    let namespace = Namespace::default();
    let scope = Scope { namespace: &namespace, clause: Clause::Execute };
    let mut arguments = Vec::with_capacity(trees.len());
    for tree in trees {
        arguments.push(binder.expression(tree, scope)?);
    }
    Ok(Utility::Execute { name: name.to_owned(), arguments, within })
}

fn analyzed(binder: &mut Binder<'_>, trees: &[AnalyzeTree]) -> Result<Vec<AnalyzeTable>> {
    let mut tables = Vec::with_capacity(trees.len());
    for tree in trees {
        let name = binder.name(&tree.table)?;
        let table = binder.table(&name, Privileges::NONE)?;
        let mut columns = Vec::with_capacity(tree.columns.len());
        for identifier in &tree.columns {
            let column = names::fold(identifier);
            let &ast::Ident { value: _, quote_style: _, span } = identifier;
            let message = || format!("column \"{column}\" of relation \"{}\" does not exist", table.name);
            let found = table.column_by_name(&column);
            let (_, found) = found.ok_or_else(|| binder.error(SqlState::UNDEFINED_COLUMN, message(), span))?;
            if columns.contains(&found.id) {
                let message = format!("column \"{column}\" of relation \"{}\" appears more than once", table.name);
                return Err(binder.error(SqlState::DUPLICATE_COLUMN, message, span));
            }
            columns.push(found.id);
        }
        tables.push(AnalyzeTable { table: table.id, columns });
    }
    Ok(tables)
}
