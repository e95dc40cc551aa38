//! The conditions that a GIN index serves, and what they search for.
//!
//! The planner recognises them with [`Condition::of`]. The scan evaluates their arguments when it starts, with [`search`], so a plan
//! serves any parameters.

use super::expressions::{columns_of, is_free_of_columns};
use crate::{
    base::{
        fiber, json,
        search::Query,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{Index, Table},
    sql::{
        expr::{
            self, Comparison, Context, Expr,
            function::{Function, Volatility},
            functions::{json::path, regexp, text_search},
            volatility,
        },
        inverted::{self, Class, Key, NO_ELEMENTS, Search, json::Path, trigram},
    },
};

/// What is asked of a key, given an argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Test {
    Equal,
    /// It equals an element of the argument.
    Among,
    Contains,
    ContainedBy,
    Overlaps,
    HasElement,
    HasAllKeys,
    HasAnyKey,
    PathExists,
    PathMatches,
    Like,
    Regex,
    TextSearch,
    /// By this operator of `pg_trgm`.
    Similar(&'static str),
}

/// A test of one key column, which must hold for any of some arguments.
pub struct Condition<'e> {
    key: Key,
    test: Test,
    arguments: &'e [Expr],
}

impl<'e> Condition<'e> {
    /// What `expr` asks of a key, which is its column at `position`; `None` unless the key's class serves that.
    pub fn of(expr: &'e Expr, key: Key, position: usize) -> Option<Condition<'e>> {
        let (left, right, operator) = match expr {
            Expr::Compare { operator: Comparison::Equal, left, right } => {
                (&**left, std::slice::from_ref(&**right), "=")
            }
            Expr::InList { operand, list, negated: false } => (&**operand, list.as_slice(), "IN"),
            Expr::Call { function, arguments, .. } if let Some(operator) = any_pattern(*function, arguments) => {
                (&arguments[2], &arguments[3..], operator)
            }
            Expr::Call { function, arguments, .. } if arguments.len() == 2 => {
                (&arguments[0], &arguments[1..], name_of(*function))
            }
            _ => return None,
        };
        let is_left = is_column(left, position);
        let arguments = match right {
            _ if is_left => right,
            [only] if is_column(only, position) => std::slice::from_ref(left),
            _ => return None,
        };
        let test = test_of(key.class, operator, is_left)?;
        let compares_items = matches!(key.class, Class::Elements | Class::Whole);
        let fits = |argument: &Expr| {
            is_free_of_columns(argument)
                && volatility(argument) < Volatility::Volatile
                && (!compares_items || has_same_items(argument.data_type(), key.data_type))
        };
        arguments.iter().all(fits).then_some(Condition { key, test, arguments })
    }

    /// Whether its arguments are literals that exclude no row, such as the pattern `'%a%'`.
    pub fn is_useless(&self) -> bool {
        self.arguments.iter().all(|argument| matches!(argument, Expr::Literal { .. }))
            && self.search(&Context::default()) == Search::All
    }

    /// An argument that fails excludes no row. The check of the rows then reports the error, as it would without the index.
    fn search(&self, context: &Context) -> Search {
        let mut search =
            Search::any_of(self.arguments.iter().map(|argument| match expr::constant(argument, context) {
                Ok(Value::Null) => Search::NOTHING,
                Ok(value) => self.search_for(&value, context).unwrap_or(Search::All),
                Err(_) => Search::All,
            }));
        search.in_column(self.key.place);
        search
    }

    fn search_for(&self, argument: &Value, context: &Context) -> Option<Search> {
        let elements = match argument {
            Value::Array(array) => array.values.as_slice(),
            single => std::slice::from_ref(single),
        };
        fiber::charge(100 * elements.len());
        let present = || elements.iter().filter(|element| !element.is_null());
        let items = || present().map(|element| Search::Item(self.key.item(element)));
        let keys = || present().filter_map(Value::as_text).map(inverted::json::having_key);
        let patterns = || present().map(Value::as_text).collect::<Option<Vec<&str>>>();
        let no_elements = || Search::Item(NO_ELEMENTS.to_vec());
        Some(match (self.key.class, self.test) {
            (Class::Json { has_members }, Test::Contains) => {
                inverted::json::containing(&json::parse(argument.as_text()?).ok()?, Path::TOP, has_members)
            }
            (Class::Json { has_members }, Test::PathExists | Test::PathMatches) => {
                path::search::search(argument.as_text()?, self.test == Test::PathMatches, has_members)
            }
            (Class::Json { .. }, Test::HasAllKeys) => Search::all_of(keys()),
            (Class::Json { .. }, Test::HasAnyKey) => Search::any_of(keys()),
            (Class::Trigrams, Test::Equal | Test::Among) => {
                Search::any_of(present().filter_map(Value::as_text).map(trigram::equal_to))
            }
            (_, Test::TextSearch) => match argument {
                Value::Bytea(bytes) => inverted::lexemes::matching(&Query::decode(bytes).ok()?)?,
                _ => return None,
            },
            (_, Test::Like) => Search::any_of(patterns()?.into_iter().map(trigram::like)),
            (_, Test::Regex) => Search::any_of(patterns()?.into_iter().map(regexp::search::search)),
            (_, Test::Similar(operator)) => {
                let text = argument.as_text().filter(|text| text.len() <= trigram::TEXT_BYTES_MAX)?;
                trigram::sharing(text, text_search::threshold_of(operator, context).ok()?)
            }
            (Class::Elements, Test::Equal) if present().next().is_none() => no_elements(),
            (Class::Elements, Test::Equal | Test::Contains) => Search::all_of(items()),
            (Class::Elements, Test::ContainedBy) => Search::any_of(items().chain([no_elements()])),
            (Class::Elements | Class::Whole, _) => Search::any_of(items()),
            _ => return None,
        })
    }
}

/// The match that `text LIKE ANY (patterns)` or a relative makes with each pattern. The operands are the last two arguments.
fn any_pattern(function: Function, arguments: &[Expr]) -> Option<&'static str> {
    let [Expr::Literal { value: symbol, .. }, Expr::Literal { value: Value::Bool(false), .. }, _, _] = arguments else {
        return None;
    };
    match (name_of(function), symbol.as_text()?) {
        ("quantified_operator", "~~" | "~~*") => Some("Like"),
        ("quantified_operator", "~" | "~*") => Some("Matches"),
        _ => None,
    }
}

