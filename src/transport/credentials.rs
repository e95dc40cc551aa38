//! Mutual TLS: which certificates count, and who a peer is by its own.
//!
//! Both sides present a certificate of the cluster's authority. The side that connects asks for the name of the node that it
//! means to reach ([`Tls::server_name`]), so a certificate of another node is refused in the handshake. The side that is
//! connected to learns the names of the certificate ([`Tls::nodes_of`]) and compares them with what the peer's first
//! frame says. TLS 1.3 only; nothing is resumed, so that a certificate that has expired is noticed at the next connection.

use super::{authority, identity};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
};
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::{
    CertificateError, RootCertStore,
    client::{Resumption, WebPkiServerVerifier, danger::ServerCertVerifier},
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::{NoServerSessionStorage, WebPkiClientVerifier},
};
use std::{sync::Arc, time::Duration};

/// The protocol's name in the handshake: other programs' QUIC does not get through.
const PROTOCOL: &[u8] = b"distdb";
/// What errors call the files.
const AUTHORITY: &str = "the authority's certificate";
const OWN: &str = "the node's certificate";
const CLIENT: &str = "the client's certificate";

/// What a node or client shows and what it trusts, as PEM.
#[derive(Clone)]
pub struct Credentials {
    /// The certificate of the cluster's authority.
    pub authority: Vec<u8>,
    /// Its own certificate.
    pub certificate: Vec<u8>,
    /// Its private key.
    pub key: Vec<u8>,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Credentials")
    }
}

/// Credentials that were read and hang together.
pub(super) struct Tls {
    pub server: Arc<QuicServerConfig>,
    pub client: Arc<QuicClientConfig>,
    pub cluster: String,
}

fn refused(what: &str, why: impl std::fmt::Display) -> Error {
    Error::new(SqlState::CONFIG_FILE_ERROR, format!("{what} cannot be used: {why}")).with_hint(match what {
        CLIENT => "`distdb cert client` makes one; `distdb cert --help` says how.",
        _ => "`distdb cert init` and `distdb cert node` make what a node needs; `distdb cert --help` says how.",
    })
}

fn certificates(pem: &[u8], what: &str) -> Result<Vec<CertificateDer<'static>>> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match read {
        Ok(chain) if !chain.is_empty() => Ok(chain),
        Ok(_) => Err(refused(what, "there is no certificate in it")),
        Err(error) => Err(refused(what, error)),
    }
}

impl Credentials {
    /// Reads them and checks that they are the ones of `node`; the cluster's name is in the authority's certificate.
    /// Whether they hold now is told by [`Credentials::hold_until`].
    pub fn check(&self, node: &str) -> Result<String> {
        self.tls(node).map(|tls| tls.cluster)
    }

