//! The settings of a session at one time.

use super::{Entry, MODES, Modes, Settings};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

/// Cheap to make: it shares its parts with the session until that changes them. See [`Settings::restore`].
pub struct SettingValues {
    pub(super) entries: Rc<BTreeMap<String, Entry>>,
    pub(super) custom: Rc<BTreeSet<String>>,
    pub(super) modes: Modes,
}

impl SettingValues {
    /// The settings that have another value now, with that value, by their names in lower case.
    pub fn differences(&self, now: &Settings) -> BTreeMap<String, String> {
        let mut differences = BTreeMap::new();
        self.for_each_change(now, |name, value| {
            let before = self.entries.get(name).map(|entry| entry.value.as_str()).or_else(|| now.initial_value(name));
            if before.unwrap_or_default() != value {
                differences.insert(name.to_ascii_lowercase(), value.to_owned());
            }
        });
        differences
    }

    /// Visits the name and the current value of each setting that has changed since.
    pub fn for_each_change(&self, now: &Settings, mut visit: impl FnMut(&str, &str)) {
        let mut show = |name: &str| visit(name, now.value(name).unwrap_or_default());
        if self.modes != now.modes {
            MODES.into_iter().for_each(&mut show);
        }
        if Rc::ptr_eq(&self.entries, &now.entries) {
            return;
        }
        for (name, entry) in now.entries.iter() {
            if self.entries.get(name).is_none_or(|before| before.value != entry.value) {
                show(name);
            }
        }
        self.entries.keys().filter(|name| !now.entries.contains_key(*name)).for_each(|name| show(name));
    }
}
