//! Views, materialized views, CREATE TABLE AS and SELECT INTO.

use super::{CreateFromQuery, Parsed, Script, Tree, table, tokens, utility::Reader};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    sql::{
        names::quote,
        syntax::{
            table::Persistence,
            target::Kind,
            utility::{Enclosing, SessionTree, UtilityTree},
            view::{AlterView, CreateView, Refresh, ViewAction, ViewOption},
        },
    },
};
use sqlparser::{ast, tokenizer::Token};
use std::sync::Arc;

/// `None` for any other statement.
pub(super) fn statement(reader: &mut Reader<'_, '_>) -> Result<Option<Tree>> {
    if reader.accept("create") {
        let (or_replace, persistence) = (reader.accept_all(&["or", "replace"]), table::persistence(reader));
        return if reader.next_is("view") || reader.next_are(&["recursive", "view"]) {
            create_view(reader, or_replace, persistence).map(Some)
        } else if or_replace {
            Ok(None)
        } else if persistence != Persistence::Temporary && reader.accept_all(&["materialized", "view"]) {
            if persistence == Persistence::Unlogged {
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "materialized views cannot be unlogged"));
            }
            from_query(reader, persistence, true).map(Some)
        } else if reader.accept("table") && has_query(reader) {
            from_query(reader, persistence, false).map(Some)
        } else {
            Ok(None)
        };
    }
    if reader.accept_all(&["refresh", "materialized", "view"]) {
        let (concurrently, name) = (reader.accept("concurrently"), reader.qualified_name()?);
        return Ok(Some(Tree::edit(Refresh { name, concurrently, with_data: with_data(reader)? })));
    }
    if reader.accept_all(&["alter", "view"]) {
        return alter_view(reader, Kind::View).map(Tree::edit).map(Some);
    }
    if reader.next_are(&["alter", "table"]) {
        return table_or_view(reader);
    }
    reader
        .accept_all(&["alter", "materialized", "view"])
        .then(|| alter_view(reader, Kind::MaterializedView).map(Tree::edit))
        .transpose()
}

/// Whether AS follows outside of parentheses.
fn has_query(reader: &Reader<'_, '_>) -> bool {
    let (mut depth, mut previous) = (0_usize, "");
    for token in (reader.mark()..).map(|at| reader.parser.token_at(at)).take_while(|it| it.token != Token::EOF) {
        match tokens::text(token) {
            "(" => depth += 1,
            ")" => depth = depth.saturating_sub(1),
            "as" if depth == 0 && previous != "." => return true,
            _ => {}
        }
        previous = tokens::text(token);
    }
    false
}

fn column_names(reader: &mut Reader<'_, '_>) -> Result<Vec<String>> {
    if reader.peek(0) == "(" { reader.parenthesized(|reader| reader.list(Reader::identifier)) } else { Ok(Vec::new()) }
}

fn create_view(reader: &mut Reader<'_, '_>, or_replace: bool, persistence: Persistence) -> Result<Tree> {
    if persistence == Persistence::Unlogged {
        return Err(Error::new(SqlState::SYNTAX_ERROR, "views cannot be unlogged because they do not have storage"));
    }
    let is_recursive = reader.accept("recursive");
    reader.expect_word("view")?;
    let (name, columns) = (reader.qualified_name()?, column_names(reader)?);
    if is_recursive && columns.is_empty() {
        return reader.here();
    }
    let mut options = if reader.accept("with") { options(reader)? } else { Vec::new() };
    reader.expect_word("as")?;
    let mut query = reader.query_text()?;
    if reader.accept("with") {
        let level = if reader.accept("local") { "local" } else { "cascaded" };
        let _ = level == "cascaded" && reader.accept(level);
        reader.expect_all(&["check", "option"])?;
        options.push(("check_option".into(), Some(level.into())));
    }
    if let Some((_, (name, _))) =
        options.iter().enumerate().find(|(at, it)| options[..*at].iter().any(|other| other.0 == it.0))
    {
        return Err(Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("parameter \"{name}\" specified more than once"),
        ));
    }
    if is_recursive {
        let (name, columns) = (quote(&name.name), columns.iter().map(|it| quote(it)).collect::<Vec<_>>().join(", "));
        query = format!("WITH RECURSIVE {name}({columns}) AS ({query}) SELECT {columns} FROM {name}");
    }
    Ok(Tree::edit(CreateView {
        name,
        or_replace,
        is_temporary: persistence == Persistence::Temporary,
        columns,
        options,
        query,
    }))
}

/// `(name [= value], …)`
fn options(reader: &mut Reader<'_, '_>) -> Result<Vec<ViewOption>> {
    let option = |reader: &mut Reader<'_, '_>| {
        let name = reader.word()?;
        let value = reader.accept_token(&Token::Eq).then(|| reader.option_word()).transpose()?;
        Ok((name, value.map(|value| value.to_ascii_lowercase())))
    };
    reader.parenthesized(|reader| reader.list(option))
}

fn from_query(reader: &mut Reader<'_, '_>, persistence: Persistence, is_materialized_view: bool) -> Result<Tree> {
    let if_not_exists = reader.accept_all(&["if", "not", "exists"]);
    let (name, columns) = (reader.qualified_name()?, column_names(reader)?);
    let (_, options) = reader.text_of(table::table_options)?;
    reader.expect_word("as")?;
    if reader.next_is("execute") && !is_materialized_view {
        return from_prepared(reader);
    }
    let (text, with_data) = (reader.query_text()?, with_data(reader)?);
    let query = part(reader, &text)?;
    let (is_temporary, is_unlogged) = (persistence == Persistence::Temporary, persistence == Persistence::Unlogged);
    #[rustfmt::skip]
    let create = CreateFromQuery {
        is_materialized_view, name, is_temporary, is_unlogged, if_not_exists, columns, options, query, with_data,
    };
    Ok(Tree::FromQuery(Arc::new(create)))
}

