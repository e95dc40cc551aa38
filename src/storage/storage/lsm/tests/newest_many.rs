//! The lookup of many keys agrees with that of single ones.

use super::{Random, open, row_key, simulated, tiny, write_rows};
use crate::{
    base::time::Timestamp,
    storage::{
        log::LogPosition,
        lsm::{DeletedRange, Lsm, Newest, Options, newest_many},
    },
};
use futures_lite::future::poll_once;
use std::{path::Path, pin::pin, rc::Rc};

const VALUE: Option<&[u8]> = Some(b"value");

fn options(seed: u64) -> Options {
    Options { cache_bytes: 16 << 20, ..tiny(Path::new("/tree"), Rc::default(), seed) }
}

async fn newest(lsm: &Lsm, key: &[u8]) -> Newest {
    lsm.newest(key).await.unwrap().map_or(Newest::Absent, |(at, live)| Newest::Version { at, live })
}

#[test]
fn adjacent_and_scattered_keys_are_found_in_all_levels() {
    for seed in 1..4 {
        simulated(move |env| async move {
            let (lsm, mut random) = (open(&env, &options(seed)).await, Random(seed));
            for at in 10..70 {
                let start = random.below(8000);
                write_rows(&lsm, 1, start..start + 80, VALUE.filter(|_| at % 5 != 0), at);
                if at % 8 == 0 {
                    lsm.flush().await.unwrap();
                }
            }
            let range = DeletedRange { start: row_key(1, 0).into(), end: row_key(1, 500).into(), at: Timestamp(70) };
            lsm.delete_range(Rc::new(range), [], LogPosition(70));
            lsm.settle().await.unwrap();
            let adjacent = (0..8100).step_by(100).map(|start| (start, 1));
            for (start, step) in [(0, 83), (5, 17)].into_iter().chain(adjacent) {
                let keys = Vec::from_iter((0..100).map(|place| row_key(1, start + place * step)));
                let keys = Vec::from_iter(keys.iter().map(Vec::as_slice));
                for (key, found) in keys.iter().zip(newest_many(&lsm, &keys).await.unwrap()) {
                    assert_eq!(found, newest(&lsm, key).await, "seed {seed}, {key:?}");
                }
            }
        });
    }
}

#[test]
fn a_key_that_is_written_during_the_reads_is_found() {
    for is_flushed in [false, true] {
        simulated(move |env| async move {
            let lsm = open(&env, &options(1)).await;
            write_rows(&lsm, 1, 0..1, VALUE, 10);
            lsm.flush().await.unwrap();
            lsm.close().await.unwrap();
            drop(lsm);
            let (lsm, keys) = (open(&env, &options(1)).await, [0, 1].map(|row| row_key(1, row)));
            let keys = keys.each_ref().map(Vec::as_slice);
            let mut finding = pin!(newest_many(&lsm, &keys));
            assert!(poll_once(finding.as_mut()).await.is_none(), "no block is missing");
            write_rows(&lsm, 1, 1..2, VALUE, 20);
            if is_flushed {
                lsm.flush().await.unwrap();
            }
            assert_eq!(finding.await.unwrap()[1], Newest::Version { at: Timestamp(20), live: true });
        });
    }
}
