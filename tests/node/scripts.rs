//! Runs the sqllogictest files in `tests/sql` on one node and on a cluster, each file in a database of its own.
//!
//! The expected values are PostgreSQL 15's, except in records marked `skipif postgres`, or where a file names another
//! release. A first line `# database: OPTIONS` gives the options of CREATE DATABASE. `skipif scalable` marks a record that needs hash tables,
//! or rows that do not move. The files run with the defaults of a new node, and again with the defaults `distdb`.

use crate::{
    cluster::{NODES, Plan},
    harness::{Folder, Node},
    membership::distdb,
};
use postgres::{Client, NoTls, SimpleQueryMessage};
use sqllogictest::{DB, DBOutput, DefaultColumnType, Runner};
use std::{
    fmt, fs,
    path::{Path, PathBuf},
};

struct Connection(Client);

/// The driver's error prints "db error" and keeps the server's message in its source.
#[derive(Debug)]
struct Failure(postgres::Error);

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_db_error() {
            Some(error) => write!(f, "{} ({})", error.message(), error.code().code()),
            None => write!(f, "{:?}", self.0),
        }
    }
}

impl std::error::Error for Failure {}

impl DB for Connection {
    type Error = Failure;
    type ColumnType = DefaultColumnType;

    fn run(&mut self, sql: &str) -> Result<DBOutput<DefaultColumnType>, Failure> {
        let (mut columns, mut rows, mut count) = (None, Vec::new(), 0);
        for message in self.0.simple_query(sql).map_err(Failure)? {
            match message {
                SimpleQueryMessage::RowDescription(fields) => (columns, rows) = (Some(fields.len()), Vec::new()),
                SimpleQueryMessage::Row(row) => rows.push((0..row.len()).map(|at| shown(row.get(at))).collect()),
                SimpleQueryMessage::CommandComplete(rows) => count = rows,
                _ => {}
            }
        }
        Ok(match columns {
            Some(columns) => DBOutput::Rows { types: vec![DefaultColumnType::Any; columns], rows },
            None => DBOutput::StatementComplete(count),
        })
    }

    fn error_sql_state(error: &Failure) -> Option<String> {
        error.0.code().map(|state| state.code().to_owned())
    }
}

fn shown(value: Option<&str>) -> String {
    match value {
        None => "NULL".into(),
        Some("") => "(empty)".into(),
        Some(text) => text.into(),
    }
}

/// All files, or those whose name contains `DISTDB_SQL_FILES`.
fn files() -> Vec<PathBuf> {
    let wanted = std::env::var("DISTDB_SQL_FILES").unwrap_or_default();
    let folder = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/sql")).unwrap();
    let mut files: Vec<PathBuf> = folder.map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| file.file_name().unwrap().to_string_lossy().contains(&wanted));
    files.sort();
    assert!(!files.is_empty(), "no file in tests/sql matches {wanted:?}");
    files
}

/// The first failure of each file. A file's connections go to the nodes in turn.
fn failures(nodes: &[Node], files: &[PathBuf], shortcuts: &str) -> Vec<String> {
    let level: String = nodes[0].connect().query_one("SHOW transaction_isolation", &[]).unwrap().get(0);
    let is_scalable = level == "read committed";
    let run = |(number, file): (usize, &PathBuf)| {
        let text = fs::read_to_string(file).unwrap();
        let options = text.lines().next().and_then(|line| line.strip_prefix("# database:")).unwrap_or_default();
        let options = match options {
            // The expected values are those of this locale.
            "" if is_scalable => "LOCALE 'C'".to_owned(),
            _ if is_scalable => options.replace("DEFAULTS postgres", "DEFAULTS scalable"),
            _ => options.to_owned(),
        };
        nodes[0].connect().batch_execute(&format!("CREATE DATABASE script_{number} {options}")).unwrap();
        let mut ports = nodes.iter().map(|node| node.pg_port).cycle().skip(number);
        let connect = || {
            let settings =
                format!("host=127.0.0.1 port={} user=postgres dbname=script_{number}", ports.next().unwrap());
            let settings = format!("{settings} options='-c distdb.shortcuts={shortcuts}'");
            std::future::ready(Client::connect(&settings, NoTls).map(Connection).map_err(Failure))
        };
        let mut runner = Runner::new(connect);
        if is_scalable {
            runner.add_label("scalable");
        }
        runner.run_file(file).err().map(|error| error.display(false).to_string())
    };
    files.iter().enumerate().filter_map(run).collect()
}

#[test]
fn on_one_node() {
    let folder = Folder::new();
    let failures = failures(&[folder.start_with(&["--memory", "512MiB"]).unwrap()], &files(), "on");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// The files with records for hash tables, and a third of the others. The long tests run all.
#[test]
fn on_hash_tables() {
    let folder = Folder::hashed();
    let is_chosen = |(number, file): &(usize, PathBuf)| {
        number % 3 == 0 || fs::read_to_string(file).unwrap().contains("skipif scalable")
    };
    let files = Vec::from_iter(files().into_iter().enumerate().filter(is_chosen).map(|(_, file)| file));
    let failures = failures(&[folder.start_with(&["--memory", "512MiB"]).unwrap()], &files, "on");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn on_one_node_without_shortcuts() {
    let folder = Folder::hashed();
    let failures = failures(&[folder.start_with(&["--memory", "512MiB"]).unwrap()], &files(), "off");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn on_a_cluster() {
    let plan = Plan { flags: &["--memory", "512MiB"], ..Plan::new() };
    let starting: Vec<_> = (0..NODES).map(|number| plan.start(number)).collect();
    let nodes: Vec<Node> = starting.into_iter().map(|node| node.join().unwrap()).collect();
    let failures = failures(&nodes, &files(), "on");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Runs the files while their tables split and move.
fn run_with_tiny_splits(nodes: &[Node]) {
    for [name, value] in [["auto-split-bytes", "1KiB"], ["hot-spot-interval", "1"]] {
        distdb(&nodes[0], &["setting", "set", name, value]).unwrap();
    }
    let failures = failures(nodes, &files(), "on");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn scalable_on_one_node() {
    let folder = Folder::new();
    run_with_tiny_splits(&[folder.start_with(&["--memory", "512MiB"]).unwrap()]);
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn scalable_on_a_cluster() {
    let plan = Plan { flags: &["--memory", "512MiB", "--defaults", "scalable"], ..Plan::new() };
    let starting: Vec<_> = (0..NODES).map(|number| plan.start(number)).collect();
    run_with_tiny_splits(&Vec::from_iter(starting.into_iter().map(|node| node.join().unwrap())));
}

#[test]
fn a_wrong_value_count_or_sqlstate_fails_its_file() {
    let folder = Folder::new();
    let wrong =
        ["query T\nSELECT 1\n----\n2\n", "statement count 2\nSELECT 1\n", "statement error (42601)\nSELECT 1 / 0\n"];
    let write = |(number, text): (usize, &&str)| {
        let file = folder.path().join(format!("{number}.slt"));
        fs::write(&file, text).unwrap();
        file
    };
    let files: Vec<PathBuf> = wrong.iter().enumerate().map(write).collect();
    assert_eq!(failures(&[folder.start()], &files, "on").len(), wrong.len());
}
