//! The versions between two timestamps, with and without the list of recent writes.

use super::{STEPS_MAX, World, seeds};
use crate::{
    base::time::Timestamp,
    env::sim::{Disk, Simulation},
    storage::lsm::{
        CommittedVersion, Lsm, Options, RecentWrites, Resolution, VersionQuery, VersionReader, VersionSource,
        tests::{open, row_key, simulated, write_rows},
    },
};
use std::{collections::BTreeMap, path::Path, time::Duration};

fn query(storages: &[u32], (since, until): (u64, u64), with_previous: bool) -> VersionQuery {
    let source = |storage: &u32| VersionSource { prefix: storage.to_be_bytes().to_vec(), with_previous };
    VersionQuery { since: Timestamp(since), until: Timestamp(until), sources: storages.iter().map(source).collect() }
}

/// All pages, and their steps.
async fn read(lsm: &Lsm, query: &VersionQuery, page_bytes: usize) -> (Vec<CommittedVersion>, u64) {
    let (mut versions, mut steps, mut from) = (Vec::new(), 0, None);
    loop {
        let page = VersionReader::new(lsm, query, page_bytes).expect("they are kept").page(from).await.unwrap();
        versions.extend(page.versions);
        (steps, from) = (steps + page.steps, page.next);
        if from.is_none() {
            return (versions, steps);
        }
    }
}

fn expected(world: &World, query: &VersionQuery) -> Vec<CommittedVersion> {
    let mut all = Vec::new();
    for (key, versions) in &world.model {
        let Some(source) = query.sources.iter().find(|source| key.starts_with(&source.prefix)) else { continue };
        // `None` stands for a deleted range.
        let mut commits = BTreeMap::from_iter(world.deleted.iter().filter(|it| it.has(key)).map(|it| (it.at, None)));
        for version in versions {
            match world.resolutions.get(&version.at) {
                None => commits.insert(Timestamp(version.at), Some(&version.value)),
                Some(Resolution::Committed(at)) => commits.insert(*at, Some(&version.value)),
                Some(Resolution::Open | Resolution::Aborted) => None,
            };
        }
        let (mut last, first) = (&None, all.len());
        for (at, written) in commits {
            let value = written.unwrap_or(&None);
            let previous = std::mem::replace(&mut last, value);
            let counts = value.is_some() || previous.is_some() || written.is_some() && !source.with_previous;
            if counts && query.since < at && at <= query.until {
                let previous = previous.clone().filter(|_| source.with_previous);
                all.insert(first, CommittedVersion { key: key.clone(), at, value: value.clone(), previous });
            }
        }
    }
    all
}

/// A transaction that spills the same keys three times, rolls one spill back, and commits with a few more writes of them.
async fn write_repeatedly(world: &mut World) {
    let (keys, mut spills) = (Vec::from_iter(world.batch().into_iter().map(|(key, _)| key)), Vec::new());
    let write = |world: &mut World, at: u64| {
        let chosen = Vec::from_iter(keys.iter().filter(|_| world.random.one_in(2)));
        let writes = chosen.into_iter().map(|key| (key.clone(), world.value())).collect();
        world.apply(at, None, writes);
    };
    for _ in 0..3 {
        let at = world.tick();
        world.set(at, Resolution::Open);
        write(world, at);
        spills.push(at);
        if world.random.one_in(3) {
            world.lsm.flush().await.unwrap();
        }
    }
    let (undone, at) = (spills.remove(world.random.below(3) as usize), world.tick());
    world.set(undone, Resolution::Aborted);
    spills.into_iter().for_each(|spill| world.set(spill, Resolution::Committed(Timestamp(at))));
    write(world, at);
    world.lsm.note_decisions();
}

/// Returns how many rounds knew the written storages.
async fn follow(mut world: World) -> usize {
    let (mut since, mut listed) = (world.clock, 0);
    for _ in 0..40 {
        for _ in 0..world.random.below(16) {
            // A step closes at most one snapshot.
            world.snapshots = vec![since; 2];
            world.step().await;
            if world.random.one_in(20) {
                write_repeatedly(&mut world).await;
            }
            if world.random.one_in(4) {
                RecentWrites::tick(&world.lsm);
            }
        }
        let until = since.max(world.clock - world.random.below(5));
        let query = query(&[10, 12], (since, until), !world.random.one_in(3));
        let (expected, page_bytes) = (expected(&world, &query), [1, 2000, 1 << 20][world.random.below(3) as usize]);
        if let Some(storages) = RecentWrites::storages(&world.lsm, query.since) {
            assert!(expected.iter().all(|it| storages.iter().any(|id| it.key.starts_with(&id.0.to_be_bytes()))));
            listed += 1;
        }
        assert_eq!(read(&world.lsm, &query, page_bytes).await.0, expected);
        if world.random.one_in(4) {
            RecentWrites::stop(&world.lsm);
            assert_eq!(read(&world.lsm, &query, page_bytes).await.0, expected, "by a scan");
        }
        since = until;
    }
    assert!(VersionReader::new(&world.lsm, &query(&[10], (100, since), true), 1).is_none());
    listed
}

