//! Transaction control, settings, SHOW, PREPARE and the other statements that are neither queries nor DDL.

use super::{
    kept::Kept,
    prepared::Prepared,
    run::Run,
    session::{Session, Started},
    settings::Modes,
    transaction::Savepoint,
};
use crate::{
    base::{
        batch::{Batch, Column},
        limits,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    cluster,
    error::{Error, Result},
    sql::{
        self,
        expr::cast::{CastContext, cast_context},
        parse::{Tree, UtilityTree},
        utility::{Isolation, TransactionModes, Utility},
    },
};
use std::rc::Rc;

impl Session {
    pub(super) async fn run_utility(
        &mut self,
        utility: &Utility,
        values: Vec<Value>,
        prepared: &Prepared,
    ) -> Result<Started> {
        let done = |tag: &str| Ok(Started::Command(tag.to_string()));
        match utility {
            Utility::Empty => return Ok(Started::Empty),
            Utility::Begin { modes, .. } => self.begin(*modes)?,
            Utility::Commit { chain } => return self.commit_block(*chain).await,
            Utility::Rollback { chain } => return self.roll_back_block(*chain).await,
            Utility::Savepoint(name) => self.savepoint(name)?,
            Utility::ReleaseSavepoint(name) => self.release_savepoint(name)?,
            Utility::RollbackTo(name) => self.roll_back_to(name).await?,
            Utility::SetTransaction(modes) => {
                self.warn_outside_block("SET TRANSACTION");
                self.set_modes("transaction", *modes)?;
            }
            Utility::SetSessionCharacteristics(modes) => self.set_modes("default_transaction", *modes)?,
            Utility::Set { name, value, local } => {
                if *local {
                    self.warn_outside_block("SET LOCAL");
                }
                self.set(name, value.as_deref(), *local)?;
            }
            Utility::Reset(None) => self.reset_all(),
            Utility::Reset(Some(name)) => self.set(name, None, false)?,
            Utility::Show(name) => return self.show(name.as_deref(), prepared),
            Utility::Copy(copy) => return self.start_copy(copy, values).await,
            Utility::Prepare { name, types, statement } => {
                let oids: Vec<u32> = types.iter().map(|data_type| data_type.oid()).collect();
                self.add_statement(name, statement, &oids).await?;
            }
            Utility::Execute { name, arguments } => {
                return self.execute_prepared(name, arguments, values, prepared).await;
            }
            Utility::Declare { name, scroll, statement } => self.declare_cursor(name, *scroll, statement).await?,
            Utility::Fetch { name, travel, moves: false } => return self.start_fetch(name, *travel, prepared).await,
            Utility::Fetch { name, travel, moves: true } => {
                let moved = self.move_cursor(name, *travel).await?;
                self.finish_command().await?;
                return done(&format!("MOVE {moved}"));
            }
            Utility::Close(None) => self.portals.clear(),
            Utility::Close(Some(name)) => self.close_cursor(name)?,
            Utility::Deallocate(None) => self.forget_statements(),
            Utility::Deallocate(Some(name)) => {
                self.find_statement(name)?;
                self.close_statement(name);
            }
            Utility::Discard => self.discard()?,
            Utility::Vacuum { .. } if self.transaction.as_ref().is_some_and(|open| open.explicit) => {
                let message = "VACUUM cannot run inside a transaction block";
                return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
            }
            Utility::Accepted(tag) if tag.starts_with("DROP") => self.check_writable(tag)?,
            // Old versions are collected by compaction.
            Utility::Vacuum { analyze: false, .. } | Utility::Accepted(_) => {}
            Utility::Vacuum { tables, analyze: true, verbose } | Utility::Analyze { tables, verbose } => {
                self.analyze(tables, *verbose).await?;
            }
        }
        self.finish_command().await?;
        done(tag_of(utility))
    }

    fn begin(&mut self, modes: TransactionModes) -> Result<()> {
        self.last_in_batch = false;
        if self.transaction.as_ref().is_some_and(|open| open.explicit) {
            let state = SqlState::ACTIVE_SQL_TRANSACTION;
            self.warning(Error::new(state, "there is already a transaction in progress"));
        }
        self.set_modes("transaction", modes)?;
        self.open_transaction().explicit = true;
        Ok(())
    }

    async fn commit_block(&mut self, chain: bool) -> Result<Started> {
        self.last_in_batch = false;
        let Some(transaction) = &self.transaction else { return self.no_transaction("COMMIT", chain) };
        if !transaction.explicit {
            let started = self.no_transaction("COMMIT", chain)?;
            self.commit().await?;
            return Ok(started);
        }
        let (failed, modes) = (transaction.failed, self.settings.modes());
        if failed {
            self.roll_back().await;
        } else {
            self.commit().await?;
        }
        self.chain(chain, modes);
        Ok(Started::Command(if failed { "ROLLBACK" } else { "COMMIT" }.into()))
    }

    async fn roll_back_block(&mut self, chain: bool) -> Result<Started> {
        self.last_in_batch = false;
        let modes = match &self.transaction {
            Some(transaction) if transaction.explicit => self.settings.modes(),
            _ => {
                let started = self.no_transaction("ROLLBACK", chain)?;
                self.roll_back().await;
                return Ok(started);
            }
        };
        self.roll_back().await;
        self.chain(chain, modes);
        Ok(Started::Command("ROLLBACK".into()))
    }

    /// AND CHAIN: the next transaction begins at once.
    fn chain(&mut self, chain: bool, modes: Modes) {
        if chain {
            self.open_transaction().explicit = true;
            self.settings.set_modes(modes);
        }
    }

    fn no_transaction(&mut self, tag: &str, chain: bool) -> Result<Started> {
        let state = SqlState::NO_ACTIVE_SQL_TRANSACTION;
        if chain {
            let message = format!("{tag} AND CHAIN can only be used in transaction blocks");
            return Err(Error::new(state, message));
        }
        self.warning(Error::new(state, "there is no transaction in progress"));
        Ok(Started::Command(tag.into()))
    }

    pub(super) fn in_block(&self, what: &str) -> Result<()> {
        match &self.transaction {
            Some(transaction) if transaction.explicit => Ok(()),
            _ => Err(Error::new(
                SqlState::NO_ACTIVE_SQL_TRANSACTION,
                format!("{what} can only be used in transaction blocks"),
            )),
        }
    }

    fn savepoint(&mut self, name: &str) -> Result<()> {
        self.in_block("SAVEPOINT")?;
        let portals = self.portals.mark();
        let transaction = self.open_transaction();
        if transaction.savepoints.len() >= limits::SAVEPOINTS_MAX {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many savepoints in a transaction")
                .with_hint("RELEASE those that are not needed any more."));
        }
        let savepoint = Savepoint {
            name: name.to_string(),
            statement: transaction.statement + 1,
            portals,
            definition: transaction.definition.clone(),
        };
        transaction.savepoints.push(savepoint);
        self.settings.savepoint();
        Ok(())
    }

    fn release_savepoint(&mut self, name: &str) -> Result<()> {
        self.in_block("RELEASE SAVEPOINT")?;
        let transaction = self.open_transaction();
        let position = transaction.savepoint(name).ok_or_else(|| no_savepoint(name))?;
        transaction.savepoints.truncate(position);
        self.settings.release(position);
        Ok(())
    }

    async fn roll_back_to(&mut self, name: &str) -> Result<()> {
        self.in_block("ROLLBACK TO SAVEPOINT")?;
        let core = self.core.clone();
        let transaction = self.open_transaction();
        let position = transaction.savepoint(name).ok_or_else(|| no_savepoint(name))?;
        transaction.savepoints.truncate(position + 1);
        let savepoint = &transaction.savepoints[position];
        let (statement, portals) = (savepoint.statement, savepoint.portals);
        self.portals.remove_since(portals);
        self.settings.roll_back_to(position + 1);
        let transaction = self.open_transaction();
        transaction.take_back(&core, statement..=transaction.statement, false).await?;
        // What was read under the locks that are given back may change from here on.
        transaction.reads.give_up();
        super::ddl::undo_definition_to_savepoint(&core, transaction).await;
        transaction.failed = false;
        Ok(())
    }

    fn is_in_block(&self) -> bool {
        self.in_script || self.transaction.as_ref().is_some_and(|open| open.explicit)
    }

    fn warn_outside_block(&mut self, what: &str) {
        if !self.is_in_block() {
            let message = format!("{what} can only be used in transaction blocks");
            self.warning(Error::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, message));
        }
    }

    /// Modes are settings whose names begin with `prefix`.
    fn set_modes(&mut self, prefix: &str, modes: TransactionModes) -> Result<()> {
        let TransactionModes { isolation, read_only, deferrable } = modes;
        let on_or_off = |on: bool| if on { "on" } else { "off" };
        let values = [
            ("isolation", isolation.map(Isolation::name)),
            ("read_only", read_only.map(on_or_off)),
            ("deferrable", deferrable.map(on_or_off)),
        ];
        for (name, value) in values.into_iter().filter(|(_, value)| value.is_some()) {
            self.set(&format!("{prefix}_{name}"), value, false)?;
        }
        Ok(())
    }

    fn set(&mut self, name: &str, value: Option<&str>, local: bool) -> Result<()> {
        // Also without BEGIN a change stands or falls with its transaction.
        let transaction = self.open_transaction();
        let has_queried = transaction.snapshot.is_some() || transaction.statement > 0;
        self.settings.set(name, value, local, has_queried)?;
        if matches!(name, "transaction_isolation" | "default_transaction_isolation")
            && matches!(value.and_then(Isolation::named), Some(Isolation::ReadCommitted | Isolation::ReadUncommitted))
        {
            let notice = Error::new(SqlState::SUCCESSFUL_COMPLETION, "the transaction runs as REPEATABLE READ");
            let detail = "READ COMMITTED is not supported yet; snapshot isolation is the weakest level there is.";
            self.notice(notice.with_detail(detail).with_hint("Retry transactions that fail with SQLSTATE 40001."));
        }
        Ok(())
    }

    fn reset_all(&mut self) {
        self.open_transaction();
        self.settings.reset_all();
    }

    fn discard(&mut self) -> Result<()> {
        if self.is_in_block() {
            let message = "DISCARD ALL cannot run inside a transaction block";
            return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message)
                .with_hint("End the transaction, and send it as a statement of its own."));
        }
        self.forget_statements();
        self.portals.clear();
        self.reset_all();
        // It commits at once, as in PostgreSQL: a pooler sends the next client's statement right behind it.
        self.last_in_batch = true;
        Ok(())
    }

    fn show(&mut self, name: Option<&str>, prepared: &Prepared) -> Result<Started> {
        let rows: Vec<Vec<String>> = match name {
            None => self.settings.all().into_iter().map(|(name, value)| vec![name, value, String::new()]).collect(),
            Some("jobs") => {
                let topology = self.core.shard.nodes().map(|nodes| nodes.topology()).unwrap_or_default();
                cluster::jobs(&topology).into_iter().map(|job| vec![job.job, job.state]).collect()
            }
            Some(name) => vec![vec![self.settings.show(name)?]],
        };
        self.text_rows(rows, prepared.fields().len(), "SHOW");
        Ok(Started::Rows(prepared.shared_fields()))
    }

    /// Makes text rows the result.
    pub(super) fn text_rows(&mut self, rows: Vec<Vec<String>>, columns: usize, tag: &str) {
        let mut batch = Batch { rows: rows.len(), columns: Vec::new() };
        for position in 0..columns {
            let mut column = Column::new(DataType::of(TypeKind::Text));
            for row in &rows {
                column.push(Value::Text(row.get(position).map_or("", String::as_str).into()));
            }
            batch.columns.push(column);
        }
        let tag = tag.to_string();
        self.run = Run::Rows { batches: Kept::of(batch), tag };
    }

    /// EXECUTE name (arguments).
    async fn execute_prepared(
        &mut self,
        name: &str,
        arguments: &[sql::expr::Expr],
        parameters: Vec<Value>,
        execute: &Prepared,
    ) -> Result<Started> {
        let prepared: Rc<Prepared> = self.find_statement(name)?;
        // It could come back to itself, and nest without end.
        if matches!(prepared.parsed().tree(), Tree::Utility(UtilityTree::Execute { .. })) {
            return Err(Error::unsupported("EXECUTE of a prepared EXECUTE"));
        }
        execute.check_fields(prepared.fields())?;
        let expected = prepared.parameters().len();
        if arguments.len() != expected {
            let message = format!("wrong number of parameters for prepared statement \"{name}\"");
            let detail = format!("Expected {expected} parameters but got {}.", arguments.len());
            return Err(Error::new(SqlState::SYNTAX_ERROR, message).with_detail(detail));
        }
        let context = self.context(parameters);
        let value = |(argument, &to): (&sql::expr::Expr, &DataType)| {
            let from = argument.data_type();
            let is_assignable = matches!(cast_context(from, to), Some(CastContext::Implicit | CastContext::Assignment));
            if !is_assignable {
                let message = format!("parameter of type {from} cannot be coerced to the expected type {to}");
                return Err(Error::new(SqlState::DATATYPE_MISMATCH, message).with_hint("Cast the argument."));
            }
            sql::expr::convert::convert(&sql::expr::constant(argument, &context)?, from, to, false, &context)
        };
        let values = self.preemptible(|| arguments.iter().zip(prepared.parameters()).map(value).collect()).await?;
        self.apply_effects().await?;
        Box::pin(self.start(prepared, values)).await
    }
}

