//! Serializable transactions that keep two rules which write skew would break.
//!
//! - Of the two doctors of a ward, one at least is on call. A transaction reads both rows by key and changes one.
//! - A ward has one night shift at most. A transaction looks for one by a condition and inserts it, so only a phantom conflicts.

use super::{Tables, number, read};
use crate::cluster::{client::Client, trace::Trace};

const WARDS: u64 = 2;

pub fn setup(tables: Tables) -> Vec<String> {
    let doctors: Vec<String> = (0..2 * WARDS).map(|doctor| format!("({doctor}, 1)")).collect();
    vec![
        tables.create("doctors", "id", "on_call INT", "1,3"),
        tables.create("nights", "id", "ward INT", "200"),
        format!("INSERT INTO doctors VALUES {}", doctors.join(", ")),
    ]
}

/// One transaction; `fresh` is a number that no other one has.
pub async fn step(fresh: i64, client: &mut Client, trace: &Trace) {
    let ward = client.random.below(WARDS);
    let done = match client.random.one_in(2) {
        true => change_doctor(ward, client, trace).await,
        false => change_night(ward, fresh, client, trace).await,
    };
    match done {
        Some(()) => trace.count("serializable commits", 1),
        None => client.disconnect(),
    }
}

async fn value(client: &mut Client, text: &str) -> Option<i64> {
    Some(number(client.run(text).await.ok()?.0.first()?, 0))
}

async fn change_doctor(ward: u64, client: &mut Client, trace: &Trace) -> Option<()> {
    let own = 2 * ward + client.random.below(2);
    client.run("BEGIN ISOLATION LEVEL SERIALIZABLE").await.ok()?;
    let is_on_call = value(client, &format!("SELECT on_call FROM doctors WHERE id = {own}")).await? == 1;
    let is_covered = value(client, &format!("SELECT on_call FROM doctors WHERE id = {}", own ^ 1)).await? == 1;
    if !is_on_call && !is_covered {
        trace.violation(format!("{}: write skew has left ward {ward} without a doctor", client.who()));
    }
    let on_call = i32::from(!(is_on_call && is_covered));
    client.run(&format!("UPDATE doctors SET on_call = {on_call} WHERE id = {own}")).await.ok()?;
    client.run("COMMIT").await.ok().map(drop)
}

async fn change_night(ward: u64, fresh: i64, client: &mut Client, trace: &Trace) -> Option<()> {
    // A plain scan, and a subquery that runs for each row.
    let count = match client.random.one_in(3) {
        false => format!("SELECT count(*) FROM nights WHERE ward = {ward}"),
        true => {
            format!("SELECT (SELECT count(*) FROM nights WHERE ward = d.id / 2) FROM doctors d WHERE id = 2 * {ward}")
        }
    };
    client.run("BEGIN ISOLATION LEVEL SERIALIZABLE").await.ok()?;
    let nights = value(client, &count).await?;
    if nights > 1 {
        trace.violation(format!("{}: a phantom has given ward {ward} {nights} night shifts", client.who()));
    }
    let change = match nights {
        0 => format!("INSERT INTO nights VALUES ({fresh}, {ward})"),
        _ => format!("DELETE FROM nights WHERE ward = {ward}"),
    };
    client.run(&change).await.ok()?;
    client.run("COMMIT").await.ok().map(drop)
}

/// Checks both rules at the end.
pub async fn check(client: &mut Client, trace: &Trace) {
    for row in read(client, "SELECT id / 2 FROM doctors GROUP BY 1 HAVING sum(on_call) = 0").await {
        trace.violation(format!("write skew has left ward {} without a doctor", number(&row, 0)));
    }
    for row in read(client, "SELECT ward FROM nights GROUP BY 1 HAVING count(*) > 1").await {
        trace.violation(format!("a phantom has given ward {} several night shifts", number(&row, 0)));
    }
}
