//! `distdb backup`: asks a running node for its files and copies what is not there yet.

use super::{
    Description, LOGS, PARTIAL, PREFIX, backups,
    files::{Copier, Segment, Tree},
    hold::{Core, Moment},
    logical,
    origin::{Expired, Origin, Owner, Rules, admit},
    store::{CHANGES, Store, is_backup_folder},
};
use crate::{
    base::{ids::ShardId, sqlstate::SqlState},
    env::{self, Env, lock, private},
    error::{Error, Result},
    node::{
        Progress, Watch,
        folder::{FORMAT, of_shard},
    },
    storage::lsm::Stored,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use jiff::{Timestamp, civil::DateTime, tz::Offset};
use serde_json::Value;
use std::{
    cell::RefCell,
    path::{Path, PathBuf},
    rc::Rc,
    time::Duration,
};

/// Has the node carry out the command behind a path.
pub type Ask = Box<dyn FnMut(&str) -> Result<Value> + Send>;

/// How often the node hears that its files are still needed.
const KEEP_EVERY: Duration = Duration::from_secs(5);
/// How a backup's name says when it was made, and how long that is.
const TIME: &str = "%Y%m%d-%H%M%S";
const TIME_BYTES: usize = 15;

/// What came of it.
#[derive(Clone, Debug, Default)]
pub struct Made {
    /// Where it is.
    pub folder: PathBuf,
    pub node_id: String,
    /// Tables that were copied, and those that an earlier backup had.
    pub tables_copied: usize,
    pub tables_linked: usize,
    /// Of tables and logs.
    pub copied_bytes: u64,
    /// Older ones that were removed.
    pub removed: Vec<PathBuf>,
    /// Those that `keep` has left, because they are not known to be of this node. Newest first.
    pub foreign: Vec<PathBuf>,
    /// Tables of earlier backups that are not what they were. They were copied from the node.
    pub damage: Vec<Error>,
}

/// Makes a backup of a running node in `place`, next to those that are there. With `keep`, only so many of the node's own stay.
/// Fails with 42704 if the newest one there is of another node or cluster.
pub fn make(place: &Path, keep: Option<usize>, ask: Ask, watch: Watch) -> Result<Made> {
    make_with(place, Rules { keep, starts_over: false }, ask, watch)
}

/// The same with other rules.
pub fn make_with(place: &Path, rules: Rules, mut ask: Ask, watch: Watch) -> Result<Made> {
    let place = place.to_path_buf();
    check_place(&place)?;
    env::glommio::block_on(move |env| async move {
        // Before anything is made: it may refuse.
        let answer = ask("/files/hold")?;
        let moment: Moment = serde_json::from_value(answer)
            .map_err(|cause| Error::internal(format!("invalid response from the node: {cause}")))?;
        let (hold, ask) = (moment.hold.clone(), Rc::new(RefCell::new(ask)));
        let watch = keeping(&env, &hold, ask.clone(), watch);
        let post = |path: &str, _: &[u8]| ask.borrow_mut()(path);
        let made = match admit(&Store::directory(&place), moment.source.clone(), Vec::new(), rules.starts_over, &post) {
            Ok(owner) => make_in(&env, &place, &owner, rules.keep, moment, watch).await,
            Err(refusal) => Err(refusal),
        };
        // Should it be forgotten already, nothing is lost: all that was copied was checked.
        let _ = ask.borrow_mut()(&format!("/files/release?hold={hold}"));
        made
    })
}

async fn make_in(
    env: &Env,
    place: &Path,
    owner: &Owner,
    keep: Option<usize>,
    moment: Moment,
    watch: Box<dyn FnMut(Progress) -> Result<()>>,
) -> Result<Made> {
    if moment.format > FORMAT {
        let message = format!("the node's data has format {}; this distdb reads up to {FORMAT}", moment.format);
        return Err(
            Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint("Use the distdb that the node runs.")
        );
    }
    let doing = |error| Error::io(format!("cannot create the directory {}", place.display()), error);
    env.create_dir_all(place).await.map_err(doing)?;
    let _lock = lock_place(place)?;
    let made = copy(env, place, moment, owner.origin.clone(), watch).await?;
    let Expired { own, foreign } = owner.expired(&Store::directory(place), keep)?;
    Ok(Made { removed: remove_old(place, &own)?, foreign, ..made })
}

/// Keeps other backups out of a place.
pub(super) fn lock_place(place: &Path) -> Result<lock::FolderLock> {
    lock::acquire(place).map_err(|error| match error.state() {
        SqlState::LOCK_FILE_EXISTS => {
            let message = format!("another backup is running in {}", place.display());
            Error::new(SqlState::LOCK_FILE_EXISTS, message).with_hint("Wait for it, or choose another directory.")
        }
        _ => error,
    })
}

/// Has the node keep its files for as long as there is progress.
fn keeping(env: &Env, hold: &str, ask: Rc<RefCell<Ask>>, mut watch: Watch) -> Box<dyn FnMut(Progress) -> Result<()>> {
    let (env, path) = (env.clone(), format!("/files/keep?hold={hold}"));
    let mut asked = env.now();
    Box::new(move |progress| {
        if env.now() - asked > KEEP_EVERY {
            ask.borrow_mut()(&path)?;
            asked = env.now();
        }
        watch(progress)
    })
}

/// Nothing but backups may be there.
pub(super) fn check_place(place: &Path) -> Result<()> {
    let names = env::folder::names(place);
    let names = names.map_err(|error| Error::io(format!("cannot read the directory {}", place.display()), error))?;
    let ours =
        |name: &String| name.starts_with(PREFIX) || [lock::FILE_NAME, CHANGES, "lost+found"].contains(&name.as_str());
    match names.unwrap_or_default().into_iter().find(|name| !ours(name)) {
        None => Ok(()),
        Some(strange) => {
            let message = format!("the directory {} contains files other than backups", place.display());
            let error = Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
            Err(error
                .with_detail(format!("It contains \"{strange}\"."))
                .with_hint("Choose a directory that is empty or does not exist, or one that backups were made in."))
        }
    }
}

async fn copy(
    env: &Env,
    place: &Path,
    moment: Moment,
    source: Option<Origin>,
    watch: Box<dyn FnMut(Progress) -> Result<()>>,
) -> Result<Made> {
    let name = name_of(moment.taken_at, place)?;
    let (folder, partial) = (place.join(&name), place.join(format!("{name}{PARTIAL}")));
    let earlier = backups(place, false)?;
    let mut copier = Copier { env: env.clone(), watch, progress: Progress::default() };
    let mut manifests = Vec::new();
    for core in &moment.cores {
        let manifest = STANDARD.decode(&core.manifest);
        let manifest = manifest.map_err(|_| Error::internal("the node sent an invalid manifest"))?;
        let tree = Stored::described(env, &core.tree, &manifest)?;
        // Every table is read once, here or there.
        copier.progress.all_bytes += tree.tables().map(|(_, table)| table.file_bytes).sum::<u64>() + log_bytes(core);
        manifests.push(manifest);
    }
    let mut made = Made { folder, node_id: moment.node_id, ..Made::default() };
    for ((shard, core), manifest) in (0..).map(ShardId).zip(&moment.cores).zip(&manifests) {
        // First what the node would like to use again.
        let segments: Vec<Segment> = core.pieces.iter().map(Segment::from).collect();
        copier.log(&segments, &partial.join(LOGS).join(of_shard(shard)), core.log, false).await?;
        let to = partial.join(of_shard(shard));
        let doing = |error| Error::io(format!("cannot write to {}", to.display()), error);
        env.create_dir_all(&to).await.map_err(doing)?;
        for other in &earlier {
            made.damage.extend(copier.link(manifest, &other.join(of_shard(shard)), &to).await?);
        }
        let tree = Tree::begin(env, manifest, &core.tree, &to).await?;
        made.tables_copied += tree.missing_files();
        made.tables_linked += tree.present_files();
        made.copied_bytes += tree.missing_bytes() + log_bytes(core);
        copier.tree(tree).await?;
    }
    let logs = moment.cores.iter().map(|core| core.log).collect();
    let description =
        Description { format: moment.format, node_id: made.node_id.clone(), taken_at: moment.taken_at, logs, source };
    description.write(env, &partial).await?;
    let doing = |error| Error::io(format!("cannot write to {}", place.display()), error);
    env.rename(&partial, &made.folder).await.map_err(doing)?;
    env.sync_dir(place).await.map_err(doing)?;
    Ok(made)
}

fn log_bytes(core: &Core) -> u64 {
    core.pieces.iter().map(|piece| piece.used_bytes).sum()
}

/// The time, and a number where two are of the same second. Names are in the order in which backups were made, also where the
/// clock was set back meanwhile.
pub(super) fn name_of(taken_at: u64, place: &Path) -> Result<String> {
    let names = env::folder::names(place).ok().flatten().unwrap_or_default();
    let name = timed_name(taken_at, &names)?;
    // Not a name that `--keep` has freed, or the new backup would count as the oldest of its second.
    let taken = names.iter().filter(|other| other.starts_with(&name) && is_backup_folder(other));
    let last = taken.map(|other| other.trim_end_matches(PARTIAL)).max();
    let is_free = |name: &String| Some(name.as_str()) > last;
    let numbered = (2..100).map(|number| format!("{name}-{number:02}"));
    let free = std::iter::once(name.clone()).chain(numbered).find(is_free);
    free.ok_or_else(|| Error::internal("too many backups within a second"))
}

/// The beginning of a name, with a time that is not before that of any other name.
pub(super) fn timed_name(taken_at: u64, names: &[String]) -> Result<String> {
    let time = i64::try_from(taken_at).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    let time = Offset::UTC.to_datetime(time.ok_or_else(|| Error::internal("the node's clock is out of range"))?);
    let last = names.iter().filter_map(|name| time_in(name)).max();
    let time =
        last.filter(|last| *last > time).and_then(|last| last.checked_add(Duration::from_secs(1)).ok()).unwrap_or(time);
    Ok(format!("{PREFIX}{}", time.strftime(TIME)))
}

/// Fails if a backup of a past time would become the last one in place of a backup with later data.
pub(super) fn check_none_later(store: &Store, taken_at: u64) -> Result<()> {
    let seconds = |name: &str| u64::try_from(Offset::UTC.to_timestamp(time_in(name)?).ok()?.as_second()).ok();
    let Some(later) =
        store.list("")?.into_iter().rfind(|name| !name.ends_with(PARTIAL) && seconds(name) > Some(taken_at))
    else {
        return Ok(());
    };
    let message = format!("{} is a backup of a later time", store.path(&later).display());
    Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail("A restore takes the backup that was made last, and would miss the later data.")
        .with_hint("Give the backup of a past time a directory of its own."))
}

