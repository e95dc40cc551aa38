//! Claims of jobs while nodes lose power and rows move.

use super::{
    Adjust, Plan, Scenario,
    commit_tests::Told,
    connection::Failure,
    cost::{Meter, Shape, with_meter_of},
    job_tests::split,
    tests::plan,
    workload::{number, read},
};
use distdb::{base::join::join_all, txn::Broken};
use futures_lite::future::zip;
use std::{cell::RefCell, time::Duration};

/// A client of each node claims jobs, and marks each with the number of its claim. `fault` begins while claims are in flight.
async fn claim_during(
    scenario: &Scenario,
    told: &RefCell<Vec<Told>>,
    (claims, pause_millis): (u32, u64),
    fault: impl Future<Output = ()>,
) {
    let before = told.borrow().len();
    let work = async |node: usize| {
        let mut client = scenario.client((10 + before + node) as u64);
        client.only = Some(scenario.machines.all[node].id);
        for _ in 0..claims {
            let claim = told.borrow().len();
            told.borrow_mut().push(Told::Unknown);
            let next = "SELECT id FROM job WHERE claim IS NULL ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED";
            let answer = client.run(&format!("UPDATE job SET claim = {claim} WHERE id = ({next})")).await;
            told.borrow_mut()[claim] = match answer {
                Ok(_) => Told::Done,
                Err(Failure::Refused(..)) => Told::NotDone,
                Err(Failure::Unknown(_)) => Told::Unknown,
            };
            scenario.env.sleep(Duration::from_millis(pause_millis)).await;
        }
    };
    let striking = async {
        while told.borrow().len() < before + 6 {
            scenario.env.sleep(Duration::from_micros(500)).await;
        }
        fault.await;
    };
    zip(join_all((0..3).map(|node| Box::pin(work(node))).collect()), striking).await;
}

/// The claims that have more or fewer jobs than their clients were told. All of them fit in the program's longer page.
async fn wrong_claims(meter: &Meter) -> Vec<String> {
    let (scenario, told) = (&meter.scenario, RefCell::new(Vec::new()));
    let create = "CREATE TABLE job (id INT PRIMARY KEY, claim INT) PARTITION BY RANGE (id)";
    meter.setup(&[create, "INSERT INTO job SELECT generate_series(1, 119)"]).await;
    for victim in &scenario.machines.all {
        claim_during(scenario, &told, (5, 0), async { scenario.machines.stop(victim, true) }).await;
        scenario.begin_with_table().await;
        meter.settle().await;
    }
    claim_during(scenario, &told, (20, 50), split(scenario, "job", 2)).await;
    let rows = read(&mut scenario.client(1), "SELECT claim, count(*) FROM job WHERE claim >= 0 GROUP BY claim").await;
    let (counts, told) = (Vec::from_iter(rows.iter().map(|row| vec![number(row, 0), number(row, 1)])), told.take());
    assert!(told.iter().filter(|it| **it == Told::Done).count() > 50, "{told:?}");
    Told::compare(&told, &counts, 1)
}

#[test]
fn a_claim_takes_one_job_across_failovers_and_a_split() {
    let control: Adjust = |options| options.transactions.broken = Some(Broken::ClaimsTakenRows);
    for (plan, is_sound) in [(plan(1), true), (Plan { adjust: control, ..plan(1) }, false)] {
        with_meter_of(plan, Shape::Cluster { nodes: 3, cores: 1 }, move |meter| async move {
            let wrong = wrong_claims(&meter).await;
            assert_eq!(wrong.is_empty(), is_sound, "{wrong:?}");
        });
    }
}
