//! A table whose only row is replaced by TRUNCATE and INSERT in one transaction. A node that plans with an outdated catalog reads
//! the storage that was truncated, and so an older generation.

use super::{Tables, number};
use crate::cluster::{client::Client, trace::Trace};
use std::cell::Cell;

/// By key, by a scan, and by key inside a transaction.
const READS: [&str; 3] = [
    "SELECT generation FROM generations WHERE id = 1",
    "SELECT generation FROM generations",
    "BEGIN; SELECT generation FROM generations WHERE id = 1",
];

#[derive(Default)]
pub struct Generations {
    /// The newest one that was acknowledged; 0 before the first.
    acknowledged: Cell<i64>,
}

pub fn setup(tables: Tables) -> Vec<String> {
    vec![tables.create("generations", "id", "generation BIGINT", "1")]
}

impl Generations {
    /// Only one client calls this, with growing numbers. The COMMIT is sent once the table is locked, so a replacement with an
    /// unknown outcome cannot commit after a later one.
    pub async fn replace(&self, generation: i64, client: &mut Client) {
        let replace = format!("BEGIN; TRUNCATE generations; INSERT INTO generations VALUES (1, {generation})");
        if client.run(&replace).await.is_ok() && client.run("COMMIT").await.is_ok_and(|(_, tag)| tag == "COMMIT") {
            self.acknowledged.set(generation);
        } else {
            client.disconnect();
        }
    }

    pub async fn read(&self, client: &mut Client, trace: &Trace) {
        let (acknowledged, text) = (self.acknowledged.get(), READS[client.random.below(READS.len() as u64) as usize]);
        if let Ok((rows, _)) = client.run(text).await {
            let seen = rows.first().map_or(0, |row| number(row, 0));
            if seen < acknowledged {
                let message = format!("generation {seen} was read after generation {acknowledged} had replaced it");
                trace.violation(format!("{}: {message}", client.who()));
            }
        }
        if text.starts_with("BEGIN") && client.run("ROLLBACK").await.is_err() {
            client.disconnect();
        }
    }
}
