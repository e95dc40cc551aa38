//! The loops of PL/pgSQL.

use super::{
    cursors,
    frame::Frame,
    rows::RowReader,
    steps::{Flow, run_steps},
    values::Typed,
};
use crate::{
    base::{
        boxed::boxed,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::{Array, Value},
    },
    coordinator::execution::{
        Execution,
        nested::{LOOP_ROWS, held_rows::send_held_rows},
    },
    error::{Error, Result},
    sql::syntax::program::{Action, LoopKind, Sql, Step, Target},
};
use std::{
    cell::{Cell, RefCell},
    rc::{Rc, Weak},
    sync::Arc,
};

/// A loop may end only by the error of a row that is held, so these are sent after so many rounds.
const HELD_ROUNDS_MAX: u64 = 4096;

/// The work of a call since it last offered other tasks a turn, in about nanoseconds. That offer reads the clock, which takes as long
/// as a short round.
#[derive(Default)]
pub struct Effort(usize);

impl Effort {
    const STEP: usize = 30;
    const MAX: usize = 4000;

    /// Adds the bytes that were copied or read.
    #[inline]
    pub fn add(&mut self, bytes: usize) {
        self.0 = self.0.saturating_add(bytes);
    }

    #[inline]
    pub fn add_step(&mut self) {
        self.add(Effort::STEP);
    }

    /// Adds work of any length.
    #[inline]
    pub fn add_unknown(&mut self) {
        self.0 = Effort::MAX;
    }

    /// Adds a round of a loop. If the next offer is due, it begins anew.
    fn is_turn_due(&mut self) -> bool {
        let is_due = self.0 >= Effort::MAX;
        self.0 = Effort::STEP + if is_due { 0 } else { self.0 };
        is_due
    }
}

/// The rows of a loop. They are taken out while they are read.
type LoopReader = Cell<Option<Box<RowReader>>>;

/// The loops over rows that a session is in, as far as their bodies may end the transaction.
#[derive(Default)]
pub struct OpenLoops(RefCell<Vec<Weak<LoopReader>>>);

impl OpenLoops {
    /// Precedes the end of a transaction: see [`RowReader::hold`].
    pub async fn hold(&self, execution: &mut Execution<'_>) -> Result<()> {
        for place in self.0.take().iter().filter_map(Weak::upgrade) {
            let Some(mut reader) = place.take() else { continue };
            boxed(reader.hold(execution)).await?;
            place.set(Some(reader));
        }
        Ok(())
    }
}

