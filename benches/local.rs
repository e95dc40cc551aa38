//! How many shard-local calls does one core make in a second, through the library, with nothing in between?
//!
//! `cargo bench --bench local`. Gets are of one hot key, then of keys all over the memtable; the value is looked at where
//! it lies. Puts wait for the device one by one, so a batch shows what the engine itself costs. Under `cargo test --bench local` it
//! runs a few calls of each kind, so that it never rots. The hash at the end of a line is of what was read: it must be
//! the same in every run.
//!
//! Each kind has three lines: the calls on `kv.records`, a `LocalTable` of the same rows, and one of a table with a `bigint` key.

use distdb::{
    Result, Value,
    base::join::try_join_all,
    config::NodeConfig,
    coordinator::Coordinator,
    local::{LocalRow, LocalTable, ShardId},
    node::Node,
    shard::Shard,
};
use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

/// Rows that are there.
const KEYS: u64 = 20_000;
const VALUE_BYTES: usize = 100;
/// Rows of a batch.
const BATCH_ROWS: usize = 500;
/// Calls between two looks at the clock.
const CALLS: u64 = 10_000;
const SAME_ROWS: &str = "  by a handle, same rows";
const TYPED: &str = "  by a handle, bigint key";

fn main() -> Result<()> {
    let measured = std::env::args().any(|argument| argument == "--bench");
    let time = if measured { Duration::from_secs(3) } else { Duration::ZERO };
    let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("local-{}", std::process::id()));
    let node = Node::start(NodeConfig { cores: 1, ..NodeConfig::embedded(&folder) })?;
    node.client()?.execute_script("CREATE TABLE typed (id bigint PRIMARY KEY, value bytea)")?;
    let lines = node.run_on(ShardId(0), move |coordinator| async move { run(&coordinator, time).await })??;
    node.stop()?;
    std::fs::remove_dir_all(&folder).map_err(|cause| distdb::Error::io("cannot remove the folder", cause))?;
    for line in lines {
        println!("{line}");
    }
    Ok(())
}

async fn run(core: &Coordinator, time: Duration) -> Result<Vec<String>> {
    let shard = core.shard();
    let keys = own_keys(shard);
    let (records, typed) = (LocalTable::open_namespace(core, "records").await?, LocalTable::open(core, "typed").await?);
    let empty = Value::bytea(b"");
    let record_keys = Vec::from_iter(keys.iter().map(|key| [Value::bytea(key), empty.clone()]));
    let ids = Vec::from_iter(keys.iter().map(|key| [Value::Int8(i64::from_be_bytes(*key))]));
    let mut lines = vec![fill(shard, &keys).await?];
    let columns = [("value", Value::bytea([b'v'; VALUE_BYTES]))];
    for batch in ids.chunks(BATCH_ROWS) {
        try_join_all(batch.iter().map(|id| Box::pin(typed.put(id, &columns))).collect()).await?;
    }

    let look = |value: &[u8]| value.len() as u64 + u64::from(value[0]);
    let look_at_row = |row: LocalRow<'_>| Ok(row.bytes("value")?.map_or(0, look));
    for (name, count) in [("get of a hot key", 1), ("get of any key", keys.len())] {
        lines.push(gets(shard, name, count, time, |at| shard.local_get_with(&keys[at], look)).await?);
        lines.push(gets(shard, SAME_ROWS, count, time, |at| records.get_with(&record_keys[at], look_at_row)).await?);
        lines.push(gets(shard, TYPED, count, time, |at| typed.get_with(&ids[at], look_at_row)).await?);
    }

    let value = [b'w'; VALUE_BYTES];
    let columns = [("value", Value::bytea(value))];
    for (name, at_once) in [("put, one after the other, synced", 1), ("put, 64 at once, synced", 64)] {
        lines.push(puts(name, at_once, time, |at| shard.local_put(&keys[at], &value)).await?);
        lines.push(puts(SAME_ROWS, at_once, time, |at| records.put(&record_keys[at], &columns)).await?);
        lines.push(puts(TYPED, at_once, time, |at| typed.put(&ids[at], &columns)).await?);
    }
    Ok(lines)
}

/// Keys that this core owns; with one core, all.
fn own_keys(shard: &Shard) -> Vec<[u8; 8]> {
    (0..KEYS).map(u64::to_be_bytes).filter(|key| shard.owns(key)).collect()
}

async fn fill(shard: &Shard, keys: &[[u8; 8]]) -> Result<String> {
    let value = [b'v'; VALUE_BYTES];
    let begin = Instant::now();
    for batch in keys.chunks(BATCH_ROWS) {
        shard.local_batch(batch.iter().map(|key| (key.as_slice(), Some(value.as_slice())))).await?;
    }
    Ok(line("put in batches of 500, synced", keys.len() as u64, begin.elapsed(), 0))
}

async fn gets<F: Future<Output = Result<Option<u64>>>>(
    shard: &Shard,
    name: &str,
    keys: usize,
    time: Duration,
    get: impl Fn(usize) -> F,
) -> Result<String> {
    let (mut calls, mut hash) = (0u64, 0u64);
    let begin = Instant::now();
    loop {
        for call in 0..CALLS {
            let read = get((call * 7919) as usize % keys).await?;
            // The first round's sum: later rounds repeat it.
            hash += if calls == 0 { read.unwrap_or_default() } else { 0 };
        }
        calls += CALLS;
        shard.env().yield_if_needed().await;
        if begin.elapsed() >= time {
            return Ok(line(name, calls, begin.elapsed(), hash));
        }
    }
}

async fn puts<F: Future<Output = Result<()>>>(
    name: &str,
    at_once: u64,
    time: Duration,
    put: impl Fn(usize) -> F,
) -> Result<String> {
    let mut calls = 0u64;
    let begin = Instant::now();
    loop {
        try_join_all((calls..calls + at_once).map(|call| Box::pin(put((call % KEYS) as usize))).collect()).await?;
        calls += at_once;
        if begin.elapsed() >= time {
            return Ok(line(name, calls, begin.elapsed(), 0));
        }
    }
}

fn line(name: &str, calls: u64, elapsed: Duration, hash: u64) -> String {
    format!("{name}: {:.0}/s   (hash {hash})", calls as f64 / elapsed.as_secs_f64().max(1e-9))
}
