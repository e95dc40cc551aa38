//! The commands that a replication connection (`replication=database`) takes beside SQL.
//!
//! `command` parses them. START_REPLICATION gives a `sender`, which reads the change stream, encodes it with `pgoutput` into
//! `messages`, and moves the slot by the client's `feedback`, less its `surplus`.
//!
//! The stream bypasses grants and policies. So the login role needs REPLICATION when it connects, for each command, and for each
//! batch of messages.

mod command;
pub(crate) mod feedback;
pub(crate) mod messages;
mod pgoutput;
mod sender;
mod surplus;

use super::{Session, protocol::Started, run::Run, tag::Tag};
use crate::{
    base::{
        batch::Batch,
        boxed::{Boxed, boxed},
        ids::RoleId,
        sqlstate::SqlState,
        text::cut_to_bytes,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{Catalog, publication::REPLICATION_CONNECTION},
    coordinator::{
        execution::{query::kept::Kept, views::slot_views::lsn_text},
        state::{
            access::audit::AuditKind,
            activity::{Running, statements::StatementKey},
            connection::Connection,
            transaction::snapshots,
        },
    },
    error::{Error, Result},
    kv::{
        exports::SnapshotExport,
        slots::{self, Client, NewSlot},
    },
    sql::{
        parse::{
            Parsed,
            normalize::{Constants, SHOWN_BYTES_MAX, fingerprint},
        },
        plan::Field,
        settings::checked,
        syntax::utility::Isolation,
    },
};
use command::{Command, SnapshotAction};
use std::{rc::Rc, time::Duration};

pub use command::no_physical_replication;
pub use sender::ReplicationSender;

/// How often DROP_REPLICATION_SLOT … WAIT tries again.
const DROP_INTERVAL: Duration = Duration::from_millis(100);
const START: &str = "START_REPLICATION";

/// What only the session of a replication connection has.
#[derive(Default)]
pub(super) struct ReplicationState {
    /// The snapshot of the slot that the last command created.
    export: Option<SnapshotExport>,
}

/// What became of a replication command.
pub enum ReplicationReply {
    /// It goes on like a statement.
    Result(Started),
    Stream(Box<ReplicationSender>),
}

/// A session that takes replication commands.
pub struct ReplicationCommands<'a>(&'a mut Session);

impl<'a> ReplicationCommands<'a> {
    /// Refuses another encoding than UTF8, of which other sessions only warn. A subscriber would store the bytes as its own.
    pub fn check_encoding(parameters: &[(String, String)]) -> Result<()> {
        const NAME: &str = "client_encoding";
        let asked = parameters.iter().rfind(|(name, _)| name.eq_ignore_ascii_case(NAME));
        match asked.filter(|(_, value)| checked(NAME, value, &|_| None).is_err()) {
            None => Ok(()),
            Some((_, value)) => Err(Error::unsupported(format!("replication in the encoding \"{value}\""))
                .with_hint("Use UTF8. A subscriber asks for the encoding of its database.")),
        }
    }

    /// Lets a new session take them, or fails with 42501.
    pub fn enable(session: &mut Session) -> Result<()> {
        let connection = &session.connection;
        require_replication(&connection.catalog(), connection.login.last_role())
            .inspect_err(|error| connection.core.audit(&connection.event(AuditKind::Denied, error.message())))?;
        connection.activity.is_replication.set(true);
        session.connection.settings.show_as(REPLICATION_CONNECTION, "on");
        session.replication = Some(Box::default());
        Ok(())
    }

    /// `None` for an ordinary session.
    #[inline]
    pub fn of(session: &'a mut Session) -> Option<ReplicationCommands<'a>> {
        session.replication.is_some().then_some(ReplicationCommands(session))
    }

    /// Starts the text of a simple query, unless it is SQL. Either ends the export of a snapshot.
    pub fn start(self, text: &str) -> Option<Boxed<'a, Result<ReplicationReply>>> {
        let session = self.0;
        session.replication.as_mut()?.export = None;
        let command = command::parse(text).transpose()?;
        let command = command.and_then(|command| begin(session, &command, text).map(|()| command));
        Some(boxed(async move { run(session, command?).await }))
    }

    /// The client has ended the stream. Returns the tag of its command.
    pub fn end_stream(self) -> Tag {
        let tag = Tag::new(START);
        self.0.count_end(&tag);
        tag
    }
}

fn name_of(command: &Command) -> &'static str {
    match command {
        Command::IdentifySystem => "IDENTIFY_SYSTEM",
        Command::CreateSlot { .. } => "CREATE_REPLICATION_SLOT",
        Command::DropSlot { .. } => "DROP_REPLICATION_SLOT",
        Command::Start { .. } => START,
    }
}

/// Makes the command the session's running statement. As in PostgreSQL, it has no `statement_timeout`.
fn begin(session: &mut Session, command: &Command, text: &str) -> Result<()> {
    session.check_serving()?;
    session.check_not_failed(&Parsed::empty())?;
    let Connection { core, cancel, login, activity, database, .. } = &session.connection;
    let catalog = core.shard.catalog();
    let role = login.role(&catalog);
    require_replication(&catalog, role)?;
    cancel.begin();
    (session.began, session.rows_in_run, session.running_portal) = (core.shard.env().now(), 0, None);
    // The totals go by the command's name, since slots and positions differ each time.
    let name = name_of(command);
    let key = StatementKey { role, database: *database, query_id: fingerprint(name, Constants::All) };
    let entry = core.activity.statements.entry(key, || name.to_owned());
    let text = cut_to_bytes(text, SHOWN_BYTES_MAX);
    activity.begin_statement(Rc::new(Running { text: text.into(), entry }), session.began);
    if !matches!(command, Command::IdentifySystem) {
        core.audit(&session.connection.event(AuditKind::Action, text));
    }
    Ok(())
}

