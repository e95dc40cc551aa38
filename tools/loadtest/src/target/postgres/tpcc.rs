//! The statements of TPC-C. Those of a transaction that do not depend on each other are pipelined.
//!
//! Transactions that write run at READ COMMITTED, and lock each row by the statement that changes it. The others read one snapshot.

use super::{COPY_CHUNK_BYTES, Session, failure, get};
use crate::{
    operation::{Answer, Effect, Failure},
    tpcc::{
        Customer, DISTRICTS, District, Line, Scale, Transaction,
        tables::{self, INDEXES, TABLES},
    },
};
use bytes::Bytes;
use futures_util::{SinkExt, future::join_all};
use rand::{SeedableRng, rngs::SmallRng};
use std::pin::pin;
use tokio_postgres::{Row, types::ToSql};

const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";
const BEGIN_READING: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";

const WAREHOUSE_TAX: &str = "SELECT w_tax FROM tpcc_warehouse WHERE w_id = $1";
const DISCOUNT: &str =
    "SELECT c_discount, c_last, c_credit FROM tpcc_customer WHERE c_w_id = $1 AND c_d_id = $2 AND c_id = $3";
const TAKE_ORDER_ID: &str = "UPDATE tpcc_district SET d_next_o_id = d_next_o_id + 1 WHERE d_w_id = $1 AND d_id = $2 \
                             RETURNING d_next_o_id - 1, d_tax";
const ITEM: &str = "SELECT i_price, i_name, i_data FROM tpcc_item WHERE i_id = $1";
const TAKE_STOCK: &str = "UPDATE tpcc_stock SET s_ytd = s_ytd + $3, s_order_cnt = s_order_cnt + 1, \
    s_quantity = s_quantity - $3 + CASE WHEN s_quantity - $3 < 10 THEN 91 ELSE 0 END, s_remote_cnt = s_remote_cnt + $4 \
    WHERE s_w_id = $1 AND s_i_id = $2 RETURNING s_quantity, s_dist_01, s_dist_02, s_dist_03, s_dist_04, s_dist_05, s_dist_06, \
    s_dist_07, s_dist_08, s_dist_09, s_dist_10, s_data";
const ADD_ORDER: &str = "INSERT INTO tpcc_order VALUES ($1, $2, $3, $4, localtimestamp, NULL, $5, $6)";
const ADD_NEW_ORDER: &str = "INSERT INTO tpcc_new_order VALUES ($1, $2, $3)";
const ADD_LINE: &str = "INSERT INTO tpcc_order_line VALUES ($1, $2, $3, $4, $5, $6, NULL, $7, $8, $9)";

const NAMED: &str = "SELECT c_id FROM tpcc_customer WHERE c_w_id = $1 AND c_d_id = $2 AND c_last = $3 ORDER BY c_first";
const PAY_WAREHOUSE: &str = "UPDATE tpcc_warehouse SET w_ytd = w_ytd + $2 WHERE w_id = $1 \
                             RETURNING w_name, w_street_1, w_street_2, w_city, w_state, w_zip";
const PAY_DISTRICT: &str = "UPDATE tpcc_district SET d_ytd = d_ytd + $3 WHERE d_w_id = $1 AND d_id = $2 \
                            RETURNING d_name, d_street_1, d_street_2, d_city, d_state, d_zip";
const PAY_CUSTOMER: &str = "UPDATE tpcc_customer SET c_balance = c_balance - $4, c_ytd_payment = c_ytd_payment + $4, \
    c_payment_cnt = c_payment_cnt + 1, c_data = CASE WHEN c_credit = 'BC' THEN left($5::text || c_data, 500) ELSE c_data END \
    WHERE c_w_id = $1 AND c_d_id = $2 AND c_id = $3 RETURNING c_first, c_middle, c_last, c_street_1, c_street_2, c_city, \
    c_state, c_zip, c_phone, c_since, c_credit, c_credit_lim, c_discount, c_balance, left(c_data, 200)";
const ADD_HISTORY: &str = "INSERT INTO tpcc_history VALUES ($1, $2, $3, $4, $5, localtimestamp, $6, $7)";

const BALANCE: &str =
    "SELECT c_balance, c_first, c_middle, c_last FROM tpcc_customer WHERE c_w_id = $1 AND c_d_id = $2 AND c_id = $3";
