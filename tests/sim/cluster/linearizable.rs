//! Whether the history of a register could have happened one operation after the other.
//!
//! The search is Wing and Gong's with Lowe's memory: an operation may be next if no other has ended before it began; what
//! was tried from the same set of operations done and the same value is not tried again. An operation whose outcome nobody
//! knows may take effect at any time after it began, or never.

use std::{collections::BTreeSet, time::Duration};

/// What was done to a register.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// It had this value.
    Read(i64),
    Write(i64),
    /// From, to, and whether it had the first; nobody knows where the outcome is not known.
    Exchange(i64, i64, Option<bool>),
}

/// An operation, and when it was under way.
#[derive(Clone, Debug)]
pub struct Operation {
    pub began: Duration,
    /// `None`: its outcome is not known.
    pub ended: Option<Duration>,
    pub action: Action,
    /// Who asked whom.
    pub who: String,
}

impl Action {
    /// The value afterwards, if it may happen now.
    fn apply(&self, value: i64) -> Option<i64> {
        match *self {
            Action::Read(read) => (read == value).then_some(value),
            Action::Write(written) => Some(written),
            Action::Exchange(from, to, exchanged) => match (from == value, exchanged) {
                (true, Some(false)) | (false, Some(true)) => None,
                (true, _) => Some(to),
                (false, _) => Some(value),
            },
        }
    }
}

/// Whether some order explains all that is known, from a first value. Operations may come in any order.
pub fn is_linearizable(first: i64, history: &[Operation]) -> bool {
    let mut history: Vec<&Operation> = history.iter().collect();
    history.sort_by_key(|operation| operation.began);
    let words = history.len().div_ceil(64);
    let mut seen = BTreeSet::new();
    let mut open = vec![(vec![0u64; words], first)];
    while let Some((done, value)) = open.pop() {
        let is_done = |at: usize| done[at / 64] >> (at % 64) & 1 == 1;
        let left = || (0..history.len()).filter(|at| !is_done(*at));
        // Nothing may come after what ends first.
        let Some(bound) = left().filter_map(|at| history[at].ended).min() else { return true };
        for at in left().take_while(|at| history[*at].began <= bound) {
            let Some(next) = history[at].action.apply(value) else { continue };
            // What nobody knows of and changes nothing need not happen now.
            if history[at].ended.is_none() && next == value {
                continue;
            }
            let mut done = done.clone();
            done[at / 64] |= 1 << (at % 64);
            if seen.insert((done.clone(), next)) {
                open.push((done, next));
            }
        }
    }
    false
}

/// A read of a value that had been replaced for certain before it began, and by what. No value is written twice.
pub fn stale_read(first: i64, history: &[Operation]) -> Option<(&Operation, i64)> {
    let written = |operation: &Operation| match operation.action {
        Action::Write(value) | Action::Exchange(_, value, Some(true)) => {
            operation.ended.map(|ended| (value, operation.began, ended))
        }
        _ => None,
    };
    let writes: Vec<(i64, Duration, Duration)> = history.iter().filter_map(written).collect();
    history.iter().find_map(|read| {
        let Action::Read(value) = read.action else { return None };
        let written = writes.iter().find(|write| write.0 == value).map(|write| write.2);
        if written.is_none() && value != first {
            return None;
        }
        let is_later = |began| written.is_none_or(|written| began > written);
        let missed = writes.iter().find(|(_, began, ended)| is_later(*began) && *ended < read.began)?;
        Some((read, missed.0))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(began: u64, ended: Option<u64>, action: Action) -> Operation {
        let at = Duration::from_millis;
        Operation { began: at(began), ended: ended.map(at), action, who: String::new() }
    }

    #[test]
    fn histories_with_an_order_are_told_from_those_without() {
        use Action::{Exchange, Read, Write};
        let stale = [operation(0, Some(1), Write(1)), operation(2, Some(3), Read(0))];
        assert!(!is_linearizable(0, &stale));
        assert_eq!(stale_read(0, &stale).map(|(_, missed)| missed), Some(1));
        let meanwhile = [operation(0, Some(4), Write(1)), operation(2, Some(3), Read(0))];
        assert!(is_linearizable(0, &meanwhile));
        assert!(stale_read(0, &meanwhile).is_none());
        let back = [operation(0, Some(9), Write(1)), operation(1, Some(2), Read(1)), operation(3, Some(4), Read(0))];
        assert!(!is_linearizable(0, &back));
        let unknown = [operation(0, None, Write(1)), operation(1, Some(2), Read(0)), operation(3, Some(4), Read(1))];
        assert!(is_linearizable(0, &unknown));
        let lost =
            [operation(0, Some(1), Exchange(0, 1, Some(true))), operation(2, Some(3), Exchange(0, 2, Some(true)))];
        assert!(!is_linearizable(0, &lost));
        let gone = [operation(0, Some(1), Write(1)), operation(2, Some(3), Read(-1))];
        assert!(!is_linearizable(0, &gone) && stale_read(0, &gone).is_none());
        let refused = [operation(0, Some(1), Exchange(5, 1, Some(false))), operation(2, Some(3), Read(0))];
        assert!(is_linearizable(0, &refused));
    }
}
