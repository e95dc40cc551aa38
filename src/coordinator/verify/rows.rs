//! Decodes the rows of a page, and evaluates the stored SQL of their table for them.
//!
//! Stored SQL may call users' functions. It runs as the table's owner, in a read-only session of the table's database.

use super::{
    FindingKind, constraints,
    cursor::Part,
    finding::{Checked, Fault, show_key},
    indexes,
    source::{Page, Source},
};
use crate::{
    base::{batch::Batch, boxed::boxed, key, merge, types::DataType, value::Value},
    catalog::{Catalog, Index, Object, Table},
    coordinator::{
        ddl::{backfill::is_transient, duplicates::show_row},
        execution::{Execution, StatementState, plan::with_bind_context},
        routines::Routines,
        state::{
            access::identity::Principal,
            cancel::Timer,
            connection::{Connection, Startup},
            shared::Core,
        },
    },
    error::{Error, Result},
    sql::{
        BindContext,
        bind::index_zones::{calls_routines, recorded_settings},
        expr::{self, Context, Expr},
        modify::Layout,
    },
};
use std::{rc::Rc, sync::Arc, time::Duration};

/// Rows whose expressions are evaluated together. Few, because each value may be long.
pub(super) const ROWS_AT_ONCE: usize = 64;
/// How long the expressions of a page may take.
const PAGE_TIME_MAX: Duration = Duration::from_secs(15);
/// The settings of the database and of the table's owner that apply, since the results of stored SQL depend on them.
const STORED_SETTINGS: [&str; 4] = ["search_path", "timezone", "datestyle", "intervalstyle"];

/// A live row.
pub(super) struct Row<'p> {
    pub key: &'p [u8],
    pub stored: &'p [u8],
    /// By stored position.
    pub values: Vec<Value>,
}

impl<'p> Row<'p> {
    /// `None` for a tombstone of a multi-leader table.
    pub fn decode(checker: &Checker<'_>, key: &'p [u8], stored: &'p [u8]) -> Result<Option<Row<'p>>> {
        let table = &*checker.part.table;
        let Some(bytes) = (if table.is_multi() { merge::header(stored)?.row } else { Some(stored) }) else {
            return Ok(None);
        };
        let multi = checker.connection.core.shard.tablets().multi();
        let values = table.row_values(&multi.complete_or_null(checker.catalog, table, bytes)?)?;
        Ok(Some(Row { key, stored, values }))
    }

    pub fn show(&self, table: &Table) -> String {
        format!("row {}", show_row(table, self.key, &self.values))
    }

    pub fn report(&self, table: &Table, kind: FindingKind, message: String, checked: &mut Checked) {
        checked.add(self.key, kind, self.show(table), message);
    }
}

/// What the check of an index starts from.
#[derive(Clone, Copy)]
enum Side<'p> {
    Rows(&'p [Row<'p>]),
    Entries(&'p Page),
}

/// What the checks of one page work with.
pub(super) struct Checker<'a> {
    pub source: Source<'a>,
    pub catalog: &'a Arc<Catalog>,
    pub part: &'a Part,
    pub context: Arc<Context>,
    connection: Connection,
    state: StatementState,
}

impl<'a> Checker<'a> {
    /// Checks the rows or the index entries of a page.
    pub async fn check(
        core: &Rc<Core>,
        source: Source<'a>,
        part: &'a Part,
        page: &Page,
        checked: &mut Checked,
    ) -> Result<()> {
        if page.entries.is_empty() {
            return Ok(());
        }
        let (mut checker, mut timer) = (Checker::open(core, source, part)?, Timer::default());
        timer.start(core.shard.env(), &checker.connection.cancel, PAGE_TIME_MAX);
        let outcome = match part.table.index(part.index) {
            Some(index) => boxed(checker.check_index(index, Side::Entries(page), checked)).await,
            None => boxed(checker.check_rows(page, checked)).await,
        };
        checker.connection.roll_back().await;
        outcome
    }

