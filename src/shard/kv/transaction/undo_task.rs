//! The parts of a rollback that must not stop half-way. They run in a task, so that a cancelled statement need not wait for them.

use crate::{
    base::boxed::Boxed,
    env::{Env, Task, TaskClass},
};

/// The unfinished work of one transaction. Boxed, because few transactions have any.
#[derive(Default)]
pub struct UndoTask(Option<Box<Task<()>>>);

impl UndoTask {
    /// Runs `work` after the work that is unfinished.
    pub(super) fn push(&mut self, env: &Env, work: Boxed<'static, ()>) {
        let mut earlier = std::mem::take(self);
        let both = async move {
            earlier.finish().await;
            work.await;
        };
        self.0 = Some(Box::new(env.spawn(TaskClass::Query, both)));
    }

    /// Whether [`UndoTask::finish`] has seen the end of all work.
    #[inline]
    pub fn is_finished(&self) -> bool {
        self.0.is_none()
    }

    /// Waits for the work. If this future is dropped, the work goes on.
    pub async fn finish(&mut self) {
        if let Some(task) = &mut self.0 {
            task.await;
            self.0 = None;
        }
    }
}
