//! Only their owner can read new files, whatever the umask.

use crate::{
    backup::text,
    cluster::Plan,
    cluster_backup::rows,
    harness::{Folder, Node},
    scaling::started,
};
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

const NO_UMASK: &str = "umask 0;";
const FILL: &str =
    "CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t SELECT g, 'secret' FROM generate_series(1, 99) g";

fn mode(path: &Path) -> Option<u32> {
    path.metadata().ok().map(|found| found.permissions().mode() & 0o777)
}

/// What the group or others may use, at or below a path. A running node may remove files meanwhile.
fn exposed(path: &Path) -> Vec<PathBuf> {
    let below = fs::read_dir(path).into_iter().flatten().flatten().flat_map(|entry| exposed(&entry.path()));
    mode(path).filter(|mode| mode & 0o077 != 0).map(|_| path.to_owned()).into_iter().chain(below).collect()
}

fn run(folder: &Folder, words: &str) {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("{NO_UMASK} \"$0\" {words}"), env!("CARGO_BIN_EXE_distdb")]);
    let output = command.current_dir(folder.path()).output().unwrap();
    assert!(output.status.success(), "{words}: {output:?}");
}

#[test]
fn a_node_and_the_commands_make_private_files() {
    for backend in ["auto", "portable"] {
        let folder = Folder::new();
        let (data, log) = (folder.path().join("above/data"), folder.path().join("log"));
        let node = started(Node::start_under(NO_UMASK, data, &["--wal-dir", text(&log), "--io-backend", backend]));
        rows(&node, FILL);
        assert_eq!(rows(&node, "SHOW data_directory_mode"), ["0700"]);
        let (http, pg) = (node.http_port, node.pg_port);
        for (name, kind) in [("files", ""), ("logical", "--logical")] {
            run(&folder, &format!("backup {name} {kind} --http-port {http}"));
            run(&folder, &format!("restore {name} --data-dir {name}-data --wal-dir {name}-log"));
        }
        run(&folder, &format!("dump --output dump.sql --pg-port {pg}"));
        run(&folder, &format!("sql -c \"\\copy t to 'rows.csv'\" --pg-port {pg}"));
        let made = Vec::from_iter(fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path()));
        assert_eq!(made.len(), 10, "{made:?}");
        assert_eq!(Vec::from_iter(made.iter().flat_map(|path| exposed(path))), [] as [PathBuf; 0]);
    }
}

#[test]
fn a_directory_that_exists_keeps_its_mode_which_sessions_are_told() {
    let plan = Plan::new();
    let data = [0, 1, 2].map(|number| plan.folder.path().join(format!("data{number}")));
    fs::create_dir(&data[0]).unwrap();
    fs::set_permissions(&data[0], fs::Permissions::from_mode(0o750)).unwrap();
    let nodes = [0, 1, 2].map(|number| plan.start_under(NO_UMASK.into(), number)).map(|node| node.join().unwrap());
    rows(&nodes[0], FILL);
    let shown = nodes.each_ref().map(|node| rows(node, "RESET ALL; SHOW data_directory_mode").concat());
    assert_eq!(shown, ["0750", "0700", "0700"]);
    assert_eq!(Vec::from_iter(data.iter().flat_map(|path| exposed(path))), data[..1]);
    assert_eq!(mode(&data[0]), Some(0o750));
}
