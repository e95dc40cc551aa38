//! COPY FROM refuses data that it would otherwise load in part or as nothing, and converts the encodings that it is told.

use crate::{harness::Folder, long_rows::copy_error, plans::rows};
use postgres::Client;
use std::io::{Read, Write};

#[test]
fn wrong_encodings_and_data_behind_the_trailer_are_refused() {
    let folder = Folder::new();
    let node = folder.start();
    let mut client = node.connect();
    client.batch_execute("CREATE TABLE t (a int, b text)").unwrap();
    let utf_16: Vec<u8> = "a,b\r\n1,x\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let streams: [(&[&[u8]], &str, &str); 5] = [
        (&[b"\xFF\xFE", &utf_16], "0xff", "UTF-16"),
        // What psql sends of such a file: each line up to its first zero byte.
        (&[b"\xFF\xFEa"], "0xff", "UTF-16"),
        (&[&utf_16], "0x00", "UTF-16"),
        (&[b"a,gr\xF6\xDFe\n1,x\n"], "0xf6 0xdf 0x65 0x0a", "UTF-8"),
        (&[b"a,b\n\xA7\n"], "0xa7", "UTF-8"),
    ];
    for (parts, shown, hint) in streams {
        let error = copy_error(&mut client, "COPY t FROM STDIN (FORMAT csv, HEADER)", parts);
        assert_eq!(error.code().code(), "22021", "{error}");
        assert!(error.message().ends_with(shown) && error.hint().unwrap().contains(hint), "{error}");
    }
    let file = b"PGCOPY\n\xFF\r\n\0\0\0\0\0\0\0\0\0\0\x02\0\0\0\x04\0\0\0\x07\xFF\xFF\xFF\xFF\xFF\xFF";
    let error = copy_error(&mut client, "COPY t FROM STDIN (FORMAT binary)", &[file, file]);
    assert_eq!((error.code().code(), error.message()), ("22P04", "received copy data after EOF marker"));
    assert_eq!(rows(&mut client, "SELECT count(*) FROM t"), ["0"]);
}

#[test]
fn rows_with_bad_values_are_skipped_up_to_the_limit() {
    let folder = Folder::new();
    let node = folder.start();
    let mut client = node.connect();
    client.batch_execute("CREATE TABLE t (a int PRIMARY KEY, b int DEFAULT 7)").unwrap();
    let data = b"1,?\nx,2\n3,99999999999\n4,\n";
    for (options, data, state) in [
        ("ON_ERROR stop", &data[..], "22P02"),
        ("ON_ERROR ignore, REJECT_LIMIT 1", &data[..], "22P02"),
        ("ON_ERROR ignore", &b"1,2,3\n"[..], "22P04"),
        ("ON_ERROR ignore", &b"1,2\n1,3\n"[..], "23505"),
    ] {
        let error =
            copy_error(&mut client, &format!("COPY t FROM STDIN (FORMAT csv, DEFAULT '?', {options})"), &[data]);
        assert_eq!(error.code().code(), state, "{options}: {error}");
    }
    let mut writer =
        client.copy_in("COPY t FROM STDIN (FORMAT csv, DEFAULT '?', ON_ERROR ignore, REJECT_LIMIT 2)").unwrap();
    writer.write_all(data).unwrap();
    assert_eq!(writer.finish().unwrap(), 2);
    assert_eq!(rows(&mut client, "SELECT a, coalesce(b, 0) FROM t ORDER BY a"), ["1|7", "4|0"]);
}

#[test]
fn latin1_and_win1252_are_converted_both_ways() {
    let folder = Folder::new();
    check_encodings(&mut folder.start().connect());
}

