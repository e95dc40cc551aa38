//! Records and receipts as JSON, and the encodings of their keys and values.

use crate::{
    base::{ids::TabletId, sqlstate::SqlState, time::Timestamp},
    coordinator::{MergeState, Record, RecordKey, Sibling, WriteReceipt},
    error::{Effect, Error, Result},
    server::http::{parameters::invalid, request::Request, response::Response},
};
use base64::{
    Engine,
    alphabet::URL_SAFE,
    engine::{DecodePaddingMode, GeneralPurpose, general_purpose},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::value::RawValue;
use std::{borrow::Cow, collections::BTreeMap};

/// Writes padding, and reads with or without it.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&URL_SAFE, general_purpose::PAD.with_decode_padding_mode(DecodePaddingMode::Indifferent));

/// How keys and values are written in URLs and in JSON.
#[derive(Clone, Copy)]
pub(super) enum Encoding {
    Utf8,
    Base64,
}

impl Encoding {
    pub fn decode<'a>(self, name: &str, written: impl Into<Cow<'a, [u8]>>) -> Result<Cow<'a, [u8]>> {
        let written = written.into();
        match self {
            Encoding::Utf8 if std::str::from_utf8(&written).is_ok() => Ok(written),
            Encoding::Utf8 => Err(not_utf8(name)),
            Encoding::Base64 => BASE64.decode(written).map(Cow::Owned).map_err(|cause| {
                invalid(format!("{name} is not base64"), "Use the URL-safe alphabet, with - and _.")
                    .with_detail(cause.to_string())
            }),
        }
    }

    pub fn encode<'a>(self, name: &str, bytes: &'a [u8]) -> Result<Cow<'a, str>> {
        match self {
            Encoding::Utf8 => std::str::from_utf8(bytes).map(Cow::Borrowed).map_err(|_| not_utf8(name)),
            Encoding::Base64 => Ok(BASE64.encode(bytes).into()),
        }
    }

    pub fn partition_key<'a>(self, written: impl Into<Cow<'a, [u8]>>) -> Result<Cow<'a, [u8]>> {
        let key = Some(self.decode("partition_key", written)?).filter(|key| !key.is_empty());
        key.ok_or_else(|| invalid("partition_key is empty", "Give a key of at least one byte."))
    }

    pub fn keys_of_path(self, request: &Request) -> Result<[Cow<'static, [u8]>; 2]> {
        let partition = self.partition_key(request.path_bytes("partition_key")?)?;
        Ok([partition, self.decode("clustering_key", request.path_bytes("clustering_key")?)?])
    }
}

fn not_utf8(name: &str) -> Error {
    Error::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, format!("{name} is not UTF-8")).with_hint("Use encoding=base64.")
}

/// The `value` of a write: the content of a string, or an object or array as it was written.
pub(super) struct ValueText<'a>(pub Cow<'a, str>);

impl<'de: 'a, 'a> Deserialize<'de> for ValueText<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        let json = <&RawValue>::deserialize(deserializer)?.get();
        Ok(ValueText(match json.as_bytes().first() {
            Some(b'{' | b'[') => Cow::Borrowed(json),
            Some(b'"') if !json.contains('\\') => Cow::Borrowed(&json[1..json.len() - 1]),
            Some(b'"') => Cow::Owned(serde_json::from_str::<String>(json).map_err(<D::Error as de::Error>::custom)?),
            _ => return Err(de::Error::custom("value must be a string, an object or an array")),
        }))
    }
}

/// A timestamp as a string, since JSON's numbers lose precision in many readers.
struct Decimal(Timestamp);

impl Serialize for Decimal {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.serialize_str(itoa::Buffer::new().format(self.0.0))
    }
}

