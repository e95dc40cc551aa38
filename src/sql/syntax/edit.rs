//! The statements that only edit the catalog.

use super::{
    locale::CreateCollation,
    objects::{
        AlterObject, AlterStatistics, Comment, CreateExtension, CreateStatistics, DropAbsent, DropDatabaseByForce,
        DropObjects, SchemaScript, UpdateExtension,
    },
    policy::DefinePolicy,
    publication::DefinePublication,
    routine::{AlterRoutine, CreateRoutine, CreateTrigger},
    sequence::{AlterSequence, CreateSequence},
    settings::AlterSettings,
    text_search::{AlterMapping, CreateSearchObject},
    types::{AlterComposite, AlterDomain, AlterEnum, CreateComposite, CreateDomain, CreateEnum},
    view::{AlterView, CreateView, Refresh},
};
use std::sync::Arc;

macro_rules! edits {
    ($($node:ident,)*) => {
        /// A statement that only edits the catalog. Its plan shares the node, whose names are looked up when it runs.
        #[derive(Clone, Debug)]
        pub enum Edit {
            $($node(Arc<$node>),)*
        }

        $(impl From<$node> for Edit {
            fn from(node: $node) -> Edit {
                Edit::$node(Arc::new(node))
            }
        })*
    };
}

edits! {
    AlterComposite,
    AlterDomain,
    AlterEnum,
    AlterMapping,
    AlterObject,
    AlterRoutine,
    AlterSequence,
    AlterSettings,
    AlterStatistics,
    AlterView,
    Comment,
    CreateCollation,
    CreateComposite,
    CreateDomain,
    CreateEnum,
    CreateExtension,
    CreateRoutine,
    CreateSearchObject,
    CreateSequence,
    CreateStatistics,
    CreateTrigger,
    CreateView,
    DefinePolicy,
    DefinePublication,
    DropAbsent,
    DropDatabaseByForce,
    DropObjects,
    Refresh,
    SchemaScript,
    UpdateExtension,
}