/// What decides whether a loop goes on, and sets its variables.
enum Source<'p> {
    While(Option<&'p Sql>),
    Range { slot: usize, next: i64, last: i64, step: i64 },
    Rows { into: &'p [Target], reader: Rc<LoopReader>, row_type: DataType, fetches_ahead: bool },
    Elements { into: &'p [Target], array: Arc<Array>, data_type: DataType, slice: usize, taken: usize },
}

pub async fn run_loop(frame: &mut Frame<'_>, label: &Option<String>, kind: &LoopKind, body: &[Step]) -> Result<Flow> {
    let (mut source, mut rounds, place) = (Source::begin(frame, kind, body).await?, 0_u64, frame.place);
    let flow = loop {
        // A body may never have to wait.
        if frame.effort.is_turn_due() {
            frame.execution.connection.core.shard.env().yield_if_needed().await;
        }
        frame.execution.connection.cancel.check()?;
        frame.place = place;
        if !source.advance(frame).await? {
            break Flow::Next;
        }
        rounds += 1;
        if rounds.is_multiple_of(HELD_ROUNDS_MAX) {
            send_held_rows(&mut frame.execution).await?;
        }
        match run_steps(frame, body).await? {
            Flow::Next => {}
            Flow::Leave { continues, label: left } if left.is_none() || left == *label => {
                if !continues {
                    break Flow::Next;
                }
            }
            flow => break flow,
        }
    };
    if let (Source::Rows { into, row_type, .. }, 0) = (&source, rounds) {
        frame.assign_row(into, Typed::null(*row_type)).await?;
    }
    if !matches!(source, Source::While(_)) {
        frame.set_found(rounds > 0);
    }
    Ok(flow)
}

impl<'p> Source<'p> {
    fn of_rows(frame: &Frame<'_>, into: &'p [Target], reader: RowReader, fetches_ahead: bool) -> Source<'p> {
        let (row_type, reader) = (reader.row_type, Rc::new(Cell::new(Some(Box::new(reader)))));
        if frame.program.may_end_transaction && frame.execution.state.has_ended_transaction.is_some() {
            let mut open = frame.routines.loops.0.borrow_mut();
            open.retain(|other| other.strong_count() > 0);
            open.push(Rc::downgrade(&reader));
        }
        Source::Rows { into, reader, row_type, fetches_ahead }
    }

    async fn begin(frame: &mut Frame<'_>, kind: &'p LoopKind, body: &[Step]) -> Result<Source<'p>> {
        Ok(match kind {
            LoopKind::Always => Source::While(None),
            LoopKind::While(condition) => Source::While(Some(condition)),
            LoopKind::Range { slot, is_reverse, from, to, by } => {
                let (next, last) = (bound(frame, from, "lower bound").await?, bound(frame, to, "upper bound").await?);
                let step = if let Some(by) = by { bound(frame, by, "BY value").await? } else { 1 };
                if step <= 0 {
                    let message = "BY value of FOR loop must be greater than zero";
                    return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
                }
                Source::Range { slot: *slot, next, last, step: if *is_reverse { -step } else { step } }
            }
            LoopKind::Query { into, rows } => {
                let mut reader = cursors::open_query(frame, rows, LOOP_ROWS).await?;
                // Without a limit, a batch would leave no rows to the other workers of a queue.
                let may_batch = reader.cursor.locked.as_ref().is_some_and(|locked| !locked.has_inner_locks);
                if !(may_batch && reader.has_limit()) || may_leave(body) {
                    reader.take_single_rows();
                }
                Source::of_rows(frame, into, reader, true)
            }
            LoopKind::Cursor { into, cursor, arguments } => {
                let reader = cursors::open_bound(frame, *cursor, arguments).await?;
                Source::of_rows(frame, into, reader, false)
            }
            LoopKind::Elements { into, slice, array } => {
                let Typed { value, data_type } = frame.evaluate(array).await?;
                let array = array_of(value, data_type, *slice)?;
                Source::Elements { into, array, data_type, slice: *slice, taken: 0 }
            }
        })
    }

    /// False if the loop is over.
    async fn advance(&mut self, frame: &mut Frame<'_>) -> Result<bool> {
        match self {
            Source::While(None) => {}
            Source::While(Some(condition)) => return frame.holds(condition).await,
            Source::Range { next, last, step, .. } if (*last - *next) * step.signum() < 0 => return Ok(false),
            Source::Range { slot, next, step, .. } => {
                frame.provide(*slot, Typed::of(Value::Int4(*next as i32), TypeKind::Int4));
                *next += *step;
            }
            Source::Rows { into, reader: place, fetches_ahead, .. } => {
                let mut reader = place.take().ok_or_else(lost_rows)?;
                if *fetches_ahead && reader.cursor.locked.is_some() {
                    boxed(reader.before_round(&mut frame.execution)).await?;
                }
                let Some(row) = reader.next(&mut frame.execution).await? else { return Ok(false) };
                place.set(Some(reader));
                frame.assign_row(into, row).await?;
            }
            Source::Elements { into, array, data_type, slice, taken } => {
                let dimensions = array.dimensions[array.dimensions.len() - *slice..].to_vec();
                let count: usize = dimensions.iter().map(|(length, _)| *length as usize).product();
                let Some(values) = array.values.get(*taken..*taken + count) else { return Ok(false) };
                *taken += count;
                let typed = match values {
                    [value] if *slice == 0 => Typed { value: value.clone(), data_type: data_type.element() },
                    _ => Typed {
                        value: Value::Array(Arc::new(Array { dimensions, values: values.to_vec() })),
                        data_type: *data_type,
                    },
                };
                match into {
                    [only] => frame.assign(only, typed).await?,
                    several => frame.assign_row(several, typed).await?,
                }
            }
        }
        Ok(true)
    }
}

fn lost_rows() -> Error {
    Error::new(
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        "the query of the loop has failed at the end of its transaction",
    )
}

/// Whether the body of a loop may end it early, other than by an error.
fn may_leave(body: &[Step]) -> bool {
    let mut pending = Vec::from_iter(body);
    while let Some(step) = pending.pop() {
        match &step.action {
            Action::Leave { continues: true, label: None, .. } => {}
            Action::Leave { .. } | Action::Return(_) => return true,
            Action::Block(block) => pending.extend(block.handlers.iter().flat_map(|it| &it.body).chain(&block.body)),
            Action::Choose { branches, otherwise, .. } => {
                pending.extend(branches.iter().map(|(_, steps)| steps).chain(otherwise).flatten());
            }
            Action::Loop { body, .. } => pending.extend(body),
            _ => {}
        }
    }
    false
}

async fn bound(frame: &mut Frame<'_>, sql: &Sql, name: &str) -> Result<i64> {
    match frame.evaluate_as(sql, TypeKind::Int4).await? {
        Value::Int4(number) => Ok(number.into()),
        _ => Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, format!("{name} of FOR loop cannot be null"))),
    }
}

fn array_of(value: Value, data_type: DataType, slice: usize) -> Result<Arc<Array>> {
    match value {
        Value::Array(array) if slice <= array.dimensions.len() => Ok(array),
        Value::Array(array) => {
            let message = format!("slice dimension ({slice}) is out of the valid range 0..{}", array.dimensions.len());
            Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message))
        }
        Value::Null => Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "FOREACH expression must not be null")),
        _ => {
            let message = format!("FOREACH expression must yield an array, not type {data_type}");
            Err(Error::new(SqlState::DATATYPE_MISMATCH, message))
        }
    }
}
