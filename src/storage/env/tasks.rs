//! Background tasks that live as long as their owner is open.

use super::{Env, Task, TaskClass};
use std::cell::RefCell;

/// A group of tasks that are cancelled together.
pub struct Tasks {
    env: Env,
    running: RefCell<Vec<Task<()>>>,
}

impl Tasks {
    /// An empty group.
    pub fn new(env: Env) -> Tasks {
        Tasks { env, running: RefCell::default() }
    }

    /// Runs `work` until it ends or the group is cancelled.
    pub fn spawn(&self, class: TaskClass, work: impl Future<Output = ()> + 'static) {
        let task = self.env.spawn(class, work);
        self.running.borrow_mut().push(task);
    }

    /// Cancels the tasks in the order in which they were spawned, and waits for each.
    pub async fn cancel(&self) {
        for task in self.running.take() {
            task.cancel().await;
        }
    }
}
