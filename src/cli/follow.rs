//! `distdb backup --follow`, and the restores of what it has saved.

use super::{backup::save_logical, complain, progress::with_bar, say, show, store::Location, table::printable};
use crate::{
    Error, Result,
    base::system_time,
    env::shutdown,
    node::backup::{
        Rules,
        logical::{
            ExportOptions, Post,
            changes::{self, FollowOptions, Moment, Notice, Replay, SharedPost},
            past_micros,
        },
        store::Store,
    },
};
use clap::{Args, value_parser};

/// The arguments of a continuous backup.
#[derive(Args)]
pub struct FollowFlags {
    /// Keep running, and save the changes of Raft tables every few seconds for `restore --to`; implies --logical
    #[arg(long, conflicts_with_all = ["as_of", "skip_unavailable"])]
    pub follow: bool,
    /// With --follow: how often changes are saved
    #[arg(long, value_name = "SECONDS", requires = "follow", default_value_t = 3, value_parser = value_parser!(u16).range(1..=300))]
    interval: u16,
    /// With --follow: make a full backup when the last one is this old
    #[arg(long, value_name = "SECONDS", requires = "follow", default_value_t = 86_400, value_parser = value_parser!(u32).range(1..))]
    full_every: u32,
}

impl FollowFlags {
    /// Runs until SIGINT or SIGTERM.
    pub fn run(&self, store: &Store, rules: Rules, post: SharedPost<'_>) -> Result<()> {
        shutdown::install().map_err(|error| Error::io("cannot wait for signals", error))?;
        let (interval_seconds, full_every_seconds) = (self.interval.into(), self.full_every.into());
        let options = FollowOptions { interval_seconds, full_every_seconds, starts_over: rules.starts_over };
        let save_all = |post: Post<'_>| save_logical(store, rules, &ExportOptions::default(), post).map(drop);
        changes::follow(store, options, post, &save_all, &|notice| match notice {
            Notice::Progress(text) => show(&format!("{text}\n")),
            Notice::Warning(warning) => warn(&warning),
        })
    }
}

/// The names of tables in it may have control characters.
pub fn warn(warning: &Error) {
    let shown = Error::new(warning.state(), printable(warning.message()));
    let shown = warning.detail().into_iter().fold(shown, |shown, detail| shown.with_detail(printable(detail)));
    complain(&say("warning", &warning.hint().into_iter().fold(shown, |shown, hint| shown.with_hint(hint))));
}

/// The state at a time, or else at the end of the changes that continue `backups`. `None` if a full backup is to be restored as it is.
pub fn replay(location: &Location, backups: &[String], time: Option<&str>) -> Result<Option<Replay>> {
    let Location { store, backup } = location;
    let (moment, what) = match time.map(past_micros).transpose()? {
        Some(micros) => (Some(Moment::at(store, backups, micros)?), ""),
        None if backup.is_some() => return Ok(None),
        None => (Moment::latest(store, backups)?, ", the latest moment that the backup covers"),
    };
    let Some(moment) = moment else { return Ok(None) };
    show(&format!("restoring to {}{what}\n", system_time::show(moment.micros)));
    let replay = with_bar("reading changes", |watch| Replay::prepare(moment, watch))?;
    replay.warnings.iter().for_each(warn);
    Ok(Some(replay))
}
