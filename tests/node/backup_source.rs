//! A location keeps the backups of one node or cluster apart from those of another.

use crate::{
    backup::{done, files, flip, refused, text},
    cluster::{Plan, start_all},
    cluster_backup::rows,
    harness::{Folder, Node},
    membership::distdb,
    scaling::{start_member, started},
};
use ::distdb::node::backup::{choose, store::sha256};
use serde_json::Value;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, UNIX_EPOCH},
};

const FILL: &str = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2), (3)";

/// A directory of backups, with the flags that choose their kind.
struct Place {
    path: PathBuf,
    flags: Vec<String>,
}

impl Place {
    /// One for copies of files, one for logical backups, and one for encrypted ones.
    fn each_kind(folder: &Folder) -> [Place; 3] {
        let key = folder.path().join("key");
        fs::write(&key, "0123456789abcdef".repeat(4)).unwrap();
        let kinds = [("files", vec![]), ("logical", vec!["--logical"]), ("encrypted", vec!["--key-file", text(&key)])];
        kinds.map(|(name, flags)| Place::new(folder, name, &flags))
    }

    fn new(folder: &Folder, name: &str, flags: &[&str]) -> Place {
        Place { path: folder.path().join(name), flags: flags.iter().map(|flag| (*flag).to_owned()).collect() }
    }

    fn words<'a>(&'a self, command: &'a str, more: &[&'a str]) -> Vec<&'a str> {
        let flags = self.flags.iter().map(String::as_str).filter(|flag| command == "backup" || *flag != "--logical");
        [command, text(&self.path)].into_iter().chain(flags).chain(more.iter().copied()).collect()
    }

    fn backup(&self, node: &Node, flags: &[&str]) -> String {
        distdb(node, &self.words("backup", flags)).unwrap()
    }

    /// Oldest first.
    fn backups(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(&self.path).unwrap().map(|entry| entry.unwrap());
        let backups = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("backup-"));
        let mut backups = Vec::from_iter(backups.map(|entry| entry.path()));
        backups.sort();
        backups
    }

    /// Returns the error, after which no file may differ.
    fn refuses(&self, node: &Node, flags: &[&str]) -> String {
        let state = |file: PathBuf| (file.metadata().unwrap().modified().unwrap(), file);
        let contents = || (self.backups(), Vec::from_iter(files(&self.path, "").into_iter().map(state)));
        let (before, said) = (contents(), distdb(node, &self.words("backup", flags)).unwrap_err());
        assert!(said.contains("not known to be of this node or cluster") && said.contains("--start-over"), "{said}");
        assert_eq!(contents(), before);
        said
    }

    /// The rows of `t` that a restore into a running node gives.
    fn restored_rows(&self, node: &Node, flags: &[&str]) -> Vec<String> {
        distdb(node, &self.words("restore", &[&["--table", "t", "--as", "copy"], flags].concat())).unwrap();
        rows(node, "SELECT id FROM copy ORDER BY id; DROP TABLE copy")
    }

    /// Every kind of restore refuses to choose. Returns the last error.
    fn is_ambiguous(&self, node: &Node) -> String {
        let data = self.path.with_extension("refused");
        let mut errors = vec![refused(&self.words("restore", &["--data-dir", text(&data)]))];
        for flags in [&[][..], &["--table", "t", "--as", "u"], &["--database", "distdb", "--as", "u"], &["--to", "-1s"]]
        {
            errors.push(distdb(node, &self.words("restore", flags)).unwrap_err());
        }
        let is_refusal = |said: &String| said.contains("more than one node or cluster") && said.contains("--source");
        assert!(errors.iter().all(is_refusal) && !data.exists(), "{errors:?}");
        errors.remove(0)
    }

    /// Makes its backups those of release 0.4.
    fn forget_sources(&self) {
        for label in files(&self.path, "BACKUP") {
            let old = fs::read_to_string(&label).unwrap();
            fs::write(label, old.split_once('\n').unwrap().1.split("[source]").next().unwrap()).unwrap();
        }
        for manifest in self.backups().iter().map(|backup| backup.join("MANIFEST")).filter(|file| file.exists()) {
            let old = fs::read_to_string(&manifest).unwrap();
            let mut body: Value = serde_json::from_str(old.split_once('\n').unwrap().1).unwrap();
            body.as_object_mut().unwrap().remove("source");
            let body = body.to_string();
            fs::write(manifest, format!("distdb-logical-backup 1 {}\n{body}", sha256(body.as_bytes()))).unwrap();
        }
    }
}

/// The source that a refused backup has found in its location.
fn source_in(refusal: &str) -> &str {
    &refusal.split_once("is of the source ").expect(refusal).1[..16]
}

