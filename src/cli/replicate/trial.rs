//! Tries the schema and some rows in the target, in a transaction that rolls back.

use super::{
    answers::{generated::Generated, locale},
    is_transient,
    samples::Samples,
    schema::{Item, Kind, Schema},
    servers::Source,
};
use crate::{
    Result,
    cli::{pg::Connection, progress},
};
use std::collections::{BTreeMap, BTreeSet};

pub struct Trial {
    /// Those that the target accepts, in an order that works.
    pub items: Vec<Item>,
    /// What cannot be carried over.
    pub losses: Vec<String>,
    /// What would change the application's answers.
    pub differences: Vec<String>,
    /// The generated columns among that.
    pub recomputed: Vec<String>,
}

impl Trial {
    /// Repeating the items that fail finds the order of their dependencies.
    pub fn run(source: &mut Source, target: &mut Connection, schema: &Schema) -> Result<Trial> {
        let tables = BTreeMap::from_iter(schema.tables.iter().map(|table| (&table.name, table)));
        let (mut samples, mut generated) = (Samples::new(source, &schema.tables)?, Generated::new(source)?);
        let (mut accepted, mut failed) = (Vec::new(), Vec::<(&Item, String)>::new());
        let bar = progress::phase_bar().with_message("trying the schema");
        bar.set_length(schema.items.len() as u64);
        target.query("BEGIN")?;
        for phase in schema.items.chunk_by(|a, b| a.phase == b.phase) {
            let mut round = Vec::from_iter(phase);
            while !round.is_empty() {
                let before = accepted.len();
                for item in std::mem::take(&mut round) {
                    let table = tables.get(&item.text).filter(|_| item.kind == Kind::Rows);
                    let refused = match (item.kind, table, samples.refused.get(&item.object)) {
                        (Kind::Loss | Kind::Difference, ..) => Some(item.text.clone()),
                        (Kind::Note | Kind::Refresh, ..) => None,
                        (_, Some(table), _) => try_statement(target, &format!("SELECT FROM {} LIMIT 0", table.target))?,
                        (.., Some(why)) => Some(why.clone()),
                        _ => try_statement(target, &item.text)?,
                    };
                    if let Some(table) = table.filter(|_| refused.is_none()) {
                        samples.examine(source, target, table, &schema.items)?;
                        generated.examine(source, target, table)?;
                    }
                    match refused {
                        Some(why) => failed.push((item, why)),
                        None => accepted.push(item.clone()),
                    }
                    bar.set_position(accepted.len() as u64);
                }
                if accepted.len() > before {
                    round.extend(failed.drain(..).map(|(item, _)| item));
                }
            }
        }
        for (item, why) in &mut failed {
            if let Some(closed) = closed_policy(target, item)? {
                accepted.push(closed);
                why.push_str("; in its place, a policy of that name refuses all rows");
            }
        }
        let (mut losses, mut differences) = (Vec::new(), locale::differences(source, target)?);
        target.query("ROLLBACK")?;
        bar.finish_and_clear();
        let missing = BTreeSet::from_iter(failed.iter().map(|(item, _)| &item.object));
        for (item, why) in failed.iter().filter(|(item, _)| !missing.contains(&item.holder)) {
            let list =
                if matches!(item.kind, Kind::Setting | Kind::Difference) { &mut differences } else { &mut losses };
            list.push(format!("{}: {why}", item.object));
        }
        differences.extend(generated.differing.iter().map(|(name, why)| format!("generated column {name}: {why}")));
        Ok(Trial { items: accepted, losses, differences, recomputed: generated.differing.into_keys().collect() })
    }
}

/// What replaces a restrictive policy that the target has refused. Without any, roles would get rows that the source keeps from them.
fn closed_policy(target: &mut Connection, item: &Item) -> Result<Option<Item>> {
    if !item.text.starts_with("CREATE POLICY ") {
        return Ok(None);
    }
    // A quoted name may have these words too. The target then refuses the statement, whose quote is open.
    for (end, words) in item.text.match_indices(" AS RESTRICTIVE") {
        let text = format!("{}{words} USING (false)", &item.text[..end]);
        if try_statement(target, &text)?.is_none() {
            return Ok(Some(Item { text, ..item.clone() }));
        }
    }
    Ok(None)
}

/// Runs statements within a transaction, which survives their refusal. Returns the reason for that.
pub fn try_statement(target: &mut Connection, sql: &str) -> Result<Option<String>> {
    let outcome = attempt(target, |target| target.query(sql))?;
    Ok(outcome.err().map(|error| error.message().to_owned()))
}

/// Does work within a transaction, which survives a refusal. That is the inner error.
pub fn attempt<T>(target: &mut Connection, work: impl FnOnce(&mut Connection) -> Result<T>) -> Result<Result<T>> {
    in_savepoint(target, "RELEASE trial", work)
}

/// The same, and undoes the work.
pub fn tentatively<T>(target: &mut Connection, work: impl FnOnce(&mut Connection) -> Result<T>) -> Result<Result<T>> {
    in_savepoint(target, UNDO, work)
}

const UNDO: &str = "ROLLBACK TO trial; RELEASE trial";

fn in_savepoint<T>(
    target: &mut Connection,
    on_success: &str,
    work: impl FnOnce(&mut Connection) -> Result<T>,
) -> Result<Result<T>> {
    target.query("SAVEPOINT trial")?;
    match work(target) {
        Err(error) if is_transient(&error) => Err(error),
        outcome => target.query(if outcome.is_ok() { on_success } else { UNDO }).map(|_| outcome),
    }
}
