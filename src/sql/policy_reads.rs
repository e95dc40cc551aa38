//! Which settings the row policies of a statement read. The coordinator checks that these hold still while it scans
//! (`state/policy_watch.rs`).

use super::{
    expr::{
        Expr,
        evaluate::own_volatility,
        function::{Function, Volatility, candidates},
        functions::{routines::called_routine, subquery::needed_by},
    },
    plan::{
        Node,
        coordinated::Operation,
        expressions::{subplan_of, walk},
        logical::{BoundSubplan, Logical},
    },
    settings::STYLE_SETTINGS,
};
use crate::base::{ids::TableId, limits::CUSTOM_SETTINGS_MAX};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
};

/// The settings that decide who the session is.
const OF_ROLE: [&str; 2] = ["role", "session_authorization"];

/// Some settings, and routines that may read further ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SettingReads {
    /// In lower case.
    names: BTreeSet<String>,
    /// How the names begin that are computed, as in `current_setting('claim.' || name)`.
    prefixes: BTreeSet<String>,
    has_all: bool,
    has_role: bool,
    /// Those of the role, and `search_path`.
    has_identity: bool,
    /// Those of the style, of text search and of `pg_trgm`, which other stable functions and casts may read.
    has_style: bool,
    routines: BTreeSet<u32>,
}

fn is_named(function: Function, names: &[&str]) -> bool {
    names.iter().copied().flat_map(candidates).any(|it| it.function == function)
}

/// The name that a call of `current_setting` or `set_config` has as a constant.
fn setting_name(arguments: &[Expr]) -> Option<String> {
    let mut name = arguments.first()?;
    while let Expr::Cast { operand, .. } = name {
        name = operand;
    }
    if let Expr::Literal { value, .. } = name { value.as_text().map(str::to_ascii_lowercase) } else { None }
}

/// The constant with which a computed name begins.
fn setting_prefix(mut arguments: &[Expr]) -> Option<String> {
    while let Expr::Call { function: Function::Concatenate, arguments: parts, .. } = arguments.first()? {
        arguments = parts;
    }
    setting_name(arguments)
}

/// The settings that plans read by name, and do not set themselves.
fn named_settings<'p>(plans: impl Iterator<Item = &'p Logical>) -> BTreeSet<String> {
    let (mut names, mut changed) = (BTreeSet::new(), Vec::new());
    for plan in plans {
        plan.walk(&mut |part| {
            let Expr::Call { function, arguments, .. } = part else { return };
            if function.changes_settings() {
                changed.extend(setting_name(arguments));
            } else if own_volatility(part) == Volatility::Stable && is_named(*function, &["current_setting"]) {
                names.extend(setting_name(arguments));
            }
        });
    }
    names.retain(|name| !changed.contains(name));
    names
}

impl SettingReads {
    /// What a statement may read whose plan does not show that.
    pub fn all() -> SettingReads {
        SettingReads { has_all: true, ..SettingReads::default() }
    }

    pub fn is_empty(&self) -> bool {
        *self == SettingReads::default()
    }

    /// Adds what an expression reads, apart from its subqueries.
    pub fn add(&mut self, expr: &Expr) {
        walk(expr, &mut |part| match part {
            Expr::Call { function, arguments, .. } => match called_routine(*function, arguments) {
                Some(routine) => _ = self.routines.insert(routine),
                None if is_named(*function, &["current_setting"]) => match setting_name(arguments) {
                    Some(name) => _ = self.names.insert(name),
                    None => match setting_prefix(arguments) {
                        Some(prefix) => _ = self.prefixes.insert(prefix),
                        None => self.has_all = true,
                    },
                },
                None if own_volatility(part) != Volatility::Stable || needed_by(part).is_some() => {}
                None if is_named(*function, &["now", "statement_timestamp"]) => {}
                None if is_named(*function, &["current_user"]) => self.has_role = true,
                None if is_named(*function, &["current_schema", "current_schemas"]) => self.has_identity = true,
                None => (self.has_style, self.has_identity) = (true, self.has_identity || function.reads_catalog()),
            },
            Expr::Cast { operand, to, .. } if own_volatility(part) == Volatility::Stable => {
                self.has_style = true;
                self.has_identity |= to.kind.is_object_name() || operand.data_type().kind.is_object_name();
            }
            Expr::Chain { .. } => self.has_style |= own_volatility(part) == Volatility::Stable,
            _ => {}
        });
    }

    /// Adds what the plan of a routine's statement reads. The role has chosen the policies of its tables.
    pub fn add_plan(&mut self, plan: &Node) {
        for node in plan.operators() {
            node.expressions().into_iter().for_each(|expr| self.add(expr));
            match node {
                Node::Virtual { relation, .. } => self.add_system_view(relation),
                Node::Scan(scan) => self.has_identity |= scan.table.row_security.is_enabled,
                _ => {}
            }
        }
    }

    fn add_system_view(&mut self, relation: &str) {
        self.has_identity = true;
        self.has_all |= relation.ends_with("pg_settings");
    }

    /// Adds all of another.
    pub fn merge(&mut self, other: &SettingReads) {
        self.has_all |= other.has_all || self.names.len() + self.prefixes.len() > CUSTOM_SETTINGS_MAX;
        self.has_role |= other.has_role;
        self.has_identity |= other.has_identity;
        self.has_style |= other.has_style;
        self.routines.extend(&other.routines);
        if !self.has_all {
            self.names.extend(other.names.iter().cloned());
            self.prefixes.extend(other.prefixes.iter().cloned());
        }
    }

