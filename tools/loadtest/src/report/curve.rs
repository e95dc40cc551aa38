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

fn plot(percentile: &str, remark: &str, lines: &[Vec<Mark>], is_joined: bool) -> String {
    let marks = || lines.iter().flatten();
    let log = |milliseconds: f64| milliseconds.clamp(1e-3, 1e6).log10();
    let Some(low) = marks().map(|it| log(it.latency.min).floor()).reduce(f64::min) else { return String::new() };
    let high = marks().map(|it| log(it.latency.max).ceil()).fold(low + 1.0, f64::max);
    let right = nice(marks().map(|it| it.throughput.max).fold(0.0, f64::max));
    let x = |throughput: f64| (LEFT + throughput / right * (WIDTH - LEFT)).round();
    let y = |latency: f64| (TOP + (high - log(latency)) / (high - low) * (HEIGHT - TOP - BOTTOM)).round();
    let title = format!("{percentile} latency against throughput");
    let mut svg = format!("<svg viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=\"img\" aria-label=\"{title}\">");
    let factors: &[f64] = if high - low > 3.0 { &[1.0] } else { &[1.0, 2.0, 5.0] };
    let ticks = (low as i32..high as i32).flat_map(|power| factors.iter().map(move |it| it * 10f64.powi(power)));
    for latency in ticks.chain([10f64.powf(high)]) {
        let (y, text) = (y(latency), label(latency));
        let _ = write!(svg, "<path class=\"grid\" d=\"M{LEFT} {y}H{WIDTH}\"/>");
        let _ = write!(svg, "<text x=\"{LEFT}\" y=\"{y}\" dx=\"-8\" dy=\"4\" text-anchor=\"end\">{text} ms</text>");
    }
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
        }
        svg.push_str("</g>");
    }
    format!("<h2>{title} <small>({remark})</small></h2>{svg}</svg>")
}
