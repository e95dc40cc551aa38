//! Reads keys of several tablets with one call to each.

use crate::{
    base::{ids::TabletId, join::join_all},
    error::{Error, Result},
    rpc::{Router, calls},
    txn::ReadView,
};
use std::collections::BTreeMap;

impl Router {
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