async fn run(session: &mut Session, command: Command) -> Result<ReplicationReply> {
    let (tag, cancel) = (Tag::new(name_of(&command)), session.connection.cancel.clone());
    let row = match command {
        Command::IdentifySystem => cancel.race(identify(&mut session.connection)).await?,
        Command::CreateSlot { name, is_temporary, snapshot } => {
            cancel.race(create_slot(session, name, is_temporary, snapshot)).await?
        }
        Command::DropSlot { name, waits } => {
            cancel.race(drop_slot(&session.connection, &name, waits)).await?;
            session.count_end(&tag);
            return Ok(ReplicationReply::Result(Started::Command(tag)));
        }
        Command::Start { slot, after, options } => {
            session.connection.not_in_a_block(START)?;
            // An implicit transaction of the extended protocol must not stay open for as long as the stream.
            session.end_batch().await?;
            let sender = cancel.race(ReplicationSender::open(&mut session.connection, &slot, after, options)).await?;
            return Ok(ReplicationReply::Stream(Box::new(sender)));
        }
    };
    let field = |(name, value): &(&str, Value)| {
        let kind = if matches!(value, Value::Int4(_)) { TypeKind::Int4 } else { TypeKind::Text };
        Field { name: (*name).into(), data_type: DataType::of(kind), origin: None, domain: None }
    };
    let fields: Rc<[Field]> = row.iter().map(field).collect();
    let mut batch = Batch::new(fields.iter().map(|field| field.data_type));
    batch.push_row(row.map(|(_, value)| value));
    session.run = Run::Rows { batches: Kept::of(batch), tag };
    Ok(ReplicationReply::Result(Started::Rows(fields)))
}

/// The names and values of a command's result.
type ResultRow = [(&'static str, Value); 4];

async fn identify(connection: &mut Connection) -> Result<ResultRow> {
    let position = slots::position(connection.core.shard.kv()).await?;
    // Some clients read it as a signed number.
    let system = connection.core.shard.router().topology().id.0 >> 1;
    Ok([
        ("systemid", Value::text(system.to_string())),
        ("timeline", Value::Int4(1)),
        ("xlogpos", Value::text(lsn_text(position))),
        ("dbname", Value::text(&connection.facts().database)),
    ])
}

async fn create_slot(
    session: &mut Session,
    name: String,
    is_temporary: bool,
    action: SnapshotAction,
) -> Result<ResultRow> {
    let connection = &mut session.connection;
    check_transaction(connection, action)?;
    let (core, database) = (connection.core.clone(), connection.database);
    let slot = NewSlot { name: name.clone(), database: Some(database), is_temporary, client: slot_client(connection) };
    let created = slots::create(core.shard.kv(), slot).await?;
    let mut snapshot_name = Value::Null;
    match action {
        SnapshotAction::Export => {
            let export = SnapshotExport::new(core.shard.kv(), Rc::new(created.snapshot), database);
            snapshot_name = Value::text(export.id());
            session.replication.get_or_insert_default().export = Some(export);
        }
        SnapshotAction::Use => snapshots::adopt(connection, created.snapshot).await?,
        SnapshotAction::Nothing => {}
    }
    connection.temporary_slots.keep(created.temporary);
    Ok([
        ("slot_name", Value::text(name)),
        ("consistent_point", Value::text(lsn_text(created.position))),
        ("snapshot_name", snapshot_name),
        ("output_plugin", Value::text(slots::PLUGIN)),
    ])
}

fn check_transaction(connection: &Connection, action: SnapshotAction) -> Result<()> {
    const USE: &str = "CREATE_REPLICATION_SLOT ... (SNAPSHOT 'use')";
    const HINT: &str = "Run BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ directly before it.";
    match action {
        SnapshotAction::Nothing => Ok(()),
        SnapshotAction::Export => connection.not_in_a_block("CREATE_REPLICATION_SLOT ... (SNAPSHOT 'export')"),
        SnapshotAction::Use => {
            connection.in_block(USE).map_err(|error| error.with_hint(HINT))?;
            if connection.settings.modes().isolation.is_some_and(|level| level != Isolation::RepeatableRead) {
                let message = format!("{USE} must be called in REPEATABLE READ isolation mode transaction");
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint(HINT));
            }
            snapshots::check_adoptable(connection, USE)
        }
    }
}

async fn drop_slot(connection: &Connection, name: &str, waits: bool) -> Result<()> {
    let shard = &connection.core.shard;
    loop {
        match slots::drop(shard.kv(), name, connection.process_id).await {
            Err(error) if waits && error.state() == SqlState::OBJECT_IN_USE => shard.env().sleep(DROP_INTERVAL).await,
            dropped => return dropped,
        }
    }
}

fn slot_client(connection: &Connection) -> Client {
    Client {
        pid: connection.process_id,
        user: connection.login.name.clone(),
        application: connection.settings.get("application_name").unwrap_or_default(),
        address: connection.activity.client_address(),
    }
}

fn require_replication(catalog: &Catalog, role: RoleId) -> Result<()> {
    if catalog.roles().may_replicate(role) {
        return Ok(());
    }
    Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, "permission denied to start WAL sender")
        .with_detail("Only roles with the REPLICATION attribute may start a WAL sender process.")
        .with_hint("A superuser can run ALTER ROLE ... REPLICATION."))
}
