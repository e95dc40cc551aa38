//! Shows the built-in `kv.records` to pg_dump if it has rows. An empty one stays out of the dumps of programs that do not know it.

use crate::{
    catalog::{
        ADMINISTRATOR_NAME, Object,
        dump_tools::{DUMP_RECORDS, DumpTool},
    },
    coordinator::{
        Fetch, Session,
        state::{
            access::identity::Principal,
            connection::{Connection, Startup},
        },
    },
    error::Result,
    sql::names::quote,
};

/// For the SET TRANSACTION with which pg_dump begins. Another session looks, because this one may still import a snapshot, and
/// must fail rather than lack the records if it may not read them.
pub async fn reveal(connection: &mut Connection) -> Result<()> {
    if DumpTool::of(|name| connection.settings.get(name)) != Some(DumpTool::Dump) {
        return Ok(());
    }
    let catalog = connection.catalog();
    let Some(table) = catalog.records_table().filter(|table| catalog.is_built_in(table)) else { return Ok(()) };
    let Some(schema) = catalog.schema(table.schema).filter(|it| it.database == connection.database) else {
        return Ok(());
    };
    let database = catalog.name_of(Object::Database(schema.database)).unwrap_or_default().to_owned();
    let startup = Startup { user: ADMINISTRATOR_NAME.into(), database, ..Startup::default() };
    let mut other = Box::new(Session::new(Connection::open(connection.core.clone(), &Principal::trusted(), startup)?));
    other.prepare("", &format!("SELECT 1 FROM {}.{} LIMIT 1", quote(&schema.name), quote(&table.name)), &[]).await?;
    other.bind("", "", Vec::new()).await?;
    other.start_portal("").await?;
    while let Fetch::Batch(batch) = other.fetch(0).await? {
        if batch.rows > 0 {
            connection.settings.show_as(DUMP_RECORDS, "on");
        }
    }
    other.end_batch().await
}
