//! Runs a SQL/JSON path over a document.

use super::parse::{Method, Node, Path, Predicate, Step};
use crate::{
    base::{
        fiber,
        json::Json,
        limits::NESTED_VALUE_BYTES_MAX,
        numeric::{self, Numeric},
        sqlstate::SqlState,
    },
    error::{Error, Result},
    sql::expr::{
        Comparison,
        functions::{Call, regexp, too_long},
    },
};
use std::{cell::Cell, slice};

/// Whether an error comes from the shape or the values of the document. Predicates and silent calls suppress those.
pub(super) fn is_of_data(error: &Error) -> bool {
    error.state().as_str().starts_with("22") && error.state() != SqlState::INVALID_REGULAR_EXPRESSION
}

/// Adds the items of a path to `found`, where they stay after an error. With `is_test`, one item may stand for all.
pub(super) fn run(
    path: &Path,
    (root, variables): (&Json, &Json),
    call: &Call<'_>,
    is_test: bool,
    found: &mut Vec<Json>,
) -> Result<()> {
    let (bytes, objects, is_lax) = (&Cell::new(0), &Cell::new(0), path.is_lax);
    let evaluator =
        Evaluator { root, variables, call, is_lax, ignores_structure: is_lax, current: root, last: 0, bytes, objects };
    if is_test {
        return evaluator.exists(&path.root).map(|exists| found.extend(exists.then_some(Json::Null)));
    }
    evaluator.collect_into(&path.root, false, found)
}

/// Receives the items of a sequence one by one, so that parts of the document are not copied on the way.
type Sink<'s> = &'s mut dyn FnMut(&Json) -> Result<()>;

#[derive(Clone, Copy)]
struct Evaluator<'a> {
    root: &'a Json,
    variables: &'a Json,
    call: &'a Call<'a>,
    is_lax: bool,
    /// A step passes over an item that lacks the structure which it expects: in lax mode, and everywhere after `.**`.
    ignores_structure: bool,
    /// What `@` and `last` stand for.
    current: &'a Json,
    last: i64,
    /// The memory of the items that were copied and are still held.
    bytes: &'a Cell<usize>,
    /// How many objects `keyvalue()` has taken apart, which gives each its id.
    objects: &'a Cell<i64>,
}

