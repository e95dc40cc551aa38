//! Plans as lines or as JSON.

use super::{
    Options,
    shown::{Detail, Shown},
};
use crate::{
    base::{
        fiber,
        ids::{NodeId, TabletId},
        json::write_string,
    },
    sql::{execute::Sent, plan::SubplanKind},
};

/// Levels that are indented. Deeper ones are not indented further, or the text would grow with the square of the depth.
const INDENTED_LEVELS_MAX: usize = 100;

/// An operator and those below it, indented. `timing`: with the times that were measured.
pub fn lines(shown: &Shown, timing: bool, depth: usize) -> Vec<String> {
    let (mut lines, mut pending) = (Vec::new(), vec![(shown, depth)]);
    while let Some((shown, depth)) = pending.pop() {
        fiber::charge(1000);
        lines.extend(own_lines(shown, timing, depth.min(INDENTED_LEVELS_MAX)));
        pending.extend(shown.inputs.iter().rev().map(|input| (input, depth + 1)));
    }
    lines
}

fn own_lines(shown: &Shown, timing: bool, depth: usize) -> Vec<String> {
    let mut head = match depth {
        0 => shown.title.clone(),
        depth => format!("{}->  {}", " ".repeat(depth * 6 - 4), shown.title),
    };
    if let Some((cost, rows, width)) = shown.expected {
        head.push_str(&format!("  (cost=0.00..{cost:.2} rows={rows:.0} width={width})"));
    }
    if let Some(actual) = shown.actual {
        let (startup, total) = (millis(actual.startup_nanos()), millis(actual.busy_nanos));
        let time = if timing { format!("time={startup:.3}..{total:.3} ") } else { String::new() };
        head.push_str(&format!(" (actual {time}rows={:.0} loops={})", actual.rows_of_a_run(), actual.runs));
    }
    let indent = " ".repeat(if depth == 0 { 2 } else { depth * 6 + 2 });
    let details = shown.details.iter().map(|(label, text)| format!("{indent}{label}: {text}"));
    let sent = shown.sent.iter().map(|sent| {
        let time = if timing { format!("time={:.3} ", millis(sent.busy_nanos)) } else { String::new() };
        let (Sent { fragments, rows, .. }, kib) = (sent, sent.bytes.div_ceil(1024));
        format!("{indent}{}: rows={rows} size={kib}kB {time}fragments={fragments}", place(sent))
    });
    std::iter::once(head).chain(details).chain(sent).collect()
}

fn millis(nanos: u64) -> f64 {
    nanos as f64 / 1e6
}

/// Where fragments ran. A node that is alone has no number.
fn place(sent: &Sent) -> String {
    match sent.node {
        NodeId(0) => format!("Shard {}", sent.shard),
        node => format!("Node {node} Shard {}", sent.shard),
    }
}

/// A document with one object: the plan, and the figures of the run.
pub fn json(shown: &Shown, subplans: Vec<(usize, SubplanKind, Shown)>, options: &Options<'_>) -> String {
    let mut plan = members(shown, options);
    let below = subplans.into_iter().map(|(number, kind, shown)| {
        let mut members = members(&shown, options);
        members.insert(0, ("Subplan Name".to_owned(), Item::Text(format!("SubPlan {} ({kind:?})", number + 1))));
        Item::Object(members)
    });
    let below: Vec<Item> = below.collect();
    if !below.is_empty() {
        plan.push(("Subplans".to_owned(), Item::Array(below)));
    }
    let mut document = vec![("Plan".to_owned(), Item::Object(plan))];
    document.extend(options.program.map(|name| ("Row Program".to_owned(), Item::Text(name.to_owned()))));
    document.extend(options.summary.iter().map(|(label, value)| ((*label).to_owned(), number(*value, 3))));
    let mut text = String::new();
    Item::Array(vec![Item::Object(document)]).write(0, &mut text);
    text
}

