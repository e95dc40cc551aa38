//! The legacy encoding of calls and replies: the call's number, then its fields or its reply.

use crate::rpc::codec::{
    form::{Form, choice, record},
    reader::{Reader, broken, unknown_tag},
    writer::Writer,
};
use crate::{
    cluster::proto::Proto,
    error::{Error, Result},
    rpc::{
        Request, Response,
        calls::{CommitResult, Epoch, Lookup, NodeLocal},
    },
};

/// An enum whose variants share one space of numbers with other enums.
pub(crate) trait Numbered: Sized {
    #[cfg(test)]
    const NUMBERS: &[u8];

    fn write_numbered(&self, to: &mut Writer<'_>);

    /// `None` if no variant has this number.
    fn read_numbered(number: u8, from: &mut Reader<'_>) -> Result<Option<Self>>;
}

/// Implements [`Numbered`] for the two enums of a family's table.
macro_rules! legacy_calls {
    (
        $request:ident => $replies:ident;
        $(
            $(#[$doc:meta])*
            $number:literal $name:ident $({ $($(#[$field_doc:meta])* $field:ident: $type:ty),* $(,)? })?
                -> $reply:ty, $retry:ident;
        )*
    ) => {
        const _: () = {
            use $crate::rpc::codec::{Form, Reader, Writer, legacy::calls::Numbered};

            impl Numbered for $request {
                #[cfg(test)]
                const NUMBERS: &[u8] = &[$($number),*];

                fn write_numbered(&self, to: &mut Writer<'_>) {
                    match self {
                        $($request::$name(_call) => {
                            to.byte($number);
                            $($(Form::write(&_call.$field, to);)*)?
                        })*
                    }
                }

                fn read_numbered(number: u8, from: &mut Reader<'_>) -> $crate::error::Result<Option<$request>> {
                    Ok(match number {
                        $($number => Some($request::$name($name { $($($field: Form::read(from)?),*)? })),)*
                        _ => None,
                    })
                }
            }

            impl Numbered for $replies {
                #[cfg(test)]
                const NUMBERS: &[u8] = $request::NUMBERS;

                fn write_numbered(&self, to: &mut Writer<'_>) {
                    match self {
                        $($replies::$name(reply) => {
                            to.byte($number);
                            Form::write(reply, to);
                        })*
                    }
                }

                fn read_numbered(number: u8, from: &mut Reader<'_>) -> $crate::error::Result<Option<$replies>> {
                    Ok(match number {
                        $($number => Some($replies::$name(Form::read(from)?)),)*
                        _ => None,
                    })
                }
            }
        };
    };
}

pub(crate) use legacy_calls;

macro_rules! any_family {
    ($name:ident, $what:literal: $($family:ident)*) => {
        impl Form for $name {
            fn write(&self, to: &mut Writer<'_>) {
                match self {
                    $($name::$family(inner) => inner.write_numbered(to),)*
                }
            }

            fn read(from: &mut Reader<'_>) -> Result<$name> {
                let number = from.byte()?;
                $(if let Some(inner) = Numbered::read_numbered(number, from)? {
                    return Ok($name::$family(inner));
                })*
                Err(unknown_tag($what, number))
            }
        }
    };
}

any_family!(Request, "request": Tablet Fragment Control Core Multi);
any_family!(Response, "answer": Tablet Fragment Control Core Multi);

choice!(Lookup, "result of a read":
    1 Committed(value),
    2 Own(value),
);

choice!(CommitResult, "result of a commit":
    4 Committed(at),
    5 Locked(writes),
);

record!(Epoch { at, catalog });

impl Form for () {
    const BYTES_MIN: usize = 0;

    fn write(&self, _to: &mut Writer<'_>) {}

    fn read(_from: &mut Reader<'_>) -> Result<()> {
        Ok(())
    }
}

impl<T: prost::Message + Default> Form for Proto<T> {
    fn write(&self, to: &mut Writer<'_>) {
        to.bytes(&self.0.encode_to_vec());
    }

    fn read(from: &mut Reader<'_>) -> Result<Proto<T>> {
        T::decode(from.bytes()?).map(Proto).map_err(|cause| broken("a protobuf message is malformed").with_cause(cause))
    }
}

impl<T> Form for NodeLocal<T> {
    fn write(&self, to: &mut Writer<'_>) {
        to.refuse(Error::internal("this call cannot leave its node"));
    }

    fn read(_from: &mut Reader<'_>) -> Result<NodeLocal<T>> {
        Err(broken("this call cannot come from another node"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::calls::{ControlRequest, CoreRequest, FragmentCall, MultiRequest, TabletRequest};

    #[test]
    fn no_two_calls_share_a_number() {
        let mut numbers = [
            TabletRequest::NUMBERS,
            FragmentCall::NUMBERS,
            ControlRequest::NUMBERS,
            CoreRequest::NUMBERS,
            MultiRequest::NUMBERS,
        ]
        .concat();
        numbers.sort_unstable();
        assert_eq!(numbers.windows(2).find(|pair| pair[0] == pair[1]), None);
    }
}
