//! Making certificates: a cluster's own authority, and certificates of nodes signed by it.
//!
//! Text in, text out (PEM): files and their permissions are the business of `config`. A node's certificate serves both
//! sides of a connection. Names are those of [`super::identity`].

use super::identity;
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    SanType,
};
use rustls::pki_types::{CertificateDer, DnsName, ServerName, UnixTime, pem::PemObject};
use std::{collections::BTreeSet, net::IpAddr, time::Duration};

/// Clocks of machines differ: a certificate holds from this much before it was made.
const EARLIER: Duration = Duration::from_secs(3600);

/// How the name of a self-signed server certificate begins.
const SELF_SIGNED: &str = "distdb self-signed";

/// A certificate and its private key, as PEM.
pub struct Pair {
    /// For everybody.
    pub certificate: String,
    /// For its owner alone.
    pub key: String,
}

/// From when to when a certificate holds, in seconds since the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub struct Validity {
    /// First second.
    pub from: u64,
    /// Last second.
    pub until: u64,
}

impl Validity {
    /// So many days from now, and from a little before.
    pub fn days(now: u64, days: u32) -> Validity {
        Validity { from: now.saturating_sub(EARLIER.as_secs()), until: now + u64::from(days) * 86_400 }
    }

    /// When all certificates of a chain (PEM) are valid; `None` if there is none, or one is malformed.
    pub fn of_chain(pem: &[u8]) -> Option<Validity> {
        let each = CertificateDer::pem_slice_iter(pem).map(|der| Validity::of_der(&der.ok()?));
        let overlap = |a: Validity, b: Validity| Validity { from: a.from.max(b.from), until: a.until.min(b.until) };
        each.collect::<Option<Vec<_>>>()?.into_iter().reduce(overlap)
    }

    /// webpki has no accessor for the dates, but it checks them first and names them in its errors.
    pub(super) fn of_der(der: &CertificateDer<'_>) -> Option<Validity> {
        let certificate = webpki::EndEntityCert::try_from(der).ok()?;
        let error_at = |seconds: u64| {
            let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            certificate.verify_for_usage(&[], &[], &[], time, webpki::KeyUsage::server_auth(), None, None).err()
        };
        let from = match error_at(0) {
            Some(webpki::Error::CertNotValidYet { not_before, .. }) => not_before.as_secs(),
            _ => 0,
        };
        match error_at(u64::MAX) {
            Some(webpki::Error::CertExpired { not_after, .. }) => Some(Validity { from, until: not_after.as_secs() }),
            _ => None,
        }
    }

    fn apply(self, params: &mut CertificateParams) {
        let epoch = rcgen::date_time_ymd(1970, 1, 1);
        params.not_before = epoch + Duration::from_secs(self.from);
        params.not_after = epoch + Duration::from_secs(self.until);
    }
}

fn failed(error: rcgen::Error) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("cannot make the certificate: {error}"))
}

/// Not rcgen's default, P-384, which makes every handshake slower.
fn new_key() -> Result<KeyPair> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)
}

