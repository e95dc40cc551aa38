//! Calls and replies. The number of a call is its field in `Request` and `Response`, and its own fields are numbered in the order
//! of its table, so a new field goes last.

#[cfg(test)]
use super::schema::{Choice, Described, Schema, Type};
use super::{Field, malformed, members_of};
use crate::{
    base::protobuf::{self, Wire},
    error::Result,
    rpc::{
        Request, Response, calls,
        codec::{Reader, Writer, reader::unknown},
    },
};

/// The calls or the replies of one family: some of the choices of a `oneof`.
pub(in crate::rpc) trait Choices: Sized {
    fn put_choice(&self, to: &mut Writer<'_>);

    /// `None` if no variant has this number.
    fn take_choice<'a>(number: u32, value: Wire<'a>, from: &mut Reader<'a>) -> Result<Option<Self>>;

    #[cfg(test)]
    fn choices(schema: &mut Schema) -> Vec<Choice>;

    /// Each variant's name, and a sample if there is one.
    #[cfg(test)]
    fn samples(random: &mut crate::base::generate::Generator) -> Vec<(&'static str, Option<Self>)>;
}

/// Declares the message of each call in a family's table, and implements [`Choices`] for its two enums.
macro_rules! encode_calls {
    (@choices $family:ident: $($number:literal $name:ident)*) => {
        const _: () = {
            #[cfg(test)]
            use $crate::rpc::codec::protobuf::schema::{Choice, Described, Schema};
            use $crate::rpc::codec::{Reader, Writer, protobuf::{Field, calls::Choices}};
            use $crate::{base::protobuf::Wire, error::Result};

            impl Choices for $family {
                fn put_choice(&self, to: &mut Writer<'_>) {
                    match self {
                        $($family::$name(inner) => Field::put(inner, $number, to),)*
                    }
                }

                fn take_choice<'a>(number: u32, value: Wire<'a>, from: &mut Reader<'a>) -> Result<Option<Self>> {
                    Ok(Some(match number {
                        $($number => $family::$name(Field::take(value, from)?),)*
                        _ => return Ok(None),
                    }))
                }

                #[cfg(test)]
                fn choices(schema: &mut Schema) -> Vec<Choice> {
                    vec![$(($number, stringify!($name), schema.argument_of($family::$name))),*]
                }

                #[cfg(test)]
                fn samples(random: &mut $crate::base::generate::Generator) -> Vec<(&'static str, Option<Self>)> {
                    vec![$((stringify!($name), Described::sample(random).map($family::$name))),*]
                }
            }
        };
    };
    (
        $request:ident => $replies:ident;
        $(
            $(#[$doc:meta])*
            $number:literal $name:ident $({ $($(#[$field_doc:meta])* $field:ident: $type:ty),* $(,)? })?
                -> $reply:ty, $retry:ident;
        )*
    ) => {
        $(const _: () = {
            $(
                #[allow(non_camel_case_types, reason = "the variants are the names of fields")]
                enum Order { $($field),* }
            )?
            $crate::rpc::codec::protobuf::message!($name; $($(Order::$field as u32 + 1 => $field),*)?);
        };)*
        $crate::rpc::codec::encode_calls!(@choices $request: $($number $name)*);
        $crate::rpc::codec::encode_calls!(@choices $replies: $($number $name)*);
    };
}

pub(in crate::rpc) use encode_calls;

macro_rules! any_family {
    ($name:ident, $what:literal, $samples:ident: $($variant:ident($family:ident))*) => {
        impl Field for $name {
            fn put(&self, number: u32, to: &mut Writer<'_>) {
                let start = protobuf::begin(number, to.out());
                match self {
                    $($name::$variant(inner) => inner.put_choice(to),)*
                }
                protobuf::end(start, to.out());
            }

            fn take<'a>(value: Wire<'a>, from: &mut Reader<'a>) -> Result<Self> {
                let mut last = 0;
                for member in members_of(value)? {
                    let (number, value) = member.ok_or_else(malformed)?;
                    $(if let Some(inner) = calls::$family::take_choice(number, value, from)? {
                        return Ok($name::$variant(inner));
                    })*
                    last = number;
                }
                Err(unknown($what).with_detail(format!("Its number is {last}.")))
            }
        }

        #[cfg(test)]
        impl Described for $name {
            fn describe(schema: &mut Schema) -> Type {
                let choices = [$(calls::$family::choices(schema)),*].concat();
                schema.oneof(stringify!($name), &choices)
            }
        }

        /// [`Choices::samples`] of all families.
        #[cfg(test)]
        pub(super) fn $samples(random: &mut crate::base::generate::Generator) -> Vec<(&'static str, Option<$name>)> {
            let mut all = Vec::new();
            $(for (name, sample) in calls::$family::samples(random) {
                all.push((name, sample.map($name::$variant)));
            })*
            all
        }
    };
}

any_family!(Request, "request", every_request:
    Tablet(TabletRequest) Fragment(FragmentCall) Control(ControlRequest) Core(CoreRequest) Multi(MultiRequest));
any_family!(Response, "answer", every_response:
    Tablet(TabletReply) Fragment(FragmentReply) Control(ControlReply) Core(CoreReply) Multi(MultiReply));
