//! The node that a command speaks to.

use super::http;
use crate::{Error, Result, base::sqlstate::SqlState, config};
use clap::Args;
use serde_json::Value;
use std::net::SocketAddr;

/// Where a running node takes HTTP.
#[derive(Args)]
pub struct Door {
    /// Address of the node [default: 127.0.0.1] [env: DISTDB_HOST]
    #[arg(long, value_name = "ADDRESS")]
    host: Option<String>,
    /// HTTP port of the node [default: 8000] [env: DISTDB_HTTP_PORT]
    #[arg(long, value_name = "PORT")]
    http_port: Option<String>,
}

impl Door {
    /// As flags, variables and defaults say.
    pub fn address(self) -> Result<SocketAddr> {
        let is_named = self.host.is_some();
        let config = config::load_some([("host", self.host), ("http_port", self.http_port)])?;
        // Variables and files are shared with the node, for which the host may be where other nodes find it.
        Ok(SocketAddr::new(if is_named { config.host } else { config.client_host() }, config.http_port))
    }

    /// Has the node carry something out, with these words. They are names: what no name has in it is refused.
    pub fn command(self, path: &str, words: &[(&str, &str)]) -> Result<Value> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./".contains(c);
        if let Some((name, word)) = words.iter().find(|(_, word)| !word.chars().all(is_plain)) {
            return Err(Error::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("{name}: \"{word}\" is not a valid name"),
            )
            .with_hint("`distdb status` shows the nodes."));
        }
        let words: Vec<String> = words.iter().map(|(name, word)| format!("{name}={word}")).collect();
        let query = if words.is_empty() { String::new() } else { format!("?{}", words.join("&")) };
        http::post(self.address()?, &format!("{path}{query}"))
    }
}

/// What is under way after a command, a line each.
pub fn jobs(answer: &Value) -> String {
    let word = |job: &Value, name: &str| job[name].as_str().unwrap_or_default().to_string();
    let jobs = answer["jobs"].as_array().into_iter().flatten();
    jobs.map(|job| format!("{}: {}\n", word(job, "job"), word(job, "state"))).collect()
}
