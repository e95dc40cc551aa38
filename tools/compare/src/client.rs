//! A client: one request after the other, the same loop for every engine.

use crate::{
    Result,
    engines::Session,
    requests::{Requests, key_in},
    rows::{self, KEY_BYTES, Key, Row},
    tally::Tally,
    workload::{Choice, Operation, Workload},
};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::time::Duration;

/// See the module.
pub struct Client {
    workload: &'static Workload,
    value_bytes: usize,
    /// It ends after so long, unless it has rows to go through once.
    limit: Duration,
    requests: Requests,
    random: SmallRng,
    tally: Tally,
    /// Requests made so far.
    made: usize,
    inserted: usize,
    /// Where rows to be written are put together.
    writing: Vec<Row>,
}

impl Client {
    pub fn new(
        workload: &'static Workload,
        value_bytes: usize,
        limit: Duration,
        requests: Requests,
        tally: Tally,
    ) -> Client {
        let random = SmallRng::seed_from_u64(requests.chosen.len() as u64);
        Client {
            workload,
            value_bytes,
            limit,
            requests,
            random,
            tally,
            made: 0,
            inserted: 0,
            writing: vec![Row::default(); workload.rows],
        }
    }

    /// Makes requests until the time is up, or else until it has been through all rows.
    pub async fn run<S: Session>(mut self, session: S) -> Result<Tally> {
        self.tally.begin();
        while !self.is_over() {
            let operations = match self.operation() {
                Operation::Insert if self.workload.fills() => self.fill(&session).await?,
                Operation::Insert => self.insert(&session).await?,
                Operation::Update => self.update(&session).await?,
                Operation::Read => self.read(&session).await?,
                Operation::ReadMany => self.read_many(&session).await?,
                Operation::Scan => self.scan(&session).await?,
                Operation::ReadUpdate => {
                    let key = self.read_next(&session).await?;
                    self.write(&session, &[key]).await?
                }
            };
            self.tally.acknowledge(operations);
            session.rest().await;
        }
        Ok(self.tally)
    }

    /// The most rows of one request.
    pub fn rows(&self) -> usize {
        self.workload.rows
    }

    fn is_over(&self) -> bool {
        match self.workload.is_once() {
            true => self.made >= self.requests.chosen.len(),
            false => self.tally.elapsed() >= self.limit,
        }
    }

    fn operation(&mut self) -> Operation {
        let operations = self.workload.operations;
        let mut drawn: u32 = if operations.len() == 1 { 0 } else { self.random.random_range(0..100) };
        for (operation, share) in operations {
            match drawn.checked_sub(*share) {
                None => return *operation,
                Some(rest) => drawn = rest,
            }
        }
        operations[0].0
    }

    /// The next row to read or update.
    fn next_key(&mut self) -> Key {
        let chosen = &self.requests.chosen;
        let place = match self.workload.choice {
            Choice::Latest => {
                let back = self.requests.back[self.made % self.requests.back.len()];
                chosen.len() - 1 - back as usize
            }
            _ => self.made % chosen.len(),
        };
        self.made += 1;
        key_in(self.workload, chosen[place])
    }

    /// Writes the next rows.
    async fn fill<S: Session>(&mut self, session: &S) -> Result<u64> {
        let rest = &self.requests.chosen[self.made..];
        let rows = rest.len().min(self.workload.rows);
        let keys: Vec<Key> = rest[..rows].iter().map(|number| key_in(self.workload, *number)).collect();
        self.made += rows;
        self.write(session, &keys).await
    }

    async fn insert<S: Session>(&mut self, session: &S) -> Result<u64> {
        let number = self.requests.new[self.inserted % self.requests.new.len()];
        self.inserted += 1;
        let written = self.write(session, &[key_in(self.workload, number)]).await?;
        self.tally.added += written;
        if self.workload.choice == Choice::Latest {
            self.requests.chosen.push(number);
        }
        Ok(written)
    }

    async fn update<S: Session>(&mut self, session: &S) -> Result<u64> {
        let key = self.next_key();
        self.write(session, &[key]).await
    }

    async fn write<S: Session>(&mut self, session: &S, keys: &[Key]) -> Result<u64> {
        for (row, key) in self.writing.iter_mut().zip(keys) {
            row.key = *key;
            rows::fill_value(key, self.random.random(), self.value_bytes, &mut row.value);
        }
        let rows = &self.writing[..keys.len()];
        session.write(rows).await?;
        self.tally.bytes_written += (rows.len() * (KEY_BYTES + self.value_bytes)) as u64;
        Ok(rows.len() as u64)
    }

    async fn read<S: Session>(&mut self, session: &S) -> Result<u64> {
        self.read_next(session).await?;
        Ok(1)
    }

    async fn read_many<S: Session>(&mut self, session: &S) -> Result<u64> {
        let keys: Vec<Key> = (0..self.rows()).map(|_| self.next_key()).collect();
        let mut right = 0;
        session
            .get_many(&keys, |key, value| right += usize::from(rows::is_value_of(key, value, self.value_bytes)))
            .await?;
        self.tally.wrong += (keys.len() - right) as u64;
        self.tally.bytes_read += (right * (KEY_BYTES + self.value_bytes)) as u64;
        Ok(keys.len() as u64)
    }

    async fn read_next<S: Session>(&mut self, session: &S) -> Result<Key> {
        let key = self.next_key();
        let mut found = None;
        let looking = session.get(&key, |value| found = Some(rows::is_value_of(&key, value, self.value_bytes)));
        looking.await?;
        let expected = if self.workload.choice == Choice::Missing { None } else { Some(true) };
        self.tally.wrong += u64::from(found != expected);
        self.tally.bytes_read += if found.is_some() { (KEY_BYTES + self.value_bytes) as u64 } else { 0 };
        Ok(key)
    }

    async fn scan<S: Session>(&mut self, session: &S) -> Result<u64> {
        let from = self.next_key();
        let wanted = match self.workload.operations {
            [_] => self.workload.rows,
            _ => self.random.random_range(1..=self.workload.rows),
        };
        let (mut rows, mut bytes, mut right, mut last) = (0, 0, true, [0; KEY_BYTES]);
        let visit = |key: &[u8], value: &[u8]| {
            // The first is the one that was asked for, and each lies behind the one before.
            right &= if rows == 0 { key == from } else { key > &last[..] };
            right &= rows::is_value_of(key, value, self.value_bytes);
            if let Ok(key) = key.try_into() {
                last = key;
            }
            rows += 1;
            bytes += key.len() + value.len();
            rows < wanted
        };
        session.scan(&from, visit).await?;
        self.tally.bytes_read += bytes as u64;
        self.tally.wrong += u64::from(!right || rows == 0);
        Ok(1)
    }
}
