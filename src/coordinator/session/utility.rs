//! Transaction control, settings, SHOW, PREPARE and the other statements that are neither queries nor DDL.

use super::{
    Session,
    cursor::{close_cursor, declare_cursor, move_cursor, start_fetch},
    prepared::Prepared,
    protocol::Started,
    run::{self, Run},
    tag::Tag,
    vacuum::{Vacuum, maintain},
};
use crate::{
    base::{
        batch::{Batch, Column},
        boxed::boxed,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    coordinator::{
        ddl::temporary,
        execution::{nested::utility as nestable, query::kept::Kept},
        state::{settings::Modes, transaction::snapshots},
    },
    error::{Error, Result},
    sql::{
        self,
        expr::cast::{CastContext, cast_context},
        settings::FOR_TOOLS,
        statement::Body,
        syntax::utility::{Enclosing, Isolation, TransactionModes},
        utility::{Listing, Utility},
    },
};
use std::{collections::BTreeMap, rc::Rc};

/// Runs a utility statement. Only BEGIN and COMMIT are frequent enough to have room in the future of every statement.
pub(super) async fn run_utility(
    session: &mut Session,
    utility: &Utility,
    values: Vec<Value>,
    prepared: &Prepared,
) -> Result<Started> {
    match utility {
        Utility::Begin { modes, tag } => {
            begin_block(session, *modes)?;
            session.finish_command().await?;
            Ok(Started::Command(Tag::new(tag)))
        }
        Utility::Commit { chain } => commit_block(session, *chain).await,
        _ => boxed(run_other(session, utility, values, prepared)).await,
    }
}

async fn run_other(
    session: &mut Session,
    utility: &Utility,
    values: Vec<Value>,
    prepared: &Prepared,
) -> Result<Started> {
    match utility {
        Utility::Empty => return Ok(Started::Empty),
        Utility::Begin { .. } | Utility::Commit { .. } => return Err(Error::internal("a misrouted BEGIN or COMMIT")),
        Utility::Rollback { chain } => return roll_back_block(session, *chain).await,
        Utility::Savepoint(name) => set_savepoint(session, name)?,
        Utility::ReleaseSavepoint(name) => release_savepoint(session, name)?,
        Utility::RollbackTo(name) => roll_back_to(session, name).await?,
        Utility::SetTransaction(modes) => {
            warn_outside_block(session, "SET TRANSACTION");
            set_modes(session, "transaction", *modes)?;
            boxed(super::dumped_records::reveal(&mut session.connection)).await?;
        }
        Utility::SetSnapshot(id) => boxed(set_snapshot(session, id)).await?,
        Utility::SetSessionCharacteristics(modes) => set_modes(session, "default_transaction", *modes)?,
        Utility::Set { .. }
        | Utility::Reset(_)
        | Utility::Lock { .. }
        | Utility::Listen(_)
        | Utility::Unlisten(_)
        | Utility::Notify { .. }
        | Utility::SetConstraints { .. }
        | Utility::DiscardSequences => boxed(run_nestable(session, utility)).await?,
        Utility::Show(name) => return show(session, name.as_deref(), prepared),
        Utility::ShowListing(listing) => return show_listing(session, listing, prepared),
        Utility::Copy(copy) => return run::begin_copy(session, copy, values).await,
        Utility::Prepare { name, types, statement } => {
            let oids: Vec<u32> = types.iter().map(|data_type| data_type.oid()).collect();
            session.add_statement(name, statement, &oids).await?;
        }
        Utility::Execute { name, arguments, within } => {
            return execute_prepared(session, (name, within.as_deref()), arguments, values, prepared).await;
        }
        Utility::Declare { .. } => boxed(declare_cursor(session, utility, values, prepared)).await?,
        Utility::Fetch { name, travel, moves: false } => return start_fetch(session, name, *travel, prepared).await,
        Utility::Fetch { name, travel, moves: true } => {
            let moved = move_cursor(session, name, *travel).await?;
            session.finish_command().await?;
            return Ok(Started::Command(format!("MOVE {moved}").into()));
        }
        Utility::Close(None) => session.portals.close_all(),
        Utility::Close(Some(name)) => close_cursor(session, name)?,
        Utility::Deallocate(None) => session.forget_statements(),
        Utility::Deallocate(Some(name)) => deallocate(session, name)?,
        Utility::Discard => boxed(discard(session)).await?,
        // PostgreSQL also refuses it in an implicit block, because its VACUUM commits. This one leaves the transaction alone.
        Utility::Vacuum { .. } if session.connection.is_in_block() => {
            let message = "VACUUM cannot run inside a transaction block";
            return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message).with_hint("End the transaction first."));
        }
        Utility::Accepted(tag) if tag.starts_with("DROP") => session.connection.check_writable(tag)?,
        Utility::Accepted("DISCARD TEMP") => boxed(temporary::discard(&mut session.execution())).await?,
        Utility::Accepted(_) => {}
        // Boxed: every utility statement would have to have room for it.
        Utility::Vacuum { full, tables, analyze, verbose } => {
            boxed(maintain(&mut session.execution(), tables, (Some(Vacuum { full: *full }), *analyze), *verbose))
                .await?;
        }
        Utility::Analyze { tables, verbose } => {
            boxed(maintain(&mut session.execution(), tables, (None, true), *verbose)).await?;
        }
    }
    session.finish_command().await?;
    Ok(Started::Command(Tag::new(tag_of(utility))))
}

