//! The folder with a cluster's certificates: making, reading, and who may read them.
//!
//! ```text
//! ca.crt          the authority's certificate      on every machine
//! ca.key          its key                          only where certificates are made, best offline
//! node-ID.crt     a node's certificate             on that node's machine
//! node-ID.key     its key                          on that node's machine
//! client-NAME.crt a client's certificate           where a driver or router runs
//! client-NAME.key its key                          likewise
//! ```
//!
//! Keys are for their owner alone: they are made so, and one that others may read is refused. Nothing is overwritten: a
//! key that is lost cannot be had again, and nodes that run with it would be strangers to the others.

use super::invalid;
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    transport::{
        Credentials,
        authority::{self, Pair, Validity},
    },
};
use jiff::{SignedDuration, civil::date};
use std::{
    fs::{self, DirBuilder, OpenOptions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

const AUTHORITY: &str = "ca";
/// So long before its end a node's certificate is to be renewed.
pub(crate) const RENEW_BEFORE_SECONDS: u64 = 30 * 86_400;
/// The default life of a certificate that browsers and PostgreSQL clients see. Apple's systems refuse more than 825 days.
pub(crate) const SERVER_DAYS: u32 = 820;
/// Keys and certificates are much smaller.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A pair of files: certificate and key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    /// For everybody.
    pub certificate: PathBuf,
    /// For its owner.
    pub key: PathBuf,
}

impl Files {
    fn named(folder: &Path, name: &str) -> Files {
        Files { certificate: folder.join(format!("{name}.crt")), key: folder.join(format!("{name}.key")) }
    }

    fn of_node(folder: &Path, node: &str) -> Files {
        Files::named(folder, &format!("node-{node}"))
    }

    fn of_client(folder: &Path, client: &str) -> Files {
        Files::named(folder, &format!("client-{client}"))
    }

    /// Writes both; neither may be there.
    fn write(&self, pair: &Pair) -> Result<()> {
        for path in [&self.key, &self.certificate] {
            if path.exists() {
                return Err(exists(path));
            }
        }
        write_new(&self.key, &pair.key, 0o600)?;
        write_new(&self.certificate, &pair.certificate, 0o644).inspect_err(|_| {
            // A key without its certificate is of no use, and would be in the way of the next attempt.
            let _ = fs::remove_file(&self.key);
        })
    }

    fn read(&self) -> Result<Pair> {
        Ok(Pair { certificate: read(&self.certificate)?, key: read_key(&self.key)? })
    }
}

fn exists(path: &Path) -> Error {
    Error::new(SqlState::DUPLICATE_FILE, format!("{} already exists and is not overwritten", path.display()))
        .with_hint("Use another directory, or move the file away if it is no longer needed.")
}

pub(super) fn write_new(path: &Path, text: &str, mode: u32) -> Result<()> {
    let written = OpenOptions::new().write(true).create_new(true).mode(mode).open(path).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()
    });
    written.map_err(|cause| match cause.kind() {
        io::ErrorKind::AlreadyExists => exists(path),
        _ => Error::io(format!("cannot write {}", path.display()), cause),
    })
}

pub(super) fn read(path: &Path) -> Result<String> {
    let len = fs::metadata(path).map(|metadata| metadata.len());
    let text = match len {
        Ok(len) if len > FILE_BYTES_MAX => Err(io::Error::new(io::ErrorKind::InvalidData, "it is too long")),
        Ok(_) => fs::read_to_string(path),
        Err(error) => Err(error),
    };
    text.map_err(|cause| {
        invalid(format!("cannot read {}: {cause}", path.display()))
            .with_hint("`distdb cert init` creates the CA's files, `distdb cert node` those of a node, `distdb cert client` those of a client.")
            .with_cause(cause)
    })
}

/// As in PostgreSQL, the group may read a key that root owns. That is how systemd and Kubernetes hand one to a service.
fn is_private(owner: u32, mode: u32) -> bool {
    let forbidden = if owner == 0 { 0o037 } else { 0o077 };
    mode & forbidden == 0
}

pub(super) fn read_key(path: &Path) -> Result<String> {
    if fs::metadata(path).is_ok_and(|metadata| !is_private(metadata.uid(), metadata.mode())) {
        let message = format!("{} can be read by others than its owner", path.display());
        return Err(invalid(message).with_hint(format!("chmod 600 {} (or 640, if root owns it)", path.display())));
    }
    read(path)
}

pub(super) fn create_folder(folder: &Path) -> Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(folder);
    created.map_err(|cause| Error::io(format!("cannot create the directory {}", folder.display()), cause))
}

/// Makes the authority of a new cluster.
pub fn create_authority(folder: &Path, cluster: &str, days: u32) -> Result<Files> {
    let pair = authority::create(cluster, Validity::days(crate::env::wall_seconds(), days))?;
    create_folder(folder)?;
    let files = Files::named(folder, AUTHORITY);
    files.write(&pair)?;
    Ok(files)
}