#[test]
fn an_empty_node_does_not_replace_the_backups_of_a_lost_one() {
    let folder = Folder::new();
    let (real, places) = (folder.start(), Place::each_kind(&folder));
    rows(&real, FILL);
    places.iter().for_each(|place| drop(place.backup(&real, &["--keep", "2"])));
    real.kill();
    let real = folder.start();
    for place in &places {
        let said = [(); 2].map(|()| place.backup(&real, &["--keep", "2"]));
        assert!(!said[0].contains("removed") && said[1].contains("removed") && !said[1].contains("note"), "{said:?}");
    }
    real.kill();
    fs::remove_dir_all(folder.path().join("data")).unwrap();

    let empty = folder.start();
    for place in &places {
        let (saved, refusal) = (place.backups(), place.refuses(&empty, &["--keep", "2"]));
        for flags in [&[][..], &["--skip-unavailable"], &["--follow", "--keep", "1"]] {
            place.refuses(&empty, flags);
        }
        assert_eq!(place.restored_rows(&empty, &[]), ["1", "2", "3"]);

        // The flag is needed once, and even with it `--keep` deletes only the node's own backups.
        let said = place.backup(&empty, &["--keep", "1", "--start-over"]);
        assert!(!said.contains("removed") && said.contains("note: --keep leaves"), "{said}");
        assert_eq!(place.backup(&empty, &["--keep", "1"]).matches("removed").count(), 1);
        assert_eq!((&place.backups()[..2], place.backups().len()), (&saved[..], 3));
        assert!(place.is_ambiguous(&empty).contains(source_in(&refusal)));
        assert_eq!(place.restored_rows(&empty, &["--source", source_in(&refusal)]), ["1", "2", "3"]);
        let said = distdb(&empty, &place.words("restore", &["--source", "other"])).unwrap_err();
        assert!(said.contains("no backup of the source other"), "{said}");
    }
    let first = places[0].backups().remove(0);
    assert!(choose(&places[0].path).is_err() && choose(&first).unwrap() == first);
    assert!(distdb(&empty, &["restore", text(&first), "--source", "other"]).unwrap_err().contains("Leave out"));
}

fn copy_into(data: &Path, folder: &Folder) {
    assert!(Command::new("cp").arg("-a").arg(data).arg(folder.path()).status().unwrap().success());
}

#[test]
fn an_earlier_copy_of_a_cluster_does_not_replace_its_backups() {
    let (plan, copy) = (Plan::new(), Folder::new());
    let (place, data) = (Place::new(&copy, "backups", &[]), ["data0", "data1", "data2"]);
    let start = || [0, 1, 2].map(|number| plan.start(number)).map(|node| node.join().unwrap());
    let nodes = start();
    rows(&nodes[0], FILL);
    place.backup(&nodes[0], &[]);
    drop(nodes);
    data.iter().for_each(|name| copy_into(&plan.folder.path().join(name), &copy));
    let nodes = start();
    rows(&nodes[0], "INSERT INTO t VALUES (4)");
    assert!(place.backup(&nodes[1], &["--keep", "1"]).contains("removed"));
    drop(nodes);
    (0..3).for_each(|number| plan.lose_data(number));
    data.iter().for_each(|name| copy_into(&copy.path().join(name), &plan.folder));
    assert!(place.refuses(&start()[1], &["--keep", "1"]).contains("an earlier copy"));
}

#[test]
fn an_earlier_copy_of_a_data_directory_does_not_replace_its_backups() {
    let (folder, copy) = (Folder::new(), Folder::new());
    rows(&folder.start(), FILL);
    copy_into(&folder.path().join("data"), &copy);
    let (real, earlier) = (folder.start(), copy.start());
    rows(&real, "INSERT INTO t VALUES (4)");
    // Neither a later catalog nor more backups make it pass.
    rows(&earlier, "CREATE TABLE later (id int)");
    (0..4).for_each(|_| drop(Place::new(&copy, "own", &[]).backup(&earlier, &[])));
    for place in Place::each_kind(&folder) {
        place.backup(&real, &["--keep", "1"]);
        assert!(place.refuses(&earlier, &["--keep", "1"]).contains("an earlier copy"));
        let saved = place.backups().remove(0);
        place.backup(&earlier, &["--keep", "1", "--start-over"]);
        assert!(place.backup(&earlier, &["--keep", "1"]).contains("removed"));
        assert_eq!((&place.backups()[0], place.backups().len()), (&saved, 2));
        place.is_ambiguous(&earlier);
    }
}

#[test]
fn an_empty_cluster_does_not_replace_the_backups_of_a_lost_one() {
    let (plan, folder) = (Plan::new(), Folder::new());
    let (nodes, [plain, _, encrypted]) = (start_all(&plan), Place::each_kind(&folder));
    rows(&nodes[0], FILL);
    for place in [&plain, &encrypted] {
        nodes.iter().for_each(|node| drop(place.backup(node, &["--keep", "2"])));
        assert_eq!(place.backups().len(), 2);
    }
    nodes.into_iter().for_each(Node::kill);
    (0..3).for_each(|number| plan.lose_data(number));

    let nodes = [0, 1, 2].map(|number| plan.start(number)).map(|node| node.join().unwrap());
    for place in [&plain, &encrypted] {
        place.refuses(&nodes[0], &["--keep", "2"]);
        place.refuses(&nodes[1], &["--follow"]);
    }
    distdb(&nodes[0], &plain.words("restore", &[])).unwrap();
    assert_eq!(rows(&nodes[1], "SELECT count(*) FROM t"), ["3"]);
    plain.refuses(&nodes[2], &["--keep", "1"]);
    plain.backup(&nodes[2], &["--keep", "1", "--start-over"]);
    plain.backup(&nodes[0], &["--keep", "1"]);
    assert_eq!(plain.backups().len(), 3);
    plain.is_ambiguous(&nodes[0]);
}