const LAST_ORDER: &str = "SELECT o_id, o_ol_cnt, o_entry_d, o_carrier_id FROM tpcc_order \
                          WHERE o_w_id = $1 AND o_d_id = $2 AND o_c_id = $3 ORDER BY o_id DESC LIMIT 1";
const LINES: &str = "SELECT ol_i_id, ol_supply_w_id, ol_quantity, ol_amount, ol_delivery_d FROM tpcc_order_line \
                     WHERE ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id = $3";

const OLDEST: &str = "SELECT no_o_id FROM tpcc_new_order WHERE no_w_id = $1 AND no_d_id = $2 ORDER BY no_o_id LIMIT 1";
const TAKE_NEW_ORDER: &str =
    "DELETE FROM tpcc_new_order WHERE no_w_id = $1 AND no_d_id = $2 AND no_o_id = $3 RETURNING no_o_id";
const SET_CARRIER: &str =
    "UPDATE tpcc_order SET o_carrier_id = $4 WHERE o_w_id = $1 AND o_d_id = $2 AND o_id = $3 RETURNING o_c_id";
const DELIVER_LINES: &str = "UPDATE tpcc_order_line SET ol_delivery_d = localtimestamp \
                             WHERE ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id = $3 RETURNING ol_amount";
const CHARGE: &str = "UPDATE tpcc_customer SET c_balance = c_balance + $4, c_delivery_cnt = c_delivery_cnt + 1 \
                      WHERE c_w_id = $1 AND c_d_id = $2 AND c_id = $3";

const NEXT_ORDER_ID: &str = "SELECT d_next_o_id FROM tpcc_district WHERE d_w_id = $1 AND d_id = $2";
const LOW_STOCK: &str = "SELECT count(DISTINCT s_i_id) FROM tpcc_order_line JOIN tpcc_stock ON s_w_id = $1 AND s_i_id = ol_i_id \
                         WHERE ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id >= $3 AND ol_o_id < $4 AND s_quantity < $5";

