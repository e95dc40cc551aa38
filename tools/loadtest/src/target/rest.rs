//! distdb's HTTP API, over one keep-alive connection for each client.
//!
//! It measures `GET` and `PUT /data/records`. Setting up, verifying and cleaning up go through `POST /sql`.

use super::records;
use crate::{
    operation::{Answer, Effect, Failure, Operation},
    workload::Plan,
};
use bytes::Bytes;
use http::{HeaderValue, Method, Request, header::HOST};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{fmt::Display, sync::Arc, time::Duration};
use tokio::net::TcpStream;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The SQLSTATE of a record that does not exist.
const NO_RECORD: &str = "02000";

/// A node's HTTP listener.
pub struct Rest {
    address: String,
}

pub struct Session {
    connection: Connection,
    plan: Arc<Plan>,
}

struct Connection {
    requests: http1::SendRequest<Full<Bytes>>,
    host: HeaderValue,
}

#[derive(Deserialize)]
struct Record<'a> {
    value: &'a str,
}

#[derive(Deserialize)]
struct SqlResult<Row> {
    rows: Vec<Row>,
}

impl Rest {
    pub fn new(address: &str) -> Result<Rest, String> {
        let address = address.trim_end_matches('/');
        match address.rsplit_once(':') {
            Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => {
                Ok(Rest { address: address.into() })
            }
            _ => Err(format!("http://{address}: give http://host:port")),
        }
    }

    pub fn name(&self) -> String {
        format!("http://{}", self.address)
    }

    pub async fn version(&self) -> Result<String, Failure> {
        let body = self.open().await?.sql("SELECT version()").await?;
        let version = parse::<SqlResult<[String; 1]>>(&body)?.rows.concat().concat();
        Ok(version.split(" on ").next().unwrap_or_default().to_string())
    }

    pub async fn set_up(&self, plan: &Plan, loaded: &(dyn Fn(u64) + Sync)) -> Result<(), Failure> {
        if !plan.workload.is_key_value() {
            return Err(Failure::new("options", "an http:// target takes the workloads kv-get and kv-put only"));
        }
        let mut connection = self.open().await?;
        connection.sql(&records::clean_up(plan)).await?;
        for (insert, rows) in records::loads(plan) {
            connection.sql(&insert).await?;
            loaded(rows);
        }
        Ok(())
    }

    pub async fn sql(&self, statement: &str) -> Result<Vec<String>, Failure> {
        let body = self.open().await?.sql(statement).await?;
        Ok(parse::<SqlResult<[String; 1]>>(&body)?.rows.concat())
    }

    pub async fn clean_up(&self, plan: &Plan) -> Result<(), Failure> {
        self.open().await?.sql(&records::clean_up(plan)).await.map(drop)
    }

    pub async fn connect(&self, plan: &Arc<Plan>) -> Result<Session, Failure> {
        let mut connection = self.open().await?;
        // The listener is open long before the node serves.
        let ready = connection.call(Method::GET, "/ready".into(), String::new()).await;
        ready.map_err(|failure| refused(failure.message))?;
        Ok(Session { connection, plan: plan.clone() })
    }

    async fn open(&self) -> Result<Connection, Failure> {
        let connecting = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(&self.address));
        let stream = connecting.await.map_err(refused)?.map_err(refused)?;
        stream.set_nodelay(true).map_err(refused)?;
        let (requests, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(refused)?;
        tokio::spawn(connection); // its error also reaches the client's next request
        Ok(Connection { requests, host: HeaderValue::try_from(&self.address).map_err(refused)? })
    }
}

impl Session {
    pub async fn execute(&mut self, operation: &Operation) -> Result<Answer, Failure> {
        let query = if self.plan.replication.mode.is_some() { "?namespace=loadtest" } else { "" };
        let path = |id: u64| format!("/data/records/{}{query}", records::key(id));
        match *operation {
            Operation::Read { id } => match self.connection.call(Method::GET, path(id), String::new()).await {
                Ok(body) => Ok(Answer::Row(Some(records::row(id, parse::<Record>(&body)?.value.as_bytes())?))),
                Err(failure) if failure.kind == NO_RECORD => Ok(Answer::Row(None)),
                Err(failure) => Err(failure),
            },
            Operation::Update { id, version } => {
                let body = format!(r#"{{"value":"{}"}}"#, records::value(&self.plan.content, id, version));
                self.connection.call(Method::PUT, path(id), body).await.map(|_| Answer::Written(1))
            }
            Operation::Scan { from, rows } => {
                let result: SqlResult<[String; 2]> =
                    parse(&self.connection.sql(&records::scan(&self.plan, from, rows)).await?)?;
                let rows = result.rows.iter().map(|[key, value]| records::scanned(key, value));
                rows.collect::<Result<_, _>>().map(Answer::Rows)
            }
            _ => Err(Failure::new("options", "the HTTP target has no such operation")),
        }
    }
}

impl Connection {
    async fn sql(&mut self, text: &str) -> Result<Bytes, Failure> {
        self.call(Method::POST, "/sql".into(), json!({ "sql": text }).to_string()).await
    }

    /// The body of a successful response.
    async fn call(&mut self, method: Method, path: String, body: String) -> Result<Bytes, Failure> {
        let lost = |cause: hyper::Error| Failure::new("lost", cause.to_string()).reconnect();
        let request = Request::builder().method(method).uri(path).header(HOST, self.host.clone()).body(body.into());
        let request = request.map_err(|cause| Failure::new("options", cause.to_string()))?;
        self.requests.ready().await.map_err(lost)?;
        let (head, body) =
            self.requests.send_request(request).await.map_err(|cause| lost(cause).unknown())?.into_parts();
        let body = body.collect().await.map_err(|cause| lost(cause).unknown())?.to_bytes();
        if head.status.is_success() { Ok(body) } else { Err(failure(head.status.as_u16(), &body)) }
    }
}

/// What an error response means. A write may have been done unless the body says that it was not.
fn failure(status: u16, body: &[u8]) -> Failure {
    let error = serde_json::from_slice::<Value>(body).unwrap_or_default().get("error").cloned().unwrap_or_default();
    let kind = error["code"].as_str().map_or_else(|| format!("HTTP {status}"), String::from);
    let message = error["message"].as_str().map_or_else(|| String::from_utf8_lossy(body).trim().into(), String::from);
    let effect = if error["effect"] == "not_done" { Effect::NotDone } else { Effect::Unknown };
    let retry = effect == Effect::NotDone && kind.starts_with("40");
    Failure { retry, reconnect: kind.starts_with("57P"), kind, message, effect }
}

fn refused(cause: impl Display) -> Failure {
    Failure::new("connect", cause.to_string()).reconnect()
}

fn parse<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, Failure> {
    serde_json::from_slice(body).map_err(|cause| Failure::new("answer", cause.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_is_known_to_have_no_effect() {
        let of = |code: &str, effect: &str| {
            let failure = failure(409, json!({ "error": { "code": code, "effect": effect } }).to_string().as_bytes());
            (failure.effect, failure.retry, failure.reconnect)
        };
        assert_eq!(of("40001", "not_done"), (Effect::NotDone, true, false));
        assert_eq!(of("40003", "unknown"), (Effect::Unknown, false, false));
        assert_eq!(of("57P03", "not_done"), (Effect::NotDone, false, true));
        assert_eq!(failure(502, b"<html>").effect, Effect::Unknown);
    }
}
