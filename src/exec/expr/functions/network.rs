//! Operators and functions of IP addresses and MAC addresses.

use super::{Call, bytea, integer};
use crate::{
    base::{
        sqlstate::SqlState,
        text::network::Network,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::expr::{
        convert::to_text,
        kinds::{BOOL, CIDR, INET, INT4, INT8, MACADDR, MACADDR8, TEXT},
        registry::{Entry, operator, scalar},
    },
};

pub(crate) const ENTRIES: &[Entry] = &[
    operator("<<", &[INET, INET], BOOL, |_, values| relate(values, |a, b| contains(b, a) && a.bits > b.bits)),
    operator("<<=", &[INET, INET], BOOL, |_, values| relate(values, |a, b| contains(b, a))),
    operator(">>", &[INET, INET], BOOL, |_, values| relate(values, |a, b| contains(a, b) && a.bits < b.bits)),
    operator(">>=", &[INET, INET], BOOL, |_, values| relate(values, contains)),
    operator("&&", &[INET, INET], BOOL, |_, values| relate(values, |a, b| contains(a, b) || contains(b, a))),
    scalar("inet_same_family", &[INET, INET], BOOL, |_, values| relate(values, |a, b| a.is_v6 == b.is_v6)),
    operator("~", &[INET], INET, |_, values| map(values, |it| Network { address: it.address ^ all_ones(it), ..it })),
    operator("&", &[INET, INET], INET, |_, values| combine(values, "AND", |a, b| a & b)),
    operator("|", &[INET, INET], INET, |_, values| combine(values, "OR", |a, b| a | b)),
    operator("+", &[INET, INT8], INET, |_, values| moved(address(values, 0)?, integer(values, 1)?.into())),
    operator("+", &[INT8, INET], INET, |_, values| moved(address(values, 1)?, integer(values, 0)?.into())),
    operator("-", &[INET, INT8], INET, |_, values| moved(address(values, 0)?, -i128::from(integer(values, 1)?))),
    operator("-", &[INET, INET], INT8, distance),
    scalar("host", &[INET], TEXT, |_, values| Ok(Value::text(address(values, 0)?.host()))),
    scalar("abbrev", &[INET], TEXT, |call, values| {
        Ok(Value::text(to_text(&address(values, 0)?.value(), DataType::of(TypeKind::Inet), call.context)))
    }),
    scalar("abbrev", &[CIDR], TEXT, abbreviate_network),
    scalar("family", &[INET], INT4, |_, values| Ok(Value::Int4(if address(values, 0)?.is_v6 { 6 } else { 4 }))),
    scalar("masklen", &[INET], INT4, |_, values| Ok(Value::Int4(address(values, 0)?.bits.into()))),
    scalar("network", &[INET], CIDR, |_, values| map(values, Network::network)),
    scalar("broadcast", &[INET], INET, |_, values| {
        map(values, |it| Network { address: it.address | it.host_mask(), ..it })
    }),
    scalar("netmask", &[INET], INET, |_, values| map(values, |it| as_host(it, all_ones(it) ^ it.host_mask()))),
    scalar("hostmask", &[INET], INET, |_, values| map(values, |it| as_host(it, it.host_mask()))),
    scalar("set_masklen", &[INET, INT4], INET, |_, values| Ok(with_mask(values)?.value())),
    scalar("set_masklen", &[CIDR, INT4], CIDR, |_, values| Ok(with_mask(values)?.network().value())),
    scalar("inet_merge", &[INET, INET], CIDR, merge),
    operator("~", &[MACADDR], MACADDR, |_, values| map_bytes(values, |_, byte| !byte)),
    operator("&", &[MACADDR, MACADDR], MACADDR, |_, values| zip_bytes(values, |a, b| a & b)),
    operator("|", &[MACADDR, MACADDR], MACADDR, |_, values| zip_bytes(values, |a, b| a | b)),
    scalar("trunc", &[MACADDR], MACADDR, manufacturer),
    operator("~", &[MACADDR8], MACADDR8, |_, values| map_bytes(values, |_, byte| !byte)),
    operator("&", &[MACADDR8, MACADDR8], MACADDR8, |_, values| zip_bytes(values, |a, b| a & b)),
    operator("|", &[MACADDR8, MACADDR8], MACADDR8, |_, values| zip_bytes(values, |a, b| a | b)),
    scalar("trunc", &[MACADDR8], MACADDR8, manufacturer),
    scalar("macaddr8_set7bit", &[MACADDR8], MACADDR8, |_, values| {
        map_bytes(values, |at, byte| if at == 0 { byte | 2 } else { byte })
    }),
];

fn address(values: &[Value], position: usize) -> Result<Network> {
    values.get(position).and_then(Network::of).ok_or_else(|| Error::internal("an argument is not an IP address"))
}

fn all_ones(of: Network) -> u128 {
    Network { bits: 0, ..of }.host_mask()
}

fn as_host(family: Network, address: u128) -> Network {
    Network { address, bits: family.width(), ..family }
}

fn contains(outer: Network, inner: Network) -> bool {
    outer.is_v6 == inner.is_v6 && outer.bits <= inner.bits && (outer.address ^ inner.address) & !outer.host_mask() == 0
}

fn relate(values: &[Value], holds: fn(Network, Network) -> bool) -> Result<Value> {
    Ok(Value::Bool(holds(address(values, 0)?, address(values, 1)?)))
}

fn map(values: &[Value], apply: fn(Network) -> Network) -> Result<Value> {
    Ok(apply(address(values, 0)?).value())
}

fn of_one_family(values: &[Value], complaint: &str) -> Result<(Network, Network)> {
    let (a, b) = (address(values, 0)?, address(values, 1)?);
    if a.is_v6 == b.is_v6 { Ok((a, b)) } else { Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, complaint)) }
}