/// A statement with its parameters.
type Step = (&'static str, Vec<Box<dyn ToSql + Send + Sync>>);

macro_rules! step {
    ($text:expr $(, $parameter:expr)*) => {
        ($text, vec![$(Box::new($parameter) as Box<dyn ToSql + Send + Sync>),*])
    };
}

/// Creates and fills the tables. `loaded` is told of each warehouse.
pub async fn load(
    session: &Session,
    scale: Scale,
    is_distdb: bool,
    loaded: &(dyn Fn(u64) + Sync),
) -> Result<(), Failure> {
    let run = async |statement: &str| session.client.batch_execute(statement).await.map_err(|cause| failure(&cause));
    for table in &TABLES {
        run(&(table.creation(is_distdb) + &session.plan.replication.with_clause())).await?;
    }
    let mut rng = SmallRng::seed_from_u64(session.plan.content.seed);
    copy(session, TABLES[0].name, tables::items(&mut rng, scale)).await?;
    for warehouse in 1..=scale.warehouses {
        for (table, rows) in TABLES[1..].iter().zip(tables::warehouse(&mut rng, scale, warehouse)) {
            copy(session, table.name, rows).await?;
        }
        loaded(warehouse as u64);
    }
    for index in INDEXES {
        run(index).await?;
    }
    for table in &TABLES {
        run(&format!("ANALYZE {}", table.name)).await?;
    }
    Ok(())
}

async fn copy(session: &Session, table: &str, rows: String) -> Result<(), Failure> {
    let sink = session.client.copy_in::<_, Bytes>(&format!("COPY {table} FROM STDIN")).await;
    let (mut sink, mut rows) = (pin!(sink.map_err(|cause| failure(&cause))?), Bytes::from(rows));
    while !rows.is_empty() {
        sink.send(rows.split_to(rows.len().min(COPY_CHUNK_BYTES))).await.map_err(|cause| failure(&cause))?;
    }
    sink.finish().await.map(drop).map_err(|cause| failure(&cause))
}

/// Runs a transaction. One that writes answers with the number of orders, payments or deliveries that it has added.
pub async fn execute(session: &mut Session, transaction: &Transaction) -> Result<Answer, Failure> {
    let result = match transaction {
        Transaction::NewOrder { district, customer, lines } => new_order(session, *district, *customer, lines).await,
        Transaction::Payment { district, home, customer, cents } => {
            payment(session, *district, (*home, customer), *cents).await
        }
        Transaction::OrderStatus { district, customer } => order_status(session, *district, customer).await,
        Transaction::Delivery { warehouse, carrier } => delivery(session, *warehouse, *carrier).await,
        Transaction::StockLevel { district, threshold } => stock_level(session, *district, *threshold).await,
    };
    // Nothing is done before COMMIT is sent, whatever happens on the way there.
    let not_done = |failure: Failure| Failure { effect: Effect::NotDone, ..failure };
    match &result {
        Err(failure) if failure.reconnect => {}
        Err(_) | Ok(Answer::Written(0)) => {
            session.client.batch_execute("ROLLBACK").await.map_err(|cause| not_done(failure(&cause)))?;
        }
        Ok(_) => session.client.batch_execute("COMMIT").await.map_err(|cause| failure(&cause))?,
    }
    result.map_err(not_done)
}

/// Sends statements without waiting between them, and returns the rows of each. The first error is the cause of any others.
async fn pipeline(session: &mut Session, steps: Vec<Step>) -> Result<Vec<Vec<Row>>, Failure> {
    let mut prepared = Vec::with_capacity(steps.len());
    for (text, parameters) in &steps {
        let parameters: Vec<&(dyn ToSql + Sync)> = parameters.iter().map(|it| &**it as &(dyn ToSql + Sync)).collect();
        prepared.push((session.prepared(text).await?, parameters));
    }
    let mut queries = Vec::with_capacity(steps.len());
    for (statement, parameters) in &prepared {
        queries.push(session.client.query(statement, parameters));
    }
    // `join_all` polls up to 30 futures in their order, which is then that of the requests.
    debug_assert!(queries.len() <= 30);
    join_all(queries).await.into_iter().map(|result| result.map_err(|cause| failure(&cause))).collect()
}

/// The row of a statement that must find one.
fn only(rows: &[Row]) -> Result<&Row, Failure> {
    match rows {
        [row] => Ok(row),
        _ => Err(Failure::new("answer", format!("{} rows were found instead of one", rows.len()))),
    }
}

async fn new_order(session: &mut Session, district: District, c: i32, lines: &[Line]) -> Result<Answer, Failure> {
    let District { warehouse: w, number: d } = district;
    let mut steps = vec![step!(BEGIN), step!(WAREHOUSE_TAX, w), step!(DISCOUNT, w, d, c), step!(TAKE_ORDER_ID, w, d)];
    steps.extend(lines.iter().map(|line| step!(ITEM, line.item)));
    let found = pipeline(session, steps).await?;
    only(&found[1]).and(only(&found[2]))?;
    let (o, items): (i32, _) = (get(only(&found[3])?, 0)?, &found[4..]);

    let is_local = lines.iter().all(|line| line.supplier == w);
    let mut steps =
        vec![step!(ADD_ORDER, w, d, o, c, lines.len() as i32, i32::from(is_local)), step!(ADD_NEW_ORDER, w, d, o)];
    let known = &lines[..items.iter().take_while(|item| !item.is_empty()).count()];
    steps.extend(
        known.iter().map(|it| step!(TAKE_STOCK, it.supplier, it.item, it.quantity, i32::from(it.supplier != w))),
    );
    let stock = pipeline(session, steps).await?;

    let mut steps = Vec::with_capacity(known.len());
    for (at, Line { item, supplier, quantity }) in known.iter().copied().enumerate() {
        let cents = get::<i64>(only(&items[at])?, 0)? * i64::from(quantity);
        let info: String = get(only(&stock[2 + at])?, d as usize)?;
        steps.push(step!(ADD_LINE, w, d, o, at as i32 + 1, item, supplier, quantity, cents, info));
    }
    pipeline(session, steps).await?;
    Ok(Answer::Written(u64::from(known.len() == lines.len())))
}

/// Begins a transaction, and finds a customer's number.
async fn begin_for(
    session: &mut Session,
    begin: &'static str,
    home: District,
    customer: &Customer,
) -> Result<i32, Failure> {
    match customer {
        Customer::Id(id) => pipeline(session, vec![step!(begin)]).await.map(|_| *id),
        Customer::Named(name) => {
            let found =
                pipeline(session, vec![step!(begin), step!(NAMED, home.warehouse, home.number, name.clone())]).await?;
            let middle = found[1].get(found[1].len().saturating_sub(1) / 2);
            get(middle.ok_or_else(|| Failure::new("answer", format!("no customer is called {name}")))?, 0)
        }
    }
}

async fn payment(
    session: &mut Session,
    district: District,
    (home, customer): (District, &Customer),
    cents: i64,
) -> Result<Answer, Failure> {
    let (District { warehouse: w, number: d }, District { warehouse: c_w, number: c_d }) = (district, home);
    let c = begin_for(session, BEGIN, home, customer).await?;
    let note = format!("{c} {c_d} {c_w} {d} {w} {cents} ");
    let steps = vec![
        step!(PAY_WAREHOUSE, w, cents),
        step!(PAY_DISTRICT, w, d, cents),
        step!(PAY_CUSTOMER, c_w, c_d, c, cents, note),
    ];
    let found = pipeline(session, steps).await?;
    only(&found[2])?;
    let names = format!("{}    {}", get::<&str>(only(&found[0])?, 0)?, get::<&str>(only(&found[1])?, 0)?);
    pipeline(session, vec![step!(ADD_HISTORY, c_w, c_d, c, w, d, cents, names)]).await?;
    Ok(Answer::Written(1))
}

async fn order_status(session: &mut Session, district: District, customer: &Customer) -> Result<Answer, Failure> {
    let District { warehouse: w, number: d } = district;
    let c = begin_for(session, BEGIN_READING, district, customer).await?;
    let found = pipeline(session, vec![step!(BALANCE, w, d, c), step!(LAST_ORDER, w, d, c)]).await?;
    let order = only(&found[0]).and(only(&found[1]))?;
    let (o, expected): (i32, i32) = (get(order, 0)?, get(order, 1)?);
    let lines = pipeline(session, vec![step!(LINES, w, d, o)]).await?[0].len() as u64;
    Ok(Answer::Order { lines, expected: expected as u64 })
}

async fn delivery(session: &mut Session, w: i32, carrier: i32) -> Result<Answer, Failure> {
    pipeline(session, vec![step!(BEGIN)]).await?;
    let mut delivered = 0;
    for d in 1..=DISTRICTS {
        let Some(o) = take_oldest(session, w, d).await? else { continue };
        let found =
            pipeline(session, vec![step!(SET_CARRIER, w, d, o, carrier), step!(DELIVER_LINES, w, d, o)]).await?;
        let c: i32 = get(only(&found[0])?, 0)?;
        let cents = found[1].iter().map(|line| get::<i64>(line, 0)).sum::<Result<i64, _>>()?;
        pipeline(session, vec![step!(CHARGE, w, d, c, cents)]).await?;
        delivered += 1;
    }
    Ok(Answer::Written(delivered))
}

/// Removes a district's oldest new order. Another delivery may take it first, and then it is the next one.
async fn take_oldest(session: &mut Session, w: i32, d: i32) -> Result<Option<i32>, Failure> {
    loop {
        let found = pipeline(session, vec![step!(OLDEST, w, d)]).await?;
        let Some(o) = found[0].first().map(|row| get::<i32>(row, 0)).transpose()? else { return Ok(None) };
        if !pipeline(session, vec![step!(TAKE_NEW_ORDER, w, d, o)]).await?[0].is_empty() {
            return Ok(Some(o));
        }
    }
}

async fn stock_level(session: &mut Session, district: District, threshold: i32) -> Result<Answer, Failure> {
    let District { warehouse: w, number: d } = district;
    let found = pipeline(session, vec![step!(BEGIN_READING), step!(NEXT_ORDER_ID, w, d)]).await?;
    let next: i32 = get(only(&found[1])?, 0)?;
    let found = pipeline(session, vec![step!(LOW_STOCK, w, d, next - 20, next, threshold)]).await?;
    get(only(&found[0])?, 0).map(Answer::Sum)
}
