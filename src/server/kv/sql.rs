//! `Execute`: runs a script, or one statement with parameters, in a session that lasts for the call. Values are text.

use super::records::invalid;
use crate::{
    base::{batch::Batch, sqlstate::SqlState, text, types::DataType, value::Value},
    coordinator::{Coordinator, Fetch, Field, Memory, Principal, Session, Started, Startup, TlsInfo},
    error::{Effect, Error, Result},
    transport::{
        Reply,
        kv::{Cell, Request, Row, Rows, SqlRequest},
    },
};
use futures_lite::future;

/// The database, and the user of a cluster without credentials.
const DEFAULT_NAME: &str = "distdb";
const PARAMS_BYTES_MAX: usize = 4 << 20;
const RESULT_BYTES_MAX: usize = 16 << 20;

/// The result of the last statement, and the session token.
pub(super) async fn execute(
    coordinator: &Coordinator,
    principal: &Principal,
    request: &Request,
    call: &SqlRequest,
    reply: &Reply,
) -> Result<(Rows, String)> {
    if !request.tx_id.is_empty() {
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "SQL cannot be a step of a key-value transaction")
            .with_hint("Send all statements in one call, which makes them one transaction."));
    }
    let params = decode_params(&call.params)?;
    if params.iter().flatten().chain([&call.sql]).any(|text| text.contains('\0')) {
        return Err(Error::new(
            SqlState::CHARACTER_NOT_IN_REPERTOIRE,
            "the SQL or a parameter contains a NUL character",
        )
        .with_hint("Text cannot hold it; use bytea."));
    }
    let mut session = coordinator.open_session_as(principal, startup(request))?;
    // QUIC always uses this version, and quinn does not tell the cipher suite.
    session.set_tls(Some(TlsInfo { version: "TLSv1.3", cipher: None }));
    // A PostgreSQL client only gets a warning for some bad settings.
    if let Some(warning) = session.take_notices().pop() {
        return Err(warning.error);
    }
    let watcher = session.watcher();
    let cancel = async {
        reply.cancelled().await;
        watcher.give_up();
        future::pending().await
    };
    let memory = coordinator.shard().scratch().budget().hold(0);
    future::or(cancel, Run { session, memory, may_have_committed: false }.execute(&call.sql, &params)).await
}

fn decode_params(json: &str) -> Result<Vec<Option<String>>> {
    if json.len() > PARAMS_BYTES_MAX {
        let message = format!("the parameters are longer than {} MiB", PARAMS_BYTES_MAX >> 20);
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint("Use the PostgreSQL port."));
    }
    serde_json::from_str(if json.is_empty() { "[]" } else { json })
        .map_err(|cause| invalid(format!("params is not valid: {cause}"), "Give a JSON array of strings and nulls."))
}

fn startup(request: &Request) -> Startup {
    let settings = [
        ("distdb.session", request.session.as_str()),
        ("distdb.write_quorum", &request.write_quorum),
        ("distdb.read_quorum", &request.read_quorum),
        ("distdb.sloppy", request.sloppy.map_or("", |is_sloppy| if is_sloppy { "on" } else { "off" })),
        ("distdb.read_from", if request.read_from_any { "any" } else { "" }),
    ];
    let given = settings.into_iter().filter(|(_, value)| !value.is_empty());
    let parameters = given.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    Startup { user: DEFAULT_NAME.into(), database: DEFAULT_NAME.into(), parameters, remote: "driver".into() }
}

/// The statements of one call.
struct Run {
    session: Session,
    /// Holds the rows of the result.
    memory: Memory,
    /// An error from here on cannot say that nothing was changed.
    may_have_committed: bool,
}

impl Run {
    async fn execute(mut self, sql: &str, params: &[Option<String>]) -> Result<(Rows, String)> {
        let error = match self.run_to_end(sql, params).await {
            Ok(rows) => return Ok((rows, self.session.token())),
            // Writes to multi-leader tables are not rolled back, so a driver must not send the call again.
            Err(error) if self.may_have_committed || self.session.has_written_replicas() => {
                error.with_effect(Effect::Unknown)
            }
            Err(error) => error,
        };
        let error = self.session.style().types.resolve_error(error);
        self.session.fail(&error).await;
        // Dropping the session rolls back too, but in the background: the next call could still meet its locks.
        if self.session.transaction_status() != b'I'
            && let Err(error) = self.script("ROLLBACK").await
        {
            tracing::debug!(%error, "a transaction is left to roll back in the background");
        }
        Err(error)
    }

