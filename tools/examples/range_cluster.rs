//! A table and a key-value namespace, both partitioned by range, and a split: `cargo run --example range_cluster`.

mod shared;

use distdb::node::{ClusterOptions, NodeCluster, ReplicationMode};
use shared::show;

fn main() -> distdb::Result<()> {
    let key_ranges = vec![("a".into(), Some("m".into())), ("m".into(), None)];
    let replication = Some(ReplicationMode::Raft);
    let cluster = NodeCluster::temporary(ClusterOptions { key_ranges, replication, ..shared::options() })?;
    let client = cluster.driver().client("example");
    show(
        &client,
        "CREATE TABLE cities (name STRING PRIMARY KEY, people INT) PARTITION BY RANGE (name) WITH (bounds = '{m}')",
    )?;
    show(&client, "INSERT INTO cities VALUES ('berlin', 3700000), ('lisbon', 550000), ('oslo', 710000)")?;
    show(&client, "SELECT * FROM cities WHERE name < 'm' ORDER BY name")?;

    for key in ["apple", "kiwi", "pear"] {
        client.put(key, "in stock")?;
    }
    cluster.split_partition(0, Some("g"))?;
    show(&client, "SELECT table_name, pid, lower, upper, owner FROM system.partitions ORDER BY table_name, pid")?;
    shared::serve(cluster)
}