impl Evaluator<'_> {
    fn items(&self, node: &Node) -> Result<Vec<Json>> {
        self.collect(node, false)
    }

    /// The items of an operand; in lax mode arrays give their elements.
    fn operand(&self, node: &Node) -> Result<Vec<Json>> {
        self.collect(node, true)
    }

    fn collect(&self, node: &Node, unwraps: bool) -> Result<Vec<Json>> {
        let mut items = Vec::new();
        self.collect_into(node, unwraps, &mut items).map(|()| items)
    }

    fn collect_into(&self, node: &Node, unwraps: bool, items: &mut Vec<Json>) -> Result<()> {
        self.each(node, &mut |item| {
            for item in if unwraps { self.unwrapped(item) } else { slice::from_ref(item) } {
                self.bytes.set(self.bytes.get() + item.bytes());
                if self.bytes.get() > NESTED_VALUE_BYTES_MAX {
                    return Err(too_long());
                }
                items.push(item.clone());
            }
            Ok(())
        })
    }

    /// Whether there is an item. In lax mode the first one ends the search, so later ones raise no error.
    fn exists(&self, node: &Node) -> Result<bool> {
        if let (Node::Sign { operand, .. }, true) = (node, self.is_lax) {
            return Ok(self.operand(operand)?.iter().any(|item| matches!(item, Json::Number(_))));
        }
        let mut is_found = false;
        let outcome = self.each(node, &mut |_| {
            is_found = true;
            if self.is_lax { Err(Error::new(SqlState::SUCCESSFUL_COMPLETION, "")) } else { Ok(()) }
        });
        if is_found && self.is_lax { Ok(true) } else { outcome.map(|()| is_found) }
    }

    fn unwrapped<'j>(&self, item: &'j Json) -> &'j [Json] {
        match item {
            Json::Array(elements) if self.is_lax => elements,
            other => slice::from_ref(other),
        }
    }

    /// The error of strict mode for a document that lacks the structure which the path expects.
    fn structural(&self, state: SqlState, message: &str) -> Result<()> {
        if self.ignores_structure { Ok(()) } else { Err(Error::new(state, message)) }
    }

    fn each(&self, node: &Node, sink: Sink<'_>) -> Result<()> {
        fiber::charge(50);
        fiber::recurse(|| match node {
            Node::Root => sink(self.root),
            Node::Current => sink(self.current),
            Node::Last => sink(&Json::Number(Numeric::from(self.last))),
            Node::Literal(value) => sink(value),
            Node::Variable(name) => sink(self.variables.member(name).ok_or_else(|| {
                Error::new(SqlState::UNDEFINED_OBJECT, format!("could not find jsonpath variable \"{name}\""))
            })?),
            Node::Access(input, step) => {
                let inner = Evaluator { ignores_structure: self.ignores_structure || has_descended(input), ..*self };
                self.each(input, &mut |item| fiber::recurse(|| inner.step(step, item, sink)))
            }
            Node::Sign { negates, operand } => self.operand(operand)?.iter().try_for_each(|item| match item {
                Json::Number(number) => sink(&Json::Number(if *negates { number.negate() } else { number.clone() })),
                _ => Err(Error::new(SqlState::SQL_JSON_NUMBER_NOT_FOUND, "operand of a sign is not a numeric value")),
            }),
            Node::Arithmetic(operator, left, right) => sink(&Json::Number(self.arithmetic(*operator, left, right)?)),
            Node::Predicate(predicate) => sink(&self.truth(predicate)?.map_or(Json::Null, Json::Bool)),
        })
    }

    fn arithmetic(&self, operator: char, left: &Node, right: &Node) -> Result<Numeric> {
        let (left, right) = (self.operand(left)?, self.operand(right)?);
        let ([Json::Number(left)], [Json::Number(right)]) = (&left[..], &right[..]) else {
            let message = format!("an operand of jsonpath operator {operator} is not a single numeric value");
            return Err(Error::new(SqlState::SINGLETON_SQL_JSON_ITEM_REQUIRED, message));
        };
        match operator {
            '+' => left.add(right),
            '-' => left.subtract(right),
            '*' => left.multiply(right),
            '/' => left.divide(right),
            _ => left.remainder(right),
        }
    }

    fn step(&self, step: &Step, item: &Json, sink: Sink<'_>) -> Result<()> {
        fiber::charge(30);
        match step {
            Step::Member(name) => self.unwrapped(item).iter().try_for_each(|item| match item.member(name) {
                Some(value) => sink(value),
                None => self.structural(
                    SqlState::SQL_JSON_MEMBER_NOT_FOUND,
                    &format!("JSON object does not contain key \"{name}\""),
                ),
            }),
            Step::AnyMember => self.unwrapped(item).iter().try_for_each(|item| match item {
                Json::Object(members) => members.iter().try_for_each(|(_, value)| sink(value)),
                _ => self.structural(SqlState::SQL_JSON_OBJECT_NOT_FOUND, "the accessor .* needs an object"),
            }),
            Step::AnyElement => self.elements(item)?.unwrap_or_default().iter().try_for_each(sink),
            Step::Elements(ranges) => self.elements(item)?.map_or(Ok(()), |all| self.subscripts(all, ranges, sink)),
            Step::Descendants(first, last) => descend(item, 0, (*first, *last), sink),
            Step::Filter(condition) => self.unwrapped(item).iter().try_for_each(|current| {
                if (Evaluator { current, ..*self }).truth(condition)? == Some(true) { sink(current) } else { Ok(()) }
            }),
            Step::Method(Method::Type) => sink(&Json::String(item.type_name().into())),
            Step::Method(Method::Size) => {
                self.elements(item)?.map_or(Ok(()), |all| sink(&Json::Number(Numeric::from(all.len() as i64))))
            }
            Step::Method(method) => {
                self.unwrapped(item).iter().try_for_each(|item| apply(*method, item, self.objects, sink))
            }
        }
    }

    /// The elements of an array. In lax mode any other value counts as an array of itself. `None` if the item is passed over.
    fn elements<'j>(&self, item: &'j Json) -> Result<Option<&'j [Json]>> {
        if let Json::Array(elements) = item {
            return Ok(Some(&elements[..]));
        }
        self.structural(SqlState::SQL_JSON_ARRAY_NOT_FOUND, "jsonpath array accessor can only be applied to an array")?;
        Ok(self.is_lax.then_some(slice::from_ref(item)))
    }

    fn subscripts(&self, elements: &[Json], ranges: &[(Node, Option<Node>)], sink: Sink<'_>) -> Result<()> {
        let inner = Evaluator { last: elements.len() as i64 - 1, ..*self };
        let index = |node: &Node| {
            let whole = if let [Json::Number(number)] = &inner.items(node)?[..] {
                number.truncate(0)?.to_i64_exact()
            } else {
                None
            };
            let message = "jsonpath array subscript is not a single numeric value";
            whole.ok_or_else(|| Error::new(SqlState::INVALID_SQL_JSON_SUBSCRIPT, message))
        };
        for (first, last) in ranges {
            let first = index(first)?;
            let last = last.as_ref().map_or(Ok(first), index)?;
            if first < 0 || first > last || last > inner.last {
                self.structural(SqlState::INVALID_SQL_JSON_SUBSCRIPT, "jsonpath array subscript is out of bounds")?;
            }
            (first.max(0)..=last.min(inner.last)).try_for_each(|position| sink(&elements[position as usize]))?;
        }
        Ok(())
    }

    /// `None` is unknown, which is also what an error of the data becomes.
    fn truth(&self, predicate: &Predicate) -> Result<Option<bool>> {
        let held = self.bytes.get();
        let truth = fiber::recurse(|| self.test(predicate));
        self.bytes.set(held);
        truth.or_else(|error| if is_of_data(&error) { Ok(None) } else { Err(error) })
    }

    fn test(&self, predicate: &Predicate) -> Result<Option<bool>> {
        match predicate {
            Predicate::And(left, right) | Predicate::Or(left, right) => {
                let decisive = Some(matches!(predicate, Predicate::Or(..)));
                let left = self.truth(left)?;
                let right = if left == decisive { left } else { self.truth(right)? };
                Ok(if right == decisive { right } else { left.and(right) })
            }
            Predicate::Not(operand) => Ok(self.truth(operand)?.map(|truth| !truth)),
            Predicate::IsUnknown(operand) => Ok(Some(self.truth(operand)?.is_none())),
            Predicate::Exists(operand) => self.exists(operand).map(Some),
            Predicate::Compare(operator, left, right) => {
                self.any_pair(left, &self.operand(right)?, |left, right| Ok(compare(*operator, left, right)))
            }
            Predicate::StartsWith(left, right) => {
                self.any_pair(left, &self.items(right)?, |left, right| match (left, right) {
                    (Json::String(whole), Json::String(start)) => Ok(Some(whole.starts_with(start))),
                    _ => Ok(None),
                })
            }
            Predicate::LikeRegex { operand, pattern, flags } => {
                // The flags of XQuery: `s` lets `.` match a newline, and `m` lets `^` and `$` match at one.
                let newlines =
                    ["p", "n", "s", "w"][usize::from(flags.contains('m')) + 2 * usize::from(flags.contains('s'))];
                let flags = newlines.to_owned() + &flags.replace(['s', 'm'], "");
                let flags = if flags.contains('q') { flags.replacen(newlines, "", 1) } else { flags };
                self.any_pair(operand, &[Json::Null], |item, _| match item {
                    Json::String(text) => regexp::is_match(self.call, text, pattern, &flags).map(Some),
                    _ => Ok(None),
                })
            }
        }
    }

    /// Whether a test holds for some pair of items. In strict mode one unknown pair makes the whole unknown.
    fn any_pair(
        &self,
        left: &Node,
        right: &[Json],
        test: impl Fn(&Json, &Json) -> Result<Option<bool>>,
    ) -> Result<Option<bool>> {
        let (mut holds, mut is_unknown) = (false, false);
        for left in &self.operand(left)? {
            for right in right {
                fiber::charge(30);
                let truth = test(left, right)?;
                (holds, is_unknown) = (holds || truth == Some(true), is_unknown || truth.is_none());
            }
        }
        Ok((!is_unknown || holds && self.is_lax).then_some(holds))
    }
}

