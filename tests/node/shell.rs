//! `distdb sql` and `distdb node list`, as a script and a user at a terminal run them.

use crate::{
    cluster::{PATIENCE, Plan, start_all},
    harness::{Folder, Node, free_port},
    plans::rows,
};
use std::{
    io::{Read, Write},
    process::{Child, Command, Stdio},
    sync::mpsc::{self, Receiver},
    thread,
};

/// How a command ended.
#[derive(Debug)]
pub struct Output {
    pub status: i32,
    pub out: String,
    pub err: String,
}

fn spawn(program: &str, arguments: &[&str]) -> Child {
    let mut command = Command::new(program);
    command.args(arguments).env("TERM", "xterm").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().expect(program)
}

pub fn finish(child: Child) -> Output {
    let output = child.wait_with_output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    Output { status: output.status.code().unwrap(), out: text(output.stdout), err: text(output.stderr) }
}

/// Runs `distdb` with this on its standard input.
pub fn distdb(arguments: &[&str], input: &[u8]) -> Output {
    let mut child = spawn(env!("CARGO_BIN_EXE_distdb"), arguments);
    // A command that fails early does not read its input.
    let _ = child.stdin.take().unwrap().write_all(input);
    finish(child)
}

pub fn url(node: &Node) -> String {
    format!("postgresql://127.0.0.1:{}/distdb", node.pg_port)
}

fn sql(node: &Node, flags: &[&str], input: &str) -> Output {
    distdb(&[&["sql", &url(node)], flags].concat(), input.as_bytes())
}

/// What a child prints, for waiting on.
pub struct Screen {
    chunks: Receiver<Vec<u8>>,
    unread: String,
}

impl Screen {
    pub fn of(child: &mut Child) -> Screen {
        let (mut out, (sender, chunks)) = (child.stdout.take().unwrap(), mpsc::channel());
        thread::spawn(move || {
            let mut chunk = [0; 4096];
            while let Ok(length @ 1..) = out.read(&mut chunk) {
                let _ = sender.send(chunk[..length].to_vec());
            }
        });
        Screen { chunks, unread: String::new() }
    }

    pub fn wait_for(&mut self, text: &str) {
        while !self.unread.contains(text) {
            let chunk =
                self.chunks.recv_timeout(PATIENCE).unwrap_or_else(|_| panic!("no {text:?} in {:?}", self.unread));
            self.unread.push_str(&String::from_utf8_lossy(&chunk));
        }
        self.unread = self.unread.split_once(text).unwrap().1.into();
    }
}

#[test]
fn a_script_creates_loads_and_describes() {
    let folder = Folder::new();
    let node = folder.start();
    let file = folder.path().join("out file.csv").display().to_string();
    let script = format!(
        "\u{feff}-- a comment;\r\nCREATE TABLE t (id int PRIMARY KEY,\n  name text NOT NULL DEFAULT ';');\n\
         COPY t FROM stdin;\n1\tDROP TABLE t;\n\\.\n\\copy t TO '{file}' csv\nUPDATE t SET id = 22;\n\
         \\copy t FROM '{file}' csv\n\\dt t*\n\\d t\nSELECT id, length(name) AS n FROM t ORDER BY id"
    );
    let expected = "CREATE TABLE\nCOPY 1\nCOPY 1\nUPDATE 1\nCOPY 1\n schema | name\n--------+------\n public | t\n(1 row)\n\nTable \"public.t\"\n \
        column | type    | nullable | default\n--------+---------+----------+-----------\n id     | integer | not null |\n \
        name   | text    | not null | ';'::text\n(2 rows)\n\nIndexes:\n  t_pkey PRIMARY KEY (id)\n\n\
        Placement:\n  replication raft, replication_factor 1\n  partitioning auto, partitions #\n\n \
        id |  n\n----+----\n  1 | 13\n 22 | 13\n(2 rows)\n\n";
    let output = sql(&node, &[], &script);
    let partitions = rows(&mut node.connect(), "SELECT partitions FROM system.tables WHERE table_name = 't'");
    let expected = expected.replace('#', &partitions[0]);
    assert_eq!((output.status, output.out.as_str(), output.err.as_str()), (0, expected.as_str(), ""));
    let output = sql(
        &node,
        &["-t", "--timing", "-c", "CREATE DATABASE d", "-c", "\\c d", "-c", "SELECT current_database()"],
        "",
    );
    assert_eq!((output.out.as_str(), output.err.matches("Time: ").count()), ("d\n", 2));
    let output =
        sql(&node, &["-c", "BEGIN; COPY t FROM stdin;\n5\tx\n\\.\n", "-c", "COPY t FROM stdin"], "6\ty\n7\tz\n");
    assert_eq!(
        (output.out.as_str(), output.err.as_str()),
        ("BEGIN\nCOPY 1\nCOPY 2\n", "The open transaction is rolled back.\n")
    );
    // A COPY that fails leaves an existing file alone.
    assert_eq!(sql(&node, &["-c", &format!("\\copy nowhere TO '{file}'")], "").status, 1);
    assert_eq!(std::fs::read_to_string(file).unwrap(), "1,DROP TABLE t;\n");
}

