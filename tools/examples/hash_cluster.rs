//! A table and a key-value namespace, both partitioned by hash: `cargo run --example hash_cluster`.

mod shared;

use distdb::node::{ClusterOptions, NodeCluster};
use shared::show;

fn main() -> distdb::Result<()> {
    let cluster = NodeCluster::temporary(ClusterOptions { num_partitions: Some(6), ..shared::options() })?;
    let client = cluster.driver().client("example");
    show(&client, "CREATE TABLE users (id INT PRIMARY KEY, name STRING) PARTITION BY HASH (id)")?;
    show(&client, "INSERT INTO users VALUES (1, 'Alice'), (2, 'Bob'), (3, 'Carol')")?;
    show(&client, "SELECT * FROM users WHERE id > 1 ORDER BY id")?;

    let owners = cluster.get_partition_map()?;
    for key in ["apple", "banana", "cherry"] {
        client.put(key, "in stock")?;
        let pid = cluster.get_partition_id(key)?;
        println!("key {key} is in partition {pid}, whose first replica is on {}", owners[&pid]);
    }
    shared::serve(cluster)
}
