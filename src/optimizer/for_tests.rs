//! What the unit tests in `tests/sim/units` need. No product code imports it.

pub use super::{
    equality::equal,
    estimate::Link,
    join_order::{
        graph::{Edge, Graph, Node},
        search::{Tree, cheapest},
    },
};
