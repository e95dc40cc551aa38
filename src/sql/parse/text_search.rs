//! CREATE TEXT SEARCH CONFIGURATION and DICTIONARY, and the changes of mappings.

use super::{Tree, utility::Reader};
use crate::{
    error::Result,
    sql::syntax::{
        name::QualifiedName,
        text_search::{AlterMapping, CreateSearchObject, MappingChange},
    },
};
use sqlparser::tokenizer::Token;

/// `None` for any other statement.
pub(super) fn statement(reader: &mut Reader<'_, '_>) -> Result<Option<Tree>> {
    if reader.accept_all(&["alter", "text", "search", "configuration"]) {
        return alter(reader).map(Some);
    }
    let is_configuration = reader.accept_all(&["create", "text", "search", "configuration"]);
    if !is_configuration && !reader.accept_all(&["create", "text", "search", "dictionary"]) {
        return Ok(None);
    }
    let (name, options) = (reader.qualified_name()?, reader.parenthesized(|reader| reader.list(option))?);
    Ok(Some(Tree::edit(CreateSearchObject { name, is_configuration, options })))
}

/// A value may be a keyword, as in `PARSER = default`.
fn option(reader: &mut Reader<'_, '_>) -> Result<(String, QualifiedName)> {
    let name = reader.word()?;
    reader.expect(&Token::Eq)?;
    let mut parts = vec![reader.option_word()?];
    while reader.accept_token(&Token::Period) {
        parts.push(reader.word()?);
    }
    Ok((name, QualifiedName::from_parts(parts)?))
}

fn alter(reader: &mut Reader<'_, '_>) -> Result<Tree> {
    let name = reader.qualified_name()?;
    let Some(verb) = ["add", "alter", "drop"].into_iter().find(|verb| reader.accept(verb)) else {
        return reader.here();
    };
    reader.expect_word("mapping")?;
    let if_exists = verb == "drop" && reader.accept_all(&["if", "exists"]);
    let token_types = if verb == "alter" && reader.next_is("replace") {
        Vec::new()
    } else {
        reader.expect_word("for")?;
        reader.list(|reader| reader.word())?
    };
    let change = if verb == "drop" {
        MappingChange::Drop { if_exists }
    } else if verb == "alter" && reader.accept("replace") {
        let old = reader.qualified_name()?;
        reader.expect_word("with")?;
        MappingChange::Replace { old, new: reader.qualified_name()? }
    } else {
        reader.expect_word("with")?;
        let dictionaries = reader.list(|reader| reader.qualified_name())?;
        if verb == "add" { MappingChange::Add(dictionaries) } else { MappingChange::Set(dictionaries) }
    };
    Ok(Tree::edit(AlterMapping { name, token_types, change }))
}
