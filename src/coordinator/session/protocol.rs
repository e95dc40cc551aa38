//! What a session answers the listener that drives it.

use super::tag::Tag;
use crate::{
    base::batch::Batch,
    coordinator::{
        dml::copy::CopyRows,
        state::{
            cancel::{Cancel, Reason},
            connection::Notice,
            notices::Notices,
        },
    },
    env::Env,
    error::Error,
    sql::{plan::Field, utility::CopyFormat},
};
use std::{rc::Rc, time::Duration};

/// What became of a statement that was started.
#[derive(Debug)]
pub enum Started {
    /// It returns rows: `fetch` them.
    Rows(Rc<[Field]>),
    /// It is done; the command tag.
    Command(Tag),
    /// There was nothing to do.
    Empty,
    /// It waits for `copy_data`, then `copy_done` or `copy_fail`.
    CopyIn { format: CopyFormat, columns: usize },
    /// `fetch` brings `CopyData`.
    CopyOut { format: CopyFormat, columns: usize },
}

/// The next part of a result.
#[derive(Debug)]
pub enum Fetch {
    Batch(Batch),
    /// Rows of a COPY TO.
    CopyData(CopyRows),
    /// The row limit is reached; start the portal again for more.
    Suspended,
    /// All is done; the command tag.
    Complete(Tag),
}

/// How long a session may wait for its client, and what it is ended with.
#[derive(Clone, Debug)]
pub struct IdleLimit {
    pub time: Duration,
    pub error: Error,
}

/// What may be done about a session while its statement runs.
#[derive(Clone)]
pub struct Watcher {
    pub(super) cancel: Rc<Cancel>,
    pub(super) env: Env,
    pub(super) notices: Rc<Notices>,
}

impl Watcher {
    /// The client is gone: what runs is given up, as far as it can be; a commit that is under way is not.
    pub fn give_up(&self) {
        self.cancel.request(Reason::ClientGone);
    }

    /// Resolves when what runs is to stop.
    pub async fn stopped(&self) -> Error {
        self.cancel.requested().await
    }

    /// Resolves when somebody has ended the session.
    pub async fn terminated(&self) -> Error {
        self.cancel.terminated().await
    }

    /// The listener begins or ends to call [`Watcher::take_due_notices`] whenever it polls the session.
    pub fn set_polling(&self, is_polling: bool) {
        self.notices.set_polled(is_polling);
    }

    /// The notices that must be sent before the running statement goes on.
    #[inline]
    pub fn take_due_notices(&self) -> Vec<Notice> {
        if self.notices.are_due() { self.notices.take() } else { Vec::new() }
    }

    /// Resolves after some time.
    pub async fn sleep(&self, time: Duration) {
        self.env.sleep(time).await;
    }
}
