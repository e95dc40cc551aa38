//! Databases and schemas.

use crate::{
    base::{
        ids::{DatabaseId, SchemaId, TableId},
        sqlstate::SqlState,
    },
    catalog::{Database, Schema},
    coordinator::session::Session,
    error::{Error, Result},
    sql::system,
};

/// Tables that a message names.
const LISTED_MAX: usize = 100;

impl Session {
    pub(super) fn create_database(&mut self, name: &str) -> Result<()> {
        self.not_in_a_block("CREATE DATABASE")?;
        if self.catalog().database(name).is_some() {
            let message = format!("database \"{name}\" already exists");
            return Err(Error::new(SqlState::DUPLICATE_DATABASE, message));
        }
        let catalog = self.catalog_mut()?;
        let database = DatabaseId(catalog.next_oid());
        catalog.put_database(Database { id: database, name: name.to_string() });
        let id = SchemaId(catalog.next_oid());
        catalog.put_schema(Schema { id, database, name: "public".into() });
        Ok(())
    }

    pub(super) async fn drop_database(&mut self, name: &str, if_exists: bool) -> Result<()> {
        self.not_in_a_block("DROP DATABASE")?;
        let Some(database) = self.catalog().database(name).map(|database| database.id) else {
            let message = format!("database \"{name}\" does not exist");
            if if_exists {
                self.skipping(SqlState::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
                return Ok(());
            }
            return Err(Error::new(SqlState::INVALID_CATALOG_NAME, message));
        };
        if database == self.database {
            return Err(Error::new(SqlState::OBJECT_IN_USE, "cannot drop the currently open database"));
        }
        let schemas: Vec<SchemaId> = self.catalog().schemas(database).map(|schema| schema.id).collect();
        for schema in schemas {
            let tables = self.catalog().tables_of(schema);
            self.drop_tables(&tables, &[]).await?;
        }
        self.catalog_mut()?.remove_database(database);
        Ok(())
    }

    pub(super) fn create_schema(&mut self, name: &str, if_not_exists: bool) -> Result<()> {
        let database = self.database;
        if self.catalog().resolve_schema(database, name).is_some() || system::namespace_oid(name).is_some() {
            let message = format!("schema \"{name}\" already exists");
            if if_not_exists {
                self.skipping(SqlState::DUPLICATE_SCHEMA, format!("{message}, skipping"));
                return Ok(());
            }
            return Err(Error::new(SqlState::DUPLICATE_SCHEMA, message));
        }
        let catalog = self.catalog_mut()?;
        let id = SchemaId(catalog.next_oid());
        catalog.put_schema(Schema { id, database, name: name.to_string() });
        Ok(())
    }

    pub(super) async fn drop_schemas(&mut self, names: &[String], if_exists: bool, cascade: bool) -> Result<()> {
        for name in names {
            if system::namespace_oid(name).is_some() {
                let message = format!("cannot drop schema {name} because it is required by the database system");
                return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message));
            }
            let Some(schema) = self.catalog().resolve_schema(self.database, name).map(|schema| schema.id) else {
                let message = format!("schema \"{name}\" does not exist");
                if if_exists {
                    self.skipping(SqlState::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
                    continue;
                }
                return Err(Error::new(SqlState::INVALID_SCHEMA_NAME, message));
            };
            let tables = self.catalog().tables_of(schema);
            if !tables.is_empty() && !cascade {
                let message = format!("cannot drop schema {name} because other objects depend on it");
                let error = Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message);
                let depend = |table: &String| format!("table {name}.{table} depends on schema {name}");
                return Err(error
                    .with_detail(self.listed(&tables, depend))
                    .with_hint("Use DROP ... CASCADE to drop the dependent objects too."));
            }
            let cascades = |table: &String| format!("drop cascades to table {name}.{table}");
            match tables.len() {
                0 => {}
                1 => self.skipping(SqlState::SUCCESSFUL_COMPLETION, self.listed(&tables, cascades)),
                count => {
                    let notice =
                        Error::new(SqlState::SUCCESSFUL_COMPLETION, format!("drop cascades to {count} other objects"));
                    self.notice(notice.with_detail(self.listed(&tables, cascades)));
                }
            }
            self.drop_tables(&tables, &[]).await?;
            self.catalog_mut()?.remove_schema(schema);
        }
        Ok(())
    }

    /// A line for each table, as far as anybody reads on.
    fn listed(&self, tables: &[TableId], line: impl Fn(&String) -> String) -> String {
        let catalog = self.catalog();
        let names = tables.iter().filter_map(|id| catalog.table(*id)).take(LISTED_MAX);
        let mut lines: Vec<String> = names.map(|table| line(&table.name)).collect();
        if tables.len() > LISTED_MAX {
            lines.push(format!("and {} other objects", tables.len() - LISTED_MAX));
        }
        lines.join("\n")
    }

    /// What PostgreSQL does not do in a transaction block.
    pub(super) fn not_in_a_block(&self, what: &str) -> Result<()> {
        match &self.transaction {
            Some(transaction) if transaction.explicit => Err(Error::new(
                SqlState::ACTIVE_SQL_TRANSACTION,
                format!("{what} cannot run inside a transaction block"),
            )),
            _ => Ok(()),
        }
    }
}
