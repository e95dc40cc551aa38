//! `inet`, `cidr`, `macaddr` and `macaddr8`.
//!
//! The value of an IP address is its family, its network, the length of its mask and the address. These bytes sort as PostgreSQL sorts
//! addresses, and are stored.

use super::{Style, invalid, shorten};
use crate::{
    base::{
        binary::malformed,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
};
use core::net::{Ipv4Addr, Ipv6Addr};

/// The families in the binary form.
const FAMILY_V4: u8 = 2;
const FAMILY_V6: u8 = 3;

/// An IP address with the length of its network mask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network {
    pub is_v6: bool,
    pub address: u128,
    pub bits: u8,
}

fn number_of(bytes: &[u8]) -> u128 {
    bytes.iter().fold(0, |number, byte| number << 8 | u128::from(*byte))
}

impl Network {
    /// The address in a value of type `inet` or `cidr`.
    pub fn of(value: &Value) -> Option<Network> {
        let Value::Bytea(bytes) = value else { return None };
        let (is_v6, length) = match (bytes.first()?, bytes.len()) {
            (4, 10) => (false, 4),
            (6, 34) => (true, 16),
            _ => return None,
        };
        let network = Network { is_v6, address: number_of(&bytes[length + 2..]), bits: bytes[length + 1] };
        (network.bits <= network.width()).then_some(network)
    }

    pub fn value(self) -> Value {
        let family = if self.is_v6 { 6 } else { 4 };
        Value::bytea([vec![family], self.network().octets(), vec![self.bits], self.octets()].concat())
    }

    fn octets(self) -> Vec<u8> {
        self.address.to_be_bytes()[16 - usize::from(self.width() / 8)..].to_vec()
    }

    /// The bits of an address of its family.
    pub fn width(self) -> u8 {
        if self.is_v6 { 128 } else { 32 }
    }

    /// The bits behind the mask.
    pub fn host_mask(self) -> u128 {
        u128::MAX.checked_shr(u32::from(128 - self.width() + self.bits)).unwrap_or(0)
    }

    /// The same with zeros behind the mask.
    pub fn network(self) -> Network {
        Network { address: self.address & !self.host_mask(), ..self }
    }

    /// The address without the length of the mask.
    pub fn host(self) -> String {
        let last_four = Ipv4Addr::from(self.address as u32);
        match (self.is_v6, self.address) {
            (false, _) => last_four.to_string(),
            (true, 0x1_0000..=0xFFFF_FFFF) => format!("::{last_four}"),
            (true, address) => Ipv6Addr::from(address).to_string(),
        }
    }
}

pub(crate) fn parse(text: &str, data_type: DataType, _: &Style) -> Result<Value> {
    let is_cidr = data_type.kind == TypeKind::Cidr;
    let network = read(text, is_cidr).ok_or_else(|| invalid(data_type.kind, shorten(text)))?;
    if is_cidr && network != network.network() {
        return Err(Error::new(SqlState::INVALID_TEXT_REPRESENTATION, format!("invalid cidr value: \"{text}\""))
            .with_detail("Value has bits set to right of mask."));
    }
    Ok(network.value())
}

fn read(text: &str, is_cidr: bool) -> Option<Network> {
    let decimal = |digits: &str| digits.parse::<u8>().ok().filter(|_| !digits.starts_with('+'));
    let (address, bits) = match text.split_once('/') {
        Some((address, bits)) => (address, Some(decimal(bits)?)),
        None => (text, None),
    };
    if address.contains(':') {
        let (address, bits) = (u128::from(address.parse::<Ipv6Addr>().ok()?), bits.unwrap_or(128));
        return (bits <= 128).then_some(Network { is_v6: true, address, bits });
    }
    let octets: Vec<u8> = address.split('.').take(5).map(decimal).collect::<Option<_>>()?;
    let written = 8 * u8::try_from(octets.len()).ok().filter(|count| *count <= 4)?;
    let bits = match bits {
        Some(bits) => Some(bits).filter(|bits| *bits <= 32 && (is_cidr || bits / 8 <= written / 8))?,
        None if is_cidr => class_bits(*octets.first()?, written),
        None => (written == 32).then_some(32)?,
    };
    Some(Network { is_v6: false, address: number_of(&octets) << (32 - written), bits })
}

/// The mask of a network that is written without one: that of its class, widened to the octets that are written.
fn class_bits(first: u8, written: u8) -> u8 {
    match first {
        224 if written == 8 => 4,
        240.. => 32,
        192..224 => written.max(24),
        128..192 => written.max(16),
        _ => written,
    }
}

pub(crate) fn write(value: &Value, data_type: DataType, _: &Style, out: &mut Vec<u8>) {
    let Some(network) = Network::of(value) else { return };
    out.extend(network.host().bytes());
    if data_type.kind == TypeKind::Cidr || network.bits != network.width() {
        out.extend(format!("/{}", network.bits).bytes());
    }
}

pub(crate) fn receive(bytes: &[u8], data_type: DataType, _: &Style) -> Result<Value> {
    let network = match bytes {
        [FAMILY_V4, bits @ 0..=32, _, 4, address @ ..] if address.len() == 4 => {
            Network { is_v6: false, address: number_of(address), bits: *bits }
        }
        [FAMILY_V6, bits @ 0..=128, _, 16, address @ ..] if address.len() == 16 => {
            Network { is_v6: true, address: number_of(address), bits: *bits }
        }
        _ => return Err(malformed(data_type)),
    };
    let fits = data_type.kind != TypeKind::Cidr || network == network.network();
    if fits { Ok(network.value()) } else { Err(malformed(data_type)) }
}

pub(crate) fn send(value: &Value, data_type: DataType, _: &Style, out: &mut Vec<u8>) {
    let Some(network) = Network::of(value) else { return };
    let family = if network.is_v6 { FAMILY_V6 } else { FAMILY_V4 };
    out.extend([family, network.bits, u8::from(data_type.kind == TypeKind::Cidr), network.width() / 8]);
    out.extend(network.octets());
}

/// The EUI-64 form of a six-byte address.
pub fn widened_mac(bytes: &[u8]) -> Vec<u8> {
    match *bytes {
        [a, b, c, d, e, f] => vec![a, b, c, 0xFF, 0xFE, d, e, f],
        _ => bytes.to_vec(),
    }
}

/// Reads hexadecimal digits in groups of equal length, with one kind of separator.
pub(crate) fn parse_mac(text: &str, data_type: DataType, _: &Style) -> Result<Value> {
    let read = || {
        let separator = text.chars().find(|c| matches!(c, ':' | '-' | '.')).unwrap_or(':');
        let groups: Vec<&str> = text.trim().split(separator).take(9).collect();
        let mut bytes = Vec::new();
        for group in &groups {
            let is_whole = group.len() % 2 == 0 || (group.len() == 1 && groups.len() == 6);
            if !is_whole || !(1..=16).contains(&group.len()) || !group.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                return None;
            }
            let number = u64::from_str_radix(group, 16).ok()?;
            bytes.extend_from_slice(&number.to_be_bytes()[8 - group.len().div_ceil(2)..]);
        }
        let bytes = if data_type.kind == TypeKind::Macaddr8 { widened_mac(&bytes) } else { bytes };
        (usize::try_from(data_type.length_bytes()) == Ok(bytes.len())).then(|| Value::bytea(bytes))
    };
    read().ok_or_else(|| invalid(data_type.kind, shorten(text)))
}

pub(crate) fn write_mac(value: &Value, _: DataType, _: &Style, out: &mut Vec<u8>) {
    let Value::Bytea(bytes) = value else { return };
    out.extend(bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":").bytes());
}
