//! The privileges of built-in functions belong to one database. `tests/sql/built_in_privileges.slt` has the rest.

use crate::{
    harness::{Folder, Node},
    sql::state,
};
use postgres::{Client, NoTls};

const SLEEP: &str = "SET ROLE barred; SELECT pg_sleep(0); RESET ROLE";

fn open(node: &Node, database: &str) -> Client {
    Client::connect(&format!("host=127.0.0.1 port={} user=distdb dbname={database}", node.pg_port), NoTls).unwrap()
}

#[test]
fn privileges_outlast_a_crash_and_a_rename_and_end_with_their_database() {
    let folder = Folder::new();
    let node = folder.start();
    node.connect().batch_execute("CREATE DATABASE closed").unwrap();
    let script = "CREATE ROLE barred; CREATE ROLE allowed;
        REVOKE EXECUTE ON FUNCTION pg_sleep(float8) FROM PUBLIC; GRANT EXECUTE ON FUNCTION pg_sleep(float8) TO allowed";
    open(&node, "closed").batch_execute(script).unwrap();
    node.kill();

    let node = folder.start();
    let mut outside = node.connect();
    for text in [SLEEP, "ALTER DATABASE closed RENAME TO renamed", "DROP OWNED BY allowed"] {
        outside.batch_execute(text).expect(text);
    }
    assert_eq!(state(&mut open(&node, "renamed"), SLEEP), "42501");
    let refused = outside.batch_execute("DROP ROLE allowed").unwrap_err();
    assert_eq!(refused.as_db_error().unwrap().detail(), Some("privileges for function pg_sleep in database renamed"));
    for text in ["DROP DATABASE renamed WITH (FORCE)", "DROP ROLE allowed"] {
        outside.batch_execute(text).expect(text);
    }
}
