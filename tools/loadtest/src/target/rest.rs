//! distdb's HTTP API, over one keep-alive connection for each client.
//!
//! Single records and CRDTs have their own routes under `/data`. Everything else goes through `POST /sql`.

use super::{
    login::{self, Login},
    records,
    statements::{self, RunsSql, TextRows},
};
use crate::{
    operation::{Answer, Effect, Failure, Operation, Row},
    replication::QuorumSetting,
    workload::Plan,
};
use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use distdb::config::client_tls::SslMode;
use http::{
    HeaderValue, Method, Request,
    header::{AUTHORIZATION, HOST},
};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{fmt::Display, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, rustls::pki_types::ServerName};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The SQLSTATE of a record that does not exist.
const NO_RECORD: &str = "02000";

/// A node's HTTP listener.
pub struct Rest {
    address: String,
    tls: Option<(TlsConnector, ServerName<'static>)>,
    authorization: Option<HeaderValue>,
}

pub struct Session {
    connection: Connection,
    plan: Arc<Plan>,
    /// Applies to SQL only.
    pub quorum: Option<QuorumSetting>,
}

struct Connection {
    requests: http1::SendRequest<Full<Bytes>>,
    host: HeaderValue,
    authorization: Option<HeaderValue>,
}

#[derive(Deserialize)]
struct Record<T> {
    value: T,
}

#[derive(Deserialize)]
struct SqlResult {
    rows: Vec<Vec<Value>>,
}

impl Rest {
    /// `address` is the URL without its scheme and `login`.
    pub fn new(is_https: bool, address: &str, login: &Login) -> Result<Rest, String> {
        let address = address.trim_end_matches('/');
        let host = match address.rsplit_once(':') {
            Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => host.trim_matches(['[', ']']),
            _ => return Err(format!("{address}: give http://host:port or https://host:port")),
        };
        let tls = match (is_https, login.sslmode) {
            (false, None | Some(SslMode::Disable)) => None,
            (false, Some(_)) => return Err(format!("{address}: TLS needs https://")),
            (true, Some(SslMode::Disable | SslMode::Prefer)) => {
                return Err(format!("{address}: with https://, sslmode is require, verify-ca or verify-full"));
            }
            (true, mode) => {
                let name = ServerName::try_from(host.to_owned()).map_err(|cause| format!("{address}: {cause}"))?;
                Some((TlsConnector::from(Arc::new(login.tls(mode.unwrap_or(SslMode::VerifyFull))?)), name))
            }
        };
        let authorization = match is_https || login::is_loopback(host) {
            true => authorization(login)?,
            false if login.password.is_none() && login.token.is_none() => None,
            false => return Err(format!("{address}: credentials go to another machine only with https://")),
        };
        Ok(Rest { address: address.into(), tls, authorization })
    }

    pub fn name(&self) -> String {
        format!("{}://{}", if self.tls.is_some() { "https" } else { "http" }, self.address)
    }

    pub async fn version(&self) -> Result<String, Failure> {
        let version = self.sql("SELECT version()").await?.concat();
        Ok(version.split(" on ").next().unwrap_or_default().to_string())
    }

    pub async fn sql(&self, statement: &str) -> Result<Vec<String>, Failure> {
        Ok(self.open().await?.sql(statement, None).await?.concat())
    }

    pub async fn connect(&self, plan: &Arc<Plan>) -> Result<Session, Failure> {
        let mut connection = self.open().await?;
        // The listener is open long before the node serves.
        let ready = connection.call(Method::GET, "/ready".into(), String::new()).await;
        ready.map_err(|failure| refused(failure.message))?;
        Ok(Session { connection, plan: plan.clone(), quorum: None })
    }

