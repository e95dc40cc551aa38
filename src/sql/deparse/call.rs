//! Calls, and the expressions that keywords enclose.

use super::{
    Printer,
    constant::is_untyped,
    expression::{Form, Piece},
};
use crate::{
    base::types::{DataType, TypeKind},
    catalog::Routine,
    sql::{
        bind::{citext, lookup::recorded},
        expr::{
            Expr,
            function::{self, Slot},
            operator, registry,
        },
        names::{fold, quote},
        parse::sql_json::{self, Item, Operand},
    },
};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments};

/// The functions that the grammar knows by a keyword.
const KEYWORDS: [&str; 18] = [
    "array",
    "coalesce",
    "current_catalog",
    "current_date",
    "current_role",
    "current_time",
    "current_timestamp",
    "current_user",
    "greatest",
    "grouping",
    "least",
    "localtime",
    "localtimestamp",
    "nullif",
    "row",
    "session_user",
    "user",
    "variadic",
];

impl Printer<'_> {
    /// The forms that are no operators.
    pub(super) fn call_like(&self, tree: &ast::Expr, bound: Option<&Expr>) -> Piece {
        use ast::Expr as E;
        let texts = |trees: &[&E]| self.arguments(trees, bound).into_iter().map(|piece| piece.text).collect::<Vec<_>>();
        Piece::atom(match tree {
            E::Function(call) => self.function(call, bound),
            E::Case { operand, conditions, else_result, .. } => {
                self.case(operand.as_deref(), conditions, else_result.as_deref(), bound)
            }
            E::Array(array) => format!("ARRAY[{}]", texts(&Vec::from_iter(&array.elem)).join(", ")),
            E::Tuple(fields) => {
                format!("({})", Vec::from_iter(fields.iter().map(|it| self.expression(it, None).text)).join(", "))
            }
            E::Extract { field, expr, .. } => {
                format!("EXTRACT({} FROM {})", field.to_string().to_lowercase(), self.expression(expr, None).text)
            }
            E::AtTimeZone { timestamp, time_zone } => {
                let mut both: Vec<String> = self
                    .arguments(&[time_zone, timestamp], bound)
                    .into_iter()
                    .map(|it| self.enclosed(it, &[]))
                    .collect();
                both.reverse();
                format!("({})", both.join(" AT TIME ZONE "))
            }
            E::Trim { expr, trim_where, trim_what, trim_characters: None } => {
                let mut both = texts(&Vec::from_iter([&**expr].into_iter().chain(trim_what.as_deref())));
                let characters = if both.len() > 1 { both.pop().unwrap_or_default() + " " } else { String::new() };
                format!("TRIM({} {characters}FROM {})", trim_where.unwrap_or(ast::TrimWhereField::Both), both.concat())
            }
            E::CompoundFieldAccess { root, access_chain } => self.access(root, access_chain, bound),
            E::QualifiedWildcard(table, _) => {
                format!("{}.*", self.whole_row(table.0.last().and_then(|it| it.as_ident())))
            }
            E::Substring { .. } | E::Position { .. } | E::Overlay { .. } | E::Trim { .. } | E::Wildcard(_) => {
                self.generic(tree, 1)
            }
            E::GroupingSets(_) | E::Cube(_) | E::Rollup(_) | E::Ceil { .. } | E::Floor { .. } => self.generic(tree, 1),
            _ => return self.formed(self.generic(tree, 1), Form::Quantified),
        })
    }

    /// The operands of a call, operator or constructor with their implied casts, if `bound` has them in the same order.
    pub(super) fn arguments(&self, trees: &[&ast::Expr], bound: Option<&Expr>) -> Vec<Piece> {
        let (used, slots): (&[Expr], _) = match bound {
            Some(Expr::Call { function, arguments, .. }) => (arguments, slots_of(*function, arguments)),
            Some(Expr::Coalesce { operands, .. } | Expr::Array { elements: operands, .. }) => (operands, Some(&[][..])),
            _ => (&[], None),
        };
        let Some(slots) = slots.filter(|_| used.len() == trees.len()) else {
            return trees.iter().map(|tree| self.expression(tree, None)).collect();
        };
        let used = used.iter().map(|used| match used {
            // It only passes the rules of a locale to the function.
            Expr::Cast { operand, to, .. } if to.rules().is_some() => &**operand,
            other => other,
        });
        let piece = |(position, (tree, used)): (usize, (&&ast::Expr, &Expr))| match (
            slots.get(position).or(slots.last()),
            used.data_type(),
        ) {
            (Some(Slot::Exact(to)), DataType { kind: TypeKind::Varchar, array: false, .. }) => {
                self.argument_as(tree, Some(used), Some(*to))
            }
            // It takes any type, and converts it itself.
            (Some(slot), _)
                if !matches!(slot, Slot::Exact(_)) && !is_untyped(tree) && self.trace.bound(tree).is_some() =>
            {
                self.expression(tree, None)
            }
            (None, DataType { kind: TypeKind::Varchar, array: false, .. })
                if matches!(bound, Some(Expr::Coalesce { .. })) =>
            {
                self.argument_as(tree, Some(used), bound.map(Expr::data_type))
            }
            _ => self.argument(tree, Some(used)),
        };
        trees.iter().zip(used).enumerate().map(piece).collect()
    }

    /// An SQL/JSON function with its clauses.
    fn sql_json(&self, name: &str, items: &[Item<'_>]) -> String {
        let mut text = String::new();
        for Item { words, operand } in items {
            let operand = match *operand {
                Operand::None => String::new(),
                Operand::Value(tree) => format!(" {}", self.expression(tree, None).text),
                Operand::Type(tree) => format!(
                    " {}",
                    self.written_type(tree).map_or_else(|| tree.to_string(), |it| self.names.declared_type(it))
                ),
                Operand::Name(name) => format!(" {}", quote(name)),
            };
            text += &format!("{}{words}{operand}", if *words == "," { "" } else { " " });
        }
        format!("{}({})", name.to_ascii_uppercase(), text.trim_start())
    }

    fn function(&self, call: &ast::Function, bound: Option<&Expr>) -> String {
        if let Some((name, items)) = sql_json::items(call) {
            return self.sql_json(name, &items);
        }
        let (name, routine) = self.function_name(&call.name);
        let name = self.citext_function(&call.name, bound).filter(|_| routine.is_none()).unwrap_or(name);
        let list = match &call.args {
            FunctionArguments::None => return name.to_ascii_uppercase(),
            FunctionArguments::Subquery(query) => return format!("{name}{}", self.subquery(query)),
            FunctionArguments::List(list) => list,
        };
        let arguments = match list.args.split_at_checked(1).filter(|_| name == "json_objectagg") {
            Some((key, value)) => [key, value].map(|it| self.argument_list(it, None, None)).join(" : "),
            None => self.argument_list(&list.args, routine, bound),
        };
        if name == "VARIADIC" {
            return format!("VARIADIC {arguments}");
        }
        let distinct =
            if list.duplicate_treatment == Some(ast::DuplicateTreatment::Distinct) { "DISTINCT " } else { "" };
        // The name of a strict aggregate already says ABSENT ON NULL.
        let written = list.clauses.iter().filter(|it| !matches!(it, ast::FunctionArgumentClause::JsonNullClause(_)));
        let clauses: String = written.map(|clause| format!(" {}", self.generic(clause, 0))).collect();
        let mut text = format!("{name}({distinct}{arguments}{clauses})");
        if !call.within_group.is_empty() {
            let keys: Vec<String> = call.within_group.iter().map(|key| self.generic(key, 0)).collect();
            text += &format!(" WITHIN GROUP (ORDER BY {})", keys.join(", "));
        }
        text.extend(call.filter.iter().map(|filter| format!(" FILTER (WHERE {})", self.expression(filter, None).text)));
        text.extend(call.over.iter().map(|window| format!(" OVER {}", self.generic(window, 0))));
        text
    }

    /// The name of a function of the extension `citext`. Outside the search path it would mean the one for `text`.
    fn citext_function(&self, written: &ast::ObjectName, bound: Option<&Expr>) -> Option<String> {
        let Some(Expr::Call { arguments, .. }) = bound.filter(|_| self.meanings.has_citext_calls) else { return None };
        let name = fold(written.0.last()?.as_ident()?);
        let is_listed = citext::FUNCTIONS.iter().any(|(known, ..)| *known == name);
        (is_listed && arguments.first()?.data_type().kind.is_citext()).then_some(())?;
        let schema = self.names.catalog.extension_named(self.names.database, TypeKind::Citext.name())?.schema;
        Some(self.names.qualified(schema, &name, self.names.is_searched(schema)))
    }

    /// The present name of a function, and the routine if the name meant exactly one.
    pub(super) fn function_name(&self, written: &ast::ObjectName) -> (String, Option<&Routine>) {
        let mut parts: Vec<String> = written.0.iter().filter_map(|part| part.as_ident()).map(fold).collect();
        let (name, schema) = (parts.pop().unwrap_or_default(), parts.pop());
        let routines = recorded(&self.meanings.routines, schema.as_deref(), &name);
        if let Some(present) = routines.first().and_then(|oid| self.names.routine(*oid)) {
            let only =
                routines.first().filter(|_| routines.len() == 1).and_then(|oid| self.names.catalog.routine(*oid));
            return (present, only.map(|routine| &**routine));
        }
        let extension = function::candidates(&name).find_map(|it| it.function.entry()?.extension);
        let extension = extension.and_then(|it| self.names.catalog.extension_named(self.names.database, it));
        let text = match extension {
            Some(extension) => self.names.qualified(extension.schema, &name, self.names.is_searched(extension.schema)),
            None if KEYWORDS.contains(&name.as_str()) => name.to_ascii_uppercase(),
            None if name == "normalize" || name == "current_schema" => name,
            None => quote(&name),
        };
        (text, None)
    }

    pub(super) fn argument_list(
        &self,
        arguments: &[FunctionArg],
        routine: Option<&Routine>,
        bound: Option<&Expr>,
    ) -> String {
        let plain = arguments.iter().map(|argument| match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(tree)) => Some(tree),
            _ => None,
        });
        let texts: Vec<String> = match (plain.collect::<Option<Vec<&ast::Expr>>>(), routine) {
            (Some(trees), Some(routine)) => {
                let types = routine
                    .inputs()
                    .map(|it| Some(it.declared.data_type).filter(|to| !to.array))
                    .chain(std::iter::repeat(None));
                trees.into_iter().zip(types).map(|(tree, to)| self.argument_as(tree, None, to).text).collect()
            }
            (Some(trees), None) => self.arguments(&trees, bound).into_iter().map(|piece| piece.text).collect(),
            (None, _) => arguments.iter().map(|argument| self.named_argument(argument)).collect(),
        };
        texts.join(", ")
    }

    fn named_argument(&self, argument: &FunctionArg) -> String {
        match argument {
            FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(table)) => {
                format!("{}.*", self.whole_row(table.0.last().and_then(|it| it.as_ident())))
            }
            other => self.generic(other, 0),
        }
    }

    fn case(
        &self,
        operand: Option<&ast::Expr>,
        branches: &[ast::CaseWhen],
        otherwise: Option<&ast::Expr>,
        bound: Option<&Expr>,
    ) -> String {
        let body = bound.map(|bound| if let Expr::Let { body, .. } = bound { &**body } else { bound });
        let (used, used_otherwise): (&[(Expr, Expr)], _) = match body {
            Some(Expr::Case { branches, otherwise, .. }) => (branches, otherwise.as_deref()),
            _ => (&[], None),
        };
        let mut text = self.line(0) + "CASE";
        self.indented(4, || {
            text.extend(operand.map(|operand| format!(" {}", self.expression(operand, None).text)));
            for (position, ast::CaseWhen { condition, result }) in branches.iter().enumerate() {
                let value = match used.get(position) {
                    Some((Expr::Compare { right, .. }, _)) if operand.is_some() && is_untyped(condition) => {
                        Some(&**right)
                    }
                    _ => None,
                };
                let result = self.argument(result, used.get(position).map(|(_, result)| result)).text;
                text += &format!("{}WHEN {} THEN {result}", self.line(0), self.argument(condition, value).text);
            }
            let null = ast::Expr::Value(ast::Value::Null.with_empty_span());
            let otherwise = self.argument_as(otherwise.unwrap_or(&null), used_otherwise, body.map(Expr::data_type));
            text += &format!("{}ELSE {}", self.line(0), otherwise.text);
        });
        text + &self.line(0) + "END"
    }

    /// Subscripts and fields.
    fn access(&self, root: &ast::Expr, mut chain: &[ast::AccessExpr], bound: Option<&Expr>) -> String {
        let mut text = match root {
            // `t.a[1]` comes as a field of `t`.
            ast::Expr::Identifier(first) => {
                let mut parts = vec![first.clone()];
                while let [ast::AccessExpr::Dot(ast::Expr::Identifier(part)), rest @ ..] = chain {
                    parts.push(part.clone());
                    chain = rest;
                }
                self.column(&parts, bound).text
            }
            other => format!("({})", self.expression(other, None).text),
        };
        for access in chain {
            text += &match access {
                ast::AccessExpr::Dot(ast::Expr::Identifier(field)) => format!(".{}", self.name_part(field)),
                ast::AccessExpr::Dot(field) => format!(".{field}"),
                ast::AccessExpr::Subscript(subscript) => format!("[{}]", self.generic(subscript, 0)),
            };
        }
        text
    }
}

/// The parameters of the overload of a built-in function that takes these arguments; `None` for a call that the binder made up.
fn slots_of(function: function::Function, arguments: &[Expr]) -> Option<&'static [Slot]> {
    if let Some(entry) = function.entry().filter(|entry| entry.kind != registry::Kind::Overloaded) {
        let name = entry.signature.name;
        return (function::exists(name) || operator::candidates(name).next().is_some())
            .then_some(entry.signature.arguments);
    }
    let fits = |slots: &&'static [Slot]| {
        slots.iter().zip(arguments).all(|(slot, argument)| match (slot, argument.data_type()) {
            (Slot::Exact(to), from) => {
                to.kind == from.kind || (from.kind, to.kind) == (TypeKind::Varchar, TypeKind::Text)
            }
            _ => true,
        })
    };
    function.overloads().map(|it| it.arguments).find(fits).or(Some(&[]))
}
