//! What a driver remembers of each user: a session token, and the contexts of the vector records that they have seen.
//!
//! Both are bounded, and forgetting is safe. The tokens of forgotten users are merged into one, with which every unknown user
//! begins. A write without its context adds a sibling, and overwrites nothing.

use crate::{base::session::SessionToken, error::Result, transport::kv};
use std::{collections::BTreeMap, mem};

/// Memory of each generation of tokens, and of contexts.
const GENERATION_BYTES: usize = 16 << 20;
/// What an entry takes besides its key and text.
const ENTRY_BYTES: usize = 96;

/// A user's token as text, and a number that changes with every call that ends.
#[derive(Clone, Default)]
pub(super) struct Progress {
    pub token: String,
    serial: u64,
}

pub(super) struct Users {
    tokens: Generations<Progress>,
    forgotten: Progress,
    contexts: Generations<String>,
    serial: u64,
}

impl Default for Users {
    fn default() -> Users {
        Users::new(GENERATION_BYTES)
    }
}

impl Users {
    fn new(bytes: usize) -> Users {
        Users {
            tokens: Generations::new(bytes),
            forgotten: Progress::default(),
            contexts: Generations::new(bytes),
            serial: 0,
        }
    }

    pub fn progress(&self, user: &str) -> Progress {
        self.tokens.get(user.as_bytes()).unwrap_or(&self.forgotten).clone()
    }

    /// Takes the token of a response that has changed the one that was `sent`.
    pub fn advance(&mut self, user: &str, sent: Progress, received: String) -> Result<()> {
        // The response's token covers the one that was sent, so merging is needed only if other calls have ended meanwhile.
        let known = self.tokens.get(user.as_bytes()).unwrap_or(&self.forgotten);
        let is_covered = known.serial == sent.serial || known.token == received;
        self.store(user, if is_covered { received } else { merged([&known.token, &received])? })
    }

    /// Adds a token from elsewhere.
    pub fn resume(&mut self, user: &str, token: &str) -> Result<()> {
        self.store(user, merged([&self.progress(user).token, &token.to_owned()])?)
    }

    fn store(&mut self, user: &str, token: String) -> Result<()> {
        self.serial += 1;
        let (bytes, serial) = (token.len(), self.serial);
        let dropped = self.tokens.insert(user.into(), Progress { token, serial }, bytes);
        if !dropped.is_empty() {
            let tokens = dropped.values().chain([&self.forgotten]).map(|progress| &progress.token);
            self.forgotten = Progress { token: merged(tokens)?, serial };
        }
        Ok(())
    }

    pub fn has_contexts(&self) -> bool {
        !self.contexts.is_empty()
    }

    pub fn context(&self, owner: [&str; 2], key: &kv::Key) -> Option<String> {
        if self.contexts.is_empty() { None } else { self.contexts.get(&context_key(owner, key)).cloned() }
    }

    /// Remembers or forgets the context that a user has of a record. `owner` is the user and the namespace.
    pub fn set_context(&mut self, owner: [&str; 2], key: &kv::Key, context: Option<&String>) {
        match context {
            Some(context) => drop(self.contexts.insert(context_key(owner, key), context.clone(), context.len())),
            None if self.contexts.is_empty() => {}
            None => self.contexts.remove(&context_key(owner, key)),
        }
    }
}

fn merged<'a>(texts: impl IntoIterator<Item = &'a String>) -> Result<String> {
    let mut all = SessionToken::default();
    for text in texts.into_iter().filter(|text| !text.is_empty()) {
        all.merge(&text.parse()?);
    }
    Ok(all.to_string())
}

fn context_key([user, namespace]: [&str; 2], key: &kv::Key) -> Vec<u8> {
    let mut bytes = Vec::new();
    for part in [user.as_bytes(), namespace.as_bytes(), &key.partition_key, &key.clustering_key] {
        bytes.extend(part.len().to_le_bytes());
        bytes.extend(part);
    }
    bytes
}

/// A map that keeps what was written recently. When the current generation is full, it replaces the previous one.
struct Generations<V> {
    /// Each value with its weight.
    current: BTreeMap<Vec<u8>, (V, usize)>,
    previous: BTreeMap<Vec<u8>, V>,
    bytes: usize,
    bytes_max: usize,
}

impl<V> Generations<V> {
    fn new(bytes_max: usize) -> Generations<V> {
        Generations { current: BTreeMap::new(), previous: BTreeMap::new(), bytes: 0, bytes_max }
    }

    fn is_empty(&self) -> bool {
        self.current.is_empty() && self.previous.is_empty()
    }

    fn get(&self, key: &[u8]) -> Option<&V> {
        self.current.get(key).map(|(value, _)| value).or_else(|| self.previous.get(key))
    }

    fn remove(&mut self, key: &[u8]) {
        self.bytes -= self.current.remove(key).map_or(0, |(_, weight)| weight);
        self.previous.remove(key);
    }

    /// Returns the entries that have made room.
    fn insert(&mut self, key: Vec<u8>, value: V, value_bytes: usize) -> BTreeMap<Vec<u8>, V> {
        self.remove(&key);
        let weight = key.len() + value_bytes + ENTRY_BYTES;
        self.current.insert(key, (value, weight));
        self.bytes += weight;
        if self.bytes <= self.bytes_max {
            return BTreeMap::new();
        }
        self.bytes = 0;
        let full = mem::take(&mut self.current).into_iter().map(|(key, (value, _))| (key, value)).collect();
        mem::replace(&mut self.previous, full)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::{NodeId, TabletId};

    fn token(tablet: u32, sequence: u64) -> String {
        let mut token = SessionToken::default();
        token.note_operation(TabletId(tablet), NodeId(1), sequence);
        token.to_string()
    }

    fn operations(users: &Users, user: &str, tablet: u32) -> Vec<(NodeId, u64)> {
        users.progress(user).token.parse::<SessionToken>().unwrap().operations(TabletId(tablet))
    }

    #[test]
    fn concurrent_calls_of_a_user_add_up() {
        let mut users = Users::default();
        let sent = users.progress("ann");
        users.advance("ann", sent.clone(), token(1, 5)).unwrap();
        users.advance("ann", sent, token(2, 7)).unwrap();
        assert_eq!([operations(&users, "ann", 1), operations(&users, "ann", 2)], [[(NodeId(1), 5)], [(NodeId(1), 7)]]);
        assert!(users.progress("bob").token.is_empty());
    }

    #[test]
    fn a_forgotten_user_still_reads_their_writes() {
        let mut users = Users::new(1000);
        users.advance("ann", Progress::default(), token(1, 5)).unwrap();
        for number in 0..100 {
            let user = number.to_string();
            users.advance(&user, Progress::default(), token(2, number)).unwrap();
            users.set_context([&user, "records"], &kv::Key::default(), Some(&user));
        }
        assert!(users.tokens.get(b"ann").is_none() && users.tokens.current.len() + users.tokens.previous.len() < 25);
        assert_eq!(operations(&users, "ann", 1), [(NodeId(1), 5)]);
        let context = |user| users.context([user, "records"], &kv::Key::default());
        assert_eq!([context("0"), context("99")], [None, Some("99".into())]);
    }
}
