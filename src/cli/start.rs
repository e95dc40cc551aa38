//! `distdb start`: a node, until it is told to stop.

use crate::{
    Result,
    config::{self, SETTINGS},
};
use clap::{Arg, ArgMatches, Args, FromArgMatches, parser::ValueSource};
use std::{collections::BTreeMap, path::PathBuf};

/// What `distdb start --help` says first.
pub const LONG_ABOUT: &str = "\
Start a node and serve until Ctrl-C or SIGTERM.

A node runs one shard per core. Each setting can be given as a flag (--pg-port 5433), as an environment variable \
(DISTDB_PG_PORT=5433) or in a TOML file (pg_port = 5433); flags override variables, and variables override the file. \
On shutdown, clients get 5 seconds to finish their transactions; a second signal stops the node at once. \
Without a password, a node serves clients on loopback only: a client acts as the role that it names, or else as the administrator. \
DISTDB_PASSWORD or --password-file sets the password of the administrator distdb; from then on every client authenticates, and --listen may serve other machines.

To bootstrap a cluster, start each node with an empty data directory and the same --join list, which names all of them. \
A list that names only the node itself turns the data directory of a single node into a cluster of one, and is refused with an empty one. More nodes can join later with a token \
(`distdb token create`). Every node of a cluster needs a certificate (`distdb cert`).";

const EXAMPLES: &str = "\
Examples:
  distdb start                                          all cores, ./data, ports 5433 and 8000
  distdb start --data-dir /srv/distdb --memory 4GiB
  distdb start --cores 2 --pg-port 15433 --http-port 18000 --port 15000
  DISTDB_DATA_DIR=/srv/distdb distdb start
  distdb start --password-file secret --listen 0.0.0.0  for other machines, with passwords and TLS
  distdb start --config distdb.toml                     with lines like: pg_port = 5433

A cluster: run this on each machine, with its own node name and address:
  distdb start --node-id node1 --host 10.0.0.1 --certs-dir certs --join 10.0.0.1:5000,10.0.0.2:5000,10.0.0.3:5000

Then:
  psql -h 127.0.0.1 -p 5433 distdb
  distdb status
  distdb stop
The console is at http://127.0.0.1:8000/.";

/// The arguments of `start`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Start {
    #[command(flatten)]
    settings: Settings,
    /// TOML file with settings [env: DISTDB_CONFIG]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

impl Start {
    /// Ends when the node has stopped.
    pub fn run(self) -> Result<()> {
        let (config, notes) = config::load(self.settings.0, self.config)?;
        super::start_logging(&config.log)?;
        for note in notes {
            tracing::warn!("{note}");
        }
        crate::node::run(config)
    }
}

/// The flags of [`SETTINGS`], by key, as text: `config` gives them their meaning.
pub struct Settings(pub BTreeMap<&'static str, String>);

impl Args for Settings {
    fn augment_args(command: clap::Command) -> clap::Command {
        command.args(SETTINGS.iter().map(|setting| {
            Arg::new(setting.key)
                .long(setting.flag)
                .value_name(setting.value)
                .allow_hyphen_values(true)
                .help(format!("{} [default: {}]", setting.help, setting.default))
        }))
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Settings::augment_args(command)
    }
}

impl FromArgMatches for Settings {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Settings, clap::Error> {
        let given = SETTINGS.iter().filter(|s| matches.value_source(s.key) == Some(ValueSource::CommandLine));
        Ok(Settings(given.filter_map(|s| Some((s.key, matches.get_one::<String>(s.key)?.clone()))).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.extend(Settings::from_arg_matches(matches)?.0);
        Ok(())
    }
}
