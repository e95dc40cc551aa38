//! The body of a routine in the form of the SQL standard.

use super::{Names, Printer, modify, with_context};
use crate::{
    catalog::{BodyForm, Routine, StoredSql},
    sql::{
        bind::routine_sql::{record_body, trace_statement},
        parse::{
            Parsed, Tree,
            body::{input_types, statements},
            names_in,
        },
    },
};
use sqlparser::ast;

/// The body with the present names of its objects; `None` if it means the same as it was written.
pub fn body(routine: &Routine, names: Names<'_>) -> Option<String> {
    let stored = StoredSql::new(&routine.body, routine.meanings.clone()?);
    let (statements, types) = (statements(routine).ok()?, input_types(routine)?);
    with_context(names, |context| {
        if record_body(&statements, &types, context).is_ok_and(|now| now == routine.meanings) {
            return None;
        }
        let printed = |parsed: &Parsed| {
            let Tree::Sql(statement) = parsed.tree() else { return None };
            let trace = trace_statement(&stored, parsed, &types, context).ok()?;
            let printer = Printer::new(&stored, (&trace, &parsed.source), None, names, false);
            let printer = Printer { routine: Some(routine), words: names_in(&parsed.text), ..printer };
            printer.indent.set(usize::from(routine.body_form == BodyForm::Atomic));
            let ast::Statement::Query(query) = &**statement else {
                return Some(modify::statement(&printer, statement)?.trim_start().to_owned());
            };
            match (routine.body_form, query.body.as_select().map(|select| select.projection.as_slice())) {
                (BodyForm::Return, Some([ast::SelectItem::UnnamedExpr(tree)])) => {
                    Some(printer.expression(tree, None).text)
                }
                (BodyForm::Return, _) => None,
                _ => Some(printer.query(query, &[]).trim_start().to_owned()),
            }
        };
        let all: Option<Vec<String>> = statements.iter().map(|parsed| parsed.with_stack(|| printed(parsed))).collect();
        Some(all?.join(";\n "))
    })
}
