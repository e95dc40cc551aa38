//! Records and index lookups. With `tx_id` a request is a step of that transaction; otherwise it is a transaction of its own.

use crate::{
    base::{sqlstate::SqlState, time::Timestamp},
    coordinator::{Coordinator, DEFAULT_NAMESPACE, Listing, Record, RecordKey, TransactionHandle},
    error::{Error, Result},
    server::http::{
        bounded,
        parameters::{Parameters, invalid, missing, shorten, utf8},
        request::Request,
        response::{JSON_TYPE, Response},
        session_token::{self, TOKEN},
        table::{Group, Route},
    },
};
use base64::{
    Engine,
    alphabet::URL_SAFE,
    engine::{DecodePaddingMode, GeneralPurpose, general_purpose},
};
use hyper::{Method, StatusCode};
use serde::{Deserialize, Serialize, Serializer, de::IgnoredAny};
use std::borrow::Cow;

const LIMIT_DEFAULT: usize = 100;
/// Writes padding, and reads with or without it.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&URL_SAFE, general_purpose::PAD.with_decode_padding_mode(DecodePaddingMode::Indifferent));

pub(super) fn group() -> Group {
    let mut routes = vec![
        Route::get("/data/records", |request| counted(request, list)),
        Route::post("/data/records", |request| counted(request, post)),
        Route::get("/data/query_index", |request| counted(request, query_index)),
    ];
    for path in ["/data/records/{partition_key}", "/data/records/{partition_key}/{clustering_key}"] {
        routes.extend([
            Route::get(path, |request| counted(request, get)),
            Route::new(Method::PUT, path, |request| counted(request, put)),
            Route::new(Method::DELETE, path, |request| counted(request, delete)),
        ]);
    }
    Group { routes, openapi: include_str!("records.json") }
}

/// Runs a handler, and counts the request for the metrics.
async fn counted(request: Request, handler: impl AsyncFnOnce(Request) -> Result<Response>) -> Result<Response> {
    request.coordinator()?.count_kv_request(handler(request)).await
}

/// How keys and values are written in URLs and in JSON.
#[derive(Clone, Copy)]
enum Encoding {
    Utf8,
    Base64,
}

impl Encoding {
    fn decode<'a>(self, name: &str, written: impl Into<Cow<'a, [u8]>>) -> Result<Cow<'a, [u8]>> {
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

    fn encode<'a>(self, name: &str, bytes: &'a [u8]) -> Result<Cow<'a, str>> {
        match self {
            Encoding::Utf8 => std::str::from_utf8(bytes).map(Cow::Borrowed).map_err(|_| not_utf8(name)),
            Encoding::Base64 => Ok(BASE64.encode(bytes).into()),
        }
    }

    fn partition_key<'a>(self, written: impl Into<Cow<'a, [u8]>>) -> Result<Cow<'a, [u8]>> {
        let key = Some(self.decode("partition_key", written)?).filter(|key| !key.is_empty());
        key.ok_or_else(|| invalid("partition_key is empty", "Give a key of at least one byte."))
    }

    fn keys_of_path(self, request: &Request) -> Result<[Cow<'static, [u8]>; 2]> {
        let partition = self.partition_key(request.path_bytes("partition_key")?)?;
        Ok([partition, self.decode("clustering_key", request.path_bytes("clustering_key")?)?])
    }
}

fn not_utf8(name: &str) -> Error {
    Error::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, format!("{name} is not UTF-8")).with_hint("Use encoding=base64.")
}

/// What all routes of `/data` take.
struct Target {
    coordinator: Coordinator,
    namespace: Cow<'static, str>,
    transaction: Option<TransactionHandle>,
    encoding: Encoding,
}

impl Target {
    /// Takes the parameters that the route has left, and refuses unknown ones.
    fn of(request: &Request, mut parameters: Parameters) -> Result<Target> {
        let namespace = parameters.text("namespace")?.map_or(Cow::Borrowed(DEFAULT_NAMESPACE), Cow::Owned);
        let encoding = match parameters.text("encoding")?.as_deref() {
            None | Some("utf8") => Encoding::Utf8,
            Some("base64") => Encoding::Base64,
            Some(other) => {
                return Err(invalid(format!("encoding cannot be \"{}\"", shorten(other)), "Give utf8 or base64."));
            }
        };
        // Any replica may answer under `any`, and so may the leader, which alone serves a Raft table.
        if let Some(other) = parameters.text("read_from")?.filter(|place| place != "leader" && place != "any") {
            return Err(invalid(format!("read_from cannot be \"{}\"", shorten(&other)), "Give leader or any."));
        }
        session_token::check(parameters.text("session")?.as_deref())?;
        let id = parameters.text("tx_id")?;
        for name in ["w", "r", "sloppy"] {
            refuse_multi_only(name, parameters.bytes(name)?.is_some())?;
        }
        parameters.finish()?;
        let coordinator = request.coordinator()?;
        let transaction = id.map(|id| coordinator.records().transaction(&id)).transpose()?;
        Ok(Target { coordinator, namespace, transaction, encoding })
    }

