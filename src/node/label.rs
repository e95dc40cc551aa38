//! Labels of folders: small TOML files that say what a folder is (`NODE`, `BACKUP`).
//!
//! Their first line is a comment with a checksum of all behind it. Labels of earlier versions have none.

use crate::{
    env::{Env, File, OpenOptions},
    error::{Error, Result},
};
use serde::{Serialize, de::DeserializeOwned};
use std::path::Path;
use xxhash_rust::xxh3::xxh3_64;

const CHECKSUM: &str = "# checksum ";
/// What fills the last block; zeros do when a device has lost it.
const PADDING: [char; 3] = ['\n', '\0', ' '];
/// A larger one is not read to its end.
pub const BYTES_MAX: usize = 1 << 20;

/// Reads the label of a folder; `None` if it has none.
pub async fn read<T: DeserializeOwned>(env: &Env, path: &Path) -> Result<Option<T>> {
    let doing = |error| Error::io(format!("cannot read {}", path.display()), error);
    if !env.exists(path).await.map_err(doing)? {
        return Ok(None);
    }
    let file = env.open(path, OpenOptions::reading()).await.map_err(doing)?;
    let bytes = file.read_at(0, BYTES_MAX).await.map_err(doing)?;
    file.close().await.map_err(doing)?;
    decode(path, &bytes).map(Some)
}

/// The label in the bytes of a file.
pub fn decode<T: DeserializeOwned>(path: &Path, bytes: &[u8]) -> Result<T> {
    parse(&String::from_utf8_lossy(bytes)).map_err(|what| {
        Error::corrupt(format!("{} is damaged: {what}", path.display()))
            .with_hint("Restore the file from a backup, or use another backup; do not start a new node over old data.")
    })
}

/// Gives a folder a label, durably, in the place of one that it has.
pub async fn write(env: &Env, folder: &Path, name: &str, content: &impl Serialize) -> Result<()> {
    let doing = |error| Error::io(format!("cannot write {}", folder.join(name).display()), error);
    let text = render(content).map_err(|error| doing(std::io::Error::other(error)))?;
    env.replace_file(folder, name, text.as_bytes()).await.map_err(doing)
}

/// Whole blocks of text, for people may look at it.
fn render(content: &impl Serialize) -> Result<String, toml::ser::Error> {
    let content = toml::to_string(content)?;
    let content = content.trim_end_matches(PADDING);
    let text = format!("{CHECKSUM}{}\n{content}\n", checksum(content));
    let length = text.len().next_multiple_of(File::ALIGNMENT);
    Ok(format!("{text:\n<length$}"))
}

fn parse<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    let text = text.trim_end_matches(PADDING);
    if let Some(checked) = text.strip_prefix(CHECKSUM) {
        let (stored, content) = checked.split_once('\n').unwrap_or((checked, ""));
        if stored != checksum(content) {
            return Err("its checksum does not match".into());
        }
    }
    toml::from_str(text).map_err(|cause| cause.message().to_owned())
}

fn checksum(content: &str) -> String {
    format!("{:016x}", xxh3_64(content.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    type Content = BTreeMap<String, u64>;

    #[test]
    fn a_label_is_read_as_it_was_written_or_not_at_all() {
        let content: Content = [("format".to_owned(), 1), ("shards".to_owned(), 12)].into();
        let text = render(&content).unwrap();
        assert_eq!((text.len(), parse::<Content>(&text)), (File::ALIGNMENT, Ok(content.clone())));
        // Without its first line it is one of an earlier version.
        let (first, rest) = text.split_once('\n').unwrap();
        assert_eq!(parse::<Content>(rest), Ok(content.clone()));
        let used = text.trim_end().len();
        for end in first.len() + 1..used {
            assert!(parse::<Content>(&text[..end]).is_err(), "cut off after {end} bytes");
        }
        for place in 0..used {
            for bit in 0..7 {
                let mut bytes = text.clone().into_bytes();
                bytes[place] ^= 1 << bit;
                let found = parse::<Content>(&String::from_utf8_lossy(&bytes));
                assert!(found.as_ref().is_ok_and(|found| *found == content) || found.is_err(), "bit {bit} of {place}");
            }
        }
    }
}
