//! The commands against a node with passwords and TLS.

use crate::{
    backup::text,
    cluster::{Plan, cert},
    harness::{Folder, Node, message},
    shell::{Output, Screen, finish},
};
use std::{
    fs,
    io::{Read, Write},
    net::TcpListener,
    process::{Child, Command, Stdio},
    thread,
};

const PASSWORD: &str = "s3cret: with/odd@signs";
const ADMIN: (&str, &str) = ("DISTDB_PASSWORD", PASSWORD);
const ANN: (&str, &str) = ("PGPASSWORD", "s3cret-of-ann");
const BINARY: &str = env!("CARGO_BIN_EXE_distdb");

type Variables<'a> = &'a [(&'a str, &'a str)];

/// Runs commands that find one node through their environment.
struct Commands<'a>(&'a Node);

impl Commands<'_> {
    fn spawn(&self, program: &str, variables: Variables, words: &[&str]) -> Child {
        let ports = [("DISTDB_PG_PORT", self.0.pg_port), ("DISTDB_HTTP_PORT", self.0.http_port)];
        let mut command = Command::new(program);
        command.args(words).env_remove("PGPASSWORD").env("TERM", "xterm").envs(variables.iter().copied());
        command.envs(ports.map(|(name, port)| (name, port.to_string())));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    /// The command must end with this status, print `expected`, and print no password.
    #[track_caller]
    fn check(&self, variables: Variables, line: &str, status: i32, expected: &str) -> Output {
        let words: Vec<String> = line.split(' ').map(|word| word.replace('+', " ")).collect();
        let output = finish(self.spawn(BINARY, variables, &words.iter().map(String::as_str).collect::<Vec<_>>()));
        let printed = format!("{}{}", output.out, output.err);
        assert!(
            output.status == status && printed.contains(expected) && !printed.contains("s3cret"),
            "{line}: {output:?}"
        );
        output
    }
}

#[test]
fn commands_log_in_and_verify_the_node() {
    let folder = Folder::new();
    let path = |name: &str| text(&folder.path().join(name)).to_owned();
    fs::write(path("password"), format!("{PASSWORD}\n")).unwrap();
    let node = folder.start_with(&["--password-file", &path("password")]).unwrap();
    let run = Commands(&node);
    run.check(
        &[ADMIN],
        "sql -c CREATE+USER+ann+PASSWORD+'s3cret-of-ann';CREATE+TABLE+t(a+int,b+text)",
        0,
        "CREATE TABLE",
    );
    passwords(&run, &path);
    tls(&run, &path);
    prompt(&run, &path);

    run.check(&[("PGPASSWORD", "s3cret-anew")], "stop -U ann", 1, "administrator");
    run.check(&[ADMIN], &format!("backup {} --sslmode require", path("backups")), 0, "is saved in");
    run.check(&[("DISTDB_DATA_DIR", &path("data"))], "stop", 0, "node1 has stopped");
}

#[test]
fn a_node_stops_with_its_control_token_right_after_its_first_password() {
    let folder = Folder::new();
    let node = folder.start();
    node.connect().batch_execute("ALTER ROLE distdb PASSWORD 's3cret'").unwrap();
    Commands(&node).check(&[("DISTDB_DATA_DIR", text(&folder.path().join("data")))], "stop", 0, "node1 has stopped");
}

#[test]
fn a_session_is_shown_the_port_and_cannot_set_it() {
    let folder = Folder::new();
    let node = folder.start();
    Commands(&node).check(&[], "sql -t --csv -c SHOW+port", 0, &node.pg_port.to_string());
    let refused = node.connect().batch_execute("SET port = 1").unwrap_err();
    assert_eq!(refused.code().unwrap().code(), "55P02");
}

fn passwords(run: &Commands, path: &dyn Fn(&str) -> String) {
    let who = "sql -t --csv -c SELECT+current_user";
    run.check(&[ADMIN, ANN], &format!("{who} -U ann"), 0, "ann");
    run.check(&[ANN], &format!("{who} --password-file {}", path("password")), 0, "distdb");
    run.check(&[("DISTDB_PASSWORD_FILE", &path("password"))], who, 0, "distdb");
    run.check(&[ADMIN], &format!("{who} postgresql://ann:s3cret%2Dof-ann@127.0.0.1"), 0, "ann");
    for command in [who, "node list", "setting list", "token create", "status --metrics"] {
        run.check(&[], command, 1, "requires a password for user \"distdb\"\nhint: Set PGPASSWORD");
    }
    run.check(&[ANN], who, 1, "The password came from PGPASSWORD");
    run.check(&[ANN], "status", 1, "The password came from PGPASSWORD");
    assert!(!run.check(&[], "status", 0, "details need a password").out.contains("node1"));
    run.check(&[ANN], "node list -U ann", 0, "node1");
    run.check(&[ADMIN], "status --metrics", 0, "distdb_sessions");
    run.check(&[], &format!("status --token-file {}", path("data/control.token")), 0, "node1");
    run.check(&[], &format!("sql --password-file {}", path("missing")), 1, "cannot use");
    run.check(&[], "status --host https://distdb:s3cret@localhost", 1, "--password-file");
}

