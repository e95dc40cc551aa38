//! Rows whose indexes have their own partitions. One of the indexes keeps changing its placement.
//!
//! In every snapshot an index gives the rows that the table has. The run's last check, `verify`, compares all entries.

use super::{Tables, Workload, number};
use crate::cluster::client::Client;
use std::{rc::Rc, time::Duration};

const ROWS: u64 = 40;
/// Several rows have each tag, so that bounds fall between equal values.
pub const TAGS: u64 = 8;
pub const INDEXES: [&str; 3] = ["labels_tag", "labels_code", "labels_rank"];
pub const CLIENTS: u64 = 4;

pub fn setup(tables: Tables) -> Vec<String> {
    let tables = if tables == Tables::Ring { Tables::Default } else { tables };
    vec![
        tables.create("labels", "id", "tag INT, code INT, rank INT", "20"),
        format!(
            "INSERT INTO labels SELECT n, n % {TAGS}, -n, n FROM generate_series(1, {ROWS}) n ON CONFLICT DO NOTHING"
        ),
        "CREATE INDEX IF NOT EXISTS labels_tag ON labels (tag) WITH (placement = 'global')".into(),
        "CREATE UNIQUE INDEX IF NOT EXISTS labels_code ON labels (code) WITH (placement = 'global')".into(),
        "CREATE INDEX IF NOT EXISTS labels_rank ON labels (rank DESC)".into(),
    ]
}

/// The life of a client. The first one changes the schema.
pub async fn run(workload: Rc<Workload>, mut client: Client, number: u64) {
    while !workload.stopped.get() {
        let pause = 1 + client.random.below(if number == 0 { 4000 } else { 80 });
        workload.env.sleep(Duration::from_millis(pause)).await;
        let (what, done) = match client.random.one_in(4) {
            _ if number == 0 => ("index placements set", change_placement(&mut client).await),
            true => ("indexes compared", compare(&workload, &mut client).await),
            false => ("labels written", write(workload.next(), &mut client).await),
        };
        match done {
            Some(()) => workload.trace.count(what, 1),
            None => client.disconnect(),
        }
    }
}

async fn change_placement(client: &mut Client) -> Option<()> {
    let placement = if client.random.one_in(2) { "global" } else { "local" };
    client.run("DROP INDEX IF EXISTS labels_rank_ccnew").await.ok()?;
    client.run(&format!("ALTER INDEX labels_rank SET (placement = '{placement}')")).await.ok().map(drop)
}

async fn write(fresh: i64, client: &mut Client) -> Option<()> {
    let (id, tag, other) = (client.random.below(ROWS), client.random.below(TAGS), client.random.below(TAGS));
    let text = match client.random.below(8) {
        0 => format!("DELETE FROM labels WHERE id = {id}"),
        1 => format!("UPDATE labels SET tag = {tag}, rank = {tag} WHERE tag = {other} AND id > {id}"),
        2..5 => format!("INSERT INTO labels VALUES ({id}, {tag}, NULL, {other}) ON CONFLICT DO NOTHING"),
        _ => format!("UPDATE labels SET tag = {tag}, code = {fresh}, rank = {other} WHERE id = {id}"),
    };
    client.run(&text).await.ok().map(drop)
}

async fn compare(workload: &Workload, client: &mut Client) -> Option<()> {
    let (column, value) = (["tag", "code", "rank"][client.random.below(3) as usize], client.random.below(TAGS));
    let is_page = client.random.one_in(2);
    client.run("BEGIN ISOLATION LEVEL REPEATABLE READ").await.ok()?;
    let mut answers = Vec::new();
    // No index serves the sum.
    for key in [column.to_owned(), format!("{column} + id - id")] {
        let query = match is_page {
            true => format!("SELECT {column} FROM labels WHERE {key} >= {value} ORDER BY {key} LIMIT 12"),
            false => format!("SELECT id, rank, tag FROM labels WHERE {key} = {value} ORDER BY id + 0"),
        };
        answers.push(Vec::from_iter(client.run(&query).await.ok()?.0.iter().map(|row| number(row, 0))));
    }
    if answers[0] != answers[1] {
        workload
            .trace
            .violation(format!("{}: labels with {column} {value} by index and by table: {answers:?}", client.who()));
    }
    client.run("COMMIT").await.ok().map(drop)
}
