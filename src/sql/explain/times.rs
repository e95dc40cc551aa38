//! Makes the time of each operator include its inputs.
//!
//! An exchange measures how long it waits. Its fragments also run while it does not wait, so they may have taken longer.

use super::shown::Shown;
use crate::base::fiber;

/// Raises the times of a plan to those of their inputs, but not above the statement's: below a LIMIT, fragments may outlast it.
pub(super) fn include_inputs(shown: &mut Shown, elapsed_nanos: u64) {
    for input in &mut shown.inputs {
        fiber::recurse(|| include_inputs(input, elapsed_nanos));
    }
    let Some(own) = &mut shown.actual else { return };
    let inputs = || shown.inputs.iter().filter_map(|input| input.actual);
    let slowest = inputs().map(|input| input.busy_nanos).max().unwrap_or(0);
    let earliest = inputs().map(|input| input.startup_nanos()).min().unwrap_or(0);
    own.busy_nanos = own.busy_nanos.max(slowest.min(elapsed_nanos));
    own.first_row_nanos = own.startup_nanos().max(earliest).min(own.busy_nanos);
}
