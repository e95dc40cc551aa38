//! COPY FROM STDIN and COPY TO STDOUT.
//!
//! FROM: chunks are cut into rows, fields are parsed into the columns' types, and the writes go to their shards while more
//! data comes, all under the statement's transaction. That is done in tasks of the class for bulk loads, so that statements
//! of others come first. TO: a query whose batches are written in the format asked for.

use super::{
    copy_errors::{SkippedRows, at_row, line_of, shortened},
    copy_lock::{ignores_snapshot, is_locking_copy},
    copy_rows::{ParsedRows, RowWriter},
    multi::Inserter,
    pipeline::bind,
};
use crate::{
    base::{
        batch::Batch,
        binary,
        boxed::boxed,
        sqlstate::SqlState,
        text::{self, Style},
        types::{DataType, TypeKind},
        value::Value,
        write::check_row_bytes,
    },
    catalog::{Catalog, Table, publication::is_published},
    coordinator::{
        execution::{
            Execution,
            host::locking::hold_locked_tables,
            query::{gather::Query, kept::Kept, subplans::statement_context},
            read::point_read,
            write::{end_load, fail_load, layout, loader_for, send_packs},
        },
        state::shared::Core,
    },
    env::TaskClass,
    error::{Error, Result},
    kv::{InFlight, Loader},
    sql::{
        self,
        bind::write_rules::{column_defaults, table_rules},
        copy::{Direct, Fields, Reader, Writer, checked_text},
        execute::memory::Held,
        expr::{Context, Expr, convert},
        modify::Layout,
        plan::{Gather, Node, Scan, Targets, expressions::needs_coordinator},
        utility::{Copy, CopyFormat, CopyOptions, CopySource},
    },
};
use std::{rc::Rc, sync::Arc};

/// Rows read between two chances for others.
const STEP_ROWS: usize = 32;

/// A COPY FROM that is under way.
pub struct CopyIn {
    table: Arc<Table>,
    catalog: Arc<Catalog>,
    /// Stored positions of the stream's fields, in order.
    columns: Vec<usize>,
    format: CopyFormat,
    reader: Reader,
    fields: Fields,
    row_bytes_max: usize,
    /// Memory of the unfinished row.
    held: Held,
    /// What columns that are not in the stream get: stored position and default.
    defaults: Vec<(usize, Expr)>,
    context: Arc<Context>,
    style: Style,
    /// Most rows go through it, if the table lets them.
    direct: Option<Direct>,
    loader: Loader,
    /// Takes the rows of a multi-leader table in place of `loader`.
    inserter: Option<Inserter>,
    /// Collects the rows for `writer`, which then takes the place of `defaults`, `direct` and `loader`.
    parsed: Option<ParsedRows>,
    /// It is taken out while rows are read, so that its load can be ended if that fails.
    writer: Option<Box<RowWriter>>,
    /// One value per stored position, reused from row to row.
    values: Vec<Value>,
    skipped: SkippedRows,
    rows: u64,
}

/// A COPY TO that is under way.
pub struct CopyOut {
    query: Query,
    /// All rows of a query that locks them.
    locked: Option<Kept>,
    writer: Writer,
    /// The order of the stream's columns in the batches; `None` as they are.
    order: Option<Vec<usize>>,
    names: Vec<String>,
    /// The stream's columns of types like regclass, whose numbers are written as names.
    objects: Vec<(usize, DataType)>,
    context: Arc<Context>,
    state: OutState,
    rows: u64,
}

#[derive(PartialEq, Eq)]
enum OutState {
    Header,
    Rows,
    Done,
}

/// Whole rows, laid end to end.
#[derive(Clone, Debug, Default)]
pub struct CopyRows {
    pub bytes: Vec<u8>,
    /// End of each row in `bytes`.
    pub ends: Vec<usize>,
}

impl CopyRows {
    /// Each row with its line end.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let starts = std::iter::once(0).chain(self.ends.iter().copied());
        starts.zip(&self.ends).map(|(start, &end)| &self.bytes[start..end])
    }
}

