//! CREATE DATABASE, DROP DATABASE and CREATE SCHEMA: the DDL that `sqlparser` parses.

use crate::{
    base::{ids::RoleId, sqlstate::SqlState},
    catalog::Preset,
    error::{Error, Result},
    sql::{
        bind::{
            BindContext,
            refusal::{no_such_clause, plain_name, reject_clauses},
        },
        define::Define,
        names,
        parse::SourceText,
        resolve::locale,
        syntax::{access::RoleName, locale::DatabaseOptions},
    },
};
use sqlparser::{
    ast::{self, Spanned},
    tokenizer::Span,
};

pub(in crate::sql::bind) fn database_statement(
    context: &BindContext<'_>,
    source: &SourceText,
    statement: &ast::Statement,
) -> Result<Define> {
    use ast::Statement as S;
    match statement {
        S::CreateSchema { schema_name, or_replace, if_not_exists, with, options, default_collate_spec, clone } => {
            let foreign = [
                (*or_replace, "OR REPLACE"),
                (with.is_some(), "WITH"),
                (options.is_some(), "OPTIONS"),
                (default_collate_spec.is_some(), "DEFAULT COLLATE"),
                (clone.is_some(), "CLONE"),
            ];
            reject_clauses(source, "CREATE SCHEMA", &foreign, Span::empty())?;
            create_schema(context, source, schema_name, *if_not_exists)
        }
        S::Drop { object_type, if_exists, names, cascade, restrict, purge, temporary, table } => {
            let is_database = *object_type == ast::ObjectType::Database;
            let foreign = [
                (*purge, "PURGE"),
                (*temporary, "TEMPORARY"),
                (table.is_some(), "ON"),
                (is_database && *cascade, "CASCADE"),
                (is_database && *restrict, "RESTRICT"),
            ];
            reject_clauses(source, &format!("DROP {object_type}"), &foreign, Span::empty())?;
            drop_database(source, *object_type, names, *if_exists)
        }
        other => Err(unsupported_statement(other)),
    }
}

pub(in crate::sql::bind) fn create_database(
    context: &BindContext<'_>,
    source: &SourceText,
    statement: &ast::Statement,
    options: &DatabaseOptions,
) -> Result<Define> {
    let name = database_name(source, statement).unwrap_or_else(|| Err(unsupported_statement(statement)))?;
    let owner = match &options.owner {
        Some(owner) => context.scope().holder(context.catalog, &RoleName::Named(owner.clone()))?,
        None => context.actor.role,
    };
    let defaults = match &options.defaults {
        Some(written) => Preset::named(written).ok_or_else(|| {
            Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("there are no defaults \"{written}\""))
                .with_hint("Write DEFAULTS scalable, DEFAULTS postgres or DEFAULTS distdb.")
        })?,
        None => crate::catalog::defaults::chosen(context.catalog).unwrap_or_default(),
    };
    let locale = Box::new(locale::resolve(&options.locale, &defaults.defaults().locale())?);
    Ok(Define::CreateDatabase { name, owner, defaults, locale })
}

/// `None` for any other statement than CREATE DATABASE.
fn database_name(source: &SourceText, statement: &ast::Statement) -> Option<Result<String>> {
    #[rustfmt::skip]
    let ast::Statement::CreateDatabase {
        db_name, if_not_exists, location, managed_location, or_replace, transient, clone,
        data_retention_time_in_days, max_data_extension_time_in_days, external_volume, catalog,
        replace_invalid_characters, default_ddl_collation, storage_serialization_policy, comment, default_charset,
        default_collation, catalog_sync, catalog_sync_namespace_mode, catalog_sync_namespace_flatten_delimiter,
        with_tags, with_contacts,
    } = statement else { return None };
    let foreign = [
        (*if_not_exists, "IF NOT EXISTS"),
        (location.is_some() || managed_location.is_some(), "LOCATION"),
        (*or_replace, "OR REPLACE"),
        (*transient, "TRANSIENT"),
        (clone.is_some(), "CLONE"),
        (data_retention_time_in_days.is_some() || max_data_extension_time_in_days.is_some(), "a retention time"),
        (external_volume.is_some() || storage_serialization_policy.is_some(), "external storage"),
        (catalog.is_some() || catalog_sync.is_some() || catalog_sync_namespace_mode.is_some(), "CATALOG"),
        (catalog_sync_namespace_flatten_delimiter.is_some() || replace_invalid_characters.is_some(), "CATALOG"),
        (default_ddl_collation.is_some() || default_collation.is_some(), "COLLATE"),
        (default_charset.is_some(), "CHARACTER SET"),
        (comment.is_some(), "COMMENT"),
        (with_tags.is_some() || with_contacts.is_some(), "tags or contacts"),
    ];
    let name = reject_clauses(source, "CREATE DATABASE", &foreign, db_name.span());
    Some(name.and_then(|()| plain_name(source, db_name)))
}

fn create_schema(
    context: &BindContext<'_>,
    source: &SourceText,
    tree: &ast::SchemaName,
    if_not_exists: bool,
) -> Result<Define> {
    let (name, owner) = match tree {
        ast::SchemaName::Simple(name) => (plain_name(source, name)?, context.actor.role),
        ast::SchemaName::NamedAuthorization(name, owner) => {
            (plain_name(source, name)?, owner_role(context, source, owner)?)
        }
        ast::SchemaName::UnnamedAuthorization(owner) => match role_name(owner) {
            RoleName::Named(name) => (name, owner_role(context, source, owner)?),
            RoleName::SessionUser => (context.actor.session_name.into(), context.actor.session_role),
            RoleName::CurrentUser | RoleName::Public => (context.actor.name.into(), context.actor.role),
        },
    };
    if name.starts_with("pg_") {
        return Err(Error::new(SqlState::RESERVED_NAME, format!("unacceptable schema name \"{name}\""))
            .with_detail("The prefix \"pg_\" is reserved for system schemas."));
    }
    Ok(Define::CreateSchema { name, if_not_exists, owner })
}

/// The role that is to own an object.
pub(super) fn owner_role(context: &BindContext<'_>, source: &SourceText, tree: &ast::Ident) -> Result<RoleId> {
    context.scope().holder(context.catalog, &role_name(tree)).map_err(|error| source.at(error, tree.span))
}

fn role_name(tree: &ast::Ident) -> RoleName {
    match (names::fold(tree), tree.quote_style) {
        (name, None) if name == "current_user" || name == "current_role" => RoleName::CurrentUser,
        (name, None) if name == "session_user" => RoleName::SessionUser,
        (name, _) => RoleName::Named(name),
    }
}

/// A statement that is known and not there: named by its first words.
fn unsupported_statement(statement: &ast::Statement) -> Error {
    let text = statement.to_string();
    let words = text.split_whitespace().take(2).filter(|word| word.chars().all(|c| c.is_ascii_uppercase()));
    let words: Vec<&str> = words.collect();
    if words.is_empty() { Error::unsupported("this statement") } else { Error::unsupported(words.join(" ")) }
}

fn drop_database(
    source: &SourceText,
    kind: ast::ObjectType,
    names: &[ast::ObjectName],
    if_exists: bool,
) -> Result<Define> {
    match (kind, names) {
        (ast::ObjectType::Database, [name]) => Ok(Define::DropDatabase { name: plain_name(source, name)?, if_exists }),
        (ast::ObjectType::Database, _) => Err(no_such_clause(source, "DROP DATABASE", "several names", Span::empty())),
        _ => Err(no_such_clause(source, "DROP", &kind.to_string(), Span::empty())),
    }
}
