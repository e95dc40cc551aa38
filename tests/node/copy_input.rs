//! COPY FROM refuses data that it would otherwise load in part, or as nothing.

use crate::{harness::Folder, long_rows::copy_error, plans::rows};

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