/// A COPY statement that has begun.
pub enum CopyStream {
    In(Box<CopyIn>),
    Out(Box<CopyOut>),
}

impl CopyOut {
    /// Number of columns in the stream.
    pub fn columns(&self) -> usize {
        self.names.len()
    }

    /// The command tag.
    pub fn tag(&self) -> String {
        format!("COPY {}", self.rows)
    }
}

pub async fn start_copy(execution: &mut Execution<'_>, copy: &Copy, values: Vec<Value>) -> Result<CopyStream> {
    let context = match &copy.source {
        CopySource::Query(statement) => statement_context(execution, statement, values).await?,
        CopySource::Table { .. } => execution.context(values),
    };
    match (&copy.source, copy.from) {
        (CopySource::Table { table, columns }, true) => {
            boxed(start_copy_in(execution, table, columns, copy, context)).await
        }
        (CopySource::Table { table, columns }, false) => {
            let (node, order) = table_scan(table, columns);
            let columns = columns.iter().map(|&position| &table.columns[position]);
            let columns: Vec<(String, DataType)> =
                columns.map(|column| (column.name.clone(), column.data_type)).collect();
            start_copy_out(execution, &node, Some(order), columns, &copy.options, context).await
        }
        (CopySource::Query(statement), _) => {
            let columns = statement.fields.iter().map(|field| (field.name.clone(), field.data_type)).collect();
            match &statement.body {
                sql::statement::Body::Query(node) => {
                    let mut stream = start_copy_out(execution, node, None, columns, &copy.options, context).await?;
                    if is_locking_copy(copy)
                        && let CopyStream::Out(out) = &mut stream
                    {
                        let mut rows = Kept::spilling(execution.connection);
                        while let Some(batch) = execution.next_batch(&mut out.query).await? {
                            rows.push(batch).await?;
                        }
                        out.locked = Some(rows);
                        boxed(hold_locked_tables(execution, &statement.locked_tables)).await?;
                    }
                    Ok(stream)
                }
                sql::statement::Body::PointRead(read) => {
                    let batch = point_read(execution, statement, &context).await?;
                    let types = read.types.clone();
                    let rows = (0..batch.rows).map(|row| literals(&batch, row, &types)).collect();
                    let node = Node::Values { rows, types };
                    start_copy_out(execution, &node, None, columns, &copy.options, context).await
                }
                _ => Err(Error::unsupported("COPY of a statement that is not a query")),
            }
        }
    }
}

