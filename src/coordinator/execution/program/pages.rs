//! Lets a longer page of a range go on from the replies to a shorter one, so that no tablet reads an entry twice.
//!
//! Invariant: all pages of one [`Pages`] read the same index, in the same direction and view.

use super::{
    Flow, Run,
    probes::{ask, behind, columns},
};
use crate::{
    base::{ids::TabletId, position::Intervals},
    fragment::probe::Layout,
    rpc::{
        calls::Probe,
        probe::{entries, push_entry},
    },
};
use std::cell::RefCell;

/// The calls of the pages so far.
#[derive(Default)]
pub(crate) struct Pages(RefCell<Vec<Answered>>);

struct Answered {
    parts: Vec<(TabletId, Intervals)>,
    ranges: Vec<u8>,
    limit: u32,
    reply: Vec<u8>,
}

impl Pages {
    /// The reply to a call. Its core is asked only for what lies behind the known entries.
    pub(super) async fn ask(&self, run: &Run<'_>, layout: Layout<'_>, mut call: Probe) -> Flow<Vec<u8>> {
        let mut found = Vec::new();
        if self.take_known(&mut call, &mut found) {
            let (parts, ranges, limit) = (call.parts.clone(), call.ranges.clone(), call.limit);
            let reply = ask(run, layout, None, call).await?;
            found.extend_from_slice(&reply);
            self.0.borrow_mut().push(Answered { parts, ranges, limit, reply });
        }
        Ok(found)
    }

    /// Adds the known entries of a call to `found`, and narrows the call to the rest. False if there is none.
    fn take_known(&self, call: &mut Probe, found: &mut Vec<u8>) -> bool {
        let known = self.0.borrow();
        while let Some(earlier) = known.iter().find(|it| it.ranges == call.ranges && it.parts == call.parts) {
            let (mut taken, mut last) = (0, &[][..]);
            for entry in entries(&earlier.reply).take(call.limit as usize) {
                push_entry(entry, &[], found);
                (taken, last) = (taken + 1, entry.0);
            }
            if taken == call.limit || taken < earlier.limit {
                return false;
            }
            (call.limit, call.ranges) = (call.limit - taken, behind(&call.ranges, columns(last), call.reverse));
        }
        !call.ranges.is_empty()
    }

    /// The memory of the replies.
    pub fn bytes(&self) -> usize {
        self.0.borrow().iter().map(|it| it.ranges.len() + it.reply.len()).sum()
    }
}