/// The statements that functions can run too. From a client, some belong in a transaction block.
async fn run_nestable(session: &mut Session, utility: &Utility) -> Result<()> {
    match utility {
        Utility::Set { local: true, .. } => warn_outside_block(session, "SET LOCAL"),
        Utility::Lock { .. } if !session.in_block => session.connection.in_block("LOCK TABLE")?,
        Utility::SetConstraints { names, deferred } => {
            warn_outside_block(session, "SET CONSTRAINTS");
            return crate::coordinator::dml::set_constraints(&mut session.execution(), names, *deferred).await;
        }
        _ => {}
    }
    nestable::run(&mut session.execution(), utility).await.map(drop)
}

fn deallocate(session: &mut Session, name: &str) -> Result<()> {
    super::statements::find(session, name)?;
    session.close_statement(name);
    Ok(())
}

fn begin_block(session: &mut Session, modes: TransactionModes) -> Result<()> {
    session.last_in_batch = false;
    if session.connection.is_in_block() {
        let state = SqlState::ACTIVE_SQL_TRANSACTION;
        session.connection.warning(Error::new(state, "there is already a transaction in progress"));
    }
    set_modes(session, "transaction", modes)?;
    session.connection.open_transaction().explicit = true;
    Ok(())
}

async fn commit_block(session: &mut Session, chain: bool) -> Result<Started> {
    session.last_in_batch = false;
    let Some(transaction) = &session.connection.transaction else { return no_transaction(session, "COMMIT", chain) };
    if !transaction.explicit {
        let started = no_transaction(session, "COMMIT", chain)?;
        session.commit().await?;
        return Ok(started);
    }
    let (failed, modes) = (transaction.failed, session.connection.settings.modes());
    if failed {
        session.roll_back().await;
    } else {
        session.commit().await?;
    }
    begin_chained(session, chain, modes);
    Ok(Started::Command(Tag::new(if failed { "ROLLBACK" } else { "COMMIT" })))
}

async fn roll_back_block(session: &mut Session, chain: bool) -> Result<Started> {
    session.last_in_batch = false;
    let modes = match &session.connection.transaction {
        Some(transaction) if transaction.explicit => session.connection.settings.modes(),
        _ => {
            let started = no_transaction(session, "ROLLBACK", chain)?;
            session.roll_back().await;
            return Ok(started);
        }
    };
    session.roll_back().await;
    begin_chained(session, chain, modes);
    Ok(Started::Command(Tag::new("ROLLBACK")))
}

/// AND CHAIN: the next transaction begins at once.
fn begin_chained(session: &mut Session, chain: bool, modes: Modes) {
    if chain {
        session.connection.open_transaction().explicit = true;
        session.connection.settings.set_modes(modes);
    }
}

fn no_transaction(session: &mut Session, tag: &str, chain: bool) -> Result<Started> {
    let state = SqlState::NO_ACTIVE_SQL_TRANSACTION;
    if chain {
        let message = format!("{tag} AND CHAIN can only be used in transaction blocks");
        return Err(Error::new(state, message));
    }
    session.connection.warning(Error::new(state, "there is no transaction in progress"));
    Ok(Started::Command(tag.into()))
}

fn set_savepoint(session: &mut Session, name: &str) -> Result<()> {
    session.connection.in_block("SAVEPOINT")?;
    let portals = session.portals.mark();
    session.connection.open_transaction().set_savepoint(name, portals)?;
    session.connection.settings.savepoint();
    Ok(())
}

fn release_savepoint(session: &mut Session, name: &str) -> Result<()> {
    session.connection.in_block("RELEASE SAVEPOINT")?;
    let transaction = session.connection.open_transaction();
    let (position, _) = transaction.find_savepoint(name).ok_or_else(|| no_savepoint(name))?;
    transaction.release_savepoint(position);
    session.connection.settings.release(position);
    Ok(())
}

