//! TLS on the PostgreSQL and HTTP ports.

use crate::{
    base::{channel_binding::signature_hash, sqlstate::SqlState},
    coordinator::TlsInfo,
    error::{Error, Result},
    transport::crypto_provider,
};
use futures_lite::{AsyncRead, AsyncWrite};
use futures_rustls::{TlsAcceptor, server::TlsStream};
use ring::digest;
use rustls::{
    CipherSuite, ProtocolVersion, ServerConfig,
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
        let config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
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

    /// `None` without TLS.
    pub fn tls_info(&self) -> Option<TlsInfo> {
        let Stream::Tls(stream) = self else { return None };
        let state = stream.get_ref().1;
        Some(TlsInfo {
            version: if state.protocol_version() == Some(ProtocolVersion::TLSv1_2) { "TLSv1.2" } else { "TLSv1.3" },
            cipher: state.negotiated_cipher_suite().and_then(|suite| describe(suite.suite())),
        })
    }
}

/// OpenSSL's name of a cipher suite, and the bits of its key.
fn describe(suite: CipherSuite) -> Option<(&'static str, i32)> {
    Some(match suite {
        CipherSuite::TLS13_AES_128_GCM_SHA256 => ("TLS_AES_128_GCM_SHA256", 128),
        CipherSuite::TLS13_AES_256_GCM_SHA384 => ("TLS_AES_256_GCM_SHA384", 256),
        CipherSuite::TLS13_CHACHA20_POLY1305_SHA256 => ("TLS_CHACHA20_POLY1305_SHA256", 256),
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 => ("ECDHE-ECDSA-AES128-GCM-SHA256", 128),
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384 => ("ECDHE-ECDSA-AES256-GCM-SHA384", 256),
        CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256 => ("ECDHE-ECDSA-CHACHA20-POLY1305", 256),
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 => ("ECDHE-RSA-AES128-GCM-SHA256", 128),
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384 => ("ECDHE-RSA-AES256-GCM-SHA384", 256),
        CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256 => ("ECDHE-RSA-CHACHA20-POLY1305", 256),
        _ => return None,
    })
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
