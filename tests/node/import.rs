//! `distdb import`: ordinary forms of a file load like the clean one, and ambiguous or wrong ones load nothing.

use crate::{
    cluster::{Plan, start_all},
    copy_input::check_encodings,
    harness::{Folder, Node},
    plans::rows,
    shell::{Output, distdb, url},
};
use flate2::{Compression, read::GzEncoder};
use std::io::Read;

const PEOPLE: &str = "CREATE TABLE people (id int PRIMARY KEY, name text, born date, balance numeric(10,2))";
const ALL: &str = "SELECT concat_ws('|', id, name, born, balance) FROM people ORDER BY id";
const CLEAN: &str = "id,name,born,balance\n1,José,1990-03-04,1234.50\n2,\"Roe, Bo\",2001-01-31,-20.25\n";
const LOADED: [&str; 2] = ["1|José|1990-03-04|1234.50", "2|Roe, Bo|2001-01-31|-20.25"];

fn import(node: &Node, table: &str, flags: &str, data: impl AsRef<[u8]>) -> Output {
    let flags: Vec<&str> = flags.split_whitespace().collect();
    distdb(&[&["import", "-", &url(node), "--table", table], &flags[..]].concat(), data.as_ref())
}

/// The clean file with each text replaced.
fn changed(changes: &[(&str, &str)]) -> Vec<u8> {
    let replace = |text: String, (from, to): &(&str, &str)| {
        assert!(text.contains(from), "{from}");
        text.replace(from, to)
    };
    changes.iter().fold(CLEAN.to_string(), replace).into_bytes()
}

fn gzip(text: &str) -> Vec<u8> {
    let mut packed = Vec::new();
    GzEncoder::new(text.as_bytes(), Compression::fast()).read_to_end(&mut packed).unwrap();
    packed
}