fn combine(values: &[Value], name: &str, apply: fn(u128, u128) -> u128) -> Result<Value> {
    let (a, b) = of_one_family(values, &format!("cannot {name} inet values of different sizes"))?;
    Ok(Network { address: apply(a.address, b.address), bits: a.bits.max(b.bits), ..a }.value())
}

fn out_of_range() -> Error {
    Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "result is out of range")
}

fn moved(from: Network, offset: i128) -> Result<Value> {
    let address = from.address.checked_add_signed(offset).filter(|address| *address <= all_ones(from));
    Ok(Network { address: address.ok_or_else(out_of_range)?, ..from }.value())
}

fn distance(_: &Call<'_>, values: &[Value]) -> Result<Value> {
    let (a, b) = of_one_family(values, "cannot subtract inet values of different sizes")?;
    i64::try_from(a.address.wrapping_sub(b.address) as i128).map(Value::Int8).map_err(|_| out_of_range())
}

fn with_mask(values: &[Value]) -> Result<Network> {
    let (network, length) = (address(values, 0)?, integer(values, 1)?);
    let bits = if length == -1 { Some(network.width()) } else { u8::try_from(length).ok() };
    match bits.filter(|bits| *bits <= network.width()) {
        Some(bits) => Ok(Network { bits, ..network }),
        None => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid mask length: {length}"))),
    }
}

fn merge(_: &Call<'_>, values: &[Value]) -> Result<Value> {
    let (a, b) = of_one_family(values, "cannot merge addresses from different families")?;
    let common = (a.address ^ b.address).leading_zeros() as u8 - (128 - a.width());
    Ok(Network { bits: common.min(a.bits).min(b.bits), ..a }.network().value())
}

/// A network without the octets or groups behind its mask.
fn abbreviate_network(_: &Call<'_>, values: &[Value]) -> Result<Value> {
    let network = address(values, 0)?;
    let host = network.host();
    let shown = match network.is_v6 {
        false => host.split('.').take(usize::from(network.bits.div_ceil(8).max(1))).collect::<Vec<_>>().join("."),
        true => {
            let is_complete = host.matches(':').count() > usize::from(network.bits.div_ceil(16).max(2));
            host.strip_suffix("::").filter(|_| is_complete).unwrap_or(&host).to_owned()
        }
    };
    Ok(Value::text(format!("{shown}/{}", network.bits)))
}

fn map_bytes(values: &[Value], apply: fn(usize, u8) -> u8) -> Result<Value> {
    Ok(Value::Bytea(bytea(values, 0)?.iter().enumerate().map(|(at, byte)| apply(at, *byte)).collect()))
}

fn zip_bytes(values: &[Value], apply: fn(u8, u8) -> u8) -> Result<Value> {
    Ok(Value::Bytea(bytea(values, 0)?.iter().zip(bytea(values, 1)?).map(|(a, b)| apply(*a, *b)).collect()))
}

fn manufacturer(_: &Call<'_>, values: &[Value]) -> Result<Value> {
    map_bytes(values, |at, byte| if at < 3 { byte } else { 0 })
}
