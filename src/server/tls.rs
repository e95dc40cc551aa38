//! TLS on the PostgreSQL and HTTP ports.

use crate::{
    base::{channel_binding::signature_hash, sqlstate::SqlState},
    error::{Error, Result},
};
use futures_lite::{AsyncRead, AsyncWrite};
use futures_rustls::{TlsAcceptor, server::TlsStream};
use ring::digest;
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use std::{
    io, mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

/// A server certificate with its key.
pub struct Tls {
    config: Arc<ServerConfig>,
    end_point: Option<digest::Digest>,
}

impl Tls {
    /// From a certificate chain and a private key in PEM. Fails unless the key belongs to the first certificate.
    pub fn new(chain: &[u8], key: &[u8]) -> Result<Tls> {
        let refuse = |message: String| Error::new(SqlState::CONFIG_FILE_ERROR, message);
        let chain: Vec<_> = CertificateDer::pem_slice_iter(chain).collect::<Result<_, _>>().unwrap_or_default();
        let own = chain.first().ok_or_else(|| refuse("the certificate is not valid PEM".into()))?;
        let end_point = signature_hash(own).map(|algorithm| digest::digest(algorithm, own));
        // The parser's error may quote a line of the key.
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| refuse("the key is not unencrypted PEM".into()))?;
        let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
            .map_err(|cause| refuse(format!("the certificate cannot be used with this key: {cause}")))?;
        Ok(Tls { config: Arc::new(config), end_point })
    }

    /// The data of the channel binding `tls-server-end-point` (RFC 5929), if it is defined for this certificate.
    pub(super) fn end_point(&self) -> Option<&[u8]> {
        self.end_point.as_ref().map(AsRef::as_ref)
    }
}

/// A client's connection, which may switch to TLS.
pub(super) enum Stream<S> {
    Plain(S),
    Tls(Box<TlsStream<S>>),
    /// The handshake has failed or was given up.
    Broken,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream<S> {
    /// Runs the server's side of the handshake.
    pub async fn start_tls(&mut self, tls: &Tls) -> io::Result<()> {
        let Stream::Plain(socket) = mem::replace(self, Stream::Broken) else { return Err(broken()) };
        let stream = Box::pin(TlsAcceptor::from(tls.config.clone()).accept(socket)).await;
        *self = Stream::Tls(Box::new(stream.inspect_err(|error| tracing::debug!(%error, "a TLS handshake failed"))?));
        Ok(())
    }

    pub fn is_tls(&self) -> bool {
        matches!(self, Stream::Tls(_))
    }
}

fn broken() -> io::Error {
    io::ErrorKind::NotConnected.into()
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Stream<S> {
    #[inline]
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut [u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Stream::Plain(socket) => Pin::new(socket).poll_read(context, into),
            // Many clients close without notice. Both protocols delimit their messages, so a truncated one is never run.
            Stream::Tls(stream) => match Pin::new(stream).poll_read(context, into) {
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(0)),
                poll => poll,
            },
            Stream::Broken => Poll::Ready(Err(broken())),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Stream<S> {
    #[inline]
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Stream::Plain(socket) => Pin::new(socket).poll_write(context, bytes),
            Stream::Tls(stream) => Pin::new(stream).poll_write(context, bytes),
            Stream::Broken => Poll::Ready(Err(broken())),
        }
    }

    #[inline]
    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(socket) => Pin::new(socket).poll_flush(context),
            Stream::Tls(stream) => Pin::new(stream).poll_flush(context),
            Stream::Broken => Poll::Ready(Err(broken())),
        }
    }

    fn poll_close(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(socket) => Pin::new(socket).poll_close(context),
            Stream::Tls(stream) => Pin::new(stream).poll_close(context),
            Stream::Broken => Poll::Ready(Ok(())),
        }
    }
}
