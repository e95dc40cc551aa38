//! ALTER TABLE.

use super::{
    access_method, collation, column, constraint, located_name, parameter_name, parameters, partitions_are_no_tables,
    relation, tablespace,
};
use crate::{
    base::sqlstate::SqlState,
    catalog::{TriggerFiring, publication::ReplicaIdentity},
    error::{Error, Result},
    sql::{
        parse::{sequence, utility::Reader},
        syntax::{
            sequence::SequenceClauses,
            table::{Action, TableStatement},
            table_change::{AlterTable, ColumnChange, Generation, Triggers},
        },
    },
};
use sqlparser::{ast, tokenizer::Token};

/// The greatest statistics target, as in PostgreSQL.
const STATISTICS_MAX: i64 = 10_000;

/// What follows ALTER TABLE.
pub(super) fn statement(reader: &mut Reader<'_, '_>) -> Result<TableStatement> {
    if reader.next_are(&["all", "in"]) {
        return Err(Error::unsupported("ALTER TABLE ALL IN TABLESPACE").with_hint("The only tablespace is pg_default."));
    }
    let if_exists = reader.accept_all(&["if", "exists"]);
    let name = relation(reader)?;
    let actions = if reader.accept("rename") { vec![rename(reader)?] } else { reader.list(action)? };
    Ok(TableStatement::Alter { name, if_exists, actions })
}

fn rename(reader: &mut Reader<'_, '_>) -> Result<Action> {
    let is_constraint = reader.accept("constraint");
    if !is_constraint {
        reader.accept("column");
    }
    let name = reader.identifier()?;
    reader.expect_word("to")?;
    let new_name = reader.identifier()?;
    Ok(Action::Plain(match is_constraint {
        true => AlterTable::RenameConstraint { name, new_name },
        false => AlterTable::Column { name, change: ColumnChange::Rename(new_name) },
    }))
}

fn action(reader: &mut Reader<'_, '_>) -> Result<Action> {
    if reader.accept("add") {
        if let Some(constraint) = constraint::of_table(reader)? {
            return Ok(Action::AddConstraint(constraint));
        }
        reader.accept("column");
        let if_not_exists = reader.accept_all(&["if", "not", "exists"]);
        return Ok(Action::AddColumn { column: column::definition(reader)?, if_not_exists });
    }
    let plain = if reader.accept("drop") {
        let is_constraint = reader.accept("constraint");
        if !is_constraint {
            reader.accept("column");
        }
        let (if_exists, name, cascade) = (reader.accept_all(&["if", "exists"]), reader.identifier()?, reader.cascade());
        match is_constraint {
            true => AlterTable::DropConstraint { name, if_exists, cascade },
            false => AlterTable::DropColumn { name, if_exists, cascade },
        }
    } else if reader.accept_all(&["alter", "constraint"]) {
        let name = reader.identifier()?;
        let attributes = constraint::attributes(reader, false)?;
        if attributes.enforced.is_some() || reader.next_is("inherit") || reader.next_are(&["no", "inherit"]) {
            let error = Error::unsupported("ALTER CONSTRAINT with ENFORCED or INHERIT");
            return Err(error.with_hint("Drop the constraint, and add it again."));
        }
        AlterTable::SetDeferral { name, deferral: attributes.deferral }
    } else if reader.accept("alter") {
        reader.accept("column");
        return alter_column(reader);
    } else if reader.accept_all(&["validate", "constraint"]) {
        AlterTable::ValidateConstraint(reader.identifier()?)
    } else if reader.accept("reset") {
        AlterTable::SetParameters { set: Vec::new(), reset: parameter_names(reader)? }
    } else if reader.accept_all(&["cluster", "on"]) {
        AlterTable::RequireIndex(reader.identifier()?)
    } else if reader.accept_all(&["replica", "identity", "using", "index"]) {
        AlterTable::SetIdentityIndex(reader.identifier()?)
    } else if reader.accept_all(&["replica", "identity", "default"]) {
        AlterTable::SetReplicaIdentity(ReplicaIdentity::Default)
    } else if reader.accept_all(&["replica", "identity", "full"]) {
        AlterTable::SetReplicaIdentity(ReplicaIdentity::Full)
    } else if reader.accept_all(&["replica", "identity", "nothing"]) {
        AlterTable::SetReplicaIdentity(ReplicaIdentity::Nothing)
    } else {
        return other_action(reader);
    };
    Ok(Action::Plain(plain))
}