fn ordinary_forms() -> Vec<Vec<u8>> {
    let header = "id,name,born,balance\n";
    let json = "{\"id\": 1, \"Name\": \"Jos\\u00e9\", \"born\": \"1990-03-04\", \"balance\": 1234.5}\n\n\
        {\"balance\": \"-20.25\", \"id\": 2.0, \"Name\": \"Roe, Bo\", \"born\": \"31 Jan 2001\"}";
    vec![
        CLEAN.into(),
        json.into(),
        format!("[{}]", json.replace("\n\n", ",")).into(),
        format!("[\r\n{}\r\n]\r\n", json.replace("\n\n", ",").replace(", \"", ",\r\n  \"")).into(),
        [gzip(&CLEAN[..5]), gzip(&CLEAN[5..])].concat(),
        format!("# a, b, c, \"d\n#\n{CLEAN}").into(),
        format!("# a, b, c, d\n# {CLEAN}").into(),
        format!("\u{feff}{CLEAN}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        changed(&[(header, "\u{feff}")]),
        changed(&[(header, "\u{feff}ID , Name,BORN,balance\r\n"), ("50\n", "50\r")]),
        changed(&[(",", ";"), ("; ", ", "), ("1234.50", "1.234,50"), ("20.25", "20,25")]),
        changed(&[(",", "\t"), ("\t ", ", ")]),
        changed(&[(",", "|"), ("| ", ", "), ("id|", "sep=|\nid|")]),
        changed(&[(",", ", "), (",  ", ", ")]),
        changed(&[("\n", ",\n\n"), ("25,\n", "25,\n,,,,\n  \n")]),
        changed(&[("id,", "Report \"Q1,,,\nExported,2024-01-01,,\n\nid,"), ("25\n", "25\nTotal,,,1214.25\n")]),
        changed(&[("balance\n", "balance\n--,--,--,--\n"), ("50\n", &format!("50\n{header}"))]),
        changed(&[("1,J", "1.0,J"), ("1234.50", "\"1,234.50\""), ("-20.25", "(20.25)")]),
        changed(&[("1234.50", "1.2345e3"), ("-20.25", "−20.25")]),
        changed(&[("1990-03-04", "04.03.1990"), ("2001-01-31", "31.01.2001")]),
        changed(&[("1990-03-04", "3/4/1990"), ("2001-01-31", "1/31/2001")]),
        changed(&[("1990-03-04", "32936"), ("2001-01-31", "36922")]),
        "balance,x,born,name,id\n1234.5,a,1990-03-04,José,1\n-20.25,b,2001-01-31,\"Roe, Bo\",2".into(),
    ]
}

#[test]
fn ordinary_forms_load_like_the_clean_file() {
    let folder = Folder::new();
    let node = folder.start();
    let mut client = node.connect();
    client.batch_execute(PEOPLE).unwrap();
    for data in ordinary_forms() {
        let (output, shown) = (import(&node, "people", "", &data), String::from_utf8_lossy(&data));
        assert_eq!(output.out, "imported 2 rows into people\n", "{shown}\n{output:?}");
        assert_eq!(rows(&mut client, ALL), LOADED, "{shown}");
        client.batch_execute("DELETE FROM people").unwrap();
    }
    let file = folder.path().join("people.csv");
    std::fs::write(&file, "id,name,balance\n1,n/a,n/a\n2,\"\",\n3,,\"\"\n4,\" a\\\t\"\"\r\n\",1\n").unwrap();
    let output = distdb(&["import", file.to_str().unwrap(), &url(&node), "-t", "PUBLIC.People"], b"");
    assert!(output.err.contains("default: \"born\"") && output.err.contains("read 1 value such as n/a"), "{output:?}");
    assert_eq!(rows(&mut client, ALL), ["1|n/a", "2|", "3", "4| a\\\t\"\r\n|1.00"]);
}

#[test]
fn an_ambiguous_file_stops_and_names_the_flag_that_settles_it() {
    let folder = Folder::new();
    let node = folder.start();
    let mut client = node.connect();
    client.batch_execute(PEOPLE).unwrap();
    let cyrillic = b"id,name\n1,\xCF\xF0\xE8\xE2\xE5\xF2 \xEC\xE8\xF0\n";
    let cases: [(&[u8], &str, &str, &str); 18] = [
        (b"id,name\n1,Z\xFCrich\n", "windows-1252", "--encoding windows-1252", "1|Zürich"),
        (b"i\0d\0\n\x001\0\n\0", "windows-1252", "--encoding utf-16le", "1"),
        (b"id;name;balance\n1,0;a;52.520\n", "column balance", "--decimal comma", "1|a|52520.00"),
        (b"id,name,balance\n\"1,0\",a,52.520\n", "column balance", "--decimal comma", "1|a|52520.00"),
        (b"id,name\n1,\\N\n", "line 2", "--format copy-csv", "1|\\N"),
        (b"id\tname\n1\tC:\\new\n", "line 2", "--tidy", "1|C:\\new"),
        (b"{\"id\": 1, \"name\": NaN}\n", "line 1, column name", "--null NaN", "1"),
        (b"id,born\n\n1,03/04/1990\n", "line 3, column born", "--date-order dmy", "1|1990-04-03"),
        (b"id,born\n1,04-Mar-65\n", "line 2, column born", "--years-from 1950", "1|1965-03-04"),
        (b"id,born\n1,2001\n", "line 2, column born", "--serial-dates 1900", "1|1905-06-23"),
        (b"id;balance\n1;1.234\n", "line 2, column balance", "--decimal comma", "1|1234.00"),
        (b"name,id\nAnn,1\nTotal,2\n", "line 3", "--totals skip", "1|Ann"),
        (b"id,name\n-,(text)\nno.,x\n1,Ann\n", "line 3", "--skip-lines 2-3", "1|Ann"),
        (b"id,name\n1,\"Big\" Al\n", "line 2", "--no-quotes", "1|\"Big\" Al"),
        (b"id,nome\n1,Ann\n", "no column for \"nome\"", "--map nome=name", "1|Ann"),
        (b"Ann,x,1\n", "3 fields for 4 columns", "--columns name,,id", "1|Ann"),
        (b"who,no\nAnn,1\n", "line 1", "--header --columns name,id", "1|Ann"),
        (cyrillic, "line 2", "--encoding windows-1251", "1|Привет мир"),
    ];
    for (data, place, flags, loaded) in cases {
        let (output, flag) = (import(&node, "people", "", data), flags.split(' ').next().unwrap());
        assert!(output.status == 1 && output.err.contains(place) && output.err.contains(flag), "{flags}: {output:?}");
        assert_eq!(import(&node, "people", flags, data).status, 0, "{flags}");
        assert_eq!(rows(&mut client, ALL), [loaded]);
        client.batch_execute("DELETE FROM people").unwrap();
    }
}

#[test]
fn a_wrong_file_names_its_line_and_loads_nothing() {
    let folder = Folder::new();
    let node = folder.start();
    let mut client = node.connect();
    client.batch_execute(PEOPLE).unwrap();
    let deep = format!("{{\"id\": {}", "[".repeat(100_000));
    let packed = gzip(CLEAN);
    let cases: [(&[u8], &str); 19] = [
        (b"[[1,2],[3,4]]", "line 1, element 1: invalid JSON"),
        (b"", "the file is empty"),
        (b"PK\x03\x04", "workbook"),
        (b"id,name\n1,\"a\n\nb\"\n\n1,c\n", "line 6: duplicate key"),
        (b"id,name\n1,a\n99999999999,b\n", "line 3, column id"),
        (b"id,name\n1,a\n2,\"b\n3,c\n", "line 3: the quote of field 2 is never closed"),
        (b"id,name,born\n1,a,\n2,Roe, Bo,\n3,c,\n", "line 3: 4 fields instead of 3"),
        (b"id,name\n1,a\n2", "line 3: 1 field instead of 2"),
        (b"id,name\n1,\xC3\xA9\n2,\xE9\n", "line 3: the text is not valid UTF-8"),
        (b"id,born\n1,31/01/2001\n2,01/31/2001\n", "another order of day and month than \"31/01/2001\" in line 2"),
        (b"id;balance\n1;1,5\n2;1.5\n", "another decimal mark than \"1,5\" in line 2"),
        (b"id,name\n1.5\x1b,a\n", "\"1.5\\u{1b}\" is not a number"),
        (b"{\"id\": 1}\n{\"id\": 2, \"id\": 3}\n", "line 2: the key \"id\" appears twice"),
        (b"[{\"id\": 1}, 2]", "line 1, element 2: invalid JSON"),
        (b"[{\"id\": 1},\n{\"id\": 1}]", "line 2, element 2: duplicate key"),
        (b"[{\"id\": 1},", "never closed"),
        (b"[{\"id\": 1}]\n[{\"id\": 2}]", "line 2: invalid JSON: there is text after the array"),
        (&packed[..packed.len() - 4], "cannot decompress"),
        (deep.as_bytes(), "line 1: invalid JSON"),
    ];
    for (data, message) in cases {
        let output = import(&node, "people", "", data);
        assert!(output.status == 1 && output.err.contains(message) && output.err.contains("hint: "), "{output:?}");
    }
    assert_eq!(import(&node, "people", "--dry-run", CLEAN).out, "would import 2 rows into people\n");
    assert_eq!(rows(&mut client, "SELECT count(*) FROM people"), ["0"]);
    assert!(import(&node, "peple", "", CLEAN).err.contains("--create"));
}

#[test]
fn a_new_table_gets_types_that_keep_every_value() {
    let folder = Folder::new();
    let node = folder.start();
    let mut client = node.connect();
    let data = "No.;Zip;IP;Price (€);Big;Day;At;OK;\"a\"\"; b\"\n\
        1;01067;192.168.100.200;1.000;1;31.01.2001;2001-01-31T10:00+01:00;TRUE;1\n\
        2;10115;192.168.100.201;2,5;99999999999999999999;n/a;2001-01-31 10:00Z;false;2\n";
    let output = import(&node, "fresh", "--create --primary-key no --type a_b=smallint", data);
    let definition = "(\"no\" bigint, \"zip\" text, \"ip\" text, \"price_€\" numeric, \"big\" numeric, \"day\" date, \
        \"at\" timestamptz, \"ok\" boolean, \"a_b\" smallint, PRIMARY KEY (\"no\"))";
    assert!(output.status == 0 && output.err.contains(definition), "{output:?}");
    let first = "1|01067|192.168.100.200|1000|1|2001-01-31|2001-01-31 09:00:00+00|t|1";
    assert_eq!(rows(&mut client, "SELECT * FROM fresh WHERE no = 1"), [first]);

    let data = "{\"n\": 0.12345678901234567890123, \"s\": \"007\", \"j\": {\"a\": 1}}\n{\"j\": \"x\", \"a\": [\"b\\\"\", null]}\n";
    assert_eq!(import(&node, "objects", "--create --type a=text[]", data).status, 0);
    let loaded = rows(&mut client, "SELECT concat_ws('|', n, s, j, a) FROM objects ORDER BY n");
    assert_eq!(loaded, ["0.12345678901234567890123|007|{\"a\": 1}", "\"x\"|{\"b\\\"\",NULL}"]);
}

/// The file takes many chunks, so most of it has reached the node when the last row fails.
fn check_all_or_nothing(writer: &Node, reader: &Node) {
    let lines: String = (0..10_000).map(|id| format!("{id},{id:é>40},1/2/2003\r\n")).collect();
    for last in ["0,again,1/31/2003", "-1,no date,31/31/2003"] {
        let output = import(
            writer,
            "big",
            "--create --primary-key id --type day=date --date-order mdy",
            format!("id,a,day\r\n{lines}{last}"),
        );
        assert!(output.status == 1 && output.err.contains("line 10002"), "{output:?}");
        assert_eq!(rows(&mut reader.connect(), "SELECT count(*) FROM pg_class WHERE relname = 'big'"), ["0"]);
    }
    // Only the last row shows the order of day and month.
    let output = import(writer, "big", "--create --primary-key id", format!("id,a,day\r\n{lines}-1,x,1/31/2003"));
    assert_eq!(output.out, "imported 10001 rows into big\n", "{output:?}");
    let summary = "SELECT count(*), sum(length(a)), min(day) FROM big";
    assert_eq!(rows(&mut reader.connect(), summary), ["10001|400001|2003-01-02"]);
}

#[test]
fn an_import_is_all_or_nothing() {
    let folder = Folder::new();
    let node = folder.start();
    check_all_or_nothing(&node, &node);
}

#[test]
fn imports_work_in_a_cluster() {
    let plan = Plan::new();
    let nodes = start_all(&plan);
    check_all_or_nothing(&nodes[1], &nodes[2]);
    check_conflicts_and_rejects(&nodes[1]);
    check_exports(&nodes[0]);
    check_encodings(&mut nodes[0].connect());
}

#[test]
fn a_new_table_keeps_lists_and_leaves_out_comments() {
    let folder = Folder::new();
    let node = folder.start();
    let mut client = node.connect();
    let lists = "id,tags\n1,\"1,2\"\n2,7\n";
    let typed = "u,t,d\n6BA7B810-9DAD-11D1-80B4-00C04FD430C8,1:30 PM,3:45\n";
    let long = format!("[{{\"a\": \"],\\\"\\\\\"}},{}{{\"a\": \"é\"}}]", " ".repeat(200_000));
    for (data, flags, note, loaded) in [
        (lists, "", "could be a list", "1|1,2 2|7"),
        (lists, "--decimal comma", "numeric", "1|1.2 2|7"),
        ("id;n\n1;1,2\n", "", "decimal comma", "1|1.2"),
        ("# exported\n# by x, y\nid,name\n1,a\n", "", "(\"id\" bigint, \"name\" text)", "1|a"),
        ("# by x, y\n# id,name\n1,a\n", "", "(\"id\" bigint, \"name\" text)", "1|a"),
        ("#,name\n#a,b\n", "", "(\"column_1\" text, \"name\" text)", "#a|b"),
        ("# a,b\nc,d\n", "--header", "(\"a\" text, \"b\" text)", "c|d"),
        ("a\n\"1001,2,3\"\n", "", "text", "1001,2,3"),
        ("id,n\n1,\"3,05\"\n2,\"1,2\"\n", "", "numeric", "1|3.05 2|1.2"),
        ("#id,\"last, first\"\na,b\nc,d\n", "", "last_first", "a|b c|d"),
        ("#tag,owner\n#a,b\nc,d\n", "", "owner", "#a|b c|d"),
        ("#id,n\na,NaN\nb,1\n", "", "numeric", "a|NaN b|1"),
        ("#id,n\na,unknown\nb,1\n", "--header", "\"n\" text", "a|unknown b|1"),
        ("id,n\na,unknown\nb,1\n", "", "\"n\" text", "a|unknown b|1"),
        ("# note,,\na,b,c\nx,y,z\n", "", "above the header", "x|y|z"),
        (typed, "", "uuid, \"t\" time, \"d\" text", "6ba7b810-9dad-11d1-80b4-00c04fd430c8|13:30:00|3:45"),
        (long.as_str(), "", "text", "],\"\\ é"),
    ] {
        let output = import(&node, "t", &format!("--create {flags}"), data);
        assert!(output.status == 0 && output.err.contains(note), "{loaded}: {output:?}");
        assert_eq!(rows(&mut client, "SELECT * FROM t ORDER BY 1").join(" "), loaded);
        client.batch_execute("DROP TABLE t").unwrap();
    }
    for start in ["# a,b\nc,d", "#a,b", "# of a,b", "% by x,y", "By Smith, John", "Report,Sales\n", "Title\n# by x, y"]
    {
        let output = import(&node, "t", "--create", format!("{start}\nid,name\n1,a\n"));
        assert!(
            output.status == 1 && output.err.contains("cannot tell whether this is the header"),
            "{start}: {output:?}"
        );
    }
    client.batch_execute("CREATE TABLE t (id text, name text)").unwrap();
    let output = import(&node, "t", "--on-conflict skip", "# id,name\na,name\nb,c\n");
    assert!(output.out == "imported 2 rows into t\n" && output.err.contains("no primary key"), "{output:?}");
    let file = folder.path().join("2024 Sales.CSV.gz");
    std::fs::write(&file, gzip(CLEAN)).unwrap();
    let output = distdb(&["import", file.to_str().unwrap(), &url(&node), "--create"], b"");
    assert_eq!(output.out, "imported 2 rows into \"2024_sales\"\n", "{output:?}");
    assert!(distdb(&["import", "-", &url(&node), "--create"], CLEAN.as_bytes()).err.contains("--table"));
}

/// Each export of one row at a time, and of all: it loads unchanged, or else with the flag that the error names.
fn check_exports(node: &Node) {
    let mut client = node.connect();
    let schema = r#"CREATE TYPE level AS ENUM ('none', 'NA', 'high'); CREATE DOMAIN doc AS jsonb;
        CREATE TABLE source (n int, t text, e level, b bytea, j doc); CREATE TABLE target (LIKE source);
        INSERT INTO source VALUES (1, E'a\nb', 'none', '\x5c41', 'null'), (2, 'C:\dir', 'NA', '', '"1"'), (3, '', 'high', '', '1'),
            (4, '  x', NULL, NULL, NULL), (5, ' ', NULL, NULL, NULL), (6, '\N', 'NA', '', '1'), (7, '"q"', 'NA', '', '1'),
            (8, '=1+1', 'NA', '', '1'), (9, $$'=1$$, 'NA', '', '1'), (NULL, NULL, NULL, NULL, NULL), (NULL, '-', NULL, NULL, NULL)"#;
    client.batch_execute(schema).unwrap();
    let first = "n = 1 OR n IS NULL".to_owned();
    for filter in (2..10).map(|n| format!("n = {n}")).chain([first, "true".into()]) {
        let query = format!("SELECT * FROM source WHERE {filter} ORDER BY n");
        for (statement, flag) in [
            (format!("COPY ({query}) TO STDOUT"), "--format copy-text"),
            (format!("COPY ({query}) TO STDOUT (HEADER)"), "--format copy-text"),
            (format!("COPY ({query}) TO STDOUT (FORMAT csv, HEADER)"), "--format copy-csv"),
            (query.clone(), "--format distdb-csv"),
        ] {
            let file = distdb(&["sql", &url(node), "--csv", "-c", &statement], b"").out;
            let mut output = import(node, "target", "", &file);
            if output.status != 0 {
                assert!(output.err.contains("--format "), "{file}{output:?}");
                output = import(node, "target", flag, &file);
            }
            let expected = rows(&mut client, &format!("SELECT s::text FROM ({query}) s ORDER BY 1"));
            assert_eq!(rows(&mut client, "SELECT target::text FROM target ORDER BY 1"), expected, "{file}{output:?}");
            client.batch_execute("DELETE FROM target").unwrap();
        }
    }
}

#[test]
fn exports_are_read_back_unchanged() {
    let folder = Folder::new();
    check_exports(&folder.start());
}

#[test]
fn a_new_table_is_not_guessed() {
    let folder = Folder::new();
    let node = folder.start();
    let mut client = node.connect();
    let uuid = "6ba7b810-9dad-11d1-80b4-00c04fd430c8";
    let (typed, as_loaded) = (format!("{uuid},true\n"), format!("{uuid}|t"));
    // Without a flag the file loads at once.
    for (data, flags, loaded) in [
        ("a@x.org,Ann\nb@x.org,Bo\n", "--no-header", "a@x.org|Ann b@x.org|Bo"),
        (typed.as_str(), "--no-header", as_loaded.as_str()),
        ("A-1,t\nB-22,f\n", "--no-header", "A-1|t B-22|f"),
        ("Ann,Rome\nBo,Rome\n", "--no-header", "Ann|Rome Bo|Rome"),
        ("+44 20 7946 0000,Ann\n+49 30 1234,Bo\n", "--no-header", "+44 20 7946 0000|Ann +49 30 1234|Bo"),
        ("0a1b2c,Ann\nff00e,Bo\n", "--no-header", "0a1b2c|Ann ff00e|Bo"),
        ("Place,0-17\nRome,5\n", "", "Rome|5"),
        ("n\tt\n1\ta\\\\b\n\tc\n", "--format copy-text --type n=text", "|c 1|a\\b"),
        ("Name,Mail\nAnn,a@x.org\n", "", "Ann|a@x.org"),
        ("id,n\n1,\"10,100,200\"\n", "--type n=text", "1|10,100,200"),
        ("id,n\n1,555.123.456\n", "--type n=text", "1|555.123.456"),
        ("id,n\n1,\"1,250\"\n", "--decimal comma", "1|1.250"),
        ("n,price\n\"1,250\",9.90\n\"2,000,000\",1\n", "", "1250|9.90 2000000|1"),
        ("n\n1\n12e3\n", "", "1 12e3"),
        ("a,b\n31.01.2001,03/04/2001\n", "--date-order mdy --type a=text", "31.01.2001|2001-03-04"),
        ("a,b\n1, x\n,\n", "--tidy", "1|x"),
        ("a,b\r\n1, x\r\n,\r\n", "", "1| x"),
        ("a,b\nx,y\na,b\n", "--format copy-csv", "a|b x|y"),
        ("a\tb\r\n1\tC:\\new\r\n", "", "1|C:\\new"),
    ] {
        if let Some(flag) = flags.split(' ').next().filter(|flag| !flag.is_empty()) {
            let output = import(&node, "t", "--create", data);
            assert!(output.status == 1 && output.err.contains(flag), "{data}: {output:?}");
        }
        let output = import(&node, "t", &format!("--create {flags}"), data);
        assert_eq!(output.status, 0, "{data}: {output:?}");
        assert_eq!(rows(&mut client, "SELECT * FROM t ORDER BY 1").join(" "), loaded);
        client.batch_execute("DROP TABLE t").unwrap();
    }
}

#[test]
fn footers_line_ends_in_values_and_rejects_are_not_misread() {
    let folder = Folder::new();
    let node = folder.start();
    let mut client = node.connect();
    client.batch_execute("CREATE TABLE one (t text); CREATE TABLE two (id int, t text)").unwrap();
    for (table, data) in [("one", " t \n---\n a\n(1 row)\n\n"), ("two", "1,\"a\r\nb\"\n,\n")] {
        let output = import(&node, table, "", data);
        assert!(output.status == 1 && output.err.contains("--format copy-csv"), "{output:?}");
    }
    let (file, encoding) = (folder.path().join("rejects"), "--encoding windows-1252");
    let output = import(&node, "two", &format!("{encoding} --rejects {}", file.display()), b"id,t\nx,Z\xFCrich\n");
    assert_eq!(output.status, 0, "{output:?}");
    let corrected = std::fs::read_to_string(&file).unwrap().replace('x', "1");
    assert_eq!(import(&node, "two", encoding, corrected).status, 0);
    assert_eq!(rows(&mut client, "SELECT t FROM two"), ["Zürich"]);
}

#[test]
fn json_keeps_labels_and_stops_at_a_misspelt_key() {
    let folder = Folder::new();
    let node = folder.start();
    let mut client = node.connect();
    client.batch_execute("CREATE TYPE level AS ENUM ('none'); CREATE TABLE t (id int, name level)").unwrap();
    let data = "{\"id\": 1, \"name\": \"none\"}\n{\"id\": 3, \"nmae\": \"c\"}\n";
    let output = import(&node, "t", "", data);
    assert!(output.status == 1 && output.err.contains("line 2") && output.err.contains("--map 'nmae='"), "{output:?}");
    assert_eq!(import(&node, "t", "--map nmae=", data).status, 0);
    assert_eq!(rows(&mut client, "SELECT concat_ws('|', id, name) FROM t ORDER BY 1"), ["1|none", "3"]);
}

#[test]
fn records_are_loaded_as_the_key_value_calls_store_them() {
    let folder = Folder::new();
    let node = folder.start();
    for (flags, data) in [
        ("", "partition_key,value\nn/a,C:\\dir\nb,old\n"),
        ("--create --on-conflict update", "partition_key,clustering_key,value\nb,,\\x41\n"),
    ] {
        let output = import(&node, "kv.records", flags, data);
        assert_eq!(output.status, 0, "{output:?}");
    }
    let all = "SELECT convert_from(partition_key || '=' || clustering_key || value, 'UTF8') FROM kv.records ORDER BY 1";
    assert_eq!(rows(&mut node.connect(), all), ["b=A", "n/a=C:\\dir"]);
}

fn check_conflicts_and_rejects(node: &Node) {
    let (folder, mut client) = (Folder::new(), node.connect());
    for mode in ["raft", "leader", "multi"] {
        let columns = "id int PRIMARY KEY, name varchar(4) NOT NULL, day date";
        client.batch_execute(&format!("CREATE TABLE {mode} ({columns}) WITH (replication = '{mode}')")).unwrap();
        let (file, bad) = (folder.path().join(mode), "1,a\n5,\"too\nlong\"\nx,a\n6\n7,\n");
        let rejects = format!("--rejects {}", file.display());
        // A doubt about the whole file is not a row's fault.
        assert_eq!(import(node, mode, &rejects, "id,name,day\nx,a,\n8,a,\n9,a,03/04/2001\n").status, 1);
        // An absent key keeps the column's value, and a null clears it.
        let sparse = r#"[{"id":3,"name":"d","day":"2002-02-02"}, {"id":1,"name":"e"}, {"id":3,"name":"d","day":null}]"#;
        let mixed = format!("id,name\n4,f\n{bad}8,g");
        for (flags, data, summary) in [
            ("--dry-run", "id,name\n1,a\n", "would import 1 row into T"),
            ("", "id,name,day\n1,a,2001-01-31\n", "imported 1 row into T"),
            ("--on-conflict skip", "id,name\n1,b\n2,'\\\n2,c\n", "imported 1 row into T, 2 skipped"),
            ("--on-conflict update", "id,name\n1,c\n3,d\n1,e\n", "imported 3 rows into T"),
            ("--on-conflict update", sparse, "imported 3 rows into T"),
            (rejects.as_str(), mixed.as_str(), "imported 2 rows into T, 5 rejected"),
        ] {
            let output = import(node, mode, flags, data);
            assert_eq!(output.out.trim_end(), summary.replace('T', mode), "{output:?}");
            assert_eq!(output.err.contains("not atomic"), mode == "multi" && flags != "--dry-run");
        }
        for (flags, data, message) in [
            (rejects.as_str(), "id,name\n9,a\n", "exists already"),
            ("--on-conflict update", "id,name\n1,z\n9,\n", "line 3"),
            ("--on-conflict update", "name\nz\n", "must have the primary key"),
        ] {
            let output = import(node, mode, flags, data);
            assert!(output.status == 1 && output.err.contains(message), "{output:?}");
        }
        assert_eq!(std::fs::read_to_string(&file).unwrap(), format!("id,name\n{bad}"));
        let loaded = rows(&mut client, &format!("SELECT concat_ws('|', id, name, day) FROM {mode} ORDER BY id"));
        assert_eq!(loaded, ["1|e|2001-01-31", "2|'\\", "3|d", "4|f", "8|g"], "{mode}");
    }
}

#[test]
fn conflicts_and_rejected_rows_are_handled_in_every_mode() {
    let folder = Folder::new();
    check_conflicts_and_rejects(&folder.start());
}

#[test]
fn the_whole_file_is_checked_before_a_multi_leader_table_is_written() {
    let folder = Folder::new();
    let node = folder.start();
    let mut client = node.connect();
    client
        .batch_execute("CREATE TABLE m (id int PRIMARY KEY, n gcounter, a text) WITH (replication = 'multi')")
        .unwrap();
    client.batch_execute("INSERT INTO m VALUES (0, 1)").unwrap();
    // Two batches.
    let lines: String = (1..=30).map(|id| format!("{id},2,{}\n", "x".repeat(10_000))).collect();
    for last in ["0,1,", "1,1,", "31,-1,", "99999999999,1,", "31,x,"] {
        let output = import(&node, "m", "", format!("id,n,a\n{lines}{last}"));
        assert!(output.status == 1 && output.err.contains("line 32"), "{output:?}");
        assert_eq!(rows(&mut client, "SELECT count(*) FROM m"), ["1"], "{output:?}");
    }
    assert_eq!(import(&node, "m", "", format!("id,n,a\n{lines}")).out, "imported 30 rows into m\n");
    assert_eq!(rows(&mut client, "SELECT count(*), sum(n) FROM m"), ["31|61"]);
}

#[test]
fn rows_between_stray_quotes_are_not_joined_without_a_flag() {
    let folder = Folder::new();
    let node = folder.start();
    let mut client = node.connect();
    let mut load = |flags: &str, data: &str| {
        client.batch_execute("DROP TABLE IF EXISTS t").unwrap();
        let output = import(&node, "t", &format!("--create {flags}"), data);
        output.out + &output.err
    };
    let films = "id\ttitle\tyear\n1\t\"Open\t1992\n2\tBetween\t\n3\tInch 12\"\t1994\n";
    assert!(load("--quotes", films).contains("imported 1 row "));
    let with_commas = films.replace('\t', ",").replace('\n', "\r\n");
    assert!(load("--format csv", &with_commas).contains("imported 1 row "));
    assert!(load("", "a,b\nk,\"l\nm,n\"\nx,\"y\nu,v\nz,w\"\n").contains("line 4: this could be"));
    for (flags, year) in [("--null ?", "?"), ("", "NaN")] {
        let told = load(flags, &format!("id\ttitle\tyear\n1\t\"Open\t{year}\n2\tInch 12\"\t1994\n"));
        assert!(told.contains("line 2: this could be"), "{year}: {told}");
    }
    for data in [films, with_commas.as_str(), "a|b\nx|\"y\nz|w\"\nu|v\n", "a,b,c\n\"x,y,z\nu,v\",w\nk,l,m\n"] {
        let told = load("", data);
        assert!(told.contains("line 2: this could be") && told.contains("--no-quotes"), "{data}: {told}");
        assert!(load("--no-quotes", data).contains("imported 3 rows"), "{data}");
    }
    for (whole, ragged) in [("Between\t", "Between"), ("Between", "Be\ttween"), ("2\tBetween\t", "x"), ("\t1992", "")] {
        let data = films.replace(whole, ragged);
        for data in [data.replace('\t', ","), data] {
            assert!(load("", &data).contains("line 2: this could be"), "{data}");
        }
    }
    let told = load("", "id\ttitle\tyear\n1\t\"Open\n2\tInch 12\"\t1994\n");
    assert!(told.contains("imported 1 row ") && told.contains("read 2 lines from line 2"), "{told}");
    let rows = String::from_iter((2..6).map(|id| format!("{id}\tB\t1992\n")));
    let ragged_end = format!("id\ttitle\tyear\n1\t\"Open\t1990\n{rows}Inch 12\"\t1994\n7\tC\t1999\n");
    assert!(load("", &ragged_end).contains("line 2: this could be"));
    let twice = "id\ttitle\tyear\n1\t\"Open\t1990\n2\tB\t1992\n3\tInch 12\"\t1994\n4\t\"Open\n5\tInch\"\t1999\n";
    assert!(load("", twice).contains("line 2: this could be"));
    for data in [
        "id\tcode\n1\t\"func a() {\n\treturn\n}\"\n2\tx\n",
        "id,note\n1,\"Prices:\n1,200 for A\nthanks\"\n2,x\n",
        "id,note\n1,\"one\ntwo,three\nfour\"\n2,x\n",
        "name\tcode\nk\t\"if a:\n\tb\nc\nd\ne\"\nl\tx\n",
        "id\tnote\n1\t\"one\ntwo\"\n2\tx\n",
        "id,note\n1,\"one\ntwo,three\"\n2,x\n",
        "name,address\nAnn,\"1 Main St\nSalem, OR\"\nBo,x\n",
        "a,b\nx,\"y\nz,w\"\nu,\"v,v\"\n",
        "note\n\"one\ntwo\"\nx\n",
        "\"my\nnote\"\none\ntwo\n",
        "address,name\n\"Flat 2,\n1 Main St,\nSalem\",Ann\nx,Bo\n",
        "name,address\nAnn,\"1 Main St\nSalem,OR\"\nBo,x\n",
        "name,doc\nk,\"{\"\"a\"\":1\n,\"\"b\"\":2\n,\"\"c\"\":3}\"\nl,x\n",
        "\"id\",\"note\"\n1,\"price\n1,000\"\n2,\"x\"\n",
    ] {
        assert!(load("", data).contains("imported 2 rows"), "{data}");
    }
}

#[test]
fn json_may_have_the_numbers_that_python_adds() {
    let folder = Folder::new();
    let node = folder.start();
    let mut client = node.connect();
    client.batch_execute("CREATE TABLE t (a text, b float8, c float8[])").unwrap();
    let output = import(&node, "t", "", r#"{"a": "é\" NaN", "b": NaN, "c": [-Infinity, 1, Infinity]}"#);
    assert_eq!(
        rows(&mut client, "SELECT concat_ws('|', a, b, c) FROM t"),
        ["é\" NaN|NaN|{-Infinity,1,Infinity}"],
        "{output:?}"
    );
    assert!(import(&node, "t", "", r#"{"b": 1NaN}"#).err.contains("invalid JSON"));
}