pub fn check_encodings(client: &mut Client) {
    client.batch_execute("CREATE TABLE words (id int PRIMARY KEY, \"größe\" text)").unwrap();
    let data = b"id,gr\xF6\xDFe\n1,Jos\xE9\n2,\"\x80,\xFF\"\n";
    for (encoding, other, second, lacked) in
        [("WIN1252", "LATIN1", "€,ÿ", "0xe2 0x82 0xac"), ("iso-8859-1", "WIN1252", "\u{80},ÿ", "0xc2 0x80")]
    {
        client.batch_execute("DELETE FROM words").unwrap();
        let options = format!("FORMAT csv, ENCODING '{encoding}'");
        let mut writer = client.copy_in(&format!("COPY words FROM STDIN ({options}, HEADER MATCH)")).unwrap();
        writer.write_all(data).unwrap();
        assert_eq!(writer.finish().unwrap(), 2);
        assert_eq!(rows(client, "SELECT * FROM words ORDER BY id"), ["1|José".into(), format!("2|{second}")]);
        let (export, mut exported) =
            (format!("COPY (SELECT * FROM words ORDER BY id) TO STDOUT ({options}, HEADER)"), Vec::new());
        client.copy_out(&export).unwrap().read_to_end(&mut exported).unwrap();
        assert_eq!(exported, data);
        let error = export_error(client, &format!("COPY words TO STDOUT (ENCODING '{other}')"));
        assert!(error.contains("22P05") && error.contains(lacked), "{error}");
    }
    let error = copy_error(client, "COPY words FROM STDIN (ENCODING 'WIN1252')", &[b"3\t\xE9\n4\ta\x81b\n5\tc\n"]);
    assert_eq!((error.code().code(), error.where_()), ("22P05", Some("COPY words, line 2")), "{error}");
    assert_eq!(rows(client, "SELECT count(*) FROM words"), ["2"]);
    for (statement, state) in [
        ("COPY (SELECT 1 AS \"€\") TO STDOUT (HEADER, ENCODING 'LATIN1')", "22P05"),
        ("COPY words TO STDOUT (FORMAT binary, ENCODING 'LATIN1')", "0A000"),
        ("COPY words TO STDOUT (ENCODING 'KOI8R')", "0A000"),
    ] {
        assert!(export_error(client, statement).contains(state), "{statement}");
    }
}

#[test]
fn a_duplicate_key_has_its_line_beside_a_before_trigger() {
    let folder = Folder::new();
    let node = folder.start();
    let mut client = node.connect();
    let setup = "CREATE TABLE t (a int PRIMARY KEY, b int UNIQUE); INSERT INTO t VALUES (0, 0); \
        CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'; \
        CREATE TRIGGER keep BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION keep()";
    client.batch_execute(setup).unwrap();
    let many = String::from_iter((1..=1500).map(|n| format!("{n}\t{n}\n"))) + "1\t-1\n-2\t-2\n";
    for (data, line) in [("1\t1\n0\t2\n0\t3\n", 2), ("1\t1\n2\t2\n3\t1\n4\t4\n", 3), (&many, 1501)] {
        let error = copy_error(&mut client, "COPY t FROM STDIN", &[data.as_bytes()]);
        assert_eq!((error.code().code(), error.where_()), ("23505", Some(&*format!("COPY t, line {line}"))));
    }
}

fn export_error(client: &mut Client, statement: &str) -> String {
    match client.copy_out(statement) {
        Ok(mut reader) => format!("{:?}", reader.read_to_end(&mut Vec::new()).expect_err(statement)),
        Err(error) => format!("{error:?}"),
    }
}

#[test]
fn the_condition_of_a_copy_needs_select_on_its_columns() {
    let folder = Folder::new();
    let node = folder.start();
    let mut client = node.connect();
    client.batch_execute("CREATE TABLE t (id int, secret text); CREATE ROLE loader").unwrap();
    for (granted, condition, is_allowed) in [
        ("INSERT", "true", true),
        ("INSERT", "id > 0", false),
        ("SELECT (id)", "id > 0", true),
        ("SELECT (id)", "secret IS NULL", false),
        ("SELECT", "secret IS NULL", true),
    ] {
        let mut loader = node.connect();
        loader.batch_execute(&format!("GRANT {granted} ON t TO loader; SET ROLE loader")).unwrap();
        let copied = loader.copy_in(&format!("COPY t FROM STDIN WHERE {condition}")).and_then(|rows| rows.finish());
        let code = copied.err().map(|error| error.code().unwrap().code().to_owned());
        assert_eq!(code.as_deref(), (!is_allowed).then_some("42501"), "{granted}: {condition}");
    }
}
