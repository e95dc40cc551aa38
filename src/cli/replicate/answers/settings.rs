//! Gives new sessions of the target the settings that they have in the source.
//!
//! Everything is stored for the target's database, so that its other databases stay as they are.

use crate::{
    Result,
    base::text::name_list::schema_names,
    cli::{
        pg::{Connection, identifier, literal},
        replicate::{
            Options, refusal, samples,
            schema::{Item, Kind},
            servers::{Servers, Source},
            state::List,
            tell, value, values,
        },
    },
};
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::xxh3_64;

/// The settings that decide what a statement returns, or whether it fails.
const DECISIVE: &str = "timezone timezone_abbreviations datestyle intervalstyle extra_float_digits bytea_output array_nulls \
    search_path default_text_search_config default_transaction_isolation default_transaction_deferrable lc_monetary \
    lc_numeric lc_time standard_conforming_strings backslash_quote transform_null_equals quote_all_identifiers row_security \
    check_function_bodies session_replication_role gin_fuzzy_search_limit createrole_self_grant statement_timeout \
    lock_timeout transaction_timeout idle_in_transaction_session_timeout idle_session_timeout plpgsql.variable_conflict \
    plpgsql.check_asserts plpgsql.extra_errors pg_trgm.similarity_threshold pg_trgm.word_similarity_threshold \
    pg_trgm.strict_word_similarity_threshold";
/// The roles that an application may log in as. A provider's own roles are superusers.
const IS_USER: &str = "rolcanlogin AND has_database_privilege(r.oid, current_database(), 'CONNECT')";
/// After all definitions, since a value can name one.
const PHASE: u8 = u8::MAX;
const OF_SERVER: &str = " of the server";

/// A value of ALTER DATABASE or ALTER ROLE.
struct Stored {
    /// Empty for all roles.
    role: String,
    is_for_database: bool,
    /// Its role may be the application's.
    is_used: bool,
    name: String,
    value: String,
}

fn stored(connection: &mut Connection) -> Result<Vec<Stored>> {
    let rows = connection.texts(&format!(
        "SELECT rolname, setdatabase <> 0, {IS_USER} AND (NOT rolsuper OR rolname = session_user \
         OR r.oid IN (SELECT relowner FROM pg_class WHERE oid >= 16384)), entry \
         FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole, unnest(setconfig) entry \
         WHERE setdatabase = 0 OR setdatabase = (SELECT oid FROM pg_database WHERE datname = current_database()) \
         ORDER BY setrole, setdatabase, entry"
    ))?;
    let parse = |[role, is_for_database, is_used, entry]: [String; 4]| {
        let (name, value) = entry.split_once('=')?;
        let (is_for_database, is_used) = (is_for_database == "t", is_used == "t");
        Some(Stored { role, is_for_database, is_used, name: name.to_lowercase(), value: value.into() })
    };
    Ok(rows.into_iter().filter_map(parse).collect())
}

fn is_custom(name: &str) -> bool {
    name.contains('.') && !name.starts_with("distdb.")
}

fn is_decisive(name: &str) -> bool {
    is_custom(name) || DECISIVE.split(' ').any(|it| it == name)
}

/// The hashes of the source's decisive settings, by their names for the user.
pub fn fingerprint(servers: &Servers, source: &mut Source) -> Result<BTreeMap<String, String>> {
    let mut found = BTreeMap::new();
    for it in stored(&mut source.connection)?.into_iter().filter(|it| is_decisive(&it.name)) {
        let holder = if it.role.is_empty() { "all roles".to_owned() } else { format!("role {}", it.role) };
        let place = if it.is_for_database { " in the database" } else { "" };
        found.insert(format!("{} of {holder}{place}", it.name), it.value);
    }
    let query = "SELECT lower(name), setting FROM pg_catalog.pg_settings \
        WHERE source NOT IN ('client', 'session', 'user', 'database', 'database user', 'global')";
    for [name, value] in servers.plain_sessions()?.0.texts(query)? {
        found.extend(is_decisive(&name).then(|| (name + OF_SERVER, value)));
    }
    found.values_mut().for_each(|value| *value = format!("{:016x}", xxh3_64(value.as_bytes())));
    Ok(found)
}

/// The stream has no settings, so this fails if one has changed since the copy, unless the options accept that.
pub fn require_same(servers: &Servers, source: &mut Source, target: &mut Connection, options: &Options) -> Result<()> {
    let entries = List::SETTINGS.load(target)?;
    // Release 0.4 stored none.
    if entries.is_empty() {
        return Ok(());
    }
    let before =
        BTreeMap::from_iter(entries.as_chunks::<2>().0.iter().map(|[name, hash]| (name.clone(), hash.clone())));
    let now = fingerprint(servers, source)?;
    let has_changed = |name: &&str| match (before.get(*name), now.get(*name)) {
        (Some(before), Some(now)) => before != now,
        // A role or a URL can hide the server's value.
        _ => !name.ends_with(OF_SERVER),
    };
    let changed = BTreeSet::from_iter(before.keys().chain(now.keys()).map(String::as_str).filter(has_changed));
    if changed.is_empty() {
        return Ok(());
    }
    let message = format!("settings of the source have changed since the copy: {}", Vec::from_iter(changed).join("; "));
    if !options.accepts_differences {
        return Err(refusal(message).with_hint(
            "Undo the change. Or make it in the target too, with ALTER DATABASE or ALTER ROLE, and give --accept-differences.",
        ));
    }
    tell(format!("warning: {message}"));
    Ok(())
}

