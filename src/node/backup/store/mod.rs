//! Where logical backups are kept: named objects in a directory or a bucket, encrypted if there is a key.
//!
//! A plain directory has the *linked* layout (`logical/linked.rs`). Buckets and encrypted directories have the *shared* one
//! (`logical/shared.rs`), and the object [`LABEL`], which tells a wrong key before anything is written.

mod directory;
mod key;

pub use key::Key;

use self::{directory::Directory, key::Refusal};
use super::{PARTIAL, PREFIX};
use crate::{
    base::sqlstate::SqlState,
    env::{private, shutdown, threads::in_parallel},
    error::{Error, Result},
};
use ring::rand::{SecureRandom, SystemRandom};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

/// The folder of the changes between backups.
pub const CHANGES: &str = "changes";
/// How many objects a command reads or writes at once.
pub const IN_FLIGHT: usize = 8;
/// S3 takes 5 GB in one request, so no object needs a multipart upload.
pub const OBJECT_BYTES_MAX: u64 = 1 << 30;

const LABEL: &str = "STORE";
const LABEL_TEXT: &[u8] = b"distdb-backup-store 1\n";
const LABEL_BYTES_MAX: u64 = 1 << 10;
/// How often an object is written that does not read back.
const WRITES_MAX: usize = 3;

/// Bytes by name. Names are relative, with `/` between folders. Every call sees the effects of those that ended before it.
pub trait Objects: Send + Sync {
    /// The first bytes of an object; `None` if it does not exist.
    fn get(&self, name: &str, bytes_max: u64) -> Result<Option<Vec<u8>>>;
    /// Creates or replaces an object, atomically and durably.
    fn put(&self, name: &str, bytes: &[u8]) -> Result<()>;
    /// The last segments of the objects and folders in a folder, sorted. The top folder is `""`.
    fn list(&self, folder: &str) -> Result<Vec<String>>;
    /// Succeeds also if the object does not exist.
    fn delete(&self, name: &str) -> Result<()>;

    /// When the storage stops protecting an object that is not empty, in seconds since the Unix epoch. `None` without such a lock.
    fn locked_until(&self, _name: &str) -> Result<Option<u64>> {
        Ok(None)
    }
}

/// A directory, or a prefix in a bucket.
#[derive(Clone)]
pub struct Store {
    root: PathBuf,
    objects: Arc<dyn Objects>,
    key: Option<Arc<Key>>,
    is_shared: bool,
}

impl Store {
    /// A plain directory with the linked layout.
    pub fn directory(path: &Path) -> Store {
        Store { root: path.into(), objects: Arc::new(Directory(path.into())), key: None, is_shared: false }
    }

    /// A directory with the layout that it has, or that the key needs.
    pub fn open_directory(path: &Path, key: Option<Key>) -> Result<Store> {
        let plain = Store::directory(path);
        if key.is_some() || Store::is_labelled(path) { Store::open(plain.root, plain.objects, key) } else { Ok(plain) }
    }

    /// Whether a directory has the shared layout.
    pub fn is_labelled(path: &Path) -> bool {
        private::exists(&path.join(LABEL))
    }

    /// A store with the shared layout, which messages call `root`. Fails unless it is new, or was written with this key.
    pub fn open(root: PathBuf, objects: Arc<dyn Objects>, key: Option<Key>) -> Result<Store> {
        let store = Store { root, objects, key: key.map(Arc::new), is_shared: true };
        store.check_key().map(|_| store)
    }

    /// Whether it has the shared layout.
    pub fn is_shared(&self) -> bool {
        self.is_shared
    }

    /// Prepares it for the first write.
    pub fn create(&self) -> Result<()> {
        if !self.is_shared {
            let doing = |error| Error::io(format!("cannot create the directory {}", self.root.display()), error);
            return private::create_dir_all(&self.root).map_err(doing);
        }
        if self.check_key()? { Ok(()) } else { self.put(LABEL, LABEL_TEXT) }
    }