    /// The last second of the node's certificate. Fails if peers would refuse it at `now`. Both are since the Unix epoch.
    pub fn hold_until(&self, node: &str, now: u64) -> Result<u64> {
        let (roots, cluster) = self.roots()?;
        let chain = certificates(&self.certificate, OWN)?;
        let Some((own, between)) = chain.split_first() else { return Err(refused(OWN, "it is empty")) };
        let name = ServerName::try_from(identity::node_name(node, &cluster)?).map_err(|error| refused(OWN, error))?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider).build();
        let verifier = verifier.map_err(|error| refused(AUTHORITY, error))?;
        let verify = |at: u64| {
            let at = UnixTime::since_unix_epoch(Duration::from_secs(at));
            verifier.verify_server_cert(own, between, &name, &[], at)
        };
        verify(now).map_err(|error| refused(OWN, explain(&error)))?;
        // Only of one that has expired is it told when that was.
        match verify(u64::MAX) {
            Err(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
                Ok(not_after.as_secs())
            }
            _ => Err(refused(OWN, "it does not say how long it holds")),
        }
    }

    /// Who is trusted, and the name of the cluster.
    fn roots(&self) -> Result<(Arc<RootCertStore>, String)> {
        let authority = certificates(&self.authority, AUTHORITY)?;
        let cluster = authority.first().and_then(authority::cluster_of_der);
        let cluster = cluster.ok_or_else(|| refused(AUTHORITY, "it names no cluster"))?;
        let mut roots = RootCertStore::empty();
        for certificate in authority {
            roots.add(certificate).map_err(|error| refused(AUTHORITY, error))?;
        }
        Ok((Arc::new(roots), cluster))
    }

    pub(super) fn tls(&self, node: &str) -> Result<Tls> {
        let (roots, cluster) = self.roots()?;
        let chain = certificates(&self.certificate, OWN)?;
        let nodes = chain.first().map(|first| nodes_of(first, &cluster)).unwrap_or_default();
        if !nodes.iter().any(|there| there == node) {
            let why = format!("it is not for node \"{node}\" of cluster \"{cluster}\", but for {nodes:?}");
            return Err(refused(OWN, why));
        }
        self.configure(OWN, "the node's key", (roots, cluster), chain)
    }

    /// The names of the client and of its cluster. Fails if nodes would refuse the certificate at `now`, in seconds since the
    /// Unix epoch.
    pub fn check_client(&self, now: u64) -> Result<(String, String)> {
        let (roots, cluster) = self.roots()?;
        let chain = certificates(&self.certificate, CLIENT)?;
        let Some((own, between)) = chain.split_first() else { return Err(refused(CLIENT, "it is empty")) };
        let name = client_of(own, &cluster)
            .ok_or_else(|| refused(CLIENT, format!("it is for no client of cluster \"{cluster}\"")))?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider).build();
        let verifier = verifier.map_err(|error| refused(AUTHORITY, error))?;
        let verified = verifier.verify_client_cert(own, between, UnixTime::since_unix_epoch(Duration::from_secs(now)));
        verified.map_err(|error| refused(CLIENT, explain(&error)))?;
        Ok((name, cluster))
    }

    /// Fails unless clients that connect to `host` would accept the certificate at `now`.
    pub fn check_host(&self, host: &str, now: u64) -> Result<()> {
        let chain = certificates(&self.certificate, CLIENT)?;
        let Some((own, between)) = chain.split_first() else { return Err(refused(CLIENT, "it is empty")) };
        let name = ServerName::try_from(host).map_err(|error| refused(CLIENT, error))?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier = WebPkiServerVerifier::builder_with_provider(self.roots()?.0, provider).build();
        let (verifier, now) = (verifier.map_err(|error| refused(AUTHORITY, error))?, Duration::from_secs(now));
        match verifier.verify_server_cert(own, between, &name, &[], UnixTime::since_unix_epoch(now)) {
            Ok(_) => Ok(()),
            Err(error) => Err(refused(CLIENT, format!("it is not for a router at {host}"))
                .with_detail(explain(&error))
                .with_hint(format!("Create one with `distdb cert client --host {host}`."))),
        }
    }

    pub(super) fn client_tls(&self) -> Result<Tls> {
        self.configure(CLIENT, "the client's key", self.roots()?, certificates(&self.certificate, CLIENT)?)
    }

    /// `own` and `own_key` are what errors call the two files.
    fn configure(
        &self,
        own: &str,
        own_key: &str,
        (roots, cluster): (Arc<RootCertStore>, String),
        chain: Vec<CertificateDer<'static>>,
    ) -> Result<Tls> {
        let key = PrivateKeyDer::from_pem_slice(&self.key).map_err(|error| refused(own_key, error))?;
        let mut provider = rustls::crypto::ring::default_provider();
        // First the fastest, which is as strong as the keys of the certificates.
        provider.cipher_suites.sort_by_key(|suite| suite.suite() != rustls::CipherSuite::TLS13_AES_128_GCM_SHA256);
        let provider = Arc::new(provider);
        let server = server_config(&provider, &roots, chain.clone(), key.clone_key());
        let server = server.map_err(|error| refused(own, error))?;
        let client = client_config(&provider, &roots, chain, key).map_err(|error| refused(own, error))?;
        Ok(Tls { server, client, cluster })
    }
}

/// Why a certificate is refused, in words.
fn explain(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { time, not_after }) => {
            let days = time.as_secs().saturating_sub(not_after.as_secs()) / 86_400;
            format!("it has expired, {days} days ago")
        }
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "it is not signed by this authority".into()
        }
        other => other.to_string(),
    }
}

type Failure = Box<dyn std::error::Error + Send + Sync>;

fn server_config(
    provider: &Arc<CryptoProvider>,
    roots: &Arc<RootCertStore>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<Arc<QuicServerConfig>, Failure> {
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone()).build()?;
    let mut config = rustls::ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, key)?;
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(Arc::new(QuicServerConfig::try_from(config)?))
}

fn client_config(
    provider: &Arc<CryptoProvider>,
    roots: &Arc<RootCertStore>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<Arc<QuicClientConfig>, Failure> {
    let mut config = rustls::ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_root_certificates(roots.clone())
        .with_client_auth_cert(chain, key)?;
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(Arc::new(QuicClientConfig::try_from(config)?))
}

/// The nodes of a cluster that a certificate is for.
fn nodes_of(certificate: &CertificateDer<'_>, cluster: &str) -> Vec<String> {
    let Ok(certificate) = webpki::EndEntityCert::try_from(certificate) else { return Vec::new() };
    certificate.valid_dns_names().filter_map(|name| identity::node_of_name(name, cluster)).collect()
}

/// The client of a cluster that a certificate is for.
fn client_of(certificate: &CertificateDer<'_>, cluster: &str) -> Option<String> {
    let certificate = webpki::EndEntityCert::try_from(certificate).ok()?;
    certificate.valid_dns_names().find_map(|name| identity::client_of_name(name, cluster)).map(str::to_owned)
}

fn shown_on(connection: &quinn::Connection) -> Option<CertificateDer<'static>> {
    connection.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?.into_iter().next()
}

impl Tls {
    /// What a certificate must say to be that node's.
    pub fn server_name(&self, node: &str) -> Result<String> {
        identity::node_name(node, &self.cluster)
    }

    /// The nodes that the certificate shown on a connection is for.
    pub fn nodes_of(&self, connection: &quinn::Connection) -> Vec<String> {
        shown_on(connection).map(|shown| nodes_of(&shown, &self.cluster)).unwrap_or_default()
    }

    /// Whether the certificate shown on a connection is that of a client, and of no node.
    pub fn is_client(&self, connection: &quinn::Connection) -> bool {
        shown_on(connection).is_some_and(|shown| {
            client_of(&shown, &self.cluster).is_some() && nodes_of(&shown, &self.cluster).is_empty()
        })
    }
}