    /// Writes or removes a record, and answers with the receipt.
    async fn write(&self, [partition, clustering]: &[Cow<'_, [u8]>; 2], value: Option<&str>) -> Result<Response> {
        let key = RecordKey { partition, clustering };
        let value = value.map(|value| self.encoding.decode("value", value.as_bytes())).transpose()?;
        if let Some(transaction) = &self.transaction {
            Box::pin(transaction.write(&self.namespace, key, value.map(Cow::into_owned))).await?;
            return Ok(Response::new(JSON_TYPE, "{}\n"));
        }
        let timestamp = self.coordinator.records().write(&self.namespace, key, value.as_deref()).await?;
        Response::json(&Receipt { timestamp, session: TOKEN })
    }
}

fn refuse_multi_only(name: &str, is_given: bool) -> Result<()> {
    if !is_given {
        return Ok(());
    }
    let message = format!("parameter \"{name}\" does not apply to a namespace with replication = 'raft'");
    Err(invalid(message, "It belongs to replication = 'multi'. Leave it out."))
}

#[derive(Serialize)]
struct Receipt {
    #[serde(serialize_with = "decimal")]
    timestamp: Timestamp,
    session: &'static str,
}

#[derive(Serialize)]
struct RecordBody<'a> {
    partition_key: Cow<'a, str>,
    clustering_key: Option<Cow<'a, str>>,
    value: Cow<'a, str>,
    #[serde(serialize_with = "decimal")]
    timestamp: Timestamp,
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<&'static str>,
}

impl RecordBody<'_> {
    fn of(record: &Record, encoding: Encoding) -> Result<RecordBody<'_>> {
        let RecordKey { partition, clustering } = record.key();
        Ok(RecordBody {
            partition_key: encoding.encode("a partition key", partition)?,
            clustering_key: (!clustering.is_empty())
                .then(|| encoding.encode("a clustering key", clustering))
                .transpose()?,
            value: encoding.encode("a value", record.value())?,
            timestamp: record.timestamp,
            session: None,
        })
    }
}

/// A string, since JSON's numbers lose precision in many readers.
fn decimal<S: Serializer>(timestamp: &Timestamp, serializer: S) -> std::result::Result<S::Ok, S::Error> {
    serializer.serialize_str(itoa::Buffer::new().format(timestamp.0))
}

async fn get(request: Request) -> Result<Response> {
    let mut parameters = request.parameters()?;
    let for_update = parameters.flag("for_update")?;
    let Target { coordinator, namespace, transaction, encoding } = Target::of(&request, parameters)?;
    let [partition, clustering] = &encoding.keys_of_path(&request)?;
    let key = RecordKey { partition, clustering };
    if for_update && transaction.is_none() {
        return Err(invalid("for_update needs a tx_id", "Begin a transaction with POST /transactions."));
    }
    bounded::respond(&request, async |memory| {
        let record = match &transaction {
            Some(transaction) => Box::pin(transaction.get(&namespace, key, for_update)).await?,
            None => coordinator.records().get(&namespace, key).await?,
        };
        let record = record.ok_or_else(|| Error::new(SqlState::NO_DATA, "there is no such record"))?;
        let body = RecordBody { session: Some(TOKEN), ..RecordBody::of(&record, encoding)? };
        bounded::encode(&body, record.bytes(), memory)
    })
    .await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PutBody<'a> {
    #[serde(borrow)]
    value: Cow<'a, str>,
    context: Option<IgnoredAny>,
}

async fn put(request: Request) -> Result<Response> {
    let target = Target::of(&request, request.query()?)?;
    let PutBody { value, context } = request.json()?;
    refuse_multi_only("context", context.is_some())?;
    target.write(&target.encoding.keys_of_path(&request)?, Some(&value)).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PostBody<'a> {
    partition_key: String,
    clustering_key: Option<String>,
    #[serde(borrow)]
    value: Cow<'a, str>,
    context: Option<IgnoredAny>,
}

