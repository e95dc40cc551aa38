//! The embedded client: SQL in this process, without a socket, from any thread.
//!
//! Start at [`Client::open`]; `tables.rs` has calls for those who would rather not write SQL.

use super::{
    Node, Row,
    call::{Command, run_blocking},
};
use crate::{
    base::{
        sqlstate::SqlState,
        text::{self, Style},
        types::{DataType, TypeKind},
        value::{Array, Value},
    },
    config::NodeConfig,
    coordinator::{Fetch, Field, Session, Started, Startup},
    env::queue::Sender,
    error::{Error, Result},
};
use std::{
    cell::RefCell,
    collections::BTreeMap,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

/// Rows that one `query` may bring; more are an error, since all of them are held in memory.
const ROWS_MAX: usize = 10_000_000;

/// A session with a node in the same process. Its calls wait for their results, so they are not for a core's own thread.
pub struct Client {
    commands: Sender<Command>,
    session: u64,
    /// Its own node, which ends with it.
    node: Option<Node>,
}

/// Rows of a query, as values.
pub type Rows = Vec<Vec<Value>>;

thread_local! {
    /// Sessions of embedded clients on this core. They cannot leave it, so clients name them by number.
    static SESSIONS: RefCell<BTreeMap<u64, Rc<RefCell<Option<Session>>>>> = const { RefCell::new(BTreeMap::new()) };
}

static NEXT_SESSION: AtomicU64 = AtomicU64::new(1);

impl Client {
    /// Starts a node of its own: in a folder, without any ports, or as a [`Config`](crate::Config) says. It stops with the
    /// client. For several clients start a [`Node`] and ask it for them.
    pub fn open(config: impl Into<NodeConfig>) -> Result<Client> {
        let node = Node::start(config.into())?;
        let mut client = node.client()?;
        client.node = Some(node);
        Ok(client)
    }

    pub(super) fn connect(commands: Sender<Command>, database: &str) -> Result<Client> {
        let session = NEXT_SESSION.fetch_add(1, Ordering::Relaxed);
        let startup = Startup {
            user: "distdb".into(),
            database: database.into(),
            parameters: Vec::new(),
            remote: "embedded".into(),
        };
        run_blocking(&commands, move |coordinator| async move {
            let opened = coordinator.open_session(startup)?;
            SESSIONS.with_borrow_mut(|sessions| sessions.insert(session, Rc::new(RefCell::new(Some(opened)))));
            Ok::<(), Error>(())
        })??;
        Ok(Client { commands, session, node: None })
    }

    /// Runs a statement with values for its parameters `$1`, `$2`, …; gives the number of rows that it was about.
    ///
    /// Values keep their types; text is taken as a literal in quotes is, so it may stand for a date.
    pub fn execute(&mut self, statement: &str, parameters: &[Value]) -> Result<u64> {
        let (_, tag) = self.run_one(statement, parameters)?;
        // "INSERT 0 2", "UPDATE 3", "CREATE TABLE"
        Ok(tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0))
    }

    /// The same for a statement whose rows are wanted.
    pub fn query(&mut self, statement: &str, parameters: &[Value]) -> Result<Vec<Row>> {
        self.run_one(statement, parameters).map(|(rows, _)| rows)
    }

    /// Runs several statements with `;` between them; they are one transaction unless they say otherwise.
    pub fn execute_script(&mut self, text: &str) -> Result<()> {
        let text = text.to_string();
        self.run(async move |session| run_script(session, &text).await.map(drop))
    }

    /// Ends the session, and the node if it is the client's own; says if that did not stop in good order. A transaction that
    /// is open is rolled back.
    pub fn close(mut self) -> Result<()> {
        let node = self.node.take();
        drop(self);
        node.map_or(Ok(()), Node::stop)
    }

    fn run_one(&mut self, statement: &str, parameters: &[Value]) -> Result<(Vec<Row>, String)> {
        let (statement, parameters) = (statement.to_string(), parameters.to_vec());
        self.run(async move |session| run_statement(session, &statement, parameters).await)
    }

    fn run<T: Send + 'static>(
        &mut self,
        work: impl AsyncFnOnce(&mut Session) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let number = self.session;
        run_blocking(&self.commands, move |_| async move {
            let slot = SESSIONS.with_borrow(|sessions| sessions.get(&number).cloned());
            let gone = || Error::new(SqlState::CONNECTION_FAILURE, "the session has ended");
            let slot = slot.ok_or_else(gone)?;
            // Taken out while it runs; `&mut self` keeps a second call from coming in between.
            let mut session = slot.borrow_mut().take().ok_or_else(gone)?;
            let outcome = work(&mut session).await.map_err(|error| session.style().types.resolve_error(error));
            if let Err(error) = &outcome {
                session.fail(error).await;
            }
            // The library does not report them, and they count as memory until they are taken.
            session.take_notices();
            *slot.borrow_mut() = Some(session);
            outcome
        })?
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let number = self.session;
        let closing = run_blocking(&self.commands, move |_| async move {
            SESSIONS.with_borrow_mut(|sessions| sessions.remove(&number));
        });
        // The node may have stopped first, and the session with it.
        drop(closing);
    }
}

