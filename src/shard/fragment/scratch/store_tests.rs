//! The row store and the key map, each against a model in memory.

use super::{KeyMap, RowStore, SpillLimits, tests::on_core};
use crate::{
    base::{generate::Generator, sqlstate::SqlState, value::Value},
    env::sim::Faults,
};
use std::collections::BTreeMap;

const LIMITS: SpillLimits = SpillLimits { memory_bytes: 64 << 10, file_bytes: u64::MAX };

fn row(number: usize) -> Value {
    Value::text(format!("{number:900}"))
}

async fn drain(store: &mut RowStore) -> Vec<Value> {
    let mut values = Vec::new();
    while let Some(batch) = store.pop().await.unwrap() {
        values.extend(batch.columns[0].values());
    }
    values
}

#[test]
fn rows_are_found_by_position_after_appends_and_truncations() {
    on_core(Faults::default(), |scratch| async move {
        let (mut store, mut model, mut random) = (RowStore::new(&scratch, LIMITS), Vec::new(), Generator::new(1));
        for number in 0..3000 {
            store.push_value(row(number)).await.unwrap();
            model.push(row(number));
            assert!(number > 50 || !store.has_spilled());
            if random.below(10) == 0 {
                let (position, rows_max) = (random.below(model.len()), 1 + random.below(100));
                let batch = store.read(position as u64, rows_max).await.unwrap().unwrap();
                assert!((1..=rows_max).contains(&batch.rows));
                assert_eq!(Vec::from_iter(batch.columns[0].values()), model[position..position + batch.rows]);
            }
            if random.below(200) == 0 {
                model.truncate(model.len().saturating_sub(random.below(200)));
                store.truncate(model.len() as u64);
            }
            assert!(scratch.budget().used() < 200 << 10);
        }
        assert!(store.has_spilled() && store.read(model.len() as u64, 1).await.unwrap().is_none());
        assert_eq!(drain(&mut store).await, model);
    });
}

#[test]
fn a_failed_write_loses_no_rows() {
    on_core(Faults::default(), |scratch| async move {
        let mut store = RowStore::new(&scratch, SpillLimits { file_bytes: 200 << 10, ..LIMITS });
        let mut refusals = 0;
        for number in 0..400 {
            if let Err(error) = store.push_value(row(number)).await {
                assert_eq!(error.state(), SqlState::CONFIGURATION_LIMIT_EXCEEDED);
                refusals += 1;
            }
        }
        assert!(refusals > 0);
        assert_eq!(drain(&mut store).await, Vec::from_iter((0..400).map(row)));
    });
}

#[test]
fn the_newest_flag_of_a_key_survives_merges() {
    on_core(Faults::default(), |scratch| async move {
        let (mut map, mut random) = (KeyMap::new(&scratch, LIMITS), Generator::new(2));
        let mut model: BTreeMap<Vec<u8>, bool> = BTreeMap::new();
        for _ in 0..120 {
            // Some keys are prefixes of others.
            let key = |_: usize| format!("{:200}{}", "", random.below(3000)).into_bytes();
            let keys: Vec<Vec<u8>> = (0..60).map(key).collect();
            map.load(keys.clone()).await.unwrap();
            for key in keys {
                assert_eq!(map.get(&key), model.get(&key).copied());
                let choice = random.below(3);
                if choice == 2 {
                    map.remove(&key);
                    model.remove(&key);
                } else {
                    map.insert(key.clone(), choice == 1).unwrap();
                    model.insert(key, choice == 1);
                }
            }
            assert!(scratch.budget().used() < 400 << 10);
        }
        assert!(scratch.statistics().written_bytes > 2 << 20);
    });
}
