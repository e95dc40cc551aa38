//! Runs a correlated subquery for many outer rows at once, by its [`Batched`] plan.

use super::inner_plan::Parent;
use crate::{
    base::{batch::Batch, boxed::boxed, row, types::DataType, value::Value},
    coordinator::state::shared::Core,
    error::{Error, Result},
    sql::{
        execute::SubplanMeasurements,
        plan::{Subplan, SubplanKind, coordinated::Batched},
    },
};
use std::{
    collections::{BTreeMap, btree_map::Entry},
    rc::Rc,
};

/// Values of a subquery by encoded keys.
type Values = BTreeMap<Vec<u8>, Value>;

/// Whether single runs may succeed where a batched plan has failed so: it computes more rows than they do, and holds more at once.
/// Values can cause errors of many classes. Those of connections, transactions, cancels and faults end the statement.
pub fn may_be_spurious(error: &Error) -> bool {
    !matches!(error.state().as_str().get(..2), Some("08" | "25" | "40" | "55" | "57" | "58" | "72" | "XX"))
}

/// A subquery whose values are asked for.
pub struct Asked<'a> {
    pub number: usize,
    pub subplan: &'a Subplan,
    pub slots: &'a [usize],
    /// Those of the slots.
    pub types: &'a [DataType],
    /// What need not be computed again.
    pub known: &'a Values,
    pub measured: &'a mut SubplanMeasurements,
}

impl Asked<'_> {
    /// The values for those rows of keys that are not known. It gives none if they are to be computed one by one.
    pub async fn values(mut self, keys: &Batch, parent: &Parent, core: &Rc<Core>) -> Result<Values> {
        let subplan = self.subplan;
        let Some(batched) = subplan.batched.as_deref().filter(|it| it.slots == self.slots && keys.rows >= it.rows_min)
        else {
            return Ok(Values::new());
        };
        let (mut numbers, mut distinct) = (BTreeMap::new(), Vec::new());
        for key in (0..keys.rows).map(|row| keys.row(row)) {
            let encoded = row::encode(0, &key, self.types);
            if !self.known.contains_key(&encoded)
                && let Entry::Vacant(entry) = numbers.entry(encoded)
            {
                entry.insert(distinct.len());
                distinct.push(key);
            }
        }
        if distinct.len() < batched.rows_min {
            return Ok(Values::new());
        }
        let mut found = match boxed(self.run(batched, distinct, parent, core)).await {
            Ok(Some(found)) => found,
            Err(error) if !may_be_spurious(&error) => return Err(error),
            Ok(None) | Err(_) => return Ok(Values::new()),
        };
        let mut value = |number: usize| match subplan.kind {
            SubplanKind::Exists => Value::Bool(!found[number].is_empty()),
            SubplanKind::Scalar => found[number].pop().unwrap_or(Value::Null),
            _ => Value::array(std::mem::take(&mut found[number])),
        };
        Ok(numbers.into_iter().map(|(encoded, number)| (encoded, value(number))).collect())
    }

    /// The first column of the rows for each key. `None` if they are too many: a single run then reports that.
    async fn run(
        &mut self,
        batched: &Batched,
        keys: Vec<Vec<Value>>,
        parent: &Parent,
        core: &Rc<Core>,
    ) -> Result<Option<Vec<Vec<Value>>>> {
        let mut found: Vec<Vec<Value>> = vec![Vec::new(); keys.len()];
        let domain = batched.slots.iter().copied().zip([Batched::domain(keys.into_iter())]);
        let mut query = parent.child(&batched.plan, domain, core)?;
        let mut held = core.shard.scratch().budget().hold(0);
        let stray = || Error::internal("a row of a batched plan has no outer row");
        while let Some(batch) = query.next(core).await? {
            let (values, numbers) = batch.columns.first().zip(batch.columns.last()).ok_or_else(stray)?;
            held.grow(values.bytes() + batch.rows * size_of::<Value>())?;
            for (value, number) in values.values().zip(numbers.values()) {
                let place = number.as_integer().and_then(|number| usize::try_from(number).ok());
                let of_key = place.and_then(|place| found.get_mut(place)).ok_or_else(stray)?;
                if self.subplan.kind == SubplanKind::Scalar && !of_key.is_empty() {
                    return Ok(None);
                }
                of_key.push(value);
            }
            if held.bytes() > parent.context.memory_bytes_max {
                return Ok(None);
            }
        }
        if parent.clock.is_some() {
            let measured = boxed(query.measurements(self.measured)).await;
            self.measured.entry(Batched::measured_as(self.number)).or_default().add(measured);
        }
        Ok(Some(found))
    }
}
