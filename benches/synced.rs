//! How much of what the log can do do writers reach who each wait for the device?
//!
//! `cargo bench --bench synced` has 64 writers put rows of 100 bytes on one core, in turns into its log alone and through the whole
//! engine: conflict checks, time stamps, log, memtable. What the engine adds should hide behind the device.
//! Under `cargo test --bench synced` it writes for a moment.

use distdb::{
    Result,
    base::ids::ShardId,
    config::NodeConfig,
    env::{Env, TaskClass},
    node::Node,
    shard::Shard,
    storage::log::{self, Log, LogPosition},
};
use std::{path::PathBuf, time::Duration};

/// As the node itself.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const WRITERS: u64 = 64;
const VALUE: [u8; 100] = [b'v'; 100];
/// What the engine's records have beside the value: key, time, lengths.
const REST: [u8; 40] = [b'r'; 40];

fn main() -> Result<()> {
    let measured = std::env::args().any(|argument| argument == "--bench");
    let (turns, time) = if measured { (7, Duration::from_secs(1)) } else { (1, Duration::from_millis(20)) };
    let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("synced-{}", std::process::id()));
    let node = Node::start(NodeConfig { cores: 1, ..NodeConfig::embedded(folder.join("node")) })?;
    let bare = folder.join("bare");
    let rates =
        node.run_on(ShardId(0), move |coordinator| async move { run(coordinator.shard(), bare, turns, time).await })??;
    node.stop()?;
    std::fs::remove_dir_all(&folder).map_err(|cause| distdb::Error::io("cannot remove the folder", cause))?;
    let [log, engine] = rates;
    println!(
        "{WRITERS} writers, each synced: log alone {log:.0}/s, engine {engine:.0}/s, {:.0} %",
        engine / log * 100.0
    );
    Ok(())
}

/// Writes a second, the median of all turns: of the log alone, and of the engine.
async fn run(shard: &Shard, folder: PathBuf, turns: usize, time: Duration) -> Result<[f64; 2]> {
    let env = shard.env();
    let log = Log::open(env, log::Options::new(folder), LogPosition(0), |_, _| Ok(())).await?;
    let mut rates = [const { Vec::new() }; 2];
    for _ in 0..turns {
        let alone = log.clone();
        let append = move |_| {
            let log = alone.clone();
            async move { log.durable(log.append(&[&REST, &VALUE])?).await }
        };
        rates[0].push(rate(env, time, append).await?);
        let shard = shard.clone();
        let put = move |number: u64| {
            let shard = shard.clone();
            async move { shard.local_put(&number.to_be_bytes(), &VALUE).await }
        };
        rates[1].push(rate(env, time, put).await?);
    }
    log.close().await?;
    Ok(rates.map(|mut rates| {
        rates.sort_by(f64::total_cmp);
        rates[rates.len() / 2]
    }))
}

/// What all writers together do in a second; each write has a number of its own.
async fn rate<F: Future<Output = Result<()>>>(
    env: &Env,
    time: Duration,
    write: impl Fn(u64) -> F + Clone + 'static,
) -> Result<f64> {
    let begin = env.now();
    let writers = (0..WRITERS).map(|writer| {
        let (own, write) = (env.clone(), write.clone());
        env.spawn(TaskClass::Query, async move {
            let mut written = 0;
            while own.now() < begin + time {
                write(writer << 32 | written).await?;
                written += 1;
            }
            Ok::<u64, distdb::Error>(written)
        })
    });
    let mut written = 0;
    for writer in writers.collect::<Vec<_>>() {
        written += writer.await.ok_or_else(|| distdb::Error::internal("a writer has panicked"))??;
    }
    Ok(written as f64 / (env.now() - begin).as_secs_f64())
}
