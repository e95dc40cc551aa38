//! The extended query protocol: Parse, Bind, Describe, Execute, Close, Sync.
//!
//! Results of Execute are written in the formats that Bind asked for, which is all that the door remembers of a portal.

use super::{
    backend::{Backend, Description},
    connection::Failure,
    input::{Frame, Input},
    message::{self, Format, Target, tag},
    output::Output,
    pipeline, point_reads,
    session::{Done, Session},
    values::{self, ResultFormats},
};
use crate::base::{limits, text::Style};
use futures_lite::{AsyncRead, AsyncWrite};
use std::pin::pin;

/// The parameters of a Bind of up to this length are read without giving other connections a turn.
pub(super) const SHORT_BIND_BYTES: usize = 1 << 10;
pub(super) const TEXT: ResultFormats = ResultFormats::All(Format::Text);

impl<S: AsyncRead + AsyncWrite + Unpin, B: Backend> Session<'_, S, B> {
    pub(super) async fn parse(&mut self, frame: &Frame) -> Result<(), Failure> {
        let parse = message::parse(self.connection.input.body(frame)?)?;
        if parse.name.is_empty() {
            self.backend.close_statement(""); // it makes room for the one that takes its place
        }
        let _memory = self.backend.admit(parse.text).await?;
        // Copied out of the input buffer, so that a client that leaves during planning is noticed.
        let (name, text, oids) = (parse.name.to_owned(), parse.text.to_owned(), parse.parameter_oids.to_vec());
        self.connection.attend(&self.watcher, pin!(self.backend.prepare(&name, &text, &oids))).await??;
        self.put_notices();
        self.connection.output.parse_complete();
        Ok(())
    }

    pub(super) async fn bind(&mut self, frame: &Frame) -> Result<(), Failure> {
        let mut body = self.connection.input.body(frame)?;
        let mut bind = message::bind(body)?;
        let prepared = self.backend.statement(bind.statement).await?;
        if body.len() <= SHORT_BIND_BYTES
            && let Some(run) = self.backend.begin_point_reads(&prepared)
            && self.requests.collect(run, &bind, &self.connection.input)
        {
            if point_reads::answer(self).await? {
                return Ok(());
            }
            // The Execute behind it has kept the frame in its place.
            body = self.connection.input.body(frame)?;
            bind = message::bind(body)?;
        }
        let formats = match prepared.fields().map_or(0, <[_]>::len) {
            0 => TEXT, // there is nothing to format, so nothing can be wrong with the formats
            columns => ResultFormats::new(bind.result_formats, columns)?,
        };
        let is_plain = prepared.parameters().iter().all(|data_type| values::needs_no_style(*data_type));
        let style = if is_plain { Style::default() } else { self.backend.style() };
        let decode = || values::parameters(&bind, prepared.parameters(), &style);
        let values =
            if body.len() <= SHORT_BIND_BYTES { decode()? } else { Box::pin(self.backend.run_long(decode)).await? };
        // The unnamed portal is not begun before it runs.
        let runs_next = !bind.portal.is_empty() && is_executed_next(&self.connection.input, bind.portal);
        self.backend.bind((bind.portal, runs_next), prepared, values).await?;
        if self.formats.len() > 2 * limits::SESSION_PORTALS_MAX {
            // SQL closes portals too, and a transaction may go on for ever.
            self.formats.retain(|name, _| self.backend.portal_statement(name).is_ok());
        }
        match self.formats.get_mut(bind.portal) {
            Some(known) => *known = formats,
            None if formats == TEXT => {}
            None => _ = self.formats.insert(bind.portal.to_string(), formats),
        }
        self.connection.output.bind_complete();
        Ok(())
    }

    pub(super) async fn describe(&mut self, frame: &Frame) -> Result<(), Failure> {
        let output = &mut self.connection.output;
        match message::target(self.connection.input.body(frame)?, "DESCRIBE")? {
            Target::Statement(name) => {
                let prepared = self.backend.statement(name).await?;
                output.parameter_description(prepared.parameters());
                describe_rows(output, &*prepared, &TEXT);
            }
            Target::Portal(name) => {
                describe_rows(output, self.backend.portal_statement(name)?, self.formats.get(name).unwrap_or(&TEXT));
            }
        }
        Ok(())
    }

    pub(super) async fn execute(&mut self, frame: &Frame) -> Result<(), Failure> {
        let sync_follows = is_last_before_sync(&self.connection.input);
        let message::Execute { portal, rows_max } = message::execute(self.connection.input.body(frame)?)?;
        let portal = if portal.is_empty() { String::new() } else { portal.to_owned() };
        let formats = self.formats.get(&portal).cloned().unwrap_or(TEXT);
        if self.connection.input.waiting().nth(1).is_some() {
            pipeline::announce_reads(&self.connection.input, &mut self.backend, (&portal, rows_max), sync_follows);
        }
        let started =
            self.connection.attend(&self.watcher, pin!(self.backend.start_portal(&portal, sync_follows))).await??;
        match self.run(started, false, &formats, rows_max).await? {
            Done::Command(tag) => self.unsaid = Some(tag),
            done => self.tell(done),
        }
        Ok(())
    }

    pub(super) fn close(&mut self, frame: &Frame) -> Result<(), Failure> {
        match message::target(self.connection.input.body(frame)?, "CLOSE")? {
            Target::Statement(name) => self.backend.close_statement(name),
            Target::Portal(name) => {
                self.backend.close_portal(name);
                self.formats.remove(name);
            }
        }
        self.connection.output.close_complete();
        Ok(())
    }

    /// Sync: the end of a batch and of passing over. The last statement's tag is said when its transaction is safe.
    pub(super) async fn sync(&mut self, frame: &Frame) -> Result<(), Failure> {
        let checked = self.connection.input.body(frame).and_then(message::nothing);
        self.skipping = false;
        let ended = match checked {
            Ok(()) => self.end_batch().await,
            Err(error) => Err(error.into()),
        };
        match ended {
            Ok(()) => self.say(),
            Err(Failure::Statement(error)) => self.fail(error).await?,
            Err(failure) => return Err(failure),
        }
        self.ready().await
    }
}