#[derive(Serialize)]
#[serde(untagged)]
enum ValueBody<'a> {
    Plain(Cow<'a, str>),
    Counter(i64),
    Set(Vec<Cow<'a, str>>),
}

impl ValueBody<'_> {
    /// The value of a counter or set.
    fn of(state: Option<&MergeState>, encoding: Encoding) -> Result<Option<ValueBody<'_>>> {
        Ok(match state {
            Some(MergeState::Counter(count)) => Some(ValueBody::Counter(*count)),
            Some(MergeState::Set(elements)) => {
                let elements = elements.iter().map(|element| encoding.encode("an element", element.as_bytes()));
                Some(ValueBody::Set(elements.collect::<Result<_>>()?))
            }
            Some(MergeState::Siblings { .. }) | None => None,
        })
    }
}

#[derive(Serialize)]
struct VersionBody<'a> {
    value: Option<Cow<'a, str>>,
    timestamp: Decimal,
    vector: BTreeMap<&'a str, Decimal>,
}

impl VersionBody<'_> {
    fn of(sibling: &Sibling, encoding: Encoding) -> Result<VersionBody<'_>> {
        Ok(VersionBody {
            value: sibling.value.as_ref().map(|value| encoding.encode("a value", value)).transpose()?,
            timestamp: Decimal(sibling.timestamp),
            vector: sibling.vector.iter().map(|(node, stamp)| (node.as_str(), Decimal(*stamp))).collect(),
        })
    }
}

/// The context and the versions, in a vector namespace.
fn siblings_of(state: Option<&MergeState>, encoding: Encoding) -> Result<(Option<&str>, Option<Vec<VersionBody<'_>>>)> {
    let Some(MergeState::Siblings { context, versions }) = state else { return Ok((None, None)) };
    let versions = versions.iter().map(|sibling| VersionBody::of(sibling, encoding));
    Ok((Some(context), Some(versions.collect::<Result<_>>()?)))
}

#[derive(Serialize)]
pub(super) struct RecordBody<'a> {
    partition_key: Cow<'a, str>,
    clustering_key: Option<Cow<'a, str>>,
    value: ValueBody<'a>,
    timestamp: Decimal,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    versions: Option<Vec<VersionBody<'a>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<String>,
}

impl RecordBody<'_> {
    pub fn of(record: &Record, encoding: Encoding, session: Option<String>) -> Result<RecordBody<'_>> {
        let RecordKey { partition, clustering } = record.key();
        let (context, versions) = siblings_of(record.state(), encoding)?;
        Ok(RecordBody {
            partition_key: encoding.encode("a partition key", partition)?,
            clustering_key: (!clustering.is_empty())
                .then(|| encoding.encode("a clustering key", clustering))
                .transpose()?,
            value: match ValueBody::of(record.state(), encoding)? {
                Some(merged) => merged,
                None => ValueBody::Plain(encoding.encode("a value", record.value())?),
            },
            timestamp: Decimal(record.timestamp),
            context,
            versions,
            session,
        })
    }
}

#[derive(Serialize)]
struct ReceiptBody {
    timestamp: Decimal,
    session: String,
}

#[derive(Serialize)]
struct MultiReceiptBody<'a> {
    #[serde(flatten)]
    common: ReceiptBody,
    op_id: Option<&'a str>,
    tablet: TabletId,
    acks: usize,
    hinted: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<ValueBody<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    versions: Option<Vec<VersionBody<'a>>>,
}

/// The response to a write that has been made.
pub(super) fn receipt(receipt: &WriteReceipt, encoding: Encoding, session: String) -> Result<Response> {
    let common = ReceiptBody { timestamp: Decimal(receipt.timestamp), session };
    let Some(multi) = &receipt.multi else { return Response::json(&common) };
    let (op_id, tablet, acks, hinted) = (multi.op_id.as_deref(), multi.tablet, multi.acks, multi.hinted);
    // Another writer's sibling may not be UTF-8.
    let (context, versions) = siblings_of(multi.state.as_ref(), encoding).map_err(|error| {
        error.with_detail("The write was made, but its siblings cannot be shown.").with_effect(Effect::Unknown)
    })?;
    let value = ValueBody::of(multi.state.as_ref(), encoding)?;
    Response::json(&MultiReceiptBody { common, op_id, tablet, acks, hinted, value, context, versions })
}
