//! A client that connects to some node, and to another one when that fails.

use super::{
    connection::{Answer, Connection, Failure},
    machines::{Door, Machines},
};
use distdb::{
    base::generate::Random,
    base::{ids::NodeId, sqlstate::SqlState},
    env::Env,
};
use std::{rc::Rc, time::Duration};

/// See the module.
pub struct Client {
    pub env: Env,
    pub random: Random,
    machines: Rc<Machines>,
    connection: Option<Connection>,
    number: u64,
    /// The node to connect to, if it may not be any.
    pub only: Option<NodeId>,
}

impl Client {
    /// One that has not connected yet.
    pub fn new(env: &Env, machines: &Rc<Machines>, random: Random, number: u64) -> Client {
        Client { env: env.clone(), random, machines: machines.clone(), connection: None, number, only: None }
    }

    /// Who asks whom, for traces.
    pub fn who(&self) -> String {
        let to = self.connection.as_ref().map_or("nobody", |connection| &connection.to);
        format!("c{}→{to}", self.number)
    }

    /// Connects if it is not connected; false if nobody listens.
    pub fn connect(&mut self) -> bool {
        if self.connection.as_ref().is_some_and(Connection::is_open) {
            return true;
        }
        let machines = &self.machines;
        let chosen = match self.only {
            Some(only) => only.0 as usize - 1,
            None => self.random.below(machines.all.len() as u64) as usize,
        };
        let core = self.random.below(machines.all[chosen].cores.get().into()) as u16;
        self.connection = Connection::open(&self.env, &machines.all[chosen], core);
        self.connection.is_some()
    }

    /// A core of some node, for calls that need no session; `None` if that node does not serve.
    pub fn any_door(&mut self) -> Option<Door> {
        let machine = &self.machines.all[self.random.below(self.machines.all.len() as u64) as usize];
        machine.door(self.random.below(machine.cores.get().into()) as u16)
    }

    /// Whether its connection has got a warning since the last call.
    #[cfg(test)]
    pub fn take_warning(&self) -> bool {
        self.connection.as_ref().is_some_and(Connection::take_warning)
    }

    /// Hangs up.
    pub fn disconnect(&mut self) {
        self.connection = None;
    }

    /// Runs statements; refused if nobody listens.
    pub async fn run(&mut self, text: &str) -> Answer {
        self.env.sleep(Duration::from_micros(20 + self.random.below(200))).await;
        if !self.connect() {
            return Err(Failure::Refused(SqlState::CANNOT_CONNECT_NOW, "nobody listens".into()));
        }
        let Some(connection) = &self.connection else {
            return Err(Failure::Refused(SqlState::CANNOT_CONNECT_NOW, "nobody listens".into()));
        };
        let answer = connection.run(text).await;
        let note = match &answer {
            Ok((rows, tag)) if rows.len() < 9 => format!("{tag} {}", show(rows)),
            Ok((rows, tag)) => format!("{tag} {} rows", rows.len()),
            Err(failure) => failure.to_string(),
        };
        self.machines.trace.note(format!("{}  {text}  =>  {note}", self.who()));
        let kind = match &answer {
            Ok(_) => "statements done",
            Err(Failure::Refused(state, message)) => {
                // XX000 and its kin are for broken invariants, and no fault may bring one about.
                if state.as_str().starts_with("XX") {
                    self.machines.trace.violation(format!("{}  {text}: {message}", self.who()));
                }
                "statements refused"
            }
            Err(Failure::Unknown(_)) => "statements unknown",
        };
        self.machines.trace.count(kind, 1);
        answer
    }
}

fn show(rows: &distdb::node::client::Rows) -> String {
    let rows = rows.iter().map(|row| {
        let values: Vec<String> = row.iter().map(|value| format!("{value:?}")).collect();
        values.join(" ")
    });
    rows.collect::<Vec<_>>().join(" | ")
}