fn tls(run: &Commands, path: &dyn Fn(&str) -> String) {
    cert(&["init"], path("other").as_ref());
    let (own, other) = (path("data/tls/server.crt"), path("other/ca.crt"));
    for (command, expected) in [("sql -c SELECT+6*7", "42"), ("status", "node1")] {
        let check =
            |flags: &str, status, expected| run.check(&[ADMIN], &format!("{command} {flags}"), status, expected);
        check("--sslmode require", 0, expected);
        check(&format!("--host localhost --sslrootcert {own}"), 0, expected);
        check("--sslmode verify-full", 1, "a copy of tls/server.crt");
        check(&format!("--sslrootcert {other}"), 1, "not signed by a trusted authority");
        check(&format!("--sslmode require --sslrootcert {other}"), 1, "not signed by a trusted authority");
        check("--sslmode verify-ca", 78, "only with sslmode verify-full");
        run.check(&[ADMIN, ("PGSSLROOTCERT", &other)], command, 1, "not signed by a trusted authority");
    }
    let url = format!("https://localhost:{}", run.0.http_port);
    run.check(&[ADMIN], &format!("status --host {url} --sslrootcert {own}"), 0, "node1");
    run.check(&[ADMIN], &format!("status --host {url}"), 1, "not signed by a trusted authority");

    // More than the buffers of TLS and of the socket hold, in both directions.
    let rows: String = (0..20_000).map(|row| format!("{row},{}\n", "x".repeat(200))).collect();
    fs::write(path("rows.csv"), format!("a,b\n{rows}")).unwrap();
    run.check(&[ADMIN], &format!("import {} --table t --sslrootcert {own}", path("rows.csv")), 0, "imported");
    let all = run.check(&[ADMIN], "sql -t --csv --sslmode require -c SELECT+*+FROM+t+ORDER+BY+a", 0, "19999,x");
    assert!(all.out == rows);
}

fn prompt(run: &Commands, path: &dyn Fn(&str) -> String) {
    // `script`, from util-linux, provides the terminal, and logs all that appears on it.
    let shell = format!("exec '{BINARY}' sql -U ann --history '{}'", path("history"));
    let mut child = run.spawn("script", &[], &["-qec", &shell, &path("terminal")]);
    let (mut screen, mut keyboard) = (Screen::of(&mut child), child.stdin.take().unwrap());
    screen.wait_for("Password for user ann: ");
    for (keys, expected) in [
        ("s3cret-of-ann\r", "distdb> "),
        ("\\password\r", "New password for user ann: "),
        ("s3cret-anew\r", "again: "),
        ("s3cret-anew\r", "ALTER ROLE"),
        ("", "distdb> "),
        ("\\c distdb\r", "\n"),
        ("", "distdb> "),
        ("ALTER USER nobody PASSWORD 'other';\r", "SQLSTATE 42"),
        ("", "distdb> "),
        ("quit\r", "quit"),
    ] {
        keyboard.write_all(keys.as_bytes()).unwrap();
        screen.wait_for(expected);
    }
    assert_eq!(finish(child).status, 0);
    let (terminal, history) =
        (fs::read_to_string(path("terminal")).unwrap(), fs::read_to_string(path("history")).unwrap());
    assert!(terminal.matches("Password for").count() == 1 && !terminal.contains("s3cret"), "{terminal}");
    assert!(history.contains("c distdb") && !history.contains("other"), "{history}");
    assert!(!terminal.contains("28P01"), "{terminal}");
}

#[test]
fn commands_manage_a_cluster_with_passwords() {
    let mut plan = Plan::new();
    let file = plan.folder.path().join("password");
    fs::write(&file, PASSWORD).unwrap();
    plan.flags = vec!["--password-file", text(&file).to_owned().leak()].leak();
    let starting: Vec<_> = (0..3).map(|number| plan.start(number)).collect();
    let nodes: Vec<Node> = starting.into_iter().map(|node| node.join().unwrap()).collect();
    Commands(&nodes[0]).check(&[ADMIN], "sql -c CREATE+USER+ann+PASSWORD+'s3cret-of-ann'", 0, "CREATE ROLE");
    let run = Commands(&nodes[1]);
    run.check(&[ANN], "node list -U ann --sslmode require", 0, "node2");
    run.check(&[ANN], "token create -U ann", 1, "administrator");
    run.check(&[ADMIN], "token create --sslmode require", 0, "");
    run.check(&[ADMIN], "setting list", 0, "fixed at bootstrap");
    // The data directory of another node is of no use.
    run.check(&[("DISTDB_DATA_DIR", text(&plan.folder.path().join("data0")))], "node list", 1, "requires a password");
}

#[test]
fn a_server_without_tls_or_without_the_password_is_refused() {
    let folder = Folder::new();
    let node = folder.start();
    let run = Commands(&node);
    for command in ["sql -c SELECT+1", "status"] {
        run.check(&[ADMIN], command, 0, "1");
        run.check(&[], &format!("{command} --sslmode prefer"), 0, "1");
        run.check(&[], &format!("{command} --sslmode require"), 1, "does not offer TLS");
    }
    // It begins SCRAM, and then lets the client in without proving itself.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let server = thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let answers = [message(b'R', b"\0\0\0\x0aSCRAM-SHA-256\0\0"), message(b'R', &[0; 4]), message(b'Z', b"I")];
        stream.write_all(&answers.concat()).unwrap();
        let _ = stream.read_to_end(&mut Vec::new());
    });
    run.check(&[ADMIN], &format!("sql -p {port} -c SELECT+1"), 69, "did not prove that it knows the password");
    server.join().unwrap();
}
