//! The four callers that the listeners are tried with, and the nodes that know them.

use crate::{
    api::Api,
    cluster::{NODES, Plan},
    driver::make_client_certificates,
    harness::Node,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use postgres::{Client, NoTls};
use serde_json::json;

/// In ascending order of what they may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Caller {
    Nobody,
    Reader,
    Writer,
    Administrator,
}

pub const CALLERS: [Caller; 4] = [Caller::Nobody, Caller::Reader, Caller::Writer, Caller::Administrator];
/// The administrator's.
pub const PASSWORD: &str = "first: secrét";

impl Caller {
    /// Its role and password.
    pub fn login(self) -> Option<(&'static str, &'static str)> {
        match self {
            Caller::Nobody => None,
            Caller::Reader => Some(("reader", "reads")),
            Caller::Writer => Some(("writer", "writes")),
            Caller::Administrator => Some(("distdb", PASSWORD)),
        }
    }

    pub fn api(self, node: &Node) -> Api {
        self.login().map_or(Api::new(node.http_port), |(user, password)| basic(node, user, password))
    }
}

pub fn basic(node: &Node, user: &str, password: &str) -> Api {
    Api::new(node.http_port).with_authorization(format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))))
}

pub fn bearer(node: &Node, token: &str) -> Api {
    Api::new(node.http_port).with_authorization(format!("Bearer {token}"))
}

pub fn connect(node: &Node, user: &str, password: &str) -> Result<Client, postgres::Error> {
    let mut config = postgres::Config::new();
    config.host("127.0.0.1").port(node.pg_port).dbname("distdb").user(user).password(password).connect(NoTls)
}

/// Creates the reader, the writer and their namespaces.
pub fn create_roles(node: &Node) {
    // This also fetches the OpenAPI document, which a caller without credentials could not.
    let mut api = Caller::Administrator.api(node);
    for namespace in [
        json!({ "name": "docs", "index_fields": ["color"] }),
        json!({ "name": "counts", "replication": "multi", "value_type": "pncounter" }),
    ] {
        let (status, answer) = api.call("POST", "/namespaces", namespace);
        assert_eq!(status, 201, "{answer}");
    }
    let script = "CREATE USER reader PASSWORD 'reads'; CREATE USER writer PASSWORD 'writes'; CREATE USER outsider PASSWORD 'x';
        GRANT SELECT ON kv.docs, kv.counts TO reader, writer; GRANT INSERT, UPDATE, DELETE ON kv.docs, kv.counts TO writer";
    connect(node, "distdb", PASSWORD).unwrap().batch_execute(script).unwrap();
}

/// A node with a password that also serves drivers.
pub fn start_single(plan: &Plan) -> Node {
    make_client_certificates(&plan.certs());
    let (certs, port) = (plan.certs().display().to_string(), plan.ports[0].to_string());
    let flags = ["--node-id", "node0", "--certs-dir", &certs, "--port", &port];
    let node =
        Node::start_under(&format!("DISTDB_PASSWORD='{PASSWORD}'"), plan.folder.path().join("data0"), &flags).unwrap();
    create_roles(&node);
    node
}

/// Three nodes that all read the password from a file.
pub fn start_cluster(plan: &mut Plan) -> Vec<Node> {
    make_client_certificates(&plan.certs());
    let file = plan.folder.path().join("password");
    std::fs::write(&file, format!("{PASSWORD}\n")).unwrap();
    plan.flags = vec!["--password-file", &*file.display().to_string().leak()].leak();
    let starting: Vec<_> = (0..NODES).map(|number| plan.start(number)).collect();
    let nodes: Vec<Node> = starting.into_iter().map(|node| node.join().unwrap()).collect();
    create_roles(&nodes[0]);
    nodes
}
