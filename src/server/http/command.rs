//! The commands that `distdb token`, `node`, `partition`, `setting` and `backup` send to a node.

use super::parameters::percent_decode;
use crate::{
    base::{system_time, text::Style, time::Timestamp},
    coordinator::ExportOptions,
};

/// What `distdb partition rebuild` asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RebuildOptions {
    /// `None`: all that are lost.
    pub partition: Option<u32>,
    pub is_dry_run: bool,
    pub accepts_data_loss: bool,
    /// Rebuilds nothing, but empties the list of rolled-back transactions.
    pub dismisses_rollbacks: bool,
}

/// A request of `distdb backup --follow`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowStep {
    /// `POST /backup/follow[?create=BOOLEAN]`
    Begin { creates: bool },
    /// `POST /backup/changes?stored=POSITION[&sample=BOOLEAN]`
    Read { stored: Timestamp, samples: bool },
    /// `POST /backup/unfollow[?drop=BOOLEAN]`
    End { drops: bool },
}

/// A command. The listener parses it and the node carries it out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// `POST /cluster/token`
    CreateToken,
    /// `POST /cluster/remove?node=NAME`
    RemoveNode { node: String },
    /// `POST /cluster/replace?node=NAME`
    ReplaceNode { node: String },
    /// `POST /cluster/move?partition=NUMBER&from=NODE/CORE&to=NODE/CORE`
    MovePartition { partition: u32, from: String, to: String },
    /// `POST /cluster/split?partition=NUMBER`
    SplitPartition { partition: u32 },
    /// `POST /cluster/merge?partition=NUMBER&into=NUMBER`
    MergePartition { partition: u32, into: u32 },
    /// `POST /cluster/rebuild[?partition=NUMBER&dry_run=BOOLEAN&accept_data_loss=BOOLEAN&dismiss_rollbacks=BOOLEAN]`
    RebuildPartitions(RebuildOptions),
    /// `POST /cluster/set?name=NAME&value=NUMBER`, `POST /cluster/reset?name=NAME`
    Set { name: String, value: Option<u64> },
    /// `POST /files/hold`
    HoldFiles,
    /// `POST /files/keep?hold=NAME`
    KeepFiles { hold: String },
    /// `POST /files/release?hold=NAME`
    ReleaseFiles { hold: String },
    /// `POST /backup/begin[?skip_unavailable=BOOLEAN&as_of=TIME]`
    BeginBackup(ExportOptions),
    /// `POST /backup/read?backup=NAME&page=NUMBER`
    ReadBackup { backup: String, page: u64 },
    /// `POST /backup/end?backup=NAME&stored=BOOLEAN`
    EndBackup { backup: String, is_stored: bool },
    /// A [`FollowStep`] with `slot=NAME&reader=NAME`
    Follow { slot: String, reader: String, step: FollowStep },
}

