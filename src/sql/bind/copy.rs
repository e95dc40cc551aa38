//! COPY: its table or query, and its options with their defaults.

use super::{
    Binder, Bound, Query, column_needs,
    from::scan,
    policies::{secured, visible_rows},
    scope::{Clause, Namespace, Scope, plain},
    write_rules::program,
};
use crate::{
    base::sqlstate::SqlState,
    catalog::{Object, Privileges, Table, publication::REPLICATION_CONNECTION},
    error::{Error, Result},
    sql::{
        copy::Encoding,
        names,
        plan::{Field, expressions::column, logical::Logical, write::RowProgram},
        syntax::copy::{CopyOptionValue, CopyTree},
        utility::{Copy, CopyFormat, CopyOptions, CopySkips, CopySource, Utility},
    },
};
use sqlparser::ast::{self, Spanned};

pub(super) fn bind_copy(binder: &mut Binder<'_>, copy: &CopyTree) -> Result<Bound> {
    // As in PostgreSQL, both words mean the client. PHP's PDO sends `TO STDIN`.
    if !matches!(copy.target, ast::CopyTarget::Stdin | ast::CopyTarget::Stdout) {
        return Err(Error::unsupported("COPY with a file or program on the server")
            .with_hint("Use COPY FROM STDIN or TO STDOUT, as psql's \\copy command does."));
    }
    match &copy.source {
        ast::CopySource::Table { table_name, columns } => {
            let name = binder.name(table_name)?;
            let privilege = if copy.from { Privileges::INSERT } else { Privileges::SELECT };
            let table = binder.table(&name, privilege | Privileges::BY_COLUMNS)?;
            if copy.from {
                binder.check_changeable(&table)?;
            }
            let columns = copy_columns(binder, &table, columns, copy.from)?;
            columns.iter().for_each(|&position| {
                column_needs::need_on_column(binder, table.id.0, table.columns[position].id, privilege)
            });
            let filter = copy.filter.as_ref().map(|tree| copy_filter(binder, &table, tree)).transpose()?;
            let names: Vec<String> = columns.iter().map(|&position| table.columns[position].name.clone()).collect();
            let options = copy_options(copy, &names, Some(&table))?;
            if secured(binder, &table)?.is_some() {
                if copy.from {
                    return Err(Error::new(
                        SqlState::FEATURE_NOT_SUPPORTED,
                        "COPY FROM not supported with row-level security",
                    )
                    .with_hint("Use INSERT."));
                }
                let rows = visible_rows(binder, &table, scan(&table, false).0)?;
                return Ok(Bound::CopyQuery(copied_columns(rows, &table, &columns), options));
            }
            let source = CopySource::Table { table, columns };
            Ok(Bound::Utility(Utility::Copy(Copy { source, from: copy.from, options, filter })))
        }
        ast::CopySource::Query(query) if !copy.from => {
            let query = binder.query(query)?;
            let names: Vec<String> = query.fields.iter().map(|field| field.name.clone()).collect();
            let options = copy_options(copy, &names, None)?;
            Ok(Bound::CopyQuery(query, options))
        }
        ast::CopySource::Query(query) => {
            Err(binder.error(SqlState::SYNTAX_ERROR, "COPY FROM takes a table, not a query", query.span()))
        }
    }
}

/// The query for COPY TO of some stored positions. `rows` has the columns of the table's [`scan`].
pub(in crate::sql) fn copied_columns(rows: Logical, table: &Table, positions: &[usize]) -> Query {
    let scanned = Vec::from_iter(table.readable_columns().map(|(position, _)| position));
    let output =
        |position: &usize| column(scanned.partition_point(|it| it < position), table.columns[*position].data_type);
    let listed = positions.iter().map(|position| &table.columns[*position]);
    let fields =
        listed.map(|it| Field { name: it.name.clone(), data_type: it.data_type, origin: None, domain: None }).collect();
    Query { plan: rows.projected(positions.iter().map(output).collect()), fields }
}