/// What follows CREATE TABLE … AS if that is EXECUTE. Only the session knows the query.
fn from_prepared(reader: &mut Reader<'_, '_>) -> Result<Tree> {
    let offset = |at: usize| reader.source.offset(reader.parser.token_at(at).span.start);
    let before = reader.source.text().get(offset(0)..offset(reader.mark())).unwrap_or_default().to_owned();
    let (name, arguments) = super::session_commands::execute(reader)?;
    let after = if with_data(reader)? { "" } else { "WITH NO DATA" };
    let within = Box::new(Enclosing { before, after, plan_type: None });
    let tree = SessionTree::EnclosedExecute { within, name, arguments };
    Ok(Tree::Utility(UtilityTree::Session(tree)))
}

/// A query as a statement of its own, which sees the variables of the function that it may be in.
fn part(reader: &Reader<'_, '_>, text: &str) -> Result<Parsed> {
    let parsed = Script::with_variables(text, reader.source.variables.clone()).and_then(|mut script| script.next());
    match parsed.map_err(Error::without_position)? {
        Some(parsed) if !matches!(parsed.tree(), Tree::Edit(_) | Tree::FromQuery(_)) => Ok(parsed),
        _ => Err(Error::new(SqlState::SYNTAX_ERROR, "SELECT ... INTO is not allowed here")),
    }
}

fn with_data(reader: &mut Reader<'_, '_>) -> Result<bool> {
    if !reader.accept("with") {
        return Ok(true);
    }
    let with_data = !reader.accept("no");
    reader.expect_word("data").map(|()| with_data)
}

/// The statement that a query which was just read stands for if it has INTO. It began at the token `start`.
pub(super) fn select_into(reader: &mut Reader<'_, '_>, start: usize, query: &ast::Query) -> Result<Option<Tree>> {
    let mut body = &*query.body;
    loop {
        body = match body {
            ast::SetExpr::Select(select) if select.into.is_some() => break,
            ast::SetExpr::SetOperation { left, .. } => &**left,
            ast::SetExpr::Query(inner) => &*inner.body,
            _ => return Ok(None),
        };
    }
    let (end, word) = (reader.mark(), |at: usize| tokens::text(reader.parser.token_at(at)));
    let into =
        (start + 1..end).find(|at| word(*at) == "into" && !matches!(word(at - 1), "insert" | "merge" | "as" | "."));
    let skip_to = |reader: &mut Reader<'_, '_>, mark: usize| {
        (reader.mark()..mark).for_each(|_| reader.parser.advance_token());
        Ok(())
    };
    reader.rewind(start);
    let ((), before) = reader.text_of(|reader| skip_to(reader, into.unwrap_or(end)))?;
    reader.expect_word("into")?;
    let persistence = table::persistence(reader);
    reader.accept("table");
    let name = reader.qualified_name()?;
    let ((), after) = reader.text_of(|reader| skip_to(reader, end))?;
    Ok(Some(Tree::FromQuery(Arc::new(CreateFromQuery {
        is_materialized_view: false,
        name,
        is_temporary: persistence == Persistence::Temporary,
        is_unlogged: persistence == Persistence::Unlogged,
        if_not_exists: false,
        columns: Vec::new(),
        options: String::new(),
        query: part(reader, &format!("{before} {after}"))?,
        with_data: true,
    }))))
}

/// `None` for an ALTER TABLE that no view takes.
fn table_or_view(reader: &mut Reader<'_, '_>) -> Result<Option<Tree>> {
    let start = reader.mark();
    reader.expect_all(&["alter", "table"])?;
    let Some(view) = alter_view(reader, Kind::View).ok().filter(|_| reader.is_at_end()) else { return Ok(None) };
    reader.rewind(start);
    Ok(table::statement(reader)?.map(|table| Tree::TableOrView(Box::new(table), view.into())))
}

/// What follows ALTER VIEW or ALTER MATERIALIZED VIEW.
fn alter_view(reader: &mut Reader<'_, '_>, kind: Kind) -> Result<AlterView> {
    let if_exists = reader.accept_all(&["if", "exists"]);
    reader.accept("only");
    let name = reader.qualified_name()?;
    let actions = if reader.accept("rename") {
        reader.accept("column");
        let old = column_name(reader)?;
        reader.expect_word("to")?;
        vec![ViewAction::RenameColumn(old, reader.identifier()?)]
    } else if kind == Kind::View {
        reader.list(view_action)?
    } else {
        return Err(Error::unsupported("this form of ALTER MATERIALIZED VIEW")
            .with_hint("It takes RENAME, RENAME COLUMN, SET SCHEMA and OWNER TO."));
    };
    Ok(AlterView { kind, name, if_exists, actions })
}

/// It takes any word: a reserved one may begin an action of ALTER TABLE, and refusing it as a name would end all parsing.
fn column_name(reader: &mut Reader<'_, '_>) -> Result<String> {
    reader.word().map(crate::sql::names::cut)
}

fn view_action(reader: &mut Reader<'_, '_>) -> Result<ViewAction> {
    if reader.accept("set") {
        return options(reader).map(ViewAction::SetOptions);
    }
    if reader.accept("reset") {
        return reader.parenthesized(|reader| reader.list(Reader::word)).map(ViewAction::ResetOptions);
    }
    reader.expect_word("alter")?;
    reader.accept("column");
    let column = column_name(reader)?;
    if reader.accept_all(&["drop", "default"]) {
        return Ok(ViewAction::SetDefault(column, None));
    }
    reader.expect_all(&["set", "default"])?;
    Ok(ViewAction::SetDefault(column, Some(reader.expression_text()?)))
}
