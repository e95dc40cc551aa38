//! What divides a core between the classes of tasks: glommio, or our own executor ([`super::executor`]).
//!
//! Either one runs the pump and the workers of [`super::runnable`] to completion. (glommio 0.9 never frees a task that it has
//! cancelled while it waited.)

use super::executor;
use crate::env::TaskClass;
use glommio::{Latency, Shares, SharesManager, TaskQueueHandle};
use std::{
    cell::Cell,
    pin::pin,
    rc::Rc,
    task::{Context, Waker},
    time::Duration,
};

/// Shares that can be changed while the queue lives.
pub(super) struct AdjustableShares(Cell<usize>);

impl SharesManager for AdjustableShares {
    fn shares(&self) -> usize {
        self.0.get()
    }

    fn adjustment_period(&self) -> Duration {
        Duration::from_millis(50)
    }
}

/// The executor of this thread.
pub(super) enum Scheduler {
    /// With the queue of each class.
    Glommio(Vec<(TaskQueueHandle, Rc<AdjustableShares>)>),
    Own,
}

impl Scheduler {
    /// Must be called inside that executor, once.
    pub(super) fn new(uses_glommio: bool) -> Scheduler {
        if !uses_glommio {
            return Scheduler::Own;
        }
        let queue = |class: TaskClass| {
            let shares = Rc::new(AdjustableShares(Cell::new(class.default_shares())));
            let dynamic = Shares::Dynamic(shares.clone());
            (glommio::executor().create_task_queue(dynamic, Latency::NotImportant, class.name()), shares)
        };
        Scheduler::Glommio(TaskClass::ALL.into_iter().map(queue).collect())
    }

    /// Queues a task. While it waits, something must keep its waker.
    pub(super) fn spawn(&self, class: TaskClass, future: impl Future<Output = ()> + 'static) {
        let Scheduler::Glommio(queues) = self else { return executor::spawn(class, Box::pin(future)) };
        match glommio::executor().spawn_local_into(future, queues[class.index()].0) {
            Ok(task) => drop(task.detach()),
            // The queues live as long as the executor; glommio's signature does not know that.
            Err(error) => super::fatal(&format!("the task queue {} is gone: {error}", class.name())),
        }
    }

    pub(super) fn set_shares(&self, class: TaskClass, shares: usize) {
        let shares = shares.clamp(1, 1000);
        match self {
            Scheduler::Glommio(queues) => queues[class.index()].1.0.set(shares),
            Scheduler::Own => executor::set_shares(class, shares),
        }
    }

    /// Has a class chosen anew when the task that runs returns.
    fn end_turn(&self) {
        match self {
            Scheduler::Glommio(_) => {
                // Its first poll marks the class, which is all that is wanted.
                let _ = pin!(glommio::executor().yield_task_queue_now()).poll(&mut Context::from_waker(Waker::noop()));
            }
            Scheduler::Own => executor::end_turn(),
        }
    }

    /// Lets the other tasks of the class run, and other classes whose turn it is.
    pub(super) async fn yield_now(&self) {
        self.end_turn();
        futures_lite::future::yield_now().await;
    }
}
