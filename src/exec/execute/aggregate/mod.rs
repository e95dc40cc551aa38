//! Grouping and aggregation by hash.
//!
//! [`groups::Groups`] numbers the keys; an [`accumulator::Accumulator`] per aggregate keeps its state by group number.
//! Without group columns there is always exactly one group. Output: the group columns, then a column per aggregate,
//! groups in order of first appearance. In `Final` mode column `groups + i` of the input holds the states of aggregate i,
//! and the first columns are the groups, whatever the expressions say.
//!
//! DISTINCT and ORDER BY within an aggregate are in [`state`].
//!
//! When there is no memory for more groups, rows of groups that are there still go to them; rows of others are put aside in
//! parts by the hash of their key, and each part is aggregated like the input afterwards, with its own parts if need be. A
//! `Partial` aggregation puts out what it has instead and begins anew: the final one takes a group from several sources
//! anyway. Rows for states that grow (`array_agg`) are sorted by group on disk.

mod accumulator;
pub(super) mod at_once;
mod collect;
mod extremes;
mod flags;
pub(crate) mod frames;
pub(super) mod groups;
mod hypothetical;
pub(crate) mod key_words;
mod moments;
pub(crate) mod numeric_extremes;
pub(crate) mod ordered_set;
mod registered;
pub(crate) mod slots;
mod state;
mod sums;

use super::{
    Step,
    halves::keys_or_halve,
    operator::{Environment, Operator},
    parts::{Part, Parts},
    spill::Usage,
};
use crate::{
    base::{
        batch::{Batch, Column},
        limits::BATCH_ROWS,
        types::DataType,
    },
    error::{Error, Result},
    sql::{
        expr::{Aggregate, Expr, is_too_much},
        plan::AggregateMode,
    },
};
use groups::{Groups, MISSING};
use state::State;

/// The operator.
pub(crate) struct HashAggregate {
    input: Box<Operator>,
    mode: AggregateMode,
    group_expressions: Vec<Expr>,
    /// The same over rows that were put aside, which have computed keys behind their columns.
    stored_expressions: Vec<Expr>,
    types: Vec<DataType>,
    aggregates: Vec<Aggregate>,
    groups: Groups,
    states: Vec<State>,
    /// Group numbers of the batch at hand.
    numbers: Vec<u32>,
    /// What single aggregates have not taken yet of the last batch; the next one last.
    portions: Vec<Portion>,
    /// The input or part has ended, and DISTINCT aggregates read back what they have spilled.
    draining: bool,
    held: usize,
    /// Rows of groups that there was no room for.
    parts: Option<Parts>,
    /// Parts still to be aggregated.
    waiting: Vec<Part>,
    /// The part that is read instead of the input.
    reading: Option<Part>,
    /// Whether the input has ended.
    ended: bool,
    /// Where output has come to, once there will be no more rows for the groups.
    emitted: Option<usize>,
    usage: Usage,
}

/// Rows for one aggregate, with their group numbers.
struct Portion {
    state: usize,
    groups: Vec<u32>,
    batch: Batch,
}

impl HashAggregate {
    pub fn new(
        input: Box<Operator>,
        input_types: Vec<DataType>,
        mode: AggregateMode,
        groups: &[Expr],
        aggregates: &[Aggregate],
    ) -> Result<HashAggregate> {
        let types: Vec<DataType> = match mode {
            AggregateMode::Final => input_types.iter().take(groups.len()).copied().collect(),
            _ => groups.iter().map(Expr::data_type).collect(),
        };
        // In the final step the first columns are the groups.
        let group_expressions: Vec<Expr> = match mode {
            AggregateMode::Final => columns(0, &types).collect(),
            _ => groups.to_vec(),
        };
        let computed = group_expressions.iter().filter(|key| !is_column(key)).map(Expr::data_type).collect::<Vec<_>>();
        let mut computed = columns(input_types.len(), &computed);
        let stored = |key: &Expr| if is_column(key) { Some(key.clone()) } else { computed.next() };
        Ok(HashAggregate {
            input,
            mode,
            stored_expressions: group_expressions.iter().filter_map(stored).collect(),
            group_expressions,
            groups: Groups::new(types.clone()),
            types,
            states: aggregates.iter().map(State::new).collect::<Result<Vec<_>>>()?,
            aggregates: aggregates.to_vec(),
            numbers: Vec::new(),
            portions: Vec::new(),
            draining: false,
            held: 0,
            parts: None,
            waiting: Vec::new(),
            reading: None,
            ended: false,
            emitted: None,
            usage: Usage { parts: 1, ..Usage::default() },
        })
    }

