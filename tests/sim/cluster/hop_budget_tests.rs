//! A short read of an `auto` table asks only the cores that hold its rows, however many cores there are. `tests/soak.sh` runs the
//! largest sizes.

use super::{
    auto_placement,
    cost::{Meter, Shape, with_meter_of},
    scale_tests::{lean, sizes},
};

/// Enough that few pages cross a bound.
const ROWS_PER_CORE: u64 = 400;
const STATEMENTS: u64 = 80;

/// A name, the condition for a key, and the most hops of a statement as a mean.
type Read = (&'static str, fn(u64) -> String, f64);

const READS: [Read; 5] = [
    ("key", |key| format!("id = {key}"), 1.0),
    ("unique index", |key| format!("code = {key}"), 2.0),
    ("adjacent rows", |key| format!("team = {}", key / 5), 2.1),
    ("scattered rows", |key| format!("club = {}", key / 5), 6.0),
    ("page", |key| format!("id >= {key} ORDER BY id LIMIT 20"), 1.1),
];

/// The codes and teams descend, so an entry does not lie with its row merely because both are cut alike.
async fn create(meter: &Meter, table: &str, rows: u64, partitioning: &str, placement: &str) {
    let columns = "id INT PRIMARY KEY, code INT UNIQUE, team INT, club INT, visits INT";
    let values = format!("n, {rows} - n, ({rows} - n) / 5, n % ({rows} / 5), 0");
    let script = format!(
        "CREATE TABLE {table} ({columns}) WITH (partitioning = '{partitioning}'); \
         INSERT INTO {table} SELECT {values} FROM generate_series(1, {rows}) n; \
         CREATE INDEX ON {table} (team) WITH (placement = '{placement}'); \
         CREATE INDEX ON {table} (club) WITH (placement = '{placement}'); ANALYZE {table}"
    );
    meter.setup(&Vec::from_iter(script.split(';'))).await;
}

/// The reads that take more hops than their budget, apart from the calls for timestamps.
async fn over_budget(meter: &Meter, table: &str, rows: u64, statements: u64) -> Vec<&'static str> {
    let (mut session, mut exceeded) = (meter.session(0, 0), Vec::new());
    for (name, condition, budget) in READS {
        let text = |n: u64| format!("SELECT * FROM {table} WHERE {}", condition(n * 7919 % rows));
        // Finds the leaders and wakes their groups.
        meter.statements(&mut session, statements, text).await;
        let cost = meter.statements(&mut session, statements, text).await;
        let hops = cost.hops() - cost.oracle_calls;
        println!("{table} by {name}: {hops:.2} hops and {:.2} calls for timestamps", cost.oracle_calls);
        exceeded.extend((hops > budget).then_some(name));
    }
    exceeded
}

fn tablets_of(meter: &Meter, name: &str) -> Vec<usize> {
    let catalog = meter.shards().next().unwrap().catalog();
    let table = catalog.tables().find(|table| table.name == name).unwrap();
    table.keyspaces().map(|id| catalog.keyspace(id).unwrap().tablets().len()).collect()
}

fn assert_budgets(shape: Shape) {
    with_meter_of(auto_placement::tiny(lean(1)), shape, move |meter| async move {
        println!("{shape:?}");
        let cores = meter.shards().count();
        let rows = ROWS_PER_CORE * cores as u64;
        create(&meter, "spread", rows, "auto", "global").await;
        auto_placement::settle(&meter).await;
        // The calls of a round would count as hops of the statements.
        auto_placement::set(&meter, "hot_spot_interval", 10).await;
        let tablets = tablets_of(&meter, "spread");
        assert!(tablets.len() == 4 && tablets.iter().all(|count| count * 10 >= cores * 9), "{tablets:?}");
        assert_eq!(over_budget(&meter, "spread", rows, STATEMENTS).await, [""; 0]);

        // The control: a hash table with local indexes asks all cores.
        create(&meter, "hashed", 1000, "hash", "local").await;
        let exceeded = over_budget(&meter, "hashed", 1000, 10).await;
        assert!(exceeded.contains(&"adjacent rows") && exceeded.contains(&"page"), "{exceeded:?}");
    });
}

#[test]
fn short_reads_take_few_hops_on_many_cores() {
    sizes(&[16], &[64]).for_each(|cores| assert_budgets(Shape::Single { cores }));
}

#[test]
fn short_reads_take_few_hops_on_many_nodes() {
    sizes(&[(3, 2)], &[(30, 1)]).for_each(|(nodes, cores)| assert_budgets(Shape::Cluster { nodes, cores }));
}
