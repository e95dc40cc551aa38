//! One aggregate at work, with its FILTER, DISTINCT and ORDER BY.
//!
//! DISTINCT drops rows that a set has seen. When the set is as large as it may be, rows that it does not know are spilled in
//! parts by their hash; after the input each part is read back with an empty set.
//!
//! With ORDER BY, rows go to an external sort by group and keys, and reach the accumulator only when their groups are about to be
//! put out. An aggregate that collects its rows does the same from when memory is short. So one group's state must fit in memory, but
//! not those of all.

use super::{
    accumulator::{Accumulator, Argument},
    groups::{Groups, MISSING},
};
use crate::{
    base::{
        batch::{Batch, Column, ColumnData},
        types::{DataType, TypeKind},
    },
    error::{Error, Result},
    sql::{
        execute::{
            Step,
            append::Append,
            halves::evaluate_at_once,
            memory::Memory,
            operator::{Environment, Operator},
            parts::{Part, Parts},
            sort::Sort,
            spill::Usage,
        },
        expr::{Aggregate, Expr, function::AggregateFunction, select},
        plan::{SortKey, expressions::column},
    },
};
use std::borrow::Cow;

const GROUP_NUMBER: DataType = DataType::of(TypeKind::Int8);

/// Rows that it keeps or spills have these columns: the group's number, the arguments, the sort keys.
pub(super) struct State {
    aggregate: Aggregate,
    pub accumulator: Accumulator,
    distinct: Option<Distinct>,
    deferred: Option<Box<Deferred>>,
}

/// Rows that the accumulator has not taken yet.
struct Deferred {
    sort: Sort,
    /// The columns that are sorted by.
    positions: Vec<usize>,
    /// The accumulator has all rows of the groups before this one.
    complete: usize,
}

impl Deferred {
    fn new(aggregate: &Aggregate) -> Box<Deferred> {
        let first = 1 + aggregate.arguments.len();
        let positions = std::iter::once(0).chain(first..first + aggregate.order_by.len()).collect();
        let mut keys = vec![SortKey { expression: column(0, GROUP_NUMBER), descending: false, nulls_first: false }];
        for (position, key) in (first..).zip(&aggregate.order_by) {
            keys.push(SortKey { expression: column(position, key.expression.data_type()), ..*key });
        }
        let sort = Sort::new(Box::new(Operator::Append(Append::new(Vec::new()))), keys);
        Box::new(Deferred { sort, positions, complete: 0 })
    }
}

struct Distinct {
    /// Of the group's number and the arguments.
    types: Vec<DataType>,
    seen: Groups,
    /// Where rows go that `seen` has no room for.
    spilling: Option<Parts>,
    spilled: Vec<Part>,
    reading: Option<Part>,
}

impl State {
    pub fn new(aggregate: &Aggregate) -> Result<State> {
        // A JSON aggregate also gets its value as `json`, in which equal values may differ.
        let compared = || aggregate.arguments.iter().map(Expr::data_type).take_while(|it| it.kind != TypeKind::Json);
        let types = || std::iter::once(GROUP_NUMBER).chain(compared());
        let is_sorted = !aggregate.order_by.is_empty() || aggregate.function == AggregateFunction::PercentileKeys;
        let distinct = || Distinct {
            types: types().collect(),
            seen: Groups::set(types().collect()),
            spilling: None,
            spilled: Vec::new(),
            reading: None,
        };
        Ok(State {
            accumulator: Accumulator::new(aggregate)?,
            distinct: aggregate.distinct.then(distinct),
            deferred: is_sorted.then(|| Deferred::new(aggregate)),
            aggregate: aggregate.clone(),
        })
    }

    /// Takes rows of the input. Nothing is taken when the arguments cannot be computed.
    pub fn take(&mut self, groups: &[u32], batch: &Batch, environment: &mut Environment) -> Result<()> {
        let context = environment.context.clone();
        let filtered;
        let (batch, groups) = match &self.aggregate.filter {
            Some(filter) if batch.rows > 0 => {
                let rows = select(filter, batch, &context)?;
                filtered = batch.take(&rows);
                let kept = rows.iter().map(|&row| groups[row as usize]).collect::<Vec<_>>();
                (&filtered, Cow::Owned(kept))
            }
            _ => (batch, Cow::Borrowed(groups)),
        };
        if batch.rows == 0 {
            return Ok(());
        }
        let keys = self.aggregate.order_by.iter().map(|key| &key.expression);
        let values = evaluate_at_once(self.aggregate.arguments.iter().chain(keys), batch, &context)?;
        if self.distinct.is_none() && self.deferred.is_none() {
            return self.accumulator.update(&groups, &values);
        }
        if let (Accumulator::OrderedSets(sets), Some(keys)) = (&mut self.accumulator, values.first()) {
            sets.announce(&groups, keys);
        }
        let numbers = ColumnData::Int8(groups.iter().map(|&group| i64::from(group)).collect());
        let mut columns = vec![Column { data: numbers, nulls: None }];
        columns.extend(values.into_iter().map(Cow::into_owned));
        self.take_rows(Batch { rows: batch.rows, columns }, environment)
    }

    fn take_rows(&mut self, mut rows: Batch, environment: &mut Environment) -> Result<()> {
        if let Some(distinct) = &mut self.distinct {
            rows = distinct.unseen(rows, environment);
        }
        let Some(deferred) = &mut self.deferred else { return self.accumulate(&rows) };
        if rows.rows > 0 {
            let keys = deferred.positions.iter().map(|&position| rows.columns[position].clone()).collect();
            deferred.sort.push(&rows, keys, environment);
        }
        Ok(())
    }

