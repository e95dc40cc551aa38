//! Folders that a node is to use, looked at before it changes anything.

use super::{
    Buffer, private,
    probe::{Problem, problem},
};
use std::{
    fs,
    io::{self, Write},
    os::unix::{
        ffi::OsStrExt,
        fs::{FileExt, OpenOptionsExt},
    },
    path::{Component, Path, PathBuf},
};

/// File systems that show the kernel and keep nothing.
const KERNEL_FILE_SYSTEMS: [(u64, &str); 4] =
    [(0x9FA0, "proc"), (0x6265_6572, "sysfs"), (0x0027_E0EB, "cgroup"), (0x6367_7270, "cgroup2")];

/// How the file begins that tests whether a folder can be written. A process that is killed leaves it behind.
const PROBE_PREFIX: &str = ".probe-";

/// A path that means the same to programs that were started elsewhere.
pub fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf())
}

/// Names in a folder, sorted; `None` if it does not exist.
pub fn names(folder: &Path) -> io::Result<Option<Vec<String>>> {
    let entries = match fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut names = Vec::new();
    for entry in entries {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.retain(|name| !name.starts_with(PROBE_PREFIX));
    names.sort_unstable();
    Ok(Some(names))
}

/// The first MiB of a text file; `None` if it does not exist.
pub fn read_text(file: &Path) -> io::Result<Option<String>> {
    match fs::File::open(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => io::read_to_string(io::Read::take(opened?, 1 << 20)).map(Some),
    }
}

/// Gives a small file other content, durably: after a crash the old one is there, or the new one.
pub fn replace_text(folder: &Path, name: &str, text: &str) -> io::Result<()> {
    let new = folder.join(format!("{name}.new"));
    let mut file = private::options().write(true).create(true).truncate(true).open(&new)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&new, folder.join(name))?;
    fs::File::open(folder)?.sync_all()
}

