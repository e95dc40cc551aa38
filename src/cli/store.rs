//! The place that `backup`, `restore` and `scrub` are given: a directory or an `s3://` URL, and its key.

use super::{
    login::read_secret,
    s3::{Client, Settings},
};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    config,
    node::backup::{
        logical,
        store::{Key, Store, is_shared_backup},
    },
};
use clap::Args;
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

const KEY_VARIABLE: &str = "DISTDB_BACKUP_KEY";

/// The flags that say how to read and write a place.
#[derive(Args, Clone)]
pub struct StoreFlags {
    /// File with the key of encrypted backups, from `openssl rand -hex 32` [default: DISTDB_BACKUP_KEY, else no encryption]
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// How long object storage may be silent before a request is repeated
    #[arg(long, value_name = "SECONDS", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
    s3_timeout: u16,
}

/// A store, or one backup in it.
pub struct Location {
    pub store: Store,
    pub backup: Option<String>,
}

impl Location {
    /// As the user has named it.
    pub fn path(&self) -> PathBuf {
        self.store.path(self.backup.as_deref().unwrap_or_default())
    }
}

/// The scheme of a URL, and the rest.
fn as_url(place: &Path) -> Option<(&str, &str)> {
    place.to_str()?.split_once("://").filter(|(scheme, _)| !scheme.contains('/'))
}

/// The store and the name of a path that names one logical backup.
fn split_backup(place: &Path) -> Option<(&Path, &str)> {
    let name = place.file_name()?.to_str()?;
    place.parent().zip(Some(name)).filter(|_| is_shared_backup(name) || logical::is_logical(place))
}

impl StoreFlags {
    /// Whether a place is meant to have the shared layout, and so is no data directory.
    pub fn is_shared(&self, place: &Path) -> bool {
        let is_backup = split_backup(place).is_some_and(|(_, name)| is_shared_backup(name));
        self.key_file.is_some() || as_url(place).is_some() || is_backup || Store::is_labelled(place)
    }

    /// Checks the credentials and the key. It writes nothing.
    pub fn open(&self, place: impl AsRef<Path>) -> Result<Location> {
        let (place, key) = (config::expand_home(place.as_ref().to_path_buf())?, self.key()?);
        let split = split_backup(&place).filter(|(_, name)| key.is_none() || is_shared_backup(name));
        let (root, backup) = split.map_or((place.as_path(), None), |(root, name)| (root, Some(name.to_owned())));
        let store = match as_url(root) {
            None => Store::open_directory(root, key)?,
            Some(("s3", rest)) => {
                let variables = std::env::vars_os();
                let variables =
                    variables.filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
                let settings = Settings::read(rest, variables, std::env::home_dir())?;
                let (root, timeout) = (settings.url("").into(), Duration::from_secs(self.s3_timeout.into()));
                Store::open(root, Arc::new(Client::new(settings, timeout)?), key)?
            }
            Some((scheme, _)) => {
                let message = format!("backups cannot be kept at {}:// URLs", scheme.escape_default());
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                    .with_hint("Give a directory, or s3://BUCKET/PREFIX with the server in AWS_ENDPOINT_URL."));
            }
        };
        Ok(Location { store, backup })
    }

    /// An empty variable is refused: it is more likely a secret that failed to load than a wish for plain text.
    fn key(&self) -> Result<Option<Key>> {
        let hint = "Make a key with `openssl rand -hex 32`, and keep a copy apart from the backups.";
        let (text, origin) = match (&self.key_file, std::env::var_os(KEY_VARIABLE)) {
            (Some(file), _) => (read_secret(file).map_err(|error| error.with_hint(hint))?, "--key-file"),
            (None, Some(text)) => (text.to_string_lossy().into_owned(), KEY_VARIABLE),
            (None, None) => return Ok(None),
        };
        let message = format!("the key in {origin} is not 64 hexadecimal digits");
        Key::parse(&text)
            .map(Some)
            .ok_or_else(|| Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(hint))
    }
}
