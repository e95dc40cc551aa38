//! Runs the checks of `distdb verify` in a simulated cluster.

use super::machines::{Door, Machines, Part};
use distdb::{
    coordinator::{Finding, FindingKind, VerifyScope},
    env::TaskClass,
    error::{Error, Result},
};

/// Takes all steps of a run on a core. Gives the findings, and the number of rows that were checked.
pub async fn run(door: Door, scope: VerifyScope) -> Result<(Vec<Finding>, u64)> {
    let Door { env, coordinator } = door;
    let running = async move {
        let (mut findings, mut rows, mut cursor) = (Vec::new(), 0, None);
        loop {
            let step = coordinator.verify(&scope, cursor.as_deref()).await?;
            findings.extend(step.findings);
            (rows, cursor) = (rows + step.rows, step.cursor);
            if cursor.is_none() {
                return Ok((findings, rows));
            }
        }
    };
    env.spawn(TaskClass::Query, running).await.unwrap_or_else(|| Err(Error::internal("the node has stopped")))
}

/// In a cluster that has healed, every fault is a violation, and so is all that cannot be checked.
pub async fn check(machines: &Machines) {
    let mut members = machines.all.iter().filter(|machine| machine.part.get() == Part::Member);
    let Some(door) = members.find_map(|machine| machine.door(0)) else {
        return machines.trace.violation("verify: no node serves");
    };
    match run(door, VerifyScope::default()).await {
        Ok((findings, rows)) => {
            machines.trace.count("rows verified", rows);
            for Finding { table, key, message, .. } in findings.iter().filter(|it| it.kind != FindingKind::Skipped) {
                machines.trace.violation(format!("verify: {table}: {}: {message}", key.as_deref().unwrap_or("-")));
            }
        }
        Err(error) => machines.trace.violation(format!("verify has failed: {error:?}")),
    }
}