#[test]
fn errors_end_a_script_and_set_the_exit_status() {
    let folder = Folder::new();
    let node = folder.start();
    let script = "SELECT 1;\nSELECT\n  nope;\nCOPY nowhere FROM stdin;\nSELECT 2;\n\\.\n\\nope\nSELECT 3;";
    let output = sql(&node, &["-t"], script);
    let error = "stdin:2: ERROR: column \"nope\" does not exist (SQLSTATE 42703)\nLINE 2:   nope\n          ^\n";
    assert!(output.status == 1 && output.out == "1\n" && output.err.starts_with(error), "{output:?}");
    let output = sql(&node, &["-t", "--continue-on-error"], script);
    assert_eq!((output.status, output.out.as_str(), output.err.matches("ERROR").count()), (1, "1\n3\n", 3));
    let looping = folder.path().join("loop.sql").display().to_string();
    std::fs::write(&looping, format!("\\i {looping}")).unwrap();
    for (flags, input, message) in [
        (&["-f", &looping][..], "", "too deeply"),
        (&["-f", "-", "-f", "absent.sql"], "SELECT 1", "cannot open absent.sql"),
        (&["-d", "absent"], "", "does not exist"),
        (&[], "SELECT 'open", "unterminated"),
        (&[], "S\0E\0L\0", "not UTF-8"),
        (&[], "\\restrict k\n\\echo a", "restricted"),
        (&[], "\\gx", "no statement"),
        (&[], "SELECT 1 \\watch -1", "SECONDS"),
        (&[], "SELECT 1 \\e", "only at the prompt"),
        (&[], "\\h nothing", "no help"),
        (&[], "\\d nothing*", "no table"),
        (&[], "\\if true\nSELECT 1", "cut off"),
        (&["--continue-on-error"], "\\set ON_ERROR_STOP on\n\\endif\nSELECT 1", "invalid command"),
    ] {
        let output = sql(&node, flags, input);
        assert!(output.status == 1 && output.out.is_empty() && output.err.contains(message), "{output:?}");
    }
    for port in [free_port(), node.http_port] {
        assert_eq!(sql(&node, &["-p", &port.to_string(), "-c", "SELECT 1"], "").status, 69);
    }
}

#[test]
fn stored_text_stays_text() {
    let folder = Folder::new();
    let node = folder.start();
    let table = "CREATE TABLE \"t\x1b\" (\"c\x1b\" text PRIMARY KEY); INSERT INTO \"t\x1b\" VALUES (E'=1\x1b[2J\\r')";
    node.connect().batch_execute(table).unwrap();
    let script = "SELECT * FROM \"t\x1b\";\n\\dt\n\\di\n\\d \"t\x1b\"\nSELECT \"c\x1b\"::int FROM \"t\x1b\";";
    for format in ["table", "expanded"] {
        let output = sql(&node, &["--format", format], script);
        for text in [&output.out, &output.err] {
            assert!(text.contains("=1\\u{1b}[2J\\r") && !text.contains(['\x1b', '\r']), "{output:?}");
        }
    }
    let query = "SELECT '=1+1', -1, interval '-1 day', '@f(1)' AS \"+A1\"";
    assert_eq!(sql(&node, &["--csv"], query).out, "?column?,?column?,interval,'+A1\n'=1+1,-1,-1 days,'@f(1)\n");
    let line = |text: &str| sql(&node, &["--csv", "-t"], &format!("SELECT $${text}$$")).out;
    for text in ["+A1", "-1+A1", "-2+3", "-cmd|' /c x'!A0", "+SUM (A1)", "＝1", "'=1"] {
        assert_eq!(line(text), format!("'{text}\n"));
    }
    for text in ["+44 20 7946 0000", "+1 (555) 123-4567", "-5 °C", "@name", "- done!", "=", "a\u{2067}\x1b"] {
        assert_eq!(line(text), format!("{text}\n"));
    }
    assert_eq!(sql(&node, &["--csv", "--raw", "-t"], script).out.lines().next(), Some("\"=1\x1b[2J\r\""));
}

