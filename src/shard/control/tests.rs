//! The control plane of a single node. That of a cluster is tested in `distdb-sim`.

use crate::{
    base::join::join_all,
    cluster::Change,
    env::{Env, glommio::block_on},
    shard::{Shard, tests::open_cores},
};
use std::path::Path;

fn set(value: u64) -> Change {
    Change::Set { name: "replace_after".into(), value: Some(value) }
}

async fn start(env: &Env, dir: &Path) -> Vec<Shard> {
    let cores = open_cores(env, dir.into(), 2).await;
    cores[0].control().start_node().await.unwrap();
    cores
}

async fn stop(cores: Vec<Shard>) {
    join_all(cores.iter().map(|core| Box::pin(core.close())).collect()).await.into_iter().for_each(Result::unwrap);
}

fn settings(cores: &[Shard]) -> Vec<Option<u64>> {
    cores.iter().map(|core| core.control().topology().settings.replace_after).collect()
}

#[test]
fn a_single_node_keeps_its_settings_on_all_cores_and_refuses_other_changes() {
    let dir = tempfile::tempdir().unwrap();
    block_on(move |env| async move {
        let cores = start(&env, dir.path()).await;
        assert_eq!(settings(&cores), [None; 2]);
        let control = cores[1].control();
        control.change_topology(set(60)).await.unwrap();
        assert_eq!(settings(&cores), [Some(60); 2]);
        assert_eq!(control.change_topology(set(0)).await.unwrap_err().state().as_str(), "22023");
        let refused = control.change_topology(Change::Leave { name: "test".into() }).await.unwrap_err();
        assert_eq!(refused.message(), "this node is not in a cluster");
        stop(cores).await;

        let cores = start(&env, dir.path()).await;
        assert_eq!(settings(&cores), [Some(60); 2]);
        cores[0].control().change_topology(set(90)).await.unwrap();
        assert_eq!(settings(&cores), [Some(90); 2]);
        stop(cores).await;
    });
}
