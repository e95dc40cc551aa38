//! DROP, COMMENT, CREATE EXTENSION, and the forms of ALTER that all kinds of objects share.

use super::{Tree, roles::role_name, utility::Reader};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    sql::{
        names,
        syntax::{
            name::QualifiedName,
            objects::{
                Action, AlterObject, Comment, CreateExtension, DropAbsent, DropDatabaseByForce, DropObjects,
                SchemaScript, UpdateExtension,
            },
            target::{KINDS, Kind, Target},
        },
    },
};
use sqlparser::{ast, tokenizer::Token};

/// The tags of DROP for the kinds of objects that cannot be created.
const ABSENT: &[&str] = &[
    "DROP ACCESS METHOD",
    "DROP AGGREGATE",
    "DROP CONVERSION",
    "DROP EVENT TRIGGER",
    "DROP FOREIGN DATA WRAPPER",
    "DROP FOREIGN TABLE",
    "DROP RULE",
    "DROP SERVER",
    "DROP SUBSCRIPTION",
    "DROP TABLESPACE",
    "DROP TEXT SEARCH PARSER",
    "DROP TEXT SEARCH TEMPLATE",
];

/// `None` for any other statement.
pub(super) fn statement(reader: &mut Reader<'_, '_>) -> Result<Option<Tree>> {
    if reader.accept("drop") {
        drop(reader)
    } else if reader.accept("alter") {
        alter(reader)
    } else if reader.accept_all(&["comment", "on"]) {
        comment(reader).map(Some)
    } else if reader.accept_all(&["create", "extension"]) {
        create_extension(reader).map(Some)
    } else if reader.accept_all(&["create", "collation"]) {
        super::collation::create(reader).map(Some)
    } else {
        Ok(None)
    }
}

fn accept_phrase(reader: &mut Reader<'_, '_>, phrase: &str) -> bool {
    reader.accept_all(&phrase.split(' ').collect::<Vec<_>>())
}

fn kind(reader: &mut Reader<'_, '_>) -> Option<Kind> {
    KINDS.into_iter().find(|(_, words, ..)| accept_phrase(reader, words)).map(|(kind, ..)| kind)
}

/// The name of an object of a kind.
pub(super) fn target(reader: &mut Reader<'_, '_>, kind: Kind) -> Result<Target> {
    match kind {
        Kind::Schema | Kind::Database | Kind::Extension | Kind::Publication | Kind::Role => {
            Ok(Target::named(kind, QualifiedName::plain(reader.identifier()?)))
        }
        Kind::Function | Kind::Procedure | Kind::Routine => {
            let name = reader.routine_name()?;
            let list = |reader: &mut Reader<'_, '_>| {
                if reader.peek(0) == ")" { Ok(Vec::new()) } else { reader.list(argument) }
            };
            let arguments = (reader.peek(0) == "(").then(|| reader.parenthesized(list)).transpose()?;
            Ok(Target { arguments, ..Target::named(kind, name) })
        }
        Kind::Trigger | Kind::Policy | Kind::Constraint => {
            let member = reader.identifier()?;
            reader.expect_word("on")?;
            let is_of_domain =
                kind == Kind::Constraint && !matches!(reader.peek(1), "is" | ".") && reader.accept("domain");
            Ok(Target { member, is_of_domain, ..Target::named(kind, reader.qualified_name()?) })
        }
        Kind::Column => {
            let mut parts = reader.dotted_name()?;
            let member = parts.pop().filter(|_| !parts.is_empty());
            let member = member.ok_or_else(|| Error::new(SqlState::SYNTAX_ERROR, "column name must be qualified"))?;
            Ok(Target { member, ..Target::named(kind, QualifiedName::from_parts(parts)?) })
        }
        _ => Ok(Target::named(kind, reader.qualified_name()?)),
    }
}

