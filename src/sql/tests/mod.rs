//! Golden scripts: statements, then the plan or error that they give. `DISTDB_REWRITE=1` writes what is found.
//!
//! A script is made of blocks separated by empty lines: the statement, `----`, and what is expected. CREATE TABLE and
//! CREATE INDEX change the script's catalog; `statistics table rows=n column=distinct …` tells the optimizer.

use super::{
    BindContext,
    define::Define,
    explain, parse,
    plan::{Body, ExplainFormat, Statement, statistics::Statistics},
    prepare,
    syntax::table_change::AlterTable,
};
use crate::{
    base::{
        features::Feature,
        ids::{ColumnId, IndexId, KeyspaceId, TableId, TabletId},
    },
    catalog::{
        Catalog, Column, ColumnStatistics, Index, IndexColumn, Keyspace, Partition, Partitioner, Partitioning,
        Placement, PrimaryKey, SQL_KEYSPACE, Table, TableStatistics,
    },
    error::{Error, Result},
    rpc::codec::testing::travels,
};
use std::{collections::BTreeMap, fmt::Write, path::Path};

#[derive(Default)]
struct Known {
    tables: BTreeMap<TableId, TableStatistics>,
    has_older_nodes: bool,
}

impl Statistics for Known {
    fn is_enabled(&self, feature: Feature) -> bool {
        !(self.has_older_nodes && matches!(feature, Feature::BoundDefinitions | Feature::IndexPlans))
    }

    fn rows(&self, table: &Table) -> Option<f64> {
        self.tables.get(&table.id).map(|found| found.rows)
    }

    fn analyzed(&self, table: &Table) -> Option<&TableStatistics> {
        self.tables.get(&table.id)
    }
}

pub(super) struct World {
    pub catalog: Catalog,
    known: Known,
    search_path: Vec<String>,
}

impl World {
    pub fn new() -> World {
        World { catalog: Catalog::bootstrap(2), known: Known::default(), search_path: vec!["public".into()] }
    }

    pub fn prepare(&self, sql: &str) -> Result<Vec<Statement>> {
        let database = self.catalog.database("distdb").map(|database| database.id).unwrap_or_default();
        let settings = |_: &str| None;
        let context = BindContext {
            catalog: &self.catalog,
            database,
            search_path: &self.search_path,
            actor: crate::sql::access::Actor::administrator("tester"),
            settings: &settings,
            style: &Default::default(),
            fixes_clock: false,
            statistics: &self.known,
            state: &Default::default(),
        };
        let statements: Result<Vec<Statement>> =
            parse::script(sql)?.iter().map(|parsed| prepare(parsed, &context, &[])).collect();
        // What can be planned can be sent to another node.
        statements.iter().flatten().for_each(|statement| travels(statement, &self.catalog));
        statements
    }

    pub fn run(&mut self, sql: &str) -> String {
        if let Some(line) = sql.strip_prefix("statistics ") {
            self.statistics(line);
            return "ok\n".to_owned();
        }
        match self.prepare(sql) {
            Ok(statements) => {
                let mut shown = String::new();
                for statement in &statements {
                    self.apply(statement);
                    shown.push_str(&show(statement));
                }
                shown
            }
            Err(error) => show_error(&error),
        }
    }

