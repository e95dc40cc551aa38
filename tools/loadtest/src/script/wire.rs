//! The PostgreSQL connection of a script.
//!
//! tokio-postgres only logs in. Its queries end each statement with a Sync and ask for binary results, whereas a pipeline of
//! pgbench has one Sync, which makes it one transaction, and `\gset` needs values of any type as text.

use super::value::Value;
use crate::{
    operation::Failure,
    target::postgres::{Postgres, rejection},
};
use bytes::{Buf, BufMut};
use std::{
    error::Error,
    io::{self, Write as _},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, ReadHalf, WriteHalf},
    net::{TcpStream, UnixStream},
};
use tokio_postgres::{
    NoTls,
    config::{Host, SslMode},
    tls::{MakeTlsConnect, TlsConnect},
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const MESSAGE_BYTES_MAX: usize = 256 << 20;
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for T {}

/// Queues messages until [`Connection::exchange`].
pub struct Connection {
    reader: BufReader<ReadHalf<Box<dyn Stream>>>,
    writer: WriteHalf<Box<dyn Stream>>,
    output: Vec<u8>,
    input: Vec<u8>,
    /// The ReadyForQuery messages that the queue will cause.
    syncs: usize,
    pub in_transaction: bool,
}

/// The messages up to one ReadyForQuery.
#[derive(Default)]
pub struct Reply {
    /// Statements that were parsed, and that were completed.
    pub parsed: usize,
    pub completed: usize,
    /// Rows by the command tags, and rows that were sent.
    pub affected: u64,
    pub returned: u64,
    pub parameters: usize,
    pub columns: Vec<String>,
    pub last_row: Vec<Value>,
    pub error: Option<Failure>,
    pub in_transaction: bool,
}

impl Connection {
    pub async fn open(postgres: &Postgres) -> Result<Connection, Failure> {
        let stream =
            tokio::time::timeout(CONNECT_TIMEOUT, log_in(postgres)).await.unwrap_or_else(|_| Err("no answer".into()));
        let stream = stream.map_err(|cause| {
            let source = cause.source().map(|source| format!(": {source}")).unwrap_or_default();
            Failure::new("connect", format!("{cause}{source}")).reconnect()
        })?;
        let (reader, writer) = tokio::io::split(stream);
        Ok(Connection {
            reader: BufReader::new(reader),
            writer,
            output: Vec::new(),
            input: Vec::new(),
            syncs: 0,
            in_transaction: false,
        })
    }

    fn message(&mut self, tag: u8, parts: &[&str]) {
        self.output.push(tag);
        with_length(&mut self.output, 4, |output| parts.iter().for_each(|part| output.put_slice(part.as_bytes())));
    }

    pub fn query(&mut self, text: &str) {
        self.message(b'Q', &[text, "\0"]);
        self.syncs += 1;
    }

    /// Leaves the types of the parameters to the server.
    pub fn parse(&mut self, name: &str, text: &str) {
        self.message(b'P', &[name, "\0", text, "\0", "\0\0"]);
    }

    pub fn describe(&mut self, name: &str) {
        self.message(b'D', &["S", name, "\0"]);
    }

    /// Binds and executes the unnamed portal, with parameters and results as text.
    pub fn execute(&mut self, name: &str, parameters: &[&Value]) {
        self.output.push(b'B');
        with_length(&mut self.output, 4, |output| {
            let _ = write!(output, "\0{name}\0");
            output.put_u16(0);
            output.put_u16(parameters.len() as u16);
            for parameter in parameters {
                match parameter {
                    Value::Null => output.put_i32(-1),
                    value => with_length(output, 0, |output| drop(write!(output, "{value}"))),
                }
            }
            output.put_u16(0);
        });
        self.message(b'E', &["\0", "\0\0\0\0"]);
    }

    pub fn sync(&mut self) {
        self.message(b'S', &[]);
        self.syncs += 1;
    }

    /// Forgets the queue.
    pub fn discard(&mut self) {
        self.output.clear();
        self.syncs = 0;
    }

    /// Sends the queue, and returns a reply for each Sync or Query. Only `with_values` do they have columns and a row.
    pub async fn exchange(&mut self, with_values: bool) -> Result<Vec<Reply>, Failure> {
        let mut replies: Vec<Reply> = (0..self.syncs).map(|_| Reply::default()).collect();
        let sending = async {
            self.writer.write_all(&self.output).await?;
            self.writer.flush().await
        };
        let receiving = async {
            for reply in &mut replies {
                reply.read(&mut self.reader, &mut self.input, with_values).await?;
                self.in_transaction = reply.in_transaction;
            }
            Ok(())
        };
        // Both at once, or a long pipeline could fill the socket in both directions.
        let outcome = tokio::try_join!(sending, receiving);
        self.discard();
        let Err(cause) = outcome else { return Ok(replies) };
        let fatal = replies.into_iter().find_map(|reply| reply.error);
        Err(fatal.unwrap_or_else(|| Failure::new("lost", cause.to_string())).unknown().reconnect())
    }
}

impl Reply {
    async fn read(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
        body: &mut Vec<u8>,
        with_values: bool,
    ) -> io::Result<()> {
        let malformed = || io::Error::other("the server sent a malformed or oversized message");
        loop {
            let tag = reader.read_u8().await?;
            let length = (reader.read_u32().await? as usize).checked_sub(4);
            body.resize(length.filter(|length| *length <= MESSAGE_BYTES_MAX).ok_or_else(malformed)?, 0);
            reader.read_exact(body).await?;
            if tag == b'Z' {
                self.in_transaction = body != b"I";
                return Ok(());
            }
            self.add(tag, body, with_values).ok_or_else(malformed)?;
        }
    }

    fn add(&mut self, tag: u8, mut body: &[u8], with_values: bool) -> Option<()> {
        self.returned += u64::from(tag == b'D');
        match tag {
            b'1' => self.parsed += 1,
            b't' => self.parameters = body.try_get_u16().ok()?.into(),
            b'C' => {
                self.completed += 1;
                self.affected += string(&mut body)?.rsplit(' ').next()?.parse().unwrap_or(0);
            }
            b'T' if with_values => {
                for _ in 0..body.try_get_u16().ok()? {
                    self.columns.push(string(&mut body)?.into());
                    // The column's table, type and format.
                    body = body.get(18..)?;
                }
            }
            b'D' if with_values => {
                self.last_row.clear();
                for _ in 0..body.try_get_u16().ok()? {
                    self.last_row.push(match usize::try_from(body.try_get_i32().ok()?) {
                        Ok(length) => Value::Text(String::from_utf8_lossy(body.split_off(..length)?).into()),
                        Err(_) => Value::Null,
                    });
                }
            }
            b'E' => {
                let fields = String::from_utf8_lossy(body);
                let field = |code: char| fields.split('\0').find_map(|field| field.strip_prefix(code));
                self.error = Some(rejection(field('C')?, field('M')?.into()));
            }
            _ => {}
        }
        Some(())
    }
}

fn string<'a>(body: &mut &'a [u8]) -> Option<&'a str> {
    let text = std::ffi::CStr::from_bytes_until_nul(body).ok()?.to_str().ok()?;
    body.advance(text.len() + 1);
    Some(text)
}