/// `[mode] [name] [mode] type`, and whether it is an input.
fn argument(reader: &mut Reader<'_, '_>) -> Result<(ast::DataType, bool)> {
    let is_output = |reader: &mut Reader<'_, '_>| {
        !reader.accept_all(&["in", "out"])
            && ["in", "inout", "variadic", "out"].into_iter().find(|mode| reader.accept(mode)) == Some("out")
    };
    let was_output = is_output(reader);
    let start = reader.mark();
    if let Ok(data_type) = reader.parser.parse_data_type()
        && matches!(reader.peek(0), "," | ")")
    {
        return Ok((data_type, !was_output));
    }
    reader.rewind(start);
    reader.word()?;
    let is_input = !is_output(reader) && !was_output;
    Ok((reader.data_type()?, is_input))
}

fn drop(reader: &mut Reader<'_, '_>) -> Result<Option<Tree>> {
    let kind = match kind(reader) {
        None => return drop_absent(reader),
        Some(Kind::Database) => {
            let (if_exists, name) = (reader.accept_all(&["if", "exists"]), reader.identifier()?);
            if !reader.accept("with") && reader.peek(0) != "(" {
                return Ok(None);
            }
            reader.parenthesized(|reader| reader.list(|reader| reader.expect_word("force")))?;
            return Ok(Some(Tree::edit(DropDatabaseByForce { name, if_exists })));
        }
        Some(Kind::Role | Kind::Column | Kind::Constraint) => return Ok(None),
        Some(kind) => kind,
    };
    let concurrently = kind == Kind::Index && reader.accept("concurrently");
    let if_exists = reader.accept_all(&["if", "exists"]);
    let targets = match kind {
        Kind::Trigger | Kind::Policy => vec![target(reader, kind)?],
        _ => reader.list(|reader| target(reader, kind))?,
    };
    let on = (kind == Kind::Index && reader.accept("on")).then(|| reader.qualified_name()).transpose()?;
    let cascade = reader.cascade();
    if concurrently && (cascade || targets.len() > 1) {
        let what = if cascade { "CASCADE" } else { "dropping multiple objects" };
        return Err(Error::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            format!("DROP INDEX CONCURRENTLY does not support {what}"),
        ));
    }
    Ok(Some(Tree::edit(DropObjects { kind, targets, if_exists, cascade, concurrently, on })))
}

fn drop_absent(reader: &mut Reader<'_, '_>) -> Result<Option<Tree>> {
    let found = ABSENT.iter().find(|tag| accept_phrase(reader, &tag.trim_start_matches("DROP ").to_lowercase()));
    let Some(&tag) = found else { return Ok(None) };
    if !reader.accept_all(&["if", "exists"]) {
        return Err(Error::unsupported(tag).with_hint("No such object can exist. Add IF EXISTS, or leave it out."));
    }
    let name = reader.qualified_name()?.to_string();
    if reader.peek(0) == "(" {
        reader.parenthesized(
            |reader| if reader.accept_token(&Token::Mul) { Ok(Vec::new()) } else { reader.list(argument) },
        )?;
    } else if reader.accept("on") {
        reader.qualified_name()?;
    }
    reader.cascade();
    Ok(Some(Tree::edit(DropAbsent { tag, name })))
}

fn alter(reader: &mut Reader<'_, '_>) -> Result<Option<Tree>> {
    let kind = match kind(reader) {
        None | Some(Kind::Role | Kind::Column | Kind::Constraint) => return Ok(None),
        Some(_) if reader.next_are(&["all", "in"]) => return Ok(None),
        Some(kind) => kind,
    };
    let is_relation = matches!(kind, Kind::Table | Kind::View | Kind::MaterializedView | Kind::Index | Kind::Sequence);
    let if_exists = is_relation && reader.accept_all(&["if", "exists"]);
    let _ = kind == Kind::Table && reader.accept("only");
    if reader.peek(0) == "(" {
        return Ok(None);
    }
    let target = target(reader, kind)?;
    let _ = kind == Kind::Table && reader.accept_token(&Token::Mul);
    if kind == Kind::Extension && reader.accept("update") {
        let version = reader.accept("to").then(|| reader.option_word()).transpose()?;
        return Ok(Some(Tree::edit(UpdateExtension { name: target.name.name, version })));
    }
    let is_in_schema = !matches!(kind, Kind::Schema | Kind::Database | Kind::Trigger | Kind::Policy);
    let action = if kind != Kind::Extension && reader.accept_all(&["rename", "to"]) {
        Action::Rename(reader.identifier()?)
    } else if is_in_schema && kind != Kind::Publication && reader.accept_all(&["set", "schema"]) {
        Action::SetSchema(reader.identifier()?)
    } else if is_in_schema && kind != Kind::Extension && reader.accept_all(&["owner", "to"]) {
        Action::SetOwner(role_name(reader)?)
    } else if reader.next_are(&["depends", "on"]) || reader.next_are(&["no", "depends"]) {
        return Err(Error::unsupported("DEPENDS ON EXTENSION").with_hint("Drop the object before the extension."));
    } else {
        return Ok(None);
    };
    Ok((reader.peek(0) != ",").then(|| Tree::edit(AlterObject { target, if_exists, action })))
}

