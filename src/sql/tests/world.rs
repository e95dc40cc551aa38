//! A catalog with statistics that scripts build up and plan against. `distdb-sim` includes this file to send the same plans.

use crate::sql::{
    BindContext,
    define::Define,
    explain, parse,
    plan::statistics::Statistics,
    prepare,
    statement::{Body, ExplainFormat, Statement},
    syntax::table_change::AlterTable,
};
use crate::{
    base::ids::{ColumnId, IndexId, KeyspaceId, TableId, TabletId},
    catalog::{
        Catalog, Column, ColumnStatistics, Index, IndexColumn, Keyspace, Partition, Partitioner, Partitioning,
        Placement, PrimaryKey, SQL_KEYSPACE, Table, TableStatistics,
    },
    error::{Error, Result},
};
use std::{collections::BTreeMap, fmt::Write};

#[derive(Default)]
pub struct Known {
    tables: BTreeMap<TableId, TableStatistics>,
}

impl Statistics for Known {
    fn rows(&self, table: &Table) -> Option<f64> {
        self.tables.get(&table.id).map(|found| found.rows)
    }

    fn analyzed(&self, table: &Table) -> Option<&TableStatistics> {
        self.tables.get(&table.id)
    }
}

pub struct World {
    pub catalog: Catalog,
    pub known: Known,
    /// Sees every statement that is planned.
    pub check: fn(&Statement, &Catalog),
    search_path: Vec<String>,
}

impl World {
    pub fn new() -> World {
        World {
            catalog: Catalog::bootstrap(2),
            known: Known::default(),
            check: |_, _| (),
            search_path: vec!["public".into()],
        }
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
        statements.iter().flatten().for_each(|statement| (self.check)(statement, &self.catalog));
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

    /// Runs the blocks of a script, and returns the script with the results that were found.
    pub fn run_script(&mut self, script: &str) -> String {
        let mut found = String::new();
        for block in script.split("\n\n").map(str::trim).filter(|block| !block.is_empty()) {
            let sql = block.split("\n----").next().unwrap().trim_end_matches("----").trim();
            let (comments, sql): (Vec<&str>, Vec<&str>) = sql.lines().partition(|line| line.starts_with("# "));
            let sql = sql.join("\n");
            comments.iter().for_each(|line| writeln!(found, "{line}").unwrap());
            if !sql.is_empty() {
                writeln!(found, "{sql}\n----\n{}", self.run(&sql)).unwrap();
            } else {
                found.push('\n');
            }
        }
        format!("{}\n", found.trim_end())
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
            Partitioning::Auto => {
                Keyspace::new(id, Keyspace::AUTO.into(), placement.replication, Partitioner::Range, Vec::new())
            }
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