/// The WHERE of COPY FROM, over stored positions.
fn copy_filter(binder: &mut Binder<'_>, table: &Table, tree: &ast::Expr) -> Result<RowProgram> {
    let columns = table.live_columns().map(|(position, column)| plain(&column.name, position, column.data_type, None));
    let (namespace, subplans) = (Namespace::of_table(&table.name, None, columns.collect()), binder.subplans.len());
    let condition = binder.condition(tree, "WHERE", Scope { namespace: &namespace, clause: Clause::Where })?;
    let filter = program(vec![condition]);
    for (position, _) in &filter.inputs {
        binder.need_on(Object::Table(table.id), Privileges::SELECT | Privileges::BY_COLUMNS);
        column_needs::need_on_column(binder, table.id.0, table.columns[*position].id, Privileges::SELECT);
    }
    let refused = if binder.subplans.len() > subplans {
        "a subquery"
    } else if filter.inputs.iter().any(|(position, _)| table.columns[*position].generated.is_some()) {
        "a generated column"
    } else {
        return Ok(filter);
    };
    let message = format!("cannot use {refused} in COPY FROM WHERE condition");
    Err(binder.error(SqlState::FEATURE_NOT_SUPPORTED, message, tree.span()))
}

fn copy_columns(binder: &Binder<'_>, table: &Table, trees: &[ast::Ident], is_from: bool) -> Result<Vec<usize>> {
    if trees.is_empty() {
        let stored = table.live_columns().filter(|(_, column)| column.generated.is_none());
        return Ok(stored.map(|(position, _)| position).collect());
    }
    let is_for_subscriber = || !is_from && (binder.context.settings)(REPLICATION_CONNECTION).is_some();
    let mut columns = Vec::with_capacity(trees.len());
    for tree in trees {
        let position = binder.column_of_table(table, &names::fold(tree), tree.span)?;
        let listed = &table.columns[position];
        if listed.generated.is_some() && (listed.is_virtual || !is_for_subscriber()) {
            let message = format!("column \"{}\" is a generated column", names::fold(tree));
            let error = binder.error(SqlState::INVALID_COLUMN_REFERENCE, message, tree.span);
            return Err(error.with_detail("Generated columns cannot be used in COPY."));
        }
        if columns.contains(&position) {
            let message = format!("column \"{}\" specified more than once", names::fold(tree));
            return Err(binder.error(SqlState::DUPLICATE_COLUMN, message, tree.span));
        }
        columns.push(position);
    }
    Ok(columns)
}

/// The options for columns of these names, which are those of a table or of a query.
fn copy_options(copy: &CopyTree, names: &[String], table: Option<&Table>) -> Result<CopyOptions> {
    let format = copy_format(copy)?;
    let csv = format == CopyFormat::Csv;
    let mut options = CopyOptions {
        format,
        encoding: Encoding::Utf8,
        delimiter: if csv { b',' } else { b'\t' },
        null: if csv { String::new() } else { "\\N".to_owned() },
        header: false,
        header_names: Vec::new(),
        quote: b'"',
        escape: b'"',
        force_quote: Vec::new(),
        force_not_null: Vec::new(),
        force_null: Vec::new(),
        default: None,
        skips: None,
    };
    let mut escape = None;
    for (number, (name, value)) in copy.options.iter().enumerate() {
        if copy.options[..number].iter().any(|(earlier, _)| earlier == name) {
            let error = Error::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options");
            return Err(error.with_hint(format!("Give the option {name} only once.")));
        }
        match name.as_str() {
            "format" | "on_error" | "reject_limit" | "log_verbosity" => {}
            "default" => options.default = Some(text(name, value)?),
            // It spares PostgreSQL a later vacuum of the rows. There is none here, so they are as good as frozen.
            "freeze" => is_on(name, value).map(|_| ())?,
            "delimiter" => options.delimiter = one_byte(name, value)?,
            "null" => options.null = text(name, value)?,
            "header" if is_match(value) && !copy.from => {
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot use \"match\" with HEADER in COPY TO"));
            }
            "header" if is_match(value) => (options.header, options.header_names) = (true, names.to_vec()),
            "header" => options.header = is_on(name, value)?,
            "quote" => options.quote = one_byte(name, value)?,
            "escape" => escape = Some(one_byte(name, value)?),
            "encoding" => options.encoding = Encoding::named(&text(name, value)?)?,
            "force_quote" => options.force_quote = forced(value, names, table)?,
            "force_not_null" => options.force_not_null = forced(value, names, table)?,
            "force_null" => options.force_null = forced(value, names, table)?,
            _ => return Err(Error::new(SqlState::SYNTAX_ERROR, format!("option \"{name}\" not recognized"))),
        }
        check_applies(name, format, copy.from)?;
    }
    options.escape = escape.unwrap_or(options.quote);
    options.skips = skips(copy, format)?;
    check(&options)?;
    if options.header && !copy.from {
        options.encoding.encode(&mut names.concat().into_bytes(), 0)?;
    }
    Ok(options)
}