/// Makes the certificate of a node; the authority's files must be in the folder. Gives the cluster's name too.
pub fn create_node(folder: &Path, node: &str, hosts: &[String], days: u32) -> Result<(Files, String)> {
    let authority = Files::named(folder, AUTHORITY).read()?;
    let cluster = authority::cluster_of(&authority.certificate)?;
    let pair = authority::issue(&authority, node, hosts, Validity::days(crate::env::wall_seconds(), days))?;
    issued(&authority, &pair).hold_until(node, crate::env::wall_seconds())?;
    let files = Files::of_node(folder, node);
    files.write(&pair)?;
    Ok((files, cluster))
}

/// A new certificate as its owner would load it, to find an authority that has expired or does not match its key.
fn issued(authority: &Pair, own: &Pair) -> Credentials {
    let bytes = |text: &str| text.as_bytes().to_vec();
    Credentials { authority: bytes(&authority.certificate), certificate: bytes(&own.certificate), key: bytes(&own.key) }
}

/// What a node shows and trusts, and its cluster's name; checked to hang together, and to hold now.
pub fn load(folder: &Path, node: &str) -> Result<(Credentials, String)> {
    let credentials = read_credentials(folder, &Files::of_node(folder, node))?;
    let cluster = credentials.check(node)?;
    credentials.hold_until(node, crate::env::wall_seconds())?;
    Ok((credentials, cluster))
}

/// As [`load`], for a running node of `cluster`.
pub(crate) fn reload(folder: &Path, node: &str, cluster: &str) -> Result<Credentials> {
    match load(folder, node)? {
        (credentials, found) if found == cluster => Ok(credentials),
        (_, found) => Err(invalid(format!("the certificates are of cluster \"{found}\", not of \"{cluster}\""))),
    }
}

/// The files that [`load`] reads.
pub(crate) fn node_files(folder: &Path, node: &str) -> Vec<PathBuf> {
    let Files { certificate, key } = Files::of_node(folder, node);
    vec![Files::named(folder, AUTHORITY).certificate, certificate, key]
}

/// Changes with the contents of the files, and when one becomes unreadable.
pub(crate) fn fingerprint(files: &[PathBuf]) -> u64 {
    files
        .iter()
        .fold(0, |seed, path| xxhash_rust::xxh3::xxh3_64_with_seed(read(path).unwrap_or_default().as_bytes(), seed))
}

/// Makes the certificate of a client, or with `hosts` that of a router. Gives the cluster's name too.
pub fn create_client(folder: &Path, client: &str, hosts: &[String], days: u32) -> Result<(Files, String)> {
    let authority = Files::named(folder, AUTHORITY).read()?;
    let pair = authority::issue_client(&authority, client, hosts, Validity::days(crate::env::wall_seconds(), days))?;
    issued(&authority, &pair).check_client(crate::env::wall_seconds())?;
    let files = Files::of_client(folder, client);
    files.write(&pair)?;
    Ok((files, authority::cluster_of(&authority.certificate)?))
}

/// Deletes a client's certificate and key, if they exist.
pub(crate) fn remove_client(folder: &Path, client: &str) -> Result<()> {
    let Files { certificate, key } = Files::of_client(folder, client);
    for path in [certificate, key].iter().filter(|path| path.exists()) {
        fs::remove_file(path).map_err(|cause| Error::io(format!("cannot remove {}", path.display()), cause))?;
    }
    Ok(())
}

/// What a client shows and trusts; checked to hang together, and to hold now.
pub fn load_client(folder: &Path, client: &str) -> Result<Credentials> {
    let credentials = read_credentials(folder, &Files::of_client(folder, client))?;
    credentials.check_client(crate::env::wall_seconds()).map(|_| credentials)
}

fn read_credentials(folder: &Path, own: &Files) -> Result<Credentials> {
    let own = own.read()?;
    Ok(Credentials {
        authority: read(&Files::named(folder, AUTHORITY).certificate)?.into_bytes(),
        certificate: own.certificate.into_bytes(),
        key: own.key.into_bytes(),
    })
}

/// The last day of a node's certificate, or of its authority if that ends first.
pub fn last_day(credentials: &Credentials, node: &str, now: u64) -> Result<String> {
    credentials.hold_until(node, now).map(day)
}

/// The UTC date of a time in seconds since the Unix epoch.
pub(crate) fn day(seconds: u64) -> String {
    formatted(seconds, "%Y-%m-%d")
}

/// The same with the time of day, as RFC 3339.
pub(crate) fn time(seconds: u64) -> String {
    formatted(seconds, "%Y-%m-%dT%H:%M:%SZ")
}

fn formatted(seconds: u64, format: &str) -> String {
    // A certificate that never expires has the last second of 9999, which is too late for a `jiff::Timestamp`.
    let after_epoch = |seconds| date(1970, 1, 1).at(0, 0, 0, 0).checked_add(SignedDuration::from_secs(seconds)).ok();
    let time = i64::try_from(seconds).ok().and_then(after_epoch);
    time.map_or_else(|| "the end of time".into(), |time| time.strftime(format).to_string())
}

