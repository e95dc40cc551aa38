//! Plots of latency against throughput. Latency has a logarithmic axis, as it rises a thousandfold past saturation.

use super::{
    TargetReport,
    html::{BOTTOM, COLOURS, HEIGHT, LEFT, TOP, WIDTH, escape, label, legend, nice},
    sweep::{Curve, Point, Spread},
    text::figure,
};
use std::fmt::Write;

struct Mark {
    name: String,
    throughput: Spread,
    latency: Spread,
    is_hollow: bool,
}

/// A dot for each measured interval of a run.
pub fn of_intervals(targets: &[TargetReport]) -> String {
    let marks = |target: &TargetReport| {
        let measured = target.series.iter().filter(|it| it.at_s > 0.0 && it.operations_per_s > 0.0);
        measured
            .map(|it| Mark {
                name: format!("{:.1} s", it.at_s),
                throughput: Spread::of([it.operations_per_s]),
                latency: Spread::of([it.p99_ms]),
                is_hollow: false,
            })
            .collect()
    };
    plot("p99", "a dot for each interval", &targets.iter().map(marks).collect::<Vec<_>>(), false)
}

/// A line through the steps of each curve.
pub fn of_steps(curves: &[Curve]) -> String {
    let plot_of = |name, latency: fn(&Point) -> Spread| {
        let mark = |it: &Point| Mark {
            name: it.step.to_string(),
            throughput: it.operations_per_s,
            latency: latency(it),
            is_hollow: it.rate_missed,
        };
        let lines: Vec<Vec<Mark>> = curves.iter().map(|curve| curve.points.iter().map(mark).collect()).collect();
        plot(name, "bars: range of the repeats; hollow: rate missed", &lines, true)
    };
    legend(curves.iter().map(|curve| curve.name.as_str()))
        + &plot_of("p99", |it| it.p99_ms)
        + &plot_of("Median", |it| it.p50_ms)
}

/// A logarithmic axis between two powers of ten.
pub struct LatencyAxis {
    low: f64,
    high: f64,
}

fn log(milliseconds: f64) -> f64 {
    milliseconds.clamp(1e-4, 1e6).log10()
}

impl LatencyAxis {
    /// None without any latency.
    pub fn new(milliseconds: impl Iterator<Item = f64>) -> Option<LatencyAxis> {
        let (low, high) = milliseconds.map(|it| (log(it), log(it))).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))?;
        Some(LatencyAxis { low: low.floor(), high: high.ceil().max(low.floor() + 1.0) })
    }

    pub fn y(&self, milliseconds: f64) -> f64 {
        (TOP + (self.high - log(milliseconds)) / (self.high - self.low) * (HEIGHT - TOP - BOTTOM)).round()
    }

    /// An open `svg` element with the grid.
    pub fn begin_plot(&self, title: &str) -> String {
        let LatencyAxis { low, high } = *self;
        let mut svg = format!("<svg viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=\"img\" aria-label=\"{title}\">");
        let factors: &[f64] = if high - low > 3.0 { &[1.0] } else { &[1.0, 2.0, 5.0] };
        let ticks = (low as i32..high as i32).flat_map(|power| factors.iter().map(move |it| it * 10f64.powi(power)));
        for latency in ticks.chain([10f64.powf(high)]) {
            let (y, text) = (self.y(latency), label(latency));
            let _ = write!(svg, "<path class=\"grid\" d=\"M{LEFT} {y}H{WIDTH}\"/>");
            let _ = write!(svg, "<text x=\"{LEFT}\" y=\"{y}\" dx=\"-8\" dy=\"4\" text-anchor=\"end\">{text} ms</text>");
        }
        svg
    }
}

/// The labels of a plot so far, each with its left and right end and its baseline.
#[derive(Default)]
struct Labels(Vec<(f64, f64, f64)>);

impl Labels {
    /// Puts a label on the nearest line beside its point where it covers no other.
    fn place(&mut self, text: &str, x: f64, y: f64, colour: &str) -> String {
        const LINE: f64 = 15.0;
        const LETTER: f64 = 7.0;
        let width = text.len() as f64 * LETTER;
        let (left, at, anchor) = if x + width < WIDTH { (x, x + 6.0, "start") } else { (x - width, x - 6.0, "end") };
        let is_free = |y: &f64| {
            let covers = |it: &(f64, f64, f64)| it.0 < left + width && left < it.1 && (it.2 - y).abs() < LINE;
            (TOP..HEIGHT - BOTTOM).contains(y) && !self.0.iter().any(covers)
        };
        let mut lines = (0..14).map(|it| f64::from(it) * LINE).flat_map(|away| [y - 6.0 - away, y + LINE + away]);
        let line = lines.find(is_free).unwrap_or(y);
        self.0.push((left, left + width, line));
        format!(
            "<path d=\"M{x} {y}L{at} {}\" opacity=\".3\"/>\
             <text x=\"{at}\" y=\"{line}\" text-anchor=\"{anchor}\" stroke=\"none\" color=\"{colour}\">{}</text>",
            line - 4.0,
            escape(text)
        )
    }
}

fn plot(percentile: &str, remark: &str, lines: &[Vec<Mark>], is_joined: bool) -> String {
    let marks = || lines.iter().flatten();
    let Some(axis) = LatencyAxis::new(marks().flat_map(|it| [it.latency.min, it.latency.max])) else {
        return String::new();
    };
    let right = nice(marks().map(|it| it.throughput.max).fold(0.0, f64::max));
    let x = |throughput: f64| (LEFT + throughput / right * (WIDTH - LEFT)).round();
    let y = |latency: f64| axis.y(latency);
    let title = format!("{percentile} latency against throughput");
    let (mut svg, mut labels) = (axis.begin_plot(&title), Labels::default());
    for throughput in (0..=4).map(|step| right * f64::from(step) / 4.0) {
        let (x, text) = (x(throughput), label(throughput));
        let _ = write!(svg, "<text x=\"{x}\" y=\"{HEIGHT}\" dy=\"-8\" text-anchor=\"middle\">{text}/s</text>");
    }
    for (line, colour) in lines.iter().zip(COLOURS.iter().cycle()) {
        let _ = write!(svg, "<g stroke=\"{colour}\" stroke-width=\"1.5\">");
        if is_joined {
            let points: Vec<String> =
                line.iter().map(|it| format!("{},{}", x(it.throughput.median), y(it.latency.median))).collect();
            let _ = write!(svg, "<polyline points=\"{}\" fill=\"none\"/>", points.join(" "));
        }
        for Mark { name, throughput, latency, is_hollow } in line {
            let [left, cx, right] = [throughput.min, throughput.median, throughput.max].map(x);
            let [bottom, cy, top] = [latency.min, latency.median, latency.max].map(y);
            let fill = if *is_hollow { "Canvas" } else { colour };
            let tip = escape(&format!("{name}: {}/s, {} ms", figure(throughput.median), figure(latency.median)));
            let _ = write!(svg, "<path d=\"M{left} {cy}H{right}M{cx} {bottom}V{top}\" opacity=\".5\"/>");
            let _ =
                write!(svg, "<circle cx=\"{cx}\" cy=\"{cy}\" r=\"3.5\" fill=\"{fill}\"><title>{tip}</title></circle>");
            if is_joined {
                svg.push_str(&labels.place(name, cx, cy, colour));
            }
        }
        svg.push_str("</g>");
    }
    format!("<h2>{title} <small>({remark})</small></h2>{svg}</svg>")
}
