//! distdb's HTTP API, over one keep-alive connection for each client.
//!
//! It measures `GET` and `PUT /data/records`. Setting up, verifying and cleaning up go through `POST /sql`.

use super::{
    login::{self, DEFAULT_USER, Login},
    records,
};
use crate::{
    operation::{Answer, Effect, Failure, Operation},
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
}

struct Connection {
    requests: http1::SendRequest<Full<Bytes>>,
    host: HeaderValue,
    authorization: Option<HeaderValue>,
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

/// The value of `Authorization`: a bearer token, or else Basic if there is a password.
fn authorization(login: &Login) -> Result<Option<HeaderValue>, String> {
    let user = login.user.as_deref().unwrap_or(DEFAULT_USER);
    let text = match &login.token {
        Some(token) => Some(format!("Bearer {token}")),
        None => login
            .any_password()?
            .map(|password| format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))),
    };
    text.map(HeaderValue::try_from).transpose().map_err(|_| "token_file holds more than a token".into())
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
