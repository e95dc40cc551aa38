//! EXPLAIN: plans as text in the shape of PostgreSQL's, or as JSON.
//!
//! What stands below a `Gather` runs in fragments on the cores that hold the rows; the gather says on which. Beside each
//! operator stands what the optimizer expects of it, and after EXPLAIN ANALYZE what came of it: how many cores ran it, the rows
//! that each of them put out on average, and the longest time that one spent in it and below. Below a `Gather` stands what came
//! from each core. JSON also has the rows and the time of each operator in each tablet.

mod coordinated;
mod describe;
mod exchange;
mod outer_columns;
mod render;
mod shown;
mod tablets;
mod times;
mod words;

use super::{
    execute::{Measurements, SubplanMeasurements},
    plan::SubplanRuns,
    statement::Statement,
};
use crate::base::ids::NodeId;
use shown::Cursor;
use std::collections::BTreeMap;
pub use tablets::Routes;

/// What is to be shown.
#[derive(Clone, Debug, Default)]
pub struct Options<'a> {
    /// What the optimizer expects.
    pub costs: bool,
    /// In JSON, the result columns that an outer join may fill with NULLs.
    pub verbose: bool,
    /// For the number of tablets that each exchange asks.
    pub routes: Option<Routes<'a>>,
    /// What happened.
    pub measured: Option<&'a Measurements>,
    pub subplans: Option<&'a SubplanMeasurements>,
    /// The names of the nodes that fragments ran on.
    pub node_names: BTreeMap<NodeId, String>,
    /// And how long it took.
    pub timing: bool,
    /// The time of the whole run.
    pub elapsed_nanos: u64,
    /// The name of the row program that runs in place of the operators.
    pub program: Option<&'static str>,
    /// Figures of the whole run, as label and value.
    pub summary: Vec<(&'static str, f64)>,
}

impl<'a> Options<'a> {
    fn subplan_cursor(&self, number: usize) -> Cursor<'a> {
        Cursor::new(self.subplans.and_then(|subplans| subplans.get(&number)), self.routes)
    }
}

/// The plan of a statement, a line each.
pub fn text(statement: &Statement, options: &Options<'_>) -> Vec<String> {
    let mut lines = render::lines(&shown::statement(statement, options), options.timing, 0);
    for (number, subplan) in statement.subplans.iter().enumerate() {
        match subplan.runs {
            SubplanRuns::Once => lines.push(format!("SubPlan {} ({:?})", number + 1, subplan.kind)),
            SubplanRuns::WhenNeeded | SubplanRuns::Before(_) => {
                lines.push(format!("SubPlan {} ({:?}, when needed)", number + 1, subplan.kind));
            }
            SubplanRuns::PerRow => lines.push(format!("SubPlan {} ({:?}, for each row)", number + 1, subplan.kind)),
            SubplanRuns::Slot => {
                lines.push(format!("SubPlan {} (a value of the row around)", number + 1));
                continue;
            }
            SubplanRuns::WhenRead | SubplanRuns::Never => continue,
        }
        let plans = shown::subplan(number, subplan, options);
        lines.extend(plans.iter().flat_map(|shown| render::lines(shown, options.timing, 1)));
    }
    lines.extend(options.program.map(|name| format!("Row Program: {name}")));
    lines.extend(options.summary.iter().map(|(label, value)| match label.ends_with("Time") {
        true => format!("{label}: {value:.3} ms"),
        false => format!("{label}: {value}"),
    }));
    lines
}

/// The same as a JSON document.
pub fn json(statement: &Statement, options: &Options<'_>) -> String {
    let shown =
        statement.subplans.iter().enumerate().filter(|(_, subplan)| {
            !matches!(subplan.runs, SubplanRuns::Slot | SubplanRuns::WhenRead | SubplanRuns::Never)
        });
    let subplans = shown.flat_map(|(number, subplan)| {
        shown::subplan(number, subplan, options).into_iter().map(move |shown| (number, subplan.kind, shown))
    });
    let plan = shown::statement(statement, options);
    let plan = if options.verbose { outer_columns::with_summary(plan, statement) } else { plan };
    render::json(&plan, subplans.collect(), options)
}
