//! The stored form of a change journal, and its filter of written keys.

use distdb::{
    base::{
        ids::{StorageId, TableId},
        time::Timestamp,
    },
    coordinator::for_tests::{EXACT_MAX, Emptied, Entry, FILTER_BYTES, Message, RowEntry, Truncate, WrittenKeys},
};

#[test]
fn entries_keep_their_stored_form() {
    let row = |old_key, new_key, old_row| Entry::Row(RowEntry { old_key, new_key, old_row });
    let (a, b) = (Some(&b"a"[..]), Some(&b"b"[..]));
    let tables = vec![Emptied { table: TableId(7), old: StorageId(100), new: StorageId(101) }];
    let message = Message { is_transactional: true, lsn: Timestamp(5), prefix: "p", content: b"" };
    for (entry, stored) in [
        (row(None, a, None), &b"\x02\x01a"[..]),
        (row(a, a, None), b"\x05\x01a"),
        (row(a, None, b), b"\x09\x01a\x01b"),
        (row(a, b, a), b"\x0b\x01a\x01b\x01a"),
        (Entry::Truncate(Truncate { cascade: false, restart_identity: true, tables }), b"\x10\x02\x01\x07de"),
        (Entry::Message(message), b"\x11\x01\x05\x01p\x00"),
    ] {
        assert_eq!(entry.encode(), stored);
        assert_eq!(Entry::decode(stored).unwrap(), entry);
        assert!(Entry::decode(&stored[..stored.len() - 1]).is_err());
    }
}

#[test]
fn it_has_every_added_key_and_few_others() {
    for count in [10, 10 * EXACT_MAX] {
        let mut keys = WrittenKeys::default();
        (0..count).for_each(|number| keys.add(&number.to_be_bytes()));
        assert!((0..count).all(|number| keys.may_have(&number.to_be_bytes())));
        assert!((count..2 * count).filter(|number| keys.may_have(&number.to_be_bytes())).count() <= count / 100);
        assert!(keys.bytes() <= FILTER_BYTES);
    }
}
