//! How Rust's own types map to protobuf's.
//!
//! As a member of a message, an `Option` is an `optional` field and a `Vec` a `repeated` one. Protobuf allows neither inside a list,
//! an option or a `oneof`, so there they are wrapped in a message with the single field `value`.

use super::members;
use crate::{
    base::protobuf::{self, Fields, Packable, Wire},
    cluster::proto::Proto,
    error::{Error, Result},
    rpc::{
        calls::NodeLocal,
        codec::{
            Reader, Writer,
            reader::{broken, unknown},
        },
    },
};

/// A value that can be a field of a protobuf message.
pub trait Field: Sized {
    /// The wire type of a number. Lists of numbers are written unpacked, and read either way.
    const PACKABLE: Option<Packable> = None;

    /// Writes exactly one field.
    fn put(&self, number: u32, to: &mut Writer<'_>);

    /// Reads what [`Field::put`] wrote.
    fn take<'a>(value: Wire<'a>, from: &mut Reader<'a>) -> Result<Self>;

    /// Writes a member of a message: no field for a default, and several for a list.
    #[inline]
    fn put_member(&self, number: u32, to: &mut Writer<'_>) {
        self.put(number, to);
    }

    /// Reads one of the fields that [`Field::put_member`] wrote.
    fn merge<'a>(slot: &mut Option<Self>, value: Wire<'a>, from: &mut Reader<'a>) -> Result<()> {
        *slot = Some(Self::take(value, from)?);
        Ok(())
    }

    /// The value of a member without a field. `None` if it is required.
    fn absent() -> Option<Self> {
        None
    }
}

/// The refusal of bytes that are no protobuf, or have another type than declared.
#[cold]
pub fn malformed() -> Error {
    broken("a protobuf message is malformed")
}

/// The contents of a length-delimited field.
#[inline]
pub(super) fn bytes_of(value: Wire<'_>) -> Result<&[u8]> {
    if let Wire::Bytes(bytes) = value { Ok(bytes) } else { Err(malformed()) }
}

/// The fields of a nested message.
#[inline]
pub fn members_of(value: Wire<'_>) -> Result<Fields<'_>> {
    bytes_of(value).map(Fields)
}

/// A member, once all fields of its message are read.
#[inline]
pub fn or_absent<T: Field>(slot: Option<T>) -> Result<T> {
    match slot.or_else(T::absent) {
        Some(member) => Ok(member),
        None => Err(broken("a required field is missing")),
    }
}

/// The last field of a message whose number is one of a `oneof`.
pub(super) fn chosen<'a>(value: Wire<'a>, what: &str, is_known: fn(u32) -> bool) -> Result<(u32, Wire<'a>)> {
    let (mut found, mut last) = (None, 0);
    for member in members_of(value)? {
        let member = member.ok_or_else(malformed)?;
        last = member.0;
        if is_known(last) {
            found = Some(member);
        }
    }
    found.ok_or_else(|| unknown(what).with_detail(format!("Its number is {last}.")))
}

/// Types that are varints, with the conversions to and from one.
macro_rules! varints {
    ($($type:ty: $encode:expr, $decode:expr;)*) => {
        $(impl Field for $type {
            const PACKABLE: Option<Packable> = Some(Packable::Varint);

            #[inline]
            fn put(&self, number: u32, to: &mut Writer<'_>) {
                let encode: fn($type) -> u64 = $encode;
                protobuf::put_varint(number, encode(*self), to.out());
            }

            #[inline]
            fn take<'a>(value: Wire<'a>, _from: &mut Reader<'a>) -> Result<Self> {
                let decode: fn(u64) -> Option<$type> = $decode;
                let Wire::Varint(value) = value else { return Err(malformed()) };
                decode(value).ok_or_else(|| broken("a number is too large"))
            }

            #[inline]
            fn put_member(&self, number: u32, to: &mut Writer<'_>) {
                if *self != Self::default() {
                    self.put(number, to);
                }
            }

            fn absent() -> Option<Self> {
                Some(Self::default())
            }
        })*
    };
}

varints! {
    bool: u64::from, |value| Some(value != 0);
    u16: u64::from, |value| value.try_into().ok();
    u32: u64::from, |value| value.try_into().ok();
    u64: |value| value, Some;
    usize: |value| value as u64, |value| value.try_into().ok();
    i32: |value| i64::from(value).cast_unsigned(), |value| value.cast_signed().try_into().ok();
    i64: i64::cast_unsigned, |value| Some(value.cast_signed());
}

impl Field for Vec<u8> {
    #[inline]
    fn put(&self, number: u32, to: &mut Writer<'_>) {
        protobuf::put_bytes(number, self, to.out());
    }

    fn take<'a>(value: Wire<'a>, _from: &mut Reader<'a>) -> Result<Self> {
        bytes_of(value).map(<[u8]>::to_vec)
    }

    fn absent() -> Option<Self> {
        Some(Vec::new())
    }
}

impl Field for String {
    fn put(&self, number: u32, to: &mut Writer<'_>) {
        protobuf::put_bytes(number, self.as_bytes(), to.out());
    }

