//! Runs the statements of an automatic rebuild, each in a session of its own.

use crate::{
    catalog::{Catalog, Index, Table, key_text::name_path},
    coordinator::{
        Session,
        jobs::pause::{Pause, Purpose},
        state::{
            access::identity::Principal,
            connection::{Connection, Startup},
            shared::Core,
        },
    },
    error::Result,
    sql::{
        bind::{
            index_zones::{has_unknown_settings, recorded_settings},
            outdated_indexes::REBUILDER,
        },
        names::quote,
    },
};
use std::rc::Rc;

/// The name of an index's database, and its own qualified name.
pub fn names_of(catalog: &Catalog, table: &Table, index: &Index) -> Option<(String, String)> {
    let [database, schema, _] = name_path(catalog, table.id.0)?;
    Some((database.to_owned(), format!("{}.{}", quote(schema), quote(&index.name))))
}

/// Runs `command INDEX` under the settings of the index's last build, while writers go on.
pub async fn execute(core: &Rc<Core>, command: &str, table: &Table, index: &Index) -> Result<()> {
    run(core, (&format!("{command} INDEX CONCURRENTLY"), ""), table, index).await
}

/// Drops the hidden copy that a rebuild has left. The session is not READ COMMITTED, so the pause does not stop it.
pub async fn drop_copy(core: &Rc<Core>, table: &Table, index: &Index) -> Result<()> {
    let _pause = Pause::if_needed(core, table.id, Purpose::Rebuild { is_automatic: true }).await?;
    // The wait may have been long, and a former leader must leave the copy to its successor.
    if !super::is_leader(&core.shard) {
        return Err(crate::txn::stale_snapshot());
    }
    execute(core, "DROP", table, index).await
}

/// Gives an index its own keyspace while writers go on, unless it declares a placement. A failure may leave a hidden copy.
pub async fn make_global(core: &Rc<Core>, table: &Table, index: &Index) -> Result<()> {
    run(core, ("ALTER INDEX", " SET (placement = 'global')"), table, index).await
}

/// Runs the statement that has these words around the name of an index.
async fn run(core: &Rc<Core>, (before, after): (&str, &str), table: &Table, index: &Index) -> Result<()> {
    let Some((database, name)) = names_of(&core.shard.catalog(), table, index) else { return Ok(()) };
    let statement = format!("{before} {name}{after}");
    // The database's own defaults must not stop a rebuild.
    let settings = [
        ("application_name", REBUILDER),
        ("lock_timeout", "10s"),
        ("statement_timeout", "0"),
        ("transaction_timeout", "0"),
        ("default_transaction_read_only", "off"),
    ];
    let mut parameters = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
    parameters.extend(recorded_settings(index));
    let startup = Startup { user: "distdb".into(), database, parameters, ..Startup::default() };
    let mut connection = Connection::open(core.clone(), &Principal::trusted(), startup)?;
    if has_unknown_settings(index) {
        // The application's search path was not recorded, and a function may call its neighbours by their bare names.
        let catalog = core.shard.catalog();
        let called = index.stored_sql().flat_map(|sql| &sql.meanings().routines);
        let mut path = Vec::from_iter(connection.settings.search_path().iter().map(|schema| quote(schema)));
        path.extend(called.filter_map(|it| name_path(&catalog, it.oid)).map(|[_, schema, _]| quote(schema)));
        connection.set("search_path", Some(path.join(", ").as_str()), false, false)?;
    }
    let mut session = Session::new(connection);
    let running = async {
        if let Some(parsed) = session.parse_script(&statement).await?.next()? {
            session.start_simple(&parsed, 1).await?;
        }
        session.end_batch().await
    };
    let outcome = running.await;
    if let Err(error) = &outcome {
        session.fail(error).await;
    }
    outcome
}
