//! What the demo prints when it is ready: where to connect, and commands to try.

use super::{Demo, NODES, Other, program, samples::Example};
use crate::Result;
use std::net::{IpAddr, SocketAddr};

/// A sentence, and shell commands.
type Suggestion = (String, Vec<String>);

pub(super) struct Guide<'a> {
    demo: &'a Demo,
    others: &'a [Other],
    program: String,
    host: IpAddr,
    has_credentials: bool,
}

impl<'a> Guide<'a> {
    pub fn new(demo: &'a Demo, others: &'a [Other]) -> Result<Guide<'a>> {
        let (program, host) = (shell_word(program()?.display()), demo.config(1).client_host());
        Ok(Guide { demo, others, program, host, has_credentials: demo.has_credentials() })
    }

    pub fn text(&self, has_records: bool, router: Option<SocketAddr>) -> String {
        let mut text = String::from("\nThe cluster is ready. Any node accepts any statement:\n\n");
        for number in self.running() {
            text.push_str(&format!("  {}   {}   {}/\n", Demo::name(number), self.psql(number), self.url(number)));
        }
        text.push_str(&format!("\nOpen the console in a browser: {}/\n", self.url(1)));
        if self.has_credentials {
            let read = match &self.demo.password_file {
                Some(file) => format!("export PGPASSWORD=\"$(cat {})\"", shell_word(file.display())),
                None => "read -rs PGPASSWORD && export PGPASSWORD".to_owned(),
            };
            if self.demo.access.tls_cert.is_none() {
                text.push_str("Its certificate is self-signed. ");
            }
            text.push_str("The user is distdb. The commands below need the password:\n");
            text.push_str(&format!("       {read}\n"));
        }
        text.push_str("\nSome things to try:\n\n");
        let example = self.demo.example.map(|example| self.example(example));
        let router = router.map(|address| self.router(address.port()));
        let records = has_records.then(|| self.records()).into_iter().flatten();
        let all = example.into_iter().chain(router).chain(self.tables()).chain(records).chain(self.nodes());
        for (number, (sentence, commands)) in (1..).zip(all) {
            text.push_str(&format!("  {number}. {sentence}:\n       {}\n", commands.join("\n       ")));
        }
        text + "\nCtrl-C stops all nodes, except those that you started yourself.\n"
    }

    fn running(&self) -> impl Iterator<Item = u16> {
        std::iter::once(1).chain(self.others.iter().map(|other| other.number))
    }

    fn psql(&self, number: u16) -> String {
        let user = if self.has_credentials { " -U distdb" } else { "" };
        format!("psql -h {} -p {}{user} distdb", self.host, self.demo.config(number).pg_port)
    }

    fn sql(&self, number: u16, statement: &str) -> String {
        format!("{} -c \"{statement}\"", self.psql(number))
    }

    fn url(&self, number: u16) -> String {
        let scheme = if self.has_credentials { "https" } else { "http" };
        format!("{scheme}://{}", SocketAddr::new(self.host, self.demo.config(number).http_port))
    }

    fn curl(&self, flags: &str, path: &str) -> String {
        let login = if self.has_credentials { " -k -u \"distdb:$PGPASSWORD\"" } else { "" };
        format!("curl{login} {flags} \"{}{path}\"", self.url(1))
    }

    fn example(&self, example: Example) -> Suggestion {
        let partitions = |columns: &str, table: &str| {
            self.sql(
                1,
                &format!("SELECT pid, {columns} FROM system.partitions WHERE table_name = '{table}' ORDER BY pid"),
            )
        };
        let (sentence, commands) = match example {
            Example::Hash => (
                "Read the table users, and see where its hash partitions are",
                vec![self.sql(1, "SELECT * FROM users ORDER BY id"), partitions("owner, replicas", "users")],
            ),
            Example::Range => (
                "Read one key range of the table cities, and split it",
                vec![
                    self.sql(1, "SELECT * FROM cities WHERE name < 'm'"),
                    self.curl("-X POST", "/cluster/actions/split_partition?table=cities&pid=0&split_key=g&wait=true"),
                    partitions("lower, upper, owner", "cities"),
                ],
            ),
            Example::Index => (
                "Find products by the index on their price",
                ["EXPLAIN ", ""].map(|it| self.sql(1, &format!("{it}SELECT * FROM products WHERE price = 42"))).into(),
            ),
            Example::Router => ("Read the table orders", vec![self.sql(1, "SELECT * FROM orders")]),
        };
        (sentence.into(), commands)
    }

    fn router(&self, port: u16) -> Suggestion {
        let address = SocketAddr::new(self.host, port);
        let url = shell_word(format!("distdb://{address}?certs={}", self.demo.certs().display()));
        (
            format!("Write records with the driver, through the router at UDP {address}"),
            load_test(&format!("kv-put {url}")),
        )
    }

    fn tables(&self) -> [Suggestion; 2] {
        let across = vec![
            self.sql(1, "UPDATE places SET visits = visits + 1 WHERE id = 7"),
            self.sql(self.others.last().map_or(1, |other| other.number), "SELECT * FROM places WHERE id = 7"),
        ];
        let modes = vec![
            self.sql(1, "SELECT table_name, replication FROM system.tables"),
            self.sql(1, "UPDATE likes SET total = total + 1 WHERE place = 7 RETURNING total"),
        ];
        let sentence = "See one table in each replication mode. \
                        The multi-leader table likes takes writes even on the last node left";
        [("Write through one node, read through another".into(), across), (sentence.into(), modes)]
    }

    fn records(&self) -> [Suggestion; 2] {
        let reads = vec![
            self.curl("-s", "/data/records/p1"),
            self.curl("-s", "/data/query_index?field=color&value=red"),
            self.curl("-X POST", "/cluster/actions/mark_hot_key?key=hot&buckets=4"),
        ];
        let transaction = vec![
            format!("tx=$({} | grep -Eo '[0-9a-f-]{{32,}}')", self.curl("-s -X POST", "/transactions")),
            self.curl(r#"-X PUT -d '{"value": "Ann"}'"#, "/data/records/seat-12?namespace=seats&tx_id=$tx"),
            self.curl("-X POST", "/transactions/$tx/commit"),
        ];
        [
            ("Read a record by its key and by an index, and spread the writes of a hot key".into(), reads),
            ("Run a transaction in the Raft namespace seats".into(), transaction),
        ]
    }

    fn nodes(&self) -> Vec<Suggestion> {
        let Guide { demo, program, host, .. } = self;
        let start =
            |number| format!("{program} {}", Vec::from_iter(demo.command(number).iter().map(shell_word)).join(" "));
        let mut suggestions = Vec::new();
        // With fewer nodes, those that are left would be no majority.
        if let Some(Other { number, process }) = self.others.get(usize::from(NODES) - 2) {
            let count = self.sql(1, "SELECT count(*), sum(visits) FROM places");
            suggestions.push((
                "Kill a node without warning, see that everything is still there, and bring it back".into(),
                vec![format!("kill -9 {}", process.id()), count, start(*number)],
            ));
        }
        let token = format!("{program} token create --host {host} --http-port {}", demo.http_port);
        suggestions.push((
            "Add a node, and watch with `SHOW JOBS` how replicas move to it".into(),
            vec![format!("{} \\", start(NODES + 1)), format!("  --token $({token})")],
        ));
        let user = if self.has_credentials { "distdb" } else { "demo" };
        let url =
            |number| format!(" postgresql://{user}@{}/distdb", SocketAddr::new(*host, demo.config(number).pg_port));
        suggestions.push((
            "Run a load test that verifies every row afterwards".into(),
            load_test(&format!("bank{}", String::from_iter(self.running().map(url)))),
        ));
        suggestions
    }
}

/// The command for the load tester beside this program or on the `PATH`. If there is none, a line says how to install it.
fn load_test(arguments: &str) -> Vec<String> {
    const NAME: &str = "loadtest";
    const INSTALL: &str = "# Install it first, in the source directory: cargo install --locked --path tools/loadtest";
    if let Some(path) = program().ok().map(|own| own.with_file_name(NAME)).filter(|path| path.is_file()) {
        return vec![format!("{} {arguments}", shell_word(path.display()))];
    }
    let folders = std::env::var_os("PATH").unwrap_or_default();
    let is_missing = !std::env::split_paths(&folders).any(|folder| folder.join(NAME).is_file());
    is_missing.then(|| INSTALL.to_owned()).into_iter().chain([format!("{NAME} {arguments}")]).collect()
}

/// Quotes a text, unless a shell reads it as one word already.
fn shell_word(text: impl ToString) -> String {
    let text = text.to_string();
    match text.chars().all(|it| it.is_ascii_alphanumeric() || "-_./:,".contains(it)) {
        true => text,
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}
