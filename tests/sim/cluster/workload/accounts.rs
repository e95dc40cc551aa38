//! Transfers between accounts, each with a receipt.

use super::{Tables, Told, number, read};
use crate::cluster::{client::Client, connection::Failure, trace::Trace};
use std::{cell::RefCell, collections::BTreeMap};

const ACCOUNTS: i64 = 8;
const OPENING: i64 = 100;

#[derive(Default)]
pub struct Accounts {
    told: RefCell<BTreeMap<i64, Told>>,
}

pub fn setup(tables: Tables) -> Vec<String> {
    let rows: Vec<String> = (0..ACCOUNTS).map(|account| format!("({account}, {OPENING})")).collect();
    vec![
        tables.create("accounts", "id", "balance BIGINT", "3,6"),
        tables.create("receipts", "id", "payer INT, payee INT, amount BIGINT", "200"),
        format!("INSERT INTO accounts VALUES {}", rows.join(", ")),
    ]
}

pub fn probes() -> Vec<String> {
    (0..ACCOUNTS).map(|account| format!("UPDATE accounts SET balance = balance + 0 WHERE id = {account}")).collect()
}

impl Accounts {
    pub async fn step(&self, transfer: i64, client: &mut Client, trace: &Trace) {
        if client.random.one_in(8) {
            return audit(client, trace).await;
        }
        if client.random.one_in(3) {
            if let Ok((rows, _)) = client.run("SELECT sum(balance)::BIGINT, count(*) FROM accounts").await {
                check_sum(&rows[0], client, trace);
            }
            return;
        }
        let told = self.transfer(transfer, client).await;
        self.told.borrow_mut().insert(transfer, told);
    }

    async fn transfer(&self, transfer: i64, client: &mut Client) -> Told {
        let (from, amount) = (client.random.below(ACCOUNTS as u64) as i64, 1 + client.random.below(20));
        let to = (from + 1 + client.random.below(ACCOUNTS as u64 - 1) as i64) % ACCOUNTS;
        let statements = [
            "BEGIN ISOLATION LEVEL REPEATABLE READ".into(),
            format!("UPDATE accounts SET balance = balance - {amount} WHERE id = {from}"),
            format!("UPDATE accounts SET balance = balance + {amount} WHERE id = {to}"),
            format!("INSERT INTO receipts VALUES ({transfer}, {from}, {to}, {amount})"),
        ];
        for statement in &statements {
            if let Err(failure) = client.run(statement).await {
                // Nothing was committed: whatever became of the statement, the transaction cannot be there.
                if matches!(failure, Failure::Unknown(_)) || client.run("ROLLBACK").await.is_err() {
                    client.disconnect();
                }
                return Told::NotDone;
            }
        }
        let answer = client.run("COMMIT").await;
        match &answer {
            // A transaction that had failed is rolled back.
            Ok((_, tag)) if tag != "COMMIT" => Told::NotDone,
            answer => {
                if answer.is_err() {
                    client.disconnect();
                }
                Told::of(answer)
            }
        }
    }

    pub async fn check(&self, client: &mut Client, trace: &Trace) {
        let rows = read(client, "SELECT sum(balance)::BIGINT, count(*) FROM accounts").await;
        check_sum(&rows[0], client, trace);
        let mut expected: BTreeMap<i64, i64> = (0..ACCOUNTS).map(|account| (account, OPENING)).collect();
        let receipts = read(client, "SELECT id, payer, payee, amount FROM receipts").await;
        for row in &receipts {
            *expected.entry(number(row, 1)).or_default() -= number(row, 3);
            *expected.entry(number(row, 2)).or_default() += number(row, 3);
        }
        for row in &read(client, "SELECT id, balance FROM accounts").await {
            let (account, balance) = (number(row, 0), number(row, 1));
            if expected.get(&account) != Some(&balance) {
                let message = format!("account {account} has {balance}, and receipts say {:?}", expected.get(&account));
                trace.violation(format!("{}: {message}", client.who()));
            }
        }
        for (transfer, told) in &*self.told.borrow() {
            let is_there = receipts.iter().any(|row| number(row, 0) == *transfer);
            if !told.allows(is_there) {
                let message = format!("transfer {transfer} is there: {is_there}, and its client was told {told:?}");
                trace.violation(format!("{}: {message}", client.who()));
            }
        }
    }
}

/// Reads one account after the other, in one transaction.
async fn audit(client: &mut Client, trace: &Trace) {
    let mut sum = 0;
    for account in 0..ACCOUNTS {
        let begin = if account == 0 { "BEGIN ISOLATION LEVEL REPEATABLE READ; " } else { "" };
        match client.run(&format!("{begin}SELECT balance FROM accounts WHERE id = {account}")).await {
            Ok((rows, _)) => sum += rows.first().map_or(0, |row| number(row, 0)),
            Err(_) => return client.disconnect(),
        }
    }
    if sum != ACCOUNTS * OPENING {
        trace.violation(format!("{} saw accounts that do not add up: {sum}, one by one", client.who()));
    }
    client.disconnect();
}

fn check_sum(row: &[distdb::base::value::Value], client: &Client, trace: &Trace) {
    if (number(row, 0), number(row, 1)) != (ACCOUNTS * OPENING, ACCOUNTS) {
        trace.violation(format!("{} saw accounts that do not add up: {row:?}", client.who()));
    }
}
