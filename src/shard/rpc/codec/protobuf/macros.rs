//! Macros that implement [`Field`](super::Field) from a list of numbered fields or variants, and in tests describe the result.
//!
//! A list must name every field or variant, so a new one does not compile until it has a number.

/// The code for the members of a struct or a variant, or for the `only` part of a tuple variant.
macro_rules! members {
    (put $to:ident, $number:expr; only $part:ident) => { Field::put($part, $number, $to) };
    (put $to:ident, $number:expr; $($at:expr => $field:ident),*) => {{
        let start = $crate::base::protobuf::begin($number, $to.out());
        $(Field::put_member($field, $at, $to);)*
        $crate::base::protobuf::end(start, $to.out());
    }};
    (take $value:ident, $from:ident, [$($path:tt)*]; only $part:ident) => { $($path)*(Field::take($value, $from)?) };
    (take $value:ident, $from:ident, [$($path:tt)*]; $($at:expr => $field:ident),*) => {{
        $(let mut $field = None;)*
        for member in $crate::rpc::codec::protobuf::members_of($value)? {
            match member {
                $(Some((number, value)) if number == $at => Field::merge(&mut $field, value, $from)?,)*
                Some(_) => {}
                None => return Err($crate::rpc::codec::protobuf::malformed()),
            }
        }
        $($path)* { $($field: $crate::rpc::codec::protobuf::or_absent($field)?),* }
    }};
    (describe $schema:ident, $name:expr, [$($path:tt)*]; only $part:ident) => { $schema.argument_of($($path)*) };
    (describe $schema:ident, $name:expr, [$($path:tt)*];) => { <()>::describe($schema) };
    (describe $schema:ident, $name:expr, [$($path:tt)*]; $($at:expr => $field:ident),*) => {{
        let mut lines = Vec::new();
        $(let $field = $schema.member($at, stringify!($field), &mut lines);)*
        let _infers_types = move || Some($($path)* { $($field: $field?),* });
        $schema.message($name, &lines)
    }};
    (sample $random:ident, [$($path:tt)*]; only $part:ident) => { $($path)*(Described::sample($random)?) };
    (sample $random:ident, [$($path:tt)*]; $($field:ident),*) => { $($path)* { $($field: Described::sample($random)?),* } };
}

/// A struct as a message: `message!(Name { 1 first, 2 second })`.
macro_rules! message {
    ($name:ident { $($at:literal $field:ident),* $(,)? }) => {
        $crate::rpc::codec::protobuf::message!($name; $($at => $field),*);
    };
    ($name:ident; $($at:expr => $field:ident),*) => {
        const _: () = {
            #[cfg(test)]
            use $crate::rpc::codec::protobuf::schema::{Described, Schema, Type};
            use $crate::rpc::codec::{Reader, Writer, protobuf::{Field, members}};
            use $crate::{base::protobuf::Wire, error::Result};

            impl Field for $name {
                fn put(&self, number: u32, to: &mut Writer<'_>) {
                    let $name { $($field),* } = self;
                    members!(put to, number; $($at => $field),*);
                }

                fn take<'a>(value: Wire<'a>, _from: &mut Reader<'a>) -> Result<Self> {
                    Ok(members!(take value, _from, [$name]; $($at => $field),*))
                }
            }

            #[cfg(test)]
            impl Described for $name {
                fn describe(schema: &mut Schema) -> Type {
                    members!(describe schema, stringify!($name), [$name]; $($at => $field),*)
                }

                fn sample(_random: &mut $crate::base::generate::Generator) -> Option<Self> {
                    Some(members!(sample _random, [$name]; $($field),*))
                }
            }
        };
    };
}

