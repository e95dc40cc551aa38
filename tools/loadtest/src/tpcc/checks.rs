//! The consistency conditions of TPC-C (clause 3.3.2), and a comparison of the tables with what was acknowledged.

use super::{DISTRICTS, Scale, Tpcc};
use crate::{operation::Failure, target::Target, verify::Verification};
use std::sync::atomic::Ordering;

/// What transactions add, with the query that counts it and its column for the home warehouse.
pub const TOTALS: [(&str, (&str, &str)); 3] = [
    ("orders", ("SELECT count(*) FROM tpcc_order", "o_w_id")),
    ("payments", ("SELECT count(*) FROM tpcc_history", "h_w_id")),
    ("deliveries", ("SELECT sum(c_delivery_cnt) FROM tpcc_customer", "c_w_id")),
];

const ORDERS: &str =
    "SELECT o_w_id w, o_d_id d, count(*) n, max(o_id) high, sum(o_ol_cnt) lines FROM tpcc_order GROUP BY 1, 2";
const NEW_ORDERS: &str =
    "SELECT no_w_id w, no_d_id d, count(*) n, min(no_o_id) low, max(no_o_id) high FROM tpcc_new_order GROUP BY 1, 2";
const LINES: &str = "SELECT ol_w_id w, ol_d_id d, ol_o_id o, count(*) n, count(ol_delivery_d) delivered, \
                     sum(CASE WHEN ol_delivery_d IS NULL THEN 0 ELSE ol_amount END) owed \
                     FROM tpcc_order_line GROUP BY 1, 2, 3";
const OF_ORDER: &str = "l.w = o_w_id AND l.d = o_d_id AND l.o = o_id";