async fn start_copy_in(
    execution: &mut Execution<'_>,
    table: &Arc<Table>,
    columns: &[usize],
    Copy { options, filter, .. }: &Copy,
    context: Arc<Context>,
) -> Result<CopyStream> {
    execution.connection.check_writable("COPY FROM")?;
    execution.connection.begin_statement();
    let absent = table.live_columns().map(|(position, _)| position).filter(|position| !columns.contains(position));
    let absent: Vec<usize> = absent.collect();
    let (rules, program) =
        bind(execution, |bind| Ok((table_rules(table, bind)?, column_defaults(table, &absent, bind)?))).await?;
    let asked = columns.iter().filter(|_| options.default.is_some());
    let asked =
        bind(execution, |bind| asked.map(|&at| Ok((at, column_defaults(table, &[at], bind)?))).collect()).await?;
    let needs_writer = table.needs_pipeline()
        || is_published(&execution.connection.catalog(), table)
        || options.default.is_some()
        || rules.domains.is_some()
        || filter.is_some()
        || program.expressions.iter().any(needs_coordinator);
    let (mut defaults, mut writer) = (Vec::new(), None);
    if needs_writer {
        let begun =
            RowWriter::begin(execution, Arc::new(rules), (absent, program), (filter.clone(), asked), context.clone());
        writer = Some(Box::new(begun.await?));
    } else {
        let is_null = |default: &Expr| matches!(default, Expr::Literal { value: Value::Null, .. });
        defaults.extend(absent.into_iter().zip(program.expressions).filter(|(_, default)| !is_null(default)));
    }
    let catalog = execution.connection.catalog();
    let keyspace = catalog.keyspace(table.keyspace);
    let keyspace = keyspace.ok_or_else(|| Error::internal("a table without a keyspace"))?;
    let style = context.style();
    let is_whole = defaults.is_empty() && !table.is_multi() && !needs_writer;
    let direct = is_whole.then(|| Direct::new(table, keyspace, columns, options, style.clone())).flatten();
    let direct = direct.and_then(|direct| direct.with_index_keyspaces(&catalog));
    let mut loader = loader_for(execution.connection, table);
    loader.ignores_snapshot = ignores_snapshot(execution.connection);
    Ok(CopyStream::In(Box::new(CopyIn {
        direct,
        parsed: needs_writer.then(ParsedRows::default),
        writer,
        loader,
        inserter: table.is_multi().then(|| Inserter::new(execution, table, &context)),
        catalog: catalog.clone(),
        columns: columns.to_vec(),
        format: options.format,
        reader: Reader::new(options.clone()).with_row_bytes_max(execution.connection.core.shard.row_bytes_max()),
        row_bytes_max: execution.connection.core.shard.row_bytes_max(),
        held: execution.connection.core.shard.scratch().budget().hold_result(0),
        fields: Fields::default(),
        defaults,
        context,
        style,
        values: vec![Value::Null; table.columns.len()],
        skipped: SkippedRows::new(options.skips),
        rows: 0,
        table: table.clone(),
    })))
}

/// Loads the rows that a chunk completes. After an error the load is over.
pub async fn feed_copy(execution: &mut Execution<'_>, mut copy: Box<CopyIn>, bytes: &[u8]) -> Result<Box<CopyIn>> {
    let (load, mut writer) = ((copy.loader.flight(), copy.table.clone()), copy.writer.take());
    copy.held.change(copy.reader.pending_bytes() + bytes.len());
    let room = execution.connection.core.shard.scratch().budget().check_results(copy.held.bytes());
    let taken = match room.and_then(|()| copy.reader.feed(bytes)) {
        Ok(()) => copy_rows(execution, copy, writer.as_deref_mut(), false).await,
        Err(error) => Err(error),
    };
    match taken {
        Ok(mut copy) => {
            copy.writer = writer;
            Ok(copy)
        }
        Err(error) => Err(fail_copy(execution, load, writer.as_deref(), error).await),
    }
}

/// Loads what is left at the end of the stream; returns the number of rows.
pub async fn finish_copy(execution: &mut Execution<'_>, mut copy: Box<CopyIn>) -> Result<u64> {
    let (load, mut writer) = ((copy.loader.flight(), copy.table.clone()), copy.writer.take());
    let taken = match copy_rows(execution, copy, writer.as_deref_mut(), true).await {
        Ok(mut copy) => {
            let ended = match (copy.inserter.take(), &mut writer) {
                (Some(inserter), _) => boxed(inserter.finish(execution)).await,
                (None, Some(writer)) => boxed(writer.finish(execution)).await,
                (None, None) => end_load(execution, &mut copy.loader).await,
            };
            copy.skipped.take_notices().into_iter().for_each(|notice| execution.connection.notice(notice));
            ended.map(|()| copy.rows)
        }
        Err(error) => Err(error),
    };
    match taken {
        Ok(rows) => Ok(rows),
        Err(error) => Err(fail_copy(execution, load, writer.as_deref(), error).await),
    }
}

/// Ends the load without keeping its rows; returns the error to answer with.
pub async fn abort_copy(execution: &mut Execution<'_>, copy: &CopyIn, error: Error) -> Error {
    let load = (copy.loader.flight(), copy.table.clone());
    fail_copy(execution, load, copy.writer.as_deref(), copy.after_failure(error)).await
}

