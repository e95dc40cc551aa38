//! Copies of trees and logs, checked as they arrive, and tables that an earlier backup has.

use super::{LogRange, hold::PieceOfLog};
use crate::{
    base::sqlstate::SqlState,
    env::{self, Buffer, Env, File, OpenOptions},
    error::{Error, Result},
    node::Progress,
    storage::{
        log::{self, LogPosition},
        lsm::{self, Arriving, Stored, manifest::edit::TableMeta, open_table},
    },
};
use std::path::{Path, PathBuf};

/// What is read and written at once.
const STEP_BYTES: u64 = 1 << 20;

/// A tree that is to be copied.
pub struct Tree {
    from: PathBuf,
    to: PathBuf,
    arriving: Arriving,
    /// Number, name and length.
    missing: Vec<(u64, String, u64)>,
}

/// A segment of a log that is to be copied.
pub struct Segment {
    pub path: PathBuf,
    pub file_bytes: u64,
    /// What is behind is zeros in the copy.
    pub used_bytes: u64,
}

/// Copies, and says how far it is.
pub struct Copier {
    pub env: Env,
    pub watch: Box<dyn FnMut(Progress) -> Result<()>>,
    pub progress: Progress,
}

impl From<&PieceOfLog> for Segment {
    fn from(piece: &PieceOfLog) -> Segment {
        let PieceOfLog { path, file_bytes, used_bytes } = piece;
        Segment { path: path.clone(), file_bytes: *file_bytes, used_bytes: *used_bytes }
    }
}

impl Tree {
    /// Makes a folder ready for a copy. Tables that are in it already and belong there stay.
    pub async fn begin(env: &Env, manifest: &[u8], from: &Path, to: &Path) -> Result<Tree> {
        let arriving = Arriving::begin(env, &lsm::Options::new(to, 0), manifest).await?;
        let missing = arriving.missing_files();
        Ok(Tree { from: from.to_path_buf(), to: to.to_path_buf(), arriving, missing })
    }

    /// Bytes that must be copied.
    pub fn missing_bytes(&self) -> u64 {
        self.missing.iter().map(|(.., bytes)| bytes).sum()
    }

    /// Tables that must be copied.
    pub fn missing_files(&self) -> usize {
        self.missing.len()
    }

    /// Tables that are there.
    pub fn present_files(&self) -> usize {
        self.arriving.tables() - self.missing.len()
    }
}

impl Copier {
    fn advance(&mut self, bytes: u64) -> Result<()> {
        self.progress.done_bytes += bytes;
        (self.watch)(self.progress)
    }

    /// Gives tables of an earlier backup a second name in a new one, if they are wanted there. Each is read in full: what the
    /// disk has lost of one since must not spread. Gives what is wrong with those that are damaged, which stay away.
    pub async fn link(&mut self, manifest: &[u8], from: &Path, to: &Path) -> Result<Vec<Error>> {
        let (tree, mut damage) = (Stored::described(&self.env, from, manifest)?, Vec::new());
        for (_, table) in tree.tables() {
            let path = tree.path(table);
            let name = to.join(path.file_name().unwrap_or_default());
            let doing = |error| Error::io(format!("cannot write {}", name.display()), error);
            if !env::folder::link(&path, &name).map_err(doing)? {
                continue;
            }
            match is_whole(&self.env, &tree, table).await {
                Ok(true) => self.advance(table.file_bytes)?,
                other => {
                    damage.extend(other.err());
                    self.env.remove(&name).await.map_err(doing)?;
                }
            }
        }
        Ok(damage)
    }

    /// Copies the tables of a tree and makes it one.
    pub async fn tree(&mut self, mut tree: Tree) -> Result<()> {
        for (number, name, file_bytes) in std::mem::take(&mut tree.missing) {
            let path = tree.from.join(&name);
            let file = open(&self.env, &path).await?;
            let mut offset = 0;
            while offset < file_bytes {
                let piece = read(&file, &path, offset, file_bytes).await?;
                let put = tree.arriving.put(number, offset, &piece).await;
                put.map_err(|error| name_source(error, &tree.to.join(&name), &path))?;
                offset += piece.len() as u64;
                self.advance(piece.len() as u64)?;
            }
            close(file, &path).await?;
        }
        tree.arriving.finish().await
    }

