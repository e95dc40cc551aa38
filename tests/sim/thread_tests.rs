//! The bank, and calls between cores, on real threads with real files.

#[path = "../../src/shard/shard/tests/cores.rs"]
#[expect(dead_code, reason = "the tests of `distdb-shard` use the rest")]
mod cores;
#[path = "mailbox_tests.rs"]
mod mailbox_tests;

use crate::bank;
use cores::together;
use distdb::{
    base::generate::Random,
    sql::{bind::multi_rules::bind_rules, system::SYSTEM_CATALOG},
};

#[test]
fn a_bank_on_three_cores_keeps_its_books() {
    let dir = tempfile::tempdir().unwrap();
    let options =
        bank::Options { mix: bank::Mix::Anything, accounts: 12, clients: 8, transactions: 60, abandon: false };
    together(dir.path().into(), 3, move |shard| async move {
        bank::open_accounts(&shard, options).await.unwrap();
        let ledger = bank::Ledger::default();
        let clients: Vec<_> = (0..options.clients)
            .map(|number| {
                let client = bank::client(shard.clone(), options, Random::new(1, number), ledger.clone());
                shard.env().spawn(distdb::env::TaskClass::Query, client)
            })
            .collect();
        for client in clients {
            client.await.unwrap();
        }
        let violations = bank::check(&shard, options, &ledger).await.unwrap();
        assert!(violations.is_empty(), "{violations:#?}");
        let (acknowledged, refused, unknown) = ledger.borrow().counts();
        assert!(acknowledged > 100 && refused > 10 && unknown == 0, "{:?}", ledger.borrow().counts());
    });
    together(dir.path().into(), 3, move |shard| async move {
        let violations = bank::check(&shard, options, &bank::Ledger::default()).await.unwrap();
        // Nobody was told anything in this life; but the books must balance.
        assert!(violations.iter().all(|violation| violation.contains("never began")), "{violations:#?}");
    });
}
