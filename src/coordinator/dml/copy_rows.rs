//! The rows of a COPY FROM that need more than parsing: the write pipeline, a WHERE, or defaults that call the coordinator.
//!
//! The task that reads the stream only collects them. The statement's own task then handles a few hundred at a time.

use super::{
    copy_lock::ignores_snapshot,
    multi::Inserter,
    pipeline::{
        Pipeline, bind, finish,
        program::{evaluate, input_of, is_true},
        rows::{Row, Stage},
        triggers::begin_change,
    },
};
use crate::{
    base::{boxed::boxed, value::Value},
    catalog::trigger::TriggerEvent,
    coordinator::execution::Execution,
    error::{Error, Result},
    sql::{
        bind::{draws::SequenceUses, write_rules::may_run_statements},
        expr::{Context, context::Draws},
        plan::{
            expressions::RoutineCalls,
            write::{RowProgram, TableRules},
        },
    },
};
use std::{collections::BTreeMap, sync::Arc};

const ROWS_AT_ONCE: usize = 512;
const BYTES_AT_ONCE: usize = 1 << 20;

/// Parsed rows, by stored position.
#[derive(Default)]
pub struct ParsedRows {
    rows: Vec<Row>,
    /// The values that ask for their default: the place of the row, and the stored position.
    defaulted: Vec<(usize, usize)>,
    bytes: usize,
}

impl ParsedRows {
    pub fn push(&mut self, values: Vec<Value>, line: u64) {
        self.bytes += values.iter().map(|value| size_of::<Value>() + value.heap_bytes()).sum::<usize>();
        self.rows.push(Row { new: values, line, ..Row::default() });
    }

    /// The next row asks for the defaults at these positions.
    pub fn ask_for_defaults(&mut self, positions: impl Iterator<Item = usize>) {
        let place = self.rows.len();
        self.defaulted.extend(positions.map(|position| (place, position)));
    }

    pub fn is_full(&self) -> bool {
        self.rows.len() >= ROWS_AT_ONCE || self.bytes >= BYTES_AT_ONCE
    }
}

/// Completes and writes parsed rows.
pub struct RowWriter {
    context: Arc<Context>,
    /// The stored positions that the stream lacks, and their defaults.
    defaults: (Vec<usize>, RowProgram),
    filter: Option<RowProgram>,
    /// With the option DEFAULT, the default of each column of the stream, by stored position.
    asked_defaults: BTreeMap<usize, RowProgram>,
    /// A volatile routine sees the earlier rows, and `currval` the value that its own row has drawn.
    takes_single_rows: bool,
    /// `None` for a multi-leader table.
    pipeline: Option<(Pipeline, Stage)>,
}

impl RowWriter {
    /// Fires the BEFORE STATEMENT triggers.
    pub async fn begin(
        execution: &mut Execution<'_>,
        rules: Arc<TableRules>,
        defaults: (Vec<usize>, RowProgram),
        (filter, asked_defaults): (Option<RowProgram>, BTreeMap<usize, RowProgram>),
        context: Arc<Context>,
    ) -> Result<RowWriter> {
        let expressions =
            || filter.iter().chain([&defaults.1]).chain(asked_defaults.values()).flat_map(|it| &it.expressions);
        let mut uses = SequenceUses::default();
        uses.add(expressions());
        uses.add_rules(&rules, &[TriggerEvent::Insert]);
        let takes_single_rows = bind(execution, |bind| Ok(uses.draws(bind))).await? == Draws::Singly
            || RoutineCalls::of(expressions()) == RoutineCalls::Volatile;
        if rules.table.is_multi() {
            return Ok(RowWriter { context, defaults, filter, asked_defaults, takes_single_rows, pipeline: None });
        }
        let mut pipeline = Pipeline::new(execution, context.clone());
        pipeline.output.ignores_snapshot = ignores_snapshot(execution.connection);
        begin_change(execution, &mut pipeline, &rules, TriggerEvent::Insert, &[]).await?;
        let may_load = !expressions().any(may_run_statements);
        pipeline.calls = RoutineCalls::of(expressions());
        let stage = Stage::new(execution, &pipeline, &rules, TriggerEvent::Insert, &[]).loading(may_load);
        pipeline.calls = RoutineCalls::None;
        Ok(RowWriter {
            context,
            defaults,
            filter,
            asked_defaults,
            takes_single_rows,
            pipeline: Some((pipeline, stage)),
        })
    }

    /// Returns how many of the rows were inserted.
    pub async fn write(
        &mut self,
        execution: &mut Execution<'_>,
        ParsedRows { rows, defaulted, .. }: ParsedRows,
        mut inserter: Option<&mut Inserter>,
    ) -> Result<u64> {
        if !self.takes_single_rows {
            return self.write_together(execution, (rows, &defaulted[..]), inserter).await;
        }
        let mut count = 0;
        for (place, row) in rows.into_iter().enumerate() {
            let own = Vec::from_iter(defaulted.iter().filter(|it| it.0 == place).map(|it| (0, it.1)));
            count += boxed(self.write_together(execution, (vec![row], &own[..]), inserter.as_deref_mut())).await?;
        }
        Ok(count)
    }

    async fn write_together(
        &mut self,
        execution: &mut Execution<'_>,
        (mut rows, defaulted): (Vec<Row>, &[(usize, usize)]),
        inserter: Option<&mut Inserter>,
    ) -> Result<u64> {
        for (position, default) in &self.asked_defaults {
            let places = Vec::from_iter(defaulted.iter().filter(|it| it.1 == *position).map(|it| it.0));
            if places.is_empty() {
                continue;
            }
            let values =
                boxed(evaluate(execution, default, input_of(default, &places, |_, _| Value::Null), &self.context))
                    .await?;
            places
                .iter()
                .enumerate()
                .for_each(|(number, place)| rows[*place].new[*position] = values.columns[0].value(number));
        }
        if rows.is_empty() {
            return Ok(0);
        }
        let (positions, defaults) = &self.defaults;
        let values =
            evaluate(execution, defaults, input_of(defaults, &rows, |_, _| Value::Null), &self.context).await?;
        for (position, column) in positions.iter().zip(&values.columns) {
            rows.iter_mut().enumerate().for_each(|(number, row)| row.new[*position] = column.value(number));
        }
        if let Some(filter) = &self.filter {
            let input = input_of(filter, &rows, |row, position| row.new[position].clone());
            let (results, mut numbers) = (evaluate(execution, filter, input, &self.context).await?, 0..);
            rows.retain(|_| numbers.next().is_some_and(|number| is_true(&results, 0, number)));
        }
        if let Some((pipeline, stage)) = &mut self.pipeline {
            return Ok(stage.apply(execution, pipeline, rows, None).await?.len() as u64);
        }
        let inserter = inserter.ok_or_else(|| Error::internal("COPY has nothing to write its rows with"))?;
        let count = rows.len() as u64;
        for row in rows {
            inserter.push(row.new, Some(row.line));
            if inserter.is_full() {
                inserter.decide(execution, None).await?;
            }
        }
        Ok(count)
    }

    /// After the last rows: checks constraints and fires AFTER triggers.
    pub async fn finish(&mut self, execution: &mut Execution<'_>) -> Result<()> {
        match &mut self.pipeline {
            Some((pipeline, _)) => finish(execution, pipeline, false).await,
            None => Ok(()),
        }
    }

    /// Ends the load after an error; returns the error to answer with.
    pub async fn fail(&self, execution: &mut Execution<'_>, error: Error) -> Error {
        match &self.pipeline {
            Some((pipeline, _)) => pipeline.output.fail(execution, error).await,
            None => error,
        }
    }
}