    fn accumulate(&mut self, rows: &Batch) -> Result<()> {
        let ColumnData::Int8(groups) = &rows.columns[0].data else {
            return Err(Error::internal("group numbers are 64-bit integers"));
        };
        let groups: Vec<u32> = groups.iter().map(|&group| group as u32).collect();
        let arguments = rows.columns.iter().skip(1).take(self.aggregate.arguments.len());
        self.accumulator.update(&groups, &arguments.map(Argument::Borrowed).collect::<Vec<_>>())
    }

    /// From now on spills rows that DISTINCT has not seen, if its set is as large as it may be.
    pub fn spill_if_tight(&mut self, memory: &Memory) {
        if let Some(distinct) = &mut self.distinct
            && distinct.spilling.is_none()
            && memory.is_tight(distinct.seen.bytes())
        {
            distinct.spilling = Parts::of(distinct.reading.as_ref().map_or(0, |part| part.level));
        }
    }

    pub fn has_spilled_rows(&self) -> bool {
        self.distinct.as_ref().is_some_and(|distinct| distinct.spilling.is_some() || distinct.reading.is_some())
    }

    /// After the input: takes one batch of the spilled rows, or leaves spill work that must come first. Gives the bytes of
    /// parts that were completed.
    pub fn read_back(&mut self, environment: &mut Environment) -> Result<u64> {
        let Some(distinct) = &mut self.distinct else { return Ok(0) };
        match distinct.reading.as_mut().map(|part| part.next(environment)).transpose()? {
            Some(Step::Batch(rows)) => self.take_rows(rows, environment).map(|()| 0),
            Some(Step::Spill | Step::Need(_)) => Ok(0),
            Some(Step::Done) | None => Ok(distinct.begin_next_part(environment)),
        }
    }

    /// From now on defers the rows of an aggregate that may collect them.
    pub fn defer_rows(&mut self) {
        if self.deferred.is_none() && self.aggregate.function.depends_on_order() {
            self.deferred = Some(Deferred::new(&self.aggregate));
        }
    }

    /// Spills some deferred rows if that is due. Before more rows are taken, it must be called until it gives false.
    pub fn write_deferred(&mut self, environment: &mut Environment) -> Result<bool> {
        self.deferred.as_mut().map_or(Ok(false), |deferred| deferred.sort.write_pushed(environment))
    }

    /// After the input: the groups before this one have their results.
    pub fn complete(&self) -> usize {
        self.deferred.as_ref().map_or(usize::MAX, |deferred| deferred.complete)
    }

    /// Gives the accumulator the next batch of deferred rows, or leaves spill work that must come first.
    pub fn take_deferred(&mut self, environment: &mut Environment) -> Result<()> {
        let Some(deferred) = &mut self.deferred else { return Ok(()) };
        match deferred.sort.next(environment)? {
            Step::Batch(rows) if rows.rows > 0 => {
                deferred.complete = rows.columns[0].value(rows.rows - 1).as_integer().unwrap_or(0) as usize;
                return self.accumulate(&rows);
            }
            Step::Done => deferred.complete = usize::MAX,
            Step::Batch(_) | Step::Need(_) | Step::Spill => {}
        }
        Ok(())
    }

    /// What the sort of deferred rows has needed.
    pub fn sort_usage(&self) -> Usage {
        self.deferred.as_ref().map(|deferred| deferred.sort.usage()).unwrap_or_default()
    }

    /// Without the deferred rows, which their sort counts.
    pub fn bytes(&self) -> usize {
        let distinct = |distinct: &Distinct| distinct.seen.bytes() + distinct.spilling.as_ref().map_or(0, Parts::bytes);
        self.accumulator.bytes() + self.distinct.as_ref().map_or(0, distinct)
    }
}

impl Distinct {
    /// The rows that come for the first time; none while these are spilled.
    fn unseen(&mut self, rows: Batch, environment: &mut Environment) -> Batch {
        let (keys, mut numbers) = (&rows.columns[..self.types.len()], Vec::new());
        let Some(parts) = &mut self.spilling else {
            self.seen.assign(keys, rows.rows, &mut numbers);
            let fresh = self.seen.fresh();
            return if fresh.len() == rows.rows { rows } else { rows.take(fresh) };
        };
        self.seen.find(keys, rows.rows, &mut numbers);
        let unknown = (0..rows.rows as u32).filter(|&row| numbers[row as usize] == MISSING);
        let keys: Vec<&Column> = keys.iter().collect();
        parts.push((&rows, unknown), (&keys, &self.types), &mut environment.spill, &mut environment.memory);
        rows.slice(0, 0)
    }

    /// Gives the bytes of the parts that were being written.
    fn begin_next_part(&mut self, environment: &mut Environment) -> u64 {
        let written = self.spilling.take().map(|parts| parts.finish(&mut environment.spill, &mut environment.memory));
        let before = self.spilled.len();
        self.spilled.extend(written.into_iter().flatten().filter(|part| part.run.rows > 0));
        let bytes = self.spilled[before..].iter().map(|part| part.run.bytes).sum();
        self.seen = Groups::set(self.types.clone());
        self.reading = self.spilled.pop();
        bytes
    }
}
