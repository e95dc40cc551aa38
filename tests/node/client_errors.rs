//! What particular drivers rely on: the errors after which they prepare a statement again, and their spelling of COPY.

use crate::harness::Folder;
use std::io::Read;

#[test]
fn errors_of_outdated_statements_name_the_routine_that_drivers_look_for() {
    let folder = Folder::new();
    let node = folder.start();
    let mut client = node.connect();
    let routine = |error: postgres::Error| error.as_db_error().unwrap().routine().map(str::to_owned);
    client.batch_execute("CREATE TABLE t (id int PRIMARY KEY, v text)").unwrap();
    let (read, write) = (client.prepare("SELECT * FROM t").unwrap(), client.prepare("UPDATE t SET v = $1").unwrap());
    client.batch_execute("ALTER TABLE t ALTER v TYPE int USING 0").unwrap();
    assert_eq!(routine(client.query(&read, &[]).unwrap_err()).as_deref(), Some("RevalidateCachedQuery"));
    assert_eq!(routine(client.execute(&write, &[&"1"]).unwrap_err()).as_deref(), Some("transformAssignedExpr"));
    client.batch_execute("DEALLOCATE ALL").unwrap();
    assert_eq!(routine(client.query(&read, &[]).unwrap_err()).as_deref(), Some("FetchPreparedStatement"));
    // Another error with the first one's SQLSTATE must not make a driver try again.
    assert_eq!(routine(client.batch_execute("CHECKPOINT").unwrap_err()), None);
}

#[test]
fn copy_to_stdin_writes_to_the_client() {
    let folder = Folder::new();
    let node = folder.start();
    let (mut client, mut text) = (node.connect(), String::new());
    client.copy_out("COPY (VALUES (1), (2)) TO STDIN").unwrap().read_to_string(&mut text).unwrap();
    assert_eq!(text, "1\n2\n");
}
