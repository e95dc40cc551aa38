//! TPC-C (revision 5.11): its five transactions in their mix, and its twelve consistency conditions.
//!
//! This is no audited TPC-C. Clients have no keying or think times, so a few warehouses are enough to load a server; Delivery runs
//! at once and is not queued; and money is stored in cents. This file draws the inputs, [`tables`] has the schema and the first
//! rows, and [`checks`] the conditions. The statements of the transactions are in `target/postgres/tpcc.rs`.

pub mod checks;
pub mod tables;
#[cfg(test)]
mod tests;

use crate::operation::{Answer, Effect, Failure, Kind};
use rand::{RngExt, rngs::SmallRng};
use std::{
    ops::Range,
    sync::{
        OnceLock,
        atomic::{AtomicI64, Ordering},
    },
};

pub const DISTRICTS: i32 = 10;
const SYLLABLES: [&str; 10] = ["BAR", "OUGHT", "ABLE", "PRI", "PRES", "ESE", "ANTI", "CALLY", "ATION", "EING"];
/// The constants C of the non-uniform choice. Those for last names differ between loading and running, as clause 2.1.6.1 demands.
const C_LAST_LOAD: i32 = 157;
const C_LAST_RUN: i32 = 223;
const C_CUSTOMER: i32 = 259;
const C_ITEM: i32 = 7911;

/// The sizes of the tables.
#[derive(Clone, Copy, Debug)]
pub struct Scale {
    pub warehouses: i32,
    /// Divides the standard's numbers of items, customers and orders.
    pub shrink: i32,
}

impl Scale {
    pub fn items(self) -> i32 {
        100_000 / self.shrink
    }

    /// Of a district, which begins with one order of each.
    pub fn customers(self) -> i32 {
        3000 / self.shrink
    }

    /// The first orders of a district, which are loaded as delivered.
    pub fn delivered(self) -> i32 {
        self.customers() * 7 / 10
    }

