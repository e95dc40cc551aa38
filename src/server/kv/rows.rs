//! The calls on the rows of any table. Values are text.

use super::records::{Target, invalid};
use crate::{
    base::{locking::KeyLock, row_scan::RowScan, sqlstate::SqlState, value::Value},
    coordinator::{
        Field, RecordOptions, TableName, TlsInfo,
        rows::{self, RowCall, RowOperation, RowSet},
    },
    error::{Error, Result},
    server::columns,
    transport::kv::{self, Call},
};
use serde::de::DeserializeOwned;

/// The text of the longest key, with room for escapes.
const KEY_BYTES_MAX: usize = 256 << 10;

pub(super) async fn run(target: &Target<'_>, call: &Call, is_direct: bool) -> Result<kv::TableRows> {
    if is_direct && target.transaction.is_none() {
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "a call on rows cannot be kept to one node")
            .with_hint("Allow forwarding: indexes, constraints and triggers may need other nodes."));
    }
    let (kv::RowKey { table, database, .. }, operation) = decode(call)?;
    let call = RowCall {
        principal: target.principal.clone(),
        origin: ("driver", Some(TlsInfo { version: "TLSv1.3", cipher: None })),
        table: TableName::Table { database: (!database.is_empty()).then(|| database.clone()), name: table.clone() },
        operation,
        options: RecordOptions { session: target.options.session.clone(), ..target.options },
    };
    let found = rows::run(target.coordinator, target.transaction.as_ref(), call).await?;
    target.options.session.replace(found.token.clone());
    Ok(encode(&found))
}

fn decode(call: &Call) -> Result<(&kv::RowKey, RowOperation)> {
    Ok(match call {
        Call::GetRow(kv::GetRowRequest { key: Some(key), for_update, for_share }) => {
            let lock = match (*for_update, *for_share) {
                (true, true) => return Err(invalid("both for_update and for_share are given", "Give one of them.")),
                (true, false) => KeyLock::Exclusive,
                (false, true) => KeyLock::Shared,
                (false, false) => KeyLock::None,
            };
            (key, RowOperation::Get(texts(&key.values)?, lock))
        }
        Call::PutRow(kv::PutRowRequest { key: Some(key), columns }) => (
            key,
            RowOperation::Put { key: texts(&key.values)?, columns: columns::parse(columns)?, parser: rows::parse_text },
        ),
        Call::DeleteRow(key) => (key, RowOperation::Delete(texts(&key.values)?)),
        Call::ListRows(kv::ListRowsRequest { prefix: Some(key), bounds, limit, after }) => {
            let (prefix, bounds, after) = (texts(&key.values)?, texts(bounds)?, after.as_deref().map(Vec::from));
            (key, RowOperation::List(RowScan { prefix, bounds, after, limit: *limit as usize, offset: 0 }))
        }
        _ => return Err(invalid("the call names no table", "Give its field `key` or `prefix`.")),
    })
}

/// Values of key columns.
fn texts<T: DeserializeOwned + Default>(json: &str) -> Result<T> {
    crate::base::write::check_key_bytes(json.len(), KEY_BYTES_MAX)?;
    if json.is_empty() {
        return Ok(T::default());
    }
    serde_json::from_str(json)
        .map_err(|_| invalid("a key or its bounds are not valid", "Give a JSON array of strings."))
}

fn encode(found: &RowSet) -> kv::TableRows {
    let column = |field: &Field| kv::TableColumn { name: field.name.clone(), type_oid: field.data_type.oid() };
    let cell = |(value, field): (&Value, &Field)| kv::Cell {
        text: (!value.is_null()).then(|| found.text(value, field.data_type)),
    };
    let rows = found.rows.iter().map(|row| kv::Row { cells: row.iter().zip(found.fields.iter()).map(cell).collect() });
    kv::TableRows {
        columns: found.fields.iter().map(column).collect(),
        rows: rows.collect(),
        next: found.next.clone().map(Into::into),
    }
}
