//! Name resolution through a session's search path: the object that a name means, and the shortest name that means an object.
//!
//! The binder, the deparser, the system catalogs and catalog edits share it, so they agree on every name. It binds no expression.

pub mod locale;
mod names;
pub mod objects;
pub mod reg;
pub mod schemas;
pub(crate) mod text_search;
pub mod types;

pub use names::Names;
pub use objects::Finder;
