//! Just enough of HTTP/1.1 to ask a node for something: one request, one answer, bounded in size and time.

use crate::{Error, Result, base::sqlstate::SqlState};
use serde_json::Value;
use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

const TIMEOUT: Duration = Duration::from_secs(5);
/// What changes a cluster may have to wait for a new leader.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest one names all tables of a node.
const ANSWER_BYTES_MAX: u64 = 64 << 20;

/// Status code and body.
pub struct Answer {
    pub status: u16,
    pub body: String,
}

/// Fetches `path`. Fails with 08006 when nobody answers there.
pub fn get(address: SocketAddr, path: &str) -> Result<Answer> {
    exchange(address, path, "GET", TIMEOUT)
}

/// Has a node carry out the command behind `path`; what it refuses comes back as the error it is.
pub fn post(address: SocketAddr, path: &str) -> Result<Value> {
    let answer = exchange(address, path, "POST", COMMAND_TIMEOUT)?;
    let body: Value = serde_json::from_str(&answer.body).unwrap_or_default();
    if answer.status == 200 {
        return Ok(body);
    }
    let word = |name: &str| body["error"][name].as_str().filter(|word| !word.is_empty()).map(str::to_string);
    let message = word("message").unwrap_or_else(|| format!("the node answered {}", answer.status));
    let mut error = Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
    if let Some(detail) = word("detail") {
        error = error.with_detail(detail);
    }
    Err(match word("hint") {
        Some(hint) => error.with_hint(hint),
        None => error,
    })
}

fn exchange(address: SocketAddr, path: &str, method: &str, patience: Duration) -> Result<Answer> {
    talk(address, path, method, patience).map_err(|cause| {
        Error::new(SqlState::CONNECTION_FAILURE, format!("no answer from http://{address}{path}: {cause}")).with_hint(
            "Is a node running there? Start one with `distdb start`, or select another with --host and --http-port.",
        )
    })
}

fn talk(address: SocketAddr, path: &str, method: &str, patience: Duration) -> std::io::Result<Answer> {
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_read_timeout(Some(patience))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    let head = "Accept: */*\r\nX-Distdb-Command: 1\r\nContent-Length: 0\r\nConnection: close";
    write!(stream, "{method} {path} HTTP/1.1\r\nHost: {address}\r\n{head}\r\n\r\n")?;
    let mut bytes = Vec::new();
    stream.take(ANSWER_BYTES_MAX).read_to_end(&mut bytes)?;
    parse(&bytes).ok_or_else(|| std::io::Error::new(std::io::ErrorKind::InvalidData, "not an HTTP response"))
}

fn parse(bytes: &[u8]) -> Option<Answer> {
    let text = String::from_utf8_lossy(bytes);
    let (head, body) = text.split_once("\r\n\r\n")?;
    let status = head.strip_prefix("HTTP/1.")?.split(' ').nth(1)?.parse().ok()?;
    let chunked = head.to_ascii_lowercase().contains("transfer-encoding: chunked");
    let body = if chunked { unchunk(body)? } else { body.to_string() };
    Some(Answer { status, body })
}

fn unchunk(mut rest: &str) -> Option<String> {
    let mut body = String::new();
    loop {
        let (size, data) = rest.split_once("\r\n")?;
        let size = usize::from_str_radix(size.split(';').next()?.trim(), 16).ok()?;
        if size == 0 {
            return Some(body);
        }
        body.push_str(data.get(..size)?);
        rest = data.get(size..)?.strip_prefix("\r\n")?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_taken_apart() {
        let answer = parse(b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 2\r\n\r\nno").expect("an answer");
        assert_eq!((answer.status, answer.body.as_str()), (503, "no"));
        let chunked = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n1\r\nd\r\n0\r\n\r\n";
        assert_eq!(parse(chunked).expect("an answer").body, "abcd");
        for broken in
            ["", "SSH-2.0", "HTTP/1.1 x\r\n\r\n", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nff\r\na"]
        {
            assert!(parse(broken.as_bytes()).is_none(), "{broken}");
        }
    }
}
