//! The routes of `/data/records` with `table`: the rows of any table, by primary key.

use super::{
    record_bodies::{Encoding, ValueText},
    records::{self, LIMIT_DEFAULT},
    row_bodies::{Format, RowBody, key_array},
    sql::params::scalar_text,
};
use crate::{
    base::{locking::KeyLock, row_scan::RowScan, sqlstate::SqlState},
    coordinator::{
        Coordinator, RecordOptions, TableName, TransactionHandle,
        rows::{self, RowCall, RowKey, RowOperation, RowSet, SIBLING_COLUMNS},
    },
    error::{Effect, Error, Result},
    server::{
        columns,
        http::{
            bounded,
            parameters::{Parameters, invalid, missing, shorten},
            request::Request,
            response::Response,
        },
    },
};
use base64::{Engine, engine::general_purpose};
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::{json, value::RawValue};

/// What all these routes take.
struct Target<'a> {
    request: &'a Request,
    coordinator: Coordinator,
    table: TableName,
    transaction: Option<TransactionHandle>,
    format: Format,
    options: RecordOptions,
}

impl<'a> Target<'a> {
    fn of(request: &'a Request, name: String, mut parameters: Parameters) -> Result<Target<'a>> {
        let table = TableName::Table { database: parameters.text("database")?, name };
        let format = match parameters.text("encoding")?.as_deref() {
            None | Some("utf8") => Format::Json,
            Some("text") => Format::Text,
            Some(other) => {
                let message = format!("the encoding of rows cannot be \"{}\"", shorten(other));
                return Err(invalid(message, "Give utf8 or text. Write a bytea as \\x and hexadecimal digits."));
            }
        };
        let (coordinator, transaction, options) = records::finish(request, parameters)?;
        Ok(Target { request, coordinator, table, transaction, format, options })
    }

    async fn run(&self, operation: RowOperation) -> Result<RowSet> {
        let call = RowCall {
            principal: self.request.principal()?.clone(),
            origin: ("http", self.request.guard().tls),
            table: self.table.clone(),
            operation,
            options: RecordOptions { session: self.options.session.clone(), ..self.options },
        };
        Box::pin(rows::run(&self.coordinator, self.transaction.as_ref(), call)).await
    }

    /// The last of the two parts is a JSON array if it stands for several columns.
    async fn key(&self, partition: String, clustering: Option<String>) -> Result<RowKey> {
        if !clustering.as_ref().unwrap_or(&partition).starts_with('[') {
            return Ok([partition].into_iter().chain(clustering).map(Some).collect());
        }
        match (rows::key_columns(&self.coordinator, &self.table).await?, clustering) {
            (2.., None) => key_array("partition_key", &partition),
            (3.., Some(rest)) => Ok([vec![Some(partition)], key_array("clustering_key", &rest)?].concat()),
            (_, clustering) => Ok([partition].into_iter().chain(clustering).map(Some).collect()),
        }
    }

    async fn key_of_path(&self) -> Result<RowKey> {
        let clustering = Some(self.request.path_text("clustering_key")?).filter(|key| !key.is_empty());
        self.key(self.request.path_text("partition_key")?, clustering).await
    }

    /// Answers with the row as it was stored.
    async fn write(&self, key: RowKey, value: &str, context: Option<String>) -> Result<Response> {
        self.request.charge_json(value.as_bytes())?;
        let given = columns::parse::<&RawValue>(value)?.into_iter();
        let mut columns = Vec::from_iter(given.map(|(name, json)| (name, Some(json.get().to_owned()))));
        columns.extend(context.map(|context| (SIBLING_COLUMNS[0].to_owned(), Some(json!(context).to_string()))));
        let stored = self.run(RowOperation::Put { key, columns, parser: self.format.parser() }).await?;
        let body = RowBody::single(&stored, self.format);
        bounded::respond(self.request, async |memory| bounded::encode(&body, stored.bytes, memory)).await.map_err(
            |error| error.with_detail("The write was made, but its row cannot be shown.").with_effect(Effect::Unknown),
        )
    }
}

pub(super) async fn get(request: &Request, table: String, parameters: Parameters, lock: KeyLock) -> Result<Response> {
    let target = Target::of(request, table, parameters)?;
    let key = target.key_of_path().await?;
    bounded::respond(request, async |memory| {
        let found = target.run(RowOperation::Get(key.clone(), lock)).await?;
        if found.rows.is_empty() {
            return Err(Error::new(SqlState::NO_DATA, "there is no such row"));
        }
        bounded::encode(&RowBody::single(&found, target.format), found.bytes, memory)
    })
    .await
}

pub(super) async fn put(request: &Request, table: String, parameters: Parameters) -> Result<Response> {
    let target = Target::of(request, table, parameters)?;
    let records::PutBody { value, context } = request.json()?;
    target.write(target.key_of_path().await?, &value.0, context).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PostBody<'a> {
    #[serde(borrow)]
    partition_key: Option<&'a RawValue>,
    #[serde(borrow)]
    clustering_key: Option<&'a RawValue>,
    #[serde(borrow)]
    value: ValueText<'a>,
    context: Option<String>,
}

pub(super) async fn post(request: &Request, table: String, parameters: Parameters) -> Result<Response> {
    let target = Target::of(request, table, parameters)?;
    let PostBody { partition_key, clustering_key, value, context } = request.json()?;
    let [partition, clustering] = [partition_key, clustering_key].map(|part| part.map_or(Ok(None), scalar_text));
    let key = match (partition?, clustering?) {
        (Some(partition), clustering) => target.key(partition.into(), clustering.map(String::from)).await?,
        (None, None) => RowKey::new(),
        (None, Some(_)) => return Err(missing("partition_key")),
    };
    Ok(target.write(key, &value.0, context).await?.with_status(StatusCode::CREATED))
}

pub(super) async fn delete(request: &Request, table: String, parameters: Parameters) -> Result<Response> {
    let target = Target::of(request, table, parameters)?;
    let deleted = target.run(RowOperation::Delete(target.key_of_path().await?)).await?;
    Response::json(&json!({ "deleted": !deleted.rows.is_empty(), "session": deleted.token.to_string() }))
}

#[derive(Serialize)]
struct PageBody<'a> {
    records: Vec<RowBody<'a>>,
    next: Option<String>,
    session: String,
}