/// `(name, …)` of RESET.
pub(super) fn parameter_names(reader: &mut Reader<'_, '_>) -> Result<Vec<String>> {
    reader.parenthesized(|reader| reader.list(parameter_name))
}

fn other_action(reader: &mut Reader<'_, '_>) -> Result<Action> {
    const WITHOUT_EFFECT: &[&[&str]] = &[&["set", "without", "cluster"], &["set", "without", "oids"]];
    if WITHOUT_EFFECT.iter().any(|words| reader.accept_all(words)) {
        return Ok(Action::Nothing);
    }
    let (feature, hint) = match (reader.peek(0), reader.peek(1), reader.peek(2)) {
        ("set", _, _) => return set(reader),
        ("owner", "to", _) => return owner(reader),
        ("attach" | "detach", "partition", _) => return Err(partitions_are_no_tables("ATTACH or DETACH PARTITION")),
        ("enable" | "disable" | "force", "row", _) | ("no", "force", _) => return row_security(reader),
        ("enable" | "disable", "rule", _) | ("enable", _, "rule") => ("RULE", "Use a trigger."),
        ("enable" | "disable", _, _) => return triggers(reader),
        ("inherit", _, _) | ("no", "inherit", _) => ("INHERIT", "Tables do not inherit from each other."),
        ("of", _, _) | ("not", "of", _) => ("OF", "There are no typed tables."),
        _ => return reader.here(),
    };
    Err(Error::unsupported(format_args!("ALTER TABLE … {feature}")).with_hint(hint))
}

fn row_security(reader: &mut Reader<'_, '_>) -> Result<Action> {
    let action = match reader.word()?.as_str() {
        "no" => reader.expect_word("force").map(|()| AlterTable::ForceRowSecurity(false))?,
        "force" => AlterTable::ForceRowSecurity(true),
        word => AlterTable::EnableRowSecurity(word == "enable"),
    };
    reader.expect_all(&["row", "level", "security"]).map(|()| Action::Plain(action))
}

fn set(reader: &mut Reader<'_, '_>) -> Result<Action> {
    reader.expect_word("set")?;
    if reader.next_is("logged") || reader.next_is("unlogged") {
        return Ok(Action::Plain(AlterTable::SetUnlogged(reader.word()? == "unlogged")));
    }
    if reader.accept("tablespace") {
        return tablespace(reader).map(|()| Action::Nothing);
    }
    if reader.accept_all(&["access", "method"]) {
        return access_method(reader).map(|()| Action::Nothing);
    }
    parameters(reader).map(Action::SetOptions)
}

fn owner(reader: &mut Reader<'_, '_>) -> Result<Action> {
    reader.expect_all(&["owner", "to"])?;
    Ok(Action::SetOwner(match reader.peek(0) {
        "current_user" | "current_role" | "session_user" => ast::Ident::new(reader.word()?),
        _ => located_name(reader)?,
    }))
}

fn triggers(reader: &mut Reader<'_, '_>) -> Result<Action> {
    let firing = match reader.word()?.as_str() {
        "disable" => TriggerFiring::Disabled,
        _ if reader.accept("always") => TriggerFiring::Always,
        _ if reader.accept("replica") => TriggerFiring::Replica,
        _ => TriggerFiring::Origin,
    };
    reader.expect_word("trigger")?;
    let takes_groups = matches!(firing, TriggerFiring::Disabled | TriggerFiring::Origin);
    let triggers = if takes_groups && reader.accept("all") {
        Triggers::All
    } else if takes_groups && reader.accept("user") {
        Triggers::User
    } else {
        Triggers::Named(reader.identifier()?)
    };
    Ok(Action::Plain(AlterTable::SetTriggers { triggers, firing }))
}