async fn post(request: Request) -> Result<Response> {
    let target = Target::of(&request, request.query()?)?;
    let PostBody { partition_key, clustering_key, value, context } = request.json()?;
    refuse_multi_only("context", context.is_some())?;
    let partition = target.encoding.partition_key(partition_key.into_bytes())?;
    let clustering = target.encoding.decode("clustering_key", clustering_key.unwrap_or_default().into_bytes())?;
    Ok(target.write(&[partition, clustering], Some(&value)).await?.with_status(StatusCode::CREATED))
}

async fn delete(request: Request) -> Result<Response> {
    let mut parameters = request.parameters()?;
    refuse_multi_only("context", parameters.bytes("context")?.is_some())?;
    let target = Target::of(&request, parameters)?;
    target.write(&target.encoding.keys_of_path(&request)?, None).await
}

#[derive(Serialize)]
struct PageBody<'a> {
    records: Vec<RecordBody<'a>>,
    next: Option<String>,
}

async fn list(request: Request) -> Result<Response> {
    let mut parameters = request.parameters()?;
    let (partition_key, from, to) =
        (parameters.bytes("partition_key")?, parameters.bytes("from")?, parameters.bytes("to")?);
    let listing = Listing::new(parameters.parsed("limit", "a number from 1 to 10000")?.unwrap_or(LIMIT_DEFAULT))?;
    let listing = match (parameters.parsed("offset", "a whole number from 0 on")?, parameters.bytes("after")?) {
        (Some(_), Some(_)) => return Err(invalid("both offset and after are given", "Give one of them.")),
        (_, Some(cursor)) => listing.after(&Encoding::Base64.decode("after", cursor)?)?,
        (offset, None) => listing.skip(offset.unwrap_or(0)),
    };
    let Target { coordinator, namespace, transaction, encoding } = Target::of(&request, parameters)?;
    let bound = |name, written: Option<Vec<u8>>| written.map(|written| encoding.decode(name, written)).transpose();
    let listing = match (partition_key, bound("from", from)?, bound("to", to)?) {
        (Some(key), from, to) => listing.within(&encoding.partition_key(key)?, from.as_deref(), to.as_deref())?,
        (None, None, None) => listing,
        (None, ..) => {
            return Err(invalid("from and to need a partition_key", "They bound the clustering keys of one."));
        }
    };
    bounded::respond(&request, async |memory| {
        let page = match &transaction {
            Some(transaction) => transaction.list(&namespace, listing.clone()).await?,
            None => coordinator.records().list(&namespace, &listing).await?,
        };
        let records = page.records.iter().map(|record| RecordBody::of(record, encoding)).collect::<Result<_>>()?;
        let next = page.next.as_ref().map(|cursor| general_purpose::URL_SAFE_NO_PAD.encode(cursor));
        bounded::encode(&PageBody { records, next }, page.records.iter().map(Record::bytes).sum(), memory)
    })
    .await
}

#[derive(Serialize)]
struct KeysBody {
    keys: Vec<String>,
}

async fn query_index(request: Request) -> Result<Response> {
    let mut parameters = request.parameters()?;
    let (field, value) = (parameters.required("field")?, parameters.bytes("value")?);
    let Target { coordinator, namespace, transaction, encoding } = Target::of(&request, parameters)?;
    let value = utf8("value", encoding.decode("value", value.ok_or_else(|| missing("value"))?)?.into_owned())?;
    let part =
        |bytes: &[u8]| Ok::<_, Error>(encoding.encode("a key", bytes)?.replace('\\', "\\\\").replace('|', "\\|"));
    bounded::respond(&request, async |memory| {
        let found = match &transaction {
            Some(transaction) => transaction.query_index(&namespace, &field, &value).await?,
            None => coordinator.records().query_index(&namespace, &field, &value).await?,
        };
        let mut keys = Vec::with_capacity(found.len());
        for [partition, clustering] in found {
            let partition = part(&partition)?;
            keys.push(if clustering.is_empty() { partition } else { format!("{partition}|{}", part(&clustering)?) });
            request.env().yield_if_needed().await;
        }
        keys.sort_unstable();
        let bytes = keys.iter().map(String::len).sum();
        bounded::encode(&KeysBody { keys }, bytes, memory)
    })
    .await
}
