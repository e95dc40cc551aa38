//! The function registry: one [`Entry`] for each overload, with its signature, volatility and kernel.
//!
//! To add a function, put an entry into the `ENTRIES` of its module; a new module is listed in [`MODULES`]. The binder, the
//! evaluator, `pg_proc` and `pg_operator` find it there. Functions of the first release are variants of [`Function`] instead,
//! because older nodes know them by those names; [`definitions`] lists both alike.

use super::{
    aggregate,
    function::{self, Function},
    functions::{self, Call},
    kinds, operator,
    resolve::{Signature, Slot, signature},
};
use crate::{
    base::{
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::{
    collections::BTreeMap,
    fmt,
    hash::{Hash, Hasher},
    sync::LazyLock,
};

/// The entries of every module that has some.
const MODULES: &[&[Entry]] = &[
    functions::assign::ENTRIES,
    functions::backend::ENTRIES,
    functions::bit_strings::ENTRIES,
    functions::bits_of_bytes::ENTRIES,
    functions::citext::ENTRIES,
    functions::crypto::ENTRIES,
    functions::current_of::ENTRIES,
    functions::degrees::ENTRIES,
    functions::indirect::ENTRIES,
    functions::json::access::ENTRIES,
    functions::json::build::ENTRIES,
    functions::json::edit::ENTRIES,
    functions::json::path::ENTRIES,
    functions::json::record::ENTRIES,
    functions::locks::ENTRIES,
    functions::network::ENTRIES,
    functions::ordered_set::ENTRIES,
    functions::reflection::ENTRIES,
    functions::regexp::entries::ENTRIES,
    functions::routines::ENTRIES,
    functions::row_identity::ENTRIES,
    functions::sequences::ENTRIES,
    functions::series::ENTRIES,
    functions::server::ENTRIES,
    functions::statistics::ENTRIES,
    functions::subquery::ENTRIES,
    functions::text_search::ENTRIES,
    functions::transactions::ENTRIES,
    functions::type_facts::ENTRIES,
    functions::unicode::ENTRIES,
    functions::user_types::ENTRIES,
];

/// Computes one value. A strict function gets no NULL.
pub(crate) type ScalarKernel = fn(&Call<'_>, &[Value]) -> Result<Value>;
/// The rows of a table function: plain values if it has one column, else records.
pub(crate) type Rows = Box<dyn Iterator<Item = Result<Value>>>;
/// Starts a table function. A strict function gets no NULL, and has no rows for one.
pub(crate) type TableKernel = fn(&Call<'_>, &[Value]) -> Result<Rows>;

/// An aggregate whose state is a list of values, which starts empty.
#[derive(Clone, Copy)]
pub(crate) struct AggregateKernel {
    /// Adds one row's arguments to the state. It also gets NULLs.
    pub step: fn(&mut Vec<Value>, &[Value]) -> Result<()>,
    /// The result, of the given type.
    pub finish: fn(&[Value], DataType) -> Result<Value>,
}

/// The code of a function.
#[derive(Clone, Copy)]
pub(crate) enum Kernel {
    Scalar(ScalarKernel),
    Table(TableKernel),
    Aggregate(AggregateKernel),
}

/// How a function is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Scalar,
    Operator,
    Table,
    Aggregate,
    /// An aggregate that takes `WITHIN GROUP`.
    OrderedSet,
    Window,
    /// Only the binder makes calls of it.
    Internal,
}

/// One overload of a function or operator.
#[derive(Clone, Copy)]
pub(crate) struct Entry {
    pub signature: Signature<()>,
    pub kind: Kind,
    pub kernel: Kernel,
    /// Names and types of its OUT parameters, if it has any.
    pub columns: &'static [(&'static str, Slot)],
    /// The extension that must be installed for it to be found.
    pub extension: Option<&'static str>,
    pub reads_catalog: bool,
    /// It must not run in a fragment.
    pub on_coordinator: bool,
    /// It returns records whose columns the query defines. The binder appends a name and a typed NULL for each.
    pub needs_columns: bool,
}

const RECORD: Slot = Slot::Exact(DataType::of(TypeKind::Record));

const fn entry(name: &'static str, arguments: &'static [Slot], result: Slot, kind: Kind, kernel: Kernel) -> Entry {
    Entry {
        signature: signature(name, (), arguments, result),
        kind,
        kernel,
        columns: &[],
        extension: None,
        reads_catalog: false,
        on_coordinator: false,
        needs_columns: false,
    }
}

/// A strict, immutable function.
pub(crate) const fn scalar(name: &'static str, arguments: &'static [Slot], result: Slot, run: ScalarKernel) -> Entry {
    entry(name, arguments, result, Kind::Scalar, Kernel::Scalar(run))
}

/// A strict, immutable operator; a prefix operator has one argument.
pub(crate) const fn operator(name: &'static str, arguments: &'static [Slot], result: Slot, run: ScalarKernel) -> Entry {
    entry(name, arguments, result, Kind::Operator, Kernel::Scalar(run))
}

/// A strict, immutable function that SQL cannot name. The binder gets it from [`find_internal`], and chooses the types.
pub(crate) const fn internal(name: &'static str, run: ScalarKernel) -> Entry {
    entry(name, &[kinds::ANY], kinds::ANY, Kind::Internal, Kernel::Scalar(run))
}

/// The same for a function that returns a set.
pub(crate) const fn internal_set(name: &'static str, run: TableKernel) -> Entry {
    entry(name, &[kinds::ANY], kinds::ANY, Kind::Internal, Kernel::Table(run))
}

/// A strict, immutable function that returns a set of single values.
pub(crate) const fn set_of(name: &'static str, arguments: &'static [Slot], result: Slot, run: TableKernel) -> Entry {
    entry(name, arguments, result, Kind::Table, Kernel::Table(run))
}

/// A strict, immutable function that returns a set of rows with named columns.
pub(crate) const fn table(
    name: &'static str,
    arguments: &'static [Slot],
    columns: &'static [(&'static str, Slot)],
    run: TableKernel,
) -> Entry {
    let result = if let [(_, only)] = columns { *only } else { RECORD };
    Entry { columns, ..set_of(name, arguments, result, run) }
}