    /// Returns whether the label exists. If it was lost, the newest backup tells the key.
    fn check_key(&self) -> Result<bool> {
        if let Some(label) = self.get_checked(LABEL, LABEL_BYTES_MAX)? {
            let message = format!("{} is damaged, or from a newer distdb", self.path(LABEL).display());
            let hint = "Use the distdb that made the backups. If this is that one, delete the object.";
            return if label == LABEL_TEXT { Ok(true) } else { Err(Error::corrupt(message).with_hint(hint)) };
        }
        let names = self.list("")?;
        if let Some(newest) = names.iter().rfind(|name| is_shared_backup(name)) {
            self.get_checked(newest, OBJECT_BYTES_MAX)?;
        } else if self.key.is_some() && names.iter().any(|name| is_of_plain_backup(name)) {
            return Err(self.wrong_key(Refusal::Plain, LABEL));
        }
        Ok(false)
    }

    fn get_checked(&self, name: &str, bytes_max: u64) -> Result<Option<Vec<u8>>> {
        self.decrypt(name, bytes_max)?.transpose().map_err(|why| self.wrong_key(why, name))
    }

    fn wrong_key(&self, why: Refusal, name: &str) -> Error {
        let hint = match why {
            Refusal::Altered if name == LABEL => {
                return damaged(&self.path(name), why.text()).with_hint("Delete it. The next backup writes it again.");
            }
            Refusal::Altered => return damaged(&self.path(name), why.text()),
            Refusal::Plain => {
                "Leave out --key-file and DISTDB_BACKUP_KEY, or choose a new place for encrypted backups."
            }
            Refusal::NoKey | Refusal::OtherKey => "Give the key of these backups with --key-file or DISTDB_BACKUP_KEY.",
        };
        let message = format!("cannot use {}: {}", self.root.display(), why.text());
        Error::new(SqlState::INVALID_PASSWORD, message).with_hint(hint)
    }

    fn decrypt(&self, name: &str, bytes_max: u64) -> Result<Option<Result<Vec<u8>, Refusal>>> {
        let stored = self.objects.get(name, bytes_max.saturating_add(key::OVERHEAD_BYTES as u64))?;
        Ok(stored.map(|stored| key::decrypt(self.key.as_deref(), name, stored)))
    }

    /// An object; `None` if it does not exist. One that is much longer than `bytes_max` is cut off.
    pub fn get(&self, name: &str, bytes_max: u64) -> Result<Option<Vec<u8>>> {
        self.decrypt(name, bytes_max)?.transpose().map_err(|why| damaged(&self.path(name), why.text()))
    }

    /// Creates or replaces an object, and reads it back.
    pub fn put(&self, name: &str, bytes: &[u8]) -> Result<()> {
        if bytes.len() as u64 > OBJECT_BYTES_MAX {
            let message = format!("{} would be larger than 1 GiB", self.path(name).display());
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                .with_hint("A logical backup has room for several terabytes of rows. Use `distdb dump` beyond that."));
        }
        let encrypted = self.key.as_ref().map(|key| key.encrypt(name, bytes)).transpose()?;
        for _ in 0..WRITES_MAX {
            self.objects.put(name, encrypted.as_deref().unwrap_or(bytes))?;
            if matches!(self.decrypt(name, bytes.len() as u64 + 1)?, Some(Ok(read)) if read == bytes) {
                return Ok(());
            }
        }
        let message = format!("{} does not read back as it was written", self.path(name).display());
        Err(Error::new(SqlState::IO_ERROR, message).with_hint("Check the storage, and any cache in front of it."))
    }

    /// See [`Objects::list`].
    pub fn list(&self, folder: &str) -> Result<Vec<String>> {
        self.objects.list(folder)
    }

    /// See [`Objects::delete`].
    pub fn delete(&self, name: &str) -> Result<()> {
        self.objects.delete(name)
    }

    /// See [`Objects::locked_until`].
    pub fn locked_until(&self, name: &str) -> Result<Option<u64>> {
        self.objects.locked_until(name)
    }

    /// Deletes many objects, several at once. Fails with 57014 if the command is asked to stop meanwhile.
    pub fn delete_all(&self, names: &[String]) -> Result<()> {
        for batch in names.chunks(IN_FLIGHT) {
            check_not_stopping()?;
            in_parallel(batch.to_vec(), |name| self.delete(&name)).into_iter().collect::<Result<()>>()?;
        }
        Ok(())
    }

    /// The path or URL of an object, or with `""` of the store.
    pub fn path(&self, name: &str) -> PathBuf {
        if name.is_empty() { self.root.clone() } else { self.root.join(name) }
    }

    /// What stands for a hash in the name of an object. With a key, it does not confirm a guess of the content.
    pub fn name_of_hash(&self, sha256: &str) -> String {
        self.key.as_ref().map_or_else(|| sha256.to_owned(), |key| key.keyed_hash(sha256))
    }
}

