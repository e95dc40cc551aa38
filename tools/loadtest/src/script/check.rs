//! Finds the mistakes of a script before any load. It evaluates the expressions once, and has the server prepare the statements
//! of every branch. No statement is executed.

use super::{
    Protocol, Scripts,
    expression::Expression,
    parse::{Action, Command},
    statement::Statement,
    value::{Value, Variables},
    wire::{Connection, Reply},
};
use crate::{operation::Failure, target::postgres::Postgres};
use rand::{SeedableRng, rngs::SmallRng};
use std::time::Duration;

const SYNTAX_ERROR: &str = "42601";
/// After these, a statement may name something that does not exist yet.
const DEFINITIONS: [&str; 5] = ["create", "alter", "prepare", "declare", "do"];

struct Checker<'a> {
    scripts: &'a Scripts,
    connection: Connection,
    /// NULL stands for a value that only a run can tell.
    variables: Variables,
    rng: SmallRng,
    timeout: Duration,
    follows_definition: bool,
    /// An earlier `\gset` could not be prepared, so any variable may exist.
    has_unknown_columns: bool,
}

/// `in_order`: the scripts will run one after the other, so each may use what the earlier ones define.
pub async fn check(scripts: &Scripts, postgres: &Postgres, timeout: Duration, in_order: bool) -> Result<(), Failure> {
    let mut checker = Checker {
        scripts,
        connection: Connection::open(postgres).await?,
        variables: scripts.initial_variables(0),
        rng: SmallRng::seed_from_u64(0),
        timeout,
        follows_definition: false,
        has_unknown_columns: false,
    };
    for script in &scripts.scripts {
        if !in_order {
            checker.variables = scripts.initial_variables(0);
            (checker.follows_definition, checker.has_unknown_columns) = (false, false);
        }
        for command in &script.commands {
            let located = |message| Failure::new("script", format!("{}:{}: {message}", script.path, command.line));
            checker.command(command).await.map_err(located)?;
        }
    }
    Ok(())
}

impl Checker<'_> {
    async fn command(&mut self, command: &Command) -> Result<(), String> {
        match &command.action {
            Action::Sql(statement) => self.statement(statement).await,
            Action::Set(slot, expression) => {
                let value = self.evaluate(expression, command)?;
                self.variables.set(*slot, if command.is_conditional { Value::Null } else { value });
                Ok(())
            }
            Action::Unless(condition, _) => self.evaluate(condition, command).map(drop),
            Action::Sleep(amount, unit) => match self.evaluate(amount, command)? {
                Value::Null => Ok(()),
                amount if amount.double()? * unit < self.timeout.as_secs_f64() => Ok(()),
                _ => Err(format!("the sleep exceeds the --timeout of {:?}: add a unit, or raise that", self.timeout)),
            },
            Action::StartPipeline if self.scripts.protocol == Protocol::Simple => {
                Err("a pipeline needs -M prepared or -M extended".into())
            }
            _ => Ok(()),
        }
    }

    fn evaluate(&mut self, expression: &Expression, command: &Command) -> Result<Value, String> {
        let mut is_known = true;
        for variable in expression.variables() {
            is_known &= match self.variables.require(variable) {
                Err(_) if self.has_unknown_columns => false,
                value => *value? != Value::Null,
            };
        }
        match is_known.then(|| expression.evaluate(&self.variables, &mut self.rng)) {
            // The condition may exclude these values.
            Some(Err(_)) if command.is_conditional && !expression.variables().is_empty() => Ok(Value::Null),
            outcome => outcome.unwrap_or(Ok(Value::Null)),
        }
    }

    async fn statement(&mut self, statement: &Statement) -> Result<(), String> {
        for variable in statement.parameters() {
            if self.has_unknown_columns && self.variables.get(variable.slot).is_none() {
                self.variables.set(variable.slot, Value::Null);
            }
            self.variables.require(variable)?;
        }
        let reply = self.prepare(statement).await?;
        self.follows_definition |= statement.begins_with(&DEFINITIONS) || statement.has_word(&["search_path"]);
        match (&statement.capture, reply) {
            (None, _) => {}
            (Some(_), None) => self.has_unknown_columns = true,
            (Some(capture), Some(reply)) => {
                if reply.columns.is_empty() && capture.needs_one_row {
                    return Err(r"\gset needs a statement that returns a row: add RETURNING".into());
                }
                let slots =
                    reply.columns.iter().filter_map(|it| self.scripts.names.find(&format!("{}{it}", capture.prefix)));
                slots.for_each(|slot| self.variables.set(slot, Value::Null));
            }
        }
        Ok(())
    }

    /// The server's description of the statement; none if only a run can tell whether it is valid.
    async fn prepare(&mut self, statement: &Statement) -> Result<Option<Reply>, String> {
        let is_simple = self.scripts.protocol == Protocol::Simple;
        let mut has_unknown_text = false;
        for reference in &statement.references {
            let Some(value) = self.variables.get(reference.variable.slot) else { continue };
            has_unknown_text |= is_simple && *value == Value::Null;
            if reference.is_embedded && !is_simple {
                let name = &reference.variable.name;
                return Err(format!(
                    ":{name} is inside quotes or a name, where it cannot be a parameter: move it out, or give -M simple"
                ));
            } else if reference.is_embedded && *value == Value::Null {
                return Ok(None);
            }
        }
        let (text, parameters) = match is_simple {
            true => (statement.substituted(&self.variables)?, 0),
            false => (statement.parameterized.clone(), statement.parameters().count()),
        };
        self.connection.parse("", &text);
        self.connection.describe("");
        self.connection.sync();
        let replies = tokio::time::timeout(self.timeout, self.connection.exchange(true)).await;
        let replies = replies.map_err(|_| "the server did not prepare the statement within --timeout")?;
        let mut reply = replies.map_err(|failure| failure.to_string())?.remove(0);
        let Some(Failure { kind, message, .. }) = reply.error.take() else {
            return match reply.parameters {
                found if found > parameters => Err("a script has no $1: write a variable as :name".into()),
                found if found < parameters => Err("this statement takes no parameters: give -M simple".into()),
                _ => Ok(Some(reply)),
            };
        };
        let names_missing_object = matches!(kind.as_str(), "42P01" | "42703");
        if (self.follows_definition && kind != SYNTAX_ERROR) || (has_unknown_text && !names_missing_object) {
            return Ok(None);
        }
        let blames_parameter = parameters > 0 && (message.contains('$') || matches!(kind.as_str(), "42725" | "42P18"));
        let hint = if blames_parameter { "; variables are parameters: add a cast, or give -M simple" } else { "" };
        Err(format!("{message} (SQLSTATE {kind}){hint}"))
    }
}
