//! Mutual TLS: which certificates count, and who a peer is by its own.
//!
//! Both sides present a certificate of the cluster's authority. The side that connects asks for the name of the node that it
//! means to reach ([`Tls::server_name`]), so a certificate of another node is refused in the handshake. The side that is
//! connected to learns the names of the certificate ([`Tls::nodes_of`]) and compares them with what the peer's first
//! frame says. TLS 1.3 only; nothing is resumed, so that a certificate that has expired is noticed at the next connection.
//! webpki ignores the dates of an authority, so expired ones are left out of the trusted roots here.

use super::{
    Role,
    authority::{self, Validity},
    identity,
};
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

/// The algorithms of all TLS connections. None of its key exchanges is post-quantum.
#[expect(deprecated, reason = "the provider with post-quantum algorithms would add a large C library to every build")]
pub fn crypto_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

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
    /// The last second at which all the authorities that it trusts are valid.
    pub trusted_until: u64,
}

/// The authorities that are trusted at some time.
struct Roots {
    store: Arc<RootCertStore>,
    cluster: String,
    /// When the first of them expires.
    until: u64,
}

/// An authority without readable dates (X.509 version 1) never expires.
fn authority_validity(certificate: &CertificateDer<'_>) -> Validity {
    Validity::of_der(certificate).unwrap_or(Validity { from: 0, until: i64::MAX as u64 })
}

fn authority_expired(until: u64, now: u64) -> Error {
    refused(AUTHORITY, expired(until, now)).with_hint(
        "Create a new authority with `distdb cert init` in another directory, and issue new certificates with it.",
    )
}