/// What is to be done about a node's certificate or its authority, once it is time.
pub fn reminder(credentials: &Credentials, node: &str, now: u64) -> Option<String> {
    match credentials.validities(node, now) {
        Ok((own, authority)) if own.until.min(authority.until) >= now + RENEW_BEFORE_SECONDS => None,
        Ok((own, authority)) if authority.until < own.until => Some(format!(
            "the authority's certificate is valid until {}, then nodes refuse each other: create a new authority with \
             `distdb cert init`, add it to ca.crt on every node, and issue new certificates with it",
            day(authority.until)
        )),
        Ok((own, _)) => Some(format!(
            "the certificate of node {node} is valid until {}, then other nodes refuse it: create a new one with \
             `distdb cert node`",
            day(own.until)
        )),
        Err(error) => Some(error.message().to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn a_folder_is_made_read_and_never_overwritten() {
        let scratch = tempfile::tempdir().unwrap();
        let folder = scratch.path().join("a/certs");
        let error = create_node(&folder, "node1", &[], 10).err().unwrap();
        assert!(error.message().contains("ca.crt") && error.hint().unwrap().contains("cert init"), "{error}");
        let authority = create_authority(&folder, "main", 10).unwrap();
        assert_eq!((mode(&folder), mode(&authority.key), mode(&authority.certificate)), (0o700, 0o600, 0o644));
        let before = fs::read(&authority.key).unwrap();
        assert_eq!(create_authority(&folder, "main", 10).unwrap_err().state(), SqlState::DUPLICATE_FILE);
        assert_eq!(fs::read(&authority.key).unwrap(), before);
        let hosts = ["10.0.0.1".to_owned(), "db1.example".to_owned()];
        let (files, cluster) = create_node(&folder, "node1", &hosts, 10).unwrap();
        assert_eq!((cluster.as_str(), mode(&files.key)), ("main", 0o600));
        assert_eq!(create_node(&folder, "node1", &hosts, 10).unwrap_err().state(), SqlState::DUPLICATE_FILE);
        assert_eq!(load(&folder, "node1").unwrap().1, "main");
        let error = create_node(&folder, "node2", &["bad host!".to_owned()], 10).err().unwrap();
        assert_eq!(error.message(), "\"bad host!\" is no name or address of a machine");
        assert!(load(&folder, "node2").unwrap_err().message().contains("node-node2.crt"));
    }

    #[test]
    fn it_is_told_in_time_when_a_certificate_ends() {
        const DAY: u64 = 86_400;
        let scratch = tempfile::tempdir().unwrap();
        create_authority(scratch.path(), "main", 1000).unwrap();
        create_node(scratch.path(), "node1", &[], 100).unwrap();
        let (credentials, _) = load(scratch.path(), "node1").unwrap();
        let now = crate::env::wall_seconds();
        assert_eq!(reminder(&credentials, "node1", now), None);
        let day = last_day(&credentials, "node1", now).unwrap();
        let soon = reminder(&credentials, "node1", now + 80 * DAY).unwrap();
        assert!(soon.contains(&format!("valid until {day}")) && soon.contains("cert node"), "{soon}");
        let late = reminder(&credentials, "node1", now + 103 * DAY).unwrap();
        assert_eq!(late, "the node's certificate cannot be used: it has expired, 3 days ago");
        // One that the authority has not signed.
        let other = tempfile::tempdir().unwrap();
        let authority = create_authority(other.path(), "main", 1000).unwrap();
        fs::copy(authority.certificate, scratch.path().join("ca.crt")).unwrap();
        let error = load(scratch.path(), "node1").unwrap_err();
        assert!(error.message().contains("it is not signed by this authority"), "{error}");
    }

    #[test]
    fn only_a_key_of_root_may_be_read_by_its_group() {
        let accepted = |owner| [0o600, 0o440, 0o640, 0o660, 0o604].map(|mode| is_private(owner, mode));
        assert_eq!(accepted(0), [true, true, true, false, false]);
        assert_eq!(accepted(1000), [true, false, false, false, false]);
    }

    #[test]
    fn a_key_that_others_may_read_and_a_file_of_another_node_are_refused() {
        let scratch = tempfile::tempdir().unwrap();
        create_authority(scratch.path(), "main", 10).unwrap();
        let (files, _) = create_node(scratch.path(), "node1", &[], 10).unwrap();
        fs::set_permissions(&files.key, fs::Permissions::from_mode(0o644)).unwrap();
        let error = load(scratch.path(), "node1").unwrap_err();
        assert!(error.message().contains("can be read by others"), "{error}");
        assert!(error.hint().unwrap().starts_with("chmod 600"));
        fs::set_permissions(&files.key, fs::Permissions::from_mode(0o600)).unwrap();
        let other = Files::of_node(scratch.path(), "node2");
        fs::rename(&files.key, &other.key).unwrap();
        fs::rename(&files.certificate, &other.certificate).unwrap();
        assert!(load(scratch.path(), "node2").unwrap_err().message().contains("not for node \"node2\""));
    }

    #[test]
    fn every_time_that_a_certificate_can_have_is_shown() {
        assert_eq!(time(0), "1970-01-01T00:00:00Z");
        assert_eq!(time(253_402_300_799), "9999-12-31T23:59:59Z");
        assert_eq!(time(u64::MAX), "the end of time");
    }
}
