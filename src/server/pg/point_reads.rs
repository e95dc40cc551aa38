//! Answers a run of reads by primary key straight from its messages (`coordinator/session/shortcuts/point_reads.rs`).
//!
//! A read is a Bind of the unnamed portal, perhaps its Describe, its Execute and perhaps a Sync, all of which have arrived. Any other
//! message ends the run, and so does a faulty one, whose error comes in its turn. Messages leave the input only with their answers.
//!
//! A run has only whole transactions: reads that each have a Sync, or all the reads that share one.

use super::{
    backend::Backend,
    connection::Failure,
    extended::{SHORT_BIND_BYTES, describe_rows},
    input::{HEADER_BYTES, Input},
    message::{self, Bind, tag},
    output::Output,
    session::Session,
    values::{self, Columns, ResultFormats, needs_no_style},
};
use crate::{
    base::{text::Style, value::Value},
    coordinator::{PointAnswer, PointReads, Prepared},
    error::Result,
};
use futures_lite::{AsyncRead, AsyncWrite};
use std::{pin::pin, rc::Rc};

/// Describe of the unnamed portal, and Sync.
const DESCRIBE: &[u8; 7] = b"D\0\0\0\x06P\0";
const SYNC: &[u8; 5] = b"S\0\0\0\x04";
/// Execute of that portal, up to its row limit.
const EXECUTE: &[u8; 6] = b"E\0\0\0\x09\0";

/// What the messages of a run ask for. The buffers last from one run to the next.
#[derive(Default)]
pub(super) struct Requests {
    reads: Vec<Request>,
    values: Vec<Value>,
    /// The session's own, from the first read that needs it.
    style: Style,
    has_style: bool,
    /// Other messages have arrived behind the run.
    is_followed: bool,
}

struct Request {
    /// The length of its messages that are still in the input.
    bytes: usize,
    formats: ResultFormats,
    describes: bool,
    syncs: bool,
}

impl Requests {
    /// Fills a run that has just begun, from the Bind that was taken last. False if it gets no whole transaction, which ends it.
    pub fn collect(
        &mut self,
        (mut run, first): (PointReads<'_>, Rc<Prepared>),
        bind: &Bind<'_>,
        input: &Input,
    ) -> bool {
        self.reads.clear();
        let Some(rest) =
            self.add(&mut run, first, (bind, 0), input.unread()).and_then(|rest| self.add_others(&mut run, rest))
        else {
            self.finish(run);
            return false;
        };
        self.is_followed = !rest.is_empty();
        true
    }

    /// Adds the reads behind the first, and gives what follows them. `None` if they are only a part of their transaction.
    #[inline]
    fn add_others<'a>(&mut self, run: &mut PointReads<'_>, mut rest: &'a [u8]) -> Option<&'a [u8]> {
        if self.reads.first()?.syncs {
            while let Some(after) = self.add_next(run, rest) {
                rest = after;
            }
            return Some(rest);
        }
        run.share_snapshot().then_some(())?;
        while !self.reads.last()?.syncs {
            rest = self.add_next(run, rest)?;
        }
        Some(rest)
    }

    /// Adds the read that `bytes` begin with, and gives what follows it.
    #[inline]
    fn add_next<'a>(&mut self, run: &mut PointReads<'_>, bytes: &'a [u8]) -> Option<&'a [u8]> {
        let (&[tag::BIND, length @ ..], rest) = bytes.split_first_chunk::<HEADER_BYTES>()? else { return None };
        let length = (u32::from_be_bytes(length) as usize).checked_sub(4).filter(|it| *it <= SHORT_BIND_BYTES)?;
        let (body, rest) = rest.split_at_checked(length)?;
        let bind = message::bind(body).ok()?;
        let prepared = run.statement(bind.statement)?;
        self.add(run, prepared, (&bind, HEADER_BYTES + length), rest)
    }

    fn add<'a>(
        &mut self,
        run: &mut PointReads<'_>,
        prepared: Rc<Prepared>,
        (bind, bind_bytes): (&Bind<'_>, usize),
        following: &'a [u8],
    ) -> Option<&'a [u8]> {
        let described = following.strip_prefix(DESCRIBE);
        let (limit, rest) = described.unwrap_or(following).strip_prefix(EXECUTE)?.split_first_chunk::<4>()?;
        // A limit of one row suspends the portal.
        if !bind.portal.is_empty() || i32::from_be_bytes(*limit) == 1 {
            return None;
        }
        let synced = rest.strip_prefix(SYNC);
        // It begins a longer transaction, which needs a run of its own.
        if synced.is_none() && self.reads.last().is_some_and(|last| last.syncs) {
            return None;
        }
        let types = || prepared.fields().iter().map(|it| it.data_type).chain(prepared.parameters().iter().copied());
        if !types().all(needs_no_style) {
            if types().any(|data_type| data_type.kind.is_object_name()) {
                return None;
            }
            if !self.has_style {
                (self.style, self.has_style) = (run.style(), true);
            }
        }
        let formats = ResultFormats::new(bind.result_formats, prepared.fields().len()).ok()?;
        self.values.clear();
        values::push_parameters(bind, prepared.parameters(), &self.style, &mut self.values).ok()?;
        run.add(prepared, &self.values)?;
        let rest = synced.unwrap_or(rest);
        let bytes = bind_bytes + following.len() - rest.len();
        self.reads.push(Request { bytes, formats, describes: described.is_some(), syncs: synced.is_some() });
        Some(rest)
    }

