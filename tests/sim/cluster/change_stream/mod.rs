//! Change streams: tables that are rebuilt from a stream must equal their source at every position.

mod fault_tests;
mod mirror;
mod order;
mod tests;

use super::{Scenario, statement_tests::shard};
use distdb::{
    base::{ids::DatabaseId, time::Timestamp},
    coordinator::changes::Scope,
    kv::slots::{self, NewSlot},
};

/// The database `distdb`.
const DATABASE: DatabaseId = DatabaseId(6);

fn publication(name: &str) -> Scope {
    Scope::Publications { database: DATABASE, names: vec![name.into()], has_messages: true }
}

/// Returns the slot's position.
async fn create_slot(scenario: &Scenario, name: &str, database: Option<DatabaseId>) -> Timestamp {
    let new = NewSlot { name: name.into(), database, is_temporary: false, client: Default::default() };
    slots::create(shard(&scenario.machines.all[0]).kv(), new).await.expect("a slot").position
}
