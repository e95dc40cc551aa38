//! The functions of the extensions `pgcrypto` and `uuid-ossp` that make ids, tokens and digests.

use super::{Call, integer, text};
use crate::{
    base::{sqlstate::SqlState, value::Value},
    error::{Error, Result},
    sql::expr::{
        host::{self, HostCall},
        kinds::{BYTEA, INT4, TEXT, UUID},
        registry::{Entry, ScalarKernel, scalar},
        resolve::Slot,
    },
};
use sha2::Digest;
use uuid::{Builder, Uuid};

const fn pgcrypto(name: &'static str, arguments: &'static [Slot], run: ScalarKernel) -> Entry {
    scalar(name, arguments, BYTEA, run).of_extension("pgcrypto")
}

const fn uuid_ossp(name: &'static str, arguments: &'static [Slot], run: ScalarKernel) -> Entry {
    scalar(name, arguments, UUID, run).of_extension("uuid-ossp")
}

pub(crate) const ENTRIES: &[Entry] = &[
    pgcrypto("digest", &[TEXT, TEXT], digest),
    pgcrypto("digest", &[BYTEA, TEXT], digest),
    pgcrypto("hmac", &[TEXT, TEXT, TEXT], hmac),
    pgcrypto("hmac", &[BYTEA, BYTEA, TEXT], hmac),
    pgcrypto("gen_random_bytes", &[INT4], random_bytes).volatile().on_coordinator(),
    uuid_ossp("uuid_generate_v1", &[], time_based).volatile(),
    uuid_ossp("uuid_generate_v1mc", &[], time_based).volatile(),
    uuid_ossp("uuid_generate_v3", &[UUID, TEXT], |_, it| name_based(it, "md5", Builder::from_md5_bytes)),
    uuid_ossp("uuid_generate_v4", &[], random).volatile(),
    uuid_ossp("uuid_generate_v5", &[UUID, TEXT], |_, it| name_based(it, "sha1", Builder::from_sha1_bytes)),
    uuid_ossp("uuid_nil", &[], |_, _| uuid(Uuid::nil())),
    uuid_ossp("uuid_ns_dns", &[], |_, _| uuid(Uuid::NAMESPACE_DNS)),
    uuid_ossp("uuid_ns_url", &[], |_, _| uuid(Uuid::NAMESPACE_URL)),
    uuid_ossp("uuid_ns_oid", &[], |_, _| uuid(Uuid::NAMESPACE_OID)),
    uuid_ossp("uuid_ns_x500", &[], |_, _| uuid(Uuid::NAMESPACE_X500)),
];

/// Most bytes of one call of `gen_random_bytes`, as in PostgreSQL.
const RANDOM_BYTES_MAX: i64 = 1024;
/// From 1582-10-15, where the time of a UUID begins, to 2000-01-01, in units of 100 ns.
const TICKS_BEFORE_2000: i64 = 131_659_776_000_000_000;

fn bytes(value: &Value) -> &[u8] {
    match value {
        Value::Text(text) => text.as_bytes(),
        Value::Bytea(bytes) => bytes,
        Value::Uuid(bytes) => bytes,
        _ => &[],
    }
}

fn hash(algorithm: &str, input: &[u8]) -> Result<Vec<u8>> {
    Ok(match algorithm.to_ascii_lowercase().as_str() {
        "md5" => md5::Md5::digest(input).to_vec(),
        "sha1" => ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, input).as_ref().to_vec(),
        "sha224" => sha2::Sha224::digest(input).to_vec(),
        "sha256" => sha2::Sha256::digest(input).to_vec(),
        "sha384" => sha2::Sha384::digest(input).to_vec(),
        "sha512" => sha2::Sha512::digest(input).to_vec(),
        _ => {
            let message = format!("Cannot use \"{algorithm}\": No such hash algorithm");
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
                .with_hint("Use md5, sha1, sha224, sha256, sha384 or sha512."));
        }
    })
}

fn digest(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    hash(text(arguments, 1)?, bytes(&arguments[0])).map(Value::bytea)
}

/// RFC 2104, over [`hash`], since no one crate here has an HMAC of all six algorithms.
fn hmac(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let algorithm = text(arguments, 2)?;
    let block_bytes = if hash(algorithm, &[])?.len() > 32 { 128 } else { 64 };
    let mut key = match bytes(&arguments[1]) {
        long if long.len() > block_bytes => hash(algorithm, long)?,
        short => short.to_vec(),
    };
    key.resize(block_bytes, 0);
    let keyed = |pad: u8, message: &[u8]| {
        hash(algorithm, &key.iter().map(|byte| byte ^ pad).chain(message.iter().copied()).collect::<Vec<_>>())
    };
    keyed(0x5c, &keyed(0x36, bytes(&arguments[0]))?).map(Value::bytea)
}

/// Applications make secrets of these bytes, so they come from the operating system and not from the statement's seed.
fn random_bytes(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    match integer(arguments, 0)? {
        count @ 1..=RANDOM_BYTES_MAX => host::call(HostCall::RandomBytes(count as usize)),
        _ => Err(Error::new(SqlState::EXTERNAL_ROUTINE_INVOCATION_EXCEPTION, "Length not in range")
            .with_hint(format!("Ask for 1 to {RANDOM_BYTES_MAX} bytes."))),
    }
}

fn uuid(uuid: Uuid) -> Result<Value> {
    Ok(Value::Uuid(uuid.into_bytes()))
}

fn random(call: &Call<'_>, _: &[Value]) -> Result<Value> {
    uuid(Builder::from_random_bytes(call.context.draw().to_le_bytes()).into_uuid())
}

/// The node is random, with the multicast bit set, so that no hardware address is given away.
fn time_based(call: &Call<'_>, _: &[Value]) -> Result<Value> {
    let ticks = call.context.start_timestamp().saturating_mul(10).saturating_add(TICKS_BEFORE_2000) as u64;
    let [a, b, c, d, e, f, g, h, ..] = call.context.draw().to_le_bytes();
    uuid(Builder::from_gregorian_timestamp(ticks, u16::from_le_bytes([g, h]), &[a | 1, b, c, d, e, f]).into_uuid())
}

fn name_based(arguments: &[Value], algorithm: &str, build: fn([u8; 16]) -> Builder) -> Result<Value> {
    let digest = hash(algorithm, &arguments.iter().flat_map(bytes).copied().collect::<Vec<_>>())?;
    uuid(build(digest.first_chunk().copied().unwrap_or_default()).into_uuid())
}
