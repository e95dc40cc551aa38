//! The property that the unit tests and the fuzz target check on damaged bytes.

use super::{Write, decode};

/// Panics unless a message or record that decodes can be encoded, and then decodes to the same.
pub fn check(bytes: &[u8]) {
    for message in decode(&bytes.to_vec().into()).into_iter().flatten() {
        let mut again = Vec::new();
        message.encode(&mut again);
        assert_eq!(decode(&again.into()).ok(), Some(vec![message]));
    }
    if let Ok(record) = Write::decode(bytes.to_vec().into()) {
        let mut again = Vec::new();
        record.encode(&mut again);
        assert_eq!(Write::decode(again.into()).ok(), Some(record));
    }
}
