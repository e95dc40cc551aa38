//! libpq's parameters for TLS: when to use it, what to verify, and which certificate to show.

#![cfg_attr(not(test), expect(clippy::disallowed_methods, reason = "reads the user's certificates and keys"))]

use super::url::Url;
use crate::{
    Error, Result,
    cli::{login::LoginArgs, stream::Stream},
    config::{
        self,
        client_tls::{SslMode, crypto_provider, strict_client_config},
    },
};
use rustls::{
    ClientConfig, InconsistentKeys, SignatureScheme, SupportedProtocolVersion,
    client::{ResolvesClientCert, Resumption},
    pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, pem::PemObject},
    sign::CertifiedKey,
    version::{TLS12, TLS13},
};
use std::{
    fmt::Display,
    fs, io,
    net::TcpStream,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// The name of the protocol in the handshake.
const ALPN: &[u8] = b"postgresql";

/// When a connection has TLS.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Use {
    Never,
    /// `allow`: if the server refuses a connection without.
    IfRefused,
    /// `prefer`: if the server offers it, and takes the connection.
    IfPossible,
    /// `prefer` with a root certificate. A server that fails the check gets no second chance without TLS.
    IfOffered,
    Always,
}

pub struct Tls {
    pub usage: Use,
    /// The handshake begins without a request.
    pub is_direct: bool,
    /// The server must ask for the client's certificate.
    pub must_show_certificate: bool,
    config: ClientConfig,
    certificate: Option<Arc<CertifiedKey>>,
}

impl Tls {
    /// `is_source` brings in libpq's files in `~/.postgresql`, which are not meant for nodes.
    pub fn new(url: &Url, login: &LoginArgs, is_source: bool, is_loopback: bool) -> Result<Tls> {
        let usual = |file: &str| {
            let path = config::expand_home(Path::new("~/.postgresql").join(file));
            path.ok().filter(|path| is_source && path.exists())
        };
        let words = ["disable", "allow", "prefer", "require", "verify-ca", "verify-full"];
        let word = url.choice("sslmode", &words.map(|word| (word, word)))?;
        let (mode, root) = login.tls(word.and_then(|it| it.parse().ok()), url.get("sslrootcert").map(PathBuf::from))?;
        let is_unneeded = is_loopback && !is_source && url.get("channel_binding").is_none();
        let mode = mode.unwrap_or(if is_unneeded { SslMode::Disable } else { SslMode::Prefer });
        let root = root.or_else(|| usual("root.crt").filter(|_| mode >= SslMode::Require));
        let usage = match mode {
            SslMode::Disable if word == Some("allow") => Use::IfRefused,
            SslMode::Disable => Use::Never,
            SslMode::Prefer if root.is_none() => Use::IfPossible,
            SslMode::Prefer => Use::IfOffered,
            _ => Use::Always,
        };
        let is_direct = url.choice("sslnegotiation", &[("postgres", false), ("direct", true)])? == Some(true);
        if is_direct && usage != Use::Always {
            return Err(
                url.refusal("sslnegotiation", "can be direct only with sslmode require, verify-ca or verify-full")
            );
        }
        let shows = url.choice("sslcertmode", &[("disable", Some(false)), ("allow", None), ("require", Some(true))])?;
        let (shows, is_used) = (shows.flatten(), usage != Use::Never);
        let root = root.filter(|_| is_used);
        let is_verified = root.is_some() || mode >= SslMode::VerifyCa;
        let revoked = match is_used {
            true => revocation_lists(url, usual("root.crl").filter(|_| root.is_some()), is_verified)?,
            false => Vec::new(),
        };
        let mut config = strict_client_config(mode, root.as_deref(), revoked, &versions(url)?)?;
        config.enable_sni = url.choice("sslsni", &[("0", false), ("1", true)])?.unwrap_or(true);
        config.alpn_protocols = Vec::from_iter(is_direct.then(|| ALPN.to_vec()));
        // A resumed session shows no certificates.
        config.resumption = Resumption::disabled();
        let certificate = if is_used && shows != Some(false) { certificate(url, usual)? } else { None };
        Ok(Tls { usage, is_direct, must_show_certificate: shows == Some(true), config, certificate })
    }

    /// The encrypted stream, and whether the client has shown its certificate.
    pub fn handshake(&self, tcp: TcpStream, host: &str) -> io::Result<(Stream, bool)> {
        let holder = Arc::new(Holder { certificate: self.certificate.clone(), was_shown: AtomicBool::new(false) });
        let mut config = self.config.clone();
        config.client_auth_cert_resolver = holder.clone();
        let stream = Stream::tls(tcp, &Arc::new(config), host)?;
        if self.is_direct && stream.protocol() != Some(ALPN) {
            return Err(io::Error::other("the server does not take sslnegotiation=direct"));
        }
        Ok((stream, holder.was_shown.load(Ordering::Relaxed)))
    }
}

/// Gives the client's certificate to one handshake.
#[derive(Debug)]
struct Holder {
    certificate: Option<Arc<CertifiedKey>>,
    was_shown: AtomicBool,
}

