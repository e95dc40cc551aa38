//! The nine tables of TPC-C, and the rows that they begin with (clause 4.3), as text for COPY.

use super::{C_LAST_LOAD, DISTRICTS, Scale, last_name, non_uniform};
use rand::{RngExt, distr::Alphanumeric, rngs::SmallRng, seq::SliceRandom};
use std::{fmt::Write, ops::RangeInclusive};

/// Each customer has paid this once.
const FIRST_PAYMENT_CENTS: i64 = 1000;
const LOADED_AT: &str = "2025-01-01 00:00:00";
const NULL: &str = "\\N";

pub struct Table {
    pub name: &'static str,
    columns: &'static str,
    /// The column that distdb places rows by, so that those of a warehouse lie together. Empty: the primary key.
    warehouse: &'static str,
}

pub const TABLES: [Table; 9] = [
    Table {
        name: "tpcc_item",
        columns: "i_id int PRIMARY KEY, i_im_id int, i_name varchar(24), i_price bigint, i_data varchar(50)",
        warehouse: "",
    },
    Table {
        name: "tpcc_warehouse",
        columns: "w_id int PRIMARY KEY, w_name varchar(10), w_street_1 varchar(20), w_street_2 varchar(20), \
                  w_city varchar(20), w_state char(2), w_zip char(9), w_tax numeric(4, 4), w_ytd bigint",
        warehouse: "",
    },
    Table {
        name: "tpcc_stock",
        columns: "s_w_id int, s_i_id int, s_quantity int, s_dist_01 char(24), s_dist_02 char(24), s_dist_03 char(24), \
                  s_dist_04 char(24), s_dist_05 char(24), s_dist_06 char(24), s_dist_07 char(24), s_dist_08 char(24), \
                  s_dist_09 char(24), s_dist_10 char(24), s_ytd int, s_order_cnt int, s_remote_cnt int, \
                  s_data varchar(50), PRIMARY KEY (s_w_id, s_i_id)",
        warehouse: "s_w_id",
    },
    Table {
        name: "tpcc_district",
        columns: "d_w_id int, d_id int, d_name varchar(10), d_street_1 varchar(20), d_street_2 varchar(20), \
                  d_city varchar(20), d_state char(2), d_zip char(9), d_tax numeric(4, 4), d_ytd bigint, d_next_o_id int, \
                  PRIMARY KEY (d_w_id, d_id)",
        warehouse: "d_w_id",
    },
    Table {
        name: "tpcc_customer",
        columns: "c_w_id int, c_d_id int, c_id int, c_first varchar(16), c_middle char(2), c_last varchar(16), \
                  c_street_1 varchar(20), c_street_2 varchar(20), c_city varchar(20), c_state char(2), c_zip char(9), \
                  c_phone char(16), c_since timestamp, c_credit char(2), c_credit_lim bigint, c_discount numeric(4, 4), \
                  c_balance bigint, c_ytd_payment bigint, c_payment_cnt int, c_delivery_cnt int, c_data varchar(500), \
                  PRIMARY KEY (c_w_id, c_d_id, c_id)",
        warehouse: "c_w_id",
    },
    Table {
        name: "tpcc_history",
        columns: "h_c_w_id int, h_c_d_id int, h_c_id int, h_w_id int, h_d_id int, h_date timestamp, h_amount bigint, \
                  h_data varchar(24)",
        warehouse: "",
    },
    Table {
        name: "tpcc_order",
        columns: "o_w_id int, o_d_id int, o_id int, o_c_id int, o_entry_d timestamp, o_carrier_id int, o_ol_cnt int, \
                  o_all_local int, PRIMARY KEY (o_w_id, o_d_id, o_id)",
        warehouse: "o_w_id",
    },
    Table {
        name: "tpcc_new_order",
        columns: "no_w_id int, no_d_id int, no_o_id int, PRIMARY KEY (no_w_id, no_d_id, no_o_id)",
        warehouse: "no_w_id",
    },
    Table {
        name: "tpcc_order_line",
        columns: "ol_w_id int, ol_d_id int, ol_o_id int, ol_number int, ol_i_id int, ol_supply_w_id int, \
                  ol_delivery_d timestamp, ol_quantity int, ol_amount bigint, ol_dist_info char(24), \
                  PRIMARY KEY (ol_w_id, ol_d_id, ol_o_id, ol_number)",
        warehouse: "ol_w_id",
    },
];

pub const INDEXES: [&str; 2] = [
    "CREATE INDEX tpcc_customer_name ON tpcc_customer (c_w_id, c_d_id, c_last, c_first)",
    "CREATE INDEX tpcc_order_customer ON tpcc_order (o_w_id, o_d_id, o_c_id, o_id)",
];

impl Table {
    pub fn creation(&self, is_distdb: bool) -> String {
        let Table { name, columns, warehouse } = self;
        let placement = if is_distdb && !warehouse.is_empty() {
            format!(" PARTITION BY HASH ({warehouse})")
        } else {
            String::new()
        };
        format!("CREATE TABLE {name} ({columns}){placement}")
    }
}

