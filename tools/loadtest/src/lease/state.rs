//! What the testers on one data set know of each other, and the rules that admit another one. Nothing here does I/O.

use super::process::Process;
use crate::workload::manifest::Manifest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct State {
    pub holders: Vec<Holder>,
    pub data: Data,
}

/// The default is a data set that does not exist.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Data {
    /// Set once the tables exist.
    pub manifest: Option<Manifest>,
    /// The tables that loads have written to, whether or not they finished.
    pub tables: BTreeSet<String>,
    /// The number of generators that load it, and those that have begun and finished.
    pub parts: u32,
    pub begun: BTreeSet<u32>,
    pub finished: BTreeSet<u32>,
    /// Runs that have begun.
    pub runs: u64,
    /// Rows, transfers or increments that runs have certainly added.
    pub added: u64,
    /// The quorums that the table is known to have.
    pub quorums: Option<[String; 2]>,
    /// A tester wants the data kept, so the last generator must not drop it.
    pub is_kept: bool,
    /// The server may still be executing the writes of an earlier run.
    pub is_unsettled: bool,
}

/// A tester that works on the data set.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Holder {
    pub token: u64,
    pub process: Process,
    pub workload: String,
    pub generator: (u32, u32),
    /// Those of its run. They are options of the table, so generators must agree on them.
    pub quorums: Option<[String; 2]>,
    pub task: Task,
    /// The number of its run.
    pub run: u64,
    pub renewals: u64,
}

/// What a holder does. No tester is admitted during `Create` and `Drop`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Task {
    Create,
    Fill,
    Run,
    Drop,
}

/// What a tester has come for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    Load,
    LoadAndRun,
    Run,
    /// As `Run`, but tables without a state, which an earlier release has left, count as loaded.
    Adopt,
    Clean,
}

#[derive(Debug)]
pub enum Denial {
    /// Final if one of these testers is alive. With advice.
    Conflict(Vec<Holder>, String),
    /// Another generator is creating or dropping the tables.
    Wait,
    /// The data does not fit the request.
    Unfit(String),
}

impl State {
    pub fn holder(&mut self, token: u64) -> Option<&mut Holder> {
        self.holders.iter_mut().find(|holder| holder.token == token)
    }

    /// Adds a holder, and gives it its first task and the number of its run. `wanted` is what it would load.
    pub fn admit(&mut self, new: &Holder, intent: Intent, wanted: &Manifest) -> Result<(), Denial> {
        let (number, count) = new.generator;
        let advice = "Wait for it to end, or give each of N testers its own --generator, from 1/N to N/N";
        let advice = if intent == Intent::Clean { "Wait for it to end" } else { advice };
        self.exclude(|other| other.generator.0 == number || other.generator.1 != count, advice)?;
        let has_other_quorums =
            |other: &Holder| other.quorums.as_ref().zip(new.quorums.as_ref()).is_some_and(|(a, b)| a != b);
        self.exclude(has_other_quorums, "Give all generators the same --write-quorum and --read-quorum")?;
        if self.holders.iter().any(|other| matches!(other.task, Task::Create | Task::Drop)) {
            return Err(Denial::Wait);
        }
        if let Some(other) = self.data.manifest.as_ref().filter(|it| it.data_set != wanted.data_set) {
            let name = &other.data_set;
            return Err(Denial::Unfit(format!(
                "the folder holds the data set \"{name}\": clean its workload, or give another folder"
            )));
        }
        if intent == Intent::Adopt && self.data.parts == 0 {
            self.data = Data {
                manifest: Some(wanted.clone()),
                parts: 1,
                begun: [1].into(),
                finished: [1].into(),
                ..Data::default()
            };
        }
        let task = match intent {
            Intent::Load | Intent::LoadAndRun => self.begin_load(new, intent, wanted)?,
            Intent::Run | Intent::Adopt => self.check_loaded(new).map(|()| Task::Run)?,
            Intent::Clean => {
                self.data = self.data.emptied();
                Task::Drop
            }
        };
        self.holders.push(Holder { task, run: self.data.runs, ..new.clone() });
        self.data.runs += u64::from(!matches!(intent, Intent::Load | Intent::Clean));
        Ok(())
    }

    fn exclude(&self, conflicts: impl Fn(&Holder) -> bool, advice: &str) -> Result<(), Denial> {
        let others: Vec<Holder> = self.holders.iter().filter(|other| conflicts(other)).cloned().collect();
        if others.is_empty() { Ok(()) } else { Err(Denial::Conflict(others, advice.into())) }
    }

    /// Joins the load that other generators have begun, or else starts over.
    fn begin_load(&mut self, new: &Holder, intent: Intent, wanted: &Manifest) -> Result<Task, Denial> {
        let ((number, count), data, has_peers) = (new.generator, &mut self.data, !self.holders.is_empty());
        let is_finished = data.finished.contains(&number);
        let is_awaited = data.parts == count && !data.begun.contains(&number) && (has_peers || data.is_kept);
        // The next step of a sweep finds its rows loaded, and the other generators still at work.
        let is_back = intent == Intent::LoadAndRun && has_peers && data.has_rows_of(new.generator);
        match &data.manifest {
            Some(manifest) if manifest == wanted && is_awaited => {
                data.begun.insert(number);
                return Ok(if is_finished { Task::Run } else { Task::Fill });
            }
            Some(manifest) if manifest == wanted && is_back => return Ok(Task::Run),
            Some(manifest) if is_awaited => {
                return Err(Denial::Unfit(format!(
                    "other generators have loaded with {manifest}: give the same, or start over with `loadtest clean {} URL`",
                    new.workload
                )));
            }
            _ => {}
        }
        self.exclude(|_| true, "Loading again would drop its rows, so wait for it to end")?;
        self.data = Data { parts: count, begun: [number].into(), ..self.data.emptied() };
        Ok(Task::Create)
    }

    fn check_loaded(&self, new: &Holder) -> Result<(), Denial> {
        let (data, command) = (&self.data, format!("loadtest load {} URL", new.workload));
        if data.has_rows_of(new.generator) {
            return Ok(());
        }
        Err(Denial::Unfit(match (1..=data.parts).find(|part| !data.begun.contains(part)) {
            _ if data.parts == 0 => format!("nothing is loaded for this workload: run `{command}` first"),
            Some(part) => format!("a part is not loaded: run `{command} --generator {part}/{}` first", data.parts),
            None => format!("the load has not finished: if it was stopped, run `{command}` again"),
        }))
    }
}

impl Data {
    /// The description while the data is being dropped.
    pub fn emptied(&self) -> Data {
        Data { tables: self.tables.clone(), ..Data::default() }
    }

    fn has_rows_of(&self, (number, count): (u32, u32)) -> bool {
        let is_complete = self.finished.len() == self.parts as usize;
        self.manifest.is_some() && (is_complete || self.parts == count && self.finished.contains(&number))
    }
}
