//! How plans refer to scalar functions and operators, and the binder's way from a call to one of them.
//!
//! A [`Function`] says what is computed, not on which type: `Add` adds whatever the argument columns hold. Its signatures and its
//! code are in its entry of the [`registry`].

use super::{
    Comparison,
    functions::{arithmetic, arrays, bytes, strings},
    registry::{self, Entry, Kernel, Kind, Registered},
    resolve::{Failure, Resolved, Signature, select},
};
use crate::{
    base::{sqlstate::SqlState, types::DataType},
    error::{Error, Result},
};

pub use super::aggregate::AggregateFunction;
pub use super::resolve::{Slot, Volatility};

/// Declares [`Function`] with a variant for each of these entries.
macro_rules! variants {
    ($($variant:ident => $entry:path,)*) => {
        /// A scalar function or operator. It has a variant of its own only if the planner or a shared kernel matches on it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Function {
            $($variant,)*
            /// `(a, b) [NOT] IN (SELECT x, y …)`: a row among an array of rows, where a NULL stands for any value.
            AmongRows { negated: bool },
            /// `(a, b) operator ANY | ALL (SELECT x, y …)`: as `Quantified`, but rows are compared field by field, as constructors are.
            QuantifiedRows { comparison: Comparison, all: bool },
            /// `left operator ANY | ALL (array)`.
            Quantified { comparison: Comparison, all: bool },
            /// Any other entry of the [`registry`].
            Registered(Registered),
        }

        /// The variants without fields. The registry finds their entries here, and not in the `ENTRIES` of a module.
        pub(super) const VARIANTS: &[Function] = &[$(Function::$variant),*];

        impl Function {
            /// The entry with its signatures, properties and code.
            #[inline]
            pub fn implementation(self) -> &'static Entry {
                match self {
                    $(Function::$variant => &$entry,)*
                    Function::AmongRows { .. } => &arrays::AMONG_ROWS,
                    Function::Quantified { .. } => &arrays::QUANTIFIED,
                    Function::QuantifiedRows { .. } => &arrays::QUANTIFIED_ROWS,
                    Function::Registered(Registered(entry)) => entry,
                }
            }
        }
    };
}

variants! {
    Add => arithmetic::ADD,
    Subtract => arithmetic::SUBTRACT,
    Multiply => arithmetic::MULTIPLY,
    Divide => arithmetic::DIVIDE,
    Remainder => arithmetic::REMAINDER,
    Modulo => arithmetic::MODULO,
    Negate => arithmetic::NEGATE,
    Concatenate => strings::CONCATENATE,
    Like => strings::LIKE,
    NotLike => strings::NOT_LIKE,
    InsensitiveLike => strings::INSENSITIVE_LIKE,
    NotInsensitiveLike => strings::NOT_INSENSITIVE_LIKE,
    JsonField => bytes::JSON_FIELD,
}

impl Function {
    /// The function of an [`overloaded`](registry::overloaded) entry that has no variant.
    pub const fn of(entry: &'static Entry) -> Function {
        Function::Registered(Registered(entry))
    }

    /// Whether it is the function of such an entry.
    pub fn is(self, entry: &'static Entry) -> bool {
        self == Function::of(entry)
    }

    /// Its entry, unless it has a variant of its own.
    #[inline]
    pub fn entry(self) -> Option<&'static Entry> {
        if let Function::Registered(Registered(entry)) = self { Some(entry) } else { None }
    }

    /// Its signatures, if its entry is [`overloaded`](registry::overloaded).
    pub fn overloads(self) -> impl Iterator<Item = Signature<Function>> {
        self.implementation().overloads.iter().map(move |overload| registry::with_function(overload, self))
    }

    /// Whether it needs the session, so that it must not run in a fragment.
    pub fn runs_on_coordinator(self) -> bool {
        self.entry().is_some_and(|entry| entry.on_coordinator)
    }

    /// Whether its result is the time of the call.
    pub fn reads_clock(self) -> bool {
        self.entry().is_some_and(|entry| entry.reads_clock)
    }

    /// Whether it makes the statement wait.
    pub fn sleeps(self) -> bool {
        self.entry().is_some_and(|entry| entry.sleeps)
    }

    /// Whether it returns a set of rows.
    pub fn returns_set(self) -> bool {
        self.entry().is_some_and(|entry| matches!(entry.kernel, Kernel::Table(_)))
    }

    /// Whether it changes a setting, as `set_config` does.
    pub fn changes_settings(self) -> bool {
        self.reads_settings() && volatility(self) == Volatility::Volatile
    }

    /// Whether it looks into [`SessionFacts::settings`](super::SessionFacts).
    pub fn reads_settings(self) -> bool {
        self.entry().is_some_and(|entry| entry.reads_settings)
    }

    /// Whether it looks into [`SessionFacts::catalog`](super::SessionFacts).
    pub fn reads_catalog(self) -> bool {
        self.entry().is_some_and(|entry| entry.reads_catalog)
    }

    /// Whether it gives the size of a table or database.
    pub fn reads_sizes(self) -> bool {
        self.entry().is_some_and(|entry| entry.reads_sizes)
    }
}

/// Overloads of a function name (lower case, without a schema), set-returning ones included.
pub fn candidates(name: &str) -> impl Iterator<Item = Signature<Function>> {
    registry::candidates(name, Kind::Scalar).chain(registry::candidates(name, Kind::Table))
}

/// Whether any function has this name; for the hint of an error, see [`names`].
pub fn exists(name: &str) -> bool {
    candidates(name).next().is_some()
}

/// All function names, for suggestions. Names with several overloads come several times.
pub fn names() -> impl Iterator<Item = &'static str> {
    registry::definitions().filter(|it| it.kind != Kind::Operator).map(|it| it.signature.name)
}

/// How much a function depends on other things than its arguments: the most volatile of its overloads.
pub fn volatility(function: Function) -> Volatility {
    function.implementation().signature.volatility
}

/// Whether NULL in any argument gives NULL.
#[inline]
pub fn is_strict(function: Function) -> bool {
    function.implementation().signature.strict
}

/// The overload that a call by name means: 42883 if there is none, 42725 if there are several.
pub fn resolve(name: &str, arguments: &[DataType]) -> Result<Resolved<Function>> {
    select(candidates(name), arguments, false).map_err(|failure| unresolved(name, arguments, failure))
}

/// The error for a call of a function or aggregate that cannot be resolved.
pub fn unresolved(name: &str, arguments: &[DataType], failure: Failure) -> Error {
    let types: Vec<String> = arguments.iter().map(|&data_type| type_name(data_type)).collect();
    let call = format!("{name}({})", types.join(", "));
    match failure {
        Failure::None => Error::new(SqlState::UNDEFINED_FUNCTION, format!("function {call} does not exist")).with_hint(
            "No function matches the given name and argument types. You might need to add explicit type casts.",
        ),
        Failure::Ambiguous => Error::new(SqlState::AMBIGUOUS_FUNCTION, format!("function {call} is not unique"))
            .with_hint("Could not choose a best candidate function. You might need to add explicit type casts."),
    }
}

/// A type's name in messages, without its modifier.
pub fn type_name(data_type: DataType) -> String {
    super::kinds::name(DataType { modifier: -1, ..data_type })
}