    fn take<'a>(value: Wire<'a>, _from: &mut Reader<'a>) -> Result<Self> {
        std::str::from_utf8(bytes_of(value)?).map(str::to_owned).map_err(|_| broken("a text is not UTF-8"))
    }

    fn absent() -> Option<Self> {
        Some(String::new())
    }
}

impl Field for () {
    fn put(&self, number: u32, to: &mut Writer<'_>) {
        protobuf::put_bytes(number, &[], to.out());
    }

    fn take<'a>(value: Wire<'a>, _from: &mut Reader<'a>) -> Result<Self> {
        bytes_of(value).map(drop)
    }
}

fn put_wrapped<T: Field>(inner: &T, number: u32, to: &mut Writer<'_>) {
    members!(put to, number; 1 => inner);
}

fn take_wrapped<'a, T: Field>(value: Wire<'a>, from: &mut Reader<'a>) -> Result<T> {
    let mut inner = None;
    for member in members_of(value)? {
        if let (1, value) = member.ok_or_else(malformed)? {
            T::merge(&mut inner, value, from)?;
        }
    }
    or_absent(inner)
}

impl<T: Field> Field for Option<T> {
    fn put(&self, number: u32, to: &mut Writer<'_>) {
        put_wrapped(self, number, to);
    }

    fn take<'a>(value: Wire<'a>, from: &mut Reader<'a>) -> Result<Self> {
        take_wrapped(value, from)
    }

    fn put_member(&self, number: u32, to: &mut Writer<'_>) {
        if let Some(inner) = self {
            inner.put(number, to);
        }
    }

    fn merge<'a>(slot: &mut Option<Self>, value: Wire<'a>, from: &mut Reader<'a>) -> Result<()> {
        *slot = Some(Some(T::take(value, from)?));
        Ok(())
    }

    fn absent() -> Option<Self> {
        Some(None)
    }
}

impl<T: Field> Field for Vec<T> {
    fn put(&self, number: u32, to: &mut Writer<'_>) {
        put_wrapped(self, number, to);
    }

    fn take<'a>(value: Wire<'a>, from: &mut Reader<'a>) -> Result<Self> {
        take_wrapped(value, from)
    }

    fn put_member(&self, number: u32, to: &mut Writer<'_>) {
        for element in self {
            element.put(number, to);
        }
    }

    fn merge<'a>(slot: &mut Option<Self>, value: Wire<'a>, from: &mut Reader<'a>) -> Result<()> {
        let list = slot.get_or_insert_default();
        if let (Some(packable), Wire::Bytes(mut packed)) = (T::PACKABLE, value) {
            while !packed.is_empty() {
                list.push(T::take(packable.unpack(&mut packed).ok_or_else(malformed)?, from)?);
            }
        } else {
            list.push(T::take(value, from)?);
        }
        Ok(())
    }

    fn absent() -> Option<Self> {
        Some(Vec::new())
    }
}

impl<T: Field> Field for Box<T> {
    fn put(&self, number: u32, to: &mut Writer<'_>) {
        T::put(self, number, to);
    }

    fn take<'a>(value: Wire<'a>, from: &mut Reader<'a>) -> Result<Self> {
        T::take(value, from).map(Box::new)
    }
}

struct Pair<A, B> {
    first: A,
    second: B,
}

impl<A: Field, B: Field> Field for (A, B) {
    fn put(&self, number: u32, to: &mut Writer<'_>) {
        let (first, second) = self;
        members!(put to, number; 1 => first, 2 => second);
    }

    fn take<'a>(value: Wire<'a>, from: &mut Reader<'a>) -> Result<Self> {
        let pair: Pair<A, B> = members!(take value, from, [Pair]; 1 => first, 2 => second);
        Ok((pair.first, pair.second))
    }
}

impl<T: Field> Field for Result<T> {
    fn put(&self, number: u32, to: &mut Writer<'_>) {
        let start = protobuf::begin(number, to.out());
        match self {
            Ok(value) => value.put(1, to),
            Err(error) => error.put(2, to),
        }
        protobuf::end(start, to.out());
    }

    fn take<'a>(value: Wire<'a>, from: &mut Reader<'a>) -> Result<Self> {
        match chosen(value, "result", |number| number <= 2)? {
            (1, value) => T::take(value, from).map(Ok),
            (_, error) => <Error as Field>::take(error, from).map(Err),
        }
    }
}

impl<T: prost::Message + Default> Field for Proto<T> {
    fn put(&self, number: u32, to: &mut Writer<'_>) {
        let start = protobuf::begin(number, to.out());
        if let Err(cause) = self.0.encode(to.out()) {
            to.refuse(Error::internal("a part of a message cannot be encoded").with_cause(cause));
        }
        protobuf::end(start, to.out());
    }

    fn take<'a>(value: Wire<'a>, _from: &mut Reader<'a>) -> Result<Self> {
        T::decode(bytes_of(value)?).map(Proto).map_err(|cause| malformed().with_cause(cause))
    }
}

impl<T> Field for NodeLocal<T> {
    fn put(&self, _number: u32, to: &mut Writer<'_>) {
        to.refuse(Error::internal("this call cannot leave its node"));
    }

    fn take<'a>(_value: Wire<'a>, _from: &mut Reader<'a>) -> Result<Self> {
        Err(broken("this call cannot come from another node"))
    }
}
