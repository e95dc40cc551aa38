//! Threads that are no shards of a node.

use super::{Env, glommio};
use std::{io, thread};

pub use super::glommio::ShardThread as RuntimeThread;

/// Starts an unpinned thread with a runtime of its own. It ends with the future that `body` makes.
pub fn start_runtime<F: Future<Output = ()> + 'static>(
    name: &str,
    body: impl FnOnce(Env) -> F + Send + 'static,
) -> io::Result<RuntimeThread<()>> {
    glommio::start_shard(None, name, body)
}

/// Runs blocking `work` on all items at once, each on a thread, and gives the results in order.
pub fn in_parallel<I: Send, T: Send>(items: Vec<I>, work: impl Fn(I) -> T + Sync) -> Vec<T> {
    let work = &work;
    thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(move || work(item))).collect();
        let joined = threads.into_iter().map(thread::ScopedJoinHandle::join);
        joined.map(|ended| ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}
