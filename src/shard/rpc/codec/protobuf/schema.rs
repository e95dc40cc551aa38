//! Derives protobuf declarations and sample values from the Rust types, for tests.

use crate::{
    base::{generate::Generator, pack::Pack, value::Value},
    catalog::Catalog,
    cluster::{Change, proto::Proto},
    error::{Error, Result},
    rpc::{calls::NodeLocal, codec::testing, row_change::ChangeRef},
    sql::{expr::Expr, plan::Node},
};
use std::{
    any::{Any, type_name},
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

/// A protobuf type.
#[derive(Clone)]
pub struct Type {
    name: String,
    /// What it contributes to the name of a list or a pair.
    title: String,
}

impl Type {
    pub fn new(name: &str, title: &str) -> Type {
        Type { name: name.into(), title: title.into() }
    }

    fn field(&self, label: &str, number: u32, name: &str) -> String {
        let is_number = ["bool", "int", "uint", "fixed"].iter().any(|scalar| self.name.starts_with(scalar));
        let options = if is_number && label == "repeated " { " [packed = false]" } else { "" };
        let is_plain = self.name.to_lowercase().ends_with(&self.title.to_lowercase());
        let comment = if is_plain { String::new() } else { format!(" // {}", self.title) };
        format!("{label}{} {name} = {number}{options};{comment}", self.name)
    }
}

/// The number, the variant's name and the type of a field of a `oneof`.
pub(crate) type Choice = (u32, &'static str, Type);

/// The declarations that some types need.
#[derive(Default)]
pub(crate) struct Schema {
    pub declarations: BTreeMap<String, String>,
    pub embedded: BTreeSet<&'static str>,
}

impl Schema {
    fn declare(&mut self, keyword: &str, name: &str, lines: &[String]) -> Type {
        let text = match lines {
            [] => format!("{keyword} {name} {{}}"),
            _ => format!("{keyword} {name} {{\n  {}\n}}", lines.join("\n  ")),
        };
        let before = self.declarations.insert(name.into(), text.clone());
        assert!(before.is_none_or(|before| before == text), "two types are called {name}");
        Type::new(name, name)
    }

    pub fn message(&mut self, name: &str, lines: &[String]) -> Type {
        self.declare("message", proto_name(name), lines)
    }

    pub fn oneof(&mut self, name: &str, choices: &[Choice]) -> Type {
        let mut lines = vec!["oneof kind {".to_owned()];
        lines.extend(choices.iter().map(|(number, variant, of)| of.field("  ", *number, &snake_case(variant))));
        lines.push("}".into());
        self.message(name, &lines)
    }

    pub fn enumeration(&mut self, name: &str, variants: &[(u32, &str)]) -> Type {
        let name = proto_name(name);
        let all = [(0, "Unspecified")].into_iter().chain(variants.iter().copied());
        let lines = all.map(|(number, variant)| snake_case(&format!("{name}{variant} = {number};")).to_uppercase());
        self.declare("enum", name, &Vec::from_iter(lines))
    }

    pub fn embedded(&mut self, title: &'static str) -> Type {
        self.embedded.insert(title);
        Type::new("bytes", title)
    }

    /// Adds the line of a member. The result only serves to infer its type.
    pub fn member<T: Described>(&mut self, number: u32, name: &str, lines: &mut Vec<String>) -> Option<T> {
        lines.push(T::line(self, number, proto_name(name)));
        None
    }

    pub fn argument_of<T: Described, R>(&mut self, _variant: impl Fn(T) -> R) -> Type {
        T::describe(self)
    }
}

/// The name of a type or a field in the `.proto` file. Those on the left are public in the library, and have to stay.
fn proto_name(name: &str) -> &str {
    match name {
        "Ailing" => "UnhealthyReplica",
        "ailing" => "unhealthy_replicas",
        "Ailment" => "ReplicaProblem",
        "ailment" => "problem",
        "patience" => "lock_timeout",
        other => other,
    }
}

fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}

/// What a `Field` looks like in the schema.
pub(crate) trait Described: Sized + 'static {
    fn describe(schema: &mut Schema) -> Type;

    /// Its declaration as a member of a message.
    fn line(schema: &mut Schema, number: u32, name: &str) -> String {
        Self::describe(schema).field("", number, name)
    }

    /// `None` if it cannot leave its node.
    fn sample(_random: &mut Generator) -> Option<Self> {
        let found = prepared().into_iter().find_map(|sample| sample.downcast::<Self>().ok());
        Some(*found.unwrap_or_else(|| panic!("no sample of {} is prepared", type_name::<Self>())))
    }
}

/// A value of each type that cannot be made of random fields.
fn prepared() -> Vec<Box<dyn Any>> {
    let (random, catalog, mut pack) = (&mut Generator::new(1), Arc::new(Catalog::bootstrap(2)), Pack::default());
    pack.push_write(&testing::write(random), 1);
    let Node::Scan(scan) = testing::scan().1 else { panic!("not a scan") };
    vec![
        Box::new(testing::batch(random, 2)),
        Box::new(Value::Int4(7)),
        Box::new(pack),
        Box::new(testing::calling("CurrentSetting")),
        Box::new(Expr::Row(Vec::new())),
        Box::new(testing::context(&catalog)),
        Box::new(scan.table),
        Box::new(ChangeRef::Id([7; 16])),
        Box::new(testing::summary().measured),
        Box::new(testing::topology()),
        Box::new(Change::Leave { name: "node1".into() }),
        Box::new(testing::ownership()),
        Box::new(testing::span().positions),
        Box::new(testing::error()),
        Box::new(catalog),
        Box::new(Duration::MAX),
        Box::new(3..=900_u32),
        Box::new(4..=5_u8),
        Box::new(IpAddr::from([10_u8, 0, 0, 1])),
        Box::new(Box::<str>::from("2026f")),
        Box::new([1_u32, 0, 3]),
    ]
}