/// RowDescription or NoData. Many drivers ask for it with every Execute, so the statement keeps the usual form.
#[inline]
pub(super) fn describe_rows(output: &mut Output, prepared: &impl Description, formats: &ResultFormats) {
    let Some(fields) = prepared.fields() else { return output.no_data() };
    if *formats != TEXT {
        return output.row_description(fields, |column| formats.get(column));
    }
    if let Some(encoded) = prepared.encoded_fields().get() {
        return output.bytes_mut().extend_from_slice(encoded);
    }
    let start = output.bytes_mut().len();
    output.row_description(fields, |_| Format::Text);
    prepared.encoded_fields().get_or_init(|| output.bytes_mut()[start..].into());
}

/// Whether the Execute of a portal has arrived, with nothing but Describe before it.
fn is_executed_next(input: &Input, portal: &str) -> bool {
    let next = input.waiting().find(|(tag, _)| *tag != tag::DESCRIBE);
    next.is_some_and(|(tag, body)| tag == tag::EXECUTE && message::execute(body).is_ok_and(|it| it.portal == portal))
}

/// Whether a Sync has arrived, and nothing before it can run a statement or fail. Some drivers close the portal or flush first.
#[inline]
fn is_last_before_sync(input: &Input) -> bool {
    let is_inert = |&(tag, body): &(u8, &[u8])| match tag {
        tag::FLUSH => body.is_empty(),
        tag::CLOSE => message::target(body, "CLOSE").is_ok(),
        _ => false,
    };
    match input.next_tag() {
        Some(tag::FLUSH | tag::CLOSE) => {
            input.waiting().find(|next| !is_inert(next)).is_some_and(|(tag, _)| tag == tag::SYNC)
        }
        next => next == Some(tag::SYNC),
    }
}
