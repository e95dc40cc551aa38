//! Memory for long statements, taken before they are parsed.
//!
//! A syntax tree and the plan that is made of it need up to a thousand times the memory of their text. So a long text waits here
//! until the core's statements hold little enough; one that could never fit is refused at once, by the server before it has come
//! if its length alone says so ([`text_bytes_max`]). Short ones pass.
//!
//! A text is charged at most half of the core's budget, which leaves room for its rows. One that needs more, such as an INSERT of
//! 100,000 rows on a small node, exceeds the budget by a bounded amount, and only one at a time on a core.

use super::Session;
use crate::{
    base::{batch::value_bytes, sqlstate::SqlState, value::Value},
    coordinator::state::connection::Connection,
    error::{Error, Result},
    sql::{
        execute::memory::{Budget, Held},
        parse,
    },
};
use std::time::Duration;

/// Shorter texts are not weighed.
const WEIGHED_TEXT_BYTES: usize = 2 << 10;
/// Texts that need less are not counted.
const COUNTED_BYTES_MIN: usize = 1 << 20;
/// Shorter texts are never too long.
const LONG_TEXT_BYTES: usize = 64 << 10;
/// What a portal takes besides its name, parameters and rows.
const PORTAL_BYTES: usize = 1 << 10;
/// How long a text waits for statements that run.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Between two looks.
const PAUSE: Duration = Duration::from_millis(10);
const HINT: &str = "Split the statement, pass long lists and values as parameters, load rows with COPY, or give the node more memory (--memory).";

/// Bytes of the longest text that there can ever be memory for.
pub fn text_bytes_max(budget: &Budget) -> usize {
    parse::text_bytes_max(memory_bytes_max(budget)).max(LONG_TEXT_BYTES)
}

/// What one text may need.
fn memory_bytes_max(budget: &Budget) -> usize {
    (budget.limit() / 2).saturating_mul(3)
}

/// The memory that a text needs until it has run, once it is there.
pub(super) async fn admit(connection: &Connection, text: &str) -> Result<Held> {
    let budget = connection.core.shard.scratch().budget();
    if text.len() < WEIGHED_TEXT_BYTES {
        return Ok(budget.hold(0));
    }
    let limit = memory_bytes_max(budget);
    let needed = connection.core.shard.env().run_preemptible(|| Ok(parse::memory_bytes(text, limit))).await?;
    if needed > limit && text.len() >= LONG_TEXT_BYTES {
        let message = format!("a statement of {} bytes is too long for this node", text.len());
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
            .with_detail(format!("To run it takes {needed} bytes of memory or more; a statement may take {limit}."))
            .with_hint(HINT));
    }
    if needed < COUNTED_BYTES_MIN {
        return Ok(budget.hold(0));
    }
    let charged = needed.min(budget.limit() / 2);
    connection.cancel.begin();
    connection.cancel.race(await_memory(connection, budget, budget.limit() / 4 * 3 - charged)).await?;
    Ok(budget.hold(charged))
}

/// Waits until statements hold no more than this.
async fn await_memory(connection: &Connection, budget: &Budget, used_max: usize) -> Result<()> {
    let env = connection.core.shard.env();
    let until = env.now() + WAIT_MAX;
    while budget.used() > used_max {
        if env.now() >= until {
            return Err(Error::new(SqlState::OUT_OF_MEMORY, "out of memory for long statements")
                .with_detail(format!("Others of the same core have held {} bytes for too long.", budget.used()))
                .with_hint(HINT));
        }
        env.sleep(PAUSE).await;
    }
    Ok(())
}

/// The memory of a portal that is kept, with its name and parameters.
pub(super) fn memory_of_values(session: &Session, name: &str, values: &[Value]) -> Result<Held> {
    let bytes = PORTAL_BYTES + name.len() + values.iter().map(value_bytes).sum::<usize>();
    session.connection.core.session_memory.reserve(bytes)
}
