//! Several rows in one prepared statement. All batches of a run have the same size, so each kind is prepared once.

use super::{Session, failure, get, row};
use crate::{
    operation::{Answer, Failure},
    target::{records, statements},
    workload::Plan,
};
use tokio_postgres::types::ToSql;

type Parameter = Box<dyn ToSql + Send + Sync>;

/// The key of a row, in the type that its table has.
pub fn key(plan: &Plan, id: u64) -> Parameter {
    if plan.in_records {
        Box::new(records::key(id).into_bytes())
    } else if plan.has_crdts() {
        Box::new(records::key(id))
    } else {
        Box::new(id as i64)
    }
}

pub async fn read(session: &mut Session, ids: &[u64]) -> Result<Answer, Failure> {
    let text = |plan: &Plan| statements::read_batch(plan, (1..=ids.len()).map(|at| format!("${at}")));
    let statement = session.prepared_as("read batch", text).await?;
    let keys: Vec<Parameter> = ids.iter().map(|id| key(&session.plan, *id)).collect();
    let found = session.client.query(&statement, &borrowed(&keys)).await.map_err(|cause| failure(&cause))?;
    let rows = found.iter().map(|found| match session.plan.in_records {
        true => records::row(records::id(get(found, 0)?)?, get(found, 1)?),
        false => row(found),
    });
    rows.collect::<Result<_, _>>().map(Answer::Rows)
}

pub async fn write(session: &mut Session, ids: &[u64], version: u64) -> Result<Answer, Failure> {
    let text = |plan: &Plan| {
        let tuples = (1..=ids.len()).map(|at| match plan.in_records {
            true => format!("(${}, '', ${})", 2 * at - 1, 2 * at),
            false => format!("(${}, ${}, ${})", 3 * at - 2, 3 * at - 1, 3 * at),
        });
        statements::write_batch(plan, tuples, version > 0)
    };
    let statement = session.prepared_as(if version > 0 { "update batch" } else { "insert batch" }, text).await?;
    let (plan, mut values) = (&session.plan, Vec::with_capacity(3 * ids.len()));
    for &id in ids {
        values.push(key(plan, id));
        if plan.in_records {
            values.push(Box::new(records::value(&plan.content, id, version).into_bytes()));
        } else {
            values.push(Box::new(version as i64));
            values.push(Box::new(plan.content.payload(id, version)));
        }
    }
    session.client.execute(&statement, &borrowed(&values)).await.map(Answer::Written).map_err(|cause| failure(&cause))
}

fn borrowed(parameters: &[Parameter]) -> Vec<&(dyn ToSql + Sync)> {
    parameters.iter().map(|it| &**it as &(dyn ToSql + Sync)).collect()
}