/// The items that store the settings, or say why one cannot be stored. `definitions` show which custom settings are read.
pub fn items(servers: &Servers, source: &mut Source, definitions: &[Item], has_owners: bool) -> Result<Vec<Item>> {
    let (stored, database) = (stored(&mut source.connection)?, identifier(&source.target_database));
    let has_local =
        |role: &str, name: &str| stored.iter().any(|it| it.is_for_database && it.role == role && it.name == name);
    let mut items = Vec::new();
    for it in &stored {
        let is_effective = it.is_for_database || it.is_used && is_decisive(&it.name) && !has_local(&it.role, &it.name);
        if !has_owners && !it.role.is_empty() {
            if is_effective && it.is_used && is_decisive(&it.name) {
                let object = format!("the setting {} of role {}", it.name, it.role);
                items.push(Item::new(PHASE, Kind::Difference, &object, "--no-owner leaves it out"));
            }
        // A dump has those of the database.
        } else if is_effective && (source.postgres_version.is_some() || !it.is_for_database) {
            let kind = if it.is_for_database { Kind::Prepare } else { Kind::Setting };
            items.push(item(kind, &database, &it.role, &it.name, &it.value));
        }
    }
    let mut names = BTreeSet::from_iter(DECISIVE.split(' ').map(str::to_owned));
    let read = definitions.iter().flat_map(|item| item.text.split("current_setting('").skip(1));
    names.extend(read.filter_map(|rest| Some(rest.split_once('\'')?.0.to_lowercase())).filter(|it| is_custom(it)));
    names.extend(stored.iter().filter(|it| it.role.is_empty() && is_custom(&it.name)).map(|it| it.name.clone()));
    // The file also has the settings of extensions, which only pg_settings knows.
    let in_file =
        "SELECT lower(name) FROM pg_file_settings WHERE name LIKE '%.%' AND name NOT IN (SELECT name FROM pg_settings)";
    names.extend(samples::ask(source, in_file)?.into_iter().flatten().flatten().flatten());
    names.retain(|name| !has_local("", name));
    items.extend(server_items(servers, source, &stored, &names)?);
    Ok(items)
}

/// For the settings that a role without values of its own gets from the source's server.
fn server_items(
    servers: &Servers,
    source: &mut Source,
    stored: &[Stored],
    names: &BTreeSet<String>,
) -> Result<Vec<Item>> {
    let (mut theirs, mut ours) = servers.plain_sessions()?;
    let (user, database) = (value(&mut theirs, "SELECT session_user")?, identifier(&source.target_database));
    let mut from_url = values(&mut theirs, "SELECT lower(name) FROM pg_catalog.pg_settings WHERE source = 'client'")?;
    // In distdb, stored values have that source too.
    from_url.retain(|_| source.postgres_version.is_some());
    let users = format!("SELECT rolname FROM pg_roles r WHERE {IS_USER} AND (NOT rolsuper OR rolname = session_user)");
    let (users, in_target) = (values(&mut source.connection, &users)?, self::stored(&mut ours)?);
    let mut items = Vec::new();
    for name in names {
        let stored_for = |role: &str| stored.iter().find(|it| it.role == role && it.name == *name);
        let current = format!("SELECT pg_catalog.current_setting({}, true)", literal(name));
        let wanted = match stored_for(&user).is_some() || from_url.contains(name) {
            false => theirs.query(&current)?.into_iter().flatten().next().flatten(),
            true => match stored_for("").map(|it| it.value.clone()) {
                // A custom setting need not have a value.
                None if !name.contains('.') && users.iter().any(|role| stored_for(role).is_none()) => {
                    let why =
                        format!("role {user} or the URL hides the server's value; store it with ALTER DATABASE there");
                    items.push(Item::new(PHASE, Kind::Difference, &format!("the setting {name}"), &why));
                    None
                }
                found => found,
            },
        };
        // The role of the target's session may hide that server's value too.
        let is_hidden = in_target.iter().any(|it| !it.role.is_empty() && it.name == *name);
        if let Some(wanted) = wanted
            && (is_hidden || value(&mut ours, &current)? != wanted)
        {
            items.push(item(Kind::Setting, &database, "", name, &wanted));
        }
    }
    Ok(items)
}

/// `role` is empty for all roles.
fn item(kind: Kind, database: &str, role: &str, name: &str, value: &str) -> Item {
    let object = format!("the setting {name}{}{role}", if role.is_empty() { "" } else { " of role " });
    // The target would store it like any custom setting.
    if name == "plpgsql.variable_conflict" && value != "error" {
        return Item::new(PHASE, Kind::Difference, &object, "distdb heeds only #variable_conflict in a routine");
    }
    let list = schema_names(value).filter(|_| name == "search_path").unwrap_or_else(|| vec![value.to_owned()]);
    let list = if list.is_empty() { literal("") } else { Vec::from_iter(list.iter().map(|it| literal(it))).join(", ") };
    let set = format!("DATABASE {database} SET {} TO {list}", identifier(name));
    if role.is_empty() {
        return Item::new(PHASE, kind, &object, &format!("ALTER {set}"));
    }
    let (text, role) = (literal(role), identifier(role));
    let create = format!(
        "BEGIN IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = {text}) THEN CREATE ROLE {role}; END IF; END"
    );
    Item::new(PHASE, kind, &object, &format!("DO {}; ALTER ROLE {role} IN {set}", literal(&create)))
}
