//! The mixes of the workloads, and the checks of their answers.

use super::*;
use crate::operation::Kind;
use clap::ValueEnum;
use rand::SeedableRng;

fn plan(workload: Workload, rows: u64) -> Plan {
    let content = Content { seed: 7, value_bytes: 20 };
    Plan::new(workload, PlanOptions { rows, load_rows: 300, scan_rows: 10, content, distribution: None })
}

fn mix_of(workload: Workload) -> BTreeMap<Kind, u32> {
    let (plan, mut rng) = (plan(workload, 1000), SmallRng::seed_from_u64(3));
    let mut kinds = BTreeMap::new();
    for _ in 0..10_000 {
        if let Some(operation) = plan.next(&mut rng, 0) {
            *kinds.entry(operation.kind()).or_default() += 1;
        }
    }
    kinds
}

#[test]
fn mixes() {
    let share = |workload, kind| mix_of(workload).get(&kind).copied().unwrap_or(0) / 100;
    assert!((47..=53).contains(&share(Workload::YcsbA, Kind::Update)));
    assert!((93..=97).contains(&share(Workload::YcsbB, Kind::Read)));
    assert_eq!(share(Workload::YcsbC, Kind::Read), 100);
    assert!((3..=7).contains(&share(Workload::YcsbD, Kind::Insert)));
    assert!((93..=97).contains(&share(Workload::YcsbE, Kind::Scan)));
    assert!((47..=53).contains(&share(Workload::YcsbF, Kind::ReadModifyWrite)));
    assert_eq!(share(Workload::Insert, Kind::Insert), 100);
    assert!(share(Workload::Bank, Kind::Transfer) >= 98);
}

#[test]
fn a_bulk_load_covers_every_row_once_and_ends() {
    let (plan, mut rng) = (plan(Workload::BulkLoad, 1000), SmallRng::seed_from_u64(3));
    let loads: Vec<Operation> = std::iter::from_fn(|| plan.next(&mut rng, 0)).collect();
    let ranges: Vec<(u64, u64)> = loads
        .iter()
        .map(|load| match load {
            Operation::Load { from, to } => (*from, *to),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(ranges, [(0, 300), (300, 600), (600, 900), (900, 1000)]);
}

#[test]
fn wrong_answers_are_seen() {
    let rows = plan(Workload::YcsbA, 10);
    let row = |id, version| Row { id, version, payload: rows.content.payload(id, version) };
    let read = Operation::Read { id: 3 };
    assert!(rows.check(&read, &Answer::Row(Some(row(3, 9)))).is_ok());
    assert!(rows.check(&read, &Answer::Row(Some(row(4, 9)))).is_err(), "another row");
    assert!(rows.check(&read, &Answer::Row(None)).is_err(), "gone");
    let torn = Row { version: 8, ..row(3, 9) };
    assert!(rows.check(&read, &Answer::Row(Some(torn))).is_err(), "payload of another version");
    let scan = Operation::Scan { from: 3, rows: 2 };
    assert!(rows.check(&scan, &Answer::Rows(vec![row(3, 0), row(4, 0)])).is_ok());
    assert!(rows.check(&scan, &Answer::Rows(vec![row(4, 0), row(3, 0)])).is_err(), "out of order");
    let batch = |found: &[u64]| {
        rows.check(
            &Operation::ReadBatch { ids: vec![3, 4] },
            &Answer::Rows(found.iter().map(|id| row(*id, 0)).collect()),
        )
    };
    assert!(batch(&[4, 3]).is_ok());
    assert!(batch(&[3]).is_err() && batch(&[3, 4, 4]).is_err() && batch(&[3, 4, 5]).is_err());
    let bank = plan(Workload::Bank, 10);
    assert!(bank.check(&Operation::Sum, &Answer::Sum(10_000)).is_ok());
    assert!(bank.check(&Operation::Sum, &Answer::Sum(9_999)).is_err(), "money is gone");
    let facts = plan(Workload::ScanAggregate, 1000);
    assert!(facts.check(&Operation::Aggregate, &Answer::Groups(facts.expected_groups().to_vec())).is_ok());
    assert!(facts.check(&Operation::Aggregate, &Answer::Groups(facts.expected_groups()[1..].to_vec())).is_err());
}

#[test]
fn transfers_are_between_two_accounts() {
    let (plan, mut rng) = (plan(Workload::Bank, 2), SmallRng::seed_from_u64(3));
    for _ in 0..1000 {
        if let Some(Operation::Transfer { source, destination, .. }) = plan.next(&mut rng, 0) {
            assert!(source != destination && source < 2 && destination < 2);
        }
    }
}

#[test]
fn names_are_the_ones_of_the_command_line() {
    for workload in Workload::value_variants() {
        assert_eq!(workload.to_possible_value().expect("a name").get_name(), workload.name());
    }
}