fn no_savepoint(name: &str) -> Error {
    Error::new(SqlState::INVALID_SAVEPOINT_SPECIFICATION, format!("savepoint \"{name}\" does not exist"))
}

fn tag_of(utility: &Utility) -> &'static str {
    match utility {
        Utility::Savepoint(_) => "SAVEPOINT",
        Utility::ReleaseSavepoint(_) => "RELEASE",
        Utility::RollbackTo(_) => "ROLLBACK",
        Utility::SetTransaction(_) | Utility::SetSessionCharacteristics(_) | Utility::Set { .. } => "SET",
        Utility::Reset(_) => "RESET",
        Utility::Prepare { .. } => "PREPARE",
        Utility::Declare { .. } => "DECLARE CURSOR",
        Utility::Close(None) => "CLOSE CURSOR ALL",
        Utility::Close(Some(_)) => "CLOSE CURSOR",
        Utility::Deallocate(None) => "DEALLOCATE ALL",
        Utility::Deallocate(Some(_)) => "DEALLOCATE",
        Utility::Discard => "DISCARD ALL",
        Utility::Vacuum { .. } => "VACUUM",
        Utility::Analyze { .. } => "ANALYZE",
        Utility::Begin { tag, .. } | Utility::Accepted(tag) => tag,
        _ => "",
    }
}