    async fn run_to_end(&mut self, sql: &str, params: &[Option<String>]) -> Result<Rows> {
        let _memory = self.session.admit(sql).await?;
        let rows = if params.is_empty() { self.script(sql).await? } else { self.statement(sql, params).await? };
        self.session.end_batch().await?;
        if self.session.transaction_status() != b'I' {
            return Err(Error::new(SqlState::INVALID_TRANSACTION_STATE, "the call left a transaction open")
                .with_detail("The transaction was rolled back.")
                .with_hint("End it with COMMIT in the same call."));
        }
        Ok(rows)
    }

    async fn script(&mut self, sql: &str) -> Result<Rows> {
        let (mut script, mut rows) = (self.session.parse_script(sql).await?, Rows::default());
        while let Some(statement) = self.session.next_statement(&mut script).await? {
            let started = self.session.start_simple(&statement, script.statements()).await?;
            rows = self.collect(started).await?;
        }
        Ok(rows)
    }

    async fn statement(&mut self, sql: &str, params: &[Option<String>]) -> Result<Rows> {
        self.session.prepare("", sql, &[]).await?;
        let (prepared, style) = (self.session.statement("").await?, self.session.style());
        let types = prepared.parameters();
        if types.len() != params.len() {
            let message =
                format!("the statement has {} parameters, and {} values are given", types.len(), params.len());
            return Err(invalid(message, "Give one value for each of $1, $2, …"));
        }
        let parse = |(param, data_type): (&Option<String>, &DataType)| {
            param.as_ref().map_or(Ok(Value::Null), |param| text::parse_with(param, *data_type, &style))
        };
        let values = self.session.run_long(|| params.iter().zip(types).map(parse).collect()).await?;
        self.session.bind("", "", values).await?;
        self.session.expect_sync(true);
        let started = self.session.start_portal("").await?;
        self.collect(started).await
    }

    async fn collect(&mut self, started: Started) -> Result<Rows> {
        self.session.take_notices();
        self.memory.change(0);
        let fields = match started {
            Started::Rows(fields) => fields,
            Started::Empty => return Ok(Rows::default()),
            Started::Command(tag) => {
                self.may_have_committed |= tag.command() == "COMMIT";
                return Ok(Rows { tag: tag.to_string(), ..Rows::default() });
            }
            Started::CopyIn { .. } | Started::CopyOut { .. } => {
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "COPY is not supported by the driver")
                    .with_hint("Use INSERT or SELECT, `distdb import`, or the PostgreSQL port."));
            }
        };
        let mut rows = Vec::new();
        loop {
            match self.session.fetch(0).await? {
                Fetch::Batch(batch) => {
                    let appended = self.append(&batch, &fields, &mut rows);
                    // A lone write with RETURNING commits before its rows are fetched.
                    self.may_have_committed |= appended.is_err() && !self.session.is_running_query();
                    appended?;
                }
                Fetch::Complete(tag) => {
                    return Ok(Rows {
                        columns: fields.iter().map(|field| field.name.clone()).collect(),
                        rows,
                        tag: tag.to_string(),
                    });
                }
                Fetch::Suspended | Fetch::CopyData(_) => return Err(Error::internal("an unexpected part of a result")),
            }
            future::yield_now().await;
        }
    }

    fn append(&mut self, batch: &Batch, fields: &[Field], rows: &mut Vec<Row>) -> Result<()> {
        let (style, mut written) = (self.session.style(), Vec::new());
        for row in 0..batch.rows {
            let (mut cells, mut bytes) = (Vec::with_capacity(fields.len()), size_of::<Row>());
            for (value, field) in batch.row(row).iter().zip(fields) {
                written.clear();
                let text = (!matches!(value, Value::Null)).then(|| {
                    text::write_with(value, field.data_type, &style, &mut written);
                    String::from_utf8_lossy(&written).into_owned()
                });
                bytes += written.len() + size_of::<Cell>();
                cells.push(Cell { text });
            }
            if self.memory.bytes() + bytes > RESULT_BYTES_MAX {
                let message = format!("the result is larger than {} MiB", RESULT_BYTES_MAX >> 20);
                return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                    .with_hint("Use LIMIT, or the PostgreSQL port, which streams results."));
            }
            self.memory.grow(bytes)?;
            rows.push(Row { cells });
        }
        Ok(())
    }
}
