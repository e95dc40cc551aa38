//! Looks ahead in a pipeline for short reads or writes, so that the session can run them together.
//!
//! Nothing is taken from the input or answered here. The messages are carried out in order later, and only then can they fail.

use super::{
    backend::{Backend, Description},
    extended::SHORT_BIND_BYTES,
    input::Input,
    message::{self, tag},
    values,
};
use crate::{
    base::value::Value,
    coordinator::{Extent, Lookahead, Reach},
};
use std::rc::Rc;

/// Before `portal` is started with a limit of `rows_max`: tells the session of the reads that are waiting directly behind it.
pub(super) fn announce_reads<B: Backend>(
    input: &Input,
    backend: &mut B,
    (portal, rows_max): (&str, usize),
    sync_follows: bool,
) {
    let Some(Lookahead { mut reach, reads_max }) = backend.lookahead(portal, sync_follows) else {
        return;
    };
    let mut reads = Vec::new();
    if allows_limit(reach, rows_max) {
        // The first message that is anything else ends the look.
        let _ = look(input, backend, (reach, reads_max), &mut reads);
    }
    if reads.is_empty()
        && let Reach::Rows(extent) = reach
    {
        reach = Reach::Keys(extent);
        let _ = look(input, backend, (reach, reads_max), &mut reads);
    }
    if !reads.is_empty() {
        backend.expect_reads(reach, reads);
    }
}

/// A query with a limit of rows is not run to its end.
fn allows_limit(reach: Reach, rows_max: usize) -> bool {
    !matches!(reach, Reach::Queries(_)) || rows_max == 0
}

fn look<B: Backend>(
    input: &Input,
    backend: &mut B,
    (reach, reads_max): (Reach, usize),
    reads: &mut Vec<(Rc<B::Prepared>, Vec<Value>)>,
) -> Option<()> {
    let (style, mut messages, mut bound) = (backend.style(), input.waiting().peekable(), None);
    let (Reach::Rows(extent) | Reach::Keys(extent) | Reach::Queries(extent)) = reach;
    while reads.len() < reads_max {
        match messages.next()? {
            (tag::DESCRIBE | tag::FLUSH, _) => {}
            // It closes the portal.
            (tag::SYNC, _) if bound.is_none() && extent != Extent::Batch => {}
            // Many drivers parse the same text again for each execution. If that makes another plan, only reads can run again.
            (tag::PARSE, body) if bound.is_none() && !matches!(reach, Reach::Rows(_)) => {
                let parse = message::parse(body).ok().filter(|parse| parse.name.is_empty())?;
                backend.plain_read("", Some(parse.text), reach)?;
            }
            (tag::BIND, body) if bound.is_none() && body.len() <= SHORT_BIND_BYTES => {
                let bind = message::bind(body).ok().filter(|bind| bind.portal.is_empty())?;
                let prepared = backend.plain_read(bind.statement, None, reach)?;
                let values = values::parameters(&bind, prepared.parameters(), &style).ok()?;
                bound = Some((prepared, values));
            }
            (tag::EXECUTE, body) => {
                message::execute(body).ok().filter(|it| it.portal.is_empty() && allows_limit(reach, it.rows_max))?;
                if extent == Extent::Autocommit {
                    messages.peek().filter(|(kind, _)| *kind == tag::SYNC)?;
                }
                reads.push(bound.take()?);
            }
            _ => return None,
        }
    }
    Some(())
}