    fn contains(&self, name: &str) -> bool {
        self.has_all
            || self.names.contains(name)
            || self.prefixes.iter().any(|prefix| name.starts_with(prefix.as_str()))
            || (self.has_role || self.has_identity) && OF_ROLE.contains(&name)
            || self.has_identity && name == "search_path"
            || self.has_style && STYLE_SETTINGS.iter().any(|it| it.eq_ignore_ascii_case(name))
            || self.has_style && (name == "default_text_search_config" || name.starts_with("pg_trgm."))
    }
}

/// The policies on one use of a table, or one of their subqueries, which the optimizer may turn into a join.
#[derive(Debug, Default)]
pub struct PolicyScan {
    pub tables: Vec<TableId>,
    pub reads: Arc<SettingReads>,
    /// The subqueries of the policies, each with what it reads itself.
    pub subplans: BTreeMap<usize, Arc<SettingReads>>,
}

/// The scans of a statement whose policies may read settings.
#[derive(Debug, Default)]
pub struct PolicyReads {
    pub scans: Vec<PolicyScan>,
    /// The settings that a query names anywhere. A cursor takes their values when it is opened, and PostgreSQL at its first fetch.
    pub of_query: BTreeSet<String>,
    /// What their routines have read in the runs of this plan so far, by oid.
    learned: Mutex<BTreeMap<u32, SettingReads>>,
}

/// What a bound plan has, apart from its subqueries.
#[derive(Default)]
struct Found {
    tables: Vec<TableId>,
    reads: SettingReads,
    subplans: Vec<usize>,
    /// The settings that it sets itself.
    changed: Vec<String>,
}

impl Found {
    fn of(plan: &Logical) -> Found {
        let mut found = Found::default();
        for (operator, _) in plan.operators() {
            match operator {
                Logical::Scan { table, .. } => found.tables.push(table.id),
                Logical::Virtual { past: Some(past), .. } => found.tables.push(past.table.id),
                Logical::Virtual { relation, .. } => found.reads.add_system_view(relation),
                Logical::Sequential { operation, .. } if let Operation::SetFunctions(functions) = &**operation => {
                    found.reads.routines.extend(functions.routines());
                }
                _ => {}
            }
            operator.expressions().into_iter().for_each(|expr| found.reads.add(expr));
        }
        plan.walk(&mut |part| match part {
            Expr::Call { function, arguments, .. } if function.changes_settings() => {
                found.changed.extend(setting_name(arguments));
            }
            _ => found.subplans.extend(subplan_of(part)),
        });
        found
    }
}

impl PolicyReads {
    /// `None` if no policy of a bound statement reads a setting, and it is no query that names one.
    pub(super) fn of(
        root: Option<&Logical>,
        subplans: &[BoundSubplan],
        is_secured: bool,
        is_query: bool,
    ) -> Option<Arc<PolicyReads>> {
        let plans = || root.into_iter().chain(subplans.iter().map(|it| &it.plan));
        let of_query = named_settings(plans().filter(|_| is_query));
        let mut all = PolicyReads { of_query, ..PolicyReads::default() };
        for (operator, _) in plans().filter(|_| is_secured).flat_map(Logical::operators) {
            if let Logical::Barrier { input, .. } = operator {
                all.add_barrier(Found::of(input), subplans);
            }
        }
        all.scans.retain(|scan| !scan.reads.is_empty());
        (!all.scans.is_empty() || !all.of_query.is_empty()).then(|| Arc::new(all))
    }

    fn add_barrier(&mut self, mut own: Found, subplans: &[BoundSubplan]) {
        let mut inner = BTreeMap::new();
        while let Some(number) = own.subplans.pop() {
            let Some(subplan) = subplans.get(number).filter(|_| !inner.contains_key(&number)) else { continue };
            let found = Found::of(&subplan.plan);
            own.reads.merge(&found.reads);
            own.subplans.extend(found.subplans);
            own.changed.extend(found.changed);
            inner.insert(number, (found.tables, found.reads));
        }
        // A policy that sets a value means to read that one.
        let without_own = |mut reads: SettingReads| {
            reads.names.retain(|name| !own.changed.contains(name));
            Arc::new(reads)
        };
        let mut scan = PolicyScan { tables: own.tables, reads: without_own(own.reads), subplans: BTreeMap::new() };
        for (number, (tables, reads)) in inner {
            let reads = without_own(reads);
            scan.subplans.insert(number, reads.clone());
            self.scans.push(PolicyScan { tables, reads, subplans: BTreeMap::new() });
        }
        self.scans.push(scan);
    }

    /// Whether a policy calls this routine.
    pub fn calls(&self, routine: u32) -> bool {
        self.scans.iter().any(|scan| scan.reads.routines.contains(&routine))
    }

    /// Records what a call of such a routine has read. No text can tell that, as it may use views, dynamic SQL and other routines.
    pub fn learn(&self, routine: u32, reads: &SettingReads) {
        self.learned.lock().unwrap_or_else(PoisonError::into_inner).entry(routine).or_default().merge(reads);
    }

    /// Whether some reads, or those of their routines, include a setting. Its name is in lower case.
    pub fn includes(&self, reads: &SettingReads, name: &str) -> bool {
        let learned = self.learned.lock().unwrap_or_else(PoisonError::into_inner);
        reads.contains(name) || reads.routines.iter().filter_map(|oid| learned.get(oid)).any(|it| it.contains(name))
    }
}
