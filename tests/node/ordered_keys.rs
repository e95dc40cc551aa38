//! `Node::order_keys`: the key-value calls on a table that is partitioned by range.

use crate::key_value::{Nodes, state};

fn scans_in_order(nodes: &Nodes) {
    nodes.any().put("early", "value").unwrap();
    assert_eq!(state(nodes.any().order_keys()), "55000");
    assert_eq!(nodes.any().get("early").unwrap().unwrap(), b"value");
    nodes.any().delete("early").unwrap();
    nodes.sql("CREATE INDEX by_value ON kv.records (value)");
    assert_eq!(state(nodes.any().order_keys()), "55000");
    nodes.sql("DROP INDEX kv.by_value");
    nodes.any().order_keys().unwrap();

    let records: Vec<_> = (0..600u32).map(|number| (number.to_be_bytes().to_vec(), vec![number as u8; 9])).collect();
    let check = || {
        nodes.any().batch(records.iter().map(|(key, value)| (key, Some(value)))).unwrap();
        // The calls do not see these.
        nodes.sql(r"INSERT INTO kv.records SELECT '\x00000005', g::text::bytea, '' FROM generate_series(1, 50) g");
        nodes.any().order_keys().unwrap();
        for (from, limit) in [(0usize, 600), (0, 0), (3, 5), (250, 300), (256, 1), (599, 9), (100, usize::MAX)] {
            let expected = &records[from..records.len().min(from.saturating_add(limit))];
            for node in &nodes.all {
                assert!(node.scan(&records[from].0, limit).unwrap() == expected, "{limit} from {from}");
            }
        }
        assert_eq!(nodes.any().scan([0xFF], 5).unwrap(), []);
    };
    check();
    nodes.sql(
        r"DROP TABLE kv.records;
          CREATE TABLE kv.records (partition_key bytea, clustering_key bytea, value bytea, PRIMARY KEY (partition_key, clustering_key))
          PARTITION BY RANGE (partition_key) WITH (bounds = ARRAY['\x00000004'::bytea, '\x00000100', '\x000001000001', '\x000002'])",
    );
    check();
}

#[test]
fn on_one_node() {
    scans_in_order(&Nodes::single());
}

#[test]
fn in_a_cluster() {
    let nodes = Nodes::cluster();
    nodes.await_leaders();
    scans_in_order(&nodes);
}
