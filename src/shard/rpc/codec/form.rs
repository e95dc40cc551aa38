//! What it means to have a form, and the forms of the plainest values.
//!
//! Two macros write both directions from one list. Their lists name every field and every variant, so a new one does not
//! compile until it is listed here; the number of a variant is its own for ever.

use super::{
    reader::{Reader, broken, unknown_tag},
    writer::Writer,
};
use crate::error::Result;
use std::sync::Arc;

/// Values that travel.
pub trait Form: Sized {
    /// The least that one takes.
    const BYTES_MIN: usize = 1;

    fn write(&self, to: &mut Writer<'_>);

    fn read(from: &mut Reader<'_>) -> Result<Self>;
}

/// The form of a struct: its fields in this order. One behind a semicolon is not sent, and arrives as its default.
macro_rules! record {
    ($name:ident { $($field:ident),* $(,)? $(; $unsent:ident)? }) => {
        impl $crate::rpc::codec::form::Form for $name {
            #[inline]
            fn write(&self, to: &mut $crate::rpc::codec::Writer<'_>) {
                let $name { $($field,)* $($unsent: _)? } = self;
                $($crate::rpc::codec::form::Form::write($field, to);)*
            }

            #[inline]
            fn read(from: &mut $crate::rpc::codec::Reader<'_>) -> $crate::error::Result<$name> {
                Ok($name { $($field: $crate::rpc::codec::form::Form::read(from)?,)* $($unsent: Default::default())? })
            }
        }
    };
}

/// The form of an enum: the variant's number, then its parts in this order. `nested` ones may hold others of their kind.
macro_rules! choice {
    (nested $name:ident, $($rest:tt)*) => {
        $crate::rpc::codec::form::parts!($name, $($rest)*);

        impl $crate::rpc::codec::form::Form for $name {
            fn write(&self, to: &mut $crate::rpc::codec::Writer<'_>) {
                to.nested(|to| $crate::rpc::codec::form::Parts::write_parts(self, to));
            }

            fn read(from: &mut $crate::rpc::codec::Reader<'_>) -> $crate::error::Result<$name> {
                from.nested($crate::rpc::codec::form::Parts::read_parts)
            }
        }
    };
    ($name:ident, $($rest:tt)*) => {
        $crate::rpc::codec::form::parts!($name, $($rest)*);

        impl $crate::rpc::codec::form::Form for $name {
            #[inline]
            fn write(&self, to: &mut $crate::rpc::codec::Writer<'_>) {
                $crate::rpc::codec::form::Parts::write_parts(self, to);
            }

            #[inline]
            fn read(from: &mut $crate::rpc::codec::Reader<'_>) -> $crate::error::Result<$name> {
                $crate::rpc::codec::form::Parts::read_parts(from)
            }
        }
    };
}

/// What [`choice`] makes a form of.
pub(super) trait Parts: Sized {
    fn write_parts(&self, to: &mut Writer<'_>);

    fn read_parts(from: &mut Reader<'_>) -> Result<Self>;
}

macro_rules! parts {
    (
        $name:ident, $what:literal:
        $($tag:literal $variant:ident $(($($part:ident),*))? $({ $($field:ident),* $(,)? })?),* $(,)?
    ) => {
        impl $crate::rpc::codec::form::Parts for $name {
            fn write_parts(&self, to: &mut $crate::rpc::codec::Writer<'_>) {
                match self {
                    $($name::$variant $(($($part),*))? $({ $($field),* })? => {
                        to.byte($tag);
                        $($($crate::rpc::codec::form::Form::write($part, to);)*)?
                        $($($crate::rpc::codec::form::Form::write($field, to);)*)?
                    })*
                }
            }

            fn read_parts(from: &mut $crate::rpc::codec::Reader<'_>) -> $crate::error::Result<$name> {
                Ok(match from.byte()? {
                    $($tag => $name::$variant
                        $(($({ let $part = $crate::rpc::codec::form::Form::read(from)?; $part }),*))?
                        $({ $($field: $crate::rpc::codec::form::Form::read(from)?),* })?,)*
                    tag => return Err($crate::rpc::codec::reader::unknown_tag($what, tag)),
                })
            }
        }
    };
}

/// What is rare, as serde writes it.
macro_rules! named {
    ($($type:ty, $what:literal;)*) => {
        $(impl Form for $type {
            fn write(&self, to: &mut Writer<'_>) {
                to.named(self);
            }

            fn read(from: &mut Reader<'_>) -> Result<$type> {
                from.named($what)
            }
        })*
    };
}

/// The same for an `Arc` of a type whose codec a lower crate has compiled. For the `Arc`, serde would compile it again.
macro_rules! named_in_arc {
    ($($type:ty, $what:literal;)*) => {
        $(impl Form for Arc<$type> {
            fn write(&self, to: &mut Writer<'_>) {
                to.named(&**self);
            }

            fn read(from: &mut Reader<'_>) -> Result<Arc<$type>> {
                from.named($what).map(Arc::new)
            }
        })*
    };
}

pub(super) use {choice, named, named_in_arc, parts, record};

impl Form for bool {
    #[inline]
    fn write(&self, to: &mut Writer<'_>) {
        to.byte(u8::from(*self));
    }

    #[inline]
    fn read(from: &mut Reader<'_>) -> Result<bool> {
        match from.byte()? {
            0 => Ok(false),
            1 => Ok(true),
            tag => Err(unknown_tag("truth", tag)),
        }
    }
}

/// LEB128.
macro_rules! unsigned {
    ($($type:ty)*) => {
        $(impl Form for $type {
            #[inline]
            fn write(&self, to: &mut Writer<'_>) {
                to.number(*self as u64);
            }

            #[inline]
            fn read(from: &mut Reader<'_>) -> Result<$type> {
                <$type>::try_from(from.number()?).map_err(|_| broken("a number is too large"))
            }
        })*
    };
}

unsigned!(u16 u32 usize);

/// Zigzag in LEB128: short for what is near zero.
macro_rules! signed {
    ($($type:ty)*) => {
        $(impl Form for $type {
            #[inline]
            fn write(&self, to: &mut Writer<'_>) {
                let wide = i64::from(*self);
                to.number(((wide << 1) ^ (wide >> 63)) as u64);
            }

            #[inline]
            fn read(from: &mut Reader<'_>) -> Result<$type> {
                let zigzag = from.number()?;
                let wide = (zigzag >> 1) as i64 ^ -((zigzag & 1) as i64);
                <$type>::try_from(wide).map_err(|_| broken("a number is too large"))
            }
        })*
    };
}

signed!(i16 i32 i64);

/// Little-endian.
macro_rules! fixed {
    ($($type:ty)*) => {
        $(impl Form for $type {
            const BYTES_MIN: usize = size_of::<$type>();

            #[inline]
            fn write(&self, to: &mut Writer<'_>) {
                to.raw(&self.to_le_bytes());
            }

            #[inline]
            fn read(from: &mut Reader<'_>) -> Result<$type> {
                from.array().map(<$type>::from_le_bytes)
            }
        })*
    };
}

fixed!(u64 f32 f64);

impl<const N: usize> Form for [u8; N] {
    const BYTES_MIN: usize = N;

    fn write(&self, to: &mut Writer<'_>) {
        to.raw(self);
    }

    fn read(from: &mut Reader<'_>) -> Result<[u8; N]> {
        from.array()
    }
}

impl Form for String {
    fn write(&self, to: &mut Writer<'_>) {
        to.bytes(self.as_bytes());
    }

    fn read(from: &mut Reader<'_>) -> Result<String> {
        from.text().map(str::to_owned)
    }
}

impl Form for Vec<u8> {
    #[inline]
    fn write(&self, to: &mut Writer<'_>) {
        to.bytes(self);
    }

    #[inline]
    fn read(from: &mut Reader<'_>) -> Result<Vec<u8>> {
        from.bytes().map(<[u8]>::to_vec)
    }
}

impl<T: Form> Form for Option<T> {
    #[inline]
    fn write(&self, to: &mut Writer<'_>) {
        to.byte(u8::from(self.is_some()));
        if let Some(value) = self {
            value.write(to);
        }
    }

    #[inline]
    fn read(from: &mut Reader<'_>) -> Result<Option<T>> {
        Ok(if bool::read(from)? { Some(T::read(from)?) } else { None })
    }
}

/// Elements for which there is room before any is read: lists within lists may all claim the bytes behind them.
const RESERVED_MAX: usize = 64;

impl<T: Form> Form for Vec<T> {
    #[inline]
    fn write(&self, to: &mut Writer<'_>) {
        to.number(self.len() as u64);
        self.iter().for_each(|value| value.write(to));
    }

    #[inline]
    fn read(from: &mut Reader<'_>) -> Result<Vec<T>> {
        let count = from.count(T::BYTES_MIN.max(1))?;
        let mut values = Vec::with_capacity(count.min(RESERVED_MAX));
        for _ in 0..count {
            values.push(T::read(from)?);
        }
        Ok(values)
    }
}

impl<T: Form> Form for Box<T> {
    fn write(&self, to: &mut Writer<'_>) {
        (**self).write(to);
    }

    fn read(from: &mut Reader<'_>) -> Result<Box<T>> {
        T::read(from).map(Box::new)
    }
}

impl<A: Form, B: Form> Form for (A, B) {
    const BYTES_MIN: usize = A::BYTES_MIN + B::BYTES_MIN;

    #[inline]
    fn write(&self, to: &mut Writer<'_>) {
        self.0.write(to);
        self.1.write(to);
    }

    #[inline]
    fn read(from: &mut Reader<'_>) -> Result<(A, B)> {
        Ok((A::read(from)?, B::read(from)?))
    }
}

/// Shorter ones are sent again sooner than they are looked for.
const SHARED_BYTES_MIN: usize = 64;

impl Form for Arc<str> {
    fn write(&self, to: &mut Writer<'_>) {
        if self.len() < SHARED_BYTES_MIN {
            to.byte(0);
            return to.bytes(self.as_bytes());
        }
        to.shared_with(self, |to| to.bytes(self.as_bytes()));
    }

    fn read(from: &mut Reader<'_>) -> Result<Arc<str>> {
        from.shared_with(|from| from.text().map(Arc::from))
    }
}

impl Form for Arc<[u8]> {
    fn write(&self, to: &mut Writer<'_>) {
        if self.len() < SHARED_BYTES_MIN {
            to.byte(0);
            return to.bytes(self);
        }
        to.shared_with(self, |to| to.bytes(self));
    }

    fn read(from: &mut Reader<'_>) -> Result<Arc<[u8]>> {
        from.shared_with(|from| from.bytes().map(Arc::from))
    }
}
