//! The function registry: an [`Entry`] has the signature, volatility and kernel of a function or operator.
//!
//! To add a function, put an entry into the `ENTRIES` of its module; a new module is listed in [`MODULES`]. The binder, the
//! evaluator, `pg_proc` and `pg_operator` find it there. The catalog functions come from `sql::system`, through [`SystemCatalog`].
//!
//! Nodes name an entry to each other by its SQL name and argument types. The functions of the first release travel without
//! their argument types, so each of those is one [`overloaded`] entry with all its signatures.

use super::{
    aggregate,
    evaluate::kernel::VectorKernel,
    function::{self, Function},
    functions::{self, Call},
    kinds,
    resolve::{Signature, Slot, signature},
    system_catalog::SystemCatalog,
};
use crate::{
    base::{
        features::Feature,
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
    functions::arithmetic::ENTRIES,
    functions::array_order::ENTRIES,
    functions::arrays::ENTRIES,
    functions::assign::ENTRIES,
    functions::backend::ENTRIES,
    functions::bit_strings::ENTRIES,
    functions::bits_of_bytes::ENTRIES,
    functions::bytes::ENTRIES,
    functions::citext::ENTRIES,
    functions::crypto::ENTRIES,
    functions::current_of::ENTRIES,
    functions::datetime::ENTRIES,
    functions::degrees::ENTRIES,
    functions::digits::ENTRIES,
    functions::full_text::documents::ENTRIES,
    functions::full_text::values::ENTRIES,
    functions::index_hints::ENTRIES,
    functions::indirect::ENTRIES,
    functions::json::access::ENTRIES,
    functions::json::build::ENTRIES,
    functions::json::edit::ENTRIES,
    functions::json::path::ENTRIES,
    functions::json::path::query::ENTRIES,
    functions::json::record::ENTRIES,
    functions::json::standard::ENTRIES,
    functions::locks::ENTRIES,
    functions::log_positions::ENTRIES,
    functions::math::ENTRIES,
    functions::messages::ENTRIES,
    functions::network::ENTRIES,
    functions::ordered_set::ENTRIES,
    functions::passwords::ENTRIES,
    functions::quote::ENTRIES,
    functions::random::ENTRIES,
    functions::regexp::ENTRIES,
    functions::regexp::entries::ENTRIES,
    functions::routines::ENTRIES,
    functions::row_identity::ENTRIES,
    functions::sequences::ENTRIES,
    functions::series::ENTRIES,
    functions::server::ENTRIES,
    functions::session::ENTRIES,
    functions::slots::ENTRIES,
    functions::statistics::ENTRIES,
    functions::strings::ENTRIES,
    functions::subquery::ENTRIES,
    functions::text_search::ENTRIES,
    functions::transactions::ENTRIES,
    functions::unicode::ENTRIES,
    functions::user_types::ENTRIES,
    functions::uuids::ENTRIES,
    functions::word_similarity::ENTRIES,
    functions::zoned::ENTRIES,
];

/// Computes one value. A strict function gets no NULL.
pub type ScalarKernel = fn(&Call<'_>, &[Value]) -> Result<Value>;
/// The rows of a table function: plain values if it has one column, else records.
pub type Rows = Box<dyn Iterator<Item = Result<Value>>>;
/// Starts a table function. A strict function gets no NULL, and has no rows for one.
pub(crate) type TableKernel = fn(&Call<'_>, &[Value]) -> Result<Rows>;

/// An aggregate whose state is a list of values, which starts empty.
#[derive(Clone, Copy)]
pub struct AggregateKernel {
    /// Adds one row's arguments to the state. It also gets NULLs.
    pub step: fn(&mut Vec<Value>, &[Value]) -> Result<()>,
    /// The result, of the given type.
    pub finish: fn(&[Value], DataType) -> Result<Value>,
}

/// The code of a function.
#[derive(Clone, Copy)]
pub enum Kernel {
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
    /// Each of the entry's overloads has its own name and kind.
    Overloaded,
}

/// Where `pg_proc` or `pg_operator` lists a signature of an [`overloaded`] entry.
#[derive(Clone, Copy)]
pub struct Listing {
    kind: Kind,
    /// Its place among those of its kind. It decides the oid and the order of candidates, whichever file has the entry.
    number: u16,
}

/// A function or operator.
#[derive(Clone, Copy)]
pub struct Entry {
    pub signature: Signature<()>,
    pub kind: Kind,
    pub kernel: Kernel,
    /// Computes whole columns, with the same results as `kernel`.
    pub vector: Option<VectorKernel>,
    /// The signatures of an [`overloaded`] entry, whose `signature` has only its wire name, strictness and volatility.
    pub overloads: &'static [Signature<Listing>],
    /// Names and types of its OUT parameters, if it has any.
    pub columns: &'static [(&'static str, Slot)],
    /// The extension that must be installed for it to be found.
    pub extension: Option<&'static str>,
    pub reads_catalog: bool,
    pub reads_settings: bool,
    pub reads_sizes: bool,
    pub reads_clock: bool,
    pub sleeps: bool,
    pub once_per_batch: bool,
    pub needs_array_type: bool,
    pub is_overridable: bool,
    /// Only nodes with this feature know it.
    pub feature: Option<Feature>,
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
        vector: None,
        columns: &[],
        extension: None,
        overloads: &[],
        reads_catalog: false,
        reads_settings: false,
        reads_sizes: false,
        reads_clock: false,
        sleeps: false,
        once_per_batch: false,
        needs_array_type: matches!(arguments, [Slot::AnyArray, ..]),
        is_overridable: false,
        feature: None,
        on_coordinator: false,
        needs_columns: false,
    }
}

