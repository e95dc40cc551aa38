//! Plots of response latency by percentile. Each further nine gets the same width, which spreads out the tail.

use super::{
    KindLatencies, Report,
    curve::LatencyAxis,
    html::{COLOURS, HEIGHT, LEFT, WIDTH, legend},
    sweep::{Step, repeats},
};
use crate::statistics::{add_encoded, histogram, milliseconds};
use std::{collections::BTreeMap, fmt::Write};

const LABELS: [&str; 6] = ["min", "p90", "p99", "p99.9", "p99.99", "p99.999"];
const POINTS_PER_NINE: usize = 20;

pub struct Line {
    name: String,
    latencies_ms: Vec<f64>,
}

/// None without histograms, as in the report of an early release.
pub fn line<'a>(name: String, parts: impl IntoIterator<Item = &'a KindLatencies>) -> Option<Line> {
    let mut sum = histogram(3);
    parts.into_iter().try_for_each(|it| add_encoded(&mut sum, &it.response_histogram)).ok()?;
    // A thousand requests say nothing beyond p99.9.
    let known = (sum.len() as f64).log10();
    let nines = (0..=(LABELS.len() - 1) * POINTS_PER_NINE).map(nines_at).take_while(|nines| *nines <= known);
    let latencies_ms = nines.map(|nines| milliseconds(sum.value_at_quantile(1.0 - 0.1f64.powf(nines)))).collect();
    (!sum.is_empty()).then_some(Line { name, latencies_ms })
}

fn nines_at(point: usize) -> f64 {
    point as f64 / POINTS_PER_NINE as f64
}

/// A line for each kind of request, over the repeats of a step. Their names begin with `prefix`.
pub fn by_kind(prefix: &str, runs: &[Report], target: usize, step: Step) -> Vec<Line> {
    let mut kinds: BTreeMap<&str, Vec<&KindLatencies>> = BTreeMap::new();
    for latencies in repeats(runs, target, step).into_iter().flat_map(|it| &it.latencies) {
        kinds.entry(&latencies.kind).or_default().push(latencies);
    }
    kinds.into_iter().filter_map(|(kind, parts)| line(format!("{prefix} {kind}").trim().into(), parts)).collect()
}

pub fn plot(remark: &str, lines: &[Line]) -> String {
    let Some(axis) = LatencyAxis::new(lines.iter().flat_map(|it| it.latencies_ms.iter().copied())) else {
        return String::new();
    };
    let nines = lines.iter().map(|it| (it.latencies_ms.len() - 1).div_ceil(POINTS_PER_NINE)).fold(1, usize::max);
    let x = |at: f64| (LEFT + at / nines as f64 * (WIDTH - LEFT)).round();
    let mut svg = axis.begin_plot("Latency by percentile");
    let ticks = (0..=nines).map(|at| (at as f64, LABELS[at])).chain([(std::f64::consts::LOG10_2, "p50")]);
    for (at, text) in ticks {
        let _ = write!(svg, "<text x=\"{}\" y=\"{HEIGHT}\" dy=\"-8\" text-anchor=\"middle\">{text}</text>", x(at));
    }
    for (line, colour) in lines.iter().zip(COLOURS.iter().cycle()) {
        let points =
            line.latencies_ms.iter().enumerate().map(|(at, ms)| format!("{},{}", x(nines_at(at)), axis.y(*ms)));
        let points = points.collect::<Vec<_>>().join(" ");
        let _ = write!(svg, "<polyline points=\"{points}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"1.5\"/>");
    }
    let legend = legend(lines.iter().map(|line| line.name.as_str()));
    format!("<h2>Latency by percentile <small>({})</small></h2>{legend}{svg}</svg>", super::html::escape(remark))
}