macro_rules! plain {
    ($($type:ty: $name:literal, $title:literal, $sample:expr;)*) => {
        $(impl Described for $type {
            fn describe(_schema: &mut Schema) -> Type {
                Type::new($name, $title)
            }

            fn sample(random: &mut Generator) -> Option<Self> {
                let sample: fn(u64) -> Self = $sample;
                Some(sample([0, u64::MAX, random.next() >> 57, random.next()][random.below(4)]))
            }
        })*
    };
}

plain! {
    bool: "bool", "Bool", |bits| bits & 1 == 1;
    u16: "uint32", "Uint32", |bits| bits as u16;
    u32: "uint32", "Uint32", |bits| bits as u32;
    u64: "uint64", "Uint64", |bits| bits;
    usize: "uint64", "Uint64", |bits| bits as usize;
    i32: "int32", "Int32", |bits| bits as i32;
    i64: "int64", "Int64", u64::cast_signed;
    String: "string", "String", |bits| "ö".repeat(bits as usize % 5);
    Vec<u8>: "bytes", "Bytes", |bits| vec![bits as u8; bits as usize % 200];
}

impl Described for () {
    fn describe(schema: &mut Schema) -> Type {
        schema.message("Empty", &[])
    }

    fn sample(_random: &mut Generator) -> Option<Self> {
        Some(())
    }
}

impl<T: Described> Described for Option<T> {
    fn describe(schema: &mut Schema) -> Type {
        let (inner, line) = (T::describe(schema), Self::line(schema, 1, "value"));
        schema.message(&format!("{}OrNone", inner.title), &[line])
    }

    fn line(schema: &mut Schema, number: u32, name: &str) -> String {
        T::describe(schema).field("optional ", number, name)
    }

    fn sample(random: &mut Generator) -> Option<Self> {
        if random.below(3) == 0 { Some(None) } else { T::sample(random).map(Some) }
    }
}

impl<T: Described> Described for Vec<T> {
    fn describe(schema: &mut Schema) -> Type {
        let (inner, line) = (T::describe(schema), Self::line(schema, 1, "value"));
        schema.message(&format!("{}List", inner.title), &[line])
    }

    fn line(schema: &mut Schema, number: u32, name: &str) -> String {
        let element = T::describe(schema);
        let line = element.field("repeated ", number, name);
        let is_enum = schema.declarations.get(&element.name).is_some_and(|text| text.starts_with("enum"));
        if is_enum { line.replace(';', " [packed = false];") } else { line }
    }

    fn sample(random: &mut Generator) -> Option<Self> {
        (0..random.below(4)).map(|_| T::sample(random)).collect()
    }
}

impl<T: Described> Described for Box<T> {
    fn describe(schema: &mut Schema) -> Type {
        T::describe(schema)
    }

    fn sample(random: &mut Generator) -> Option<Self> {
        T::sample(random).map(Box::new)
    }
}

impl<A: Described, B: Described> Described for (A, B) {
    fn describe(schema: &mut Schema) -> Type {
        // The wrapper of an option or a list is not declared for its name alone.
        let titles = [A::describe(&mut Schema::default()).title, B::describe(&mut Schema::default()).title];
        let lines = [A::line(schema, 1, "first"), B::line(schema, 2, "second")];
        schema.message(&format!("{}Pair", titles.concat()), &lines)
    }

    fn sample(random: &mut Generator) -> Option<Self> {
        Some((A::sample(random)?, B::sample(random)?))
    }
}

impl<T: Described> Described for Result<T> {
    fn describe(schema: &mut Schema) -> Type {
        let (value, error) = (T::describe(schema), <Error as Described>::describe(schema));
        let name = format!("{}OrFailure", value.title);
        schema.oneof(&name, &[(1, "Value", value), (2, "Failure", error)])
    }

    fn sample(random: &mut Generator) -> Option<Self> {
        if random.below(3) == 0 { Some(Err(testing::error())) } else { T::sample(random).map(Ok) }
    }
}

impl<T: Default + 'static> Described for Proto<T> {
    /// The module with the generated code is named after its package.
    fn describe(_schema: &mut Schema) -> Type {
        let mut path = type_name::<T>().rsplit("::").filter(|part| !["generated", "proto"].contains(part));
        let (name, package) = (path.next().unwrap(), path.next().unwrap());
        Type::new(&format!("distdb.{package}.{name}"), name)
    }

    fn sample(_random: &mut Generator) -> Option<Self> {
        Some(Proto(T::default()))
    }
}

impl<T: 'static> Described for NodeLocal<T> {
    fn describe(schema: &mut Schema) -> Type {
        schema.message("NodeLocal", &[])
    }

    fn sample(_random: &mut Generator) -> Option<Self> {
        None
    }
}