    /// `rows=n`, `column=distinct`, `column.nulls=part`, `column.common=value:part,…` and `column.histogram=value,…`.
    fn statistics(&mut self, line: &str) {
        let mut words = line.split_whitespace();
        let name = words.next().unwrap();
        let database = self.catalog.database("distdb").unwrap().id;
        let table = self.catalog.resolve_table(database, &self.search_path, None, name).unwrap().clone();
        let known = self.known.tables.entry(table.id).or_insert_with(|| TableStatistics {
            table: table.id,
            storage: table.storage,
            version: 0,
            gathered_micros: 0,
            rows: 10_000.0,
            row_bytes: 100.0,
            columns: BTreeMap::new(),
        });
        for word in words {
            let (key, value) = word.split_once('=').unwrap();
            if key == "rows" {
                known.rows = value.parse().unwrap();
                continue;
            }
            let (column, figure) = key.split_once('.').unwrap_or((key, "distinct"));
            let (_, column) = table.column_by_name(column).unwrap();
            let data_type = column.data_type;
            let found = known.columns.entry(column.id).or_insert_with(|| ColumnStatistics {
                data_type,
                null_fraction: 0.0,
                distinct: 200.0,
                width_bytes: 8.0,
                common: Vec::new(),
                histogram: Vec::new(),
            });
            let bytes = |text: &str| {
                let mut bytes = Vec::new();
                let value = crate::base::text::parse(text, data_type).unwrap();
                crate::base::key::encode_value(&value, data_type, false, false, &mut bytes);
                bytes
            };
            match figure {
                "distinct" => found.distinct = value.parse().unwrap(),
                "nulls" => found.null_fraction = value.parse().unwrap(),
                "common" => {
                    let each = value.split(',').map(|pair| pair.rsplit_once(':').unwrap());
                    found.common = each.map(|(value, part)| (bytes(value), part.parse().unwrap())).collect();
                }
                "histogram" => found.histogram = value.split(',').map(bytes).collect(),
                other => panic!("{other}"),
            }
        }
    }

    fn apply(&mut self, statement: &Statement) {
        let Body::Define(define) = &statement.body else { return };
        match define {
            Define::CreateTable(create) => {
                let id = TableId(self.catalog.next_oid());
                let columns = create.columns.iter().enumerate().map(|(position, column)| Column {
                    not_null: column.not_null,
                    default: column.default.as_deref().map(Into::into),
                    ..Column::new(ColumnId(position as u16), &column.name, column.data_type)
                });
                let primary_key = create.primary_key.as_ref().map(|(name, columns)| {
                    let name = name.clone().unwrap_or_else(|| format!("{}_pkey", create.name));
                    let columns = columns.iter().map(|&position| ColumnId(position as u16)).collect();
                    PrimaryKey::new(name, self.catalog.next_oid(), columns)
                });
                let (storage, keyspace) = (self.catalog.next_storage(), self.keyspace(&create.placement));
                self.catalog.put_table(Table {
                    columns: columns.collect(),
                    primary_key,
                    partition_columns: create.partition_columns,
                    engine: create.engine,
                    ..Table::new(id, create.schema, &create.name, keyspace, storage)
                });
                for step in &create.steps {
                    let AlterTable::AddKey(key) = step else { continue };
                    let position = |name: &String| create.columns.iter().position(|it| it.name == *name).unwrap();
                    let columns: Vec<IndexColumn> = key.columns.iter().map(position).map(key_part).collect();
                    let name = key.name.clone().unwrap_or_else(|| format!("{}_{}_key", create.name, columns[0].column));
                    let index = Index::new(IndexId::PRIMARY, 0, name, columns);
                    self.add_index(id, Index { unique: true, constraint: true, ..index });
                }
            }
            Define::CreateIndex(create) => {
                let name = create.name.clone().unwrap_or_else(|| "unnamed_idx".to_owned());
                self.add_index(create.table, Index { name, ..create.index.clone() });
            }
            _ => {}
        }
    }

    /// Every table with options gets a keyspace of its own, over three tablets.
    fn keyspace(&mut self, placement: &Placement) -> KeyspaceId {
        if *placement == Placement::default() {
            return SQL_KEYSPACE;
        }
        let (id, tablets) = (KeyspaceId(self.catalog.next_oid()), [0, 1, 2].map(TabletId));
        self.catalog.put_keyspace(match &placement.partitioning {
            Partitioning::Range { bounds } => {
                let starts = [Vec::new()].into_iter().chain(bounds.iter().cloned());
                let partitions =
                    starts.zip(tablets.iter().cycle()).map(|(start, tablet)| Partition::new(start, *tablet));
                Keyspace::new(id, "range".into(), placement.replication, Partitioner::Range, partitions.collect())
            }
            Partitioning::Hash { .. } | Partitioning::Ring { .. } => Keyspace::hashed(id, "hash", 1, 6, &tablets),
        });
        id
    }

    fn add_index(&mut self, id: TableId, index: Index) {
        let mut table = (**self.catalog.table(id).unwrap()).clone();
        table.indexes.push(Index {
            id: IndexId(table.indexes.len() as u16 + 1),
            oid: self.catalog.next_oid(),
            ..index
        });
        self.catalog.put_table(table);
    }
}

