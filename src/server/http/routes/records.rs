//! Records and index lookups. With `tx_id` a request is a step of that transaction; otherwise it is a transaction of its own.
//!
//! `rows.rs` serves the requests that name a `table`.

use super::{
    record_bodies::{self, Encoding, RecordBody, ValueText},
    rows,
};
use crate::{
    base::{locking::KeyLock, modes::Quorum, sqlstate::SqlState},
    coordinator::{
        Consistency, Coordinator, DEFAULT_NAMESPACE, Listing, NamespaceUse, Principal, Record, RecordChange, RecordKey,
        RecordOptions, TransactionHandle,
    },
    error::{Error, Result},
    server::auth::{check_change, check_use},
    server::http::{
        bounded,
        parameters::{Parameters, invalid, missing, shorten, utf8},
        request::Request,
        response::{JSON_TYPE, Response},
        table::{Group, Level, Route},
    },
};
use base64::{Engine, engine::general_purpose};
use hyper::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{borrow::Cow, cell::RefCell};

pub(super) const LIMIT_DEFAULT: usize = 100;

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
    for path in ["/data/crdt/{partition_key}", "/data/crdt/{partition_key}/{clustering_key}"] {
        routes.push(Route::post(path, |request| counted(request, update_crdt)));
    }
    let routes = routes.into_iter().map(|route| route.with_level(Level::Table)).collect();
    Group { routes, openapi: include_str!("records.json") }
}

/// Runs a handler, and counts the request for the metrics.
async fn counted(request: Request, handler: impl AsyncFnOnce(Request) -> Result<Response>) -> Result<Response> {
    request.coordinator()?.count_kv_request(handler(request)).await
}

/// What all routes of `/data` take.
struct Target<'a> {
    coordinator: Coordinator,
    principal: &'a Principal,
    namespace: Cow<'static, str>,
    transaction: Option<TransactionHandle>,
    encoding: Encoding,
    options: RecordOptions,
}

