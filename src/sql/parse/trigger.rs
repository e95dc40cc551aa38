//! CREATE TRIGGER.

use super::{Tree, utility::Reader};
use crate::{
    base::sqlstate::SqlState,
    catalog::{
        constraint::Deferral,
        trigger::{Trigger, TriggerEvent, TriggerFiring, TriggerTiming},
    },
    error::{Error, Result},
    sql::syntax::routine::CreateTrigger,
};
use sqlparser::tokenizer::Token;

pub(super) fn statement(reader: &mut Reader<'_, '_>) -> Result<Option<Tree>> {
    if !reader.accept("create") {
        return Ok(None);
    }
    let (replaces, is_constraint) = (reader.accept_all(&["or", "replace"]), reader.accept("constraint"));
    if !reader.accept("trigger") {
        return Ok(None);
    }
    if replaces && is_constraint {
        return Err(Error::unsupported("CREATE OR REPLACE CONSTRAINT TRIGGER"));
    }
    let (name, timing) = (reader.identifier()?, timing(reader, is_constraint)?);
    let (events, columns) = events(reader)?;
    reader.expect_word("on")?;
    let relation = reader.qualified_name()?;
    if reader.next_is("from") && is_constraint {
        return Err(Error::unsupported("FROM in a constraint trigger"));
    }
    let deferral = if is_constraint { deferral(reader)? } else { Deferral::NotDeferrable };
    let has_tables = !is_constraint && reader.accept("referencing");
    let (old_table, new_table) = if has_tables { transition_tables(reader)? } else { (None, None) };
    let for_each_row = level(reader, is_constraint)?;
    let condition = reader.accept("when").then(|| reader.parenthesized(Reader::expression_text)).transpose()?;
    reader.expect_word("execute")?;
    if !reader.accept("procedure") {
        reader.expect_word("function")?;
    }
    let function = reader.qualified_name()?;
    let arguments =
        reader.parenthesized(|reader| if reader.peek(0) == ")" { Ok(Vec::new()) } else { reader.list(argument) })?;
    let trigger = Trigger {
        oid: 0,
        name,
        function: 0,
        timing,
        events,
        for_each_row,
        columns: Vec::new(),
        condition: None,
        arguments,
        is_constraint,
        deferral,
        firing: TriggerFiring::Origin,
        old_table,
        new_table,
    };
    Ok(Some(Tree::edit(CreateTrigger { trigger, replaces, relation, function, columns, condition })))
}

fn timing(reader: &mut Reader<'_, '_>, is_constraint: bool) -> Result<TriggerTiming> {
    if !is_constraint && reader.accept("before") {
        Ok(TriggerTiming::Before)
    } else if !is_constraint && reader.accept_all(&["instead", "of"]) {
        Ok(TriggerTiming::InsteadOf)
    } else {
        reader.expect_word("after").map(|()| TriggerTiming::After)
    }
}

/// The events, and the columns of UPDATE OF.
fn events(reader: &mut Reader<'_, '_>) -> Result<(Vec<TriggerEvent>, Vec<String>)> {
    let (mut events, mut columns) = (Vec::new(), Vec::new());
    while events.is_empty() || reader.accept("or") {
        let all = [TriggerEvent::Insert, TriggerEvent::Delete, TriggerEvent::Update, TriggerEvent::Truncate];
        let Some(event) = all.into_iter().find(|event| reader.accept(event.name())) else { return reader.here() };
        if events.contains(&event) {
            return Err(Error::new(SqlState::SYNTAX_ERROR, "duplicate trigger events specified"));
        }
        if event == TriggerEvent::Update && reader.accept("of") {
            columns = reader.list(Reader::identifier)?;
        }
        events.push(event);
    }
    events.sort_unstable();
    Ok((events, columns))
}

/// What follows REFERENCING: the names of the old and the new rows.
fn transition_tables(reader: &mut Reader<'_, '_>) -> Result<(Option<String>, Option<String>)> {
    let (mut old, mut new) = (None, None);
    while old.is_none() && new.is_none() || matches!(reader.peek(0), "old" | "new") {
        let (side, name) = match reader.accept("old") {
            true => ("OLD", &mut old),
            false => reader.expect_word("new").map(|()| ("NEW", &mut new))?,
        };
        if reader.next_is("row") {
            return Err(Error::unsupported("ROW in a REFERENCING clause").with_hint("Use OLD TABLE or NEW TABLE."));
        }
        reader.expect_word("table")?;
        reader.accept("as");
        if name.replace(reader.identifier()?).is_some() {
            let message = format!("{side} TABLE cannot be specified multiple times");
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
    }
    Ok((old, new))
}

fn deferral(reader: &mut Reader<'_, '_>) -> Result<Deferral> {
    let (mut is_deferrable, mut is_deferred) = (None, false);
    loop {
        if reader.accept("deferrable") {
            is_deferrable = Some(true);
        } else if reader.accept_all(&["not", "deferrable"]) {
            is_deferrable = Some(false);
        } else if reader.accept_all(&["initially", "deferred"]) {
            is_deferred = true;
        } else if !reader.accept_all(&["initially", "immediate"]) {
            break;
        }
    }
    match (is_deferrable, is_deferred) {
        (Some(false), true) => {
            Err(Error::new(SqlState::SYNTAX_ERROR, "constraint declared INITIALLY DEFERRED must be DEFERRABLE"))
        }
        (_, true) => Ok(Deferral::InitiallyDeferred),
        (Some(true), false) => Ok(Deferral::InitiallyImmediate),
        (_, false) => Ok(Deferral::NotDeferrable),
    }
}

/// Whether it fires for each row, as a constraint trigger must.
fn level(reader: &mut Reader<'_, '_>, is_constraint: bool) -> Result<bool> {
    if is_constraint {
        return reader.expect_all(&["for", "each", "row"]).map(|()| true);
    }
    if !reader.accept("for") {
        return Ok(false);
    }
    reader.accept("each");
    if reader.accept("row") { Ok(true) } else { reader.expect_word("statement").map(|()| false) }
}

fn argument(reader: &mut Reader<'_, '_>) -> Result<String> {
    let (Token::SingleQuotedString(text) | Token::Number(text, _)) = reader.parser.peek_token_ref().token.clone()
    else {
        return reader.word();
    };
    reader.parser.advance_token();
    Ok(text)
}