fn name_of(function: Function) -> &'static str {
    match function {
        Function::Quantified { comparison: Comparison::Equal, all: false } => "= ANY",
        function => function.implementation().signature.name,
    }
}

/// The test that an operator makes of its left or right operand. The built-in ones with several signatures have wire names.
fn test_of(class: Class, operator: &'static str, is_left: bool) -> Option<Test> {
    Some(match (class, operator, is_left) {
        (Class::Json { .. }, "@>" | "jsonb_contains", true) | (Class::Json { .. }, "<@", false) => Test::Contains,
        (Class::Json { .. }, "@?" | "jsonb_path_exists", true) => Test::PathExists,
        (Class::Json { .. }, "@@", true) => Test::PathMatches,
        (Class::Json { has_members: true }, "?" | "?&" | "jsonb_exists" | "jsonb_exists_all", true) => Test::HasAllKeys,
        (Class::Json { has_members: true }, "?|" | "jsonb_exists_any", true) => Test::HasAnyKey,
        (Class::Elements, "ArrayContains", true) | (Class::Elements, "ArrayContainedBy", false) => Test::Contains,
        (Class::Elements, "ArrayContains", false) | (Class::Elements, "ArrayContainedBy", true) => Test::ContainedBy,
        (Class::Lexemes, "@@" | "@@@", _) => Test::TextSearch,
        (Class::Elements, "ArrayOverlaps", _) => Test::Overlaps,
        (Class::Elements, "= ANY", false) => Test::HasElement,
        (Class::Elements | Class::Trigrams | Class::Whole, "=" | "IN", _) => Test::Equal,
        (Class::Trigrams | Class::Whole, "= ANY", true) => Test::Among,
        (Class::Trigrams, "Like" | "InsensitiveLike", true) => Test::Like,
        (Class::Trigrams, "Matches" | "InsensitiveMatches", true) => Test::Regex,
        (Class::Trigrams, "%", _) | (Class::Trigrams, "%>" | "%>>", true) | (Class::Trigrams, "<%" | "<<%", false) => {
            Test::Similar(operator)
        }
        _ => return None,
    })
}

/// Whether a function looks for parts of a value, which few rows are expected to have.
pub fn is_search(function: Function) -> bool {
    let operator = name_of(function);
    matches!(operator, "@>" | "<@" | "?" | "?|" | "?&" | "@?" | "@@" | "%" | "%>" | "<%" | "%>>" | "<<%")
        || matches!(operator, "ArrayContains" | "ArrayContainedBy" | "ArrayOverlaps")
}

/// Whether an expression is the column at a position, but for casts that change no item.
fn is_column(mut expr: &Expr, wanted: usize) -> bool {
    while let Expr::Cast { operand, to, .. } = expr {
        let from = operand.data_type();
        let keeps_values = is_integer(to.kind) || is_text(to.kind) && to.length().is_none();
        if !keeps_values || from.array != to.array || !has_same_items(from, *to) {
            return false;
        }
        expr = operand;
    }
    matches!(expr, Expr::Column { position, .. } if *position == wanted)
}

fn is_integer(kind: TypeKind) -> bool {
    matches!(kind, TypeKind::Int2 | TypeKind::Int4 | TypeKind::Int8)
}

fn is_text(kind: TypeKind) -> bool {
    matches!(kind, TypeKind::Text | TypeKind::Varchar)
}

/// Whether equal values or elements of two types have the same item.
fn has_same_items(one: DataType, other: DataType) -> bool {
    let both = |test: fn(TypeKind) -> bool| test(one.kind) && test(other.kind);
    one.kind == other.kind || both(is_integer) || both(is_text)
}

/// The tokens that the condition of a [`Bound::Search`](super::Bound::Search) needs.
pub fn search(condition: &Expr, table: &Table, index: &Index, context: &Context) -> Search {
    let inner = |part: &Expr| fiber::recurse(|| search(part, table, index, context));
    match condition {
        Expr::And(parts) => Search::all_of(parts.iter().map(inner)),
        Expr::Or(parts) => Search::any_of(parts.iter().map(inner)),
        _ => {
            let key = columns_of(condition).first().and_then(|place| Key::at(table, index, *place));
            let found = key.and_then(|key| Condition::of(condition, key, key.place));
            found.map_or(Search::All, |found| found.search(context))
        }
    }
}
