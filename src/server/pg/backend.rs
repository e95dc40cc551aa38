//! What the door needs of the database, as one trait for a connection's session and one for opening them.
//!
//! The coordinator's `Session` is the inhabitant that matters. It is a trait so that the protocol can be tested, fuzzed
//! and timed without an engine. Calls are dispatched statically, and the type parameter stays inside this folder.
//!
//! Order of calls: `admit`, `parse_script`, then for each statement `start_simple` and, when it gave rows or a copy, `fetch`
//! or `copy_*` to the end; or `admit`, `prepare`, `bind`, `start_portal` and the same; and at the end of each simple query
//! and at each Sync, `end_batch`. After an error, from a call here or found by the door, `fail`, once.

use crate::{
    base::{batch::Column, text::Style, types::DataType, value::Value},
    coordinator::{Coordinator, Lookahead, PointReads, Prepared, Principal, Reach, ReplicationCommands, TlsInfo},
    env::Keepalive,
    error::{Error, Result},
    server::{Tls, auth::Authenticator},
};
use std::{cell::OnceCell, rc::Rc, sync::Arc, time::Duration};

pub use crate::coordinator::{CopyFormat, Fetch, Field, IdleLimit, Inbox, Notice, Started, Startup, Tag};

/// A prepared statement, as far as the door must know it.
pub(super) trait Description {
    fn parameters(&self) -> &[DataType];
    /// `None` when it returns no rows; rows may have no columns.
    fn fields(&self) -> Option<&[Field]>;
    /// Keeps its RowDescription message for results in text format.
    fn encoded_fields(&self) -> &OnceCell<Box<[u8]>>;
}

/// Opens sessions. One per core, shared by its connections.
pub(super) trait Sessions {
    type Session: Backend;
    /// Bytes of the longest statement that there can ever be memory for.
    fn text_bytes_max(&self) -> usize;
    /// The certificate for a client that asks for TLS.
    fn tls(&self) -> Option<Arc<Tls>> {
        None
    }
    /// What logs clients in, once the roles are known.
    fn logins(&self) -> Option<(&Authenticator, &Coordinator)> {
        None
    }
    /// The same, if clients must have a password.
    fn authentication(&self) -> Option<(&Authenticator, &Coordinator)> {
        self.logins().filter(|(authenticator, coordinator)| authenticator.security.is_required(Some(coordinator)))
    }
    /// Whether this client must encrypt a TCP connection.
    fn requires_tls(&self, _startup: &Startup) -> bool {
        false
    }
    /// A cancel key for protocol 3.2, which replaces the session's secret.
    fn lengthen_cancel_key(&self, _session: &Self::Session) -> Option<Vec<u8>> {
        None
    }
    fn open_session(&self, principal: &Principal, startup: Startup) -> Result<Self::Session>;
    /// Cancels what a session of any core is doing, if the key is right. Says nothing about whether it was.
    async fn cancel(&self, process_id: i32, key: &[u8]);
}

/// What the door holds of a session while a call to it is under way.
pub(super) trait Watcher: Clone {
    /// The client is gone: the call is to end soon, with any result.
    fn give_up(&self);
    /// Resolves when what was started is to stop although the client has said nothing: a cancel request, a timeout.
    async fn stopped(&self) -> Error;
    /// Resolves when the connection is to end, whether or not anything runs.
    async fn terminated(&self) -> Error;
    async fn sleep(&self, time: Duration);
    /// The listener begins or ends to call [`Watcher::take_due_notices`] whenever it polls the session.
    fn set_polling(&self, _is_polling: bool) {}
    /// The notices that must be sent before the running statement goes on.
    fn take_due_notices(&self) -> Vec<Notice> {
        Vec::new()
    }
}

/// A connection's session.
pub(super) trait Backend {
    /// The statements of a simple query.
    type Script;
    /// One statement of a script.
    type Parsed;
    type Prepared: Description;
    /// Memory for a text and what is made of it, until dropped.
    type Memory;
    type Watcher: Watcher + 'static;

