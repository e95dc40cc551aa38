//! Shard-local calls: each core books transfers for the customers that it owns.
//!
//! `cargo run --example shard_local` starts one node in a temporary directory, and removes it at the end.

use distdb::{
    Config, Error, Node, Result, Value,
    local::{LocalScan, LocalTable, ShardId},
};

const CUSTOMERS: i64 = 100;
const SCHEMA: &str = "CREATE TABLE accounts (customer bigint, name text, balance bigint NOT NULL CHECK (balance >= 0),
    PRIMARY KEY (customer, name)) PARTITION BY HASH (customer)";

fn main() -> Result<()> {
    let folder = tempfile::tempdir().map_err(|cause| Error::io("cannot create a directory", cause))?;
    let node = Node::start(Config { cores: 2, memory_bytes: 256 << 20, ..Config::embedded(folder.path()) })?;
    node.client()?.execute_script(SCHEMA)?;

    for shard in (0..node.shards()).map(ShardId) {
        let total =
            node.run_on(shard, |core| async move { book(&LocalTable::open(&core, "accounts").await?).await })??;
        println!("The accounts of core {shard} hold {total}.");
    }

    let owner = node.owner_of_row("accounts", &[7.into()])?.expect("a single node owns all rows");
    let rows = node.run_on(owner, |core| async move {
        let accounts = LocalTable::open(&core, "accounts").await?;
        accounts.compare_and_set(&key(7, "savings"), &[("balance", 30.into())], &[("balance", 31.into())]).await?;
        accounts.scan(LocalScan::new(&[7.into()], 10)).await
    })??;
    for row in rows {
        println!("Customer 7 on core {owner}: {} {}", row.get::<String>("name")?, row.get::<i64>("balance")?);
    }

    let other = ShardId((owner.0 + 1) % node.shards());
    let read = node
        .run_on(other, |core| async move { LocalTable::open(&core, "accounts").await?.get(&key(7, "cash")).await })?;
    if let Err(error) = read {
        println!("Customer 7 on core {other}: {error}");
    }
    node.stop()
}

fn key(customer: i64, name: &str) -> [Value; 2] {
    [customer.into(), name.into()]
}

/// Opens the accounts of this core's customers, and returns the sum of their balances.
async fn book(accounts: &LocalTable) -> Result<i64> {
    for customer in 0..CUSTOMERS {
        if !accounts.owns(&[customer.into()])? {
            continue;
        }
        accounts.put(&key(customer, "cash"), &[("balance", 100.into())]).await?;
        while let Err(error) = save(accounts, customer, 30).await {
            if !error.is_retryable() {
                return Err(error);
            }
        }
    }
    let mut total = 0;
    let summing = accounts.for_each(|row| {
        total += row.get::<i64>("balance")?;
        Ok(true)
    });
    summing.await?;
    Ok(total)
}

/// Moves cash to the savings account. The CHECK constraint refuses an overdraft.
async fn save(accounts: &LocalTable, customer: i64, amount: i64) -> Result<()> {
    let mut transaction = accounts.begin(&[customer.into()]).await?;
    for (name, change) in [("cash", -amount), ("savings", amount)] {
        let key = key(customer, name);
        let balance: i64 = transaction.get_for_update(accounts, &key).await?.map_or(Ok(0), |row| row.get("balance"))?;
        transaction.put(accounts, &key, &[("balance", (balance + change).into())]).await?;
    }
    transaction.commit().await
}