/// The rest of CREATE SCHEMA, which began at the token `start`.
pub(super) fn schema_elements(reader: &mut Reader<'_, '_>, start: usize) -> Result<Tree> {
    let begins_element = |reader: &Reader<'_, '_>| {
        let previous = super::tokens::text(reader.parser.token_at(reader.mark() - 1));
        matches!(reader.peek(0), "create" | "grant") && !matches!(previous, "grant" | "with" | "," | "." | "as")
    };
    reader.rewind(start);
    if reader.next_are(&["create", "schema", "if", "not", "exists"]) {
        return Err(Error::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "CREATE SCHEMA IF NOT EXISTS cannot include schema elements",
        ));
    }
    let mut statements = Vec::new();
    while !reader.is_at_end() {
        let kinds = ["schema", "sequence", "table", "view", "index", "trigger"];
        let kind = (1..5).find_map(|ahead| kinds.iter().position(|kind| *kind == reader.peek(ahead)));
        let rank = match kind.filter(|kind| (*kind == 0) == statements.is_empty()) {
            _ if reader.next_is("grant") => kinds.len(),
            Some(kind) => kind,
            None => return reader.here(),
        };
        let ((), text) = reader.text_of(|reader| {
            reader.parser.advance_token();
            while !reader.is_at_end() && !begins_element(reader) {
                reader.parser.advance_token();
            }
            Ok(())
        })?;
        statements.push((rank, text));
    }
    statements.sort_by_key(|(rank, _)| *rank);
    let mut texts = statements.into_iter().map(|(_, text)| text);
    Ok(Tree::edit(SchemaScript { head: texts.next().unwrap_or_default(), elements: texts.collect() }))
}

fn comment(reader: &mut Reader<'_, '_>) -> Result<Tree> {
    let Some(kind) = kind(reader) else {
        return match reader.peek(0) {
            word @ ("access" | "aggregate" | "cast" | "conversion" | "event" | "foreign" | "language" | "large"
            | "operator" | "procedural" | "rule" | "server" | "subscription" | "tablespace" | "text"
            | "transform") => {
                Err(Error::unsupported(format_args!("COMMENT ON {}", word.to_uppercase())).with_hint("Leave it out."))
            }
            _ => reader.here(),
        };
    };
    let target = target(reader, kind)?;
    reader.expect_word("is")?;
    let text = if reader.accept("null") { None } else { Some(reader.string()?) };
    Ok(Tree::edit(Comment { target, text }))
}

fn create_extension(reader: &mut Reader<'_, '_>) -> Result<Tree> {
    let if_not_exists = reader.accept_all(&["if", "not", "exists"]);
    let mut create = CreateExtension { name: reader.identifier()?, if_not_exists, schema: None, version: None };
    reader.accept("with");
    loop {
        if create.schema.is_none() && reader.accept("schema") {
            create.schema = Some(reader.identifier()?);
        } else if create.version.is_none() && reader.accept("version") {
            create.version = Some(names::cut(reader.option_word()?));
        // No extension requires another.
        } else if !reader.accept("cascade") {
            return Ok(Tree::edit(create));
        }
    }
}
