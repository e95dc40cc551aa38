//! The parts of a point-in-time restore that tests on real processes do not reach: wrong clocks, and sorts with many runs.

use distdb::{
    base::{ids::NodeId, time::Timestamp},
    kv::history::clock::{ClockSample, Search},
    node::backup::logical::changes::{Change, Sorter},
};
use std::collections::BTreeMap;

/// The place of the sample for a time, and its imprecision. The samples were taken 250 ms apart, and show these milliseconds.
fn find(walls: &[i64], millis: i64) -> Option<(u64, String)> {
    let samples = Vec::from_iter((0..).zip(walls).map(|(place, wall)| ClockSample {
        snapshot: Timestamp(place),
        wall_micros: wall * 1000,
        skew_millis: 0,
        node: NodeId(1),
        uptime_millis: place * 250,
    }));
    let mut search = Search::new(millis * 1000);
    samples.windows(3).for_each(|file| search.push(file));
    search.found().map(|time| (time.snapshot.0, time.imprecision.map_or(String::new(), |it| format!("{it:?}"))))
}

#[test]
fn a_time_gets_the_last_sample_before_it_or_none() {
    let jumps = [1000, 1250, 1500, 30_000, 30_250];
    assert_eq!([999, 20_000, 30_251].map(|millis| find(&jumps, millis)), [None, None, None]);
    for (millis, place, why) in
        [(1000, 0, ""), (1499, 1, ""), (1500, 2, ""), (4500, 2, "Gap { millis: 3000 }"), (30_250, 4, "")]
    {
        assert_eq!(find(&jumps, millis), Some((place, why.into())));
    }
    let set_back = Vec::from_iter((5000..7000).step_by(250).chain((5010..9000).step_by(250)));
    assert_eq!(find(&set_back, 5300), Some((1, "Repeated".into())));
    assert_eq!(find(&set_back, 8100), Some((20, String::new())));
}

#[test]
fn the_sort_keeps_the_latest_change_of_each_key() {
    for bytes_max in [1, 2000, usize::MAX] {
        let (mut sorter, mut expected) = (Sorter::new(bytes_max), BTreeMap::new());
        for number in (0..1200_u64).map(|step| step * 389 % 1009) {
            let (key, timestamp) =
                (vec![0, 0, 0, (number % 3) as u8, 0, 0, 0, 0, (number % 101) as u8], Timestamp(number));
            let value = (number % 5 > 0).then(|| vec![7; number as usize % 900]);
            sorter.push(Change { timestamp, key: &key, value: value.as_deref() }).unwrap();
            let latest = expected.remove(&key).max(Some((timestamp, value)));
            expected.insert(key, latest.unwrap());
        }
        let mut run = sorter.finish().unwrap();
        for storage in [2, 0, 3, 1] {
            let found = run.read(run.part([0, 0, 0, storage, 0, 0, 0, 0])).unwrap().map(Result::unwrap);
            assert!(found.eq(expected.clone().into_iter().filter(|(key, _)| key[3] == storage)));
        }
    }
}
