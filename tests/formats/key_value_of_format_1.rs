//! Wrote `1-key-value.tar.xz` and `1-own-records.tar.xz`. It compiles only against release 0.1.0:
//!
//! ```text
//! rustc --edition 2024 key_value_of_format_1.rs -L DEPS --extern distdb=DEPS/libdistdb-*.rlib -o make
//! ./make key-value DIR && tar -cJf 1-key-value.tar.xz -C DIR .
//! ./make own-records DIR && tar -cJf 1-own-records.tar.xz -C DIR .
//! ```

use distdb::{Config, Node, base::ids::ShardId, shard::Request};
use std::{collections::BTreeMap, path::PathBuf};

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn main() -> distdb::Result<()> {
    let arguments: Vec<String> = std::env::args().collect();
    let (has_own_records, folder) = (arguments[1] == "own-records", PathBuf::from(&arguments[2]));
    let config = Config::embedded(folder.join("data"));
    let node = Node::start(Config { node_id: "node1".into(), cores: 2, memory_bytes: 128 << 20, ..config })?;
    let mut client = node.client()?;
    let table = if has_own_records { "kv.records" } else { "public.users" };
    if has_own_records {
        client.execute("CREATE SCHEMA kv", &[])?;
    }
    client.execute(&format!("CREATE TABLE {table} (id int PRIMARY KEY, name text)"), &[])?;
    client.execute(&format!("INSERT INTO {table} VALUES (1, 'Ann'), (2, 'Bob')"), &[])?;

    let mut expected = BTreeMap::new();
    let mut batch = |changes: Vec<(Vec<u8>, Option<Vec<u8>>)>| {
        expected.extend(changes.clone());
        node.batch(changes)
    };
    let count: u64 = if has_own_records { 20 } else { 4000 };
    let numbered = |id: u64, round: &str| (id.to_be_bytes().to_vec(), Some(format!("{round} {id}").into_bytes()));
    batch((0..count).map(|id| numbered(id, "first")).collect())?;
    if !has_own_records {
        let odd =
            [vec![], vec![0], vec![0, 0], vec![0, 1], vec![0, 0xFF], vec![0xFF], vec![0; 16376], vec![0xFF; 16376]];
        batch(odd.into_iter().map(|key| (key.clone(), Some(key))).collect())?;
        batch(vec![(b"long".to_vec(), Some(b"0123456789abcdef".repeat(1 << 17)))])?;
    }
    // What follows is in the logs alone.
    for core in [0, 1] {
        let flush = |it: distdb::coordinator::Coordinator| async move {
            it.shard().call(it.shard().home(), Request::Flush).await.map(drop)
        };
        node.run_on(ShardId(core), flush)??;
    }
    batch((0..count + 10).step_by(7).map(|id| numbered(id, "second")).collect())?;
    batch((0..count).step_by(11).map(|id| (id.to_be_bytes().to_vec(), None)).collect())?;
    let from = 5u64.to_be_bytes();
    let keys: Vec<Vec<u8>> = expected.keys().filter(|key| key[..] >= from[..] && key.len() == 8).cloned().collect();
    let deleted = node.run_on(node.owner_of(&from), move |coordinator| async move {
        let (shard, to) = (coordinator.shard(), u64::from(u32::MAX).to_be_bytes());
        let bucket = shard.key_value_partition(&from);
        shard.local_delete_range(bucket, &from, Some(&to)).await?;
        Ok::<_, distdb::Error>(
            keys.into_iter().filter(|key| shard.key_value_partition(key) == bucket).collect::<Vec<_>>(),
        )
    })??;
    expected.extend(deleted.into_iter().map(|key| (key, None)));

    let live: Vec<(Vec<u8>, Vec<u8>)> = expected.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
    assert!(node.scan("", usize::MAX)? == live);
    let records: Vec<String> =
        live.iter().map(|(key, value)| format!("[\"{}\", \"{}\"]", hex(key), hex(value))).collect();
    let built_in = if has_own_records { "kv.records_1" } else { "kv.records" };
    let description = format!(
        r#"{{"nodes": [{{"name": "node1", "data": "data", "cores": 2, "flags": []}}],
"queries": [{{"sql": "SELECT * FROM {table} ORDER BY id", "rows": ["1|Ann", "2|Bob"]}},
  {{"sql": "SELECT count(*) FROM {built_in}", "rows": ["{}"]}}],
"records": [{}]}}"#,
        live.len(),
        records.join(",\n")
    );
    std::fs::write(folder.join("expected.json"), description).unwrap();
    // Without stopping the node, as a crash would.
    std::process::exit(0)
}
