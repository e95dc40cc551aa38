//! Row-level security: which policies a statement meets, and where.
//!
//! Every table that a text names is read through [`visible_rows`], and every target is changed through [`restrict_change`]. Both
//! put the conditions for existing rows below a [`Logical::Barrier`]. Foreign keys and index builds bind no text, and see all rows.

use super::{
    Binder, multi_policies::require_decided_by_key, policy_sql::bind_condition, setting_changes::repeated,
    target::Target,
};
use crate::{
    base::{
        ids::{RoleId, TableId},
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{Object, Policy, PolicyCommand, StoredSql, Table},
    error::{Error, Result},
    sql::{
        expr::Expr,
        plan::{
            expressions::{BOOL, conjuncts, move_columns},
            logical::Logical,
            write::{ChangeSource, MergeAction, PolicyChecks, RowProgram},
        },
    },
};
use std::sync::Arc;

const TEXT: DataType = DataType::of(TypeKind::Text);

/// A table whose policies bind the role that uses it.
#[derive(Clone)]
pub(super) struct Secured {
    /// The descriptor whose scan the conditions are over.
    table: Arc<Table>,
    /// See [`Logical::Barrier`].
    owner: Option<RoleId>,
}

/// Which condition of a policy counts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Using,
    Check,
}

/// `None` if the text that is being bound may use all rows of a table.
#[inline]
pub(super) fn secured(binder: &Binder<'_>, table: &Arc<Table>) -> Result<Option<Secured>> {
    let (catalog, owner) = (binder.context.catalog, binder.lookup.owner);
    let role = owner.unwrap_or(binder.context.actor.role);
    if binder.lookup.only_describes {
        return Ok(None);
    }
    if catalog.is_divergent_ops(table) {
        // It holds the lost rows of other tables as text, to which no policy can be applied.
        let database = |table: &Table| catalog.schema(table.schema).map(|schema| schema.database);
        let mut others = catalog.tables().filter(|other| database(other) == database(table));
        others.try_for_each(|other| catalog.require_all_rows(role, other))?;
    }
    if !catalog.restricts_rows(role, table) {
        return Ok(None);
    }
    if binder.lookup.needs_all_rows {
        let is_owner = catalog.is_owned_by(Object::Table(table.id), role);
        return if is_owner { Ok(None) } else { catalog.require_all_rows(role, table).map(|()| None) };
    }
    if (binder.context.settings)("row_security").as_deref() == Some("off") {
        let message = format!("query would be affected by row-level security policy for table \"{}\"", table.name);
        return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
            .with_hint("SET row_security = on, or use a role with BYPASSRLS."));
    }
    Ok(Some(Secured { table: table.clone(), owner }))
}

/// The rows of a table's scan that the text may read.
#[inline]
pub(super) fn visible_rows(binder: &mut Binder<'_>, table: &Arc<Table>, scan: Logical) -> Result<Logical> {
    match secured(binder, table)? {
        Some(secured) => secured.barrier(binder, scan, &[PolicyCommand::Select]),
        None => Ok(scan),
    }
}

/// The same for the rows that a table had in the past, under the policies that it has now.
pub(super) fn visible_past_rows(
    binder: &mut Binder<'_>,
    (past, present): (&Table, &Arc<Table>),
    scan: Logical,
) -> Result<Logical> {
    let Some(Secured { owner, .. }) = secured(binder, present)? else { return Ok(scan) };
    let table = Arc::new(Table { row_security: present.row_security.clone(), ..past.clone() });
    let secured = Secured { table, owner };
    let conditions = secured.applicable(binder, PolicyCommand::Select, Side::Using);
    let is_changed = |position: usize| {
        let [then, now] = [past, &**present].map(|it| it.columns.get(position).filter(|it| !it.dropped));
        then.map(|it| it.data_type) != now.map(|it| it.data_type)
    };
    let reads_changed = |sql: &StoredSql| {
        let own = sql.meanings().uses.iter().filter(|on| on.oid == present.id.0);
        own.filter_map(|on| on.column).any(|column| is_changed(column.0.into()))
            || sql.meanings().whole_rows.contains(&present.id.0) && (0..present.columns.len()).any(is_changed)
    };
    if let Some((policy, _)) = conditions.iter().find(|(_, sql)| reads_changed(sql)) {
        let message = format!("policy \"{}\" reads a column that the table did not have at that time", policy.name);
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint("Choose a later time."));
    }
    secured.barrier(binder, scan, &[PolicyCommand::Select])
}

