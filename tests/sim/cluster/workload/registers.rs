//! Single rows that are read, written, and exchanged when they have a value.

use super::{Tables, Told, number, read};
use crate::cluster::{
    client::Client,
    linearizable::{Action, Operation, is_linearizable, stale_read},
    trace::Trace,
};
use std::{cell::RefCell, collections::BTreeMap, time::Duration};

const KEYS: i64 = 5;

#[derive(Default)]
pub struct Registers {
    history: RefCell<BTreeMap<i64, Vec<Operation>>>,
    /// The value read or written last, for exchanges that have a chance.
    last: RefCell<BTreeMap<i64, i64>>,
}

pub fn setup(tables: Tables) -> Vec<String> {
    let rows: Vec<String> = (0..KEYS).map(|key| format!("({key}, 0)")).collect();
    vec![tables.create("registers", "k", "v BIGINT", "2"), format!("INSERT INTO registers VALUES {}", rows.join(", "))]
}

pub fn probes() -> Vec<String> {
    (0..KEYS).map(|key| format!("UPDATE registers SET v = v WHERE k = {key}")).collect()
}

impl Registers {
    /// One operation; `fresh` is a value that nobody else writes.
    pub async fn step(&self, fresh: i64, client: &mut Client) {
        let key = client.random.below(KEYS as u64) as i64;
        let known = self.last.borrow().get(&key).copied().unwrap_or(0);
        let (text, action) = match client.random.below(6) {
            0 | 1 => (format!("SELECT v FROM registers WHERE k = {key}"), Action::Read(0)),
            // By a snapshot of the tablets that are read.
            2 if fresh % 3 == 0 => {
                let other = (key + 1) % KEYS;
                (
                    format!("SELECT a.v FROM registers a, registers b WHERE a.k = {key} AND b.k = {other}"),
                    Action::Read(0),
                )
            }
            // By a snapshot.
            2 => (format!("SELECT v FROM registers WHERE k + 0 = {key}"), Action::Read(0)),
            3 | 4 => (format!("UPDATE registers SET v = {fresh} WHERE k = {key}"), Action::Write(fresh)),
            _ => (
                format!("UPDATE registers SET v = {fresh} WHERE k = {key} AND v = {known}"),
                Action::Exchange(known, fresh, None),
            ),
        };
        self.run(key, &text, action, client).await;
    }

    async fn run(&self, key: i64, text: &str, mut action: Action, client: &mut Client) {
        let began = client.env.now();
        let answer = client.run(text).await;
        let told = Told::of(&answer);
        let is_read = matches!(action, Action::Read(_));
        if told == Told::NotDone || told == Told::Unknown && is_read {
            return;
        }
        if let Ok((rows, tag)) = &answer {
            match &mut action {
                Action::Read(value) => *value = rows.first().map_or(-1, |row| number(row, 0)),
                Action::Exchange(.., exchanged) => *exchanged = Some(tag == "UPDATE 1"),
                // A row that is there is found.
                Action::Write(_) if tag != "UPDATE 1" => action = Action::Read(-1),
                Action::Write(_) => {}
            }
        }
        match action {
            Action::Read(value) | Action::Write(value) | Action::Exchange(_, value, Some(true)) => {
                self.last.borrow_mut().insert(key, value);
            }
            Action::Exchange(..) => {}
        }
        let ended = (told == Told::Done).then(|| client.env.now());
        let operation = Operation { began, ended, action, who: client.who() };
        self.history.borrow_mut().entry(key).or_default().push(operation);
    }

    pub async fn read_all(&self, client: &mut Client) {
        for key in 0..KEYS {
            let text = format!("SELECT v FROM registers WHERE k = {key}");
            let began = client.env.now();
            let rows = read(client, &text).await;
            let action = Action::Read(rows.first().map_or(-1, |row| number(row, 0)));
            let operation = Operation { began, ended: Some(client.env.now()), action, who: client.who() };
            self.history.borrow_mut().entry(key).or_default().push(operation);
        }
    }

    pub fn check(&self, trace: &Trace) {
        let millis = |time: Duration| time.as_secs_f64() * 1000.0;
        for (key, history) in &*self.history.borrow() {
            if is_linearizable(0, history) {
                continue;
            }
            if let Some((Operation { began, who, action, .. }, missed)) = stale_read(0, history) {
                let message = format!("register {key} was read by {who} at {:.3} ms: {action:?}", millis(*began));
                trace.violation(format!("{message} without {missed}, which was acknowledged before"));
            }
            let lines = history.iter().map(|Operation { began, ended, action, who }| {
                let ended = ended.map_or("?".into(), |ended| format!("{:.3}", millis(ended)));
                format!("    {:.3} to {ended}: {who} {action:?}", millis(*began))
            });
            let lines: Vec<String> = lines.collect();
            trace.violation(format!("register {key} is not linearizable:\n{}", lines.join("\n")));
        }
    }
}