    fn finish(&mut self, mut run: PointReads<'_>) {
        run.finish();
        self.values.clear();
        // A session's style holds its catalog.
        if std::mem::take(&mut self.has_style) {
            self.style = Style::default();
        }
    }
}

/// Answers the first reads of the run that was collected. False if the Bind that was taken last is still to be carried out.
pub(super) async fn answer<S: AsyncRead + AsyncWrite + Unpin, B: Backend>(
    session: &mut Session<'_, S, B>,
) -> Result<bool, Failure> {
    let Some(mut run) = session.backend.point_reads() else { return Ok(false) };
    // A single read may be able to share its call with the statements behind it (`pipeline.rs`).
    if !run.try_read() && (session.requests.reads.len() > 1 || !session.requests.is_followed) {
        session.connection.attend(&session.watcher, pin!(run.read())).await?;
    }
    let (mut answered, mut outcome) = (0, Ok(()));
    while let Some(mut run) = session.backend.point_reads()
        && let Some(answer) = run.answer()
    {
        let request = &session.requests.reads[answered];
        answered += 1;
        outcome = write_answer(&mut session.connection.output, answer, request, &session.requests.style);
        if outcome.is_err() {
            // Its messages are passed over up to the next Sync.
            session.in_batch = true;
            break;
        }
        session.connection.skip_statement(request.bytes);
        session.in_batch = !request.syncs;
        if request.syncs {
            session.backend.try_end_batch();
            session.ready().await?;
        }
        if session.connection.output.is_full() {
            session.connection.make_room().await?;
        }
    }
    let Some(mut run) = session.backend.point_reads() else { return Ok(false) };
    if answered == 0 {
        run.hand_over();
    }
    session.requests.finish(run);
    outcome?;
    Ok(answered > 0)
}

#[inline]
fn write_answer(output: &mut Output, answer: PointAnswer<'_>, request: &Request, style: &Style) -> Result<()> {
    output.bind_complete();
    if request.describes {
        describe_rows(output, answer.prepared, &request.formats);
    }
    let row = answer.row?;
    if let Some(row) = row {
        let columns = Columns { fields: answer.prepared.fields(), formats: &request.formats, style };
        values::write_row(output, |field| row.column(field), 0, &columns)?;
    }
    output.select_complete(row.is_some());
    Ok(())
}