    pub fn usage(&self) -> Usage {
        self.usage
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        loop {
            if environment.spill.has_work() {
                return Ok(Step::Spill);
            }
            if self.write_deferred(environment)? {
                continue;
            }
            if let Some(Portion { state, groups, batch }) = self.portions.pop() {
                take_or_halve((state, &mut self.states[state]), (&groups, &batch), &mut self.portions, environment)?;
                self.count_memory(environment)?;
                continue;
            }
            if self.draining {
                match self.drain(environment)? {
                    Some(step) => return Ok(step),
                    None => continue,
                }
            }
            if let Some(start) = self.emitted {
                if let Some(state) = self.states.iter_mut().find(|state| state.complete() <= start) {
                    state.take_deferred(environment)?;
                    self.count_memory(environment)?;
                    if environment.is_spent() && !environment.spill.has_work() {
                        return Ok(Step::Batch(Batch::default()));
                    }
                    continue;
                }
                if let Some(batch) = self.emit(environment.memory.batch_bytes())? {
                    return Ok(Step::Batch(batch));
                }
                self.begin_anew(environment)?;
                if self.ended && self.reading.is_none() {
                    return Ok(Step::Done);
                }
            }
            match self.next_rows(environment)? {
                Step::Batch(batch) => {
                    self.take(&batch, environment)?;
                    if environment.is_spent() && !environment.spill.has_work() {
                        return Ok(Step::Batch(Batch::default()));
                    }
                }
                step @ (Step::Need(_) | Step::Spill) => return Ok(step),
                Step::Done => self.draining = true,
            }
        }
    }

