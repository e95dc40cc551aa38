//! Runs scripts on one connection.

use super::{
    Call, Protocol, Scripts,
    parse::{Action, Script},
    statement::{Capture, Statement},
    value::Variables,
    wire::{Connection, Reply},
};
use crate::{
    operation::{Answer, Failure, Operation},
    target::postgres::Postgres,
};
use rand::{SeedableRng, rngs::SmallRng};
use std::{
    collections::BTreeSet,
    sync::{Arc, PoisonError},
    time::Duration,
};

pub struct Session {
    connection: Connection,
    scripts: Arc<Scripts>,
    variables: Variables,
    /// The last call and the variables before it, from which a retry starts.
    last: Option<(Call, Variables)>,
    /// By script and command.
    prepared: BTreeSet<(u16, usize)>,
}

/// The state of one call.
struct Execution<'a> {
    number: u16,
    script: &'a Script,
    /// The command that runs, or that has failed.
    position: usize,
    /// The statements since the last Sync, and those before each queued Sync, with their positions.
    unsynced: Vec<(usize, &'a Statement)>,
    synced: Vec<Vec<(usize, &'a Statement)>>,
    rows: u64,
    /// A retry would repeat a committed write.
    has_committed: bool,
}

impl Session {
    pub async fn connect(postgres: &Postgres, scripts: Arc<Scripts>) -> Result<Session, Failure> {
        let connection = Connection::open(postgres).await?;
        Ok(Session { connection, scripts, variables: Variables::default(), last: None, prepared: BTreeSet::new() })
    }

    /// Runs a script to its end or its first error, and leaves no transaction open.
    pub async fn execute(&mut self, operation: &Operation) -> Result<Answer, Failure> {
        let Operation::Script(call) = operation else { return Err(fault("the operation is not a script")) };
        // A script that sends nothing would otherwise never let the other clients run.
        tokio::task::consume_budget().await;
        let scripts = self.scripts.clone();
        match self.last.take() {
            Some((last, before)) if last == *call => self.variables = before,
            Some(_) => {}
            None => {
                let parked = scripts.parked.lock().unwrap_or_else(PoisonError::into_inner).remove(&call.client);
                self.variables = parked.unwrap_or_else(|| scripts.initial_variables(call.client));
            }
        }
        self.last = Some((call.clone(), self.variables.clone()));
        let script = &scripts.scripts[usize::from(call.script)];
        let mut execution = Execution {
            number: call.script,
            script,
            position: 0,
            unsynced: Vec::new(),
            synced: Vec::new(),
            rows: 0,
            has_committed: false,
        };
        let Err(mut failure) = self.run(&mut execution, &mut SmallRng::seed_from_u64(call.seed)).await else {
            return Ok(Answer::Written(execution.rows));
        };
        failure.message = format!("{}:{}: {}", script.path, script.commands[execution.position].line, failure.message);
        if execution.has_committed {
            failure.retry = false;
            failure.message.push_str(" (earlier statements were committed)");
        }
        self.connection.discard();
        if self.connection.in_transaction && !failure.reconnect {
            self.connection.query("ROLLBACK");
            failure.reconnect = self.connection.exchange(false).await.is_err() || self.connection.in_transaction;
        }
        Err(failure)
    }

    async fn run(&mut self, execution: &mut Execution<'_>, rng: &mut SmallRng) -> Result<(), Failure> {
        let (mut next, mut in_pipeline) = (0, false);
        while let Some(command) = execution.script.commands.get(next) {
            execution.position = next;
            next += 1;
            match &command.action {
                Action::Set(slot, expression) => {
                    let value = expression.evaluate(&self.variables, rng).map_err(fault)?;
                    self.variables.set(*slot, value);
                }
                Action::Sleep(amount, unit) => {
                    let amount = amount.evaluate(&self.variables, rng).and_then(|it| it.double()).map_err(fault)?;
                    if amount > 0.0 {
                        tokio::time::sleep(Duration::try_from_secs_f64(amount * unit).unwrap_or(Duration::MAX)).await;
                    }
                }
                Action::Unless(condition, _) if condition.evaluate(&self.variables, rng).map_err(fault)?.is_true() => {}
                Action::Unless(_, target) | Action::Jump(target) => next = *target,
                Action::StartPipeline => in_pipeline = true,
                Action::SyncPipeline => self.sync(execution),
                Action::EndPipeline => {
                    in_pipeline = false;
                    self.flush(execution, None).await?;
                }
                Action::Sql(statement) => {
                    self.queue(statement, (execution.number, execution.position)).map_err(fault)?;
                    execution.unsynced.push((execution.position, statement));
                    if !in_pipeline {
                        self.flush(execution, statement.capture.as_ref()).await?;
                    }
                }
            }
        }
        if self.connection.in_transaction {
            return Err(fault("the script ended inside a transaction, which was rolled back"));
        }
        Ok(())
    }

    fn queue(&mut self, statement: &Statement, key: (u16, usize)) -> Result<(), String> {
        let name = match self.scripts.protocol {
            Protocol::Simple => return statement.substituted(&self.variables).map(|text| self.connection.query(&text)),
            Protocol::Extended => String::new(),
            Protocol::Prepared => format!("script{}_{}", key.0, key.1),
        };
        let parameters: Vec<_> =
            statement.parameters().map(|it| self.variables.require(it)).collect::<Result<_, _>>()?;
        if name.is_empty() || !self.prepared.contains(&key) {
            self.connection.parse(&name, &statement.parameterized);
        }
        if statement.capture.is_some() {
            self.connection.describe(&name);
        }
        self.connection.execute(&name, &parameters);
        Ok(())
    }

    fn sync(&mut self, execution: &mut Execution<'_>) {
        if self.scripts.protocol != Protocol::Simple {
            self.connection.sync();
        }
        execution.synced.push(std::mem::take(&mut execution.unsynced));
    }

    /// Sends the queued statements and waits for their results.
    async fn flush(&mut self, execution: &mut Execution<'_>, capture: Option<&Capture>) -> Result<(), Failure> {
        self.sync(execution);
        let mut replies = self.connection.exchange(capture.is_some()).await?;
        let mut failure = None;
        for (batch, reply) in execution.synced.drain(..).zip(&mut replies) {
            let mut parsed = 0;
            for (position, _) in &batch {
                parsed += usize::from(parsed < reply.parsed && self.prepared.insert((execution.number, *position)));
            }
            let is_autocommit = reply.error.is_none() && !reply.in_transaction;
            let commits = |it: &Statement| it.begins_with(&["commit", "end"]) || (is_autocommit && may_write(it));
            execution.has_committed |= batch.iter().take(reply.completed).any(|(_, statement)| commits(statement));
            execution.rows += reply.affected;
            if failure.is_none() && reply.error.is_some() {
                execution.position = batch.get(reply.completed).map_or(execution.position, |(position, _)| *position);
                failure = reply.error.take();
            }
        }
        match (failure, capture.zip(replies.pop())) {
            (Some(failure), _) => Err(failure),
            (None, Some((capture, reply))) => self.capture(capture, reply),
            (None, None) => Ok(()),
        }
    }

    fn capture(&mut self, capture: &Capture, reply: Reply) -> Result<(), Failure> {
        if capture.needs_one_row && reply.returned != 1 {
            return Err(fault(format!("\\gset needs one row, and the statement returned {}", reply.returned)));
        }
        for (column, value) in reply.columns.iter().zip(reply.last_row) {
            if let Some(slot) = self.scripts.names.find(&format!("{}{column}", capture.prefix)) {
                self.variables.set(slot, value);
            }
        }
        Ok(())
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if let Some((call, _)) = &self.last {
            let mut parked = self.scripts.parked.lock().unwrap_or_else(PoisonError::into_inner);
            parked.insert(call.client, std::mem::take(&mut self.variables));
        }
    }
}

fn may_write(statement: &Statement) -> bool {
    !statement.begins_with(&["select", "values", "table", "show", "set", "rollback"])
}

fn fault(message: impl Into<String>) -> Failure {
    Failure::new("script", message)
}
