//! `crypt` and `gen_salt` of the extension `pgcrypto`, with the schemes bcrypt (`$2a$`) and MD5 (`$1$`).
//!
//! The caller chooses the cost of bcrypt, up to days of work. So the loop over its rounds is here, where it can yield the core and
//! be cancelled.

use super::{Call, bytea, integer, text};
use crate::{
    base::{fiber, sqlstate::SqlState, value::Value},
    error::{Error, Result},
    sql::expr::{
        host::{self, HostCall},
        kinds::{INT4, TEXT},
        registry::{Entry, scalar},
    },
};
use base64::{
    Engine, alphabet,
    engine::{GeneralPurpose, general_purpose::NO_PAD},
};
use blowfish::Blowfish;
use md5::{Digest, Md5};
use std::ops::RangeInclusive;

pub(crate) const ENTRIES: &[Entry] = &[
    scalar("crypt", &[TEXT, TEXT], TEXT, crypt).overridable().of_extension("pgcrypto"),
    scalar("gen_salt", &[TEXT], TEXT, gen_salt).volatile().on_coordinator().overridable().of_extension("pgcrypto"),
    scalar("gen_salt", &[TEXT, INT4], TEXT, gen_salt)
        .volatile()
        .on_coordinator()
        .overridable()
        .of_extension("pgcrypto"),
];

const BCRYPT_BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::BCRYPT, NO_PAD.with_decode_allow_trailing_bits(true));
const MD5_DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// The logarithms of bcrypt's number of rounds.
const COSTS: RangeInclusive<i64> = 4..=31;
const DEFAULT_COST: i64 = 6;
const BCRYPT_KEY_BYTES: usize = 72;
/// The work of one round, in the units of [`fiber::charge`].
const BCRYPT_ROUND_UNITS: usize = 60_000;
const MD5_SALT_BYTES: usize = 8;

fn invalid(message: &str, hint: &str) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(hint)
}

fn other_scheme() -> Error {
    Error::unsupported("this scheme of password hashing").with_hint("Use gen_salt('bf'), whose salts begin with $2a$.")
}

fn gen_salt(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let cost = if arguments.len() > 1 { integer(arguments, 1)? } else { 0 };
    let random = [host::call(HostCall::RandomBytes(16))?];
    let random = bytea(&random, 0)?;
    match (text(arguments, 0)?.to_ascii_lowercase().as_str(), if cost == 0 { DEFAULT_COST } else { cost }) {
        ("bf", cost) if COSTS.contains(&cost) => {
            Ok(Value::text(format!("$2a${cost:02}${}", BCRYPT_BASE64.encode(random))))
        }
        ("bf", _) => Err(invalid("gen_salt: Incorrect number of rounds", "Give a number from 4 to 31.")),
        ("md5", _) => {
            let salt: String = random.iter().take(MD5_SALT_BYTES).map(|byte| md5_digit(u32::from(*byte))).collect();
            Ok(Value::text(format!("$1${salt}")))
        }
        ("des" | "xdes" | "sha256crypt" | "sha512crypt", _) => Err(other_scheme()),
        _ => Err(invalid("gen_salt: Unknown salt algorithm", "Use bf or md5.")),
    }
}

/// The second argument is a salt, or a whole hash, which begins with its salt.
fn crypt(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (password, salt) = (text(arguments, 0)?.as_bytes(), text(arguments, 1)?);
    let hash = match (salt.strip_prefix("$2a$"), salt.strip_prefix("$1$")) {
        (Some(rest), _) => bcrypt_salt(rest).map(|(cost, salt)| bcrypt(password, cost, salt)),
        (_, Some(rest)) => {
            let salt = rest.split('$').next().unwrap_or_default();
            salt.get(..salt.len().min(MD5_SALT_BYTES)).map(|salt| md5_crypt(password, salt))
        }
        _ if salt.len() < 2 => None,
        _ => return Err(other_scheme()),
    };
    hash.map(Value::text).ok_or_else(|| invalid("invalid salt", "Pass a result of gen_salt or of crypt."))
}

/// Reads two digits of the cost, `$` and 22 characters of the salt.
fn bcrypt_salt(written: &str) -> Option<(i64, [u8; 16])> {
    let (digits, rest) = written.split_once('$')?;
    let cost = digits.parse().ok().filter(|cost| COSTS.contains(cost) && format!("{cost:02}") == digits)?;
    Some((cost, BCRYPT_BASE64.decode(rest.get(..22)?).ok()?.try_into().ok()?))
}

fn bcrypt(password: &[u8], cost: i64, salt: [u8; 16]) -> String {
    let key: Vec<u8> = password.iter().copied().chain([0]).take(BCRYPT_KEY_BYTES).collect();
    let mut cipher = Box::new(Blowfish::bc_init_state());
    cipher.salted_expand_key(&salt, &key);
    for _ in 0..1_u64 << cost {
        fiber::charge(BCRYPT_ROUND_UNITS);
        cipher.bc_expand_key(&key);
        cipher.bc_expand_key(&salt);
    }
    let blocks = [[b"Orph", b"eanB"], [b"ehol", b"derS"], [b"cryD", b"oubt"]];
    let blocks = blocks.into_iter().map(|block| block.map(|word| u32::from_be_bytes(*word)));
    let encrypted = |block: [u32; 2]| (0..64).fold(block, |block, _| cipher.bc_encrypt(block));
    let hash: Vec<u8> = blocks.flat_map(encrypted).flat_map(u32::to_be_bytes).take(23).collect();
    format!("$2a${cost:02}${}{}", BCRYPT_BASE64.encode(salt), BCRYPT_BASE64.encode(hash))
}

fn md5_digit(bits: u32) -> char {
    char::from(MD5_DIGITS[bits as usize % 64])
}

fn md5_crypt(password: &[u8], salt: &str) -> String {
    let digest = |parts: &[&[u8]]| -> [u8; 16] {
        let mut hasher = Md5::new();
        for piece in parts.iter().flat_map(|part| part.chunks(4096)) {
            fiber::charge(50 + 2 * piece.len());
            hasher.update(piece);
        }
        hasher.finalize().into()
    };
    let (length, seasoning) = (password.len(), salt.as_bytes());
    let filler = digest(&[password, seasoning, password]).repeat(length.div_ceil(16));
    let bits = (0..usize::BITS - length.leading_zeros()).map(|bit| (length >> bit) & 1);
    let by_bits: Vec<u8> = bits.map(|bit| if bit == 1 { 0 } else { password[0] }).collect();
    let mut hash = digest(&[password, b"$1$", seasoning, &filler[..length], &by_bits]);
    for round in 0..1000 {
        let (first, last) = if round % 2 == 1 { (password, &hash[..]) } else { (&hash[..], password) };
        let second: &[u8] = if round % 3 == 0 { &[] } else { seasoning };
        let third: &[u8] = if round % 7 == 0 { &[] } else { password };
        hash = digest(&[first, second, third, last]);
    }
    let groups: [&[usize]; 6] = [&[0, 6, 12], &[1, 7, 13], &[2, 8, 14], &[3, 9, 15], &[4, 10, 5], &[11]];
    let mut written = format!("$1${salt}$");
    for group in groups {
        let number = group.iter().fold(0, |number, at| (number << 8) | u32::from(hash[*at]));
        written.extend((0..=group.len()).map(|digit| md5_digit(number >> (6 * digit))));
    }
    written
}