/// A locking clause finds only the rows that could be updated. The scans that it locks have keys.
pub(super) fn restrict_locks(binder: &mut Binder<'_>, plan: &mut Logical, locked: &[TableId]) -> Result<()> {
    let mut pending = vec![plan];
    while let Some(plan) = pending.pop() {
        let table = match plan.below_policies() {
            Logical::Scan { table, with_key: true, .. } if locked.contains(&table.id) => Some(table.clone()),
            _ => None,
        };
        match (plan, table) {
            (Logical::Barrier { input, owner }, Some(table)) => {
                let conditions = Secured { table, owner: *owner }.filter(binder, &[PolicyCommand::Update])?;
                **input = std::mem::replace(&mut **input, Logical::one_row()).filtered(conditions);
            }
            (plan, _) => pending.extend(plan.inputs_mut()),
        }
    }
    Ok(())
}

/// Hides the rows that a change may not find from its input, and gives what its rows must meet. `upserts`: it has DO UPDATE.
pub(super) fn restrict_change(
    binder: &mut Binder<'_>,
    target: &Target,
    (source, input): (&ChangeSource, &mut Logical),
    (upserts, returns): (bool, bool),
) -> Result<Option<Arc<PolicyChecks>>> {
    use PolicyCommand::{Delete, Insert, Select, Update};
    let Some(secured) = &target.secured else { return Ok(None) };
    let reads = target.is_read.get();
    let with_select = |own: (PolicyCommand, Side), reads: bool| {
        Vec::from_iter([own].into_iter().chain(reads.then_some((Select, Side::Using))))
    };
    let (new, existing) = (("new row", ""), ("target row", " (USING expression)"));
    let mut checks = PolicyChecks::default();
    let (finds, updates) = match source {
        ChangeSource::Insert => {
            checks.inserted = Some(secured.check(binder, &with_select((Insert, Side::Check), reads), new)?);
            if upserts {
                let tests = with_select((Update, Side::Using), reads);
                checks.before_update = Some(secured.check(binder, &tests, (new.0, existing.1))?);
            }
            (None, upserts)
        }
        ChangeSource::Update(_) => (Some(Update), true),
        ChangeSource::Delete => (Some(Delete), false),
        ChangeSource::Merge(actions) => {
            let has = |test: fn(&MergeAction) -> bool| actions.iter().any(test);
            let updates = has(|it| matches!(it, MergeAction::Update(_)));
            if has(|it| matches!(it, MergeAction::Insert)) {
                checks.inserted = Some(secured.check(binder, &with_select((Insert, Side::Check), returns), new)?);
            }
            if has(|it| matches!(it, MergeAction::Delete)) {
                checks.before_delete = Some(secured.check(binder, &[(Delete, Side::Using)], existing)?);
            }
            if updates {
                checks.before_update = Some(secured.check(binder, &[(Update, Side::Using)], existing)?);
            }
            (reads.then_some(Select), updates)
        }
    };
    if updates {
        checks.updated = Some(secured.check(binder, &with_select((Update, Side::Check), reads), new)?);
    }
    let commands = finds.map(|own| Vec::from_iter([own].into_iter().chain((reads && own != Select).then_some(Select))));
    if let Some(commands) = &commands {
        let scan = target_scan(input, target)?;
        *scan = secured.barrier(binder, std::mem::replace(scan, Logical::one_row()), commands)?;
    }
    if target.table.is_multi() {
        secured.require_decided_by_key(binder, commands.as_deref().unwrap_or(&[Select, Update]))?;
        let tests = [(Select, Side::Using), (Update, Side::Using)];
        checks.replaced =
            checks.inserted.is_some().then(|| secured.check(binder, &tests, (new.0, existing.1))).transpose()?;
    }
    if target.table.is_multi() && checks.programs().any(|program| program.query.is_some()) {
        return Err(Error::unsupported("checking a row of a multi-leader table with a correlated subquery")
            .with_hint("Write the policy with IN (SELECT ...), or with a function."));
    }
    Ok(Some(Arc::new(checks)))
}

/// A secured target has a descriptor of its own, which tells its scan from the other scans of the table.
fn target_scan<'p>(input: &'p mut Logical, target: &Target) -> Result<&'p mut Logical> {
    let mut pending = vec![input];
    while let Some(plan) = pending.pop() {
        if matches!(plan, Logical::Scan { table, .. } if Arc::ptr_eq(table, &target.table)) {
            return Ok(plan);
        }
        pending.extend(plan.inputs_mut());
    }
    Err(Error::internal("a change does not scan its table"))
}

