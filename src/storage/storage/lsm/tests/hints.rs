//! Hints lead to the newest version of a key, or nowhere.

use crate::{
    base::time::Timestamp,
    env::sim::{Disk, Simulation},
    storage::{
        log::LogPosition,
        lsm::{Cached, Lsm, Options, View, table::filter},
    },
};
use std::collections::HashMap;

/// Two keys whose hints can't be told from each other in a cache of so many bytes.
fn alike(cache_bytes: usize) -> [Vec<u8>; 2] {
    let lines = (cache_bytes / 16 / 64) as u64;
    let mut seen = HashMap::new();
    for number in 0u64.. {
        let hash = filter::hash(&number.to_be_bytes());
        if let Some(other) = seen.insert((hash & 0xF_FFFF, ((hash >> 32) * lines) >> 32), number) {
            return [other, number].map(|number: u64| number.to_be_bytes().to_vec());
        }
    }
    unreachable!("there are more keys than hints")
}

#[test]
fn a_hint_for_another_key_of_the_block_is_not_followed() {
    let simulation = Simulation::new(7);
    let node = simulation.node(Disk::new());
    let env = node.env();
    let own = env.clone();
    let done = simulation.block_on(&env, 10_000_000, async move {
        let options = Options::new("/lsm", 1 << 20);
        let keys = alike(options.cache_bytes);
        for changed in [0, 1] {
            let options = Options { dir: format!("/lsm{changed}").into(), ..options.clone() };
            let lsm = Lsm::open(&own, options).await.unwrap();
            let [other, key] = [&keys[1 - changed][..], &keys[changed][..]];
            let both = [(other, Some(&b"old"[..])), (key, Some(&b"old"[..]))];
            lsm.apply(both, Timestamp(1), LogPosition(1));
            lsm.flush().await.unwrap();
            lsm.apply([(key, Some(&b"new"[..]))], Timestamp(2), LogPosition(2));
            lsm.flush().await.unwrap();
            let view = View::at(Timestamp(3));
            let read = |key: &[u8]| match lsm.get_cached(&view, key).unwrap() {
                Cached::Found(value) => value.to_vec(),
                other => panic!("{other:?}"),
            };
            for key in [other, key] {
                lsm.get(&view, key).await.unwrap();
            }
            // Each leaves a hint for the next one.
            for _ in 0..3 {
                assert_eq!((read(other), read(key)), (b"old".to_vec(), b"new".to_vec()));
            }
            // Hints know the newest version only; who looks from earlier on sees what was there.
            let before = lsm.get(&View::at(Timestamp(1)), key).await.unwrap();
            assert_eq!(before.as_deref(), Some(&b"old"[..]));
            lsm.close().await.unwrap();
        }
    });
    assert!(done.is_some());
}
