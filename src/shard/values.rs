//! Values of many keys, wherever these lie.

use super::{ReadView, Request, Response, Shard, fragment::join_all};
use crate::{
    base::ids::TabletId,
    error::{Error, Result},
    sql::execute::memory::Held,
};
use std::collections::BTreeMap;

impl Shard {
    /// What a view sees of keys on their tablets, in the same order, and the memory that it takes, which is given back with the
    /// second part. Long values come in several answers.
    pub async fn get_many(&self, view: ReadView, keys: &[(TabletId, Vec<u8>)]) -> Result<(Vec<Option<Vec<u8>>>, Held)> {
        let (mut values, mut held) = (Vec::with_capacity(keys.len()), self.scratch().budget().hold(0));
        while values.len() < keys.len() {
            let more = self.get_first(view, &keys[values.len()..]).await?;
            held.grow(more.iter().flatten().map(Vec::len).sum())?;
            values.extend(more);
        }
        Ok((values, held))
    }

    /// The same for as many of the first keys as one answer of each tablet covers: all unless the values are long, and at
    /// least one.
    pub(super) async fn get_first(&self, view: ReadView, keys: &[(TabletId, Vec<u8>)]) -> Result<Vec<Option<Vec<u8>>>> {
        let mut asked: BTreeMap<TabletId, Vec<usize>> = BTreeMap::new();
        for (number, (tablet, _)) in keys.iter().enumerate() {
            asked.entry(*tablet).or_default().push(number);
        }
        let calls = asked.iter().map(|(tablet, numbers)| {
            let keys = numbers.iter().map(|number| keys[*number].1.clone()).collect();
            Box::pin(self.call(*tablet, Request::GetMany { view, keys }))
        });
        let answers = join_all(calls.collect()).await;
        let (mut values, mut answered) = (vec![None; keys.len()], keys.len());
        for (numbers, answer) in asked.values().zip(answers) {
            let Response::Values(answer) = answer? else {
                return Err(Error::internal("a read was answered with something else"));
            };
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