    /// Copies the segments of a log. Where nothing will be written to it, its file has holes.
    pub async fn log(&mut self, segments: &[Segment], to: &Path, range: LogRange, is_for_use: bool) -> Result<()> {
        let doing = |error| Error::io(format!("cannot write to {}", to.display()), error);
        self.env.create_dir_all(to).await.map_err(doing)?;
        for segment in segments {
            let name = segment.path.file_name().unwrap_or_default();
            self.segment(segment, &to.join(name), is_for_use).await?;
        }
        self.env.sync_dir(to).await.map_err(doing)?;
        check_log(&self.env, to, range).await.map(drop)
    }

    async fn segment(&mut self, segment: &Segment, to: &Path, is_for_use: bool) -> Result<()> {
        let doing = |error| Error::io(format!("cannot write {}", to.display()), error);
        let file = open(&self.env, &segment.path).await?;
        let copy = self.env.open(to, OpenOptions::replacing()).await.map_err(doing)?;
        match is_for_use {
            true => copy.zero_fill(segment.file_bytes).await.map_err(doing)?,
            false => {
                let last = Buffer::zeroed(File::ALIGNMENT);
                copy.write_at(segment.file_bytes - File::ALIGNMENT as u64, last).await.map_err(doing)?;
            }
        }
        let mut offset = 0;
        while offset < segment.used_bytes {
            let piece = read(&file, &segment.path, offset, segment.used_bytes).await?;
            let bytes = piece.len() as u64;
            copy.write_at(offset, piece).await.map_err(doing)?;
            offset += bytes;
            self.advance(bytes)?;
        }
        copy.sync().await.map_err(doing)?;
        copy.close().await.map_err(doing)?;
        close(file, &segment.path).await
    }
}

/// Whether a file is the table that is meant, and all of it can be read. It may be another one of the same number, from before
/// the node was restored; if it is none, the error says so.
async fn is_whole(env: &Env, tree: &Stored, table: &TableMeta) -> Result<bool> {
    match tree.open(table).await {
        Ok(opened) => opened.read_all(|_| Ok(())).await.map(|()| true),
        Err(error) => open_table(env, &tree.path(table)).await.map(|_| false).map_err(|_| error),
    }
}

/// Checks every record of a log that must end where it did.
pub async fn check_log(env: &Env, dir: &Path, range: LogRange) -> Result<log::Contents> {
    let found = log::read(env, dir, LogPosition(range.from), LogPosition(range.end), |_, _| Ok(())).await?;
    if found.end != LogPosition(range.end) {
        let what = format!("the log in {} ends at {} instead of {}", dir.display(), found.end.0, range.end);
        return Err(Error::corrupt(what).with_hint("Use another backup, or make it again."));
    }
    Ok(found)
}

/// Damage is found in a copy, which has been removed: it is the original's.
fn name_source(error: Error, copy: &Path, original: &Path) -> Error {
    if error.state() != SqlState::DATA_CORRUPTED {
        return error;
    }
    let message = error.message().replace(&copy.display().to_string(), &original.display().to_string());
    Error::corrupt(message)
        .with_hint("Use another backup, or another copy of this file. `distdb scrub` shows all damage.")
}

async fn open(env: &Env, path: &Path) -> Result<File> {
    let opened = env.open(path, OpenOptions::reading()).await;
    opened.map_err(|error| {
        let error = Error::io(format!("cannot open {}", path.display()), error);
        error.with_hint("Run the command on the node's machine, as a user that can read its files.")
    })
}

async fn close(file: File, path: &Path) -> Result<()> {
    file.close().await.map_err(|error| Error::io(format!("cannot close {}", path.display()), error))
}

async fn read(file: &File, path: &Path, offset: u64, end: u64) -> Result<Buffer> {
    let wanted = STEP_BYTES.min(end - offset) as usize;
    let doing = |error| Error::io(format!("cannot read {} at {offset}", path.display()), error);
    let piece = file.read_at(offset, wanted).await.map_err(doing)?;
    match piece.len() == wanted {
        true => Ok(piece),
        false => Err(doing(std::io::ErrorKind::UnexpectedEof.into())),
    }
}