    /// Every district has a customer with each of so many last names.
    fn names(self) -> i32 {
        self.customers() / 3
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct District {
    pub warehouse: i32,
    pub number: i32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Customer {
    Id(i32),
    /// The middle one of those with this last name, by first name.
    Named(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Line {
    pub item: i32,
    pub supplier: i32,
    pub quantity: i32,
}

/// A transaction with its inputs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transaction {
    /// The lines are sorted, so that two orders lock their stock in the same order.
    NewOrder {
        district: District,
        customer: i32,
        lines: Vec<Line>,
    },
    /// `home` is the customer's district.
    Payment {
        district: District,
        home: District,
        customer: Customer,
        cents: i64,
    },
    OrderStatus {
        district: District,
        customer: Customer,
    },
    Delivery {
        warehouse: i32,
        carrier: i32,
    },
    StockLevel {
        district: District,
        threshold: i32,
    },
}

impl Transaction {
    pub fn kind(&self) -> Kind {
        match self {
            Transaction::NewOrder { .. } => Kind::NewOrder,
            Transaction::Payment { .. } => Kind::Payment,
            Transaction::OrderStatus { .. } => Kind::OrderStatus,
            Transaction::Delivery { .. } => Kind::Delivery,
            Transaction::StockLevel { .. } => Kind::StockLevel,
        }
    }
}

/// How many orders, payments or deliveries a run has added.
#[derive(Default)]
struct Added {
    acknowledged: AtomicI64,
    /// At most so many more, by transactions whose outcome is unknown.
    unknown: AtomicI64,
}

/// One run on one target.
pub struct Tpcc {
    pub scale: Scale,
    /// The home warehouses of this generator's clients.
    homes: Range<i32>,
    /// The [`checks::TOTALS`] before the run, and what was added to each.
    before: OnceLock<Vec<i64>>,
    added: [Added; checks::TOTALS.len()],
}

impl Tpcc {
    pub fn new(scale: Scale, homes: Range<i32>) -> Tpcc {
        Tpcc { scale, homes, before: OnceLock::new(), added: Default::default() }
    }

    /// A client's next transaction. Each client has a home warehouse, and a district whose stock level it asks for.
    pub fn next(&self, rng: &mut SmallRng, client: usize) -> Transaction {
        let (client, warehouses) = (client as i32, self.homes.end - self.homes.start);
        let warehouse = self.homes.start + client % warehouses;
        let district = District { warehouse, number: rng.random_range(1..=DISTRICTS) };
        match rng.random_range(0..100) {
            0..45 => self.new_order(rng, district),
            45..88 => {
                let home = match self.remote(rng, warehouse, 15) {
                    Some(warehouse) => District { warehouse, number: rng.random_range(1..=DISTRICTS) },
                    None => district,
                };
                Transaction::Payment {
                    district,
                    home,
                    customer: self.customer(rng),
                    cents: rng.random_range(100..=500_000),
                }
            }
            88..92 => Transaction::OrderStatus { district, customer: self.customer(rng) },
            92..96 => Transaction::Delivery { warehouse, carrier: rng.random_range(1..=10) },
            _ => {
                let district = District { warehouse, number: client / warehouses % DISTRICTS + 1 };
                Transaction::StockLevel { district, threshold: rng.random_range(10..=20) }
            }
        }
    }

    fn new_order(&self, rng: &mut SmallRng, district: District) -> Transaction {
        let count = rng.random_range(5..=15);
        let lines = (0..count).map(|_| Line {
            item: non_uniform(rng, 8191, C_ITEM, self.scale.items()) + 1,
            supplier: self.remote(rng, district.warehouse, 1).unwrap_or(district.warehouse),
            quantity: rng.random_range(1..=10),
        });
        let mut lines: Vec<Line> = lines.collect();
        lines.sort_unstable();
        // One order in a hundred ends with an item that does not exist, and is rolled back.
        if rng.random_range(0..100) == 0 {
            lines[count - 1].item = self.scale.items() + 1;
        }
        Transaction::NewOrder { district, customer: self.customer_id(rng), lines }
    }

    /// Another warehouse, in so many of a hundred cases.
    fn remote(&self, rng: &mut SmallRng, own: i32, percent: u32) -> Option<i32> {
        let warehouses = self.scale.warehouses;
        (warehouses > 1 && rng.random_ratio(percent, 100))
            .then(|| (own - 1 + rng.random_range(1..warehouses)) % warehouses + 1)
    }

    fn customer(&self, rng: &mut SmallRng) -> Customer {
        match rng.random_ratio(60, 100) {
            true => Customer::Named(last_name(non_uniform(rng, 255, C_LAST_RUN, self.scale.names()))),
            false => Customer::Id(self.customer_id(rng)),
        }
    }

    fn customer_id(&self, rng: &mut SmallRng) -> i32 {
        non_uniform(rng, 1023, C_CUSTOMER, self.scale.customers()) + 1
    }

    /// Notes what a transaction has added, or may have.
    pub fn note(&self, transaction: &Transaction, result: &Result<Answer, Failure>) {
        let (added, most) = match transaction {
            Transaction::NewOrder { .. } => (&self.added[0], 1),
            Transaction::Payment { .. } => (&self.added[1], 1),
            Transaction::Delivery { .. } => (&self.added[2], DISTRICTS.into()),
            Transaction::OrderStatus { .. } | Transaction::StockLevel { .. } => return,
        };
        match result {
            Ok(answer) => added.acknowledged.fetch_add(answer.rows() as i64, Ordering::Relaxed),
            Err(failure) if failure.effect == Effect::Unknown => added.unknown.fetch_add(most, Ordering::Relaxed),
            Err(_) => return,
        };
    }
}

/// The standard's NURand over `0..count`.
fn non_uniform(rng: &mut SmallRng, a: i32, c: i32, count: i32) -> i32 {
    ((rng.random_range(0..=a) | rng.random_range(0..count)) + c) % count
}

fn last_name(number: i32) -> String {
    [number / 100, number / 10 % 10, number % 10].map(|digit| SYLLABLES[digit as usize]).concat()
}