/// Whether one of the steps that a path ends with is `.**`.
fn has_descended(mut node: &Node) -> bool {
    while let Node::Access(input, step) = node {
        fiber::charge(2);
        if matches!(step, Step::Descendants(..)) {
            return true;
        }
        node = input;
    }
    false
}

fn compare(operator: Comparison, left: &Json, right: &Json) -> Option<bool> {
    Some(operator.holds(match (left, right) {
        (Json::Null, Json::Null) => std::cmp::Ordering::Equal,
        (Json::Null, _) | (_, Json::Null) => return Some(operator == Comparison::NotEqual),
        (Json::Bool(left), Json::Bool(right)) => left.cmp(right),
        (Json::Number(left), Json::Number(right)) => left.compare(right),
        (Json::String(left), Json::String(right)) => left.cmp(right),
        _ => return None,
    }))
}

/// `.**{last}` selects the scalars at any depth.
fn descend(item: &Json, level: usize, (first, last): (Option<usize>, Option<usize>), sink: Sink<'_>) -> Result<()> {
    fiber::charge(30);
    let is_scalar = !matches!(item, Json::Array(_) | Json::Object(_));
    if first.map_or(is_scalar && level > 0, |first| level >= first) {
        sink(item)?;
    }
    let mut visit = |child: &Json| fiber::recurse(|| descend(child, level + 1, (first, last), sink));
    match item {
        _ if last.is_some_and(|last| level >= last) => Ok(()),
        Json::Array(elements) => elements.iter().try_for_each(visit),
        Json::Object(members) => members.iter().try_for_each(|(_, value)| visit(value)),
        _ => Ok(()),
    }
}

