//! The settings that a plan depends on, in a form that is cheap to compare.

use crate::sql::settings::STYLE_SETTINGS;
use crate::{base::hash::FixedState, sql::plan::statistics::ExchangeMode};
use std::hash::{BuildHasher, Hash, Hasher};

/// A prepared statement is planned again when one of these changes.
const PLAN_SETTINGS: [&str; 7] = [
    "distdb.exchange",
    "distdb.row_programs",
    "distdb.shortcuts",
    "search_path",
    "role",
    "row_security",
    "session_authorization",
];

/// The values of the settings that the binder and the optimizer read. The parser reads none.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct PlannerSettings {
    hash: u64,
    plan: [String; PLAN_SETTINGS.len()],
    style: [String; STYLE_SETTINGS.len()],
    /// The user name that the client came with.
    login: String,
    /// Every statement asks for this.
    is_without_shortcuts: bool,
    forces_custom_plans: bool,
}

impl PlannerSettings {
    /// `text` gives the value of a setting.
    pub(super) fn read<'a>(text: impl Fn(&str) -> &'a str, login: &str) -> PlannerSettings {
        let plan = PLAN_SETTINGS.map(|name| text(name).to_owned());
        let style = STYLE_SETTINGS.map(|name| text(name).to_owned());
        let forces_custom_plans = text("plan_cache_mode") == "force_custom_plan";
        PlannerSettings {
            hash: FixedState.hash_one((&plan, &style, login, forces_custom_plans)),
            plan,
            style,
            login: login.to_owned(),
            is_without_shortcuts: text("distdb.shortcuts") == "off",
            forces_custom_plans,
        }
    }

    /// Whether plans follow the changes of a setting.
    pub fn covers(name: &str) -> bool {
        PLAN_SETTINGS.contains(&name)
    }

    /// Whether a statement that was prepared under `other` can keep its plan.
    #[inline]
    pub fn plans_like(&self, other: &PlannerSettings) -> bool {
        std::ptr::eq(self, other) || self.plan == other.plan
    }

    /// `distdb.exchange`.
    pub fn exchange_mode(&self) -> ExchangeMode {
        let [exchange, ..] = &self.plan;
        match exchange.as_str() {
            "off" => ExchangeMode::Off,
            "repartition" => ExchangeMode::Repartition,
            "broadcast" => ExchangeMode::Broadcast,
            _ => ExchangeMode::Auto,
        }
    }

    /// `distdb.row_programs`.
    pub fn has_row_programs(&self) -> bool {
        let [_, row_programs, ..] = &self.plan;
        row_programs != "off" && self.has_shortcuts()
    }

    /// `distdb.shortcuts`.
    #[inline]
    pub fn has_shortcuts(&self) -> bool {
        !self.is_without_shortcuts
    }

    /// `plan_cache_mode = force_custom_plan`.
    #[inline]
    pub fn forces_custom_plans(&self) -> bool {
        self.forces_custom_plans
    }

    /// The memory that it takes.
    pub fn bytes(&self) -> usize {
        size_of::<Self>() + self.login.len() + self.plan.iter().chain(&self.style).map(String::len).sum::<usize>()
    }
}

impl Hash for PlannerSettings {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.hash);
    }
}