/// A strict, immutable function.
pub const fn scalar(name: &'static str, arguments: &'static [Slot], result: Slot, run: ScalarKernel) -> Entry {
    entry(name, arguments, result, Kind::Scalar, Kernel::Scalar(run))
}

/// A strict, immutable operator; a prefix operator has one argument.
pub(crate) const fn operator(name: &'static str, arguments: &'static [Slot], result: Slot, run: ScalarKernel) -> Entry {
    entry(name, arguments, result, Kind::Operator, Kernel::Scalar(run))
}

/// A function with one kernel for all its signatures, which nodes and EXPLAIN know by `wire_name`. It is as volatile as the most
/// volatile of them.
pub const fn overloaded(wire_name: &'static str, overloads: &'static [Signature<Listing>], run: ScalarKernel) -> Entry {
    let mut made = entry(wire_name, &[kinds::ANY], kinds::ANY, Kind::Overloaded, Kernel::Scalar(run));
    let mut rest = overloads;
    while let [first, others @ ..] = rest {
        assert!(first.strict == overloads[0].strict, "a kernel gets NULLs for all its signatures or for none");
        made.signature.strict = first.strict;
        if first.volatility as u8 > made.signature.volatility as u8 {
            made.signature.volatility = first.volatility;
        }
        rest = others;
    }
    Entry { overloads, ..made }
}

/// A strict, immutable signature of an [`overloaded`] entry, with its number in `pg_proc`.
pub const fn overload(number: u16, name: &'static str, arguments: &'static [Slot], result: Slot) -> Signature<Listing> {
    signature(name, Listing { kind: Kind::Scalar, number }, arguments, result)
}

