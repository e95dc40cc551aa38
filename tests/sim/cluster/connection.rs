//! A client's connection to a node of the simulated cluster.
//!
//! The client runs on a machine of its own, which never fails. What it is told is what a client of PostgreSQL's protocol
//! would be told: an answer, an error, or nothing, when the connection breaks or it loses patience.

use super::machines::{Door, Machine};
use distdb::{
    base::sqlstate::SqlState,
    coordinator::{Session, Startup},
    env::{Env, TaskClass, signal::Signal},
    error::{Effect, Error},
    node::client::{Rows, run_script},
};
use std::{
    cell::{Cell, RefCell},
    fmt,
    rc::Rc,
    time::Duration,
};

/// After so long a client hangs up.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// Why a client does not have an answer.
#[derive(Clone, Debug)]
pub enum Failure {
    /// Nothing was done; the state and the message.
    Refused(SqlState, String),
    /// It may have been done.
    Unknown(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Refused(_, why) => write!(to, "refused: {why}"),
            Failure::Unknown(why) => write!(to, "unknown: {why}"),
        }
    }
}

/// What a statement gave: rows, and the command tag.
pub type Answer = Result<(Rows, String), Failure>;

/// See the module.
pub struct Connection {
    client: Env,
    door: Door,
    session: Rc<RefCell<Option<Session>>>,
    pub to: String,
}

/// The place of an answer. Left empty when the node dies.
#[derive(Default)]
struct Place {
    answer: RefCell<Option<Answer>>,
    /// The client has hung up.
    abandoned: Cell<bool>,
    over: Signal,
}

struct Pending(Rc<Place>);

impl Drop for Pending {
    fn drop(&mut self) {
        let broken = || Err(Failure::Unknown("the connection broke".into()));
        self.0.answer.borrow_mut().get_or_insert_with(broken);
        self.0.over.set();
    }
}

impl Connection {
    /// Connects to a core; `None` when nobody listens.
    pub fn open(client: &Env, machine: &Machine, core: u16) -> Option<Connection> {
        let door = machine.door(core)?;
        // Only a session with an address gets the defaults of its database.
        let is_scalable = door.coordinator.shard().catalog().database("distdb").is_some_and(|it| it.is_scalable);
        let remote = if is_scalable { "client".into() } else { String::new() };
        let startup = Startup { user: "distdb".into(), database: "distdb".into(), remote, ..Startup::default() };
        let session = door.coordinator.open_session(startup).ok()?;
        let to = format!("n{}.{core}", machine.id);
        Some(Connection { client: client.clone(), door, session: Rc::new(RefCell::new(Some(session))), to })
    }

    /// Whether another statement may be sent.
    pub fn is_open(&self) -> bool {
        self.session.borrow().is_some()
    }

    /// Whether the session has sent a warning since the last call.
    #[cfg(test)]
    pub fn take_warning(&self) -> bool {
        let notices = self.session.borrow_mut().as_mut().map(Session::take_notices);
        notices.into_iter().flatten().any(|notice| notice.severity == "WARNING")
    }

    /// Runs statements. After an unknown outcome by silence the connection is closed.
    pub async fn run(&self, text: &str) -> Answer {
        let Some(mut session) = self.session.take() else {
            return Err(Failure::Refused(SqlState::CONNECTION_FAILURE, "the connection is closed".into()));
        };
        let watcher = session.watcher();
        let (place, back, text) = (Rc::<Place>::default(), self.session.clone(), text.to_owned());
        let pending = Pending(place.clone());
        let work = async move {
            let outcome = run_script(&mut session, &text).await;
            if let Err(error) = &outcome {
                session.fail(error).await;
            }
            if !pending.0.abandoned.get() {
                *back.borrow_mut() = Some(session);
            }
            *pending.0.answer.borrow_mut() = Some(outcome.map_err(told));
            drop(pending);
        };
        self.door.env.spawn(TaskClass::Query, work).detach();
        let answered = async {
            while place.answer.borrow().is_none() {
                place.over.wait().await;
            }
        };
        if self.client.timeout(PATIENCE, answered).await.is_none() {
            place.abandoned.set(true);
            watcher.give_up();
            return Err(Failure::Unknown("the client lost patience".into()));
        }
        place.answer.take().unwrap_or_else(|| Err(Failure::Unknown("no answer".into())))
    }
}

fn told(error: Error) -> Failure {
    let text = match error.detail() {
        Some(detail) => format!("{} {}: {detail}", error.state(), error.message()),
        None => format!("{} {}", error.state(), error.message()),
    };
    match error.effect() {
        Effect::NotDone => Failure::Refused(error.state(), text),
        Effect::Unknown => Failure::Unknown(text),
    }
}
