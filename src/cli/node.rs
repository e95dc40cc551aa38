//! `distdb node`: lists the nodes of a cluster, and removes or replaces one.

use super::{
    door::{Door, jobs, show_warning},
    http, show,
    status::plain,
    table,
};
use crate::{Error, Result, base::sqlstate::SqlState};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

const EXAMPLES: &str = "\
Examples:
  distdb node list                            the nodes, and whether they are up
  distdb node remove node4                    its replicas move to the other nodes, then it stops
  distdb node remove node1 --http-port 8001   sent to another node: node1 may be down
  distdb node replace node3                   node3 has lost its data: it may join again with an empty directory
  distdb status                               shows the progress

To add a node, use `distdb start --join`; see `distdb token --help`.";

/// The arguments of `node`.
#[derive(Args)]
#[command(after_help = EXAMPLES, disable_help_subcommand = true)]
pub struct Node {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// List the nodes, as the node that is asked sees them
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        door: Door,
    },
    /// Move a node's replicas to the other nodes and remove it; runs in the background
    Remove {
        /// Name of the node
        name: String,
        #[command(flatten)]
        door: Door,
    },
    /// Give up the data directory of a stopped node for good, and let it join again under its name with an empty one
    Replace {
        /// Name of the node
        name: String,
        #[command(flatten)]
        door: Door,
    },
}

impl Node {
    /// Asks the node and prints its answer.
    pub fn run(self) -> Result<()> {
        match self.command {
            Command::List { json: true, door } => show(&format!("{}\n", Value::from(list(door)?))),
            Command::List { json: false, door } => show(&render(&list(door)?)),
            Command::Remove { name, door } => {
                show(&jobs(&door.command("/cluster/remove", &[("node", &name)]).inspect(show_warning)?));
            }
            Command::Replace { name, door } => {
                let jobs = jobs(&door.command("/cluster/replace", &[("node", &name)])?);
                show(&format!(
                    "{jobs}Start {name} within 24 hours, with its usual flags and an empty data directory.\n"
                ));
            }
        }
        Ok(())
    }
}

/// The members from `/health`. A single node has no list, and stands for itself.
fn list(door: Door) -> Result<Vec<Value>> {
    let address = door.address()?;
    // Asked first, because a member that is still starting has no list either.
    let is_ready = http::get(address, "/ready")?.status == 200;
    let health: Value = serde_json::from_str(&http::get(address, "/health")?.body).unwrap_or_default();
    match (health["nodes"].as_array(), health["node_id"].as_str()) {
        (Some(nodes), _) if !nodes.is_empty() => Ok(nodes.clone()),
        (_, Some(name)) if is_ready => {
            let zone = &health["zones"][0]["name"];
            Ok(vec![json!({
                "node": name, "state": "up", "cores": health["shards"], "version": health["version"], "zone": zone,
            })])
        }
        _ => Err(Error::new(SqlState::CANNOT_CONNECT_NOW, format!("the node at {address} has no list of nodes yet"))
            .with_hint("`distdb status` shows what it waits for.")),
    }
}

fn render(nodes: &[Value]) -> String {
    let mut keys = vec!["node", "state", "address", "cores", "replicas", "ping_ms", "version", "features"];
    keys.extend(nodes.iter().any(|node| node["zone"].is_string()).then_some("zone"));
    let mut rows: Vec<Vec<String>> = vec![keys.iter().map(|key| key.replace('_', " ")).collect()];
    let cell = |value: &Value| if value.is_null() { String::new() } else { plain(value) };
    rows.extend(nodes.iter().map(|node| keys.iter().map(|key| cell(&node[*key])).collect::<Vec<_>>()));
    table::render(&rows, true)
}
