//! `distdb status`: what a running node says about itself over HTTP, as aligned text.

use super::{complain, door::Door, http, show, table};
use crate::{
    Error, Result,
    base::{features::Features, sqlstate::SqlState},
};
use clap::Args;
use serde_json::Value;

const EXAMPLES: &str = "\
Examples:
  distdb status
  distdb status --http-port 18000
  distdb status --json
  distdb status --safe-to-stop               fail unless this node may be stopped now
  distdb status --metrics                    all metrics, in the Prometheus text format

Exit status: 0 if the node serves statements; 1 if it is starting, stopping, without a majority or out of disk
space; 69 if no node answers.";

/// The arguments of `status`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Status {
    #[command(flatten)]
    door: Door,
    /// Print JSON
    #[arg(long, conflicts_with = "metrics")]
    json: bool,
    /// Print the metrics instead
    #[arg(long)]
    metrics: bool,
    /// Exit with 1 unless every tablet stays available without this node
    #[arg(long, conflicts_with = "metrics")]
    safe_to_stop: bool,
}

impl Status {
    /// Asks and prints.
    pub fn run(self) -> Result<()> {
        let mut endpoint = self.door.endpoint()?;
        // The exit status needs no credentials, so that the command can serve as a probe.
        endpoint.login.is_optional = !self.metrics;
        let address = &endpoint;
        if self.metrics {
            show(&http::get(address, "/metrics")?.body);
            return Ok(());
        }
        let ready = http::get(address, "/ready")?;
        let health = http::get(address, "/health")?;
        // Without this answer the command still serves as a probe.
        let check = http::get(address, "/cluster/safe_to_stop").map(|answer| answer.body).unwrap_or_default();
        let check: Value = serde_json::from_str(&check).unwrap_or_default();
        match serde_json::from_str::<Value>(&health.body).map(|health| with_stop_check(health, &check)) {
            Ok(value) if self.json => show(&format!("{value}\n")),
            Ok(value) => show(&render(&value, ready.status == 200)),
            Err(_) => show(&format!("{}\n", health.body.trim_end())),
        }
        if address.is_anonymous() {
            complain("note: details need a password: set DISTDB_PASSWORD, or give --password-file or --token-file\n");
        }
        if ready.status != 200 {
            let answer: Value = serde_json::from_str(&ready.body).unwrap_or_default();
            let reason = answer["reason"].as_str().unwrap_or(ready.body.trim());
            let message = format!("the node at {address} does not serve statements: {reason}");
            return Err(Error::new(SqlState::CANNOT_CONNECT_NOW, message).with_hint("See the node's log for details."));
        }
        if self.safe_to_stop && check["safe_to_stop"] != true {
            let reasons = check.get("reasons").map_or("the node does not say".into(), plain);
            return Err(Error::new(SqlState::OBJECT_IN_USE, format!("the node may not be stopped now: {reasons}"))
                .with_hint(
                    "Wait until the other nodes are up and have caught up. A single node is never safe to stop.",
                ));
        }
        Ok(())
    }
}

/// Adds the answer of `/cluster/safe_to_stop` to that of `/health`. A node that is starting gives none.
fn with_stop_check(mut health: Value, check: &Value) -> Value {
    if let (Some(facts), Some(is_safe)) = (health.as_object_mut(), check.get("safe_to_stop")) {
        facts.insert("safe_to_stop".into(), is_safe.clone());
        facts.insert("stop_blockers".into(), check["reasons"].clone());
    }
    health
}

