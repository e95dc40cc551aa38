//! Containment of `jsonb` values, decided on their normalised texts. Equal strings have equal texts there, and the members of all
//! objects have the same order.

use super::raw::{Raw, Shape};
use crate::{
    base::{batch::ColumnData, fiber, value::Value},
    sql::expr::evaluate::{Operand, kernel::Vectors},
};

/// `whole @> part`. Only at the top does an array contain a bare scalar.
pub(super) fn contains_at_top(whole: Raw<'_>, part: Raw<'_>) -> bool {
    match (whole.shape(), part.shape()) {
        (_, Shape::Array | Shape::Object) => contains(whole, part),
        (Shape::Array, _) => whole.elements().any(|element| contains(element, part)),
        _ => contains(whole, part),
    }
}

fn contains(whole: Raw<'_>, part: Raw<'_>) -> bool {
    fiber::charge(20);
    match (whole.shape(), part.shape()) {
        (Shape::Object, Shape::Object) => fiber::recurse(|| {
            let mut members = whole.members();
            part.members().all(|(name, wanted)| {
                members.find(|(other, _)| other.0 == name.0).is_some_and(|(_, value)| contains(value, wanted))
            })
        }),
        (Shape::Array, Shape::Array) => fiber::recurse(|| {
            // The text is split only once, however many elements are looked for.
            let (mut seen, mut rest) = (Vec::new(), whole.elements());
            part.elements().all(|wanted| {
                seen.iter().any(|element| contains(*element, wanted))
                    || rest.by_ref().inspect(|element| seen.push(*element)).any(|element| contains(element, wanted))
            })
        }),
        (Shape::Object | Shape::Array, _) | (_, Shape::Object | Shape::Array) => false,
        _ => significant(whole) == significant(part),
    }
}

/// The text of a scalar, without the zeros at the end of a number's fraction.
fn significant(scalar: Raw<'_>) -> &str {
    match scalar.shape() == Shape::Number && scalar.0.contains('.') {
        true => scalar.0.trim_end_matches('0').trim_end_matches('.'),
        false => scalar.0,
    }
}

/// The longest piece of a value's text that is known to occur in the text of each value that contains it.
fn required_text(part: Raw<'_>) -> &str {
    let of_member = |(name, value): (Raw<'_>, Raw<'_>)| {
        let end = match value.shape() {
            Shape::Object | Shape::Array => value.offset_in(part) + 1,
            _ => value.offset_in(part) + significant(value).len(),
        };
        &part.0[name.offset_in(part)..end]
    };
    let longest = match part.shape() {
        Shape::Object => fiber::recurse(|| {
            part.members().flat_map(|member| [of_member(member), required_text(member.1)]).max_by_key(|it| it.len())
        }),
        Shape::Array => fiber::recurse(|| part.elements().map(required_text).max_by_key(|it| it.len())),
        _ => Some(significant(part)),
    };
    longest.unwrap_or_default()
}

/// The kernel of `column @> constant`.
pub(super) fn left_column(call: &Vectors<'_>) -> Option<ColumnData> {
    of_column(call, call.operands.first()?, call.operands.get(1)?)
}

/// The kernel of `constant <@ column`.
pub(super) fn right_column(call: &Vectors<'_>) -> Option<ColumnData> {
    of_column(call, call.operands.get(1)?, call.operands.first()?)
}

/// A search for one substring rules out most documents before they are taken apart.
fn of_column(call: &Vectors<'_>, wholes: &Operand<'_>, part: &Operand<'_>) -> Option<ColumnData> {
    let (Operand::Column(wholes), Operand::Constant(Value::Text(part))) = (wholes, part) else { return None };
    let (ColumnData::Text(wholes), part) = (&wholes.data, Raw::new(part)) else { return None };
    let finder = memchr::memmem::Finder::new(required_text(part));
    let test = |row| finder.find(wholes.get_bytes(row)).is_some() && contains_at_top(Raw::new(wholes.get(row)), part);
    call.rows.each(|row| Some(test(row))).map(ColumnData::Bool)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{
        json::{self, Json},
        random::splitmix64,
    };

    /// The definition, on trees.
    fn tree_contains(whole: &Json, part: &Json) -> bool {
        match (whole, part) {
            (Json::Null, Json::Null) => true,
            (Json::Bool(left), Json::Bool(right)) => left == right,
            (Json::Number(left), Json::Number(right)) => left.compare(right).is_eq(),
            (Json::String(left), Json::String(right)) => left == right,
            (Json::Array(whole), Json::Array(part)) => {
                part.iter().all(|wanted| whole.iter().any(|element| tree_contains(element, wanted)))
            }
            (Json::Object(_), Json::Object(part)) => {
                part.iter().all(|(name, wanted)| whole.member(name).is_some_and(|value| tree_contains(value, wanted)))
            }
            _ => false,
        }
    }

    fn below(state: &mut u64, end: u64) -> u64 {
        splitmix64(state) % end
    }

    fn document(random: &mut u64, depth: u64) -> String {
        const SCALARS: [&str; 10] = ["1", "1.00", "10", "1e1", "0.0", "-0", "null", "true", "\"1\"", "\"\\u0031\""];
        const NAMES: [&str; 4] = ["\"a\"", "\"\\n\"", "\"b\\\"\"", "\"\""];
        let (shape, count) = (below(random, if depth == 0 { 1 } else { 3 }), below(random, 4));
        if shape == 0 {
            return SCALARS[below(random, 10) as usize].into();
        }
        let parts = Vec::from_iter((0..count).map(|_| match shape {
            1 => document(random, depth - 1),
            _ => format!("{}:{}", NAMES[below(random, 4) as usize], document(random, depth - 1)),
        }));
        if shape == 1 { format!("[{}]", parts.join(",")) } else { format!("{{{}}}", parts.join(",")) }
    }

    #[test]
    fn texts_contain_each_other_as_their_trees_do() {
        let mut random = 1;
        let texts = Vec::from_iter((0..300).map(|_| json::canonical(&document(&mut random, 2)).unwrap()));
        let documents = Vec::from_iter(texts.iter().map(|text| (Raw::new(text), json::parse(text).unwrap())));
        let mut found = 0;
        for (whole, whole_tree) in &documents {
            for (part, part_tree) in &documents {
                let expected = tree_contains(whole_tree, part_tree);
                assert_eq!(contains(*whole, *part), expected, "{whole:?} {part:?}");
                assert!(
                    !contains_at_top(*whole, *part) || whole.0.contains(required_text(*part)),
                    "{whole:?} {part:?}"
                );
                found += usize::from(expected && whole.0 != part.0 && part.0.len() > 4);
            }
        }
        assert!(found > 50, "only {found} pairs are of interest");
    }
}