#[test]
fn changes_read_like_the_model() {
    for seed in seeds(8) {
        let simulation = Simulation::new(seed);
        let env = simulation.node(Disk::new()).env();
        let inner = env.clone();
        let following = async move { follow(World::new(&inner, Path::new("/lsm"), seed).await).await };
        let listed = simulation.block_on(&env, STEPS_MAX, following).expect("it ends");
        assert!((5..40).contains(&listed), "seed {seed}: {listed}");
    }
}

fn options(dir: &str) -> Options {
    let options = Options { memtable_bytes: 4 << 20, ..Options::new(Path::new(dir), 64 << 20) };
    options.retention.horizon.set(Timestamp(1));
    options
}

#[test]
fn changes_cost_the_same_in_a_table_of_any_size() {
    simulated(|env| async move {
        for rows in [1000, 10_000] {
            let lsm = open(&env, &options(&format!("/{rows}"))).await;
            write_rows(&lsm, 10, 0..rows, Some(b"old"), 2);
            assert_eq!(RecentWrites::storages(&lsm, Timestamp(2)), Some(Vec::new()));
            for at in 3..6 {
                (0..rows)
                    .step_by(rows as usize / 1000)
                    .for_each(|row| write_rows(&lsm, 10, row..row + 1, Some(b"new"), at));
                match at {
                    // These overflow the list.
                    3 => write_rows(&lsm, 11, 0..10_000, Some(b"other"), at),
                    4 => lsm.flush().await.unwrap(),
                    _ => lsm.vacuum(None).await.unwrap(),
                }
                let (versions, steps) = read(&lsm, &query(&[10], (at - 1, at), true), 1 << 20).await;
                assert_eq!((versions.len(), steps), (1000, 2000), "{rows} rows at {at}");
                assert_eq!(read(&lsm, &query(&[10], (at, at + 1), true), 1 << 20).await.1, 0);
            }
            let (others, steps) = read(&lsm, &query(&[11], (2, 3), false), 100_000).await;
            assert!(others.len() == 10_000 && steps >= 30_000, "{steps}");
            // The control: a list that is not read goes, and a scan pays for the whole SSTable unless that is too old.
            env.sleep(Duration::from_secs(61)).await;
            RecentWrites::tick(&lsm);
            write_rows(&lsm, 10, 0..1, None, 6);
            assert!(read(&lsm, &query(&[10], (4, 5), true), 1 << 20).await.1 > 2000 + rows);
            assert_eq!(read(&lsm, &query(&[10], (5, 6), true), 1 << 20).await.1, 3);
            lsm.close().await.unwrap();
        }
    });
}

#[test]
fn the_changes_of_a_hot_key_take_one_lookup_each() {
    simulated(|env| async move {
        let lsm = open(&env, &options("/hot")).await;
        RecentWrites::storages(&lsm, Timestamp(1));
        (2..5000).for_each(|at| write_rows(&lsm, 10, 7..8, Some(&u64::to_be_bytes(at)), at));
        write_rows(&lsm, 10, 8..9, Some(b"next"), 2000);
        for _ in 0..2 {
            let (mut versions, steps) = read(&lsm, &query(&[10], (1000, 3000), true), 10_000).await;
            assert_eq!(versions.pop().unwrap().key, row_key(10, 8));
            assert!(versions.iter().map(|it| it.at.0).eq((1001..=3000).rev()) && steps < 2400, "{steps}");
            lsm.flush().await.unwrap();
            RecentWrites::stop(&lsm);
        }
    });
}

#[test]
fn a_long_scan_for_changes_ends_its_page() {
    simulated(|env| async move {
        let (lsm, query) = (open(&env, &options("/long")).await, query(&[10], (2, 3), true));
        (0..70_000).for_each(|row| write_rows(&lsm, 10, row..row + 1, Some(b""), 2 + u64::from(row % 1000 == 0)));
        let first = VersionReader::new(&lsm, &query, 1 << 20).unwrap().page(None).await.unwrap();
        let second = VersionReader::new(&lsm, &query, 1 << 20).unwrap().page(first.next).await.unwrap();
        assert_eq!((first.versions.len(), second.versions.len()), (66, 4));
    });
}