/// An aggregate.
pub(crate) const fn aggregate(
    name: &'static str,
    arguments: &'static [Slot],
    result: Slot,
    kernel: AggregateKernel,
) -> Entry {
    entry(name, arguments, result, Kind::Aggregate, Kernel::Aggregate(kernel)).nullable()
}

impl Entry {
    /// The last `count` arguments may be left out.
    pub const fn optional(self, count: usize) -> Entry {
        Entry { signature: self.signature.optional(count), ..self }
    }

    /// The last argument repeats.
    pub const fn variadic(self) -> Entry {
        Entry { signature: self.signature.variadic(), ..self }
    }

    /// It is called with NULL arguments too.
    pub const fn nullable(self) -> Entry {
        Entry { signature: self.signature.nullable(), ..self }
    }

    /// Its result is constant within a statement.
    pub const fn stable(self) -> Entry {
        Entry { signature: self.signature.stable(), ..self }
    }

    /// It is called for each row, also with constant arguments.
    pub const fn volatile(self) -> Entry {
        Entry { signature: self.signature.volatile(), ..self }
    }

    /// It reads `context.session.catalog`, which other nodes get only for such functions. Make it stable too.
    pub const fn reads_catalog(self) -> Entry {
        Entry { reads_catalog: true, ..self }
    }

    /// It needs the session, so it runs on the coordinator. Make it stable or volatile too.
    pub const fn on_coordinator(self) -> Entry {
        Entry { on_coordinator: true, ..self }
    }

    /// It belongs to an extension.
    pub const fn of_extension(self, name: &'static str) -> Entry {
        Entry { extension: Some(name), ..self }
    }

    /// It returns one record with these OUT parameters.
    pub const fn with_columns(self, columns: &'static [(&'static str, Slot)]) -> Entry {
        Entry { columns, ..self }
    }

    /// It needs a column definition list.
    pub const fn needs_columns(self) -> Entry {
        Entry { needs_columns: true, ..self }
    }

    /// It is an aggregate that takes `WITHIN GROUP`. Its direct arguments come first.
    pub const fn ordered_set(self) -> Entry {
        Entry { kind: Kind::OrderedSet, ..self }
    }
}

