//! The string functions of the extension `citext`. Like PostgreSQL's, they are calls of the functions for `text`.

use super::{Binder, arguments::literal, collation::with_derived_collation, position::Start, share::Shared};
use crate::{
    base::{
        features::Feature,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::Result,
    sql::expr::{
        Expr,
        function::{self, Function},
        functions::arrays,
        resolve::is_unknown,
    },
};
use sqlparser::ast;

const TEXT: DataType = DataType::of(TypeKind::Text);

/// Each function with how many of its first arguments are `citext`, and how many it takes at most.
pub(in crate::sql) const FUNCTIONS: [(&str, usize, usize); 9] = [
    ("regexp_match", 2, 3),
    ("regexp_matches", 2, 3),
    ("regexp_replace", 2, 4),
    ("regexp_split_to_array", 2, 3),
    ("regexp_split_to_table", 2, 3),
    ("replace", 3, 3),
    ("split_part", 2, 3),
    ("strpos", 2, 2),
    ("translate", 2, 3),
];

/// The call, if it means such a function. A definition that an earlier release has stored still means the one for `text`.
pub(super) fn call(binder: &mut Binder<'_>, name: &str, arguments: &[(Expr, &ast::Expr)]) -> Result<Option<Expr>> {
    let Some((function, types)) = overload(name, arguments) else { return Ok(None) };
    if binder.lookup.replayed().is_some_and(|meanings| !meanings.has_citext_calls) {
        return Ok(None);
    }
    if binder.lookup.is_recording() {
        binder.context.statistics.require_feature(Feature::CorrectedResults)?;
        binder.lookup.record(|meanings| meanings.has_citext_calls = true);
    }
    let mut values = Vec::with_capacity(arguments.len());
    for ((argument, tree), to) in arguments.iter().zip(&types.arguments) {
        values.push(binder.argument(argument.clone(), *to, tree)?);
    }
    // The deparser needs the arguments as they were written, and runs nothing.
    if binder.lookup.trace.is_some() {
        return Ok(Some(Expr::Call { function, arguments: values, data_type: types.result }));
    }
    Body { binder, tree: arguments[0].1 }.of(name, values).map(Some)
}

struct Types {
    arguments: Vec<DataType>,
    result: DataType,
}

/// The function for `text`, and the types that the one for `citext` has. An argument of another string type chooses the former.
fn overload(name: &str, arguments: &[(Expr, &ast::Expr)]) -> Option<(Function, Types)> {
    let (_, count, _) = FUNCTIONS.into_iter().find(|(known, _, most)| *known == name && arguments.len() <= *most)?;
    let given = Vec::from_iter(arguments.iter().map(|(argument, _)| argument.data_type()));
    let is_citext = |data_type: &DataType| data_type.kind.is_citext() && !data_type.array;
    let first = given.get(..count).filter(|first| first.iter().all(|it| is_citext(it) || is_unknown(*it)))?;
    let citext = first.iter().copied().find(is_citext)?;
    let resolved = function::resolve(name, &given).ok()?;
    // A number in place of the flags is a position, which only the function for `text` takes.
    if name.starts_with("regexp") && resolved.arguments.iter().any(|it| it.kind != TypeKind::Text) {
        return None;
    }
    let mut types = Types { arguments: resolved.arguments, result: resolved.result };
    types.arguments[..count].fill(citext.bare());
    Some((resolved.function, types))
}

struct Body<'b, 'a> {
    binder: &'b mut Binder<'a>,
    /// The place of errors.
    tree: &'b ast::Expr,
}

impl Body<'_, '_> {
    fn of(&mut self, name: &str, mut values: Vec<Expr>) -> Result<Expr> {
        let text = |text: &str| literal(Value::text(text), TypeKind::Text);
        match name {
            "strpos" => {
                let lower = values.into_iter().map(|value| self.call("lower", vec![value])).collect::<Result<_>>()?;
                self.call(name, lower)
            }
            "replace" => {
                values.push(text("giq"));
                self.call("regexp_replace", values)
            }
            "split_part" => {
                let number = std::mem::replace(&mut values[2], text("iq"));
                let arguments = vec![self.call("regexp_split_to_array", values)?, number];
                let function = Function::of(&arrays::SUBSCRIPT);
                with_derived_collation(Expr::Call { function, arguments, data_type: TEXT })
            }
            "translate" => {
                let mut shared = Shared::default();
                let values = Vec::from_iter(values.into_iter().map(|value| shared.operand(value)));
                let mut translated = values[0].clone();
                for case in ["lower", "upper"] {
                    let from = self.call(case, vec![values[1].clone()])?;
                    translated = self.call(name, vec![translated, from, values[2].clone()])?;
                }
                Ok(shared.around(translated))
            }
            _ => {
                // The last flag wins, so a `c` among those of the call still makes it heed case.
                let required = if name == "regexp_replace" { 3 } else { 2 };
                let flags = match values.split_off(required).pop() {
                    Some(own) => {
                        self.binder.operator("||", vec![(text("i"), self.tree), (own, self.tree)], self.tree)?
                    }
                    None => text("i"),
                };
                values.push(flags);
                self.call(name, values)
            }
        }
    }

    fn call(&mut self, name: &str, values: Vec<Expr>) -> Result<Expr> {
        let tree = self.tree;
        self.binder.call_bound(name, values.into_iter().map(|value| (value, tree)).collect(), tree.start())
    }
}
