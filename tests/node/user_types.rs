//! Enums, composite types and addresses through each way into the database, and across a restart.

use crate::{api::Api, harness::Folder};
use distdb::{Client, Config, Value};
use postgres::types::{FromSql, IsNull, Kind, ToSql, Type, private::BytesMut, to_sql_checked};
use serde_json::json;
use std::{
    error::Error,
    io::{Read, Write},
    net::IpAddr,
};
use tempfile::TempDir;

const SCHEMA: &str = "CREATE TYPE mood AS ENUM ('sad', 'happy');
    CREATE TYPE note AS (feels mood, stars int);
    CREATE TABLE diary (feels mood PRIMARY KEY, address inet, entry note, history mood[]);
    INSERT INTO diary VALUES ('sad', '10.0.0.1', '(happy,3)', '{happy,NULL}')";
const ALL: &str = "SELECT string_agg(diary::text, ' ' ORDER BY feels) FROM diary";

/// The binary form of a value of any type.
#[derive(Debug, PartialEq)]
struct Bytes(Vec<u8>);

impl FromSql<'_> for Bytes {
    fn from_sql(_: &Type, bytes: &[u8]) -> Result<Bytes, Box<dyn Error + Send + Sync>> {
        Ok(Bytes(bytes.to_vec()))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

impl ToSql for Bytes {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Send + Sync>> {
        out.extend_from_slice(&self.0);
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    to_sql_checked!();
}

#[test]
fn clients_see_labels_and_fields() {
    let folder = Folder::new();
    let node = folder.start();
    let mut client = node.connect();
    client.batch_execute(SCHEMA).unwrap();

    let row = client.query_one("SELECT * FROM diary", &[]).unwrap();
    let mood = row.columns()[0].type_().clone();
    assert_eq!(mood.kind(), &Kind::Enum(vec!["sad".into(), "happy".into()]));
    assert_eq!(row.get::<_, Bytes>(0), Bytes(b"sad".to_vec()));
    let (address, entry, history): (IpAddr, Bytes, Bytes) = (row.get(1), row.get(2), row.get(3));
    let numbers = |numbers: &[u32]| numbers.iter().flat_map(|number| number.to_be_bytes()).collect::<Vec<u8>>();
    assert_eq!(entry.0, [numbers(&[2, mood.oid(), 5]), b"happy".to_vec(), numbers(&[23, 4, 3])].concat());

    let insert = client.prepare_typed("INSERT INTO diary VALUES ($1, $2, $3, $4)", &[mood]).unwrap();
    let mut insert = |label: &str| client.execute(&insert, &[&Bytes(label.into()), &address, &entry, &history]);
    insert("happy").unwrap();
    assert_eq!(
        insert("happy").unwrap_err().as_db_error().unwrap().detail(),
        Some("Key (feels)=(happy) already exists.")
    );
    assert_eq!(
        insert("cross").unwrap_err().as_db_error().unwrap().message(),
        "invalid input value for enum mood: \"cross\""
    );
    let error = client.batch_execute("SELECT feels + 1 FROM diary").unwrap_err();
    assert_eq!(error.as_db_error().unwrap().message(), "operator does not exist: mood + integer");

    let expected = r#"(sad,10.0.0.1,"(happy,3)","{happy,NULL}") (happy,10.0.0.1,"(happy,3)","{happy,NULL}")"#;
    for format in ["text", "csv", "binary"] {
        let mut data = Vec::new();
        client.copy_out(&format!("COPY diary TO STDOUT (FORMAT {format})")).unwrap().read_to_end(&mut data).unwrap();
        client.batch_execute("DELETE FROM diary").unwrap();
        let mut writer = client.copy_in(&format!("COPY diary FROM STDIN (FORMAT {format})")).unwrap();
        writer.write_all(&data).unwrap();
        assert_eq!(writer.finish().unwrap(), 2);
        assert_eq!(client.query_one(ALL, &[]).unwrap().get::<_, String>(0), expected, "{format}");
    }

    let request = json!({ "sql": "SELECT feels, entry, history FROM diary WHERE feels = $1", "params": ["sad"] });
    let (_, reply) = Api::new(node.http_port).call("POST", "/sql", request);
    assert_eq!(reply["rows"], json!([["sad", "(happy,3)", ["happy", null]]]));
    assert_eq!(reply["columns"][2]["type"], "mood[]");

    node.kill();
    assert_eq!(folder.start().connect().query_one(ALL, &[]).unwrap().get::<_, String>(0), expected);
}

#[test]
fn the_library_gets_and_takes_labels() {
    let folder = TempDir::new().unwrap();
    let mut client = Client::open(Config { cores: 1, ..Config::embedded(folder.path().join("data")) }).unwrap();
    client.execute_script(SCHEMA).unwrap();
    let rows = client.query("SELECT * FROM diary WHERE feels = $1", &["sad".into()]).unwrap();
    let texts = ["feels", "address", "entry", "history"].map(|name| rows[0].get::<String>(name).unwrap());
    assert_eq!(texts, ["sad", "10.0.0.1", "(happy,3)", "{happy,NULL}"]);
    assert_eq!(rows[0].get::<Value>("feels").unwrap(), Value::text("sad"));
    let error = client.execute("INSERT INTO diary (feels) VALUES ('sad')", &[]).unwrap_err();
    assert_eq!(error.detail(), Some("Key (feels)=(sad) already exists."));
    client.close().unwrap();
}