/// Runs statements in a session; gives the rows and the command tag of the last.
pub async fn run_script(session: &mut Session, text: &str) -> Result<(Rows, String)> {
    session.close_statement("");
    let _memory = session.admit(text).await?;
    let mut script = session.parse_script(text).await?;
    let (mut rows, mut tag) = (Vec::new(), String::new());
    while let Some(statement) = session.next_statement(&mut script).await? {
        rows.clear();
        let started = session.start_simple(&statement, script.statements()).await?;
        tag = finish(session, started, &mut rows).await?.unwrap_or(tag);
    }
    session.end_batch().await?;
    Ok((rows, tag))
}

/// Runs one statement with values for its parameters.
async fn run_statement(session: &mut Session, text: &str, parameters: Vec<Value>) -> Result<(Vec<Row>, String)> {
    // The statement decides what text and NULL are.
    let oid = |value: &Value| match value {
        Value::Null | Value::Text(_) => 0,
        value => value.natural_type().oid(),
    };
    // It makes room for the one that takes its place.
    session.close_statement("");
    let _memory = session.admit(text).await?;
    session.prepare("", text, &parameters.iter().map(oid).collect::<Vec<u32>>()).await?;
    let (prepared, style) = (session.statement("").await?, session.style());
    let mut values = parameters;
    for (value, data_type) in values.iter_mut().zip(prepared.parameters()) {
        // The session looks up the names of objects.
        if let Value::Text(text) = value
            && !data_type.kind.is_object_name()
        {
            *value = text::parse_with(text, *data_type, &style)?;
        }
    }
    session.bind("", "", values).await?;
    session.expect_sync(true);
    let started = session.start_portal("").await?;
    let columns: Arc<[Field]> = prepared.fields().into();
    let mut rows = Vec::new();
    let tag = finish(session, started, &mut rows).await?.unwrap_or_default();
    session.end_batch().await?;
    Ok((rows.into_iter().map(|values| Row { columns: columns.clone(), values }).collect(), tag))
}

/// Brings what was started to its end; gives the command tag, if it was a statement at all.
async fn finish(session: &mut Session, started: Started, rows: &mut Rows) -> Result<Option<String>> {
    match started {
        Started::Command(tag) => Ok(Some(tag.to_string())),
        Started::Empty => Ok(None),
        Started::Rows(fields) => fetch_all(session, &fields, rows).await.map(Some),
        Started::CopyIn { .. } | Started::CopyOut { .. } => {
            let error = Error::unsupported("COPY through the embedded client");
            Err(error.with_hint("Use INSERT, or COPY through the PostgreSQL port."))
        }
    }
}

/// Adds the rows of a started query, and gives its command tag.
pub(super) async fn fetch_all(session: &mut Session, fields: &[Field], rows: &mut Rows) -> Result<String> {
    loop {
        match session.fetch(0).await? {
            Fetch::Batch(batch) => {
                if rows.len() + batch.rows > ROWS_MAX {
                    let error = Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the result has too many rows");
                    return Err(error.with_hint("Use LIMIT, or aggregate in the query."));
                }
                let style = session.style();
                let shown = |(value, field): (Value, &Field)| for_program(value, field.data_type, &style);
                rows.extend((0..batch.rows).map(|row| batch.row(row).into_iter().zip(fields).map(shown).collect()));
            }
            Fetch::Complete(tag) => return Ok(tag.to_string()),
            Fetch::Suspended | Fetch::CopyData(_) => return Err(Error::internal("an unasked part of a result")),
        }
    }
}

/// The value with text in place of the bytes that stand for enum labels, addresses and bit strings, and without dropped fields.
pub(super) fn for_program(value: Value, data_type: DataType, style: &Style) -> Value {
    let is_encoded = data_type.kind.is_bytes() && data_type.kind != TypeKind::Bytea;
    match value {
        Value::Bytea(_) if is_encoded => {
            let mut shown = Vec::new();
            text::write_with(&value, data_type, style, &mut shown);
            Value::text(String::from_utf8_lossy(&shown))
        }
        Value::Array(array) if is_encoded || data_type.kind.is_row() => {
            let values = array.values.iter().map(|value| for_program(value.clone(), data_type.element(), style));
            Value::Array(Arc::new(Array { dimensions: array.dimensions.clone(), values: values.collect() }))
        }
        Value::Record(values) => {
            let fields = style.types.row(data_type, &values).into_iter();
            Value::Record(fields.map(|(field, value)| for_program(value, field.data_type, style)).collect())
        }
        value => value,
    }
}
