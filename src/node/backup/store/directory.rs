//! Objects as files that only their owner can read.

use super::{Objects, random_id};
use crate::{
    env::{self, private},
    error::{Error, Result},
};
use std::{
    io,
    path::{Path, PathBuf},
};

/// How a file's name begins until it is whole.
const UNFINISHED: &str = ".new-";

pub(super) struct Directory(pub PathBuf);

impl Directory {
    /// An empty path is the working directory.
    fn folder(&self, name: &str) -> PathBuf {
        env::folder::absolute(&Path::new(".").join(&self.0).join(name))
    }
}

fn split(name: &str) -> (&str, &str) {
    name.rsplit_once('/').unwrap_or(("", name))
}

fn create_durably(folder: &Path) -> io::Result<()> {
    let missing = folder.ancestors().take_while(|folder| !private::exists(folder)).count();
    private::create_dir_all(folder)?;
    folder.ancestors().skip(1).take(missing).try_for_each(private::sync_dir)
}

impl Objects for Directory {
    fn get(&self, name: &str, bytes_max: u64) -> Result<Option<Vec<u8>>> {
        let path = self.0.join(name);
        private::read(&path, bytes_max).map_err(|error| Error::io(format!("cannot read {}", path.display()), error))
    }

    fn put(&self, name: &str, bytes: &[u8]) -> Result<()> {
        let (folder, file) = split(name);
        let (folder, unfinished) = (self.folder(folder), format!("{UNFINISHED}{}", random_id()?));
        let written = create_durably(&folder)
            .and_then(|()| private::create(&folder.join(&unfinished), bytes))
            .and_then(|()| private::rename_in(&folder, &unfinished, file));
        written.map_err(|error| {
            // It may never have been created.
            let _ = private::remove(&folder.join(&unfinished));
            Error::io(format!("cannot write {}", self.0.join(name).display()), error)
                .with_hint("Check the directory's disk, and run the backup again. It reuses what was copied.")
        })
    }

    fn list(&self, folder: &str) -> Result<Vec<String>> {
        let path = self.folder(folder);
        let doing = |error| Error::io(format!("cannot read the directory {}", path.display()), error);
        let names = env::folder::names(&path).map_err(doing)?.into_iter().flatten();
        Ok(names.filter(|name| !name.starts_with(UNFINISHED)).collect())
    }

    fn delete(&self, name: &str) -> Result<()> {
        let path = self.0.join(name);
        match private::remove(&path).and_then(|()| private::sync_dir(&self.folder(split(name).0))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(|error| Error::io(format!("cannot remove {}", path.display()), error)),
        }
    }
}
