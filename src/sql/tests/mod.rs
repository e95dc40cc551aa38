//! Golden scripts: statements, then the plan or error that they give. `DISTDB_REWRITE=1` writes what is found.
//!
//! A script is made of blocks separated by empty lines: the statement, `----`, and what is expected. CREATE TABLE and
//! CREATE INDEX change the script's catalog; `statistics table rows=n column=distinct …` tells the optimizer.

mod bounds;
mod functions;
#[path = "../../exec/expr/testing.rs"]
mod notation;
mod random_expressions;
mod routing;
mod world;

pub(super) use world::World;

fn golden(name: &str) {
    let path = crate::base::golden::repository().join("src/sql/testdata").join(name);
    let script = std::fs::read_to_string(&path).unwrap();
    let found = World::new().run_script(&script);
    if std::env::var_os("DISTDB_REWRITE").is_some() {
        std::fs::write(&path, &found).unwrap();
        return;
    }
    for (number, (expected, found)) in script.lines().zip(found.lines()).enumerate() {
        assert_eq!(expected, found, "{name}:{}", number + 1);
    }
    assert_eq!(script, found, "{name}");
}

macro_rules! scripts {
    ($($name:ident),* $(,)?) => {
        $(#[test] fn $name() { golden(concat!(stringify!($name), ".txt")); })*
    };
}

scripts!(
    planner,
    single_table,
    expressions,
    errors,
    define,
    utility,
    aggregates,
    joins,
    indexes,
    inserts,
    subqueries,
    rules,
    unnesting,
    partitions
);

#[test]
fn nulls_alternatives_rows_and_ranges_become_bounds_of_indexes() {
    let mut world = World::new();
    world.run("CREATE TABLE t (k int PRIMARY KEY, a int, b int, c text, ids int[], g int, h int)");
    for index in ["ta ON t (a)", "tb ON t (b, a)", "tg ON t (g, h)"] {
        world.run(&format!("CREATE INDEX {index}"));
    }
    world.run("statistics t rows=100000 a=50000 b=50000 a.nulls=0.001 g=5 h=50000");
    for query in [
        "SELECT c FROM t WHERE a IS NULL",
        "SELECT c FROM t WHERE a = 5 OR b = 9",
        "SELECT c FROM t WHERE h = 7",
        "SELECT c FROM t WHERE (b, a) IN ((1, 2), (3, 4))",
        "SELECT c FROM t WHERE (b, a) IN (SELECT 1, 2)",
        "DELETE FROM t WHERE k = 1 OR k > 7 AND k < 9",
        "SELECT t.c FROM t one JOIN t ON t.k BETWEEN one.a AND one.b WHERE one.k = 1",
        "SELECT t.c FROM t one JOIN t ON t.k = ANY (one.ids) WHERE one.k = 1",
    ] {
        let plan = world.run(query);
        assert!(plan.contains("Scan") && !plan.contains("Seq Scan"), "{query}\n{plan}");
    }
}

#[test]
fn a_join_of_many_tables_is_planned_soon() {
    let mut world = World::new();
    let count = 64;
    for table in 0..count {
        world.run(&format!("CREATE TABLE t{table} (a{table} int primary key, b{table} int, x{table} text)"));
    }
    let tables: Vec<String> = (0..count).map(|table| format!("t{table}")).collect();
    let columns: Vec<String> = (0..count).map(|table| format!("x{table}")).collect();
    let mut conditions: Vec<String> = (1..count).map(|table| format!("a{} = b{table}", (table * 7) % table)).collect();
    conditions.push("b0 = 5".to_owned());
    let sql = format!("SELECT {} FROM {} WHERE {}", columns.join(","), tables.join(","), conditions.join(" AND "));
    let started = std::time::Instant::now();
    let shown = world.run(&sql);
    assert!(!shown.contains("Nested Loop"), "{shown}");
    assert!(started.elapsed() < std::time::Duration::from_secs(20), "{:?}", started.elapsed());
}