    fn write_deferred(&mut self, environment: &mut Environment) -> Result<bool> {
        for state in &mut self.states {
            if state.write_deferred(environment)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Has DISTINCT aggregates take some of the rows that they spilled; finishes the groups after the last.
    fn drain(&mut self, environment: &mut Environment) -> Result<Option<Step>> {
        let Some(state) = self.states.iter_mut().find(|state| state.has_spilled_rows()) else {
            self.draining = false;
            return self.finish(environment).map(|()| None);
        };
        self.usage.disk_bytes += state.read_back(environment)?;
        self.count_memory(environment)?;
        let yields = environment.is_spent() && !environment.spill.has_work();
        Ok(yields.then(|| Step::Batch(Batch::default())))
    }

    /// Rows of the input, or of the part that is at hand.
    fn next_rows(&mut self, environment: &mut Environment) -> Result<Step> {
        match &mut self.reading {
            None => self.input.next(environment),
            Some(part) => part.next(environment),
        }
    }

    fn take(&mut self, batch: &Batch, environment: &mut Environment) -> Result<()> {
        if batch.rows == 0 {
            return Ok(());
        }
        let count = self.group_expressions.len();
        if self.mode == AggregateMode::Final && batch.columns.len() < count + self.states.len() {
            return Err(Error::internal("an aggregation in its final step lacks columns of partial states"));
        }
        let context = environment.context.clone();
        let expressions = if self.reading.is_some() { &self.stored_expressions } else { &self.group_expressions };
        // The keys of a part are plain columns, so only batches of the input are ever halved.
        let Some(keys) = keys_or_halve(expressions, batch, &mut self.input, &context)? else { return Ok(()) };
        let can_spill = self.parts.is_none() && self.mode != AggregateMode::Partial && !self.types.is_empty();
        if can_spill && environment.memory.is_tight(self.held) {
            self.begin_parts();
        }
        let known;
        let batch = if self.parts.is_none() {
            self.groups.assign(&keys, batch.rows, &mut self.numbers);
            batch
        } else {
            self.groups.find(&keys, batch.rows, &mut self.numbers);
            let keys: Vec<&Column> = keys.iter().map(AsRef::as_ref).collect();
            known = self.put_aside(batch, &keys, environment);
            known.as_ref().unwrap_or(batch)
        };
        for (number, state) in self.states.iter_mut().enumerate() {
            state.accumulator.resize(self.groups.len());
            if self.mode == AggregateMode::Final {
                state.accumulator.merge(&self.numbers, &batch.columns[count + number])?;
            } else {
                take_or_halve((number, state), (&self.numbers, batch), &mut self.portions, environment)?;
            }
        }
        self.count_memory(environment)
    }

    /// Puts rows of unknown groups aside; gives the others if these are not all, and leaves their numbers.
    fn put_aside(&mut self, batch: &Batch, keys: &[&Column], environment: &mut Environment) -> Option<Batch> {
        let (known, unknown): (Vec<u32>, Vec<u32>) =
            (0..batch.rows as u32).partition(|&row| self.numbers[row as usize] != MISSING);
        let parts = self.parts.as_mut().filter(|_| !unknown.is_empty())?;
        let stored;
        let whole = if self.reading.is_none() && !self.group_expressions.iter().all(is_column) {
            let computed = self.group_expressions.iter().zip(keys).filter(|(key, _)| !is_column(key));
            let computed = computed.map(|(_, column)| Column::clone(column));
            stored = Batch { rows: batch.rows, columns: batch.columns.iter().cloned().chain(computed).collect() };
            &stored
        } else {
            batch
        };
        let rows = (whole, unknown.into_iter());
        parts.push(rows, (keys, &self.types), &mut environment.spill, &mut environment.memory);
        self.numbers.retain(|&number| number != MISSING);
        Some(batch.take(&known))
    }

    /// Spills the rows of further groups, unless they have been spilled too often.
    fn begin_parts(&mut self) {
        self.parts = Parts::of(self.reading.as_ref().map_or(0, |part| part.level));
    }

    fn count_memory(&mut self, environment: &mut Environment) -> Result<()> {
        let aside = self.parts.as_ref().map_or(0, Parts::bytes);
        let held = self.groups.bytes() + self.states.iter().map(State::bytes).sum::<usize>() + aside;
        self.usage.note_memory(held);
        if self.mode != AggregateMode::Partial && self.emitted.is_none() {
            self.states.iter_mut().for_each(|state| state.spill_if_tight(&environment.memory));
        }
        if self.mode == AggregateMode::Single
            && self.emitted.is_none()
            && self.groups.len() > 1
            && environment.memory.is_tight(held)
        {
            self.states.iter_mut().for_each(State::defer_rows);
        }
        if self.parts.is_some() || self.emitted.is_some() || self.types.is_empty() || !environment.memory.is_tight(held)
        {
            return environment.memory.change(&mut self.held, held);
        }
        if self.mode == AggregateMode::Partial {
            self.emitted = Some(0);
        } else {
            self.begin_parts();
            if self.parts.is_none() {
                return environment.memory.change(&mut self.held, held);
            }
        }
        environment.memory.note(&mut self.held, held);
        Ok(())
    }

    /// No more rows will come for the groups at hand.
    fn finish(&mut self, environment: &mut Environment) -> Result<()> {
        for state in &mut self.states {
            state.accumulator.resize(self.groups.len());
        }
        self.reading = None;
        if let Some(parts) = self.parts.take() {
            let parts = parts.finish(&mut environment.spill, &mut environment.memory).into_iter();
            let parts = parts.filter(|part| part.run.rows > 0);
            let before = self.waiting.len();
            self.waiting.extend(parts);
            self.usage.disk_bytes += self.waiting[before..].iter().map(|part| part.run.bytes).sum::<u64>();
        }
        self.ended = true;
        self.emitted = Some(0);
        Ok(())
    }

    /// The next groups; `None` after the last.
    fn emit(&mut self, batch_bytes: usize) -> Result<Option<Batch>> {
        let start = self.emitted.unwrap_or(0);
        let group_bytes = (self.held / self.groups.len().max(1)).max(1);
        let end = (start + (batch_bytes / group_bytes).clamp(1, BATCH_ROWS)).min(self.groups.len());
        let end = self.states.iter().map(State::complete).fold(end, usize::min);
        if start >= end {
            return Ok(None);
        }
        self.emitted = Some(end);
        let mut columns = self.groups.keys(start, end - start);
        for state in &mut self.states {
            columns.push(match self.mode {
                AggregateMode::Partial => state.accumulator.states(start, end)?,
                _ => state.accumulator.results(start, end)?,
            });
            state.accumulator.release(start, end);
        }
        Ok(Some(Batch { rows: end - start, columns }))
    }

    /// Forgets the groups, which were put out, and takes up the next part if the input has ended.
    fn begin_anew(&mut self, environment: &mut Environment) -> Result<()> {
        self.states.iter().for_each(|state| self.usage.add(state.sort_usage()));
        self.groups = Groups::new(self.types.clone());
        self.states = self.aggregates.iter().map(State::new).collect::<Result<Vec<_>>>()?;
        self.emitted = None;
        environment.memory.change(&mut self.held, 0)?;
        if self.ended {
            self.reading = self.waiting.pop();
            self.usage.parts += u32::from(self.reading.is_some());
        }
        Ok(())
    }
}

fn is_column(key: &Expr) -> bool {
    matches!(key, Expr::Column { .. })
}

/// Columns of these types, from a position on.
fn columns(first: usize, types: &[DataType]) -> impl Iterator<Item = Expr> {
    types.iter().enumerate().map(move |(place, &data_type)| Expr::Column { position: first + place, data_type })
}

/// Gives rows to an aggregate. If what it computes of them is too long at once, they are left in `portions` as two halves.
fn take_or_halve(
    (number, state): (usize, &mut State),
    (groups, batch): (&[u32], &Batch),
    portions: &mut Vec<Portion>,
    environment: &mut Environment,
) -> Result<()> {
    match state.take(groups, batch, environment) {
        Err(error) if batch.rows > 1 && is_too_much(&error) => {
            let half = batch.rows / 2;
            portions.push(Portion {
                state: number,
                groups: groups[half..].to_vec(),
                batch: batch.slice(half, batch.rows),
            });
            portions.push(Portion { state: number, groups: groups[..half].to_vec(), batch: batch.slice(0, half) });
            Ok(())
        }
        taken => taken,
    }
}

#[cfg(test)]
mod tests {
    use super::accumulator::Accumulator;
    use crate::{
        base::types::{DataType, TypeKind},
        sql::expr::{Aggregate, Expr, aggregate, resolve::Slot},
    };

    /// The binder's table and the operators must agree.
    #[test]
    fn every_aggregate_can_be_computed() {
        for signature in aggregate::SIGNATURES {
            let place = |slot: &Slot| match slot {
                Slot::Exact(data_type) => *data_type,
                Slot::AnyArray => DataType::array_of(TypeKind::Int4),
                _ => DataType::of(TypeKind::Int4),
            };
            let argument = |(position, slot)| Expr::Column { position, data_type: place(slot) };
            let aggregate = Aggregate {
                function: signature.function,
                arguments: signature.arguments.iter().enumerate().map(argument).collect(),
                distinct: false,
                filter: None,
                order_by: Vec::new(),
                data_type: match signature.result {
                    Slot::AnyArray => DataType::array_of(TypeKind::Int4),
                    ref slot => place(slot),
                },
            };
            assert!(Accumulator::new(&aggregate).is_ok(), "{}", signature.name);
        }
    }
}