async fn fail_copy(
    execution: &mut Execution<'_>,
    (flight, table): (Rc<InFlight>, Arc<Table>),
    writer: Option<&RowWriter>,
    error: Error,
) -> Error {
    let error = match writer {
        Some(writer) => writer.fail(execution, error).await,
        None => fail_load(execution, &flight, error).await,
    };
    at_row(&table, super::with_schema(execution, &table, error))
}

/// Reads the rows that are there and sends them.
async fn copy_rows(
    execution: &mut Execution<'_>,
    mut copy: Box<CopyIn>,
    mut writer: Option<&mut RowWriter>,
    last: bool,
) -> Result<Box<CopyIn>> {
    loop {
        let env = execution.connection.core.shard.env().clone();
        let reading = copy.read_rows(execution.connection.core.clone(), last);
        let task = env.spawn(TaskClass::Load, reading);
        let read = execution.connection.cancel.race(async { Ok(task.await) }).await?;
        let (read, has_more) = read.ok_or_else(|| Error::internal("COPY failed inside the server"))?;
        copy = read;
        let has_more = has_more.map_err(|error| copy.after_failure(error))?;
        let sent = match (&mut writer, &mut copy.inserter) {
            (Some(writer), inserter) if has_more || last => {
                let rows = copy.parsed.replace(ParsedRows::default()).unwrap_or_default();
                boxed(writer.write(execution, rows, inserter.as_mut())).await.map(|rows| copy.rows += rows)
            }
            _ if !has_more => Ok(()),
            (_, Some(inserter)) => boxed(inserter.decide(execution, None)).await,
            (_, None) => send_packs(execution, &mut copy.loader).await,
        };
        sent.map_err(|error| copy.after_failure(error))?;
        if !has_more {
            return Ok(copy);
        }
    }
}

async fn start_copy_out(
    execution: &mut Execution<'_>,
    node: &Node,
    order: Option<Vec<usize>>,
    columns: Vec<(String, DataType)>,
    options: &CopyOptions,
    context: Arc<Context>,
) -> Result<CopyStream> {
    let (names, mut types): (Vec<String>, Vec<DataType>) = columns.into_iter().unzip();
    let mut objects = Vec::new();
    for (place, data_type) in types.iter_mut().enumerate().filter(|_| options.format != CopyFormat::Binary) {
        // They would be written as oids, which name other objects wherever the data is loaded.
        if context.session.catalog.has_object_names_in_rows(*data_type) {
            let what = format!("COPY of the composite column \"{}\", which has a type such as regclass,", names[place]);
            return Err(Error::unsupported(what).with_hint("Store the names as text, or copy its fields as columns."));
        }
        if data_type.kind.is_object_name() {
            objects.push((place, std::mem::replace(data_type, DataType::of(TypeKind::Text))));
        }
    }
    let writer = Writer::new(options.clone(), types, context.style());
    let query = execution.connection.preemptible().run(|| execution.query(node, context.clone())).await?;
    Ok(CopyStream::Out(Box::new(CopyOut {
        query,
        locked: None,
        writer,
        order,
        names,
        objects,
        context,
        state: OutState::Header,
        rows: 0,
    })))
}

pub async fn next_of_copy(execution: &mut Execution<'_>, copy: &mut CopyOut) -> Result<Option<CopyRows>> {
    let mut out = CopyRows::default();
    if copy.state == OutState::Header {
        copy.state = OutState::Rows;
        copy.writer.header(&copy.names, &mut out.bytes, &mut out.ends);
    }
    if copy.state == OutState::Done {
        return Ok(None);
    }
    let next = match &mut copy.locked {
        Some(rows) => rows.pop().await?,
        None => execution.next_batch(&mut copy.query).await?,
    };
    match next {
        Some(batch) => {
            copy.query.check_room(execution.connection.core.shard.scratch().budget())?;
            copy.rows += batch.rows as u64;
            let mut batch = match &copy.order {
                None => batch,
                Some(order) => Batch {
                    rows: batch.rows,
                    columns: order.iter().map(|&column| batch.columns[column].clone()).collect(),
                },
            };
            for &(place, data_type) in &copy.objects {
                batch.columns[place] = convert::to_texts(&batch.columns[place], data_type, &copy.context);
            }
            copy.writer.write(&batch, &mut out.bytes, &mut out.ends)?;
        }
        None => {
            copy.state = OutState::Done;
            copy.writer.trailer(&mut out.bytes, &mut out.ends);
        }
    }
    Ok(Some(out))
}

