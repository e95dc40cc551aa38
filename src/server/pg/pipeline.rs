//! Looks ahead in a pipeline for reads by key, so that the session can fetch their rows together.
//!
//! Nothing is taken from the input or answered here. The messages are carried out in order later, and only then can they fail.

use super::{
    backend::{Backend, Description},
    extended::SHORT_BIND_BYTES,
    input::Input,
    message::{self, tag},
    values,
};

/// Before `portal` is started: tells the session of the reads that are waiting directly behind it.
pub(super) fn announce_reads<B: Backend>(input: &Input, backend: &mut B, portal: &str) {
    let reads_max = backend.reads_expected_max(portal);
    if reads_max == 0 {
        return;
    }
    let (style, mut reads, mut bound) = (backend.style(), Vec::new(), None);
    let look = |(kind, body): (u8, &[u8])| {
        match kind {
            tag::DESCRIBE | tag::FLUSH => {}
            // It closes the portal.
            tag::SYNC if bound.is_none() => {}
            // Many drivers parse the same text again for each execution.
            tag::PARSE if bound.is_none() => {
                let parse = message::parse(body).ok().filter(|parse| parse.name.is_empty())?;
                backend.plain_read("", Some(parse.text))?;
            }
            tag::BIND if bound.is_none() && body.len() <= SHORT_BIND_BYTES => {
                let bind = message::bind(body).ok().filter(|bind| bind.portal.is_empty())?;
                let prepared = backend.plain_read(bind.statement, None)?;
                let values = values::parameters(&bind, prepared.parameters(), &style).ok()?;
                bound = Some((prepared, values));
            }
            tag::EXECUTE => {
                message::execute(body).ok().filter(|execute| execute.portal.is_empty())?;
                reads.push(bound.take()?);
            }
            _ => return None,
        }
        (reads.len() < reads_max).then_some(())
    };
    // The first message that is anything else ends the look.
    let _ = input.waiting().try_for_each(look);
    if !reads.is_empty() {
        backend.expect_reads(reads);
    }
}