impl Command {
    /// The command of a path; `None` if it is none, or lacks something.
    pub(super) fn parse(path: &str, query: &str) -> Option<Command> {
        let value = |name: &str| {
            let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
            pairs.into_iter().find(|(key, _)| *key == name).map(|(_, value)| value.to_string())
        };
        let flag = |name: &str| value(name).map_or(Some(false), |value| value.parse().ok());
        let follow = |step| Some(Command::Follow { slot: value("slot")?, reader: value("reader")?, step });
        match path {
            "/cluster/token" => Some(Command::CreateToken),
            "/files/hold" => Some(Command::HoldFiles),
            "/files/keep" => Some(Command::KeepFiles { hold: value("hold")? }),
            "/files/release" => Some(Command::ReleaseFiles { hold: value("hold")? }),
            "/backup/begin" => {
                let as_of_micros = value("as_of").map_or(Some(None), |text| time(&text).map(Some))?;
                Some(Command::BeginBackup(ExportOptions { skips_unavailable: flag("skip_unavailable")?, as_of_micros }))
            }
            "/backup/read" => {
                Some(Command::ReadBackup { backup: value("backup")?, page: value("page")?.parse().ok()? })
            }
            "/backup/end" => {
                Some(Command::EndBackup { backup: value("backup")?, is_stored: value("stored")?.parse().ok()? })
            }
            "/backup/follow" => follow(FollowStep::Begin { creates: flag("create")? }),
            "/backup/changes" => {
                follow(FollowStep::Read { stored: Timestamp(value("stored")?.parse().ok()?), samples: flag("sample")? })
            }
            "/backup/unfollow" => follow(FollowStep::End { drops: flag("drop")? }),
            "/cluster/remove" => Some(Command::RemoveNode { node: value("node")? }),
            "/cluster/replace" => Some(Command::ReplaceNode { node: value("node")? }),
            "/cluster/move" => Some(Command::MovePartition {
                partition: value("partition")?.parse().ok()?,
                from: value("from")?,
                to: value("to")?,
            }),
            "/cluster/merge" => Some(Command::MergePartition {
                partition: value("partition")?.parse().ok()?,
                into: value("into")?.parse().ok()?,
            }),
            "/cluster/split" => Some(Command::SplitPartition { partition: value("partition")?.parse().ok()? }),
            "/cluster/rebuild" => Some(Command::RebuildPartitions(RebuildOptions {
                partition: value("partition").map(|number| number.parse()).transpose().ok()?,
                is_dry_run: flag("dry_run")?,
                accepts_data_loss: flag("accept_data_loss")?,
                dismisses_rollbacks: flag("dismiss_rollbacks")?,
            })),
            "/cluster/set" => Some(Command::Set { name: value("name")?, value: Some(value("value")?.parse().ok()?) }),
            "/cluster/reset" => Some(Command::Set { name: value("name")?, value: None }),
            _ => None,
        }
    }
}

/// A URL-encoded time, in microseconds since the Unix epoch. Without a zone it is in UTC.
fn time(encoded: &str) -> Option<i64> {
    let text = String::from_utf8(percent_decode(&encoded.replace('+', " ")).ok()?).ok()?;
    system_time::parse(&text, &Style::default()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_read() {
        assert_eq!(Command::parse("/cluster/token", ""), Some(Command::CreateToken));
        let node = "node1".to_string();
        assert_eq!(Command::parse("/cluster/remove", "x=1&node=node1"), Some(Command::RemoveNode { node }));
        let moving = Command::parse("/cluster/move", "partition=7&from=a/0&to=b/1");
        assert_eq!(moving, Some(Command::MovePartition { partition: 7, from: "a/0".into(), to: "b/1".into() }));
        let splitting = Command::parse("/cluster/split", "partition=7");
        assert_eq!(splitting, Some(Command::SplitPartition { partition: 7 }));
        let merging = Command::parse("/cluster/merge", "partition=7&into=8");
        assert_eq!(merging, Some(Command::MergePartition { partition: 7, into: 8 }));
        let hold = "12ab".to_string();
        assert_eq!(Command::parse("/files/release", "hold=12ab"), Some(Command::ReleaseFiles { hold }));
        let past = ExportOptions { as_of_micros: Some(86_400_000_001), ..ExportOptions::default() };
        let begun = Command::parse("/backup/begin", "as_of=1970-01-02+02:00:00.000001%2B02");
        assert_eq!(begun, Some(Command::BeginBackup(past)));
        for (path, query) in [
            ("/backup/begin", "as_of="),
            ("/backup/begin", "as_of=now"),
            ("/files/keep", ""),
            ("/cluster/remove", ""),
            ("/cluster/move", "partition=x&from=a/0&to=b/1"),
            ("/cluster/set", "name=replace_after&value=-1"),
            ("/health", ""),
        ] {
            assert_eq!(Command::parse(path, query), None, "{path}?{query}");
        }
    }
}