/// The same name gives the same parameters but for the validity: what a signature needs of its authority.
fn authority_params(cluster: &str) -> Result<CertificateParams> {
    let mut params = CertificateParams::new(vec![identity::authority_name(cluster)?]).map_err(failed)?;
    params.distinguished_name.push(DnType::CommonName, format!("distdb authority of {cluster}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

/// A new authority for a cluster.
pub fn create(cluster: &str, validity: Validity) -> Result<Pair> {
    let mut params = authority_params(cluster)?;
    validity.apply(&mut params);
    let key = new_key()?;
    let certificate = params.self_signed(&key).map_err(failed)?;
    Ok(Pair { certificate: certificate.pem(), key: key.serialize_pem() })
}

/// A new certificate for a node, signed by its cluster's authority. `hosts` are names and addresses by which others, such as
/// programs that check host names, may know it.
pub fn issue(authority: &Pair, node: &str, hosts: &[String], validity: Validity) -> Result<Pair> {
    let cluster = cluster_of(&authority.certificate)?;
    let mut params = CertificateParams::new(vec![identity::node_name(node, &cluster)?]).map_err(failed)?;
    params.distinguished_name.push(DnType::CommonName, format!("distdb node {node} of {cluster}"));
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    sign(authority, &cluster, params, hosts, validity)
}

/// A new certificate for a client. It names no node. With `hosts` a router can serve other clients with it there.
pub fn issue_client(authority: &Pair, client: &str, hosts: &[String], validity: Validity) -> Result<Pair> {
    if let Some(host) = hosts.iter().find(|host| identity::is_reserved(host)) {
        let message = format!("a client's certificate cannot be for the host \"{host}\"");
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
            .with_hint("Names that end in .distdb identify nodes. Give the router's host name or address."));
    }
    let cluster = cluster_of(&authority.certificate)?;
    let mut params = CertificateParams::new(vec![identity::client_name(client, &cluster)?]).map_err(failed)?;
    params.distinguished_name.push(DnType::CommonName, format!("distdb client {client} of {cluster}"));
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params.extended_key_usages.extend((!hosts.is_empty()).then_some(ExtendedKeyUsagePurpose::ServerAuth));
    sign(authority, &cluster, params, hosts, validity)
}

fn sign(
    authority: &Pair,
    cluster: &str,
    mut params: CertificateParams,
    hosts: &[String],
    validity: Validity,
) -> Result<Pair> {
    let issuer_key = KeyPair::from_pem(&authority.key).map_err(failed)?;
    let issuer = Issuer::new(authority_params(cluster)?, issuer_key);
    // People write either for the other.
    let here = ["localhost", "127.0.0.1"];
    let mut hosts: BTreeSet<&str> = hosts.iter().map(String::as_str).collect();
    if here.iter().any(|name| hosts.contains(name)) {
        hosts.extend(here);
    }
    params.subject_alt_names.extend(hosts.into_iter().map(alternative_name).collect::<Result<Vec<_>>>()?);
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    validity.apply(&mut params);
    let key = new_key()?;
    let certificate = params.signed_by(&key, &issuer).map_err(failed)?;
    Ok(Pair { certificate: certificate.pem(), key: key.serialize_pem() })
}

fn alternative_name(host: &str) -> Result<SanType> {
    match host.parse::<IpAddr>() {
        Ok(address) => Ok(SanType::IpAddress(address)),
        Err(_) if is_host(host) => Ok(SanType::DnsName(host.try_into().map_err(failed)?)),
        Err(_) => {
            let message = format!("\"{host}\" is no name or address of a machine");
            Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
                .with_hint("Write it as db1.example or 10.0.0.1."))
        }
    }
}

/// Whether a certificate can be for this name or address.
pub fn is_host(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok() || DnsName::try_from(host).is_ok()
}

/// A server certificate that is its own root, and can sign no other. Each needs its own `label`, or a client that trusts several
/// takes one for the other.
pub fn self_signed(label: &str, hosts: &BTreeSet<String>, validity: Validity) -> Result<Pair> {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, format!("{SELF_SIGNED} {label}"));
    params.subject_alt_names = hosts.iter().map(|host| alternative_name(host)).collect::<Result<_>>()?;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.is_ca = IsCa::ExplicitNoCa;
    validity.apply(&mut params);
    let key = new_key()?;
    Ok(Pair { certificate: params.self_signed(&key).map_err(failed)?.pem(), key: key.serialize_pem() })
}

/// Whether a certificate (PEM) is from [`self_signed`], and has expired or is not for all these hosts.
pub fn is_outdated_self_signed(certificate: &str, hosts: &BTreeSet<String>, now: u64) -> bool {
    let Ok(der) = CertificateDer::from_pem_slice(certificate.as_bytes()) else { return false };
    let Ok(parsed) = webpki::EndEntityCert::try_from(&der) else { return false };
    let is_for = |host: &String| {
        ServerName::try_from(host.as_str()).is_ok_and(|name| parsed.verify_is_valid_for_subject_name(&name).is_ok())
    };
    memchr::memmem::find(parsed.issuer(), SELF_SIGNED.as_bytes()).is_some()
        && (!hosts.iter().all(is_for) || Validity::of_der(&der).is_some_and(|validity| validity.until < now))
}

/// The cluster whose authority a certificate (PEM) is.
pub fn cluster_of(authority: &str) -> Result<String> {
    let refused = || {
        Error::new(SqlState::CONFIG_FILE_ERROR, "this is not the certificate of a cluster's authority")
            .with_hint("`distdb cert init` makes one.")
    };
    let der = CertificateDer::from_pem_slice(authority.as_bytes()).map_err(|_| refused())?;
    cluster_of_der(&der).ok_or_else(refused)
}

/// As [`cluster_of`], from the decoded form.
pub(super) fn cluster_of_der(der: &CertificateDer<'_>) -> Option<String> {
    let certificate = webpki::EndEntityCert::try_from(der).ok()?;
    certificate.valid_dns_names().find_map(|name| identity::cluster_of_authority(name).map(str::to_owned))
}
