//! SQL and key-value calls through a router: `cargo run --example router_cluster`.

mod shared;

use distdb::node::{ClusterOptions, NodeCluster};
use shared::show;

fn main() -> distdb::Result<()> {
    let options = ClusterOptions { start_router: true, ..shared::options() };
    let router_port = options.router_port;
    let cluster = NodeCluster::temporary(options)?;
    let client = cluster.router_driver()?.client("example");
    show(&client, "CREATE TABLE orders (id INT PRIMARY KEY, item STRING)")?;
    client.execute("INSERT INTO orders VALUES ($1, $2)", &[Some("1"), Some("keyboard")])?;
    show(&client, "SELECT * FROM orders")?;

    client.put("rkey", "v1")?;
    println!("rkey = {}", String::from_utf8_lossy(&client.get("rkey")?.unwrap_or_default()));
    println!(
        "The router is at UDP 127.0.0.1:{router_port}; the certificate `driver` is in {}.",
        cluster.certs_dir().display()
    );
    shared::serve(cluster)
}
