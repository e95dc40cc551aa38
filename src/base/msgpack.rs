//! MessagePack with field names, for the types that derive serde's traits.
//!
//! A derived decoder is large: that of a table takes half a megabyte of machine code. These functions are never inlined, so a
//! crate links to the instance that a lower crate has compiled for a type, as with [`boxed`](super::boxed).

use rmp_serde::{decode, encode};
use serde::{Serialize, de::DeserializeOwned};

/// Appends the encoding of a value.
#[inline(never)]
pub fn append<T: Serialize>(out: &mut Vec<u8>, value: &T) -> Result<(), encode::Error> {
    encode::write_named(out, value)
}

/// The encoding of a value.
pub fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, encode::Error> {
    let mut out = Vec::new();
    append(&mut out, value).map(|()| out)
}

/// The value at the start of the bytes.
#[inline(never)]
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, decode::Error> {
    decode::from_slice(bytes)
}