/// A reference to an entry, as plans hold it. Nodes send each other its name and argument types.
#[derive(Clone, Copy)]
pub struct Registered(pub(crate) &'static Entry);

impl Registered {
    /// Its signature, for overload resolution.
    pub(crate) fn signature<F>(self, function: F) -> Signature<F> {
        with_function(&self.0.signature, function)
    }

    fn key(self) -> String {
        format!("{} {:?}", self.0.signature.name, SlotNames(self.0.signature.arguments))
    }
}

/// Prints argument types in a form that stays the same from one release to the next.
struct SlotNames(&'static [Slot]);

impl fmt::Debug for SlotNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|slot| match slot {
            Slot::Exact(data_type) => write!(f, "{},", data_type.oid()),
            polymorphic => write!(f, "{polymorphic:?},"),
        })
    }
}

impl PartialEq for Registered {
    fn eq(&self, other: &Registered) -> bool {
        std::ptr::eq(self.0, other.0)
    }
}

impl Eq for Registered {}

impl Hash for Registered {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.signature.name.hash(state);
    }
}

impl fmt::Debug for Registered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.signature.name)
    }
}

impl Serialize for Registered {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.key())
    }
}

impl<'de> Deserialize<'de> for Registered {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Registered, D::Error> {
        let key = String::deserialize(deserializer)?;
        let name = key.split(' ').next().unwrap_or_default();
        named(name).find(|found| found.key() == key).ok_or_else(|| de::Error::custom(format!("no function {key}")))
    }
}

static BY_NAME: LazyLock<BTreeMap<&'static str, Vec<Registered>>> = LazyLock::new(|| {
    let mut by_name = BTreeMap::<_, Vec<_>>::new();
    for entry in MODULES.iter().copied().flatten() {
        by_name.entry(entry.signature.name).or_default().push(Registered(entry));
    }
    by_name
});

/// All entries, by name.
pub(crate) fn entries() -> impl Iterator<Item = Registered> {
    BY_NAME.values().flatten().copied()
}

/// The overloads of a name, of all kinds.
pub(crate) fn named(name: &str) -> impl Iterator<Item = Registered> + use<> {
    BY_NAME.get(name).map_or(&[][..], Vec::as_slice).iter().copied()
}

/// The overloads of a name that are of one kind.
pub(crate) fn candidates(name: &str, kind: Kind) -> impl Iterator<Item = Signature<Function>> + use<> {
    named(name).filter(move |found| found.0.kind == kind).map(|found| found.signature(Function::Registered(found)))
}

/// The entry that was made with [`internal`].
pub(crate) fn find_internal(name: &str) -> Result<Function> {
    let found = named(name).find(|found| found.0.kind == Kind::Internal);
    found.map(Function::Registered).ok_or_else(|| Error::internal(format!("there is no internal function {name}")))
}

/// What the system catalog shows of a function or operator.
#[derive(Clone, Copy)]
pub(crate) struct Definition {
    pub signature: Signature<()>,
    pub kind: Kind,
    pub columns: &'static [(&'static str, Slot)],
    pub extension: Option<&'static str>,
}

/// Every overload that SQL can name, in a fixed order.
pub(crate) fn definitions() -> impl Iterator<Item = Definition> {
    fn plain<F>(signature: &Signature<F>, kind: Kind) -> Definition {
        Definition { signature: with_function(signature, ()), kind, columns: &[], extension: None }
    }
    let registered = entries().filter(|found| found.0.kind != Kind::Internal).map(|Registered(entry)| Definition {
        signature: entry.signature,
        kind: entry.kind,
        columns: entry.columns,
        extension: entry.extension,
    });
    let scalars =
        function::all().filter(|older| !function::is_replaced(older)).map(|signature| plain(signature, Kind::Scalar));
    let aggregates = aggregate::SIGNATURES.iter().map(|signature| plain(signature, Kind::Aggregate));
    let operators = operator::SIGNATURES.iter().map(|signature| plain(signature, Kind::Operator));
    let windows = crate::sql::plan::window::SIGNATURES.iter().map(|signature| plain(signature, Kind::Window));
    scalars.chain(aggregates).chain(windows).chain(operators).chain(registered)
}

fn with_function<F, G>(signature: &Signature<F>, function: G) -> Signature<G> {
    let Signature { name, function: _, arguments, result, optional, variadic, strict, volatility } = *signature;
    Signature { name, function, arguments, result, optional, variadic, strict, volatility }
}