/// An enum as a message with a `oneof`: `oneof!(Name { 1 Unit, 2 Tuple(part), 3 Struct { 1 first, 2 second } })`.
macro_rules! oneof {
    ($name:ident { $($number:literal $variant:ident $(($part:ident))? $({ $($at:literal $field:ident),* })?),* $(,)? }) => {
        impl Field for $name {
            fn put(&self, number: u32, to: &mut Writer<'_>) {
                let start = protobuf::begin(number, to.out());
                match self {
                    $($name::$variant $(($part))? $({ $($field),* })? => {
                        members!(put to, $number; $(only $part)? $($($at => $field),*)?)
                    })*
                }
                protobuf::end(start, to.out());
            }

            fn take<'a>(value: Wire<'a>, from: &mut Reader<'a>) -> Result<Self> {
                let what = concat!("variant of ", stringify!($name));
                let (number, value) = chosen(value, what, |number| [$($number),*].contains(&number))?;
                Ok(match number {
                    $($number => members!(take value, from, [$name::$variant]; $(only $part)? $($($at => $field),*)?),)*
                    _ => return Err(malformed()),
                })
            }
        }

        #[cfg(test)]
        impl Described for $name {
            fn describe(schema: &mut Schema) -> Type {
                let choices = [$(($number, stringify!($variant), members!(
                    describe schema, concat!(stringify!($name), stringify!($variant)), [$name::$variant];
                    $(only $part)? $($($at => $field),*)?
                ))),*];
                schema.oneof(stringify!($name), &choices)
            }

            fn sample(random: &mut Generator) -> Option<Self> {
                let mut all = vec![$(members!(sample random, [$name::$variant]; $(only $part)? $($($field),*)?)),*];
                Some(all.swap_remove(random.below(all.len())))
            }
        }
    };
}

/// An enum without data as a protobuf enum: `enumeration!(Name { 1 First, 2 Second })`.
macro_rules! enumeration {
    ($name:ident { $($number:literal $variant:ident),* $(,)? }) => {
        impl Field for $name {
            const PACKABLE: Option<protobuf::Packable> = Some(protobuf::Packable::Varint);

            fn put(&self, number: u32, to: &mut Writer<'_>) {
                protobuf::put_varint(number, match self { $($name::$variant => $number),* }, to.out());
            }

            fn take<'a>(value: Wire<'a>, from: &mut Reader<'a>) -> Result<Self> {
                match u64::take(value, from)? {
                    $($number => Ok($name::$variant),)*
                    _ => Err(unknown(concat!("variant of ", stringify!($name)))),
                }
            }
        }

        #[cfg(test)]
        impl Described for $name {
            fn describe(schema: &mut Schema) -> Type {
                schema.enumeration(stringify!($name), &[$(($number, stringify!($variant))),*])
            }

            fn sample(random: &mut Generator) -> Option<Self> {
                let mut all = vec![$($name::$variant),*];
                Some(all.swap_remove(random.below(all.len())))
            }
        }
    };
}

/// Newtypes of integers as scalars of one wire type.
macro_rules! scalars {
    ($proto:literal, $wire:ident, $put:ident: $($name:ident)*) => {
        $(impl Field for $name {
            const PACKABLE: Option<protobuf::Packable> = Some(protobuf::Packable::$wire);

            #[inline]
            fn put(&self, number: u32, to: &mut Writer<'_>) {
                protobuf::$put(number, u64::from(self.0), to.out());
            }

            #[inline]
            fn take<'a>(value: Wire<'a>, _from: &mut Reader<'a>) -> Result<Self> {
                let Wire::$wire(value) = value else { return Err(malformed()) };
                narrowed(value).map($name)
            }

            fn absent() -> Option<Self> {
                Some($name(0))
            }
        }

        #[cfg(test)]
        impl Described for $name {
            fn describe(_schema: &mut Schema) -> Type {
                Type::new($proto, stringify!($name))
            }

            fn sample(random: &mut Generator) -> Option<Self> {
                Described::sample(random).map($name)
            }
        })*
    };
}

/// Types whose [`Form`](crate::rpc::codec::Form) is embedded as `bytes`, with their names in `docs/formats.md`.
macro_rules! embedded {
    ($($title:ident: $type:ty,)*) => {
        $(impl Field for $type {
            fn put(&self, number: u32, to: &mut Writer<'_>) {
                let start = protobuf::begin(number, to.out());
                Form::write(self, to);
                protobuf::end(start, to.out());
            }

            fn take<'a>(value: Wire<'a>, from: &mut Reader<'a>) -> Result<Self> {
                from.embedded(bytes_of(value)?)
            }
        }

        #[cfg(test)]
        impl Described for $type {
            fn describe(schema: &mut Schema) -> Type {
                schema.embedded(stringify!($title))
            }
        })*
    };
}

pub(super) use {embedded, enumeration, oneof, scalars};
pub(in crate::rpc) use {members, message};
