//! TLS for clients of the PostgreSQL and HTTP ports, with libpq's `sslmode` and `sslrootcert`. The commands and the load tester
//! share it.

use super::invalid;
pub(crate) use crate::transport::crypto_provider;
use crate::{Error, Result};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme, SupportedProtocolVersion,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime, pem::PemObject},
    server::ParsedCertificate,
};
use std::{
    io,
    path::{Path, PathBuf},
    str::FromStr,
    sync::Arc,
};

/// Where Debian, Red Hat, SUSE and Alpine keep the authorities that the system trusts.
const SYSTEM_ROOTS: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// How much a client demands of a connection, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SslMode {
    /// No TLS. `allow` means the same, because a node never insists on TLS at its PostgreSQL port.
    Disable,
    /// TLS if the server offers it.
    Prefer,
    /// TLS. The certificate is checked as by `VerifyCa` if a root certificate is given, and otherwise not at all.
    Require,
    /// The certificate must be signed by a root certificate.
    VerifyCa,
    /// It must also name the host.
    VerifyFull,
}

impl FromStr for SslMode {
    type Err = String;

    fn from_str(text: &str) -> Result<SslMode, String> {
        match text {
            "disable" | "allow" => Ok(SslMode::Disable),
            "prefer" => Ok(SslMode::Prefer),
            "require" => Ok(SslMode::Require),
            "verify-ca" => Ok(SslMode::VerifyCa),
            "verify-full" => Ok(SslMode::VerifyFull),
            _ => Err("sslmode must be disable, allow, prefer, require, verify-ca or verify-full".into()),
        }
    }
}

/// The settings of a TLS client. `root` is a PEM file or the word `system`, which is also the default of the modes that verify.
pub fn client_config(mode: SslMode, root: Option<&Path>) -> Result<ClientConfig> {
    strict_client_config(mode, root, Vec::new(), rustls::DEFAULT_VERSIONS)
}

/// The same with lists of revoked certificates, and for some versions of the protocol only.
pub fn strict_client_config(
    mode: SslMode,
    root: Option<&Path>,
    revoked: Vec<CertificateRevocationListDer<'static>>,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<ClientConfig> {
    let trusted = match root.filter(|path| *path != Path::new("system")) {
        Some(path) => Some(read_roots(path)?),
        // Anyone can get a certificate for some name from a public authority.
        None if mode == SslMode::VerifyCa || root.is_some() && mode != SslMode::VerifyFull => {
            return Err(invalid("the system's root certificates can be used only with sslmode verify-full")
                .with_hint("Use verify-full, or give the certificate of your own authority as sslrootcert."));
        }
        None if mode == SslMode::VerifyFull => Some(system_roots()),
        None => None,
    };
    let provider = Arc::new(crypto_provider());
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().flatten().cloned());
    let algorithms = provider.signature_verification_algorithms;
    let revocations = (!revoked.is_empty()).then(|| {
        let builder = WebPkiServerVerifier::builder_with_provider(Arc::new(roots.clone()), provider.clone());
        builder.with_crls(revoked).enforce_revocation_expiration().build()
    });
    let revocations = revocations.transpose().map_err(|cause| {
        invalid(format!("cannot use the revocation lists of sslcrl or sslcrldir: {cause}"))
            .with_hint("Give lists of version 2, which have a CRL number.")
    })?;
    let verifier = Verifier { trusted, roots, revocations, checks_name: mode == SslMode::VerifyFull, algorithms };
    let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(versions);
    let builder = builder.map_err(|cause| Error::internal("TLS has no protocol version").with_cause(cause))?;
    Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth())
}

pub(crate) fn read_roots(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let refused = |why: String| {
        invalid(format!("cannot use the root certificate {}: {why}", path.display())).with_hint(
            "Give a PEM file: the node's tls/server.crt, or the certificate of the authority that signed its own.",
        )
    };
    let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    match read.map_err(|cause| refused(cause.to_string()))? {
        roots if roots.is_empty() => Err(refused("there is no certificate in it".into())),
        roots => Ok(roots),
    }
}

/// Empty on a system without any; every certificate is then refused.
pub(crate) fn system_roots() -> Vec<CertificateDer<'static>> {
    let named = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    named.into_iter().chain(SYSTEM_ROOTS.map(PathBuf::from)).find_map(|path| read_roots(&path).ok()).unwrap_or_default()
}

/// Why a handshake failed and what to do about it, if the server's certificate was the reason.
pub fn explain_refusal(cause: &io::Error) -> Option<(String, &'static str)> {
    let rustls::Error::InvalidCertificate(why) = cause.get_ref()?.downcast_ref()? else { return None };
    Some(match why {
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => (
            why.to_string(),
            "Connect by a name in the certificate, add this one with `distdb start --tls-names`, or use sslmode verify-ca.",
        ),
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            ("it has expired".into(), "Renew the node's certificate, or correct this machine's clock.")
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            ("it is not valid yet".into(), "Correct the clock of this machine or of the node.")
        }
        CertificateError::Revoked => ("it is revoked".into(), "Give the server a new certificate."),
        CertificateError::UnknownRevocationStatus
        | CertificateError::ExpiredRevocationList
        | CertificateError::ExpiredRevocationListContext { .. } => (
            "there is no current revocation list of its authority".into(),
            "Give the current list of each authority in its chain as sslcrl.",
        ),
        _ => (
            "it is not signed by a trusted authority".into(),
            "Give the authority's certificate as sslrootcert; for a self-signed one, a copy of tls/server.crt from the node's \
             data directory. With sslmode require and no sslrootcert, the connection is encrypted but the node is not verified.",
        ),
    })
}

#[derive(Debug)]
struct Verifier {
    /// `None` accepts any certificate.
    trusted: Option<Vec<CertificateDer<'static>>>,
    roots: RootCertStore,
    /// It checks the name last, so a wrong name means that nothing is revoked.
    revocations: Option<Arc<WebPkiServerVerifier>>,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Some(trusted) = &self.trusted else { return Ok(ServerCertVerified::assertion()) };
        let parsed = ParsedCertificate::try_from(shown)?;
        match verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, between, now, self.algorithms.all) {
            // `openssl req -x509` marks its self-signed certificates as authorities, which webpki refuses after it has checked
            // the dates. libpq accepts one that is itself in the file of roots.
            Err(rustls::Error::InvalidCertificate(CertificateError::Other(why)))
                if matches!(why.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
                    && trusted.iter().any(|root| root.as_ref() == shown.as_ref()) => {}
            outcome => outcome?,
        }
        match self.revocations.as_ref().map(|it| it.verify_server_cert(shown, between, name, &[], now)) {
            Some(Err(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            ))) => {}
            Some(Err(error)) => return Err(error),
            _ => {}
        }
        if self.checks_name {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, shown, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, shown, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
