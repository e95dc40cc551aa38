//! CREATE and ALTER of functions and procedures, CALL and DO.

use super::{Tree, sequence::once, utility::Reader};
use crate::{
    base::sqlstate::SqlState,
    catalog::routine::{BodyForm, ParameterMode, RoutineLanguage, RoutineVolatility},
    error::{Error, Result},
    sql::syntax::{
        name::QualifiedName,
        routine::{
            AlterRoutine, CreateRoutine, RoutineOptions, RoutineTree, SettingClause, WrittenParameter, WrittenType,
        },
    },
};
use sqlparser::{ast, parser::Parser, tokenizer::Token};

pub(super) fn statement(reader: &mut Reader<'_, '_>) -> Result<Option<Tree>> {
    let tree = if reader.accept("do") {
        Tree::Routine(Box::new(RoutineTree::Do(anonymous_block(reader)?)))
    } else if reader.accept("call") {
        let start = reader.mark();
        let ast::Expr::Function(call) = reader.checked(Parser::parse_expr)? else { return Err(reader.error_at(start)) };
        Tree::Routine(Box::new(RoutineTree::Call(Box::new(call))))
    } else if reader.accept("alter") {
        return alter(reader);
    } else if reader.accept("create") {
        let (replaces, is_procedure) = (reader.accept_all(&["or", "replace"]), reader.accept("procedure"));
        if !is_procedure && !reader.accept("function") {
            return Ok(None);
        }
        Tree::edit(create(reader, replaces, is_procedure)?)
    } else {
        return Ok(None);
    };
    Ok(Some(tree))
}

fn anonymous_block(reader: &mut Reader<'_, '_>) -> Result<String> {
    let (mut body, mut named) = (None, None);
    while body.is_none() || !reader.is_at_end() {
        if reader.accept("language") {
            once(&mut named, language(reader)?)?
        } else {
            once(&mut body, reader.string()?)?
        };
    }
    if named == Some(RoutineLanguage::Sql) {
        let message = "language \"sql\" does not support inline code execution";
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    Ok(body.unwrap_or_default())
}

fn language(reader: &mut Reader<'_, '_>) -> Result<RoutineLanguage> {
    let name = reader.string().or_else(|_| reader.word())?;
    let known =
        [RoutineLanguage::Sql, RoutineLanguage::PlPgSql].into_iter().find(|it| it.name().eq_ignore_ascii_case(&name));
    known.ok_or_else(|| Error::unsupported(format_args!("language \"{name}\"")).with_hint("Use sql or plpgsql."))
}

fn create(reader: &mut Reader<'_, '_>, replaces: bool, is_procedure: bool) -> Result<CreateRoutine> {
    let invalid = |message: &str| Error::new(SqlState::INVALID_FUNCTION_DEFINITION, message);
    let (name, mut parameters) = (reader.routine_name()?, parameters(reader)?);
    let (mut result, mut returns_set) = (None, false);
    if !is_procedure && reader.accept_all(&["returns", "table"]) {
        if parameters.iter().any(|parameter| parameter.mode.is_output()) {
            let message = "OUT and INOUT arguments aren't allowed in TABLE functions";
            return Err(Error::new(SqlState::SYNTAX_ERROR, message));
        }
        parameters.extend(reader.parenthesized(|reader| reader.list(table_column))?);
        returns_set = true;
    } else if !is_procedure && reader.peek(1) != "null" && reader.accept("returns") {
        (returns_set, result) = (reader.accept("setof"), Some(written_type(reader)?));
    }
    let (mut options, mut named, mut body) = (RoutineOptions::default(), None, None);
    while !reader.is_at_end() {
        if reader.accept("language") {
            once(&mut named, language(reader)?)?;
        } else if reader.accept("as") {
            once(&mut body, (BodyForm::Quoted, reader.string()?))?;
            if reader.peek(0) == "," {
                return Err(Error::unsupported("a function in a shared library"));
            }
        } else if reader.accept("return") {
            once(&mut body, (BodyForm::Return, reader.expression_text()?))?;
        } else if reader.accept_all(&["begin", "atomic"]) {
            once(&mut body, (BodyForm::Atomic, reader.string()?))?;
        } else {
            option(reader, &mut options)?;
        }
    }
    let body = body.ok_or_else(|| invalid("no function body specified"))?;
    let language = match (named, body.0) {
        (None, BodyForm::Quoted) => return Err(invalid("no language specified")),
        (Some(language), BodyForm::Quoted) => language,
        (Some(RoutineLanguage::PlPgSql), _) => {
            return Err(invalid("inline SQL function body only valid for language SQL"));
        }
        _ => RoutineLanguage::Sql,
    };
    Ok(CreateRoutine { name, replaces, is_procedure, parameters, result, returns_set, language, body, options })
}

fn alter(reader: &mut Reader<'_, '_>) -> Result<Option<Tree>> {
    let is_procedure = match reader.peek(0) {
        "function" => Some(false),
        "procedure" => Some(true),
        "routine" => None,
        _ => return Ok(None),
    };
    reader.parser.advance_token();
    let name = reader.routine_name()?;
    let parameters = (reader.peek(0) == "(").then(|| parameters(reader)).transpose()?;
    if matches!(reader.peek(0), "rename" | "owner") || reader.next_are(&["set", "schema"]) {
        return Ok(None);
    }
    let mut options = RoutineOptions::default();
    option(reader, &mut options)?;
    while !reader.accept("restrict") && !reader.is_at_end() {
        option(reader, &mut options)?;
    }
    Ok(Some(Tree::edit(AlterRoutine { name, is_procedure, parameters, options })))
}

fn option(reader: &mut Reader<'_, '_>, options: &mut RoutineOptions) -> Result<bool> {
    if reader.next_is("set") || reader.next_is("reset") {
        options.settings.push(setting(reader)?);
        return Ok(true);
    }
    if reader.accept("external") && !reader.next_is("security") {
        return reader.here();
    }
    let start = reader.mark();
    match reader.word()?.as_str() {
        "immutable" => once(&mut options.volatility, RoutineVolatility::Immutable),
        "stable" => once(&mut options.volatility, RoutineVolatility::Stable),
        "volatile" => once(&mut options.volatility, RoutineVolatility::Volatile),
        "strict" => once(&mut options.is_strict, true),
        "returns" if reader.accept_all(&["null", "on", "null", "input"]) => once(&mut options.is_strict, true),
        "called" if reader.accept_all(&["on", "null", "input"]) => once(&mut options.is_strict, false),
        "security" if reader.accept("definer") => once(&mut options.is_security_definer, true),
        "security" if reader.accept("invoker") => once(&mut options.is_security_definer, false),
        "leakproof" => once(&mut options.is_leakproof, true),
        "not" if reader.accept("leakproof") => once(&mut options.is_leakproof, false),
        "parallel" if reader.accept("safe") => once(&mut options.parallel, 's'),
        "parallel" if reader.accept("restricted") => once(&mut options.parallel, 'r'),
        "parallel" if reader.accept("unsafe") => once(&mut options.parallel, 'u'),
        "cost" => once(&mut options.cost, estimate(reader, "COST")?),
        "rows" => once(&mut options.rows, estimate(reader, "ROWS")?),
        word @ ("window" | "support" | "transform") => {
            Err(Error::unsupported(format_args!("{} in a function's definition", word.to_uppercase())))
        }
        _ => Err(reader.error_at(start)),
    }
}

fn estimate(reader: &mut Reader<'_, '_>, clause: &str) -> Result<f32> {
    let is_negative = reader.accept_token(&Token::Minus);
    let Token::Number(digits, _) = &reader.parser.peek_token_ref().token else { return reader.here() };
    let number = digits.parse().ok().filter(|number: &f32| *number > 0.0 && !is_negative);
    reader.parser.advance_token();
    number.ok_or_else(|| Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("{clause} must be positive")))
}

