//! Seeking in a block finds what walking over it finds, whatever its keys begin with and wherever full ones stand.

use super::Random;
use crate::base::time::Timestamp;
use crate::storage::lsm::table::block::{Block, BlockCursor};
use crate::storage::lsm::table::block_builder::BlockBuilder;
use std::rc::Rc;

type Version = (Vec<u8>, Timestamp);

/// Few letters, so that keys often begin alike, are equal, or are the beginning of another; sometimes behind the same bytes.
fn key(random: &mut Random, front: &[u8]) -> Vec<u8> {
    let letters = random.below(5);
    front.iter().copied().chain((0..letters).map(|_| random.below(3) as u8)).collect()
}

fn versions(random: &mut Random, front: &[u8]) -> Vec<Version> {
    let count = 1 + random.below(60);
    let mut versions: Vec<Version> = (0..count).map(|_| (key(random, front), Timestamp(1 + random.below(6)))).collect();
    versions.sort_by(|left, right| left.0.cmp(&right.0).then(right.1.cmp(&left.1)));
    versions.dedup();
    versions
}

#[test]
fn a_seek_goes_where_walking_leads() {
    let mut random = Random(11);
    for _ in 0..3000 {
        let front = &b"the same front"[..random.below(15) as usize];
        let versions = versions(&mut random, front);
        let mut builder = BlockBuilder::new(1 + random.below(17) as usize);
        versions.iter().for_each(|(key, at)| builder.add(key, *at, Some(key)));
        let block = Rc::new(Block::new(builder.finish(|bytes| bytes.into())).unwrap());
        for _ in 0..10 {
            let front = if random.below(4) == 0 { &[] } else { front };
            let (wanted, at) = (key(&mut random, front), Timestamp(random.below(8)));
            let is_before = |version: &&Version| version.0.cmp(&wanted).then(at.cmp(&version.1)).is_lt();
            let mut expected = versions.iter().skip_while(is_before);
            let mut cursor = BlockCursor::default();
            cursor.enter(block.clone());
            let mut found = cursor.seek(&wanted, at).unwrap();
            while found {
                let (key, at) = expected.next().expect("no more than there is");
                assert_eq!((cursor.key(), cursor.timestamp(), cursor.value()), (&key[..], *at, Some(&key[..])));
                found = cursor.advance().unwrap();
            }
            assert_eq!(expected.next(), None);
        }
    }
}