    fn open(core: &Rc<Core>, source: Source<'a>, part: &'a Part) -> Result<Checker<'a>> {
        let catalog = &source.basis().catalog;
        // A hidden table is in no database, and has no stored SQL.
        let own = catalog.schema(part.table.schema).map(|schema| schema.database);
        let database = catalog.databases().find(|database| own.is_none_or(|own| own == database.id));
        let owner = catalog.owner(Object::Table(part.table.id));
        let stored = database.into_iter().flat_map(|database| catalog.roles().settings_of(owner, database.id));
        let stored = stored.filter(|it| STORED_SETTINGS.iter().any(|name| it.name.eq_ignore_ascii_case(name)));
        let mut parameters = Vec::from_iter(stored.map(|it| (it.name.clone(), it.value.clone())));
        parameters.push(("default_transaction_read_only".into(), "on".into()));
        let startup = Startup {
            user: "distdb".into(),
            database: database.map(|database| database.name.clone()).unwrap_or_default(),
            parameters,
            ..Startup::default()
        };
        let mut connection = Connection::open(core.clone(), &Principal::trusted(), startup)?;
        let mut state = StatementState::of_session(Rc::new(Routines::default()));
        connection.set_definer(Some(owner));
        let context = Execution { connection: &mut connection, state: &mut state }.context(Vec::new());
        Ok(Checker { source, catalog, part, context, connection, state })
    }

    async fn check_rows(&mut self, page: &Page, checked: &mut Checked) -> Result<()> {
        let (table, mut rows) = (&*self.part.table, Vec::with_capacity(page.entries.len()));
        let layout = Layout::new(table, &self.part.keyspace);
        for (key, stored) in &page.entries {
            match Row::decode(self, key, stored) {
                Ok(row) => rows.extend(row),
                Err(error) => {
                    let message = format!("it cannot be decoded: {}", error.message());
                    checked.add(key, FindingKind::BadRow, show_key(self.catalog, key), message);
                }
            }
            self.connection.core.shard.env().yield_if_needed().await;
        }
        for row in rows.iter().filter(|_| table.primary_key.is_some()) {
            let own = layout.row_key(&row.values, 0).unwrap_or_default();
            if own.get(key::PREFIX_BYTES..) != row.key.get(key::PREFIX_BYTES..) {
                let message = format!("it is stored under the key of {}", show_key(self.catalog, row.key));
                row.report(table, FindingKind::BadRow, message, checked);
            }
        }
        for row in rows.iter().filter(|_| table.has_computed_columns()) {
            let (shard, stored) = (&self.connection.core.shard, merge::header(row.stored)?.row.unwrap_or_default());
            if let Err(error) = shard.tablets().multi().complete(self.catalog, table, stored) {
                row.report(table, FindingKind::Check, error.message().to_owned(), checked);
            }
            shard.env().yield_if_needed().await;
        }
        constraints::check(self, &rows, checked).await?;
        for index in table.indexes.iter().filter(|index| index.is_complete()) {
            self.check_index(index, Side::Rows(&rows), checked).await?;
        }
        Ok(())
    }

    /// A routine may have computed the entries under the stored settings, as writers usually do, or under those of the build. The
    /// page is judged by the settings that fit it better.
    async fn check_index(&mut self, index: &Index, side: Side<'_>, checked: &mut Checked) -> Result<()> {
        let mut best = boxed(self.check_side(index, side, checked)).await?;
        if !best.faults.is_empty() && calls_routines(index) && index.zone_rules.is_some() {
            let settings = self.connection.settings.values();
            for (name, value) in recorded_settings(index) {
                self.connection.set(&name, Some(&value), false, true)?;
            }
            self.renew_context();
            let second = boxed(self.check_side(index, side, checked)).await?;
            self.connection.settings.restore(&settings);
            self.renew_context();
            best = std::cmp::min_by_key(best, second, |it| {
                (it.faults.iter().any(|fault| fault.kind == FindingKind::Unchecked), it.faults.len())
            });
        }
        best.faults.append(&mut checked.faults);
        *checked = best;
        Ok(())
    }

    fn renew_context(&mut self) {
        self.context = Execution { connection: &mut self.connection, state: &mut self.state }.context(Vec::new());
    }

    /// Gives only the new faults.
    async fn check_side(&mut self, index: &Index, side: Side<'_>, so_far: &Checked) -> Result<Checked> {
        let mut checked = Checked { keys: so_far.keys, next: so_far.next.clone(), ..Checked::default() };
        let outcome = match side {
            Side::Rows(rows) => indexes::check_rows(self, index, rows, &mut checked).await,
            Side::Entries(page) => indexes::check_entries(self, index, page, &mut checked).await,
        };
        unless_unchecked(outcome, &format!("index \"{}\"", index.name), &mut checked)?;
        Ok(checked)
    }

    /// Binds stored SQL with the catalog of the snapshot.
    pub async fn bind<T>(&self, work: impl FnOnce(&BindContext<'_>) -> Result<T>) -> Result<T> {
        let (connection, style) = (&self.connection, self.connection.style());
        connection.preemptible().run(|| with_bind_context(connection, self.catalog, &style, work)).await
    }

    /// The values of expressions for each row, or the error that its data causes. `inputs` are the stored positions and types of
    /// the columns that the expressions read.
    pub async fn evaluate(
        &mut self,
        expressions: &[Expr],
        inputs: &[(usize, DataType)],
        rows: &[Row<'_>],
    ) -> Result<Vec<Result<Vec<Value>>>> {
        if expressions.is_empty() {
            return Ok(rows.iter().map(|_| Ok(Vec::new())).collect());
        }
        let (mut results, mut pending) = (Vec::with_capacity(rows.len()), vec![rows]);
        while let Some(rows) = pending.pop() {
            let mut input = Batch::new(inputs.iter().map(|(_, data_type)| *data_type));
            rows.iter().for_each(|row| input.push_row(inputs.iter().map(|(at, _)| row.values[*at].clone())));
            let mut execution = Execution { connection: &mut self.connection, state: &mut self.state };
            let outcome = execution.evaluate(|| expr::project(expressions, &input, &self.context)).await;
            self.connection.notices.take();
            if outcome.is_err() {
                self.connection.roll_back().await;
            }
            match outcome {
                Ok(values) => results.extend((0..rows.len()).map(|row| Ok(values.row(row)))),
                Err(error) if !is_of_class(&error, &["22", "23", "P0"]) => return Err(error),
                Err(error) if rows.len() <= 1 => results.push(Err(error)),
                Err(_) => pending.extend(rows.chunks(rows.len().div_ceil(2)).rev()),
            }
        }
        Ok(results)
    }
}

fn is_of_class(error: &Error, classes: &[&str]) -> bool {
    classes.iter().any(|class| error.state().as_str().starts_with(class))
}

/// Stored SQL that cannot be bound or run, such as a function that writes, keeps only its own index or constraint from being
/// checked. Other errors are those of the page.
pub(super) fn unless_unchecked(outcome: Result<()>, what: &str, checked: &mut Checked) -> Result<()> {
    match outcome {
        Err(error) if !is_transient(&error) && !is_of_class(&error, &["08", "5", "72", "XX"]) => {
            let message = format!("{what} was not checked: {}", error.message());
            checked.faults.insert(Fault { at: Vec::new(), kind: FindingKind::Unchecked, key: None, message });
            Ok(())
        }
        outcome => outcome,
    }
}
