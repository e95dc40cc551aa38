//! `--cpus`.

use crate::{harness::Folder, monitoring::get, partitions::rows};
use distdb::{
    Config, Node,
    config::{Cpus, load},
    env::cpu::available,
};
use std::fs;

#[test]
fn lists_are_parsed_printed_and_checked() {
    for text in ["auto", "none", "3", "4-7", "9,0-1,4"] {
        assert_eq!(text.parse::<Cpus>().unwrap().to_string(), text);
    }
    for text in ["", "7-4", "1,", "-1", "1.5", "0-99999999999", "all", "0-2,1"] {
        let error = load([("cpus", text.to_owned())].into(), None).unwrap_err();
        assert!(error.message().starts_with("--cpus: ") && error.hint().is_some(), "{text}: {error}");
    }
    assert!(Config { cpus: Cpus::List(Vec::new()), ..Config::default() }.check().is_err());
    let folder = Folder::new();
    let file = folder.path().join("distdb.toml");
    for value in ["'4-6'", "[4, 5, 6]", "['4-5', 6]"] {
        fs::write(&file, format!("cpus = {value}")).unwrap();
        assert_eq!(load([].into(), Some(file.clone())).unwrap().0.cpus, Cpus::List(vec![4, 5, 6]));
    }
}

#[test]
fn shards_run_where_the_node_says() {
    let (folder, all) = (Folder::new(), available().unwrap());
    let last = all[all.len() - 1];
    let refusal = folder.start_with(&["--cpus", &(last + 1).to_string()]).err().expect("it is refused");
    assert!(refusal.contains("may not run on CPU") && !folder.path().join("data").exists(), "{refusal}");
    let (last, all) = (last.to_string(), Cpus::List(all).to_string());
    for (flag, allowed) in [(last.as_str(), &last), ("none", &all)] {
        let node = folder.start_with(&["--cpus", flag]).unwrap();
        assert_eq!(rows(&mut node.connect(), "SELECT coalesce(cpu::text, 'none') FROM system.cores"), [flag; 2]);
        let threads = fs::read_dir(format!("/proc/{}/task", get(&node, "/health")["process_id"])).unwrap();
        let mut statuses = threads.flatten().filter_map(|it| fs::read_to_string(it.path().join("status")).ok());
        assert!(statuses.any(|it| it.contains("shard-1") && it.contains(&format!("Cpus_allowed_list:\t{allowed}\n"))));
        let log = node.terminate().1;
        assert!(log.contains(&format!("cpus={flag}")) && !log.contains("no shard runs"), "{log}");
    }
    if all != last {
        let other = Folder::new();
        let log = other.start_with(&["--cpus", &all, "--cores", "1"]).unwrap().terminate().1;
        assert!(log.contains("no shard runs on the CPUs"), "{log}");
    }
}

#[test]
fn a_list_decides_the_shards_of_a_new_node_only() {
    let (new, old, cpus) = (Folder::new(), Folder::new(), Cpus::List(vec![available().unwrap()[0]]));
    let config =
        |folder: &Folder| Config { cpus: cpus.clone(), memory_bytes: 256 << 20, ..Config::embedded(folder.path()) };
    Node::start(Config { cores: 2, cores_are_explicit: true, ..config(&old) }).unwrap().stop().unwrap();
    for (folder, cores) in [(&new, 1), (&old, 2)] {
        let node = Node::start(config(folder)).unwrap();
        assert_eq!((node.config().cores, node.cpus()), (cores, &cpus));
    }
}
