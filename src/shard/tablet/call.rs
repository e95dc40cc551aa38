//! Typed calls: each is a struct with its own reply type, and belongs to a family that travels as one enum.
//!
//! A family is declared by a table with one entry per call:
//!
//! ```text
//! /// Documentation.
//! 1 Get { view: ReadView, key: Vec<u8> } -> Lookup, repeatable;
//! ```
//!
//! The number identifies the call and its reply on the wire. It is unique over all families and never reused. The last word tells
//! the router when it may send the call again:
//!
//! | Word | After a failure with an unknown effect | After this core has lost the leadership |
//! |---|---|---|
//! | `once` | no | no |
//! | `idempotent` | yes | no |
//! | `copied` | no | yes, from a copy made beforehand |
//! | `repeatable` | yes | yes, from a copy made beforehand |

/// A request with a typed reply.
pub trait Call: Sized {
    type Family: Family;
    type Reply;

    /// Wraps the call in its family's enum.
    fn into_family(self) -> Self::Family;

    /// Unwraps the reply. `None` if it is that of another call.
    fn reply(reply: <Self::Family as Family>::Reply) -> Option<Self::Reply>;
}

/// The enum of all calls in one table.
pub trait Family: Sized {
    /// The enum of their replies.
    type Reply;

    /// Whether executing the call twice has the same effect as executing it once.
    fn is_idempotent(&self) -> bool;

    /// A copy for the next leader, if the call is cheap to copy.
    fn copy_for_retry(&self) -> Option<Self>;
}

/// Declares the structs and the two enums of a family.
macro_rules! define_calls {
    (@struct $(#[$doc:meta])* $name:ident) => { $(#[$doc])* pub struct $name; };
    (@struct $(#[$doc:meta])* $name:ident $fields:tt) => { $(#[$doc])* pub struct $name $fields };
    (@idempotent once) => { false };
    (@idempotent copied) => { false };
    (@idempotent idempotent) => { true };
    (@idempotent repeatable) => { true };
    (@copy once $copy:expr) => { None };
    (@copy idempotent $copy:expr) => { None };
    (@copy $retry:ident $copy:expr) => { Some($copy) };
    (
        $request:ident => $replies:ident;
        $(
            $(#[$doc:meta])*
            $number:literal $name:ident $({ $($(#[$field_doc:meta])* $field:ident: $type:ty),* $(,)? })?
                -> $reply:ty, $retry:ident;
        )*
    ) => {
        /// Any call of this family.
        pub enum $request {
            $($name($name),)*
        }

        /// The reply to any call of this family.
        #[derive(Debug)]
        pub enum $replies {
            $($name($reply),)*
        }

        impl $crate::tablet::Family for $request {
            type Reply = $replies;

            fn is_idempotent(&self) -> bool {
                match self {
                    $($request::$name(_) => $crate::tablet::call::define_calls!(@idempotent $retry),)*
                }
            }

            fn copy_for_retry(&self) -> Option<$request> {
                match self {
                    $($request::$name(_call) => $crate::tablet::call::define_calls!(
                        @copy $retry $request::$name($name { $($($field: Clone::clone(&_call.$field)),*)? })
                    ),)*
                }
            }
        }

        $(
            $crate::tablet::call::define_calls!(
                @struct $(#[$doc])* $name $({ $($(#[$field_doc])* pub $field: $type),* })?
            );

            impl $crate::tablet::Call for $name {
                type Family = $request;
                type Reply = $reply;

                #[inline]
                fn into_family(self) -> $request {
                    $request::$name(self)
                }

                #[inline]
                fn reply(reply: $replies) -> Option<$reply> {
                    if let $replies::$name(reply) = reply { Some(reply) } else { None }
                }
            }
        )*
    };
}

pub(crate) use define_calls;