impl Secured {
    /// The policies for the role and a command, each with its condition.
    fn applicable(&self, binder: &Binder<'_>, command: PolicyCommand, side: Side) -> Vec<(&Policy, &StoredSql)> {
        let roles = binder.context.catalog.roles().inherited(self.owner.unwrap_or(binder.context.actor.role));
        let policies = self.table.row_security.policies.iter().filter(|policy| {
            [command, PolicyCommand::All].contains(&policy.command)
                && policy.roles.iter().any(|role| *role == RoleId::PUBLIC || roles.contains(role))
        });
        let with_condition = policies.filter_map(|policy| {
            Some((policy, policy.check.as_ref().filter(|_| side == Side::Check).or(policy.using.as_ref())?))
        });
        with_condition.collect()
    }

    /// What a row must meet: the permissive policies together, and then each restrictive one with its name. Policies
    /// that hold for two of the tests are bound once.
    fn conditions<'s>(
        &'s self,
        binder: &mut Binder<'_>,
        tests: &[(PolicyCommand, Side)],
    ) -> Result<Vec<(Option<&'s str>, Expr)>> {
        let (mut conditions, mut known) = (Vec::new(), Vec::new());
        for &(command, side) in tests {
            let policies = self.applicable(binder, command, side);
            if known.contains(&policies) {
                continue;
            }
            let mut bind = |sql| bind_condition(binder, sql, &self.table, self.owner);
            let permissive = policies.iter().filter(|(policy, _)| policy.is_permissive);
            let mut permitted = permissive.map(|(_, sql)| bind(*sql)).collect::<Result<Vec<_>>>()?;
            if permitted.is_empty() {
                conditions.push((None, Expr::Literal { value: Value::Bool(false), data_type: BOOL }));
                break;
            }
            conditions.push((None, if permitted.len() == 1 { permitted.remove(0) } else { Expr::Or(permitted) }));
            for &(policy, sql) in policies.iter().filter(|(policy, _)| !policy.is_permissive) {
                conditions.push((Some(policy.name.as_str()), bind(sql)?));
            }
            known.push(policies);
        }
        Ok(conditions)
    }

    /// Fails with 0A000 unless its key tells whether these commands find a row.
    fn require_decided_by_key(&self, binder: &mut Binder<'_>, commands: &[PolicyCommand]) -> Result<()> {
        let context = binder.context;
        let (conditions, needs) = context.state.with_needs(|| self.filter(binder, commands))?;
        require_decided_by_key(context.catalog, &self.table, (&conditions, &needs), context.search_path)
    }

    fn filter(&self, binder: &mut Binder<'_>, commands: &[PolicyCommand]) -> Result<Vec<Expr>> {
        let tests = Vec::from_iter(commands.iter().map(|command| (*command, Side::Using)));
        Ok(self.conditions(binder, &tests)?.into_iter().flat_map(|(_, condition)| conjuncts(condition)).collect())
    }

    fn barrier(&self, binder: &mut Binder<'_>, scan: Logical, commands: &[PolicyCommand]) -> Result<Logical> {
        Ok(Logical::Barrier { input: Box::new(scan.filtered(self.filter(binder, commands)?)), owner: self.owner })
    }

    /// A program of [`PolicyChecks`]. `row` and `clause` are parts of its messages.
    fn check(
        &self,
        binder: &mut Binder<'_>,
        tests: &[(PolicyCommand, Side)],
        (row, clause): (&str, &str),
    ) -> Result<RowProgram> {
        let positions = Vec::from_iter(self.table.readable_columns().map(|(position, _)| position));
        let conditions = repeated(binder, |binder| self.conditions(binder, tests))?;
        let branches = conditions.into_iter().map(|(name, mut condition)| {
            move_columns(&mut condition, &|place| positions[place]);
            let name = name.map(|name| format!(" \"{name}\"")).unwrap_or_default();
            let message =
                format!("{row} violates row-level security policy{name}{clause} for table \"{}\"", self.table.name);
            let fails = Expr::IsBool { operand: Box::new(condition), is: true, negated: true };
            (fails, Expr::Literal { value: Value::text(message), data_type: TEXT })
        });
        let mut message = Expr::Case { branches: branches.collect(), otherwise: None, data_type: TEXT };
        binder.follow_setting_changes(&mut message, 0)?;
        Ok(binder.row_program(vec![message]))
    }
}
