//! The files with which a node serves clients that authenticate.
//!
//! ```text
//! DATA_DIR/control.token    a bearer token for the commands on this machine; its presence says that credentials are required
//! DATA_DIR/tls/server.crt   the self-signed certificate, unless another is given
//! DATA_DIR/tls/server.key   its key
//! ```

use super::{
    NodeConfig,
    certificates::{self, Files},
    invalid,
};
use crate::{
    Error, Result,
    base::password::Password,
    server::Tls,
    transport::authority::{self, Validity},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::rand::{SecureRandom, SystemRandom};
use std::{
    collections::BTreeSet,
    fs, io,
    net::{IpAddr, Ipv6Addr},
    path::{Path, PathBuf},
};

/// The name of the control token's file.
pub const CONTROL_TOKEN_FILE: &str = "control.token";
/// A shorter token was not made here, and could be guessed.
const TOKEN_BYTES_MIN: usize = 32;

/// The control token of the node in a data directory, if it has one and this user may read it.
pub fn control_token(data_dir: &Path) -> Option<String> {
    let text = certificates::read(&data_dir.join(CONTROL_TOKEN_FILE)).ok()?;
    Some(text.trim().to_owned()).filter(|token| token.len() >= TOKEN_BYTES_MIN)
}

/// Where the node in a data directory has its self-signed certificate.
pub fn certificate_path(data_dir: &Path) -> PathBuf {
    self_signed_files(data_dir).certificate
}

/// Whether the node in a data directory has had credentials before.
pub(crate) fn has_control_token(data_dir: &Path) -> bool {
    data_dir.join(CONTROL_TOKEN_FILE).exists()
}

/// The node's control token, which is made if there is none.
pub(crate) fn ensure_control_token(data_dir: &Path) -> Result<String> {
    if let Some(token) = control_token(data_dir) {
        return Ok(token);
    }
    let token = URL_SAFE_NO_PAD.encode(random::<32>()?);
    replace(&data_dir.join(CONTROL_TOKEN_FILE), &format!("{token}\n"), 0o600).map(|()| token)
}

/// The password in a file, which is generated if there is none.
pub(crate) fn ensure_password(path: &Path) -> Result<Password> {
    if !path.exists() {
        replace(path, &format!("{}\n", URL_SAFE_NO_PAD.encode(random::<24>()?)), 0o600)?;
    }
    read_password(path)
}

/// The certificate that the settings name.
pub(crate) fn given_files(config: &NodeConfig) -> Option<Files> {
    config.tls_cert.clone().zip(config.tls_key.clone()).map(|(certificate, key)| Files { certificate, key })
}

/// Reads and checks a server certificate and its key.
pub(crate) fn load_tls(files: &Files) -> Result<(Tls, Validity)> {
    let hint =
        "--tls-cert takes a PEM file with the certificate and then its issuers, --tls-key one with its private key.";
    let with_hint = |error: Error| {
        if error.hint().is_some_and(|it| it.starts_with("chmod")) { error } else { error.with_hint(hint) }
    };
    let (chain, key) = (
        certificates::read(&files.certificate).map_err(with_hint)?,
        certificates::read_key(&files.key).map_err(with_hint)?,
    );
    let refuse = |why: &str| {
        invalid(format!("{} and {}: {why}", files.certificate.display(), files.key.display())).with_hint(hint)
    };
    let tls = Tls::new(chain.as_bytes(), key.as_bytes()).map_err(|error| refuse(error.message()))?;
    Ok((tls, Validity::of_chain(chain.as_bytes()).ok_or_else(|| refuse("a certificate of the chain is malformed"))?))
}

/// Makes the self-signed certificate if there is none, or if it has expired or lacks a name that the settings ask for. One that
/// an operator has put in its place is never replaced.
pub(crate) fn ensure_self_signed(config: &NodeConfig) -> Result<Files> {
    let (files, now) = (self_signed_files(&config.data_dir), crate::env::wall_seconds());
    let listen = config.listen.filter(|address| !address.is_unspecified()).map(|address| address.to_string());
    let mut names: BTreeSet<String> = config.tls_names.iter().cloned().chain(listen).collect();
    if files.certificate.exists() {
        if !authority::is_outdated_self_signed(&certificates::read(&files.certificate)?, &names, now) {
            return Ok(files);
        }
        tracing::warn!(
            "{} has expired or lacks a name, and is replaced: clients need the new one",
            files.certificate.display()
        );
        // First, so that a crash leaves no certificate with another's key.
        fs::remove_file(&files.certificate).map_err(|cause| cannot_write(&files.certificate, cause))?;
    }
    names.extend(own_names(config).into_iter().filter(|name| authority::is_host(name)));
    let serial = u32::from_le_bytes(random()?);
    let pair = authority::self_signed(
        &format!("{:.24} {serial:08x}", config.node_id),
        &names,
        Validity::days(now, certificates::SERVER_DAYS),
    )?;
    certificates::create_folder(&config.data_dir.join("tls"))?;
    replace(&files.key, &pair.key, 0o600)?;
    replace(&files.certificate, &pair.certificate, 0o644).map(|()| files)
}

/// [`ensure_self_signed`] for a running node. It leaves a missing file alone: an operator may be about to put another there.
pub(crate) fn renew_self_signed(config: &NodeConfig) -> Result<()> {
    if certificate_path(&config.data_dir).exists() { ensure_self_signed(config).map(drop) } else { Ok(()) }
}

/// The password in a file, without the line's end.
pub(super) fn read_password(path: &Path) -> Result<Password> {
    let hint = "Give a readable file whose only line is the password.";
    let text = certificates::read(path).map_err(|error| error.with_hint(hint))?;
    match text.strip_suffix('\n').map_or(&*text, |line| line.strip_suffix('\r').unwrap_or(line)) {
        "" => Err(invalid(format!("{} is empty", path.display())).with_hint(hint)),
        line if line.contains(['\n', '\0']) => {
            Err(invalid(format!("{} is not one line of text", path.display())).with_hint(hint))
        }
        line => Ok(line.into()),
    }
}

fn self_signed_files(data_dir: &Path) -> Files {
    Files { certificate: data_dir.join("tls/server.crt"), key: data_dir.join("tls/server.key") }
}

/// The names under which clients are likely to reach this machine.
fn own_names(config: &NodeConfig) -> Vec<String> {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let mut names =
        vec!["localhost".to_owned(), read("/proc/sys/kernel/hostname").trim().to_owned(), config.node_id.clone()];
    names.extend(config.advertise.clone());
    let mut addresses = vec![IpAddr::from([127, 0, 0, 1]), Ipv6Addr::LOCALHOST.into(), config.host];
    if config.listen.is_some_and(|address| address.is_unspecified()) {
        addresses.extend(interface_addresses(&read("/proc/net/fib_trie"), &read("/proc/net/if_inet6")));
    }
    names.extend(addresses.iter().filter(|address| !address.is_unspecified()).map(IpAddr::to_string));
    names
}

/// The machine's own addresses, from the kernel's IPv4 routing table and its list of IPv6 addresses.
fn interface_addresses(routes: &str, ipv6: &str) -> Vec<IpAddr> {
    let own = routes.lines().zip(routes.lines().skip(1)).filter(|(_, next)| next.trim() == "/32 host LOCAL");
    let ipv4 = own.filter_map(|(line, _)| line.split_whitespace().next_back()?.parse::<IpAddr>().ok());
    let ipv6 = ipv6.lines().filter_map(|line| u128::from_str_radix(line.split_whitespace().next()?, 16).ok());
    ipv4.chain(ipv6.map(Ipv6Addr::from).filter(|address| !address.is_unicast_link_local()).map(IpAddr::V6)).collect()
}

/// Gives a file this content, durably and at once.
fn replace(path: &Path, text: &str, mode: u32) -> Result<()> {
    let new = path.with_added_extension("new");
    // A crash may have left it.
    let _ = fs::remove_file(&new);
    certificates::write_new(&new, text, mode)?;
    let renamed = fs::rename(&new, path).and_then(|()| fs::File::open(path.parent().unwrap_or(path))?.sync_all());
    renamed.map_err(|cause| cannot_write(path, cause))
}

fn cannot_write(path: &Path, cause: io::Error) -> Error {
    Error::io(format!("cannot write {}", path.display()), cause)
}

fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map(|()| bytes).map_err(|_| Error::internal("the system has no randomness"))
}