/// The same for an operator, with its number in `pg_operator`.
pub(crate) const fn symbol(
    number: u16,
    name: &'static str,
    arguments: &'static [Slot],
    result: Slot,
) -> Signature<Listing> {
    signature(name, Listing { kind: Kind::Operator, number }, arguments, result)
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
pub const fn set_of(name: &'static str, arguments: &'static [Slot], result: Slot, run: TableKernel) -> Entry {
    entry(name, arguments, result, Kind::Table, Kernel::Table(run))
}

/// A strict, immutable function that returns a set of rows with named columns.
pub const fn table(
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
    /// The evaluator tries this kernel on a batch before it goes row by row. Only for strict functions.
    pub const fn vectorized(self, kernel: VectorKernel) -> Entry {
        Entry { vector: Some(kernel), ..self }
    }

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

    /// It reads `context.session.settings`, which other nodes get only for such functions.
    pub const fn reads_settings(self) -> Entry {
        Entry { reads_settings: true, ..self }
    }

    /// It reads the sizes of tables, which the coordinator brings up to date in the catalog first.
    pub const fn reads_sizes(self) -> Entry {
        Entry { reads_sizes: true, ..self.reads_catalog() }
    }

    /// It reads the clock at each call. Make it volatile too.
    pub const fn reads_clock(self) -> Entry {
        Entry { reads_clock: true, ..self }
    }

    /// It makes the statement wait. Make it volatile too.
    pub const fn sleeps(self) -> Entry {
        Entry { sleeps: true, ..self }
    }

    /// Although it is volatile, one call with constant arguments serves all rows of a batch.
    pub const fn once_per_batch(self) -> Entry {
        Entry { once_per_batch: true, ..self }
    }

    /// Its first argument alone decides the type of an array, so a literal without a type is an error there.
    pub const fn needs_array_type(self) -> Entry {
        Entry { needs_array_type: true, ..self }
    }

    /// It needs the session, so it runs on the coordinator. Make it stable or volatile too.
    pub const fn on_coordinator(self) -> Entry {
        Entry { on_coordinator: true, ..self }
    }

    /// A user's function of its name is called instead, if that takes the arguments. Applications have defined functions such as
    /// `uuidv7` before they were built in, and go on calling their own.
    pub const fn overridable(self) -> Entry {
        Entry { is_overridable: true, ..self }
    }

    /// It cannot be called before a feature is enabled. As a new function, it is also [`overridable`](Entry::overridable).
    pub const fn needs_feature(self, feature: Feature) -> Entry {
        Entry { feature: Some(feature), ..self.overridable() }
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
pub struct Registered(pub &'static Entry);

impl Registered {
    /// Its signature, for overload resolution.
    pub fn signature<F>(self, function: F) -> Signature<F> {
        with_function(&self.0.signature, function)
    }

    fn key(self) -> String {
        key(self.0.signature.name, self.0.signature.arguments)
    }
}

/// Names an overload in messages between nodes, and in the stored privileges of built-in functions.
pub fn key(name: &str, arguments: &'static [Slot]) -> String {
    format!("{name} {:?}", SlotNames(arguments))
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
        // An entry that is a named constant has no unique address.
        std::ptr::eq(self.0, other.0)
            || self.0.kind == Kind::Overloaded && self.0.signature.name == other.0.signature.name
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

fn listed() -> impl Iterator<Item = &'static Entry> {
    MODULES.iter().chain(SystemCatalog::installed().modules).copied().flatten()
}

static BY_WIRE_NAME: LazyLock<BTreeMap<&'static str, Function>> = LazyLock::new(|| {
    let others = listed().filter(|entry| entry.kind == Kind::Overloaded).map(Function::of);
    function::VARIANTS.iter().copied().chain(others).map(|it| (it.implementation().signature.name, it)).collect()
});

/// The signatures of one SQL name, in the order in which overload resolution tries them.
type Candidates = Vec<(Kind, Signature<Function>)>;

static CANDIDATES: LazyLock<BTreeMap<&'static str, Candidates>> = LazyLock::new(|| {
    let numbered =
        [Kind::Scalar, Kind::Operator].into_iter().flat_map(|kind| numbered(kind).map(move |it| (kind, *it)));
    let others = entries().map(|found| (found.0.kind, found.signature(Function::Registered(found))));
    let mut by_name = BTreeMap::<_, Candidates>::new();
    for (kind, signature) in numbered.chain(others) {
        by_name.entry(signature.name).or_default().push((kind, signature));
    }
    by_name
});

static NUMBERED: LazyLock<Vec<(Listing, Signature<Function>)>> = LazyLock::new(|| {
    let mut all = Vec::new();
    for &function in BY_WIRE_NAME.values() {
        all.extend(function.implementation().overloads.iter().map(|it| (it.function, with_function(it, function))));
    }
    all.sort_by_key(|(listing, _): &(Listing, _)| listing.number);
    all
});