/// What follows `ALTER [COLUMN]`.
fn alter_column(reader: &mut Reader<'_, '_>) -> Result<Action> {
    let name = reader.identifier()?;
    if reader.accept("type") || reader.accept_all(&["set", "data", "type"]) {
        let (data_type, collation) = (reader.data_type()?, collation(reader)?);
        let using = reader.accept("using").then(|| reader.expression_text()).transpose()?;
        return Ok(Action::SetType { column: name, data_type, collation, using });
    }
    let change = if reader.accept_all(&["set", "default"]) {
        ColumnChange::Default(Some(reader.expression_text()?))
    } else if reader.accept_all(&["set", "not", "null"]) {
        ColumnChange::NotNull(true)
    } else if reader.accept("drop") {
        drop_property(reader)?
    } else if reader.accept_all(&["add", "generated"]) {
        let start = reader.mark();
        let Generation::Identity { always, options } = column::generation(reader)? else {
            return Err(reader.error_at(start + 2));
        };
        ColumnChange::AddIdentity { always, options }
    } else if reader.accept_all(&["set", "statistics"]) {
        ColumnChange::Statistics(statistics_target(reader)?)
    } else if reader.accept_all(&["set", "storage"]) {
        ColumnChange::Storage(storage(reader)?)
    } else if reader.accept_all(&["set", "compression"]) {
        column::compression(reader).map(|()| ColumnChange::Nothing)?
    } else if reader.accept_all(&["set", "expression", "as"]) {
        ColumnChange::SetExpression(reader.parenthesized(|reader| reader.expression_text())?)
    } else if reader.next_are(&["set", "("]) {
        reader.expect_word("set")?;
        ColumnChange::Options { set: reader.parenthesized(|reader| reader.list(column_option))?, reset: Vec::new() }
    } else if reader.accept("reset") {
        ColumnChange::Options { set: Vec::new(), reset: parameter_names(reader)? }
    } else {
        set_identity(reader)?
    };
    Ok(Action::Plain(AlterTable::Column { name, change }))
}

fn drop_property(reader: &mut Reader<'_, '_>) -> Result<ColumnChange> {
    if reader.accept("default") {
        Ok(ColumnChange::Default(None))
    } else if reader.accept("identity") {
        Ok(ColumnChange::DropIdentity { if_exists: reader.accept_all(&["if", "exists"]) })
    } else if reader.accept("expression") {
        Ok(ColumnChange::DropExpression { if_exists: reader.accept_all(&["if", "exists"]) })
    } else {
        reader.expect_all(&["not", "null"]).map(|()| ColumnChange::NotNull(false))
    }
}

/// `{SET GENERATED … | SET option | RESTART …} …`
fn set_identity(reader: &mut Reader<'_, '_>) -> Result<ColumnChange> {
    let (start, mut always, mut options) = (reader.mark(), None, SequenceClauses::default());
    loop {
        if reader.accept_all(&["set", "generated"]) {
            always = Some(column::is_always(reader)?);
        } else if reader.next_is("restart") || reader.accept("set") {
            if matches!(reader.peek(0), "as" | "owned" | "sequence") || !sequence::clause(reader, &mut options)? {
                return reader.here();
            }
        } else if reader.mark() == start {
            return reader.here();
        } else {
            return Ok(ColumnChange::SetIdentity { always, options: Box::new(options) });
        }
    }
}

/// An option of a column, as `name=value`.
fn column_option(reader: &mut Reader<'_, '_>) -> Result<String> {
    let name = parameter_name(reader)?;
    let invalid = |message: String| Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
    if name != "n_distinct" && name != "n_distinct_inherited" {
        return Err(invalid(format!("unrecognized parameter \"{name}\"")).with_hint("A column takes n_distinct."));
    }
    reader.expect(&Token::Eq)?;
    let value: String = reader.expression_text()?.chars().filter(|it| !matches!(it, ' ' | '\'')).collect();
    match value.parse::<f64>() {
        Ok(number) if number >= -1.0 && number.is_finite() => Ok(format!("{name}={value}")),
        _ => Err(invalid(format!("invalid value for option \"{name}\": {value}"))
            .with_hint("Give a number of values, or a part of the rows from -1 to 0.")),
    }
}

/// `None` is the default, -1.
pub(in crate::sql::parse) fn statistics_target(reader: &mut Reader<'_, '_>) -> Result<Option<i16>> {
    if reader.accept("default") {
        return Ok(None);
    }
    match reader.integer()? {
        -1 => Ok(None),
        target @ 0.. => Ok(Some(target.min(STATISTICS_MAX) as i16)),
        target => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("statistics target {target} is too low"))
            .with_hint("Use -1 for the default.")),
    }
}

/// The code of a storage type in `pg_attribute`; `None` is that of the column's type.
pub(super) fn storage(reader: &mut Reader<'_, '_>) -> Result<Option<char>> {
    match reader.word()?.to_ascii_lowercase().as_str() {
        "default" => Ok(None),
        "plain" => Ok(Some('p')),
        "external" => Ok(Some('e')),
        "extended" => Ok(Some('x')),
        "main" => Ok(Some('m')),
        other => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid storage type \"{other}\""))
            .with_hint("Use PLAIN, EXTERNAL, EXTENDED or MAIN.")),
    }
}
