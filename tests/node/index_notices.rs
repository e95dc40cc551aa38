//! A global index never becomes local without a notice.

use crate::{harness::Folder, monitoring::request};

#[test]
fn over_sql_and_http() {
    let folder = Folder::hashed();
    let node = folder.start();
    let (sender, notices) = std::sync::mpsc::channel();
    let mut config = node.door.parse::<postgres::Config>().unwrap();
    let mut client = config.notice_callback(move |notice| drop(sender.send(notice))).connect(postgres::NoTls).unwrap();
    for (statement, local) in [
        ("CREATE TABLE r (k int PRIMARY KEY, v int); CREATE INDEX rh ON r USING hash (v)", None),
        ("CREATE TABLE copied (LIKE r INCLUDING ALL)", None),
        ("CREATE TABLE m (LIKE r INCLUDING ALL) WITH (replication = 'multi')", Some(("m_v_idx", "m"))),
        ("CREATE INDEX ON m (v)", None),
        ("CREATE INDEX mh ON m USING hash (v)", Some(("mh", "m"))),
        ("CREATE INDEX CONCURRENTLY mc ON m USING hash (v)", Some(("mc", "m"))),
        ("ALTER TABLE r SET (replication = 'multi')", Some(("rh", "r"))),
    ] {
        client.batch_execute(statement).unwrap();
        let expected =
            local.map(|(index, table)| format!("index \"{index}\" is local on multi-leader table \"{table}\""));
        // A statement that is retried may repeat its notice.
        assert_eq!(notices.try_iter().last().map(|it| it.message().to_owned()), expected, "{statement}");
    }
    for (method, path, body, has_notice) in [
        ("POST", "/namespaces", r#"{"name": "r", "global_index_fields": ["tag"]}"#, false),
        ("POST", "/namespaces", r#"{"name": "m", "replication": "multi", "global_index_fields": ["tag"]}"#, true),
        ("PATCH", "/namespaces/m", r#"{"global_index_fields": ["size"]}"#, true),
        ("PATCH", "/namespaces/m", r#"{"index_fields": ["size"]}"#, false),
        ("PATCH", "/namespaces/r", r#"{"replication": "multi"}"#, true),
    ] {
        let (status, answer) = request(&node, method, path, body);
        assert!(status < 300 && answer["notices"].is_array() == has_notice, "{body}: {answer}");
    }
    // What the notice advises.
    let body = r#"{"replication": "raft", "global_index_fields": ["tag"]}"#;
    let (_, answer) = request(&node, "PATCH", "/namespaces/m", body);
    assert!(answer["global_index_fields"][0] == "tag" && answer["notices"].is_null(), "{answer}");
}