/// Appends a line with these fields. Writing to a string cannot fail.
macro_rules! row {
    ($text:expr, $first:expr $(, $field:expr)* $(,)?) => {{
        let _ = write!($text, "{}", $first);
        $(let _ = write!($text, "\t{}", $field);)*
        $text.push('\n');
    }};
}

/// The rows of `tpcc_item`.
pub fn items(rng: &mut SmallRng, scale: Scale) -> String {
    let mut items = String::new();
    for id in 1..=scale.items() {
        row!(items, id, rng.random_range(1..=10_000), text(rng, 14..=24), rng.random_range(100..=10_000), brand(rng));
    }
    items
}

/// The rows of one warehouse, in the order of the [`TABLES`] after the first.
pub fn warehouse(rng: &mut SmallRng, scale: Scale, w: i32) -> [String; 8] {
    let [mut warehouse, mut stock, mut districts, mut customers, mut history] = [const { String::new() }; 5];
    let mut orders = [const { String::new() }; 3];
    let district_ytd = i64::from(scale.customers()) * FIRST_PAYMENT_CENTS;
    row!(warehouse, w, text(rng, 6..=10), address(rng), rate(rng, 2000), district_ytd * i64::from(DISTRICTS));
    for item in 1..=scale.items() {
        let per_district: Vec<String> = (0..DISTRICTS).map(|_| text(rng, 24..=24)).collect();
        row!(stock, w, item, rng.random_range(10..=100), per_district.join("\t"), 0, 0, 0, brand(rng));
    }
    for d in 1..=DISTRICTS {
        row!(districts, w, d, text(rng, 6..=10), address(rng), rate(rng, 2000), district_ytd, scale.customers() + 1);
        for c in 1..=scale.customers() {
            let name = if c <= scale.names() { c - 1 } else { non_uniform(rng, 255, C_LAST_LOAD, scale.names()) };
            let person =
                format!("{}\tOE\t{}\t{}\t{}", text(rng, 8..=16), last_name(name), address(rng), digits(rng, 16));
            let credit = if rng.random_ratio(1, 10) { "BC" } else { "GC" };
            let account = format!("5000000\t{}\t-{FIRST_PAYMENT_CENTS}\t{FIRST_PAYMENT_CENTS}\t1\t0", rate(rng, 5000));
            row!(customers, w, d, c, person, LOADED_AT, credit, account, text(rng, 300..=500));
            row!(history, w, d, c, w, d, LOADED_AT, FIRST_PAYMENT_CENTS, text(rng, 12..=24));
        }
        add_orders(rng, scale, (w, d), &mut orders);
    }
    let [orders, new_orders, lines] = orders;
    [warehouse, stock, districts, customers, history, orders, new_orders, lines]
}

fn add_orders(rng: &mut SmallRng, scale: Scale, (w, d): (i32, i32), [orders, new_orders, lines]: &mut [String; 3]) {
    let mut customers: Vec<i32> = (1..=scale.customers()).collect();
    customers.shuffle(rng);
    for (o, customer) in (1..).zip(customers) {
        let (is_delivered, count) = (o <= scale.delivered(), rng.random_range(5..=15));
        let carrier = if is_delivered { rng.random_range(1..=10).to_string() } else { NULL.into() };
        row!(orders, w, d, o, customer, LOADED_AT, carrier, count, 1);
        if !is_delivered {
            row!(new_orders, w, d, o);
        }
        for number in 1..=count {
            let (delivered, cents) = if is_delivered { (LOADED_AT, 0) } else { (NULL, rng.random_range(1..=999_999)) };
            row!(
                lines,
                w,
                d,
                o,
                number,
                rng.random_range(1..=scale.items()),
                w,
                delivered,
                5,
                cents,
                text(rng, 24..=24)
            );
        }
    }
}

fn text(rng: &mut SmallRng, length: RangeInclusive<usize>) -> String {
    (0..rng.random_range(length)).map(|_| char::from(rng.sample(Alphanumeric))).collect()
}

fn digits(rng: &mut SmallRng, length: usize) -> String {
    (0..length).map(|_| char::from(rng.random_range(b'0'..=b'9'))).collect()
}

/// Two streets, a city, a state and a zip code.
fn address(rng: &mut SmallRng) -> String {
    let [first, second, city] = [(); 3].map(|()| text(rng, 10..=20));
    format!("{first}\t{second}\t{city}\t{}\t{}11111", text(rng, 2..=2), digits(rng, 4))
}

/// A tax or a discount of up to so many ten-thousandths.
fn rate(rng: &mut SmallRng, most: u32) -> String {
    format!("0.{:04}", rng.random_range(0..=most))
}

/// The description of an item. One in ten is marked as a brand.
fn brand(rng: &mut SmallRng) -> String {
    const MARK: &str = "ORIGINAL";
    let mut data = text(rng, 26..=50);
    if rng.random_ratio(1, 10) {
        let at = rng.random_range(0..=data.len() - MARK.len());
        data.replace_range(at..at + MARK.len(), MARK);
    }
    data
}
