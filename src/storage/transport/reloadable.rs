//! A value that all cores read and that is replaced while the node runs, such as a certificate.

use std::sync::{Arc, Mutex, PoisonError};

/// The current value. Clones share it.
pub struct Reloadable<T>(Arc<Mutex<Arc<T>>>);

impl<T> Reloadable<T> {
    /// With its first value.
    pub fn new(value: T) -> Reloadable<T> {
        Reloadable(Arc::new(Mutex::new(Arc::new(value))))
    }

    /// The latest value. It takes a lock, so call it for each connection, not for each request.
    pub fn current(&self) -> Arc<T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Holders of the previous value keep it.
    pub fn replace(&self, value: T) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(value);
    }
}

impl<T> Clone for Reloadable<T> {
    fn clone(&self) -> Reloadable<T> {
        Reloadable(self.0.clone())
    }
}