impl CopyIn {
    /// Number of columns in the stream.
    pub fn columns(&self) -> usize {
        self.columns.len()
    }

    /// Whether the rows that were read must be handed on before more are.
    fn is_full(&self) -> bool {
        match (&self.parsed, &self.inserter) {
            (Some(parsed), _) => parsed.is_full(),
            (None, Some(inserter)) => inserter.is_full(),
            (None, None) => self.loader.is_full(),
        }
    }

    fn after_failure(&self, error: Error) -> Error {
        self.inserter.iter().fold(error, |error, inserter| inserter.after_failure(error))
    }

    /// Reads rows until a pack is full, or none is left: then it gives false.
    async fn read_rows(mut self: Box<Self>, core: Rc<Core>, last: bool) -> (Box<Self>, Result<bool>) {
        let (table, catalog) = (self.table.clone(), self.catalog.clone());
        let layout = match layout(&catalog, &table) {
            Ok(layout) => layout,
            Err(error) => return (self, Err(error)),
        };
        let row_id = || core.row_id(&table);
        loop {
            let goes_on = self.read_plain_rows(row_id);
            if self.loader.is_full() {
                return (self, Ok(true));
            }
            core.shard.env().yield_if_needed().await;
            if goes_on {
                continue;
            }
            let read = core.shard.env().run_preemptible(|| self.read_row(&layout, row_id(), last)).await;
            match read {
                Ok(true) if !self.is_full() => {}
                outcome => return (self, outcome),
            }
        }
    }

    /// Reads some rows, as long as no pack is full; false if the next one is not plain, or not there.
    fn read_plain_rows(&mut self, row_id: impl Fn() -> i64) -> bool {
        let Some(direct) = &mut self.direct else { return false };
        for _ in 0..STEP_ROWS {
            if self.loader.is_full() {
                break;
            }
            let Some(line) = self.reader.plain_line() else { return false };
            let length = line.len();
            let is_read = length <= self.row_bytes_max && direct.read(line, row_id()).is_some();
            if !is_read || direct.writes().any(|made| made.value.len() > self.row_bytes_max) {
                self.reader.put_line_back(length);
                return false;
            }
            self.rows += 1;
            let row = self.reader.line();
            for made in direct.writes() {
                self.loader.push(made.tablet, |pack| pack.push(made.key, Some(made.value), made.insert, row));
            }
        }
        true
    }

    /// Reads a row and routes its writes; false if there is none.
    fn read_row(&mut self, layout: &Layout<'_>, row_id: i64, last: bool) -> Result<bool> {
        let found = match last {
            false => self.reader.next_row(&mut self.fields),
            true => self.reader.finish(&mut self.fields),
        };
        if !found.map_err(|error| self.located(error, None))? {
            return Ok(false);
        }
        if let Err(error) = self.parse() {
            self.values.fill(Value::Null);
            return self.skipped.skip(error).map(|()| true);
        }
        if let Some(parsed) = &mut self.parsed {
            parsed.ask_for_defaults(self.fields.defaults.iter().filter_map(|field| self.columns.get(*field).copied()));
        }
        self.fields.release();
        if let Some(parsed) = &mut self.parsed {
            let values = std::mem::replace(&mut self.values, vec![Value::Null; self.table.columns.len()]);
            parsed.push(values, self.reader.line());
            return Ok(true);
        }
        for (position, default) in &self.defaults {
            self.values[*position] = sql::expr::constant(default, &self.context)?;
        }
        if let Some(inserter) = &mut self.inserter {
            let values = std::mem::replace(&mut self.values, vec![Value::Null; self.table.columns.len()]);
            inserter.push(values, Some(self.reader.line()));
            self.rows += 1;
            return Ok(true);
        }
        let writes = layout.insert(&self.values, row_id).map_err(|error| self.located(error, None))?;
        self.values.fill(Value::Null);
        for write in writes {
            self.loader.push_write(&write, self.reader.line())?;
        }
        self.rows += 1;
        Ok(true)
    }