pub(super) async fn list(request: &Request, table: String, mut parameters: Parameters) -> Result<Response> {
    let prefix = match (parameters.text("partition_key")?, parameters.text("prefix")?) {
        (Some(_), Some(_)) => return Err(invalid("both partition_key and prefix are given", "Give one of them.")),
        (None, Some(prefix)) => key_array("prefix", &prefix)?,
        (first, None) => Vec::from_iter(first.map(Some)),
    };
    let bounds = [parameters.text("from")?, parameters.text("to")?];
    let limit = parameters.parsed("limit", "a number from 1 to 10000")?.unwrap_or(LIMIT_DEFAULT);
    let (offset, after) =
        match (parameters.parsed::<usize>("offset", "a whole number from 0 on")?, parameters.bytes("after")?) {
            (Some(_), Some(_)) => return Err(invalid("both offset and after are given", "Give one of them.")),
            (_, Some(cursor)) => (0, Some(Encoding::Base64.decode("after", cursor)?.into_owned())),
            (offset, None) => (offset.unwrap_or(0), None),
        };
    let (scan, target) = (RowScan { prefix, bounds, after, limit, offset }, Target::of(request, table, parameters)?);
    bounded::respond(request, async |memory| {
        let page = target.run(RowOperation::List(scan.clone())).await?;
        let records = page.rows.iter().map(|row| RowBody::of(&page, row, target.format)).collect();
        let next = page.next.as_ref().map(|cursor| general_purpose::URL_SAFE_NO_PAD.encode(cursor));
        bounded::encode(&PageBody { records, next, session: page.token.to_string() }, page.bytes, memory)
    })
    .await
}
