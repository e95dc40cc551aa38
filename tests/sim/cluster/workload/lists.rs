//! Text to which numbers are appended.

use super::{Tables, Told, read};
use crate::cluster::{client::Client, trace::Trace};
use distdb::{base::value::Value, node::client::Rows};
use std::{cell::RefCell, time::Duration};

const KEYS: i64 = 3;

#[derive(Default)]
pub struct Lists {
    appends: RefCell<Vec<Append>>,
    reads: RefCell<Vec<Read>>,
}

struct Append {
    key: i64,
    item: i64,
    told: Told,
    ended: Duration,
}

struct Read {
    key: i64,
    began: Duration,
    items: Vec<i64>,
    who: String,
}

pub fn setup(tables: Tables) -> Vec<String> {
    let rows: Vec<String> = (0..KEYS).map(|key| format!("({key}, '')")).collect();
    vec![tables.create("lists", "k", "items TEXT", "1"), format!("INSERT INTO lists VALUES {}", rows.join(", "))]
}

pub fn probes() -> Vec<String> {
    (0..KEYS).map(|key| format!("UPDATE lists SET items = items || '' WHERE k = {key}")).collect()
}

fn items(rows: &Rows) -> Vec<i64> {
    match rows.first().and_then(|row| row.first()) {
        Some(Value::Text(text)) => text.split_terminator(',').filter_map(|item| item.parse().ok()).collect(),
        _ => Vec::new(),
    }
}

impl Lists {
    pub async fn step(&self, item: i64, client: &mut Client) {
        let key = client.random.below(KEYS as u64) as i64;
        if client.random.one_in(3) {
            let began = client.env.now();
            if let Ok((rows, _)) = client.run(&format!("SELECT items FROM lists WHERE k = {key}")).await {
                self.reads.borrow_mut().push(Read { key, began, items: items(&rows), who: client.who() });
            }
            return;
        }
        let answer = client.run(&format!("UPDATE lists SET items = items || '{item},' WHERE k = {key}")).await;
        self.appends.borrow_mut().push(Append { key, item, told: Told::of(&answer), ended: client.env.now() });
    }

    pub async fn read_all(&self, client: &mut Client) {
        for key in 0..KEYS {
            let began = client.env.now();
            let rows = read(client, &format!("SELECT items FROM lists WHERE k = {key}")).await;
            self.reads.borrow_mut().push(Read { key, began, items: items(&rows), who: client.who() });
        }
    }

    pub fn check(&self, trace: &Trace) {
        let (appends, reads) = (self.appends.borrow(), self.reads.borrow());
        for key in 0..KEYS {
            let Some(last) = reads.iter().rfind(|read| read.key == key) else { continue };
            for append in appends.iter().filter(|append| append.key == key) {
                let times = last.items.iter().filter(|item| **item == append.item).count();
                if times > 1 || !append.told.allows(times == 1) {
                    let Append { item, told, .. } = append;
                    trace.violation(format!("list {key} has {item} {times} times, and its client was told {told:?}"));
                }
            }
            for read in reads.iter().filter(|read| read.key == key) {
                let Read { began, items, who, .. } = read;
                let began_ms = began.as_secs_f64() * 1000.0;
                if !last.items.starts_with(items) {
                    let message = format!("list {key} was {items:?} for {who} at {began_ms:.3} ms");
                    trace.violation(format!("{message}, and is {:?} in the end", last.items));
                }
                let before = appends.iter().filter(|append| append.key == key && append.ended < *began);
                for append in before.filter(|append| append.told == Told::Done && !items.contains(&append.item)) {
                    let message = format!("list {key} was read by {who} at {began_ms:.3} ms without {}", append.item);
                    trace.violation(format!("{message}, which was acknowledged before"));
                }
            }
        }
    }
}