    /// The fields as values of their columns' types.
    fn parse(&mut self) -> Result<()> {
        // An empty line is one field, and also the row of a table without columns.
        if self.fields.len() > self.columns.len() && self.reader.row().is_none_or(|line| !line.is_empty()) {
            let error = Error::new(SqlState::BAD_COPY_FILE_FORMAT, "extra data after last expected column");
            return Err(self.located(error, None));
        }
        if self.fields.len() < self.columns.len() {
            let name = &self.table.columns[self.columns[self.fields.len()]].name;
            let message = format!("missing data for column \"{name}\"");
            return Err(self.located(Error::new(SqlState::BAD_COPY_FILE_FORMAT, message), None));
        }
        check_row_bytes(self.string_bytes(), self.row_bytes_max).map_err(|error| self.located(error, None))?;
        for (number, &position) in self.columns.iter().enumerate() {
            let data_type = self.table.columns[position].data_type;
            let value = match self.fields.get(number) {
                None => Ok(Value::Null),
                Some(bytes) if self.format == CopyFormat::Binary => binary::decode_with(bytes, data_type, &self.style),
                Some(bytes) if data_type.kind.is_object_name() => checked_text(bytes).and_then(|name| {
                    convert::convert(&Value::text(name), DataType::of(TypeKind::Text), data_type, true, &self.context)
                }),
                Some(bytes) => checked_text(bytes).and_then(|field| text::parse_with(field, data_type, &self.style)),
            };
            self.values[position] = value.map_err(|error| self.located(error, Some(number)))?;
        }
        Ok(())
    }

    /// Bytes of the fields that are stored as they come: a row that is too long for them alone is refused before it is copied.
    fn string_bytes(&self) -> usize {
        let is_string = |position: usize| self.table.columns[position].data_type == DataType::of(TypeKind::Text);
        let strings = self.columns.iter().enumerate().filter(|(_, position)| is_string(**position));
        strings.filter_map(|(number, _)| self.fields.get(number)).map(<[u8]>::len).sum()
    }

    /// Adds the line to an error, and the field or the row.
    fn located(&self, error: Error, field: Option<usize>) -> Error {
        let mut context = line_of(&self.table, self.reader.line());
        match field {
            Some(number) => {
                let name = &self.table.columns[self.columns[number]].name;
                context.push_str(&format!(", column {name}"));
                if self.format != CopyFormat::Binary {
                    let value = self.fields.get(number).map(shortened);
                    context.push_str(&value.map_or(": null input".into(), |value| format!(": \"{value}\"")));
                }
            }
            None => {
                if let Some(row) = self.reader.row() {
                    context.push_str(&format!(": \"{}\"", shortened(row)));
                }
            }
        }
        error.with_context(context)
    }
}

/// A plan that reads columns of a table, and where in its batches each of them is.
fn table_scan(table: &Arc<Table>, columns: &[usize]) -> (Node, Vec<usize>) {
    let mut stored = columns.to_vec();
    stored.sort_unstable();
    stored.dedup();
    let order = columns.iter().map(|column| stored.partition_point(|before| before < column)).collect();
    let types = stored.iter().map(|&position| table.columns[position].data_type).collect();
    let scan = Scan::whole(table.clone(), stored, false);
    let input = Arc::new(Node::Scan(scan));
    (Node::Gather(Gather::new(input, Targets::All, types)), order)
}

fn literals(batch: &Batch, row: usize, types: &[DataType]) -> Vec<Expr> {
    let values = batch.row(row).into_iter().zip(types);
    values.map(|(value, &data_type)| Expr::Literal { value, data_type }).collect()
}
