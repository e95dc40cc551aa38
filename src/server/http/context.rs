//! What all requests of one core share.

use super::{budget::Budget, command::Command, table::Table};
use crate::{
    base::ids::RoleId,
    coordinator::Coordinator,
    env::{Env, signal::Signal},
    error::Result,
    server::auth::Authenticator,
};
use serde_json::Value;
use std::{
    any::Any,
    cell::{Cell, RefCell},
    pin::Pin,
    rc::Rc,
};

/// A boxed future of this core.
pub type LocalFuture<T> = Pin<Box<dyn Future<Output = T>>>;

/// What the node reports about itself. It may have to ask its other cores.
pub struct Answers {
    /// Facts for `/health`, a JSON object. It names only tables that the role may read.
    pub health: Box<dyn Fn(Option<RoleId>) -> LocalFuture<Value>>,
    /// Whether statements are served, or why not.
    pub ready: Box<dyn Fn() -> LocalFuture<std::result::Result<(), String>>>,
    /// The metrics as OpenMetrics text.
    pub metrics: Box<dyn Fn() -> LocalFuture<String>>,
    /// The cluster's settings and replica placement, a JSON object.
    pub cluster: Box<dyn Fn() -> Value>,
    /// Carries a command out.
    pub run: Box<dyn Fn(Command) -> LocalFuture<Result<Value>>>,
    /// Begins a graceful stop of the node, and says which node and process that is.
    pub stop: Box<dyn Fn() -> Result<Value>>,
    /// The coordinator of this core, or why it does not serve.
    pub coordinator: Box<dyn Fn() -> Result<Coordinator>>,
}

/// The state of one core's listener.
pub(super) struct Context {
    pub env: Env,
    pub answers: Answers,
    pub table: Table,
    pub budget: Budget,
    pub authenticator: Authenticator,
    /// The coordinator of a node that stops, which takes no more statements.
    pub stopping: RefCell<Option<Coordinator>>,
    /// What handlers keep between requests, one value of each type.
    states: RefCell<Vec<Rc<dyn Any>>>,
    /// The number of handlers that are running.
    running: Cell<usize>,
    idle: Signal,
}

impl Context {
    pub fn new(env: &Env, answers: Answers, table: Table, budget: Budget, authenticator: Authenticator) -> Context {
        let (stopping, states, running, idle) = Default::default();
        Context { env: env.clone(), answers, table, budget, authenticator, stopping, states, running, idle }
    }

    /// The coordinator whose catalog has the roles; 57P03 while the node starts.
    pub fn coordinator_for_logins(&self) -> Result<Coordinator> {
        (self.answers.coordinator)().or_else(|error| self.stopping.borrow().clone().ok_or(error))
    }

    /// This core's value of type `T`, created at its first use.
    pub fn state<T: Default + 'static>(&self) -> Rc<T> {
        let known = self.states.borrow().iter().find_map(|state| state.clone().downcast().ok());
        known.unwrap_or_else(|| {
            let state = Rc::new(T::default());
            self.states.borrow_mut().push(state.clone());
            state
        })
    }

    pub fn clear_states(&self) {
        drop(self.states.take());
    }

    /// Counts a handler as running until the result is dropped.
    pub fn enter(self: &Rc<Self>) -> Running {
        self.running.set(self.running.get() + 1);
        Running(self.clone())
    }

    /// Resolves when no handler is running.
    pub async fn until_idle(&self) {
        while self.running.get() > 0 {
            self.idle.wait().await;
        }
    }
}

/// A running handler's entry in the count.
pub(super) struct Running(Rc<Context>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.running.set(self.0.running.get() - 1);
        if self.0.running.get() == 0 {
            self.0.idle.set();
        }
    }
}