impl<'a> Target<'a> {
    /// Takes the parameters that the route has left, and refuses unknown ones.
    fn of(request: &'a Request, mut parameters: Parameters) -> Result<Target<'a>> {
        let namespace = parameters.text("namespace")?.map_or(Cow::Borrowed(DEFAULT_NAMESPACE), Cow::Owned);
        let encoding = match parameters.text("encoding")?.as_deref() {
            None | Some("utf8") => Encoding::Utf8,
            Some("base64") => Encoding::Base64,
            Some(other) => {
                return Err(invalid(format!("encoding cannot be \"{}\"", shorten(other)), "Give utf8 or base64."));
            }
        };
        let (coordinator, transaction, options) = finish(request, parameters)?;
        Ok(Target { coordinator, principal: request.principal()?, namespace, transaction, encoding, options })
    }

    /// The token for the response.
    fn session(&self) -> String {
        self.options.session.borrow().to_string()
    }

    /// Checks the privileges of a read, and gives the transaction that it is part of. Even a mixed one reads a multi-leader
    /// namespace from outside.
    async fn begin_read(&self, for_update: bool) -> Result<Option<&TransactionHandle>> {
        let wanted = if for_update { NamespaceUse::Lock } else { NamespaceUse::Read };
        check_use(&self.coordinator, self.principal, &self.namespace, wanted).await?;
        let Some(transaction) = &self.transaction else { return Ok(None) };
        if !Box::pin(self.coordinator.records().is_multi(&self.namespace, &self.options)).await? {
            return Ok(Some(transaction));
        }
        Box::pin(transaction.check_mixed(for_update)).await.map(|()| None)
    }

    /// Changes a record, and answers with the receipt.
    async fn change(&self, [partition, clustering]: &[Cow<'_, [u8]>; 2], change: RecordChange<'_>) -> Result<Response> {
        check_change(&self.coordinator, self.principal, &self.namespace, change).await?;
        let (key, records) = (RecordKey { partition, clustering }, self.coordinator.records());
        if let Some(transaction) = &self.transaction {
            Box::pin(records.change_in(transaction, &self.namespace, key, change, &self.options)).await?;
            return Ok(Response::new(JSON_TYPE, "{}\n"));
        }
        let receipt = records.change(&self.namespace, key, change, &self.options).await?;
        record_bodies::receipt(&receipt, self.encoding, self.session())
    }

    async fn write(&self, keys: &[Cow<'_, [u8]>; 2], value: &str, context: Option<&str>) -> Result<Response> {
        let value = self.encoding.decode("value", value.as_bytes())?;
        self.change(keys, RecordChange::Write { value: Some(&value), context }).await
    }

    /// The body of a write. If the namespace takes no values at all, that is a better answer than that a number is no string.
    async fn body<'r, T: Deserialize<'r>>(&self, request: &'r Request) -> Result<T> {
        let error = match request.json() {
            Err(error) if error.state() == SqlState::INVALID_PARAMETER_VALUE => error,
            outcome => return outcome,
        };
        let any_value = RecordChange::Write { value: Some(&[]), context: None };
        let refusal = Box::pin(self.coordinator.records().check_change(&self.namespace, any_value)).await.err();
        Err(refusal.filter(|refusal| refusal.state() == SqlState::FEATURE_NOT_SUPPORTED).unwrap_or(error))
    }
}

/// Takes the parameters that records and rows have in common, and refuses unknown ones.
#[inline]
pub(super) fn finish(
    request: &Request,
    mut parameters: Parameters,
) -> Result<(Coordinator, Option<TransactionHandle>, RecordOptions)> {
    // Any replica may answer under `any`, and so may the leader, which alone serves a Raft table.
    let read_from_any = match parameters.text("read_from")?.as_deref() {
        None | Some("leader") => false,
        Some("any") => true,
        Some(other) => {
            return Err(invalid(format!("read_from cannot be \"{}\"", shorten(other)), "Give leader or any."));
        }
    };
    let session = parameters.text("session")?.map(|token| token.parse()).transpose()?.unwrap_or_default();
    let id = parameters.text("tx_id")?;
    let (write, read) = (quorum(&mut parameters, "w")?, quorum(&mut parameters, "r")?);
    let consistency = Consistency { write, read, sloppy: parameters.parsed("sloppy", "true or false")? };
    parameters.finish()?;
    let coordinator = request.coordinator()?;
    let transaction = id.map(|id| coordinator.records().transaction(&id)).transpose()?;
    let options = RecordOptions { consistency, read_from_any, session: RefCell::new(session) };
    Ok((coordinator, transaction, options))
}

fn lock_of(parameters: &mut Parameters) -> Result<KeyLock> {
    match (parameters.flag("for_update")?, parameters.flag("for_share")?) {
        (true, true) => Err(invalid("both for_update and for_share are given", "Give one of them.")),
        (true, false) => Ok(KeyLock::Exclusive),
        (false, true) => Ok(KeyLock::Shared),
        (false, false) => Ok(KeyLock::None),
    }
}

fn quorum(parameters: &mut Parameters, name: &'static str) -> Result<Option<Quorum>> {
    let refuse = |text: &str| {
        invalid(format!("{name} cannot be \"{}\"", shorten(text)), "Give one, quorum, all, or a number of replicas.")
    };
    parameters.text(name)?.map(|text| Quorum::parse(&text).ok_or_else(|| refuse(&text))).transpose()
}

async fn get(request: Request) -> Result<Response> {
    let mut parameters = request.parameters()?;
    let lock = lock_of(&mut parameters)?;
    if let Some(table) = parameters.text("table")? {
        return Box::pin(rows::get(&request, table, parameters, lock)).await;
    }
    let target = Target::of(&request, parameters)?;
    let Target { coordinator, namespace, encoding, options, .. } = &target;
    let [partition, clustering] = &encoding.keys_of_path(&request)?;
    let key = RecordKey { partition, clustering };
    if lock != KeyLock::None && target.transaction.is_none() {
        return Err(invalid("a lock needs a tx_id", "Begin a transaction with POST /transactions."));
    }
    let transaction = target.begin_read(lock != KeyLock::None).await?;
    bounded::respond(&request, async |memory| {
        let record = match transaction {
            Some(transaction) => Box::pin(transaction.get_locked(namespace, key, lock)).await?,
            None => coordinator.records().get(namespace, key, options).await?,
        };
        let record = record.ok_or_else(|| Error::new(SqlState::NO_DATA, "there is no such record"))?;
        bounded::encode(&RecordBody::of(&record, *encoding, Some(target.session()))?, record.bytes(), memory)
    })
    .await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PutBody<'a> {
    #[serde(borrow)]
    pub value: ValueText<'a>,
    pub context: Option<String>,
}

async fn put(request: Request) -> Result<Response> {
    let mut parameters = request.query()?;
    if let Some(table) = parameters.text("table")? {
        return Box::pin(rows::put(&request, table, parameters)).await;
    }
    let target = Target::of(&request, parameters)?;
    let PutBody { value, context } = target.body(&request).await?;
    target.write(&target.encoding.keys_of_path(&request)?, &value.0, context.as_deref()).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PostBody<'a> {
    partition_key: String,
    clustering_key: Option<String>,
    #[serde(borrow)]
    value: ValueText<'a>,
    context: Option<String>,
}

async fn post(request: Request) -> Result<Response> {
    let mut parameters = request.query()?;
    if let Some(table) = parameters.text("table")? {
        return Box::pin(rows::post(&request, table, parameters)).await;
    }
    let target = Target::of(&request, parameters)?;
    let PostBody { partition_key, clustering_key, value, context } = target.body(&request).await?;
    let partition = target.encoding.partition_key(partition_key.into_bytes())?;
    let clustering = target.encoding.decode("clustering_key", clustering_key.unwrap_or_default().into_bytes())?;
    Ok(target.write(&[partition, clustering], &value.0, context.as_deref()).await?.with_status(StatusCode::CREATED))
}

async fn delete(request: Request) -> Result<Response> {
    let mut parameters = request.parameters()?;
    if let Some(table) = parameters.text("table")? {
        return Box::pin(rows::delete(&request, table, parameters)).await;
    }
    let context = parameters.text("context")?;
    let target = Target::of(&request, parameters)?;
    let change = RecordChange::Write { value: None, context: context.as_deref() };
    target.change(&target.encoding.keys_of_path(&request)?, change).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CrdtBody {
    op: String,
    value: Value,
}

async fn update_crdt(request: Request) -> Result<Response> {
    let target = Target::of(&request, request.query()?)?;
    let CrdtBody { op, value } = request.json()?;
    let refuse = |hint: &str| invalid(format!("the value of {op} cannot be {}", shorten(&value.to_string())), hint);
    let element;
    let change = match op.as_str() {
        "increment" => RecordChange::Increment(value.as_i64().ok_or_else(|| refuse("Give a 64-bit integer."))?),
        "add" | "remove" => {
            element =
                target.encoding.decode("value", value.as_str().ok_or_else(|| refuse("Give a string."))?.as_bytes())?;
            if op == "add" { RecordChange::Add(&element) } else { RecordChange::Remove(&element) }
        }
        other => return Err(invalid(format!("op cannot be \"{}\"", shorten(other)), "Give increment, add or remove.")),
    };
    target.change(&target.encoding.keys_of_path(&request)?, change).await
}

#[derive(Serialize)]
struct PageBody<'a> {
    records: Vec<RecordBody<'a>>,
    next: Option<String>,
}

async fn list(request: Request) -> Result<Response> {
    let mut parameters = request.parameters()?;
    if let Some(table) = parameters.text("table")? {
        return Box::pin(rows::list(&request, table, parameters)).await;
    }
    let (partition_key, from, to) =
        (parameters.bytes("partition_key")?, parameters.bytes("from")?, parameters.bytes("to")?);
    let listing = Listing::new(parameters.parsed("limit", "a number from 1 to 10000")?.unwrap_or(LIMIT_DEFAULT))?;
    let listing = match (parameters.parsed("offset", "a whole number from 0 on")?, parameters.bytes("after")?) {
        (Some(_), Some(_)) => return Err(invalid("both offset and after are given", "Give one of them.")),
        (_, Some(cursor)) => listing.after(&Encoding::Base64.decode("after", cursor)?)?,
        (offset, None) => listing.skip(offset.unwrap_or(0)),
    };
    let target = Target::of(&request, parameters)?;
    let Target { coordinator, namespace, encoding, options, .. } = &target;
    let bound = |name, written: Option<Vec<u8>>| written.map(|written| encoding.decode(name, written)).transpose();
    let listing = match (partition_key, bound("from", from)?, bound("to", to)?) {
        (Some(key), from, to) => listing.within(&encoding.partition_key(key)?, from.as_deref(), to.as_deref())?,
        (None, None, None) => listing,
        (None, ..) => {
            return Err(invalid("from and to need a partition_key", "They bound the clustering keys of one."));
        }
    };
    let transaction = target.begin_read(false).await?;
    bounded::respond(&request, async |memory| {
        let page = match transaction {
            Some(transaction) => transaction.list(namespace, listing.clone()).await?,
            None => coordinator.records().list(namespace, &listing, options).await?,
        };
        let records =
            page.records.iter().map(|record| RecordBody::of(record, *encoding, None)).collect::<Result<_>>()?;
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
    let target = Target::of(&request, parameters)?;
    let Target { coordinator, namespace, encoding, options, .. } = &target;
    let value = utf8("value", encoding.decode("value", value.ok_or_else(|| missing("value"))?)?.into_owned())?;
    let part =
        |bytes: &[u8]| Ok::<_, Error>(encoding.encode("a key", bytes)?.replace('\\', "\\\\").replace('|', "\\|"));
    let transaction = target.begin_read(false).await?;
    bounded::respond(&request, async |memory| {
        let found = match transaction {
            Some(transaction) => transaction.query_index(namespace, &field, &value).await?,
            None => coordinator.records().query_index(namespace, &field, &value, options).await?,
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