#[test]
fn the_variables_of_libpq_count() {
    let folder = Folder::new();
    let node = folder.start();
    node.connect().batch_execute("CREATE ROLE ann LOGIN").unwrap();
    node.connect().batch_execute("CREATE DATABASE shop").unwrap();
    let run = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_distdb"));
        command.envs([("PGDATABASE", "shop"), ("PGUSER", "ann"), ("PGOPTIONS", "-c search_path=a")]);
        command.env("PGPORT", node.pg_port.to_string());
        command.args(["sql", "-t", "--csv", "-c", "SELECT current_database(), user, current_setting('search_path')"]);
        finish(command.args(arguments).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap())
    };
    assert_eq!(run(&["-p", &node.pg_port.to_string()]).out, "shop,ann,a\n");
    assert_eq!(run(&[&format!("{}?options=-csearch_path%3Db", url(&node)), "-U", "distdb"]).out, "distdb,distdb,b\n");
    let refused = run(&[]);
    assert!(
        refused.status != 0 && refused.err.contains("PGPORT is") && refused.err.contains("--pg-port"),
        "{refused:?}"
    );
}

#[test]
fn an_interrupt_cancels_the_statement_and_ends_the_script() {
    let folder = Folder::new();
    let node = folder.start();
    // The first page of rows shows that the statement is running.
    let script = "SELECT * FROM generate_series(1, 1000000000000); CREATE TABLE late (a int)";
    let mut child = spawn(env!("CARGO_BIN_EXE_distdb"), &["sql", &url(&node), "--continue-on-error", "-c", script]);
    let mut screen = Screen::of(&mut child);
    screen.wait_for("generate_series");
    assert!(Command::new("kill").args(["-INT", &child.id().to_string()]).status().unwrap().success());
    let output = finish(child);
    assert!(output.status == 130 && output.err.contains("57014"), "{output:?}");
    assert_eq!(rows(&mut node.connect(), "SELECT count(*) FROM pg_class WHERE relname = 'late'"), ["0"]);
}

#[test]
fn a_terminal_has_completion_history_and_cancel() {
    let folder = Folder::new();
    let node = folder.start();
    node.connect().batch_execute("CREATE TABLE planets (diameter int); INSERT INTO planets VALUES (12742)").unwrap();
    let history = folder.path().join("history");
    let shell = format!("exec '{}' sql {} --history '{}'", env!("CARGO_BIN_EXE_distdb"), url(&node), history.display());
    let first: &[(&str, &str)] = &[
        ("nonsense\x03", "distdb> "),
        ("SELECT * FROM generate_series(1, 1000000000000);\r", "-----"),
        ("\x03", "57014"),
        ("", "distdb> "),
        ("BEGIN;\r", "distdb*> "),
        ("SELECT diam\t + 1\rFROM plan\t;\r", "12743"),
        ("", "distdb*> "),
        ("\x04", "rolled back"),
    ];
    let second: &[(&str, &str)] = &[("\x1b[A\r", "12743"), ("", "distdb> "), ("quit\r", "quit")];
    for steps in [first, second] {
        // `script`, from util-linux, provides the terminal.
        let mut child = spawn("script", &["-qec", &shell, "/dev/null"]);
        let (mut screen, mut keyboard) = (Screen::of(&mut child), child.stdin.take().unwrap());
        screen.wait_for("distdb> ");
        for (keys, expected) in steps {
            keyboard.write_all(keys.as_bytes()).unwrap();
            screen.wait_for(expected);
        }
        assert_eq!(finish(child).status, 0);
    }
}

#[test]
fn the_shell_and_the_node_list_work_in_a_cluster() {
    let list = |node: &Node| {
        let output = distdb(&["node", "list", "--http-port", &node.http_port.to_string()], b"");
        let names = output.out.lines().map(|line| line.split(' ').next().unwrap().to_string());
        names.collect::<Vec<_>>()
    };
    let folder = Folder::new();
    assert_eq!(list(&folder.start()), ["node", "node1"]);
    let plan = Plan::new();
    let nodes = start_all(&plan);
    assert_eq!(list(&nodes[1]), ["node", "node0", "node1", "node2"]);
    assert_eq!(sql(&nodes[1], &[], "BEGIN;\nCOPY kept FROM stdin;\n1\t2\tx\n\\.\nCOMMIT;").status, 0);
    let output = sql(&nodes[2], &["--csv", "-c", "\\dt", "-c", "SELECT * FROM kept"], "");
    assert_eq!(output.out, "schema,name\npublic,accounts\npublic,kept\nid,twice,note\n1,2,x\n");
    check_descriptions(&nodes[1]);
}

