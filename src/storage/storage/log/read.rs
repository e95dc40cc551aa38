//! Reading a log as it lies in its folder, without opening it: nothing is changed, so it may be another process's.
//!
//! If that process writes meanwhile, what is found may look damaged and not be: whoever reads beside another looks twice.

use super::{
    LogPosition,
    prepare::{check_order, missing},
    recovery::Recovery,
    segment::{self, Found},
};
use crate::{
    env::{Env, OpenOptions},
    error::{Error, Result},
};
use std::{
    collections::VecDeque,
    path::{Path, PathBuf},
};

/// What a folder holds of a log.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    /// The segments that were read, in order: path, and the position of the first byte.
    pub segments: Vec<(PathBuf, LogPosition)>,
    /// Behind the last record.
    pub end: LogPosition,
}

/// Hands every record that ends behind `from` to `visit`, in order, with the position behind it. Fails where opening the log
/// would, which is known to have been `reached` long.
pub async fn read(
    env: &Env,
    dir: &Path,
    from: LogPosition,
    reached: LogPosition,
    mut visit: impl FnMut(LogPosition, &[u8]) -> Result<()>,
) -> Result<Contents> {
    let doing = |error| Error::io(format!("cannot read the log in {}", dir.display()), error);
    let mut segments = Vec::new();
    for name in env.list(dir).await.map_err(doing)? {
        if segment::file_number(&name).is_none() {
            continue;
        }
        // Of files that were never used, the length does not matter here.
        if let Found::Segment(found) = segment::inspect(env, dir.join(&name), 0, OpenOptions::reading()).await?
            && found.end() >= from.0
        {
            segments.push(found);
        }
    }
    segments.sort_unstable_by_key(|segment| segment.number);
    let mut segments = VecDeque::from(segments);
    check_order(dir, &segments, from.0)?;
    if segments.is_empty() {
        return if reached == LogPosition(0) { Ok(Contents::default()) } else { Err(missing(dir, reached.0)) };
    }
    let segments = segments.make_contiguous();
    let places = segments.iter().map(|segment| (segment.path.clone(), LogPosition(segment.base))).collect();
    let visit = |end, record: &[u8]| visit(LogPosition(end), record);
    let tail = Recovery::new(env, segments, from.0, visit).read(reached.0).await?;
    Ok(Contents { segments: places, end: LogPosition(tail.end) })
}
