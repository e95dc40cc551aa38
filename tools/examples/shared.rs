//! What the examples have in common: their ports, and how they show results.

use distdb::{
    Result,
    client::KvClient,
    node::{ClusterOptions, NodeCluster},
};

/// Three nodes with consoles. `DISTDB_PORT`, `DISTDB_PG_PORT`, `DISTDB_HTTP_PORT` and `DISTDB_ROUTER_PORT` move the ports.
pub fn options() -> ClusterOptions {
    let port = |name: &str, default: u16| match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name} must be a port number, and is \"{text}\"")),
        Err(_) => default,
    };
    ClusterOptions {
        port: port("DISTDB_PORT", 5000),
        pg_port: port("DISTDB_PG_PORT", 5433),
        http_port: port("DISTDB_HTTP_PORT", 8000),
        router_port: port("DISTDB_ROUTER_PORT", 7000),
        ..ClusterOptions::default()
    }
}

/// Runs a statement, and prints it with its rows.
pub fn show(client: &KvClient, sql: &str) -> Result<()> {
    println!("> {sql}");
    for row in client.execute(sql, &[])?.rows {
        println!("  {}", row.iter().map(|value| value.as_deref().unwrap_or("NULL")).collect::<Vec<_>>().join(" | "));
    }
    Ok(())
}

/// Prints where to connect, and serves until Ctrl-C.
pub fn serve(cluster: NodeCluster) -> Result<()> {
    println!();
    for node in cluster.nodes() {
        let (console, pg_port) = (node.console_url().unwrap_or_default(), node.config().pg_port);
        println!("{}: console {console}   psql -h 127.0.0.1 -p {pg_port} distdb", node.node_id());
    }
    println!("Ctrl-C stops the cluster and removes its data.");
    cluster.serve_until_interrupted()
}
