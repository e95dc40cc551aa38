//! A target in memory, right by default and wrong on request: the control for verification.

use crate::{
    operation::{Answer, Failure, Operation, Row, Transfer},
    workload::{BALANCE_START, Plan, Tables},
};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

/// What it does wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    None,
    /// Acknowledges the n-th write and forgets it.
    LoseWrite(u64),
    /// Acknowledges the n-th write, which must be an insert, and keeps it as a divergent row only.
    Diverge(u64),
    /// Answers the n-th write with "lost" although it was done.
    LoseAnswer(u64),
    /// Says no to the n-th write and does it all the same.
    DoRefused(u64),
    /// Fails every n-th request with 40001, having done nothing.
    Conflict(u64),
    /// Stores another payload at the n-th write.
    Corrupt(u64),
    /// Withdraws at the n-th transfer and does not deposit.
    HalfTransfer(u64),
    /// Finds no job for any claim.
    HideJobs,
}

#[derive(Default)]
struct State {
    rows: BTreeMap<u64, (u64, String)>,
    accounts: BTreeMap<u64, i64>,
    transfers: BTreeMap<u64, Transfer>,
    divergent: Vec<String>,
    requests: u64,
    writes: u64,
}

#[derive(Clone)]
pub struct Fake {
    state: Arc<Mutex<State>>,
    plan: Arc<Plan>,
    fault: Fault,
    pub name: &'static str,
    /// While it is down, it neither connects nor answers.
    pub down: Arc<AtomicBool>,
    /// The stored state of its data set.
    pub register: Arc<Mutex<Option<String>>>,
    pub connections: Arc<AtomicU64>,
}

impl Fake {
    pub fn new(plan: &Arc<Plan>, fault: Fault) -> Fake {
        Fake {
            state: Arc::default(),
            plan: plan.clone(),
            fault,
            name: "fake",
            down: Arc::default(),
            register: Arc::default(),
            connections: Arc::default(),
        }
    }

    /// Another node with the same data.
    pub fn beside(&self, name: &'static str) -> Fake {
        Fake { name, down: Arc::default(), ..self.clone() }
    }

    pub fn divergent_rows(&self) -> Vec<String> {
        self.state.lock().expect("no panic").divergent.clone()
    }

    pub fn connect(&self) -> Result<Fake, Failure> {
        if self.down.load(Ordering::Relaxed) {
            return Err(Failure::new("connect", "it is down").reconnect());
        }
        self.connections.fetch_add(1, Ordering::Relaxed);
        Ok(self.clone())
    }

    pub fn clean_up(&self) -> Result<(), Failure> {
        *self.state.lock().expect("no panic") = State::default();
        Ok(())
    }

    pub fn fill(&self, plan: &Plan) -> Result<(), Failure> {
        let mut state = self.state.lock().expect("no panic");
        for id in if plan.workload.loads_in_parts() { plan.own.clone() } else { 0..plan.loaded } {
            match plan.workload.tables() {
                Tables::Bank => drop(state.accounts.insert(id, BALANCE_START)),
                _ => drop(state.rows.insert(id, (0, plan.content.payload(id, 0)))),
            }
        }
        Ok(())
    }

    pub fn execute(&self, operation: &Operation) -> Result<Answer, Failure> {
        if self.down.load(Ordering::Relaxed) {
            return Err(Failure::new("lost", "it is down").unknown().reconnect());
        }
        let mut state = self.state.lock().expect("no panic");
        state.requests += 1;
        if let Fault::Conflict(every) = self.fault
            && state.requests.is_multiple_of(every)
        {
            return Err(Failure { retry: true, ..Failure::new("40001", "again") });
        }
        self.read(&state, operation).map_or_else(|| self.write(&mut state, operation), Ok)
    }

    fn read(&self, state: &State, operation: &Operation) -> Option<Answer> {
        let row = |(id, (version, payload)): (&u64, &(u64, String))| Row {
            id: *id,
            version: *version,
            payload: payload.clone(),
        };
        Some(match operation {
            Operation::Read { id } => Answer::Row(state.rows.get_key_value(id).map(row)),
            Operation::Scan { from, rows } => {
                Answer::Rows(state.rows.range(from..).take(*rows as usize).map(row).collect())
            }
            Operation::ReadBatch { ids } => {
                Answer::Rows(ids.iter().filter_map(|id| state.rows.get_key_value(id)).map(row).collect())
            }
            Operation::Claim if self.fault == Fault::HideJobs => Answer::Rows(Vec::new()),
            Operation::Sum => Answer::Sum(state.accounts.values().sum()),
            Operation::Accounts { from, rows } => {
                let accounts = state.accounts.range(from..).take(*rows as usize);
                Answer::Accounts(accounts.map(|(id, balance)| (*id, *balance)).collect())
            }
            Operation::Transfers { from, rows } => {
                Answer::Transfers(state.transfers.range(from..).take(*rows as usize).map(|(_, note)| *note).collect())
            }
            _ => return None,
        })
    }

    fn write(&self, state: &mut State, operation: &Operation) -> Result<Answer, Failure> {
        state.writes += 1;
        let number = state.writes;
        let answer = match operation {
            Operation::Claim => self.read(state, &Operation::Scan { from: 0, rows: 1 }),
            _ => None,
        };
        if let (true, Operation::Insert { id }) = (self.fault == Fault::Diverge(number), operation) {
            state.divergent.push(format!(r#"{{"id": {id}, "version": 0}}"#));
        } else if self.fault != Fault::LoseWrite(number) {
            self.apply(state, operation, number);
        }
        match self.fault {
            Fault::LoseAnswer(at) if at == number => Err(Failure::new("lost", "no answer").unknown().reconnect()),
            Fault::DoRefused(at) if at == number => Err(Failure::new("23514", "no")),
            _ => Ok(answer.unwrap_or(Answer::Written(1))),
        }
    }

    fn apply(&self, state: &mut State, operation: &Operation, number: u64) {
        let payload = |id, version| match self.fault {
            Fault::Corrupt(at) if at == number => "something else".to_string(),
            _ => self.plan.content.payload(id, version),
        };
        match operation {
            Operation::Insert { id } => drop(state.rows.insert(*id, (0, payload(*id, 0)))),
            Operation::Update { id, version } | Operation::ReadUpdate { id, version } => {
                state.rows.insert(*id, (*version, payload(*id, *version)));
            }
            Operation::WriteBatch { ids, version } => {
                state.rows.extend(ids.iter().map(|id| (*id, (*version, payload(*id, *version)))))
            }
            Operation::Claim => drop(state.rows.pop_first()),
            Operation::Increment { id } => state.rows.entry(*id).or_default().0 += 1,
            Operation::Load { from, to } => state.rows.extend((*from..*to).map(|id| (id, (0, payload(id, 0))))),
            Operation::Transfer { id, source, destination, amount } => {
                *state.accounts.entry(*source).or_default() -= amount;
                if self.fault != Fault::HalfTransfer(number) {
                    *state.accounts.entry(*destination).or_default() += amount;
                }
                let (id, source, destination, amount) = (*id, *source, *destination, *amount);
                state.transfers.insert(id, Transfer { id, source, destination, amount });
            }
            other => panic!("{other:?} writes nothing"),
        }
    }
}