#[test]
fn a_node_that_has_grown_is_the_same_source_and_a_restored_one_is_not() {
    let (plan, folder) = (Plan::new(), Folder::new());
    let (single, place) = (started(start_member(&plan, 0, &[])), Place::new(&folder, "backups", &[]));
    rows(&single, FILL);
    place.backup(&single, &[]);
    place.backup(&single, &["--logical"]);
    single.kill();
    done(&["restore", text(&place.backups()[0]), "--data-dir", text(&folder.path().join("data"))]);
    let restored = started(folder.start_with(&["--node-id", "node0"]));
    place.refuses(&restored, &["--keep", "1"]);

    let grown = started(start_member(&plan, 0, &["--join", &format!("127.0.0.1:{}", plan.ports[0])]));
    rows(&grown, "INSERT INTO t VALUES (4)");
    place.backup(&grown, &[]);
    assert_eq!(place.restored_rows(&restored, &[]), ["1", "2", "3", "4"]);
    assert_eq!(place.backup(&grown, &["--keep", "1"]).matches("removed").count(), 3);

    // A damaged backup may be anyone's.
    let damaged = place.backups().remove(0);
    flip(&damaged.join("MANIFEST"), 100);
    assert!(place.refuses(&restored, &["--keep", "1"]).contains("is damaged"));
    place.backup(&grown, &["--keep", "1", "--start-over"]);
    assert!(damaged.exists());
}

#[test]
fn backups_without_a_source_admit_only_the_node_that_continues_them() {
    let folders = [(); 4].map(|()| Folder::new());
    let ([real, empty, other], [files, logical, _]) =
        ([0, 1, 2].map(|number| folders[number].start()), Place::each_kind(&folders[0]));
    rows(&real, FILL);
    rows(&empty, "CREATE TABLE t (id int PRIMARY KEY)");
    rows(&other, "CREATE TABLE unrelated AS SELECT 1 AS id");
    for place in [&files, &logical] {
        place.backup(&real, &[]);
        place.backup(&real, &[]);
        place.forget_sources();
    }
    // A copy of files has its time in whole seconds.
    thread::sleep(Duration::from_secs(1) - Duration::from_nanos(UNIX_EPOCH.elapsed().unwrap().subsec_nanos().into()));
    let young = folders[3].start();
    rows(&young, FILL);
    rows(&real, "INSERT INTO t VALUES (4)");
    for place in [&files, &logical] {
        for (node, why) in [(&empty, "has no rows"), (&other, "not an earlier state"), (&young, "is older than")] {
            let said = place.refuses(node, &["--keep", "1"]);
            assert!(said.contains(why), "{said}");
        }
        let old = place.backups();
        assert_eq!(place.restored_rows(&young, &[]), ["1", "2", "3"]);
        assert!(place.backup(&real, &["--keep", "1"]).contains("note: --keep leaves"));
        assert!(place.backup(&real, &["--keep", "1"]).contains("removed"));
        assert_eq!((&place.backups()[..2], place.backups().len()), (&old[..], 3));
        assert_eq!(place.restored_rows(&young, &[]), ["1", "2", "3", "4"]);

        // The mix that release 0.4 has allowed.
        place.backup(&other, &["--start-over"]);
        place.forget_sources();
        place.is_ambiguous(&young);
        distdb(&young, &place.words("restore", &["--source", "unrecorded", "--table", "unrelated"])).unwrap();
        rows(&young, "DROP TABLE unrelated");
        place.backup(&other, &["--keep", "1"]);
        place.is_ambiguous(&young);
    }
}

/// It has, oldest first: an unrecorded backup, the files of that node, a logical backup after the node has grown, and the files of
/// another node. Each has one more row than the one before.
#[test]
fn the_sources_of_the_fixture_are_told_apart() {
    // A table is restored only into a database with the locale of its own.
    let folder = Folder::hashed();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/formats/backups/sources-1.tar.xz");
    assert!(Command::new("tar").arg("-xf").arg(archive).arg("-C").arg(folder.path()).status().unwrap().success());
    let (node, place) = (folder.start(), Place::new(&folder, "backups", &[]));
    let refusal = place.refuses(&node, &[]);
    place.is_ambiguous(&node);
    assert_eq!(place.restored_rows(&node, &["--source", source_in(&refusal)]).len(), 4);
    assert_eq!(place.restored_rows(&node, &["--source", "unrecorded"]).len(), 1);
    fs::remove_dir_all(&place.backups()[3]).unwrap();
    assert_eq!(place.restored_rows(&node, &[]).len(), 3);
}
