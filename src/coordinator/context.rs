//! What expressions may ask of the session: parameters, times, names, settings.

use super::session::Session;
use crate::{
    base::{
        batch::Column,
        text::Style,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::Result,
    sql::expr::{Context, SessionFacts, convert::to_text},
};
use std::sync::Arc;

/// From the Unix epoch to 2000-01-01, in microseconds.
const UNIX_TO_2000_MICROS: i64 = 946_684_800_000_000;

/// Between the seeds of two statements: odd, so that none comes twice.
const SEED_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

impl Session {
    /// The context of a statement with these parameters.
    pub(super) fn context(&mut self, parameters: Vec<Value>) -> Arc<Context> {
        let env = self.core.shard.env();
        let now = env.wall_micros();
        // Every statement has its own seed; what makes it unpredictable was drawn when the session began.
        self.seed = self.seed.wrapping_add(SEED_STEP);
        let memory = self.settings.memory();
        let transaction = self.transaction.as_ref();
        let definition = transaction.and_then(|transaction| transaction.definition.as_ref());
        let context = Arc::new(Context {
            seed: self.seed,
            parameters,
            transaction_micros: transaction.map_or(now, |transaction| transaction.started_micros),
            statement_micros: now,
            clock_micros: now,
            transaction_id: transaction.map_or(0, |transaction| transaction.id.0),
            work_memory_bytes: memory.work,
            temporary_bytes_max: memory.temporary,
            new_keyspaces: definition.map(|new| new.current.keyspaces_since(&new.base)).unwrap_or_default(),
            ..Context::of(self.facts())
        });
        self.context = Some(context.clone());
        context
    }

    /// Does what the statement asked for by `set_config` and `pg_sleep`.
    pub(super) async fn apply_effects(&mut self) -> Result<()> {
        let Some(context) = self.context.take() else { return Ok(()) };
        context.take_warnings().into_iter().for_each(|warning| self.warning(warning));
        for change in context.take_setting_changes() {
            // Settings end with a transaction, which a read of one row has not opened.
            self.open_transaction();
            self.settings.set(&change.name, Some(&change.value), change.local, true)?;
        }
        let time = context.take_sleep();
        if !time.is_zero() {
            let env = self.core.shard.env().clone();
            let sleep = async {
                env.sleep(time).await;
                Ok(())
            };
            self.cancel.race(sleep).await?;
        }
        Ok(())
    }

    /// The part of the context that changes only with settings; made anew when one did.
    fn facts(&mut self) -> Arc<SessionFacts> {
        let version = self.settings.version();
        let is_current = |facts: &SessionFacts| match self.transaction.as_ref().and_then(|open| open.catalog()) {
            Some(catalog) => Arc::ptr_eq(catalog, &facts.catalog),
            // Without taking a share of it: all cores count its shares in one place.
            None => self.core.shard.transactions().with_catalog(|catalog| std::ptr::eq(catalog, &*facts.catalog)),
        };
        if let Some((made_for, facts)) = &self.facts
            && *made_for == version
            && is_current(facts)
        {
            return facts.clone();
        }
        let catalog = self.catalog();
        let exists = |schema: &&String| catalog.resolve_schema(self.database, schema).is_some();
        let facts = Arc::new(SessionFacts {
            style: self.settings.style().clone(),
            user: self.user.clone(),
            database: self.database_name.clone(),
            search_path: self.settings.search_path().iter().filter(exists).cloned().collect(),
            settings: self.settings.all().into_iter().map(|(name, value)| (name.to_lowercase(), value)).collect(),
            initial_settings: self.settings.initial().clone(),
            process_id: self.process_id(),
            database_id: self.database,
            catalog: catalog.clone(),
        });
        self.facts = Some((version, facts.clone()));
        facts
    }
}

impl Session {
    /// The text of a column of numbers that stand for objects, such as regclass.
    pub fn names_of(&mut self, column: &Column, data_type: DataType) -> Column {
        let context = Context::of(self.facts());
        let mut names = Column::with_capacity(DataType::of(TypeKind::Text), column.len());
        for row in 0..column.len() {
            names.push(match column.value(row) {
                Value::Null => Value::Null,
                value => Value::text(to_text(&value, data_type, &context)),
            });
        }
        names
    }

    /// How values are read and written, by the session's settings, and what `now` means in them.
    pub fn style(&self) -> Style {
        let started = self.transaction.as_ref().map(|transaction| transaction.started_micros);
        let now = started.unwrap_or_else(|| self.core.shard.env().wall_micros());
        Style { now_micros: now - UNIX_TO_2000_MICROS, ..self.settings.style().clone() }
    }
}
