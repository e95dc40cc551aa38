//! The tables and records of the demo and its examples.

use crate::{
    Result,
    error::Effect,
    node::{Client, Node},
};
use clap::ValueEnum;

/// Rows of `places`.
const ROWS: i32 = 1000;

/// The values of `--example`.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Example {
    /// A table in six hash partitions
    Hash,
    /// A table in two key ranges, and a split
    Range,
    /// A secondary index
    Index,
    /// A router for drivers
    Router,
}

impl Example {
    /// The name of its table, the statements that define the table, and the rows.
    fn table(self) -> (&'static str, &'static [&'static str], &'static str) {
        match self {
            Example::Hash => (
                "users",
                &["CREATE TABLE IF NOT EXISTS users (id INT PRIMARY KEY, name TEXT) \
                   PARTITION BY HASH (id) WITH (partitions = 6)"],
                "VALUES (1, 'Alice'), (2, 'Bob'), (3, 'Carol')",
            ),
            Example::Range => (
                "cities",
                &["CREATE TABLE IF NOT EXISTS cities (name TEXT PRIMARY KEY, people INT) \
                   PARTITION BY RANGE (name) WITH (bounds = '{m}')"],
                "VALUES ('berlin', 3700000), ('lisbon', 550000), ('oslo', 710000)",
            ),
            Example::Index => (
                "products",
                &[
                    "CREATE TABLE IF NOT EXISTS products (id INT PRIMARY KEY, price INT)",
                    "CREATE INDEX IF NOT EXISTS products_by_price ON products (price)",
                ],
                "SELECT n, n * 7 % 500 FROM generate_series(1, 1000) n",
            ),
            Example::Router => (
                "orders",
                &["CREATE TABLE IF NOT EXISTS orders (id INT PRIMARY KEY, item TEXT)"],
                "VALUES (1, 'keyboard')",
            ),
        }
    }

    fn load(self, client: &mut Client) -> Result<()> {
        let (table, definition, rows) = self.table();
        for statement in definition {
            client.execute(statement, &[])?;
        }
        if client.query(&format!("SELECT 1 FROM {table} LIMIT 1"), &[])?.is_empty() {
            client.execute(&format!("INSERT INTO {table} {rows}"), &[])?;
            client.execute(&format!("ANALYZE {table}"), &[])?;
        }
        Ok(())
    }
}

/// Loads what is missing, and returns whether the demo has the sample records: one that an earlier release set up does not.
/// Leaders may change meanwhile, so every step can be repeated.
pub fn load(node: &Node, example: Option<Example>) -> Result<bool> {
    const TRIES: u32 = 20;
    let attempt = |client: &mut Client| -> Result<bool> {
        make_tables(client)?;
        example.map_or(Ok(()), |example| example.load(client))?;
        Ok(!client.query("SELECT 1 WHERE to_regclass('kv.seats') IS NOT NULL", &[])?.is_empty())
    };
    let mut tries = 1;
    loop {
        match attempt(&mut node.client()?) {
            Err(error) if tries < TRIES && (error.is_retryable() || error.effect() == Effect::Unknown) => tries += 1,
            loaded => return loaded,
        }
    }
}

/// One table in each replication mode. `places` is filled last, and so marks a demo that has been set up.
fn make_tables(client: &mut Client) -> Result<()> {
    client.execute(
        "CREATE TABLE IF NOT EXISTS places (id INT PRIMARY KEY, name STRING NOT NULL, visits INT NOT NULL DEFAULT 0)",
        &[],
    )?;
    if !client.query("SELECT id FROM places LIMIT 1", &[])?.is_empty() {
        return Ok(());
    }
    if client.query("SELECT 1 FROM kv.records LIMIT 1", &[])?.is_empty() {
        client.execute_script(
            "DROP TABLE kv.records; \
             CREATE TABLE kv.records (partition_key bytea, clustering_key bytea, value bytea, \
             PRIMARY KEY (partition_key, clustering_key)) PARTITION BY HASH (partition_key) WITH (replication = 'multi')",
        )?;
    }
    for statement in [
        "CREATE TABLE IF NOT EXISTS reviews (id INT PRIMARY KEY, place INT NOT NULL, stars INT NOT NULL) \
         WITH (replication = 'leader')",
        "INSERT INTO reviews SELECT n, n % 10 + 1, n % 5 + 1 FROM generate_series(1, 100) n ON CONFLICT DO NOTHING",
        "CREATE TABLE IF NOT EXISTS likes (place INT PRIMARY KEY, total pncounter) \
         WITH (replication = 'multi', write_quorum = 'one', read_quorum = 'one')",
        "INSERT INTO likes SELECT n, 0 FROM generate_series(1, 10) n ON CONFLICT DO NOTHING",
        "CREATE INDEX IF NOT EXISTS records_by_color ON kv.records (distdb_field(value, 'color'))",
        r#"INSERT INTO kv.records VALUES ('p1', '', '{"color": "red"}') ON CONFLICT DO NOTHING"#,
        "CREATE TABLE IF NOT EXISTS kv.seats (partition_key text, clustering_key text, value text, \
         PRIMARY KEY (partition_key, clustering_key)) PARTITION BY HASH (partition_key)",
    ] {
        client.execute(statement, &[])?;
    }
    let text = "INSERT INTO places SELECT n, 'place ' || n, n % 10 FROM generate_series(1, $1) n";
    client.execute(text, &[ROWS.into()]).map(drop)
}