/// The plain members of an object as `name  value`, then each list of objects as a table of its own.
fn render(value: &Value, ready: bool) -> String {
    let Value::Object(members) = value else { return format!("{}\n", plain(value)) };
    // The keys are fixed by the first release; the text uses the manual's terms.
    let title = |key: &str| match key {
        "ailing_replicas" => "unhealthy replicas".into(),
        "tables_without_spare" => "tables that tolerate no failure".into(),
        key => heading(key),
    };
    let mut rows = problems(value);
    rows.push(vec!["serves statements".to_string(), if ready { "yes" } else { "no" }.to_string()]);
    if let Some(is_safe) = value["safe_to_stop"].as_bool() {
        let answer = if is_safe { "yes".into() } else { format!("no: {}", plain(&value["stop_blockers"])) };
        rows.push(vec!["safe to stop".into(), answer]);
    }
    let mut tables = String::new();
    for (key, value) in members
        .iter()
        .filter(|(key, _)| !["status", "safe_to_stop", "stop_blockers", "troubles"].contains(&key.as_str()))
    {
        match value {
            Value::Array(enabled) if key == "features" => rows.extend(missing_features(enabled)),
            Value::Array(items) if items.first().is_some_and(Value::is_object) => {
                tables.push_str(&format!("\n{}\n{}", title(key), table::render(&objects(items), true)));
            }
            Value::Object(inner) if key == "availability" => {
                rows.extend(inner.iter().map(|(name, value)| vec![title(name), plain(value)]));
            }
            Value::Object(inner) => {
                rows.extend(
                    inner.iter().map(|(name, value)| vec![format!("{} {}", title(key), title(name)), plain(value)]),
                );
            }
            value => rows.push(vec![title(key), plain(value)]),
        }
    }
    table::render(&rows, false) + &tables
}

/// What `/health` calls partitions are tablets.
fn heading(key: &str) -> String {
    key.replace("under_", "under-").replace("partition", "tablet").replace('_', " ")
}

/// The first lines: the status, and each problem with its remedy.
fn problems(health: &Value) -> Vec<Vec<String>> {
    let Some(status) = health["status"].as_str() else { return Vec::new() };
    let is_outage = health["availability"]["unavailable_partitions"].as_u64().is_some_and(|count| count > 0);
    let mut rows = vec![vec!["status".to_owned(), if is_outage { "unavailable" } else { status }.to_owned()]];
    for (number, trouble) in health["troubles"].as_array().into_iter().flatten().enumerate() {
        let core = trouble["core"].as_u64().map_or(String::new(), |core| format!(" (core {core})"));
        let problem = plain(&trouble["problem"]) + &core;
        match number {
            0 => rows[0][1].push_str(&format!(": {problem}")),
            _ => rows.push(vec!["problem".into(), problem]),
        }
        rows.extend(trouble["remedy"].as_str().map(|remedy| vec!["remedy".into(), remedy.into()]));
    }
    rows
}

/// A line with the features of this program that the cluster has not enabled, if there are any.
fn missing_features(enabled: &[Value]) -> Option<Vec<String>> {
    const NAMES_MAX: usize = 5;
    let mut missing = Features::supported().names();
    missing.retain(|name| !enabled.iter().any(|other| other.as_str() == Some(name.as_str())));
    let rest = missing.len().saturating_sub(NAMES_MAX);
    missing.truncate(NAMES_MAX);
    missing.extend((rest > 0).then(|| format!("and {rest} more")));
    (!missing.is_empty()).then(|| vec!["features not enabled".into(), missing.join(", ")])
}

/// A line of names, then the values of each object.
fn objects(items: &[Value]) -> Vec<Vec<String>> {
    let mut names: Vec<&String> =
        items.first().and_then(Value::as_object).into_iter().flatten().map(|(name, _)| name).collect();
    // The number of features matters only if a node has fewer than another.
    names.retain(|name| *name != "features" || items.iter().any(|item| item["features"] != items[0]["features"]));
    let mut rows = vec![names.iter().map(|name| heading(name)).collect()];
    rows.extend(items.iter().map(|item| names.iter().map(|name| plain(&item[name.as_str()])).collect()));
    rows
}

/// A value as a cell of a table.
pub fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => "-".into(),
        Value::Array(items) if items.is_empty() => "none".into(),
        Value::Array(items) => items.iter().map(plain).collect::<Vec<_>>().join(", "),
        value => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_becomes_text() {
        let health = r#"{"node_id": "node1", "memory": {"used_bytes": 5}, "shards": [{"core": 0, "state": "up"}, {"core": 1, "state": "up"}]}"#;
        let text = render(&serde_json::from_str(health).expect("JSON"), true);
        let expected = "serves statements  yes\nmemory used bytes  5\nnode id            node1\n\nshards\ncore  state\n   0  up\n   1  up\n";
        assert_eq!(text, expected);
        assert_eq!(render(&Value::from("fine"), true), "fine\n");
    }
}