/// Gives a file a second name. `false` if there is no such file, if the name is taken, or if the file system has no such links.
pub fn link(file: &Path, name: &Path) -> io::Result<bool> {
    match fs::hard_link(file, name) {
        Ok(()) => Ok(true),
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::AlreadyExists) => Ok(false),
        Err(error) if matches!(error.raw_os_error(), Some(libc::EPERM | libc::EOPNOTSUPP | libc::EMLINK)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Removes a folder and all that is in it, the file `first` before anything else.
pub fn remove_all(folder: &Path, first: &str) -> io::Result<()> {
    match fs::remove_file(folder.join(first)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => fs::File::open(folder)?.sync_all()?,
    }
    fs::remove_dir_all(folder)
}

/// Removes all that is in a folder, but for what file systems put there. The folder may be missing.
pub fn clear(folder: &Path) -> io::Result<()> {
    for name in names(folder)?.unwrap_or_default().iter().filter(|name| *name != "lost+found") {
        let path = folder.join(name);
        match fs::symlink_metadata(&path)?.is_dir() {
            true => fs::remove_dir_all(path)?,
            false => fs::remove_file(path)?,
        }
    }
    Ok(())
}

/// The place that a path means, whether or not it exists, so that two of them can be compared.
pub fn resolved(path: &Path) -> io::Result<PathBuf> {
    let absolute = std::path::absolute(path)?;
    let existing = absolute.ancestors().find_map(|part| Some((part, fs::canonicalize(part).ok()?)));
    let Some((part, mut place)) = existing else { return Ok(absolute) };
    // What does not exist has no links in it.
    for step in absolute.strip_prefix(part).unwrap_or(Path::new("")).components() {
        match step {
            Component::ParentDir => drop(place.pop()),
            Component::Normal(name) => place.push(name),
            Component::CurDir | Component::RootDir | Component::Prefix(_) => {}
        }
    }
    Ok(place)
}

/// Why these folders cannot be used. They are made where they are missing; if one cannot be used, or they are not `wanted`,
/// what was made is gone again. A full disk is no problem unless they need room.
pub(super) fn problems(folders: &[&Path], wanted: bool, need_room: bool) -> Vec<Problem> {
    let mut made = Vec::new();
    let found = folders.iter().filter_map(|folder| usable(folder, &mut made, need_room));
    let problems: Vec<Problem> = found.collect();
    if !problems.is_empty() || !wanted {
        // They are empty, unless somebody else has put something there.
        made.iter().rev().for_each(|folder| drop(fs::remove_dir(folder)));
    }
    problems
}

fn usable(folder: &Path, made: &mut Vec<PathBuf>, needs_room: bool) -> Option<Problem> {
    if let Err(error) = make(folder, made) {
        return not_made(folder, &error);
    }
    let probe = folder.join(format!("{PROBE_PREFIX}{}", std::process::id()));
    let result = write_directly(&probe);
    // Nothing depends on its removal; the listing of a folder leaves it out.
    let _ = fs::remove_file(&probe);
    let error = result.err()?;
    let shown = folder.display();
    match error.raw_os_error() {
        Some(libc::EINVAL | libc::EOPNOTSUPP) => problem(
            format!("the file system of {shown} has no direct I/O: {error}"),
            "the log and the tables are written past the page cache (O_DIRECT)",
            format!("df -T {shown}   # then choose a directory on ext4, xfs or btrfs: --data-dir /path/to/directory"),
        ),
        Some(libc::ENOSPC | libc::EDQUOT) if !needs_room => None,
        Some(libc::ENOSPC | libc::EDQUOT) => problem(
            format!("no space is left in {shown}: {error}"),
            "the node cannot write its log",
            format!("df -h {shown}   # then free some space, or choose another --data-dir"),
        ),
        _ => refused(format!("cannot write to {shown}: {error}"), folder, &error, "sudo chown -R $USER"),
    }
}

/// Makes a folder from the top down, and notes what was made.
fn make(folder: &Path, made: &mut Vec<PathBuf>) -> io::Result<()> {
    let folder = std::path::absolute(folder)?;
    let missing: Vec<&Path> = folder.ancestors().take_while(|part| !part.is_dir()).collect();
    for part in missing.into_iter().rev() {
        match private::create_dir(part) {
            Ok(()) => made.push(part.to_path_buf()),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && part.is_dir() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn not_made(folder: &Path, error: &io::Error) -> Option<Problem> {
    let what = format!("cannot create the directory {}: {error}", folder.display());
    let file = folder.ancestors().find(|part| part.exists() && !part.is_dir());
    match file {
        Some(file) => problem(
            what,
            format!("{} is a file", file.display()),
            "choose another directory: --data-dir /path/to/directory",
        ),
        None => refused(what, folder, error, "sudo install -d -o $USER"),
    }
}

/// The kernel does not let us; `command` gives the folder to the user where that is what is missing.
fn refused(what: String, folder: &Path, error: &io::Error, command: &str) -> Option<Problem> {
    let choose = "choose a directory on a disk: --data-dir /path/to/directory";
    if let Some(kernel) = kernel_file_system(folder) {
        return problem(
            what,
            format!("it lies in {kernel}, where the kernel shows itself and nothing is kept"),
            choose,
        );
    }
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            problem(what, "the node keeps its data there", format!("{command} {}", folder.display()))
        }
        io::ErrorKind::ReadOnlyFilesystem => problem(what, "the file system is mounted read-only", choose),
        _ => problem(what, "the node keeps its data there", choose),
    }
}

/// The name of the kernel's file system that a folder lies in, or would.
fn kernel_file_system(folder: &Path) -> Option<&'static str> {
    let existing = folder.ancestors().find(|part| part.exists())?;
    let path = std::ffi::CString::new(existing.as_os_str().as_bytes()).ok()?;
    // SAFETY: an all-zero statfs is a valid one, which the call fills; the path ends with a zero byte.
    let magic = unsafe {
        let mut found: libc::statfs = std::mem::zeroed();
        if libc::statfs(path.as_ptr(), &raw mut found) != 0 {
            return None;
        }
        found.f_type as u64
    };
    KERNEL_FILE_SYSTEMS.iter().find(|(number, _)| *number == magic).map(|(_, name)| *name)
}

fn write_directly(path: &Path) -> io::Result<()> {
    let mut options = private::options();
    options.read(true).write(true).create(true).truncate(true).custom_flags(libc::O_DIRECT);
    let file = options.open(path)?;
    let mut block = Buffer::padded(&[1]);
    file.write_all_at(&block, 0)?;
    file.sync_data()?;
    file.read_exact_at(&mut block, 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_that_cannot_be_used_is_told_with_a_way_out_and_nothing_is_left() {
        let scratch = super::super::tests::scratch();
        let file = scratch.path().join("file");
        fs::write(&file, "").unwrap();
        let new = scratch.path().join("a/b/c");
        for (folder, why) in [
            (Path::new("/proc/nothing/here"), "in proc, where the kernel shows itself"),
            (Path::new("/sys/nothing"), "in sysfs, where"),
            (&file.join("below"), "file is a file"),
            (&file, "file is a file"),
        ] {
            let found = problems(&[&new, folder], true, true);
            assert_eq!(found.len(), 1, "{found:?}");
            assert!(found[0].why.contains(why) && found[0].fix.contains("--data-dir"), "{found:?}");
            assert_eq!(names(scratch.path()).unwrap().unwrap(), ["file"]);
        }
        assert_eq!(problems(&[&new], false, true), []);
        assert_eq!(names(scratch.path()).unwrap().unwrap(), ["file"]);
        assert_eq!(problems(&[&new], true, true), []);
        assert_eq!(names(&new).unwrap().unwrap(), [""; 0]);
        assert_eq!(names(&new.join("d")).unwrap(), None);
    }

    #[test]
    fn two_ways_to_the_same_place_are_one() {
        let scratch = super::super::tests::scratch();
        let real = scratch.path().join("real");
        fs::create_dir(&real).unwrap();
        std::os::unix::fs::symlink(&real, scratch.path().join("link")).unwrap();
        let (one, other) = (real.join("new/x"), scratch.path().join("link/new/./x"));
        assert_eq!(resolved(&one).unwrap(), resolved(&other).unwrap());
        assert_ne!(resolved(&one).unwrap(), resolved(&real).unwrap());
        assert_eq!(resolved(&real.join("no/../no")).unwrap(), resolved(&real.join("no/x/..")).unwrap());
    }
}
