//! An independent protobuf implementation, which knows the messages only from `proto/`.
//!
//! It needs a development dependency, so the tests of `distdb-shard` include this file instead of importing it.

use prost::Message;
use protox::prost_reflect::{DynamicMessage, MessageDescriptor, Value};

/// A message as `proto/` declares it.
pub struct Declared(MessageDescriptor);

impl Declared {
    /// The message `name` of `proto/{package}.proto`.
    pub fn new(package: &str, name: &str) -> Declared {
        let folder = crate::base::golden::repository().join("proto");
        let mut compiler = protox::Compiler::new([folder]).unwrap();
        compiler.open_file(format!("{package}.proto")).unwrap();
        Declared(compiler.descriptor_pool().get_message_by_name(&format!("distdb.{package}.{name}")).unwrap())
    }

    /// Decodes a message, and returns it as text and encoded again. Panics at a field that is not declared as it was sent.
    pub fn read(&self, bytes: &[u8]) -> (String, Vec<u8>) {
        let message = DynamicMessage::decode(self.0.clone(), bytes).unwrap();
        (show_fields(&message), message.encode_to_vec())
    }
}

fn show_fields(message: &DynamicMessage) -> String {
    assert!(message.unknown_fields().next().is_none(), "an undeclared field in {message:?}");
    let fields = message.fields().filter(|(field, _)| field.name() != "magic");
    Vec::from_iter(fields.map(|(field, value)| format!("{}={}", field.name(), show(value)))).join(" ")
}

fn show(value: &Value) -> String {
    match value {
        Value::Message(message) => format!("({})", show_fields(message)),
        Value::List(values) => Vec::from_iter(values.iter().map(show)).join(","),
        Value::Bool(value) => value.to_string(),
        Value::U32(value) => value.to_string(),
        Value::U64(value) => value.to_string(),
        Value::Bytes(bytes) => bytes.escape_ascii().to_string(),
        other => format!("{other:?}"),
    }
}