fn apply(method: Method, item: &Json, objects: &Cell<i64>, sink: Sink<'_>) -> Result<()> {
    let not_numeric = || Error::new(SqlState::NON_NUMERIC_SQL_JSON_ITEM, "this jsonpath method needs a numeric value");
    let number = match (method, item) {
        (Method::KeyValue, Json::Object(members)) => {
            let id = objects.replace(objects.get() + 1);
            return members.iter().try_for_each(|(key, value)| {
                let fields = [
                    ("id", Json::Number(Numeric::from(id))),
                    ("key", Json::String(key.clone())),
                    ("value", value.clone()),
                ];
                sink(&Json::object(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()))
            });
        }
        (Method::KeyValue, _) => {
            return Err(Error::new(
                SqlState::SQL_JSON_OBJECT_NOT_FOUND,
                "the jsonpath method keyvalue() needs an object",
            ));
        }
        (Method::Abs, Json::Number(number)) => number.absolute(),
        (Method::Floor, Json::Number(number)) => number.floor()?,
        (Method::Ceiling, Json::Number(number)) => number.ceiling()?,
        (Method::Double, Json::Number(number)) => number.clone(),
        (Method::Double, Json::String(text)) => {
            numeric::parse(text).ok().filter(|number| number.to_f64().is_finite()).ok_or_else(not_numeric)?.trim_scale()
        }
        _ => return Err(not_numeric()),
    };
    sink(&Json::Number(number))
}
