//! With the defaults `scalable`: tables change their partitioning, and indexes their placement. The other workloads check the rows.

use super::{super::client::Client, Workload};
use distdb::{
    catalog::{Preset, defaults::Choice},
    env::TaskClass,
};
use std::{rc::Rc, time::Duration};

/// Does what a new server does at its first start.
pub async fn choose_defaults(mut client: Client) {
    loop {
        if let Some(door) = client.any_door() {
            let coordinator = door.coordinator.clone();
            let choosing = async move { coordinator.settle_defaults(Preset::Scalable, Choice::Given).await };
            if let Some(Ok(())) = door.env.spawn(TaskClass::Query, choosing).await {
                return;
            }
        }
        client.env.sleep(Duration::from_millis(100)).await;
    }
}

/// The life of the client that converts them. Many of its statements are refused, as for an index that was dropped.
pub async fn convert(workload: Rc<Workload>, mut client: Client) {
    let mut has_index = false;
    while !workload.stopped.get() {
        let create = "CREATE INDEX IF NOT EXISTS receipts_by_payer ON receipts (payer)";
        has_index = has_index || client.run(create).await.is_ok();
        client.env.sleep(Duration::from_millis(client.random.below(1500))).await;
        let mut one_of = |choices: &[&'static str]| choices[client.random.below(choices.len() as u64) as usize];
        let (what, statement) = match one_of(&["index", "index", "index", "accounts", "receipts", "events"]) {
            "index" => {
                let index = one_of(&["receipts_by_payer", "receipts_by_payer", "events_by_kind_0"]);
                let placement = one_of(&["global", "global", "local"]);
                ("placements set", format!("ALTER INDEX {index} SET (placement = '{placement}')"))
            }
            table => {
                let partitioning = one_of(&["hash", "auto"]);
                ("partitionings set", format!("ALTER TABLE {table} SET (partitioning = '{partitioning}')"))
            }
        };
        let is_done = client.run(&statement).await.is_ok();
        workload.trace.count(what, is_done.into());
    }
}
