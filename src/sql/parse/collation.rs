//! CREATE COLLATION.

use super::{Tree, sequence::once, utility::Reader};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    sql::syntax::locale::{CreateCollation, LocaleOptions},
};
use sqlparser::tokenizer::Token;

/// What follows those two words.
pub(super) fn create(reader: &mut Reader<'_, '_>) -> Result<Tree> {
    let (if_not_exists, name) = (reader.accept_all(&["if", "not", "exists"]), reader.qualified_name()?);
    let mut create = CreateCollation { name, if_not_exists, copied: None, locale: LocaleOptions::default() };
    if reader.accept("from") {
        create.copied = Some(reader.qualified_name()?);
        return Ok(Tree::edit(create));
    }
    let option = |reader: &mut Reader<'_, '_>| {
        let name = reader.word()?;
        Ok((name, if reader.accept_token(&Token::Eq) { reader.option_word()? } else { "true".to_owned() }))
    };
    let (mut deterministic, mut refusal) = (None, None);
    for (name, value) in reader.parenthesized(|reader| reader.list(option))? {
        let place = match name.as_str() {
            "provider" => &mut create.locale.provider,
            "locale" => &mut create.locale.locale,
            "lc_collate" => &mut create.locale.collate,
            "lc_ctype" => &mut create.locale.ctype,
            "deterministic" => &mut deterministic,
            "rules" | "version" => {
                let error = Error::unsupported(format_args!("CREATE COLLATION with {}", name.to_uppercase()));
                refusal = Some(error.with_hint("Leave it out. The keywords of an ICU locale can change its order."));
                continue;
            }
            _ => {
                return Err(Error::new(
                    SqlState::SYNTAX_ERROR,
                    format!("collation attribute \"{name}\" not recognized"),
                ));
            }
        };
        once(place, value)?;
    }
    match deterministic.map(|value| value.to_ascii_lowercase()).as_deref() {
        None | Some("true" | "on" | "1") => {}
        Some("false" | "off" | "0") => {
            let error = Error::unsupported("a nondeterministic collation");
            refusal =
                Some(error.with_hint("To compare without case, use the type citext or an index on lower(column)."));
        }
        Some(_) => return Err(Error::new(SqlState::SYNTAX_ERROR, "deterministic requires a Boolean value")),
    }
    Ok(refusal.map_or_else(|| Tree::edit(create), Tree::Unsupported))
}