fn key_part(position: usize) -> IndexColumn {
    IndexColumn { column: ColumnId(position as u16), descending: false, nulls_first: false }
}

fn show(statement: &Statement) -> String {
    let mut shown = String::new();
    if !statement.parameters.is_empty() {
        let types: Vec<String> = statement.parameters.iter().map(|data_type| data_type.name()).collect();
        writeln!(shown, "parameters: {}", types.join(", ")).unwrap();
    }
    if !statement.fields.is_empty() {
        let fields: Vec<String> =
            statement.fields.iter().map(|field| format!("{} {}", field.name, field.data_type.name())).collect();
        writeln!(shown, "fields: {}", fields.join(", ")).unwrap();
    }
    match &statement.body {
        Body::Define(define) => writeln!(shown, "{define:?}").unwrap(),
        Body::Utility(utility) => writeln!(shown, "{utility:?}").unwrap(),
        Body::Explain(explain) if explain.shape.format == ExplainFormat::Json => {
            let options = explain::Options { costs: explain.shape.costs, ..explain::Options::default() };
            writeln!(shown, "{}", explain::json(statement, &options)).unwrap();
        }
        body => {
            let costs = matches!(body, Body::Explain(explain) if explain.shape.costs);
            let options = explain::Options { costs, ..explain::Options::default() };
            explain::text(statement, &options).iter().for_each(|line| writeln!(shown, "{line}").unwrap());
        }
    }
    shown
}

fn show_error(error: &Error) -> String {
    let mut shown = format!("ERROR {}", error.state().as_str());
    if let Some(position) = error.position() {
        write!(shown, " at {position}").unwrap();
    }
    writeln!(shown, ": {}", error.message()).unwrap();
    if let Some(detail) = error.detail() {
        writeln!(shown, "DETAIL: {detail}").unwrap();
    }
    if let Some(hint) = error.hint() {
        writeln!(shown, "HINT: {hint}").unwrap();
    }
    shown
}

fn golden(name: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/sql/testdata").join(name);
    let script = std::fs::read_to_string(&path).unwrap();
    let mut world = World::new();
    let mut found = String::new();
    for block in script.split("\n\n").map(str::trim).filter(|block| !block.is_empty()) {
        let sql = block.split("\n----").next().unwrap().trim_end_matches("----").trim();
        let (comments, sql): (Vec<&str>, Vec<&str>) = sql.lines().partition(|line| line.starts_with("# "));
        let sql = sql.join("\n");
        comments.iter().for_each(|line| writeln!(found, "{line}").unwrap());
        if !sql.is_empty() {
            writeln!(found, "{sql}\n----\n{}", world.run(&sql)).unwrap();
        } else {
            found.push('\n');
        }
    }
    let found = format!("{}\n", found.trim_end());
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
fn older_nodes_get_no_newer_bounds() {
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
        for has_older_nodes in [false, true] {
            world.known.has_older_nodes = has_older_nodes;
            let plan = world.run(query);
            assert!(plan.contains("Scan") && plan.contains("Seq Scan") == has_older_nodes, "{query}\n{plan}");
        }
    }
}

#[test]
fn older_nodes_compare_no_rows_with_jsonb_fields() {
    let mut world = World::new();
    world.run("CREATE TABLE docs (k int PRIMARY KEY, doc jsonb)");
    for (query, step) in [
        ("SELECT k FROM docs ORDER BY ROW(doc, k)", "Sort Key"),
        ("SELECT k FROM docs ORDER BY ROW(doc, k) LIMIT 5", "Sort Key"),
        ("SELECT count(*) FROM (SELECT ROW(doc, k) AS r FROM docs) d GROUP BY r", "Group Key"),
        ("SELECT k FROM docs WHERE ARRAY[ROW(doc)] < ARRAY[ROW('30'::jsonb)]", "Filter"),
    ] {
        for has_older_nodes in [false, true] {
            world.known.has_older_nodes = has_older_nodes;
            let plan = world.run(query);
            let (_, fragment) = plan.split_once("Gather").unwrap();
            assert!(plan.contains(step) && fragment.contains(step) != has_older_nodes, "{plan}");
        }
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
