//! Gathers the settings from flags, variables and the configuration file.

use super::{ENCODE_ALL, Machine, NodeConfig, Origin, PASSWORD, SETTINGS, Setting, Value, invalid, parse, variable};
use crate::Result;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

/// Reads the file named by `--config` or `DISTDB_CONFIG`, the environment and the machine, and validates it all.
///
/// `flags` holds what the command line gave, by key. Also returns notes: things that look like mistakes but are none for
/// certain, as a `DISTDB_*` variable that means nothing.
pub fn load(flags: BTreeMap<&'static str, String>, file: Option<PathBuf>) -> Result<(NodeConfig, Vec<String>)> {
    if std::env::var_os(PASSWORD).is_some_and(|password| password.to_str().is_none()) {
        return Err(invalid(format!("{PASSWORD} is not UTF-8")).with_hint("Choose a password that is."));
    }
    let variables = variables();
    let file = text_of(file, &variables)?;
    resolve(flags, &variables, file, Machine::read())
}

/// The same where only these settings matter, each with what the command line gave for it. The others may have any value; a
/// configuration file must be readable all the same.
pub fn load_some<const N: usize>(settings: [(&'static str, Option<String>); N]) -> Result<NodeConfig> {
    let keys = settings.each_ref().map(|(key, _)| *key);
    let flags = settings.into_iter().filter_map(|(key, text)| Some((key, text?))).collect();
    let variables = variables();
    let (mut values, _) = layers(flags, &variables, text_of(None, &variables)?)?;
    values.retain(|key, _| keys.contains(key));
    let mut config = parse::validate_some(&values, &Machine::read(), &keys)?;
    if keys.contains(&"password_file") {
        take_password(&mut config, &variables)?;
    }
    Ok(config)
}

fn take_password(config: &mut NodeConfig, variables: &[(String, String)]) -> Result<()> {
    if let Some((_, password)) = variables.iter().find(|(name, text)| name == PASSWORD && !text.is_empty())
        && config.password.replace(password.as_str().into()).is_some()
    {
        return Err(invalid(format!("both {PASSWORD} and a password file are given")).with_hint("Leave one out."));
    }
    Ok(())
}

/// The `DISTDB_*` variables, with what they say.
fn variables() -> Vec<(String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(name, _)| name.starts_with("DISTDB_"))
        .collect()
}

/// Name and text of the configuration file.
fn text_of(file: Option<PathBuf>, variables: &[(String, String)]) -> Result<Option<(String, String)>> {
    let named = variables.iter().find(|(name, _)| name == "DISTDB_CONFIG").map(|(_, file)| PathBuf::from(file));
    file.or(named).map(|path| Ok((path.display().to_string(), read(&path)?))).transpose()
}

fn read(path: &Path) -> Result<String> {
    let bytes = std::fs::read(path).map_err(|cause| {
        invalid(format!("cannot read the configuration file {}: {cause}", path.display()))
            .with_hint(
                "Give an existing file to --config (or DISTDB_CONFIG), or leave it out: every setting has a default.",
            )
            .with_cause(cause)
    })?;
    parse::decode(&path.display().to_string(), &bytes)
}

/// The layers on top of each other, then each value checked once.
pub(super) fn resolve(
    flags: BTreeMap<&'static str, String>,
    variables: &[(String, String)],
    file: Option<(String, String)>,
    machine: Machine,
) -> Result<(NodeConfig, Vec<String>)> {
    let (values, mut notes) = layers(flags, variables, file)?;
    let mut config = parse::validate(&values, &machine)?;
    config.encode_all = variables.iter().any(|(name, _)| name == ENCODE_ALL);
    take_password(&mut config, variables)?;
    if config.cores > machine.cores {
        notes.push(format!("{} shards share {} processors: expect lower throughput", config.cores, machine.cores));
    }
    Ok((config, notes))
}

fn layers(
    flags: BTreeMap<&'static str, String>,
    variables: &[(String, String)],
    file: Option<(String, String)>,
) -> Result<(BTreeMap<&'static str, Value>, Vec<String>)> {
    let mut values = BTreeMap::new();
    if let Some((name, text)) = file {
        parse::file(&name, &text, &mut values)?;
    }
    let mut notes = Vec::new();
    let no_settings = ["DISTDB_CONFIG", "DISTDB_BACKUP_KEY", PASSWORD, ENCODE_ALL];
    for (name, text) in variables.iter().filter(|(name, _)| !no_settings.contains(&name.as_str())) {
        match SETTINGS.iter().find(|setting| variable(setting.key) == *name) {
            Some(Setting { key, .. }) => {
                values.insert(*key, Value { key, text: text.clone(), origin: Origin::Variable });
            }
            None => notes.push(format!(
                "{name} is set and means nothing to distdb{}",
                parse::nearest(name, variable).map_or(String::new(), |near| format!("; did you mean {near}?"))
            )),
        }
    }
    for (key, text) in flags {
        values.insert(key, Value { key, text, origin: Origin::Flag });
    }
    Ok((values, notes))
}
