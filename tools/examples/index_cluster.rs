//! Secondary indexes on a column and on a field of JSON values: `cargo run --example index_cluster`.

mod shared;

use distdb::node::{ClusterOptions, NodeCluster};
use shared::show;

fn main() -> distdb::Result<()> {
    let cluster = NodeCluster::temporary(ClusterOptions { index_fields: vec!["color".into()], ..shared::options() })?;
    let client = cluster.driver().client("example");
    show(&client, "CREATE TABLE products (id INT PRIMARY KEY, price INT); CREATE INDEX by_price ON products (price)")?;
    show(&client, "INSERT INTO products SELECT n, n * 7 % 500 FROM generate_series(1, 1000) n")?;
    show(&client, "ANALYZE products")?;
    show(&client, "EXPLAIN SELECT id FROM products WHERE price = 42")?;
    show(&client, "SELECT id FROM products WHERE price = 42 ORDER BY id")?;

    for (key, color) in [("p1", "red"), ("p2", "blue"), ("p3", "red")] {
        client.put(key, format!(r#"{{"color": "{color}"}}"#))?;
    }
    for key in client.secondary_query("color", "red")? {
        println!("record {key} is red");
    }
    shared::serve(cluster)
}
