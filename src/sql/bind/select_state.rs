//! What the binder collects of one SELECT while it binds its expressions.

/// See the module.
#[derive(Default)]
pub(super) struct SelectState {}
