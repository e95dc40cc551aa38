//! Reads of several tablets: of keys with one call to each tablet, and the grouping for one call to each core.

use crate::{
    base::{
        ids::{Seat, TabletId},
        join::join_all,
        position::Intervals,
        time::Timestamp,
    },
    error::{Error, Result},
    rpc::{Router, calls},
    txn::ReadView,
};
use std::collections::BTreeMap;

/// Tablets, each with the positions to read there.
type Parts = Vec<(TabletId, Intervals)>;

impl Router {
    /// Groups tablets by the core that led them when this one last looked; this core comes last, so that it works while the others
    /// do. Those without a core have to be read one by one: their leader is not known, or this node has no epoch yet.
    pub fn by_leader(&self, parts: impl Iterator<Item = (TabletId, Intervals)>) -> Vec<(Option<Seat>, Parts)> {
        let has_epoch = self.tablets().clock().shared().floor() != Timestamp::MAX;
        let own = Seat { node: self.node(), core: self.core() };
        let mut groups: BTreeMap<(bool, Option<Seat>), Parts> = BTreeMap::new();
        for (tablet, positions) in parts {
            let core = self.local_core(tablet).or_else(|| self.tablets().peek(tablet).map(|_| own.core));
            let seat = core.map(|core| Seat { core, ..own }).or_else(|| self.network()?.usual_leader(tablet));
            let seat = seat.filter(|_| has_epoch);
            groups.entry((seat == Some(own), seat)).or_default().push((tablet, positions));
        }
        groups.into_iter().map(|((_, seat), parts)| (seat, parts)).collect()
    }

    /// The values of as many of the first keys as one reply of each tablet covers: all unless the values are long, and at least one.
    pub async fn get_prefix(&self, view: ReadView, keys: &[(TabletId, Vec<u8>)]) -> Result<Vec<Option<Vec<u8>>>> {
        let mut asked: BTreeMap<TabletId, Vec<usize>> = BTreeMap::new();
        for (number, (tablet, _)) in keys.iter().enumerate() {
            asked.entry(*tablet).or_default().push(number);
        }
        let calls = asked.iter().map(|(tablet, numbers)| {
            let keys = numbers.iter().map(|number| keys[*number].1.clone()).collect();
            Box::pin(self.call(*tablet, calls::GetMany { view, keys }))
        });
        let answers = join_all(calls.collect()).await;
        let (mut values, mut answered) = (vec![None; keys.len()], keys.len());
        for (numbers, answer) in asked.values().zip(answers) {
            let answer = answer?;
            if answer.is_empty() || answer.len() > numbers.len() {
                return Err(Error::internal("a read was answered with too much or nothing"));
            }
            answered = numbers.get(answer.len()).map_or(answered, |missing| answered.min(*missing));
            for (number, value) in numbers.iter().zip(answer) {
                values[*number] = value;
            }
        }
        values.truncate(answered);
        Ok(values)
    }
}
