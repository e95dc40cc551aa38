//! `crypt` and `gen_salt` of the extension `pgcrypto`, with the schemes bcrypt (`$2a$`) and MD5 (`$1$`).
//!
//! The caller chooses the cost of bcrypt, up to days of work. It is computed here and not by a crate, so that it yields the core
//! and can be cancelled.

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
use md5::{Digest, Md5};
use num_bigint::BigUint;
use std::{ops::RangeInclusive, sync::OnceLock};

pub(crate) const ENTRIES: &[Entry] = &[
    scalar("crypt", &[TEXT, TEXT], TEXT, crypt).recent().of_extension("pgcrypto"),
    scalar("gen_salt", &[TEXT], TEXT, gen_salt).volatile().on_coordinator().recent().of_extension("pgcrypto"),
    scalar("gen_salt", &[TEXT, INT4], TEXT, gen_salt).volatile().on_coordinator().recent().of_extension("pgcrypto"),
];

const BCRYPT_BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::BCRYPT, NO_PAD.with_decode_allow_trailing_bits(true));
const MD5_DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// The logarithms of bcrypt's number of rounds.
const COSTS: RangeInclusive<i64> = 4..=31;
const DEFAULT_COST: i64 = 6;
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
    let key: [u32; SUBKEYS] = repeated_words(password.iter().chain(&[0]));
    let salt_key: [u32; SUBKEYS] = repeated_words(salt.iter());
    let mut cipher = Blowfish::initial();
    cipher.expand(&key, repeated_words(salt.iter()));
    for _ in 0..1_u64 << cost {
        cipher.expand(&key, [0; 4]);
        cipher.expand(&salt_key, [0; 4]);
    }
    let blocks: [u32; 6] = repeated_words(b"OrpheanBeholderScryDoubt".iter());
    let encrypted = |block: &[u32]| (0..64).fold([block[0], block[1]], |block, _| cipher.encrypt(block));
    let hash: Vec<u8> = blocks.chunks_exact(2).flat_map(encrypted).flat_map(u32::to_be_bytes).take(23).collect();
    format!("$2a${cost:02}${}{}", BCRYPT_BASE64.encode(salt), BCRYPT_BASE64.encode(hash))
}

/// Big-endian words of the bytes, which begin again at their end.
fn repeated_words<'b, const N: usize>(bytes: impl Iterator<Item = &'b u8> + Clone) -> [u32; N] {
    let mut bytes = bytes.cycle();
    std::array::from_fn(|_| bytes.by_ref().take(4).fold(0, |word, byte| (word << 8) | u32::from(*byte)))
}

const SUBKEYS: usize = 18;
const STATE_WORDS: usize = SUBKEYS + 4 * 256;
/// The work of [`Blowfish::expand`], in the units of [`fiber::charge`].
const EXPAND_UNITS: usize = 30_000;

/// The subkeys, and then the four substitution boxes.
#[derive(Clone)]
struct Blowfish(Box<[u32; STATE_WORDS]>);

impl Blowfish {
    /// The state before any key: the fraction of π, by Machin's formula.
    fn initial() -> Blowfish {
        // It is computed outside the lock, because the fiber may be suspended meanwhile.
        static KEPT: OnceLock<Blowfish> = OnceLock::new();
        if let Some(kept) = KEPT.get() {
            return kept.clone();
        }
        // Two more words take the rounding errors.
        let one = BigUint::from(1_u32) << (32 * (STATE_WORDS + 2));
        let pi = arccotangent(5, &one) * 16_u32 - arccotangent(239, &one) * 4_u32;
        let digits = pi.to_u32_digits();
        let state = Blowfish(Box::new(std::array::from_fn(|at| digits[STATE_WORDS + 1 - at])));
        KEPT.get_or_init(|| state).clone()
    }

    fn encrypt(&self, [mut left, mut right]: [u32; 2]) -> [u32; 2] {
        let state = &*self.0;
        for subkey in &state[..SUBKEYS - 2] {
            left ^= subkey;
            let [a, b, c, d] = left.to_be_bytes();
            let boxed = |number: usize, byte: u8| state[SUBKEYS + 256 * number + usize::from(byte)];
            let mixed = (boxed(0, a).wrapping_add(boxed(1, b)) ^ boxed(2, c)).wrapping_add(boxed(3, d));
            (left, right) = (right ^ mixed, left);
        }
        [right ^ state[SUBKEYS - 1], left ^ state[SUBKEYS - 2]]
    }

    /// Mixes a key and a salt into the state.
    fn expand(&mut self, key: &[u32; SUBKEYS], salt: [u32; 4]) {
        fiber::charge(EXPAND_UNITS);
        self.0.iter_mut().zip(key).for_each(|(subkey, word)| *subkey ^= word);
        let mut block = [0; 2];
        for at in (0..STATE_WORDS).step_by(2) {
            block = self.encrypt([block[0] ^ salt[at % 4], block[1] ^ salt[at % 4 + 1]]);
            self.0[at..at + 2].copy_from_slice(&block);
        }
    }
}

/// In units of `1 / one`.
fn arccotangent(of: u32, one: &BigUint) -> BigUint {
    let (mut power, mut sums, mut number) = (one / of, [BigUint::ZERO; 2], 0_u32);
    while power.bits() > 0 {
        fiber::charge(power.bits() as usize / 4);
        sums[number as usize % 2] += &power / (2 * number + 1);
        power /= of * of;
        number += 1;
    }
    let [added, subtracted] = sums;
    added - subtracted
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
