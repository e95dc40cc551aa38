//! `CREATE TYPE`, `CREATE DOMAIN`, and the forms of `ALTER TYPE` and `ALTER DOMAIN` that change a definition.

use super::{Tree, utility::Reader};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    sql::syntax::{
        name::QualifiedName,
        types::{
            AlterComposite, AlterDomain, AlterEnum, Attribute, AttributeChange, Check, CreateComposite, CreateDomain,
            CreateEnum, DomainChange, EnumChange, Place, WrittenType,
        },
    },
};
use sqlparser::tokenizer::Token;

pub(super) fn statement(reader: &mut Reader<'_, '_>) -> Result<Option<Tree>> {
    type Form = fn(&mut Reader<'_, '_>, QualifiedName) -> Result<Tree>;
    let forms: [([&str; 2], Form); 4] = [
        (["create", "type"], create_type),
        (["create", "domain"], create_domain),
        (["alter", "type"], alter_type),
        (["alter", "domain"], alter_domain),
    ];
    for (words, form) in forms {
        if reader.accept_all(&words) {
            let name = reader.qualified_name()?;
            return form(reader, name).map(Some);
        }
    }
    Ok(None)
}

/// A list in parentheses that may be empty.
fn items<T>(reader: &mut Reader<'_, '_>, item: fn(&mut Reader<'_, '_>) -> Result<T>) -> Result<Vec<T>> {
    reader.parenthesized(|reader| if reader.peek(0) == ")" { Ok(Vec::new()) } else { reader.list(item) })
}

fn create_type(reader: &mut Reader<'_, '_>, name: QualifiedName) -> Result<Tree> {
    if reader.accept_all(&["as", "enum"]) {
        return Ok(Tree::edit(CreateEnum { name, labels: items(reader, |reader| reader.string())? }));
    }
    let refused = match reader.peek(0) {
        "as" if reader.peek(1) == "range" => "a range type",
        "(" => "a base type",
        _ if reader.is_at_end() => "a shell type",
        _ => {
            reader.expect_word("as")?;
            return Ok(Tree::edit(CreateComposite { name, attributes: items(reader, attribute)? }));
        }
    };
    Err(Error::unsupported(refused).with_hint("CREATE TYPE makes enums and composite types."))
}

fn attribute(reader: &mut Reader<'_, '_>) -> Result<Attribute> {
    Ok(Attribute { name: reader.identifier()?, written: written_type(reader)? })
}

fn written_type(reader: &mut Reader<'_, '_>) -> Result<WrittenType> {
    let data_type = reader.data_type()?;
    let collation = if reader.accept("collate") { Some(reader.qualified_name()?) } else { None };
    Ok(WrittenType { data_type, collation })
}

fn alter_type(reader: &mut Reader<'_, '_>, name: QualifiedName) -> Result<Tree> {
    if reader.accept_all(&["add", "value"]) {
        let if_not_exists = reader.accept_all(&["if", "not", "exists"]);
        let label = reader.string()?;
        let place = match () {
            () if reader.accept("before") => Place::Before(reader.string()?),
            () if reader.accept("after") => Place::After(reader.string()?),
            () => Place::Last,
        };
        return Ok(Tree::edit(AlterEnum { name, change: EnumChange::Add { label, if_not_exists, place } }));
    }
    if reader.accept_all(&["rename", "value"]) {
        let from = reader.string()?;
        reader.expect_word("to")?;
        return Ok(Tree::edit(AlterEnum { name, change: EnumChange::Rename { from, to: reader.string()? } }));
    }
    if reader.accept_all(&["rename", "attribute"]) {
        let (from, to) = renaming(reader)?;
        reader.cascade();
        return Ok(Tree::edit(AlterComposite { name, changes: vec![AttributeChange::Rename { from, to }] }));
    }
    if reader.next_are(&["set", "("]) {
        return Err(Error::unsupported("ALTER TYPE … SET of a base type's properties"));
    }
    Ok(Tree::edit(AlterComposite { name, changes: reader.list(attribute_change)? }))
}

fn renaming(reader: &mut Reader<'_, '_>) -> Result<(String, String)> {
    let from = reader.identifier()?;
    reader.expect_word("to")?;
    Ok((from, reader.identifier()?))
}

