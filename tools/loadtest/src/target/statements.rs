//! Every operation as SQL text, for a target that has no call or prepared statement of its own for it.
//!
//! Keys and payloads are the tester's own, and need no escaping.

use super::{postgres::sql, records};
use crate::{
    operation::{Answer, Failure, Group, Operation, Row, Transfer},
    tpcc::tables::TABLES,
    workload::{BALANCE_START, Plan, Tables},
};

/// The size of one INSERT while loading.
const INSERT_BYTES: usize = 100 << 10;

/// The rows of a result, with their values as text.
pub type TextRows = Vec<Vec<String>>;

/// A session that takes SQL text.
pub trait RunsSql {
    fn run_sql(&mut self, text: &str) -> impl Future<Output = Result<TextRows, Failure>> + Send;
}

/// Creates the empty tables. TPC-C creates its own while it loads.
pub fn creations(plan: &Plan) -> Vec<String> {
    let tables = match plan.written_table() {
        _ if plan.tpcc.is_some() => Vec::new(),
        "kv.records" => Vec::new(),
        table if plan.in_records => vec![records::creation(table, "bytea", "bytea")],
        table if plan.has_crdts() => vec![records::creation(table, "text", "gcounter")],
        _ => sql::creations(plan.workload.tables()).iter().map(ToString::to_string).collect(),
    };
    tables.into_iter().map(|table| table + &plan.replication.with_clause()).collect()
}

/// Removes the data set, with whichever options it was loaded.
pub fn removals(plan: &Plan) -> Vec<String> {
    let drop = |table: &str| format!("DROP TABLE IF EXISTS {table}");
    match plan.workload.tables() {
        _ if plan.tpcc.is_some() => TABLES.iter().map(|table| drop(table.name)).collect(),
        _ if plan.in_records => {
            // A namespace that no load has used may be the user's, or closed to this role.
            let is_used = |table: &str| {
                table == plan.written_table() || plan.history.tables.get().is_some_and(|it| it.contains(table))
            };
            let all = [("kv.loadtest", drop("kv.loadtest")), ("kv.records", records::DELETE_ALL.into())];
            all.into_iter().filter_map(|(table, removal)| is_used(table).then_some(removal)).collect()
        }
        tables => sql::table_names(tables).iter().copied().map(drop).collect(),
    }
}

/// Gives the loaded table statistics, unless it is a namespace.
pub fn analysis(plan: &Plan) -> Option<String> {
    (!plan.in_records && !plan.has_crdts()).then(|| format!("ANALYZE {}", sql::table_names(plan.workload.tables())[0]))
}

/// The rows of one INSERT while loading.
pub fn insert_rows(plan: &Plan) -> u64 {
    let payload = if plan.workload.tables().have_payloads() { plan.content.value_bytes } else { 0 };
    (INSERT_BYTES / (payload + 100)).max(1) as u64
}

pub async fn execute(session: &mut impl RunsSql, plan: &Plan, operation: &Operation) -> Result<Answer, Failure> {
    let &Operation::Load { from, to } = operation else {
        return answer(plan, operation, &session.run_sql(&text(plan, operation)?).await?);
    };
    let step = insert_rows(plan);
    for first in (from..to).step_by(step as usize) {
        let result = session.run_sql(&insertion(plan, first..(first + step).min(to), 0)).await;
        result.map_err(|failure| if first == from { failure } else { failure.partial() })?;
    }
    Ok(Answer::Written(to - from))
}

fn insertion(plan: &Plan, ids: impl Iterator<Item = u64>, version: u64) -> String {
    let (tables, content) = (plan.workload.tables(), &plan.content);
    let values = |id| match tables {
        _ if plan.has_crdts() => format!("('{}', '', 0)", records::key(id)),
        _ if plan.in_records => format!("('{}', '', '{}')", records::key(id), records::value(content, id, version)),
        Tables::Rows => format!("({id}, {version}, '{}')", content.payload(id, version)),
        Tables::Jobs => format!("({id}, '{}')", content.payload(id, 0)),
        Tables::Counters => format!("({id}, 0)"),
        Tables::Bank => format!("({id}, {BALANCE_START})"),
        Tables::Facts => {
            let (a, b, c) = content.fact(id);
            format!("({id}, {a}, {b}, {c})")
        }
    };
    write_batch(plan, ids.map(values), version > 0)
}

/// An INSERT of these tuples into the loaded table.
pub fn write_batch(plan: &Plan, tuples: impl Iterator<Item = String>, overwrites: bool) -> String {
    let table = if plan.workload.tables() == Tables::Bank { "loadtest_accounts" } else { plan.written_table() };
    let conflict = match overwrites {
        false => "",
        true if plan.in_records => " ON CONFLICT (partition_key, clustering_key) DO UPDATE SET value = excluded.value",
        true => " ON CONFLICT (id) DO UPDATE SET version = excluded.version, payload = excluded.payload",
    };
    format!("INSERT INTO {table} VALUES {}{conflict}", tuples.collect::<Vec<_>>().join(", "))
}