fn check_descriptions(node: &Node) {
    let schema = "CREATE TABLE p (id serial PRIMARY KEY) PARTITION BY RANGE (id) WITH (bounds = ARRAY[10]);
        CREATE TABLE c (p int REFERENCES p CHECK (p > 0)); COMMENT ON COLUMN c.p IS 'the parent';
        CREATE TABLE m (id int PRIMARY KEY, \"N\" gcounter) WITH (replication = 'multi');
        CREATE VIEW v AS SELECT 7 AS seven; CREATE FUNCTION f(a int) RETURNS int RETURN a; CREATE ROLE ann CREATEDB";
    assert_eq!(sql(node, &[], schema).status, 0);
    let cases: [(&str, &[&str]); 17] = [
        ("\\dS pg_am", &["amname | name"]),
        ("\\ds \"p_\"ID*", &["p_id_seq", "(1 row)"]),
        ("\\d+ c", &["CHECK (p > 0)", "FOREIGN KEY (p) REFERENCES p(id)", "the parent"]),
        ("\\d+ p", &["Referenced by: TABLE c", "PARTITION BY RANGE (id)", "[10, ) on node"]),
        ("\\d m", &["N | gcounter", "replication multi", "conflict crdt"]),
        ("\\d+ v", &["View \"public.v\"", "SELECT 7 AS seven"]),
        ("\\d+ kv.*", &["partition_key | bytea | not null", "partitioning hash"]),
        ("\\d+ system.tables", &["sloppy | boolean"]),
        ("\\dt system.*", &["system | partitions"]),
        ("\\d", &["v | view", "p | table", "p_id_seq | sequence"]),
        ("\\dt+ m", &["| multi |", "(1 row)"]),
        ("\\dv", &["v | view", "(1 row)"]),
        ("\\ds\n\\d p_id_seq", &["p_id_seq | sequence", "AS integer START 1"]),
        ("\\df+", &["f | integer | a integer | function", "(1 row)"]),
        ("\\du+", &["ann | Create DB, Cannot login"]),
        ("SET ROLE ann;\n\\d+ c\n\\d+", &["CHECK (p > 0)"]),
        ("\\h drop table\n\\h", &["DROP kind", "CREATE TRIGGER"]),
    ];
    for (command, parts) in cases {
        let output = sql(node, &[], command);
        let text = output.out.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(output.status == 0 && parts.iter().all(|part| text.contains(part)), "{command}: {output:?}");
    }
}

#[test]
fn commands_describe_every_kind_of_object() {
    let folder = Folder::new();
    check_descriptions(&folder.start());
}

#[test]
fn statements_are_repeated_and_printed_as_json() {
    let folder = Folder::new();
    let node = folder.start();
    let script = "CREATE SEQUENCE s; SELECT nextval('s') AS n \\gx\nnonsense \\r\n\\g\n\\watch 0.01 c=2";
    assert_eq!(sql(&node, &["-t"], script).out, "-[ row 1 ]-\nn | 1\n2\n3\n4\n");
    let query = "SELECT 1.50 AS a, 'NaN'::float8 AS a, true AS b, NULL AS c, '[1,\n2]'::json AS d, '\"\u{9b}' AS e";
    let object = r#"{"a":1.50,"a_2":"NaN","b":true,"c":null,"d":[1, 2],"e":"\"\u009b"}"#;
    assert_eq!(sql(&node, &["--format", "jsonl"], query).out, format!("{object}\n"));
    let script = format!("BEGIN; {query} FROM generate_series(1, 2); {query} LIMIT 0; END");
    assert_eq!(sql(&node, &["--format", "json"], &script).out, format!("[\n{object},\n{object}\n]\n[]\n"));
}

#[test]
fn a_terminal_has_a_pager_an_editor_and_expands_wide_rows() {
    let folder = Folder::new();
    let node = folder.start();
    let setup = "stty cols 60 rows 20; export PAGER='sed \"s/^/paged/;3q\"' EDITOR='sed -i s/40/50/'";
    let shell = format!("{setup}; exec '{}' sql {} --no-history", env!("CARGO_BIN_EXE_distdb"), url(&node));
    let mut child = spawn("script", &["-qec", &shell, "/dev/null"]);
    let (mut screen, mut keyboard) = (Screen::of(&mut child), child.stdin.take().unwrap());
    screen.wait_for("distdb> ");
    for (keys, expected) in [
        ("BEGIN; SELECT 40 + 2 AS a, 1 AS b;\r", "\n 42 | 1"),
        ("\\e\r", "\n 52 | 1"),
        ("SELECT repeat('a', 30), repeat('b', 30);\r", "\nrepeat | bbb"),
        // This pager quits early, which must not fail the transaction.
        ("SELECT repeat('a', 50) FROM generate_series(1, 5000);\r", "paged aaa"),
        ("\\pset pager off\r", "The pager is off"),
        ("SELECT generate_series(1, 30);\r", "\n(30 rows)"),
    ] {
        keyboard.write_all(keys.as_bytes()).unwrap();
        screen.wait_for(expected);
        screen.wait_for("distdb*> ");
    }
    keyboard.write_all(b"\\watch 1000\r").unwrap();
    screen.wait_for("(30 rows)");
    keyboard.write_all(b"\x03").unwrap();
    screen.wait_for("distdb*> ");
    keyboard.write_all(b"\x04").unwrap();
    assert_eq!(finish(child).status, 0);
}