fn expired(until: u64, now: u64) -> String {
    format!("it has expired, {} days ago", now.saturating_sub(until) / 86_400)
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
        self.tls_for(Role::Member, node, 0).map(|tls| tls.cluster)
    }

    /// The last second at which peers accept the node's certificate: its own end, or that of its authority. Fails if they would
    /// refuse it at `now`. Both are since the Unix epoch.
    pub fn hold_until(&self, node: &str, now: u64) -> Result<u64> {
        self.validities(node, now).map(|(own, authority)| own.until.min(authority.until))
    }

    /// The validity of the node's certificate, and of the authority that signed it. Fails if peers would refuse it at `now`.
    pub fn validities(&self, node: &str, now: u64) -> Result<(Validity, Validity)> {
        let chain = certificates(&self.certificate, OWN)?;
        let Some((own, between)) = chain.split_first() else { return Err(refused(OWN, "it is empty")) };
        let name = identity::node_name(node, &self.roots(0)?.cluster)?;
        let name = ServerName::try_from(name).map_err(|error| refused(OWN, error))?;
        let authority = self.signer(OWN, now, |roots, provider, at| {
            let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider).build();
            let verifier = verifier.map_err(|error| rustls::Error::General(error.to_string()))?;
            verifier.verify_server_cert(own, between, &name, &[], at).map(drop)
        })?;
        let own = Validity::of_chain(&self.certificate);
        Ok((own.ok_or_else(|| refused(OWN, "it does not say how long it holds"))?, authority))
    }

    /// The validity of the longest-lived authority with which `verify` succeeds. The file holds several while one replaces another.
    fn signer(
        &self,
        own: &str,
        now: u64,
        verify: impl Fn(Arc<RootCertStore>, Arc<CryptoProvider>, UnixTime) -> Result<(), rustls::Error>,
    ) -> Result<Validity> {
        let provider = Arc::new(crypto_provider());
        let verify = |roots| verify(roots, provider.clone(), UnixTime::since_unix_epoch(Duration::from_secs(now)));
        verify(self.roots(0)?.store).map_err(|error| refused(own, explain(&error)))?;
        let signers = certificates(&self.authority, AUTHORITY)?.into_iter().filter(|authority| {
            let mut alone = RootCertStore::empty();
            alone.add(authority.clone()).is_ok() && verify(Arc::new(alone)).is_ok()
        });
        match signers.map(|signer| authority_validity(&signer)).max_by_key(|validity| validity.until) {
            Some(validity) if validity.until >= now => Ok(validity),
            Some(validity) => Err(authority_expired(validity.until, now)),
            None => Err(refused(own, "it is not signed by this authority")),
        }
    }

    /// The authorities that have not expired at `now`; all of them at 0.
    fn roots(&self, now: u64) -> Result<Roots> {
        let authorities = certificates(&self.authority, AUTHORITY)?;
        let cluster = authorities.first().and_then(authority::cluster_of_der);
        let cluster = cluster.ok_or_else(|| refused(AUTHORITY, "it names no cluster"))?;
        let (mut store, mut until, mut last_expired) = (RootCertStore::empty(), u64::MAX, 0);
        for certificate in authorities {
            let end = authority_validity(&certificate).until;
            if end < now {
                last_expired = last_expired.max(end);
                continue;
            }
            store.add(certificate).map_err(|error| refused(AUTHORITY, error))?;
            until = until.min(end);
        }
        if store.is_empty() {
            return Err(authority_expired(last_expired, now));
        }
        Ok(Roots { store: Arc::new(store), cluster, until })
    }

    /// The configuration of a transport with this role and name. It trusts the authorities that are valid at `now`.
    pub(super) fn tls_for(&self, role: Role, name: &str, now: u64) -> Result<Tls> {
        let roots = self.roots(now)?;
        if matches!(role, Role::Router | Role::Client) {
            return self.configure(CLIENT, "the client's key", roots, certificates(&self.certificate, CLIENT)?);
        }
        let (chain, cluster) = (certificates(&self.certificate, OWN)?, &roots.cluster);
        let nodes = chain.first().map(|first| nodes_of(first, cluster)).unwrap_or_default();
        if !nodes.iter().any(|there| there == name) {
            let why = format!("it is not for node \"{name}\" of cluster \"{cluster}\", but for {nodes:?}");
            return Err(refused(OWN, why));
        }
        self.configure(OWN, "the node's key", roots, chain)
    }

    /// The names of the client and of its cluster. Fails if nodes would refuse the certificate at `now`, in seconds since the
    /// Unix epoch.
    pub fn check_client(&self, now: u64) -> Result<(String, String)> {
        let cluster = self.roots(0)?.cluster;
        let chain = certificates(&self.certificate, CLIENT)?;
        let Some((own, between)) = chain.split_first() else { return Err(refused(CLIENT, "it is empty")) };
        let name = client_of(own, &cluster)
            .ok_or_else(|| refused(CLIENT, format!("it is for no client of cluster \"{cluster}\"")))?;
        self.signer(CLIENT, now, |roots, provider, at| {
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider).build();
            let verifier = verifier.map_err(|error| rustls::Error::General(error.to_string()))?;
            verifier.verify_client_cert(own, between, at).map(drop)
        })?;
        Ok((name, cluster))
    }

    /// Fails unless clients that connect to `host` would accept the certificate at `now`.
    pub fn check_host(&self, host: &str, now: u64) -> Result<()> {
        let chain = certificates(&self.certificate, CLIENT)?;
        let Some((own, between)) = chain.split_first() else { return Err(refused(CLIENT, "it is empty")) };
        let name = ServerName::try_from(host).map_err(|error| refused(CLIENT, error))?;
        let provider = Arc::new(crypto_provider());
        let verifier = WebPkiServerVerifier::builder_with_provider(self.roots(now)?.store, provider).build();
        let (verifier, now) = (verifier.map_err(|error| refused(AUTHORITY, error))?, Duration::from_secs(now));
        match verifier.verify_server_cert(own, between, &name, &[], UnixTime::since_unix_epoch(now)) {
            Ok(_) => Ok(()),
            Err(error) => Err(refused(CLIENT, format!("it is not for a router at {host}"))
                .with_detail(explain(&error))
                .with_hint(format!("Create one with `distdb cert client --host {host}`."))),
        }
    }

    /// `own` and `own_key` are what errors call the two files.
    fn configure(
        &self,
        own: &str,
        own_key: &str,
        Roots { store: roots, cluster, until }: Roots,
        chain: Vec<CertificateDer<'static>>,
    ) -> Result<Tls> {
        let key = PrivateKeyDer::from_pem_slice(&self.key).map_err(|error| refused(own_key, error))?;
        let mut provider = crypto_provider();
        // First the fastest, which is as strong as the keys of the certificates.
        provider.cipher_suites.sort_by_key(|suite| suite.suite() != rustls::CipherSuite::TLS13_AES_128_GCM_SHA256);
        let provider = Arc::new(provider);
        let server = server_config(&provider, &roots, chain.clone(), key.clone_key());
        let server = server.map_err(|error| refused(own, error))?;
        let client = client_config(&provider, &roots, chain, key).map_err(|error| refused(own, error))?;
        Ok(Tls { server, client, cluster, trusted_until: until })
    }
}

/// Why a certificate is refused, in words.
fn explain(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { time, not_after }) => {
            expired(not_after.as_secs(), time.as_secs())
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

    /// The client that the certificate shown on a connection is for.
    pub fn client_of(&self, connection: &quinn::Connection) -> Option<String> {
        client_of(&shown_on(connection)?, &self.cluster)
    }

    /// Whether the certificate shown on a connection is that of a client, and of no node.
    pub fn is_client(&self, connection: &quinn::Connection) -> bool {
        shown_on(connection).is_some_and(|shown| {
            client_of(&shown, &self.cluster).is_some() && nodes_of(&shown, &self.cluster).is_empty()
        })
    }
}