/// A query for the rows with these keys.
pub fn read_batch(plan: &Plan, keys: impl Iterator<Item = String>) -> String {
    let (table, keys) = (plan.written_table(), keys.collect::<Vec<_>>().join(", "));
    match plan.in_records {
        true => {
            format!("SELECT partition_key, value FROM {table} WHERE partition_key IN ({keys}) AND clustering_key = ''")
        }
        false => format!("SELECT id, version, payload FROM {table} WHERE id IN ({keys})"),
    }
}

fn text(plan: &Plan, operation: &Operation) -> Result<String, Failure> {
    let is_counter = plan.workload.tables() == Tables::Counters;
    Ok(match *operation {
        Operation::Scan { from, rows } if plan.in_records || plan.has_crdts() => records::scan(plan, from, rows),
        Operation::Scan { from, rows } if is_counter => bind(sql::COUNTERS, &[from, rows.into()]),
        Operation::Scan { from, rows } if plan.workload.tables() == Tables::Jobs => {
            bind(sql::JOBS, &[from, rows.into()])
        }
        Operation::Insert { id } => insertion(plan, id..id + 1, 0),
        Operation::Claim => sql::CLAIM.into(),
        Operation::Read { id } if is_counter => bind(sql::COUNTER, &[id]),
        Operation::Increment { id } => bind(sql::INCREMENT, &[id]),
        Operation::ReadBatch { ref ids } if plan.in_records => {
            read_batch(plan, ids.iter().map(|id| format!("'{}'", records::key(*id))))
        }
        Operation::WriteBatch { ref ids, version } => insertion(plan, ids.iter().copied(), version),
        Operation::Aggregate => sql::AGGREGATE.into(),
        Operation::Sum => sql::SUM.into(),
        Operation::Accounts { from, rows } => bind(sql::ACCOUNTS, &[from, rows.into()]),
        Operation::Transfers { from, rows } => bind(sql::TRANSFERS, &[from, rows.into()]),
        Operation::Transfer { id, source, destination, amount } => format!(
            "BEGIN ISOLATION LEVEL REPEATABLE READ; {}; {}; {}; COMMIT",
            bind(sql::WITHDRAW, &[source, amount as u64]),
            bind(sql::DEPOSIT, &[destination, amount as u64]),
            bind(sql::NOTE, &[id, source, destination, amount as u64]),
        ),
        _ => return Err(Failure::new("options", format!("this target has no {}", operation.kind().name()))),
    })
}

/// Replaces `$1` to `$9` by numbers.
fn bind(statement: &str, numbers: &[u64]) -> String {
    (1..).zip(numbers).fold(statement.into(), |text, (at, number)| text.replace(&format!("${at}"), &number.to_string()))
}

fn answer(plan: &Plan, operation: &Operation, rows: &TextRows) -> Result<Answer, Failure> {
    let row = |values: &Vec<String>| match &values[..] {
        [key, value] if plan.in_records => records::scanned(key, value),
        [key, count] if plan.has_crdts() => records::counter(records::id(key.as_bytes())?, count.as_bytes()),
        [id, payload] if plan.workload.tables() == Tables::Jobs => {
            Ok(Row { id: id.parse().map_err(|_| malformed(values))?, version: 0, payload: payload.clone() })
        }
        [id, count] => records::counter(id.parse().map_err(|_| malformed(values))?, count.as_bytes()),
        _ => Err(malformed(values)),
    };
    Ok(match operation {
        Operation::Read { .. } => Answer::Row(rows.first().map(row).transpose()?),
        Operation::Scan { .. } | Operation::ReadBatch { .. } | Operation::Claim => {
            Answer::Rows(rows.iter().map(row).collect::<Result<Vec<Row>, _>>()?)
        }
        Operation::Aggregate => {
            let mut groups = decode(rows, |[c, count, sum_a, max_b]| Group { c, count, sum_a, max_b })?;
            groups.sort_unstable();
            Answer::Groups(groups)
        }
        Operation::Sum => Answer::Sum(decode(rows, |[sum]| sum)?.pop().ok_or_else(|| malformed(&[]))?),
        Operation::Accounts { .. } => Answer::Accounts(decode(rows, |[id, balance]| (id as u64, balance))?),
        Operation::Transfers { .. } => Answer::Transfers(decode(rows, |[id, source, destination, amount]| Transfer {
            id: id as u64,
            source: source as u64,
            destination: destination as u64,
            amount,
        })?),
        Operation::WriteBatch { ids, .. } => Answer::Written(ids.len() as u64),
        Operation::Transfer { .. } => Answer::Written(3),
        _ => Answer::Written(1),
    })
}

/// Rows of `N` integers each.
fn decode<const N: usize, T>(rows: &TextRows, make: impl Fn([i64; N]) -> T) -> Result<Vec<T>, Failure> {
    let integers = |row: &[String]| row.iter().map(|it| it.parse().ok()).collect::<Option<Vec<i64>>>()?.try_into().ok();
    rows.iter().map(|row| integers(row).map(&make).ok_or_else(|| malformed(row))).collect()
}

fn malformed(row: &[String]) -> Failure {
    Failure::new("answer", format!("unexpected row {row:?}"))
}
