//! A command's TCP connection, with or without TLS. Timeouts and the non-blocking mode of the socket work for both.

use crate::{Error, base::sqlstate::SqlState, config::client_tls};
use rustls::{ClientConfig, ClientConnection, pki_types::ServerName};
use std::{
    fmt::Display,
    io::{self, ErrorKind, Read, Write},
    net::TcpStream,
    sync::Arc,
};

pub struct Stream {
    tcp: TcpStream,
    tls: Option<Box<ClientConnection>>,
}

impl Stream {
    pub fn plain(tcp: TcpStream) -> Stream {
        Stream { tcp, tls: None }
    }

    /// Completes the handshake, within the timeouts of the socket.
    pub fn tls(mut tcp: TcpStream, config: &Arc<ClientConfig>, host: &str) -> io::Result<Stream> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let mut tls = ClientConnection::new(config.clone(), name).map_err(io::Error::other)?;
        while tls.is_handshaking() {
            tls.complete_io(&mut tcp)?;
        }
        Ok(Stream { tcp, tls: Some(Box::new(tls)) })
    }

    pub fn tcp(&self) -> &TcpStream {
        &self.tcp
    }

    /// The server's certificate (DER), if the connection has TLS.
    pub fn certificate(&self) -> Option<&[u8]> {
        Some(self.tls.as_ref()?.peer_certificates()?.first()?.as_ref())
    }

    /// The protocol that the handshake has agreed on.
    pub fn protocol(&self) -> Option<&[u8]> {
        self.tls.as_ref()?.alpn_protocol()
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.tcp.read(buffer) };
        loop {
            match tls.reader().read(buffer) {
                Err(cause) if cause.kind() == ErrorKind::WouldBlock => {}
                // Both protocols frame their messages, so they notice a truncation themselves.
                Err(cause) if cause.kind() == ErrorKind::UnexpectedEof => return Ok(0),
                outcome => return outcome,
            }
            tls.read_tls(&mut self.tcp)?;
            tls.process_new_packets().map_err(io::Error::other)?;
        }
    }
}

impl Write for Stream {
    /// With TLS the bytes are only encrypted; the next `write` or `flush` sends them.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.flush()?;
        match &mut self.tls {
            Some(tls) => tls.writer().write(bytes),
            None => self.tcp.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.wants_write()) {
            tls.write_tls(&mut self.tcp)?;
        }
        Ok(())
    }
}

/// The error for a handshake that failed because of the node's certificate; `None` for any other cause.
pub fn untrusted(address: impl Display, cause: &io::Error) -> Option<Error> {
    let (why, hint) = client_tls::explain_refusal(cause)?;
    let message = format!("the certificate of {address} is refused: {why}");
    let hint = hint.replace("sslrootcert", "--sslrootcert").replace("sslmode", "--sslmode");
    Some(Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message).with_hint(hint))
}

/// The error for a node without TLS, when the user has asked for it.
pub fn no_tls(address: impl Display) -> Error {
    Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, format!("the server at {address} does not offer TLS"))
        .with_hint("A node has TLS once it has a password or --tls-cert. To connect without, give --sslmode disable.")
}