/// The time in a backup's name.
pub(super) fn time_in(name: &str) -> Option<DateTime> {
    let time = name.strip_prefix(PREFIX)?.get(..TIME_BYTES)?;
    DateTime::strptime(TIME, time).ok()
}

/// Removes what was cut off, and the complete backups of these names.
pub(super) fn remove_old(place: &Path, old: &[String]) -> Result<Vec<PathBuf>> {
    let failed = |folder: &Path, error| Error::io(format!("cannot remove {}", folder.display()), error);
    let remove = |folder: &Path| {
        let label = if logical::is_logical(folder) { logical::MANIFEST } else { super::FILE_NAME };
        env::folder::remove_all(folder, label).map_err(|error| failed(folder, error))
    };
    let whole = backups(place, true)?;
    backups(place, false)?.iter().filter(|folder| !whole.contains(folder)).try_for_each(|folder| remove(folder))?;
    for name in old {
        // What a kill leaves of it has no label, so under its own name no later backup could tell whose it is.
        let partial = format!("{name}{PARTIAL}");
        private::rename_in(place, name, &partial).map_err(|error| failed(&place.join(name), error))?;
        remove(&place.join(partial))?;
    }
    Ok(old.iter().map(|name| place.join(name)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_in_the_order_of_the_backups_whatever_the_clock_does() {
        let place = tempfile::tempdir().unwrap();
        let mut names = Vec::new();
        for taken_at in [1_700_000_000, 1_700_000_000, 1_700_000_100, 1_600_000_000, 1_600_000_000, 1_700_000_200] {
            let name = name_of(taken_at, place.path()).unwrap();
            std::fs::create_dir(place.path().join(&name)).unwrap();
            names.push(name);
        }
        assert!(names.is_sorted(), "{names:?}");
        names.dedup();
        assert_eq!(names.len(), 6);
        assert_eq!(names[5], format!("{PREFIX}20231114-221640"));
        std::fs::rename(place.path().join(&names[5]), place.path().join(format!("{}-02", names[5]))).unwrap();
        assert_eq!(name_of(1_700_000_200, place.path()).unwrap(), format!("{}-03", names[5]));
    }
}