async fn roll_back_to(session: &mut Session, name: &str) -> Result<()> {
    session.connection.in_block("ROLLBACK TO SAVEPOINT")?;
    let (position, portals) =
        session.connection.open_transaction().find_savepoint(name).ok_or_else(|| no_savepoint(name))?;
    session.portals.remove_since(portals);
    session.connection.roll_back_to_savepoint(position).await
}

fn warn_outside_block(session: &mut Session, what: &str) {
    if !session.in_block {
        let message = format!("{what} can only be used in transaction blocks");
        session.connection.warning(Error::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, message));
    }
}

async fn set_snapshot(session: &mut Session, id: &str) -> Result<()> {
    warn_outside_block(session, "SET TRANSACTION");
    snapshots::import(&mut session.connection, id).await
}

/// Modes are settings whose names begin with `prefix`.
fn set_modes(session: &mut Session, prefix: &str, modes: TransactionModes) -> Result<()> {
    let TransactionModes { isolation, read_only, deferrable } = modes;
    let on_or_off = |on: bool| if on { "on" } else { "off" };
    let values = [
        ("isolation", isolation.map(Isolation::name)),
        ("read_only", read_only.map(on_or_off)),
        ("deferrable", deferrable.map(on_or_off)),
    ];
    for (name, value) in values.into_iter().filter(|(_, value)| value.is_some()) {
        nestable::set(&mut session.execution(), &format!("{prefix}_{name}"), value, false)?;
    }
    Ok(())
}

async fn discard(session: &mut Session) -> Result<()> {
    if session.in_block {
        let message = "DISCARD ALL cannot run inside a transaction block";
        return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message)
            .with_hint("End the transaction, and send it as a statement of its own."));
    }
    session.forget_statements();
    session.portals.close_all();
    temporary::discard(&mut session.execution()).await?;
    session.connection.advisory.unlock_all().await;
    for utility in [Utility::Unlisten(None), Utility::DiscardSequences] {
        nestable::run(&mut session.execution(), &utility).await?;
    }
    session.connection.settings.discard_all();
    // It commits at once, as in PostgreSQL: a pooler sends the next client's statement right behind it.
    session.last_in_batch = true;
    Ok(())
}

fn with_settings_for_tools(own: Vec<(String, String)>) -> BTreeMap<String, String> {
    FOR_TOOLS.iter().map(|it| (it.name.to_owned(), it.default_value().to_owned())).chain(own).collect()
}

fn show(session: &mut Session, name: Option<&str>, prepared: &Prepared) -> Result<Started> {
    session.connection.show_superuser();
    let rows: Vec<Vec<String>> = match name {
        None => with_settings_for_tools(session.connection.settings.all())
            .into_iter()
            .map(|(name, value)| vec![name, value, String::new()])
            .collect(),
        Some("jobs") => {
            let shard = &session.connection.core.shard;
            crate::coordinator::state::status::job_list::list(&shard.catalog(), &shard.control().topology(), None)
                .into_iter()
                .map(|(_, job)| vec![job.job, job.state])
                .collect()
        }
        Some(name) => vec![vec![session.connection.settings.show(name)?]],
    };
    text_rows(session, rows, prepared.fields().len(), "SHOW");
    Ok(Started::Rows(prepared.shared_fields()))
}

fn show_listing(session: &mut Session, listing: &Listing, prepared: &Prepared) -> Result<Started> {
    let rows = sql::system::show::rows(listing, &session.connection.catalog(), session.connection.database)?;
    text_rows(session, rows, prepared.fields().len(), "SHOW");
    Ok(Started::Rows(prepared.shared_fields()))
}

/// Makes text rows the result.
pub(super) fn text_rows(session: &mut Session, rows: Vec<Vec<String>>, columns: usize, tag: &str) {
    let mut batch = Batch { rows: rows.len(), columns: Vec::new() };
    for position in 0..columns {
        let mut column = Column::new(DataType::of(TypeKind::Text));
        for row in &rows {
            column.push(Value::Text(row.get(position).map_or("", String::as_str).into()));
        }
        batch.columns.push(column);
    }
    let tag = Tag::from(tag);
    session.run = Run::Rows { batches: Kept::of(batch), tag };
}