/// Precedes what `write` appends with its length plus `extra`.
fn with_length(output: &mut Vec<u8>, extra: usize, write: impl FnOnce(&mut Vec<u8>)) {
    output.put_u32(0);
    let start = output.len();
    write(output);
    let length = (output.len() - start + extra) as u32;
    output[start - 4..start].copy_from_slice(&length.to_be_bytes());
}

async fn log_in(postgres: &Postgres) -> Result<Box<dyn Stream>, Box<dyn Error + Send + Sync>> {
    let (config, tls) = postgres.endpoint();
    let port = config.get_ports().first().copied().unwrap_or(5432);
    let ([host], []) = (config.get_hosts(), config.get_hostaddrs()) else {
        return Err("a script takes one host in each URL, and no hostaddr".into());
    };
    let mut stream: Box<dyn Stream> = match host {
        Host::Unix(folder) => Box::new(UnixStream::connect(folder.join(format!(".s.PGSQL.{port}"))).await?),
        Host::Tcp(name) => {
            let stream = TcpStream::connect((name.as_str(), port)).await?;
            stream.set_nodelay(true)?;
            Box::new(stream)
        }
    };
    if let Host::Tcp(name) = host
        && config.get_ssl_mode() != SslMode::Disable
    {
        stream.write_all(&SSL_REQUEST).await?;
        if stream.read_u8().await? == b'S' {
            let connector = MakeTlsConnect::<Box<dyn Stream>>::make_tls_connect(&mut tls.clone(), name)?;
            stream = Box::new(connector.connect(stream).await?);
        } else if config.get_ssl_mode() != SslMode::Prefer {
            return Err("the server does not support TLS".into());
        }
    }
    // The connection that this returns is never polled, so it sends nothing after the login.
    drop(config.clone().ssl_mode(SslMode::Disable).connect_raw(&mut stream, NoTls).await?);
    Ok(stream)
}