fn setting(reader: &mut Reader<'_, '_>) -> Result<SettingClause> {
    let start = reader.mark();
    if reader.accept("set")
        && let Ok(name) = reader.dotted_name()
        && reader.accept_all(&["from", "current"])
    {
        return Ok(SettingClause::FromCurrent(name.join(".")));
    }
    reader.rewind(start);
    let (_, text) = reader.text_of(|reader| if reader.next_is("set") { reader.set() } else { reader.reset() })?;
    Ok(SettingClause::Statement(text))
}

fn parameters(reader: &mut Reader<'_, '_>) -> Result<Vec<WrittenParameter>> {
    reader.parenthesized(|reader| if reader.peek(0) == ")" { Ok(Vec::new()) } else { reader.list(parameter) })
}

fn parameter(reader: &mut Reader<'_, '_>) -> Result<WrittenParameter> {
    let (mut given, start, mut name) = (mode(reader), reader.mark(), None);
    let ends = |reader: &Reader<'_, '_>| {
        matches!(reader.peek(0), "," | ")" | "default") || reader.parser.peek_token_ref().token == Token::Eq
    };
    // A type alone, or else a name comes first.
    let written = match written_type(reader) {
        Ok(written) if ends(reader) => written,
        _ => {
            reader.rewind(start);
            name = Some(crate::sql::names::cut(reader.word()?));
            given = given.or_else(|| mode(reader));
            written_type(reader)?
        }
    };
    let has_default = reader.accept("default") || reader.accept_token(&Token::Eq);
    let default = has_default.then(|| reader.expression_text()).transpose()?;
    Ok(WrittenParameter { name, mode: given.unwrap_or(ParameterMode::In), written, default })
}

fn mode(reader: &mut Reader<'_, '_>) -> Option<ParameterMode> {
    if reader.accept("inout") || reader.accept_all(&["in", "out"]) {
        return Some(ParameterMode::InOut);
    }
    let modes = [("in", ParameterMode::In), ("out", ParameterMode::Out), ("variadic", ParameterMode::Variadic)];
    modes.into_iter().find(|(word, _)| reader.accept(word)).map(|(_, mode)| mode)
}

fn table_column(reader: &mut Reader<'_, '_>) -> Result<WrittenParameter> {
    let name = Some(crate::sql::names::cut(reader.word()?));
    Ok(WrittenParameter { name, mode: ParameterMode::Table, written: written_type(reader)?, default: None })
}

fn written_type(reader: &mut Reader<'_, '_>) -> Result<WrittenType> {
    let start = reader.mark();
    let mut parts = Vec::new();
    while parts.is_empty() || reader.accept_token(&Token::Period) {
        parts.push(reader.word()?);
    }
    if let Some(column) = parts.pop().filter(|_| !parts.is_empty() && reader.accept_token(&Token::Mod)) {
        reader.expect_word("type")?;
        return Ok(WrittenType::Column(QualifiedName::from_parts(parts)?, column));
    }
    reader.rewind(start);
    reader.text_of(Reader::data_type).map(|(_, text)| WrittenType::Named(text))
}