static BY_NAME: LazyLock<BTreeMap<&'static str, Vec<Registered>>> = LazyLock::new(|| {
    let mut by_name = BTreeMap::<_, Vec<_>>::new();
    for entry in listed().filter(|entry| entry.kind != Kind::Overloaded) {
        by_name.entry(entry.signature.name).or_default().push(Registered(entry));
    }
    by_name
});

/// The function of an [`overloaded`] entry.
pub fn by_wire_name(name: &str) -> Option<Function> {
    BY_WIRE_NAME.get(name).copied()
}

/// The signatures of one kind that the [`overloaded`] entries have, by number.
pub fn numbered(kind: Kind) -> impl Iterator<Item = &'static Signature<Function>> {
    NUMBERED.iter().filter(move |(listing, _)| listing.kind == kind).map(|(_, signature)| signature)
}

/// All entries with a single signature, by name.
pub fn entries() -> impl Iterator<Item = Registered> {
    BY_NAME.values().flatten().copied()
}

/// Those of one name, of all kinds.
pub fn named(name: &str) -> impl Iterator<Item = Registered> + use<> {
    BY_NAME.get(name).map_or(&[][..], Vec::as_slice).iter().copied()
}

/// The overloads of a name that are of one kind.
pub fn candidates(name: &str, kind: Kind) -> impl Iterator<Item = Signature<Function>> + use<> {
    let all = CANDIDATES.get(name).map_or(&[][..], Vec::as_slice);
    all.iter().filter(move |found| found.0 == kind).map(|found| found.1)
}

/// The entry that was made with [`internal`].
pub fn find_internal(name: &str) -> Result<Function> {
    let found = named(name).find(|found| found.0.kind == Kind::Internal);
    found.map(Function::Registered).ok_or_else(|| Error::internal(format!("there is no internal function {name}")))
}

/// What the system catalog shows of a function or operator.
#[derive(Clone, Copy)]
pub struct Definition {
    pub signature: Signature<()>,
    pub kind: Kind,
    pub columns: &'static [(&'static str, Slot)],
    pub extension: Option<&'static str>,
}

/// Every overload that SQL can name, in a fixed order.
pub fn definitions() -> impl Iterator<Item = Definition> {
    fn plain<F>(signature: &Signature<F>, kind: Kind) -> Definition {
        Definition { signature: with_function(signature, ()), kind, columns: &[], extension: None }
    }
    let registered = entries().filter(|found| found.0.kind != Kind::Internal).map(|Registered(entry)| Definition {
        signature: entry.signature,
        kind: entry.kind,
        columns: entry.columns,
        extension: entry.extension,
    });
    let scalars = numbered(Kind::Scalar).map(|signature| plain(signature, Kind::Scalar));
    let aggregates = aggregate::SIGNATURES.iter().map(|signature| plain(signature, Kind::Aggregate));
    let operators = numbered(Kind::Operator).map(|signature| plain(signature, Kind::Operator));
    let windows = crate::sql::plan::window::SIGNATURES.iter().map(|signature| plain(signature, Kind::Window));
    // The binder makes subplans of these, so they have no kernel.
    let signals = ["pg_cancel_backend", "pg_terminate_backend"]
        .map(|name| plain(&signature(name, (), &[kinds::INT4], kinds::BOOL).volatile(), Kind::Scalar));
    scalars.chain(aggregates).chain(windows).chain(operators).chain(registered).chain(signals)
}

pub(super) fn with_function<F, G>(signature: &Signature<F>, function: G) -> Signature<G> {
    let Signature { name, function: _, arguments, result, optional, variadic, strict, volatility } = *signature;
    Signature { name, function, arguments, result, optional, variadic, strict, volatility }
}

/// The name of the first signature whose number is not its place. A duplicate wire name, or an entry that its module does not list,
/// leaves such a gap. The test is in `distdb-sql`, which has the catalog functions too.
pub fn first_misnumbered(kind: Kind) -> Option<&'static str> {
    let mut of_kind = NUMBERED.iter().filter(|(listing, _)| listing.kind == kind).enumerate();
    of_kind.find(|(place, (listing, _))| usize::from(listing.number) != *place).map(|(_, (_, found))| found.name)
}