/// Except when dropping, CASCADE concerns only typed tables, which do not exist.
fn attribute_change(reader: &mut Reader<'_, '_>) -> Result<AttributeChange> {
    if reader.accept_all(&["drop", "attribute"]) {
        let if_exists = reader.accept_all(&["if", "exists"]);
        return Ok(AttributeChange::Drop { name: reader.identifier()?, if_exists, cascade: reader.cascade() });
    }
    let change = if reader.accept("add") {
        reader.expect_word("attribute")?;
        AttributeChange::Add(attribute(reader)?)
    } else {
        reader.expect_all(&["alter", "attribute"])?;
        let name = reader.identifier()?;
        reader.accept_all(&["set", "data"]);
        reader.expect_word("type")?;
        AttributeChange::Retype(Attribute { name, written: written_type(reader)? })
    };
    reader.cascade();
    Ok(change)
}

fn create_domain(reader: &mut Reader<'_, '_>, name: QualifiedName) -> Result<Tree> {
    reader.accept("as");
    let mut domain =
        CreateDomain { name, base: written_type(reader)?, default: None, not_null: false, checks: Vec::new() };
    let mut not_null = None;
    let conflict = |message: &str| Err(Error::new(SqlState::SYNTAX_ERROR, message));
    while !reader.is_at_end() {
        let name = constraint_name(reader)?;
        if reader.accept("default") {
            if domain.default.replace(reader.expression_text()?).is_some() {
                return conflict("multiple default expressions");
            }
        } else if reader.accept("collate") {
            domain.base.collation = Some(reader.qualified_name()?);
        } else if reader.next_are(&["not", "null"]) || reader.next_is("null") {
            domain.not_null = reader.accept("not");
            reader.expect_word("null")?;
            if *not_null.get_or_insert(domain.not_null) != domain.not_null {
                return conflict("conflicting NULL/NOT NULL constraints");
            }
        } else {
            domain.checks.push(check(reader, name)?);
        }
    }
    Ok(Tree::edit(domain))
}

fn constraint_name(reader: &mut Reader<'_, '_>) -> Result<Option<String>> {
    if reader.accept("constraint") { reader.identifier().map(Some) } else { Ok(None) }
}

fn check(reader: &mut Reader<'_, '_>, name: Option<String>) -> Result<Check> {
    reader.expect_word("check")?;
    reader.expect(&Token::LParen)?;
    let text = reader.expression_text()?;
    reader.expect(&Token::RParen).map(|()| Check { name, text })
}

fn alter_domain(reader: &mut Reader<'_, '_>, name: QualifiedName) -> Result<Tree> {
    let change = match () {
        () if reader.accept_all(&["set", "default"]) => DomainChange::Default(Some(reader.expression_text()?)),
        () if reader.accept_all(&["drop", "default"]) => DomainChange::Default(None),
        () if reader.accept_all(&["set", "not", "null"]) => DomainChange::NotNull(true),
        () if reader.accept_all(&["drop", "not", "null"]) => DomainChange::NotNull(false),
        () if reader.accept_all(&["validate", "constraint"]) => DomainChange::Validate(reader.identifier()?),
        () if reader.accept_all(&["rename", "constraint"]) => {
            let (from, to) = renaming(reader)?;
            DomainChange::Rename { from, to }
        }
        () if reader.accept_all(&["drop", "constraint"]) => {
            let (if_exists, name) = (reader.accept_all(&["if", "exists"]), reader.identifier()?);
            // Nothing can depend on it.
            reader.cascade();
            DomainChange::Drop { name, if_exists }
        }
        () => {
            reader.expect_word("add")?;
            let name = constraint_name(reader)?;
            if reader.next_are(&["not", "null"]) {
                return Err(Error::unsupported("ALTER DOMAIN … ADD NOT NULL").with_hint("Use SET NOT NULL."));
            }
            DomainChange::Add { check: check(reader, name)?, validate: !reader.accept_all(&["not", "valid"]) }
        }
    };
    Ok(Tree::edit(AlterDomain { name, change }))
}
