//! A configuration goes in as flags, variables and a file; the values or the complaint come out.

use super::{sources::resolve, *};

const MACHINE: Machine = Machine { cores: 4, memory_bytes: 8 << 30 };

fn with(flags: &[(&'static str, &str)], variables: &[(&str, &str)], file: &str) -> Result<(NodeConfig, Vec<String>)> {
    let flags = flags.iter().map(|(key, value)| (*key, value.to_string())).collect();
    let variables: Vec<(String, String)> = variables.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
    let file = (!file.is_empty()).then(|| ("distdb.toml".to_string(), file.to_string()));
    resolve(flags, &variables, file, MACHINE)
}

/// The complaint about one flag: message, then hint.
fn complaint(key: &'static str, value: &str) -> String {
    let error = with(&[(key, value)], &[], "").expect_err(value);
    format!("{error} | {}", error.hint().unwrap_or("no hint"))
}

#[test]
fn defaults() {
    let (config, notes) = with(&[], &[], "").unwrap();
    assert_eq!((config.port, config.pg_port, config.http_port), (5000, 5433, 8000));
    assert_eq!((config.wal_dir(), config.data_dir), ("./data/wal".into(), "./data".into()));
    assert_eq!((config.cores, config.memory_bytes, config.replication_factor), (4, 4 << 30, 3));
    assert_eq!((config.node_id.as_str(), config.log.as_str(), notes.len()), ("node1", "info", 0));
}

#[test]
fn later_layers_win() {
    let file = "pg_port = 1111\nhttp_port = 1112\nport = 1113\nmemory = \"1GiB\"";
    let variables = [("DISTDB_PG_PORT", "2222"), ("DISTDB_HTTP_PORT", "2223")];
    let (config, _) = with(&[("pg_port", "3333")], &variables, file).unwrap();
    assert_eq!((config.pg_port, config.http_port, config.port, config.memory_bytes), (3333, 2223, 1113, 1 << 30));
}

#[test]
fn the_cache_size_is_a_flag_a_variable_and_a_key() {
    let cache = |flags, variables, file| with(flags, variables, file).unwrap().0.cache_bytes;
    assert_eq!(cache(&[], &[], ""), None);
    assert_eq!(cache(&[], &[], "cache_size = 0"), Some(0));
    assert_eq!(cache(&[], &[("DISTDB_CACHE_SIZE", "1GiB")], ""), Some(1 << 30));
    assert_eq!(cache(&[("cache_size", "64MiB")], &[], ""), Some(64 << 20));
    assert_eq!(
        complaint("cache_size", "3GiB"),
        "--cache-size: 3072MiB does not fit into a memory budget of 4096MiB | Give at most 2048MiB, or raise --memory."
    );
    assert!(complaint("cache_size", "-1").starts_with("--cache-size: \"-1\" is not a size"));
}

#[test]
fn the_names_of_the_mission() {
    let variables = [
        ("DISTDB_NODE_ID", "a"),
        ("DISTDB_HOST", "localhost"),
        ("DISTDB_PORT", "6000"),
        ("DISTDB_CLUSTER_NODES", "a@127.0.0.1:6000"),
        ("DISTDB_REPLICATION_FACTOR", "1"),
        ("DISTDB_MAX_TRANSFER_RATE", "2MiB"),
        ("DISTDB_DATA_DIR", "/d"),
        ("DISTDB_WAL_DIR", "/w"),
    ];
    let (config, notes) = with(&[], &variables, "").unwrap();
    assert_eq!((config.host.to_string(), config.port, config.replication_factor), ("127.0.0.1".into(), 6000, 1));
    assert_eq!((config.wal_dir(), config.data_dir, notes.len()), ("/w".into(), "/d".into(), 0));
    assert_eq!(config.max_transfer_rate, 2 << 20);
    let address = NodeAddress { host: "127.0.0.1".into(), port: 6000 };
    assert_eq!(config.cluster_nodes[0], ClusterNode { node_id: "a".into(), address });
}

#[test]
fn the_log_follows_the_data_unless_it_is_sent_elsewhere() {
    assert_eq!(with(&[("data_dir", "/d")], &[], "").unwrap().0.wal_dir(), PathBuf::from("/d/wal"));
    assert_eq!(with(&[("data_dir", "/d"), ("wal_dir", "/w")], &[], "").unwrap().0.wal_dir(), PathBuf::from("/w"));
}

#[test]
fn every_complaint_says_what_to_do() {
    let cases = [
        ("port", "0", "--port: \"0\" is not a port | Give a number from 1 to 65535."),
        ("pg_port", "65536", "--pg-port: \"65536\" is not a port | Give a number from 1 to 65535."),
        ("http_port", "5433", "pg_port and http_port are both 5433 | PostgreSQL clients and HTTP need a port each"),
        ("port", "65534", "port 65534 leaves no room for 4 cores above it | Core n listens on port + n"),
        (
            "host",
            "0.0.0.0",
            "host 0.0.0.0 can be reached by others, and there are no credentials yet | Listen on 127.0.0.1",
        ),
        (
            "cores",
            "0",
            "--cores: \"0\" is not a number of cores | Give a number from 1 to 1024, ideally 4, the number of processors",
        ),
        ("memory", "lots", "--memory: \"lots\" is not a size | Give a size, such as 512MiB"),
        (
            "memory",
            "100MiB",
            "--memory: 100MiB is too little for 4 core(s) | Give at least 256MiB, that is 64MiB per core.",
        ),
        ("memory", "9GiB", "--memory: 9216MiB is more than this machine has (8192MiB) | Leave room"),
        ("node_id", "a b", "--node-id: \"a b\" is not a valid node name | Use 1 to 63 letters"),
        ("data_dir", "", "--data-dir: it is empty | Give the path of a directory"),
        (
            "replication_factor",
            "0",
            "--replication-factor: \"0\" is not a number of replicas | Give a number from 1 to 9",
        ),
        ("max_transfer_rate", "3", "--max-transfer-rate: \"3\" is not a rate | Give bytes per second, at least 1MiB"),
        ("cluster_nodes", "a:1", "--cluster-nodes: \"a:1\" is not a node | Write node_id@host:port"),
        ("cluster_nodes", "a@h:1,a@h:2", "--cluster-nodes: a is listed twice | Give each node a name"),
        ("cluster_nodes", "node1@h:1,b@h:65535", "port 65535 of b leaves no room for"),
        ("join", "db1", "--join: \"db1\" is not the address of a node | Write host:port"),
        ("join", "a@db1:5000", "--join: \"a@db1:5000\" is not the address of a node | Write host:port"),
        ("token", "secret", "--token is given without --join | A token lets a node into a cluster"),
        ("cluster_nodes", "b@h:1", "cluster_nodes does not name this node, node1 | List all nodes"),
        (
            "cluster_nodes",
            "node1@h:1,b@h:2",
            "nodes of a cluster need certificates, and there is no --certs-dir | `distdb",
        ),
        ("log", "dist=loud", "--log: \"dist=loud\" is not a log filter | Use error, warn, info"),
    ];
    for (key, value, expected) in cases {
        let complaint = complaint(key, value);
        assert!(complaint.starts_with(expected), "{complaint}\n{expected}");
    }
}

/// What flags may not say, a program may not either.
#[test]
fn a_program_is_held_to_the_same_rules() {
    let refused = |config: NodeConfig| config.check().expect_err("refused").to_string();
    assert!(NodeConfig::embedded("/d").check().is_ok());
    assert_eq!(refused(NodeConfig { cores: 0, ..NodeConfig::default() }), "cores: \"0\" is not a number of cores");
    assert_eq!(
        refused(NodeConfig { memory_bytes: 1 << 20, cores: 1, ..NodeConfig::default() }),
        "memory: 1MiB is too little for 1 core(s)"
    );
    assert_eq!(refused(NodeConfig::embedded("")), "data_dir: it is empty");
    let open = NodeConfig { host: IpAddr::from([0, 0, 0, 0]), ..NodeConfig::default() };
    assert_eq!(refused(open), "host 0.0.0.0 can be reached by others, and there are no credentials yet");
}

#[test]
fn only_nodes_with_certificates_are_served_beyond_loopback() {
    let at = |host: [u8; 4]| NodeConfig { host: host.into(), certs_dir: Some("certs".into()), ..NodeConfig::default() };
    assert!(at([10, 0, 0, 1]).check().is_ok());
    assert_eq!(at([10, 0, 0, 1]).client_host(), IpAddr::from([127, 0, 0, 1]));
    assert_eq!(at([127, 0, 0, 2]).client_host(), IpAddr::from([127, 0, 0, 2]));
    let refused = at([0, 0, 0, 0]).check().expect_err("refused");
    assert_eq!(refused.message(), "host 0.0.0.0 does not say where other nodes find this one");
    let advertising = |host: &str| NodeConfig { advertise: Some(host.into()), ..at([0, 0, 0, 0]) }.check().is_ok();
    assert_eq!(["node1", "10.0.0.1", "node1:5000", "0.0.0.0", ""].map(advertising), [true, true, false, false, false]);
}

#[test]
fn the_origin_is_named() {
    let text = |result: Result<(NodeConfig, Vec<String>)>| result.expect_err("refused").to_string();
    assert_eq!(text(with(&[], &[("DISTDB_PORT", "x")], "")), "DISTDB_PORT: \"x\" is not a port");
    assert_eq!(text(with(&[], &[], "port = \"x\"")), "port in distdb.toml: \"x\" is not a port");
}

#[test]
fn unknown_names_get_the_nearest_one() {
    let error = with(&[], &[], "pgport = 1").expect_err("unknown");
    assert_eq!(error.to_string(), "distdb.toml: unknown setting \"pgport\"");
    assert_eq!(error.hint(), Some("Did you mean pg_port?"));
    let error = with(&[], &[], "colour = 1").expect_err("unknown");
    assert!(error.hint().is_some_and(|hint| hint.starts_with("The settings are node_id, host, port")));
    let (_, notes) = with(&[], &[("DISTDB_PG_PROT", "1")], "").unwrap();
    assert_eq!(notes, ["DISTDB_PG_PROT is set and means nothing to distdb; did you mean DISTDB_PG_PORT?"]);
}

#[test]
fn broken_files_are_refused_with_their_place() {
    let error = with(&[], &[], "port = 1\npg_port 5").expect_err("no TOML");
    assert!(error.to_string().starts_with("distdb.toml is not valid TOML"), "{error}");
    assert!(error.hint().is_some_and(|hint| hint.contains("line 2")), "{:?}", error.hint());
    for (line, cause) in [
        ("pg_port =\u{a0}5", "a no-break space (U+00A0)"),
        ("\u{200b}pg_port = 5", "an invisible character (U+200B)"),
        ("log = “info”", "a typographic quote (U+201C)"),
    ] {
        let error = with(&[], &[], &format!("port = 1 # \u{a0}\n{line}")).expect_err(line);
        assert_eq!(error.message(), format!("distdb.toml is not valid TOML: line 2 has {cause}"));
    }
    let error = with(&[], &[], "[port]\na = 1").expect_err("a table");
    assert_eq!(error.to_string(), "port in distdb.toml: a table does not belong here");
    assert!(with(&[], &[], "cluster_nodes = [\"node1@127.0.0.1:5000\"]").is_ok());
}

#[test]
fn a_leading_tilde_is_the_home_directory() {
    let expand = |path: &str| parse::expand_home(path.into(), Some("/home/ann".into())).ok();
    assert_eq!(expand("~/db"), Some("/home/ann/db".into()));
    assert_eq!(expand("~"), Some("/home/ann".into()));
    assert_eq!(expand("./~/db"), Some("./~/db".into()));
    assert!(parse::expand_home("~/db".into(), None).is_err());
    assert!(complaint("data_dir", "~bob/db").starts_with("--data-dir: cannot expand the ~"));
}

#[test]
fn the_usual_forms_of_other_programs_are_read() {
    let read = |file: &str| with(&[], &[], file).expect(file).0;
    assert_eq!(read("memory = '1Gi'").memory_bytes, 1 << 30);
    let shares = read("memory = '25%'\ncache_size = '12.5 %'");
    assert_eq!((shares.memory_bytes, shares.cache_bytes), (2 << 30, Some(256 << 20)));
    assert_eq!(read("reads = 'Lease'").reads, Reads::Lease);
    for (text, seconds) in [("300", 300), ("90s", 90), ("5m", 300), ("5 min", 300), ("1h30m", 5400), ("2d", 172_800)] {
        assert_eq!(read(&format!("replace_after = '{text}'")).replace_after.as_secs(), seconds, "{text}");
    }
    for text in ["-5m", "5500ms", "1 month", "soon", ""] {
        assert!(complaint("replace_after", text).contains("is not a duration"), "{text}");
    }
    assert!(complaint("memory", "101%").contains("is not a percentage"));
    let bare = "--memory: 512 has no unit, and 512 bytes are too little | Add a unit, such as 512MiB.";
    assert_eq!(complaint("memory", "512"), bare);
}

#[test]
fn a_file_may_be_utf_16() {
    let text = "data_dir = 'größe'\r\n";
    for mark in ["\u{feff}", ""] {
        let marked = format!("{mark}{text}");
        let utf_16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        for bytes in [utf_16(u16::to_le_bytes), utf_16(u16::to_be_bytes), marked.clone().into_bytes()] {
            assert_eq!(parse::decode("f", &bytes).unwrap(), text);
        }
    }
    assert_eq!(parse::decode("f", b"data_dir = 'gr\xf6\xdfe'").unwrap_err().hint(), Some("Save the file as UTF-8."));
}

#[test]
fn sizes() {
    let cases = [
        ("512MiB", Some(512 << 20)),
        ("4 GiB", Some(4 << 30)),
        ("1.5g", Some(3 << 29)),
        ("500MB", Some(500_000_000)),
        ("12", Some(12)),
        ("-1", None),
        ("1XB", None),
        ("99999999999TiB", None),
        ("", None),
        (".", None),
    ];
    for (text, bytes) in cases {
        assert_eq!(parse::bytes(text), bytes, "{text}");
    }
}

#[test]
fn a_password_comes_from_a_variable_or_a_file() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("password").display().to_string();
    let password = |flags: &[(&'static str, &str)], variable| {
        let (config, notes) = with(flags, &[("DISTDB_PASSWORD", variable)], "").map_err(|error| error.to_string())?;
        assert!(notes.is_empty() && !format!("{config:?}").contains("secret"));
        Ok::<_, String>(config.password.map(|password| password.expose().to_owned()))
    };
    assert_eq!([password(&[], "secret"), password(&[], "")], [Ok(Some("secret".into())), Ok(None)]);
    assert!(password(&[("password_file", &file)], "").unwrap_err().contains("cannot read"));
    for (text, why) in [("\n", "is empty"), ("secret\nmore\n", "not one line")] {
        std::fs::write(&file, text).unwrap();
        assert!(password(&[("password_file", &file)], "").is_err_and(|it| it.contains(why) && !it.contains("secret")));
    }
    std::fs::write(&file, " secret \r\n").unwrap();
    assert_eq!(password(&[("password_file", &file)], ""), Ok(Some(" secret ".into())));
    assert!(password(&[("password_file", &file)], "other").unwrap_err().contains("both"));
    assert!(password(&[("listen", "0.0.0.0:8000")], "secret").unwrap_err().contains("not an address"));
    assert_eq!(with(&[("listen", "[::]")], &[], "").unwrap().0.client_host().to_string(), "::1");
}