/// EXECUTE name (arguments).
async fn execute_prepared(
    session: &mut Session,
    (name, within): (&str, Option<&Enclosing>),
    arguments: &[sql::expr::Expr],
    parameters: Vec<Value>,
    execute: &Prepared,
) -> Result<Started> {
    let mut prepared: Rc<Prepared> = boxed(super::statements::planned(session, name)).await?;
    // It could come back to itself, and nest without end.
    if matches!(prepared.plan().last().body, Body::Utility(Utility::Execute { .. })) {
        return Err(Error::unsupported("EXECUTE of a prepared EXECUTE"));
    }
    let has_plan = matches!(prepared.parsed().tree(), sql::parse::Tree::Sql(_));
    if let Some(plan_type) = within.and_then(|within| within.plan_type).filter(|_| !has_plan) {
        // sqlx asks for the plan of any statement that returns rows, such as CALL.
        let is_json = plan_type.kind == TypeKind::Json;
        let line = if is_json { r#"["Utility Statement"]"# } else { "Utility statements have no plan structure" };
        text_rows(session, vec![vec![line.to_owned()]], 1, "EXPLAIN");
        return Ok(Started::Rows(execute.shared_fields()));
    }
    if let Some(Enclosing { before, after, .. }) = within {
        // The text may end in a comment.
        let parsed = session.parse_one(&format!("{before} {}\n{after}", prepared.parsed().text)).await?;
        let mut oids: Vec<u32> = prepared.parameters().iter().map(DataType::oid).collect();
        prepared.user_types.iter().for_each(|&(number, oid)| oids[number] = oid);
        prepared = Rc::new(boxed(Prepared::new(session, parsed, &oids)).await?);
    } else {
        execute.check_fields(prepared.fields())?;
    }
    let expected = prepared.parameters().len();
    if arguments.len() != expected {
        let message = format!("wrong number of parameters for prepared statement \"{name}\"");
        let detail = format!("Expected {expected} parameters but got {}.", arguments.len());
        return Err(Error::new(SqlState::SYNTAX_ERROR, message).with_detail(detail));
    }
    let context = session.execution().context(parameters);
    let values = session.execution().evaluate(|| argument_values(arguments, &prepared, &context)).await?;
    session.execution().apply_effects().await?;
    boxed(run::start(session, prepared, values)).await
}

/// The arguments of EXECUTE in the types of the parameters.
fn argument_values(
    arguments: &[sql::expr::Expr],
    prepared: &Prepared,
    context: &sql::expr::Context,
) -> Result<Vec<Value>> {
    let value = |(argument, &to): (&sql::expr::Expr, &DataType)| {
        let from = argument.data_type();
        let is_assignable = matches!(cast_context(from, to), Some(CastContext::Implicit | CastContext::Assignment));
        if !is_assignable {
            let message = format!("parameter of type {from} cannot be coerced to the expected type {to}");
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message).with_hint("Cast the argument."));
        }
        sql::expr::convert::convert(&sql::expr::constant(argument, context)?, from, to, false, context)
    };
    arguments.iter().zip(prepared.parameters()).map(value).collect()
}

fn no_savepoint(name: &str) -> Error {
    Error::new(SqlState::INVALID_SAVEPOINT_SPECIFICATION, format!("savepoint \"{name}\" does not exist"))
}

fn tag_of(utility: &Utility) -> &'static str {
    match utility {
        Utility::Savepoint(_) => "SAVEPOINT",
        Utility::ReleaseSavepoint(_) => "RELEASE",
        Utility::RollbackTo(_) => "ROLLBACK",
        Utility::SetTransaction(_)
        | Utility::SetSnapshot(_)
        | Utility::SetSessionCharacteristics(_)
        | Utility::Set { .. } => "SET",
        Utility::Reset(_) => "RESET",
        Utility::Prepare { .. } => "PREPARE",
        Utility::Declare { .. } => "DECLARE CURSOR",
        Utility::Close(None) => "CLOSE CURSOR ALL",
        Utility::Close(Some(_)) => "CLOSE CURSOR",
        Utility::Deallocate(None) => "DEALLOCATE ALL",
        Utility::Deallocate(Some(_)) => "DEALLOCATE",
        Utility::Discard => "DISCARD ALL",
        Utility::DiscardSequences => "DISCARD SEQUENCES",
        Utility::Lock { .. } => "LOCK TABLE",
        Utility::Listen(_) => "LISTEN",
        Utility::Unlisten(_) => "UNLISTEN",
        Utility::Notify { .. } => "NOTIFY",
        Utility::SetConstraints { .. } => "SET CONSTRAINTS",
        Utility::Vacuum { .. } => "VACUUM",
        Utility::Analyze { .. } => "ANALYZE",
        Utility::Accepted(tag) => tag,
        _ => "",
    }
}