/// The twelve conditions in their order: what each says, and a query that counts the rows for which it does not hold.
pub fn conditions(scale: Scale) -> [(&'static str, String); 12] {
    let district =
        |query: &str, name: &str| format!("LEFT JOIN ({query}) {name} ON {name}.w = d_w_id AND {name}.d = d_id");
    let (orders, new_orders) = (district(ORDERS, "o"), district(NEW_ORDERS, "n"));
    let lines = district("SELECT ol_w_id w, ol_d_id d, count(*) n FROM tpcc_order_line GROUP BY 1, 2", "l");
    let paid = district("SELECT h_w_id w, h_d_id d, sum(h_amount) n FROM tpcc_history GROUP BY 1, 2", "h");
    let deliveries = district("SELECT c_w_id w, c_d_id d, sum(c_delivery_cnt) n FROM tpcc_customer GROUP BY 1, 2", "c");
    let warehouse =
        |query: &str| format!("tpcc_warehouse LEFT JOIN ({query}) s ON s.w = w_id WHERE w_ytd IS DISTINCT FROM s.n");
    let customer = |query: &str, name: &str| {
        format!(
            "LEFT JOIN ({query} GROUP BY 1, 2, 3) {name} ON {name}.w = c_w_id AND {name}.d = c_d_id AND {name}.c = c_id"
        )
    };
    let owed =
        format!("SELECT o_w_id w, o_d_id d, o_c_id c, sum(owed) n FROM tpcc_order JOIN ({LINES}) l ON {OF_ORDER}");
    let owed = customer(&owed, "owed");
    let repaid = customer("SELECT h_c_w_id w, h_c_d_id d, h_c_id c, sum(h_amount) n FROM tpcc_history", "paid");
    let with_lines = format!("tpcc_order LEFT JOIN ({LINES}) l ON {OF_ORDER}");
    let is_new = "tpcc_order LEFT JOIN tpcc_new_order ON no_w_id = o_w_id AND no_d_id = o_d_id AND no_o_id = o_id";
    let is_last = "d_next_o_id - 1 IS DISTINCT FROM o.high OR d_next_o_id - 1 <> n.high";
    let is_dated = "l.delivered <> CASE WHEN o_carrier_id IS NULL THEN 0 ELSE l.n END";
    // The standard states the eleventh for the time before the first delivery. With those counted, it always holds.
    let delivered = format!("o.n - coalesce(n.n, 0) IS DISTINCT FROM {} + c.n", scale.delivered());
    [
        (
            "a warehouse has earned what its districts have",
            warehouse("SELECT d_w_id w, sum(d_ytd) n FROM tpcc_district GROUP BY 1"),
        ),
        ("a district knows its last order", format!("tpcc_district {orders} {new_orders} WHERE {is_last}")),
        ("new orders have no gaps", format!("({NEW_ORDERS}) n WHERE high - low + 1 <> n.n")),
        (
            "a district has the lines of its orders",
            format!("tpcc_district {orders} {lines} WHERE o.lines IS DISTINCT FROM l.n"),
        ),
        (
            "an order is new until it has a carrier",
            format!("{is_new} WHERE (o_carrier_id IS NULL) = (no_o_id IS NULL)"),
        ),
        ("an order has its lines", format!("{with_lines} WHERE o_ol_cnt IS DISTINCT FROM l.n")),
        ("lines are delivered with their order", format!("{with_lines} WHERE {is_dated}")),
        (
            "a warehouse has earned its payments",
            warehouse("SELECT h_w_id w, sum(h_amount) n FROM tpcc_history GROUP BY 1"),
        ),
        ("a district has earned its payments", format!("tpcc_district {paid} WHERE d_ytd IS DISTINCT FROM h.n")),
        (
            "a balance is deliveries less payments",
            format!("tpcc_customer {owed} {repaid} WHERE c_balance IS DISTINCT FROM owed.n - paid.n"),
        ),
        ("orders are new or delivered", format!("tpcc_district {orders} {new_orders} {deliveries} WHERE {delivered}")),
        (
            "a balance and the sum paid make the deliveries",
            format!("tpcc_customer {owed} WHERE c_balance + c_ytd_payment IS DISTINCT FROM owed.n"),
        ),
    ]
    .map(|(meaning, rows)| (meaning, format!("SELECT count(*) FROM {rows}")))
}

/// The number that a query returns.
pub async fn number(target: &Target, query: &str) -> Result<i64, Failure> {
    let text = target.sql(query).await?.concat();
    text.parse().map_err(|_| Failure::new("answer", format!("\"{text}\" is no number: {query}")))
}

/// One of the [`TOTALS`] in this generator's warehouses, which no other generator adds to.
async fn total(tpcc: &Tpcc, target: &Target, (query, home): (&str, &str)) -> Result<i64, Failure> {
    number(target, &format!("{query} WHERE {home} >= {} AND {home} < {}", tpcc.homes.start, tpcc.homes.end)).await
}

/// Notes the totals before a run, and fails if the tables have other sizes than the run's.
pub async fn begin(tpcc: &Tpcc, target: &Target) -> Result<(), Failure> {
    let customers = i64::from(tpcc.scale.warehouses) * i64::from(DISTRICTS * tpcc.scale.customers());
    let items = number(target, "SELECT count(*) FROM tpcc_item").await?;
    if (number(target, "SELECT count(*) FROM tpcc_customer").await?, items) != (customers, tpcc.scale.items().into()) {
        return Err(Failure::new("options", "the tables were loaded with other --warehouses or --shrink"));
    }
    let mut totals = Vec::new();
    for (_, query) in TOTALS {
        totals.push(total(tpcc, target, query).await?);
    }
    tpcc.before.get_or_init(|| totals);
    Ok(())
}

/// Checks the tables after a run.
pub async fn verify(tpcc: &Tpcc, target: &Target, found: &mut Verification) -> Result<(), Failure> {
    let before = tpcc.before.get().ok_or_else(|| Failure::new("options", "the tables were not set up"))?;
    for (((what, query), before), added) in TOTALS.into_iter().zip(before).zip(&tpcc.added) {
        let there = total(tpcc, target, query).await? - before;
        let (acknowledged, unknown) =
            (added.acknowledged.load(Ordering::Relaxed), added.unknown.load(Ordering::Relaxed));
        found.checked += (before + there) as u64;
        found.lost += (acknowledged - there).max(0) as u64;
        found.phantom += (there - acknowledged - unknown).max(0) as u64;
        if !(acknowledged..=acknowledged + unknown).contains(&there) {
            found.describe(format!(
                "{there} {what} were added; {acknowledged} were acknowledged, and {unknown} are unknown"
            ));
        }
    }
    for (condition, (meaning, query)) in (1..).zip(conditions(tpcc.scale)) {
        let rows = number(target, &query).await?;
        if rows > 0 {
            found.wrong += rows as u64;
            found.describe(format!("consistency condition {condition} ({meaning}) fails for {rows} rows"));
        }
    }
    Ok(())
}