    fn process_id(&self) -> i32;
    fn secret(&self) -> i32;
    /// Says how the connection is encrypted.
    fn set_tls(&self, _tls: Option<TlsInfo>) {}
    /// Makes this a replication connection, if its role may have one.
    fn enable_replication(&mut self) -> Result<()> {
        Err(Error::unsupported("a replication connection"))
    }
    /// `None` unless this is a replication connection.
    fn replication(&mut self) -> Option<ReplicationCommands<'_>> {
        None
    }
    /// The TCP timers that its settings ask for.
    fn keepalive(&self) -> Keepalive {
        Keepalive::default()
    }
    /// All settings that are reported at the start.
    fn parameter_statuses(&self) -> Vec<(String, String)>;
    /// False if [`Backend::take_parameter_changes`] has nothing.
    fn has_parameter_changes(&self) -> bool {
        true
    }
    /// False if [`Backend::take_notices`] has nothing.
    fn has_notices(&self) -> bool {
        true
    }
    /// Reported settings that changed since the last call.
    fn take_parameter_changes(&mut self) -> Vec<(String, String)>;
    /// How values are read and written as text.
    fn style(&mut self) -> Style;
    /// The names of what a column's numbers stand for, for types that text shows by name.
    fn names_of(&mut self, column: &Column, data_type: DataType) -> Column;
    fn take_notices(&mut self) -> Vec<Notice>;
    /// Where its notifications arrive, once it has listened.
    fn inbox(&self) -> Option<Rc<Inbox>> {
        None
    }
    fn watcher(&self) -> Self::Watcher;
    /// How long the client may keep silent from now on.
    fn idle_limit(&self) -> Option<IdleLimit>;
    /// `I`, `T` or `E`.
    fn transaction_status(&self) -> u8;

    /// Waits for memory for a long text.
    async fn admit(&self, text: &str) -> Result<Self::Memory>;
    /// Checks the syntax of all statements, and gives their number.
    async fn parse_script(&mut self, text: &str) -> Result<(Self::Script, usize)>;
    async fn next_statement(&mut self, script: &mut Self::Script) -> Result<Option<Self::Parsed>>;
    async fn start_simple(&mut self, parsed: &Self::Parsed, statements_in_script: usize) -> Result<Started>;

    async fn prepare(&mut self, name: &str, text: &str, parameter_oids: &[u32]) -> Result<()>;
    /// 26000 when there is none of that name.
    async fn statement(&mut self, name: &str) -> Result<Rc<Self::Prepared>>;
    /// Runs work that may take long, so that other connections are served meanwhile and a timeout or a cancel request stops it.
    async fn run_long<T>(&mut self, work: impl FnOnce() -> Result<T>) -> Result<T>;
    /// With the portal's name comes whether the client has already sent its Execute right behind.
    async fn bind(&mut self, portal: (&str, bool), statement: Rc<Self::Prepared>, values: Vec<Value>) -> Result<()>;
    /// 34000 when there is no portal of that name.
    fn portal_statement(&mut self, portal: &str) -> Result<&Self::Prepared>;
    /// Starts a portal or continues a suspended one. `sync_follows`: the client has already sent the Sync that ends the
    /// batch right behind, so nothing else can join this statement's implicit transaction.
    async fn start_portal(&mut self, portal: &str, sync_follows: bool) -> Result<Started>;
    /// Which of the statements behind this portal [`Backend::expect_reads`] takes before it is started, if any.
    fn lookahead(&mut self, _portal: &str, _sync_follows: bool) -> Option<Lookahead> {
        None
    }
    /// The statement of this name if it is a read within reach, and if it has `text` where that is given.
    fn plain_read(&self, _name: &str, _text: Option<&str>, _reach: Reach) -> Option<Rc<Self::Prepared>> {
        None
    }
    /// Tells of the reads, with their parameters, that the client has already sent directly behind the next `start_portal`.
    fn expect_reads(&mut self, _reach: Reach, _reads: Vec<(Rc<Self::Prepared>, Vec<Value>)>) {}
    /// Begins a run of reads that need no portals, if this statement can be its first.
    fn begin_point_reads(&mut self, _first: &Rc<Self::Prepared>) -> Option<(PointReads<'_>, Rc<Prepared>)> {
        None
    }
    /// The run that was begun.
    fn point_reads(&mut self) -> Option<PointReads<'_>> {
        None
    }
    fn close_statement(&mut self, name: &str);
    fn close_portal(&mut self, name: &str);

    /// The next part of what was started last. After `rows_max` rows since then (0 = no limit; the same in every call of
    /// a run) it is `Suspended`, whether or not there are more.
    async fn fetch(&mut self, rows_max: usize) -> Result<Fetch>;
    /// The same without a limit, if it needs no wait.
    fn try_fetch(&mut self) -> Option<Fetch> {
        None
    }
    async fn copy_data(&mut self, bytes: &[u8]) -> Result<()>;
    /// The command tag.
    async fn copy_done(&mut self) -> Result<Tag>;
    /// The client gave up; the error to answer with.
    async fn copy_fail(&mut self, message: &str) -> Error;

    /// Ends the implicit transaction: at the end of a simple query and at Sync.
    async fn end_batch(&mut self) -> Result<()>;
    /// The same if it needs no wait; false otherwise.
    fn try_end_batch(&mut self) -> bool {
        false
    }
    /// An error was met: rolls back what must be.
    async fn fail(&mut self, error: &Error);
    /// The connection is over: rolls back and forgets everything.
    async fn close(&mut self);
}
