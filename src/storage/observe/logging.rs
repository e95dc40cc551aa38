//! Log lines: text on standard error, and the filter that selects them.

use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
};
use std::io::{IsTerminal, Write};
use tracing_subscriber::{EnvFilter, filter::LevelFilter, fmt};

/// The crates below `distdb`. A line's target begins with the name of the crate that wrote it.
const CRATES: [&str; 8] = ["base", "catalog", "storage", "exec", "optimizer", "sql", "shard", "coordinator"];

/// Sends log lines of this level and above to standard error. `level` is error, warn, info, debug, trace or off, or
/// directives such as `info,distdb::storage=debug`. Later calls in the same process change nothing.
pub fn init(level: &str) -> Result<()> {
    init_with(level, std::io::stderr, std::io::stderr().is_terminal())
}

/// [`init`] with another destination. A line that cannot be written is lost.
pub fn init_with<W: Write + 'static>(level: &str, writer: fn() -> W, with_colour: bool) -> Result<()> {
    let lines = fmt().with_writer(writer).with_ansi(with_colour).with_target(false);
    // The subscriber would report a failed write with `eprintln!`, which panics when standard error is what failed.
    let lines = lines.log_internal_errors(false).with_env_filter(parse(level)?);
    // Fails only when a test or the program around the library has installed a subscriber.
    let _ = lines.try_init();
    Ok(())
}

/// Parses a filter. `warning` is accepted for `warn`.
pub fn parse(filter: &str) -> Result<EnvFilter> {
    let invalid = || {
        Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("\"{filter}\" is not a log filter"))
            .with_hint("Use error, warn, info, debug, trace or off, or directives such as info,distdb::storage=debug.")
    };
    let directives = filter.split(',').map(str::trim).filter(|directive| !directive.is_empty());
    let directives: Option<Vec<String>> = directives.map(directive).collect();
    let directives = directives.filter(|directives| !directives.is_empty()).ok_or_else(invalid)?;
    let for_crates = directives.iter().flat_map(|directive| in_lower_crates(directive));
    let all: Vec<String> = for_crates.chain(directives.iter().cloned()).collect();
    EnvFilter::builder().parse(all.join(",")).map_err(|_| invalid())
}

/// Users name a module by its path in `distdb`, whichever crate defines it: `distdb::env` also means `distdb_storage::env`.
/// A plain `distdb` needs no copies, because a target matches by its prefix.
fn in_lower_crates(directive: &str) -> impl Iterator<Item = String> {
    let rest = directive.strip_prefix("distdb::");
    rest.into_iter().flat_map(|rest| CRATES.map(|name| format!("distdb_{name}::{rest}")))
}

/// `EnvFilter` takes any unknown word for the name of a module, so a mistyped level would silence the log: `None` for those.
fn directive(text: &str) -> Option<String> {
    let (target, level) = text.split_at(text.rfind('=').map_or(0, |at| at + 1));
    if level.eq_ignore_ascii_case("warning") {
        return Some(format!("{target}warn"));
    }
    let names_target = text == "distdb" || text.contains("::") || text.contains(['=', '[']);
    (names_target || text.parse::<LevelFilter>().is_ok()).then(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::{CRATES, parse};
    use tracing::Level;
    use tracing_subscriber::{Registry, layer::SubscriberExt};

    #[test]
    fn a_module_is_selected_by_its_path_in_distdb() {
        let enabled = |filter: &str| {
            tracing::subscriber::with_default(Registry::default().with(parse(filter).unwrap()), || {
                [
                    tracing::enabled!(Level::DEBUG),
                    tracing::enabled!(target: "distdb_storage::storage::log", Level::DEBUG),
                    tracing::enabled!(target: "distdb_shard::tablet::raft", Level::DEBUG),
                    tracing::enabled!(target: "distdb::node::serve", Level::DEBUG),
                ]
            })
        };
        assert_eq!(enabled("info"), [false; 4]);
        assert_eq!(enabled("info,distdb::observe=debug"), [true, false, false, false]);
        assert_eq!(enabled("info,distdb::storage=debug"), [false, true, false, false]);
        assert_eq!(enabled("distdb::tablet::raft,distdb::node=debug"), [false, false, true, true]);
        assert_eq!(enabled("distdb=debug,distdb::storage=warn"), [true, false, true, true]);
    }

    #[test]
    fn every_crate_is_known() {
        let folders = std::fs::read_dir(crate::base::golden::repository().join("src")).unwrap().map(Result::unwrap);
        let crates = folders.filter(|folder| folder.path().join("Cargo.toml").exists());
        let mut found: Vec<String> = crates.map(|folder| folder.file_name().into_string().unwrap()).collect();
        let mut known = CRATES;
        found.sort();
        known.sort();
        assert_eq!(found, known);
    }

    #[test]
    fn levels_and_directives_are_understood_and_others_explained() {
        for filter in ["info", "WARN", "off", "warn,distdb::storage=debug", "distdb::storage", "info, quinn=debug"] {
            assert!(parse(filter).is_ok(), "{filter}");
        }
        assert_eq!(parse("Warning").unwrap().to_string(), "warn");
        assert_eq!(parse("distdb=warning").unwrap().to_string(), "distdb=warn");
        for filter in ["distdb=loud", "verbose", "info,verbose", "", ","] {
            let error = parse(filter).unwrap_err();
            assert!(error.message().contains(filter) && error.hint().is_some(), "{error}");
        }
    }
}