    async fn open(&self) -> Result<Connection, Failure> {
        let connecting = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(&self.address));
        let stream = connecting.await.map_err(refused)?.map_err(refused)?;
        stream.set_nodelay(true).map_err(refused)?;
        let requests = match &self.tls {
            None => handshake(stream).await?,
            Some((connector, name)) => {
                let securing = tokio::time::timeout(CONNECT_TIMEOUT, connector.connect(name.clone(), stream));
                let secured = securing.await.map_err(refused)?;
                handshake(secured.map_err(|cause| refused(login::explain(Some(&cause), &cause)))?).await?
            }
        };
        let host = HeaderValue::try_from(&self.address).map_err(refused)?;
        Ok(Connection { requests, host, authorization: self.authorization.clone() })
    }
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Result<http1::SendRequest<Full<Bytes>>, Failure> {
    let (requests, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(refused)?;
    tokio::spawn(connection); // its error also reaches the client's next request
    Ok(requests)
}

/// The value of `Authorization`: a bearer token, or else Basic if there is a user or a password.
fn authorization(login: &Login) -> Result<Option<HeaderValue>, String> {
    let text = match &login.token {
        Some(token) => Some(format!("Bearer {token}")),
        None => login
            .credentials()?
            .map(|(user, password)| format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))),
    };
    text.map(HeaderValue::try_from).transpose().map_err(|_| "token_file holds more than a token".into())
}

impl Session {
    pub async fn execute(&mut self, operation: &Operation) -> Result<Answer, Failure> {
        match *operation {
            Operation::Read { id } if self.plan.in_records || self.plan.has_crdts() => {
                self.get(id).await.map(Answer::Row)
            }
            Operation::Insert { id } if self.plan.in_records => self.put(id, 0).await,
            Operation::Update { id, version } => self.put(id, version).await,
            Operation::ReadUpdate { id, version } => {
                let row = self.get(id).await?;
                self.put(id, version).await.map(|_| Answer::Row(row))
            }
            Operation::Increment { id } if self.plan.has_crdts() => {
                let (path, body) = (self.path("crdt", id), r#"{"op":"increment","value":1}"#);
                self.connection.call(Method::POST, path, body.into()).await.map(|_| Answer::Written(1))
            }
            _ => {
                let plan = self.plan.clone();
                statements::execute(self, &plan, operation).await
            }
        }
    }

    fn path(&self, route: &str, id: u64) -> String {
        match self.plan.written_table().trim_start_matches("kv.") {
            "records" => format!("/data/{route}/{}", records::key(id)),
            namespace => format!("/data/{route}/{}?namespace={namespace}", records::key(id)),
        }
    }

    async fn get(&mut self, id: u64) -> Result<Option<Row>, Failure> {
        match self.connection.call(Method::GET, self.path("records", id), String::new()).await {
            Ok(body) if self.plan.has_crdts() => {
                Ok(Some(Row { id, version: parse::<Record<u64>>(&body)?.value, payload: String::new() }))
            }
            Ok(body) => records::row(id, parse::<Record<&str>>(&body)?.value.as_bytes()).map(Some),
            Err(failure) if failure.kind == NO_RECORD => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    async fn put(&mut self, id: u64, version: u64) -> Result<Answer, Failure> {
        let body = format!(r#"{{"value":"{}"}}"#, records::value(&self.plan.content, id, version));
        self.connection.call(Method::PUT, self.path("records", id), body).await.map(|_| Answer::Written(1))
    }
}

impl RunsSql for Session {
    async fn run_sql(&mut self, text: &str) -> Result<TextRows, Failure> {
        self.connection.sql(text, self.quorum).await
    }
}

impl Connection {
    async fn sql(&mut self, text: &str, quorum: Option<QuorumSetting>) -> Result<TextRows, Failure> {
        let mut request = json!({ "sql": text });
        if let Some((name, value)) = quorum {
            request["settings"] = json!({ name: value });
        }
        let result: SqlResult =
            parse(&self.call(Method::POST, "/sql".into(), request.to_string()).await?).map_err(Failure::unknown)?;
        let text = |value| if let Value::String(text) = value { text } else { value.to_string() };
        Ok(result.rows.into_iter().map(|row| row.into_iter().map(text).collect()).collect())
    }

    /// The body of a successful response.
    async fn call(&mut self, method: Method, path: String, body: String) -> Result<Bytes, Failure> {
        let lost = |cause: hyper::Error| Failure::new("lost", cause.to_string()).reconnect();
        let request = Request::builder().method(method).uri(path).header(HOST, self.host.clone()).body(body.into());
        let mut request = request.map_err(|cause| Failure::new("options", cause.to_string()))?;
        request.headers_mut().extend(self.authorization.clone().map(|value| (AUTHORIZATION, value)));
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