impl ResolvesClientCert for Holder {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.was_shown.store(self.has_certs(), Ordering::Relaxed);
        self.certificate.clone()
    }

    fn has_certs(&self) -> bool {
        self.certificate.is_some()
    }
}

fn versions(url: &Url) -> Result<Vec<&'static SupportedProtocolVersion>> {
    const MINORS: [(&str, u8); 4] = [("TLSv1", 0), ("TLSv1.1", 1), ("TLSv1.2", 2), ("TLSv1.3", 3)];
    let least = url.choice("ssl_min_protocol_version", &MINORS)?.unwrap_or(2);
    let most = url.choice("ssl_max_protocol_version", &MINORS)?.unwrap_or(3);
    if most < least.max(2) {
        return Err(url.refusal("ssl_max_protocol_version", "must be at least TLSv1.2 and ssl_min_protocol_version"));
    }
    let all = [(3, &TLS13), (2, &TLS12)];
    Ok(all.into_iter().filter(|(minor, _)| (least..=most).contains(minor)).map(|(_, version)| version).collect())
}

fn path_of(url: &Url, name: &str) -> Result<Option<PathBuf>> {
    url.get(name).map(|path| config::expand_home(path.into())).transpose()
}

fn unusable(url: &Url, name: &str, path: &Path, why: impl Display) -> Error {
    url.refusal(name, format!("means {}, which cannot be used: {why}", path.display()))
}

/// All sections of a kind in a PEM file. There must be one.
fn sections<T: PemObject>(url: &Url, name: &str, path: &Path) -> Result<Vec<T>> {
    let read = T::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<T>, _>>);
    let found = read.map_err(|cause| unusable(url, name, path, cause))?;
    if found.is_empty() { Err(unusable(url, name, path, "it has no PEM section of that kind")) } else { Ok(found) }
}

fn revocation_lists(
    url: &Url,
    usual: Option<PathBuf>,
    is_verified: bool,
) -> Result<Vec<CertificateRevocationListDer<'static>>> {
    let mut files = Vec::from_iter(path_of(url, "sslcrl")?.map(|path| ("sslcrl", path)));
    if let Some(folder) = path_of(url, "sslcrldir")? {
        let entries = fs::read_dir(&folder).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let paths =
            entries.map_err(|cause| unusable(url, "sslcrldir", &folder, cause))?.into_iter().map(|it| it.path());
        // `openssl rehash` names them `HASH.r0` and so on.
        let is_list = |path: &PathBuf| {
            let number = path.extension().and_then(|it| it.to_str()?.strip_prefix('r'));
            number.is_some_and(|it| it.parse::<u32>().is_ok())
        };
        let lists = Vec::from_iter(paths.filter(is_list).map(|path| ("sslcrldir", path)));
        if lists.is_empty() {
            return Err(unusable(url, "sslcrldir", &folder, "it has no list that `openssl rehash` has named"));
        }
        files.extend(lists);
    }
    match files.first() {
        Some((name, _)) if !is_verified => return Err(url.refusal(name, "needs sslrootcert or sslmode=verify-full")),
        Some(_) => {}
        None => files.extend(usual.map(|path| ("sslcrl", path))),
    }
    let mut lists = Vec::new();
    for (name, path) in files {
        lists.extend(sections::<CertificateRevocationListDer<'static>>(url, name, &path)?);
    }
    Ok(lists)
}

fn certificate(url: &Url, usual: impl Fn(&str) -> Option<PathBuf>) -> Result<Option<Arc<CertifiedKey>>> {
    let Some(chain) = path_of(url, "sslcert")?.or_else(|| usual("postgresql.crt")) else {
        return url.get("sslkey").map_or(Ok(None), |_| Err(url.refusal("sslkey", "needs sslcert")));
    };
    let path = path_of(url, "sslkey")?.or_else(|| usual("postgresql.key"));
    let path = path.ok_or_else(|| url.refusal("sslcert", format!("means {}, which needs sslkey", chain.display())))?;
    let chain = sections::<CertificateDer<'static>>(url, "sslcert", &chain)?;
    let refused = |why: &dyn Display| unusable(url, "sslkey", &path, why);
    let bytes = fs::read(&path).map_err(|cause| refused(&cause))?;
    if memchr::memmem::find(&bytes, b"ENCRYPTED").is_some() {
        return Err(refused(&"it is encrypted, and sslpassword is not supported")
            .with_hint("Make a copy without a password: openssl pkey -in KEY -out COPY."));
    }
    let key = PrivateKeyDer::from_pem_slice(&bytes).ok().or_else(|| PrivateKeyDer::try_from(bytes.clone()).ok());
    let key = key.ok_or_else(|| refused(&"it has no private key"))?;
    let key = crypto_provider().key_provider.load_private_key(key).map_err(|cause| refused(&cause))?;
    let certified = CertifiedKey::new(chain, key);
    // Other errors say that rustls cannot read the certificate, such as one of X.509 version 1. The server may.
    if matches!(certified.keys_match(), Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch))) {
        return Err(refused(&"it is not the key of sslcert"));
    }
    Ok(Some(Arc::new(certified)))
}