fn members(shown: &Shown, options: &Options<'_>) -> Vec<(String, Item)> {
    let mut members = vec![("Node Type".to_owned(), Item::Text(shown.title.clone()))];
    if let Some((cost, rows, width)) = shown.expected {
        members.push(("Startup Cost".to_owned(), number(0.0, 2)));
        members.push(("Total Cost".to_owned(), number(cost, 2)));
        members.push(("Plan Rows".to_owned(), number(rows, 0)));
        members.push(("Plan Width".to_owned(), number(width as f64, 0)));
    }
    if let Some(actual) = shown.actual {
        if options.timing {
            members.push(("Actual Startup Time".to_owned(), number(millis(actual.startup_nanos()), 3)));
            members.push(("Actual Total Time".to_owned(), number(millis(actual.busy_nanos), 3)));
        }
        members.push(("Actual Rows".to_owned(), number(actual.rows_of_a_run(), 0)));
        members.push(("Actual Loops".to_owned(), number(f64::from(actual.runs), 0)));
        members.push(whole("Actual Total Rows", actual.rows));
    }
    members.extend(shown.details.iter().map(|(label, detail)| {
        let item = match detail {
            Detail::Text(text) => Item::Text(text.clone()),
            Detail::List(texts) => Item::Line(texts.clone()),
            Detail::Count(count) => Item::Number(count.to_string()),
        };
        ((*label).to_owned(), item)
    }));
    if !shown.sent.is_empty() {
        let cores = shown.sent.iter().map(|sent| Item::Object(sender(sent, true, options)));
        members.push(("Shards".to_owned(), Item::Array(cores.collect())));
    }
    if !shown.tablets.is_empty() {
        let tablets = shown.tablets.iter().map(|(id, sent)| tablet(*id, sent, shown, options));
        members.push(("Tablets".to_owned(), Item::Array(tablets.collect())));
    }
    if !shown.inputs.is_empty() {
        let below = shown.inputs.iter().map(|input| Item::Object(fiber::recurse(|| self::members(input, options))));
        members.push(("Plans".to_owned(), Item::Array(below.collect())));
    }
    members
}

fn sender(sent: &Sent, with_bytes: bool, options: &Options<'_>) -> Vec<(String, Item)> {
    let mut members = vec![whole("Node", sent.node.0.into())];
    members.extend(options.node_names.get(&sent.node).map(|name| ("Node Name".to_owned(), Item::Text(name.clone()))));
    members.push(whole("Shard", sent.shard.0.into()));
    members.push(whole("Fragments", sent.fragments.into()));
    members.push(whole("Rows", sent.rows));
    members.extend(with_bytes.then(|| whole("Bytes", sent.bytes)));
    members.extend(options.timing.then(|| ("Time".to_owned(), number(millis(sent.busy_nanos), 3))));
    members
}

/// An operator's share of one tablet. The optimizer knows no tablets, so each is expected to have the same share.
fn tablet(id: TabletId, sent: &Sent, shown: &Shown, options: &Options<'_>) -> Item {
    let mut members = vec![whole("Tablet", id.0.into())];
    members.extend(sender(sent, !shown.sent.is_empty(), options));
    let share = shown.expected.map(|(_, rows, _)| (rows / shown.tablets.len() as f64).ceil());
    members.extend(share.map(|rows| ("Plan Rows".to_owned(), number(rows, 0))));
    Item::Object(members)
}

fn whole(label: &str, value: u64) -> (String, Item) {
    (label.to_owned(), Item::Number(value.to_string()))
}

fn number(value: f64, decimals: usize) -> Item {
    Item::Number(format!("{value:.decimals$}"))
}

/// A part of a document.
enum Item {
    Text(String),
    Number(String),
    /// Texts that stand in one line.
    Line(Vec<String>),
    Array(Vec<Item>),
    Object(Vec<(String, Item)>),
}

impl Item {
    /// Writes it over several lines, as PostgreSQL does.
    fn write(&self, depth: usize, out: &mut String) {
        match self {
            Item::Text(text) => write_string(text, out),
            Item::Number(number) => out.push_str(number),
            Item::Line(texts) => {
                out.push('[');
                for (place, text) in texts.iter().enumerate() {
                    out.push_str(if place > 0 { ", " } else { "" });
                    write_string(text, out);
                }
                out.push(']');
            }
            Item::Array(items) => {
                write_list('[', ']', items, depth, out, |item, out| item.write(depth + 1, out));
            }
            Item::Object(members) => write_list('{', '}', members, depth, out, |(name, item), out| {
                write_string(name, out);
                out.push_str(": ");
                item.write(depth + 1, out);
            }),
        }
    }
}

fn write_list<T>(open: char, close: char, items: &[T], depth: usize, out: &mut String, one: impl Fn(&T, &mut String)) {
    let depth = depth.min(INDENTED_LEVELS_MAX);
    out.push(open);
    for (place, item) in items.iter().enumerate() {
        out.push_str(if place > 0 { ",\n" } else { "\n" });
        out.push_str(&"  ".repeat(depth + 1));
        fiber::charge(200);
        fiber::recurse(|| one(item, out));
    }
    out.push('\n');
    out.push_str(&"  ".repeat(depth));
    out.push(close);
}