/// Fails with 57014 if the command was asked to stop.
pub fn check_not_stopping() -> Result<()> {
    if shutdown::is_requested() {
        return Err(Error::new(SqlState::QUERY_CANCELED, "the command is stopping"));
    }
    Ok(())
}

/// Whether a name is like `backup-20261218-045012-01-3f9a1c22d4e5b607`: a time, a number within that second, and a random id.
pub fn is_shared_backup(name: &str) -> bool {
    name.strip_prefix(PREFIX).is_some_and(|rest| has_shape(rest, &[8, 6, 2, 16]))
}

/// Whether a name is like `backup-20261218-045012`, perhaps with a number and `.partial`. Commands leave other names alone.
pub fn is_backup_folder(name: &str) -> bool {
    let rest = name.strip_suffix(PARTIAL).unwrap_or(name).strip_prefix(PREFIX);
    rest.is_some_and(|rest| has_shape(rest, &[8, 6]) || has_shape(rest, &[8, 6, 2]))
}

fn is_of_plain_backup(name: &str) -> bool {
    super::make::time_in(name).is_some() || [super::FILE_NAME, super::logical::MANIFEST].contains(&name)
}

/// Whether a name consists of so many hexadecimal digits, with `-` between the groups.
pub fn has_shape(name: &str, digits: &[usize]) -> bool {
    name.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit())
        && name.split('-').map(str::len).eq(digits.iter().copied())
}

fn hexadecimal(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

/// In hexadecimal.
pub fn sha256(bytes: &[u8]) -> String {
    hexadecimal(ring::digest::digest(&ring::digest::SHA256, bytes).as_ref())
}

/// From the operating system, since commands run outside the simulator.
pub fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map(|()| bytes).map_err(|_| Error::internal("the system has no randomness"))
}

/// 16 hexadecimal digits.
pub fn random_id() -> Result<String> {
    random::<8>().map(|bytes| hexadecimal(&bytes))
}

/// The error for an object that is not what was written.
pub fn damaged(path: &Path, why: &str) -> Error {
    Error::corrupt(format!("{} is damaged: {why}", path.display()))
        .with_hint("Use another backup, or another copy of this file. `distdb scrub` shows all damage.")
}

/// Separates damage from a store that does not answer.
pub fn unless_damaged<T>(read: Result<T>, damage: &mut Vec<Error>) -> Result<Option<T>> {
    match read {
        Err(error) if error.state() == SqlState::DATA_CORRUPTED => {
            damage.push(error);
            Ok(None)
        }
        read => read.map(Some),
    }
}

/// The error for an object that a backup needs and lacks.
pub fn missing(path: &Path) -> Error {
    Error::corrupt(format!("the file {} is missing", path.display()))
        .with_hint("Use another backup, or another copy of this one.")
}