/// ON_ERROR, REJECT_LIMIT and LOG_VERBOSITY.
fn skips(copy: &CopyTree, format: CopyFormat) -> Result<Option<CopySkips>> {
    let invalid = |message: String| Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
    let given = |wanted: &str| {
        let found = copy.options.iter().find(|(name, _)| name == wanted);
        found.map(|(name, value)| text(name, value).map(|it| it.to_lowercase())).transpose()
    };
    let (limit, verbosity) = (given("reject_limit")?, given("log_verbosity")?.unwrap_or("default".into()));
    if !["silent", "default", "verbose"].contains(&verbosity.as_str()) {
        return Err(invalid(format!("COPY LOG_VERBOSITY \"{verbosity}\" not recognized"))
            .with_hint("Use silent, default or verbose."));
    }
    match given("on_error")?.as_deref() {
        None | Some("stop") if limit.is_none() => return Ok(None),
        None | Some("stop") => return Err(invalid("COPY REJECT_LIMIT requires ON_ERROR to be set to IGNORE".into())),
        Some("ignore") if format == CopyFormat::Binary => {
            return Err(Error::new(SqlState::SYNTAX_ERROR, "only ON_ERROR STOP is allowed in BINARY mode"));
        }
        Some("ignore") => {}
        Some(other) => {
            return Err(invalid(format!("COPY ON_ERROR \"{other}\" not recognized")).with_hint("Use stop or ignore."));
        }
    }
    let rows_max = limit.map_or(Some(u64::MAX), |limit| limit.parse().ok().filter(|limit| *limit > 0));
    let rows_max = rows_max.ok_or_else(|| invalid("REJECT_LIMIT must be greater than zero".into()))?;
    Ok(Some(CopySkips { rows_max, tells_count: verbosity != "silent", tells_rows: verbosity == "verbose" }))
}

/// Refuses an option that means nothing in this format or direction.
fn check_applies(name: &str, format: CopyFormat, from: bool) -> Result<()> {
    let only = match name {
        "delimiter" | "null" | "default" if format == CopyFormat::Binary => {
            let message = format!("cannot specify {} in BINARY mode", name.to_uppercase());
            return Err(Error::new(SqlState::SYNTAX_ERROR, message));
        }
        "quote" | "escape" | "force_quote" | "force_not_null" | "force_null" if format != CopyFormat::Csv => {
            "available only in CSV mode"
        }
        "force_quote" if from => "only available using COPY TO",
        "force_not_null" | "force_null" | "default" | "on_error" if !from => "only available using COPY FROM",
        _ => return Ok(()),
    };
    let error = Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("COPY {} {only}", name.replace('_', " ")));
    Err(error.with_hint("Remove the option."))
}

/// Positions within the columns that are copied.
fn forced(value: &CopyOptionValue, names: &[String], table: Option<&Table>) -> Result<Vec<usize>> {
    let listed = match value {
        CopyOptionValue::All => return Ok((0..names.len()).collect()),
        CopyOptionValue::Columns(listed) => listed,
        _ => {
            return Err(Error::new(
                SqlState::INVALID_PARAMETER_VALUE,
                "argument to a FORCE option must be a list of column names",
            ));
        }
    };
    let position = |name: &String| {
        names.iter().position(|known| known == name).ok_or_else(|| {
            if table.is_some_and(|table| table.live_columns().any(|(_, column)| column.name == *name)) {
                let message = format!("FORCE column \"{name}\" not referenced by COPY");
                return Error::new(SqlState::INVALID_COLUMN_REFERENCE, message);
            }
            let relation = table.map_or(String::new(), |table| format!(" of relation \"{}\"", table.name));
            Error::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\"{relation} does not exist"))
        })
    };
    let mut positions = Vec::new();
    for name in listed {
        let position = position(name)?;
        if positions.contains(&position) {
            return Err(Error::new(SqlState::DUPLICATE_COLUMN, format!("column \"{name}\" specified more than once")));
        }
        positions.push(position);
    }
    Ok(positions)
}

