//! Databases and schemas.

use super::{edit::skipping, table::drop_tables};
use crate::{
    base::{
        ids::{DatabaseId, RoleId, SchemaId, TableId},
        sqlstate::SqlState,
    },
    catalog::{Database, Object, Schema},
    coordinator::execution::Execution,
    error::{Error, Result},
    sql::system,
};

/// Tables that a message names.
const LISTED_MAX: usize = 100;

pub fn create_database(execution: &mut Execution<'_>, name: &str, owner: RoleId) -> Result<()> {
    execution.connection.not_in_a_block("CREATE DATABASE")?;
    if execution.connection.catalog().database(name).is_some() {
        let message = format!("database \"{name}\" already exists");
        return Err(Error::new(SqlState::DUPLICATE_DATABASE, message));
    }
    let catalog = execution.connection.catalog_mut()?;
    let database = DatabaseId(catalog.next_oid());
    catalog.put_database(Database { id: database, name: name.to_string() });
    let id = SchemaId(catalog.next_oid());
    catalog.put_schema(Schema { id, database, name: "public".into() });
    catalog.adopt(Object::Database(database), owner);
    catalog.adopt(Object::Schema(id), owner);
    catalog.return_records_to(database);
    Ok(())
}

pub async fn drop_database(execution: &mut Execution<'_>, name: &str, if_exists: bool) -> Result<()> {
    execution.connection.not_in_a_block("DROP DATABASE")?;
    let Some(database) = execution.connection.catalog().database(name).map(|database| database.id) else {
        let message = format!("database \"{name}\" does not exist");
        if if_exists {
            skipping(execution, SqlState::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
            return Ok(());
        }
        return Err(Error::new(SqlState::INVALID_CATALOG_NAME, message));
    };
    if database == execution.connection.database {
        return Err(Error::new(SqlState::OBJECT_IN_USE, "cannot drop the currently open database"));
    }
    let schemas: Vec<SchemaId> = execution.connection.catalog().schemas(database).map(|schema| schema.id).collect();
    for schema in schemas {
        let tables = execution.connection.catalog().tables_of(schema);
        drop_tables(execution, &tables, &[]).await?;
    }
    execution.connection.catalog_mut()?.remove_database(database);
    Ok(())
}

pub fn create_schema(execution: &mut Execution<'_>, name: &str, if_not_exists: bool, owner: RoleId) -> Result<()> {
    let database = execution.connection.database;
    let existing = execution.connection.catalog().resolve_schema(database, name).map(|schema| schema.id);
    if let Some(id) = existing
        && execution.connection.catalog_mut()?.claim_schema(id)
    {
        execution.connection.catalog_mut()?.set_owner(Object::Schema(id), owner);
        return Ok(());
    }
    if existing.is_some() || system::namespace_oid(name).is_some() {
        let message = format!("schema \"{name}\" already exists");
        if if_not_exists {
            skipping(execution, SqlState::DUPLICATE_SCHEMA, format!("{message}, skipping"));
            return Ok(());
        }
        return Err(Error::new(SqlState::DUPLICATE_SCHEMA, message));
    }
    let catalog = execution.connection.catalog_mut()?;
    let id = SchemaId(catalog.next_oid());
    catalog.put_schema(Schema { id, database, name: name.to_string() });
    catalog.adopt(Object::Schema(id), owner);
    Ok(())
}

pub async fn drop_schemas(
    execution: &mut Execution<'_>,
    names: &[String],
    if_exists: bool,
    cascade: bool,
) -> Result<()> {
    for name in names {
        if system::namespace_oid(name).is_some() {
            let message = format!("cannot drop schema {name} because it is required by the database system");
            return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message));
        }
        let Some(schema) =
            execution.connection.catalog().resolve_schema(execution.connection.database, name).map(|schema| schema.id)
        else {
            let message = format!("schema \"{name}\" does not exist");
            if if_exists {
                skipping(execution, SqlState::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
                continue;
            }
            return Err(Error::new(SqlState::INVALID_SCHEMA_NAME, message));
        };
        let tables = execution.connection.catalog().tables_of(schema);
        if !tables.is_empty() && !cascade {
            let message = format!("cannot drop schema {name} because other objects depend on it");
            let error = Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message);
            let depend = |table: &String| format!("table {name}.{table} depends on schema {name}");
            return Err(error
                .with_detail(listed(execution, &tables, depend))
                .with_hint("Use DROP ... CASCADE to drop the dependent objects too."));
        }
        let cascades = |table: &String| format!("drop cascades to table {name}.{table}");
        match tables.len() {
            0 => {}
            1 => skipping(execution, SqlState::SUCCESSFUL_COMPLETION, listed(execution, &tables, cascades)),
            count => {
                let notice =
                    Error::new(SqlState::SUCCESSFUL_COMPLETION, format!("drop cascades to {count} other objects"));
                execution.connection.notice(notice.with_detail(listed(execution, &tables, cascades)));
            }
        }
        drop_tables(execution, &tables, &[]).await?;
        execution.connection.catalog_mut()?.remove_schema(schema);
    }
    Ok(())
}

/// A line for each table, as far as anybody reads on.
fn listed(execution: &Execution<'_>, tables: &[TableId], line: impl Fn(&String) -> String) -> String {
    let catalog = execution.connection.catalog();
    let names = tables.iter().filter_map(|id| catalog.table(*id)).take(LISTED_MAX);
    let mut lines: Vec<String> = names.map(|table| line(&table.name)).collect();
    if tables.len() > LISTED_MAX {
        lines.push(format!("and {} other objects", tables.len() - LISTED_MAX));
    }
    lines.join("\n")
}