fn copy_format(copy: &CopyTree) -> Result<CopyFormat> {
    let named = copy.options.iter().rev().find(|(name, _)| name == "format");
    let Some((name, value)) = named else { return Ok(CopyFormat::Text) };
    match text(name, value)?.as_str() {
        "text" => Ok(CopyFormat::Text),
        "csv" => Ok(CopyFormat::Csv),
        "binary" => Ok(CopyFormat::Binary),
        other => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("COPY format \"{other}\" not recognized"))),
    }
}

fn text(name: &str, value: &CopyOptionValue) -> Result<String> {
    match value {
        CopyOptionValue::Text(text) | CopyOptionValue::Word(text) => Ok(text.clone()),
        _ => Err(Error::new(SqlState::SYNTAX_ERROR, format!("{name} requires a parameter"))),
    }
}

fn one_byte(name: &str, value: &CopyOptionValue) -> Result<u8> {
    match text(name, value)?.as_bytes() {
        [byte] if byte.is_ascii() => Ok(*byte),
        _ => Err(Error::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            format!("COPY {} must be a single one-byte character", name.replace('_', " ")),
        )),
    }
}

/// HEADER MATCH.
fn is_match(value: &CopyOptionValue) -> bool {
    matches!(value, CopyOptionValue::Text(text) | CopyOptionValue::Word(text) if text.eq_ignore_ascii_case("match"))
}

fn is_on(name: &str, value: &CopyOptionValue) -> Result<bool> {
    match value {
        CopyOptionValue::None => Ok(true),
        value => match text(name, value)?.to_lowercase().as_str() {
            "true" | "on" | "1" => Ok(true),
            "false" | "off" | "0" => Ok(false),
            _ => {
                let or_match = if name == "header" { " or \"match\"" } else { "" };
                Err(Error::new(SqlState::SYNTAX_ERROR, format!("{name} requires a Boolean value{or_match}")))
            }
        },
    }
}

fn check(options: &CopyOptions) -> Result<()> {
    let invalid = |message: &str| Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
    if matches!(options.delimiter, b'\n' | b'\r') {
        return invalid("COPY delimiter cannot be newline or carriage return");
    }
    if options.null.contains(['\n', '\r']) {
        return invalid("COPY null representation cannot use newline or carriage return");
    }
    let is_special = |byte: u8| {
        [b'\n', b'\r', options.delimiter].contains(&byte) || options.format == CopyFormat::Csv && byte == options.quote
    };
    if options.default.as_ref().is_some_and(|default| *default == options.null || default.bytes().any(is_special)) {
        let message = "COPY DEFAULT must differ from NULL, and have no delimiter, quote or line end";
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    if options.format == CopyFormat::Csv && options.delimiter == options.quote {
        return invalid("COPY delimiter and quote must be different");
    }
    if options.format == CopyFormat::Text
        && (options.delimiter.is_ascii_alphanumeric() || b"\\.".contains(&options.delimiter))
    {
        return invalid(&format!("COPY delimiter cannot be \"{}\"", char::from(options.delimiter)));
    }
    if options.format == CopyFormat::Binary && options.encoding != Encoding::Utf8 {
        return Err(Error::unsupported("ENCODING in BINARY mode").with_hint("Text in the binary format is UTF-8."));
    }
    if options.format == CopyFormat::Binary && options.header {
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot specify HEADER in BINARY mode"));
    }
    if options.null.bytes().any(|byte| byte == options.delimiter) {
        let message = "COPY delimiter must not appear in the NULL specification";
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    if options.format == CopyFormat::Csv && options.null.bytes().any(|byte| byte == options.quote) {
        let message = "CSV quote character must not appear in the NULL specification";
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    Ok(())
}
