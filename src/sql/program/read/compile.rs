//! From a physical plan to a program. Where an operator would run makes no difference for a few rows, so gathers are left out.

use super::{
    Access, Chain, Input, Join, KeyList, KeyRead, Limit, OneRow, RangeRead, ReadProgram, Route, Source, Step, Term,
    key_list::choices,
    range::{End, PartitionKey},
};
use crate::{
    base::{batch::value_bytes, ids::IndexId, types::DataType, value::Value},
    catalog::{Catalog, Index, Privileges},
    sql::{
        actor::Need,
        execute::output_types,
        expr::{Aggregate, Expr, functions::locks::locked_table},
        inverted::{Class, Key},
        plan::{
            AggregateMode, Bound, Generator, JoinKind, Node, PointRead, Scan, SortKey, SubplanRuns, Targets,
            coordinated::Nesting, expressions::of_aggregate, first_rows::repeatable_scan,
        },
        program::{KeyFormat, Operand, is_plain},
        spans::key_columns,
        statement::{Body, MultiUse, Statement},
    },
};
use std::sync::Arc;

/// Larger plans take the general path. This bounds the recursion, and the work outside a fiber.
pub const NODES_MAX: usize = 32;
/// What a row may gain from the defaults of added columns, if several are read.
const MISSING_BYTES_MAX: usize = 512;

/// The plan of a query that only reads Raft or leader-follower tables, with no subquery that is run apart.
pub fn plain_query(statement: &Statement) -> Option<&Node> {
    let Body::Query(node) = &statement.body else { return None };
    let calls_or_locks = |need: &Need| match need {
        Need::Table(_, privileges) | Need::ThroughView(_, _, privileges) => privileges.contains(Privileges::UPDATE),
        need => is_routine(need),
    };
    (reads_only_tables(statement) && !statement.needs.iter().any(calls_or_locks)).then_some(node)
}

fn is_routine(need: &Need) -> bool {
    matches!(need, Need::Routine { .. })
}

fn reads_only_tables(statement: &Statement) -> bool {
    // A subquery that has become a join leaves these behind.
    let is_unused = |runs| matches!(runs, SubplanRuns::Never | SubplanRuns::Slot);
    statement.subplans.iter().all(|subplan| is_unused(subplan.runs))
        && statement.multi_use == MultiUse::None
        && !statement.reads_sizes
}

/// The program of a query, if it can have one. A point read always can.
pub(super) fn program(statement: &Statement, catalog: &Catalog) -> Option<ReadProgram> {
    let mut compiler = Compiler::new(catalog);
    let (chain, is_point) = match &statement.body {
        Body::PointRead(read) => (compiler.point(read)?, true),
        Body::Query(node) if reads_only_tables(statement) && !statement.needs.iter().any(is_routine) => {
            (compiler.chain(node, Above::default())?, false)
        }
        _ => return None,
    };
    let Compiler { evaluates, has_scans, is_plain, locks, reads_lists, .. } = compiler;
    if locks && (chain.has_join() || chain.groups_rows()) || !is_point && locks == plain_query(statement).is_some() {
        return None;
    }
    let is_plain = is_plain && reads_only_tables(statement);
    let is_bounded = match &chain.access {
        Access::Range(range) => range.is_closed || range.limit.is_some(),
        Access::Key(_) | Access::Keys(_) | Access::Token(_) | Access::Union(_) => true,
    };
    let lock = if locks { crate::sql::program::compile_write::lock(statement, catalog) } else { None };
    (is_point || is_plain && is_bounded).then_some(ReadProgram {
        lock,
        chain,
        evaluates,
        has_scans,
        is_point,
        is_plain: is_plain && !locks,
        locks,
        reads_lists,
        pause: 0.into(),
    })
}

/// The program of a plan without side effects that begins with a range, which may be a whole table. The caller must bound it.
pub(super) fn of_any_range(plan: &Node, targets: Option<&Targets>, catalog: &Catalog) -> Option<ReadProgram> {
    let mut compiler = Compiler::new(catalog);
    let chain = compiler.chain(plan, Above { targets, may_read_all: true, ..Above::default() })?;
    let Compiler { evaluates, has_scans, is_plain, locks, reads_lists, .. } = compiler;
    let (is_point, lock, pause) = (false, None, 0.into());
    let program = ReadProgram { chain, evaluates, has_scans, is_point, is_plain, locks, lock, reads_lists, pause };
    (is_plain && !locks).then_some(program)
}

/// The program of the recursive term that reads this slot, if it has no side effects and finds its rows by key or index.
pub fn term(plan: &Node, slot: usize, catalog: &Catalog) -> Option<Term> {
    let mut compiler = Compiler { is_term: true, ..Compiler::new(catalog) };
    let (types, steps) = compiler.term(plan, slot)?;
    // Its rows are the next work table as they are.
    let is_fit =
        compiler.is_plain && !compiler.locks && !compiler.reads_lists && output_types(plan).len() == types.len();
    let reads_index = steps.iter().any(|step| matches!(step, Step::Join(join) if join.index_slot.is_some()));
    is_fit.then(|| Term { types, one_row: OneRow::of(&steps), steps, reads_index })
}

struct Compiler<'a> {
    catalog: &'a Catalog,
    nodes_left: usize,
    evaluates: bool,
    has_scans: bool,
    is_plain: bool,
    locks: bool,
    reads_lists: bool,
    /// A join may look its keys up in any index.
    is_term: bool,
}

/// Gives each bound of a scan that reads the keys of a lookup its part of one key.
#[derive(Clone, Copy)]
struct JoinedKey {
    slot: Option<usize>,
    /// The next field, if the key is a record with one for each of several columns.
    field: Option<usize>,
}

impl JoinedKey {
    fn new(scan: &Scan, slot: Option<usize>) -> JoinedKey {
        let is_several = scan.bounds.iter().filter(|bound| matches!(bound, Bound::In(_))).count() > 1;
        JoinedKey { slot, field: is_several.then_some(0) }
    }

    fn input(&mut self, list: &[Expr]) -> Option<Input> {
        let field = self.field;
        self.field = field.map(|field| field + 1);
        matches!(list, [Expr::Subplan { number, .. }] if Some(*number) == self.slot).then_some(Input::Joined(field))
    }
}

/// What the operators above a node say about it.
#[derive(Clone, Copy, Default)]
struct Above<'p> {
    /// Those of the fragment that it is in.
    targets: Option<&'p Targets>,
    /// That fragment is expected to read few rows.
    reads_few: bool,
    /// That of the lookup whose inner side it is.
    slot: Option<usize>,
    /// Its rows go straight to a limit on the coordinator, which makes that of a fragment needless.
    is_limited: bool,
    /// A filter locks its rows.
    is_locked: bool,
    /// Its scan needs neither bounds nor an order.
    may_read_all: bool,
}

impl<'a> Compiler<'a> {
    fn new(catalog: &'a Catalog) -> Compiler<'a> {
        Compiler {
            catalog,
            nodes_left: NODES_MAX,
            evaluates: false,
            has_scans: false,
            is_plain: true,
            locks: false,
            reads_lists: false,
            is_term: false,
        }
    }

    fn point(&mut self, read: &PointRead) -> Option<Chain> {
        let (table, index, mut computed) = (read.table.clone(), IndexId::PRIMARY, Vec::new());
        let inputs = read.key.iter().map(|value| self.input(value, &mut computed)).collect();
        let access = Access::Key(KeyRead { format: KeyFormat::new(&table, index)?, inputs });
        let (positions, stored) = (read.positions.clone(), read.stored.clone());
        let source = Source { table, index, positions, stored, with_key: false, covered: None, computed, reread: None };
        let mut chain = Chain { source, access, steps: Vec::new() };
        chain.steps.extend(read.project.iter().map(|expressions| self.projection(expressions)));
        Some(chain)
    }

    fn chain<'p>(&mut self, node: &'p Node, above: Above<'p>) -> Option<Chain> {
        self.nodes_left = self.nodes_left.checked_sub(1)?;
        let unlimited = Above { is_limited: false, ..above };
        match node {
            Node::Scan(scan) if scan.table.is_multi() => None,
            Node::Scan(scan) => self.scan(scan, above),
            Node::Gather(gather) => self
                .chain(&gather.input, Above { targets: Some(&gather.targets), reads_few: gather.reads_few, ..above }),
            Node::Append { inputs } if above.targets.is_none() => self.union(inputs, above.slot),
            Node::Filter { input, predicate } if locked_table(predicate).is_some() => {
                let mut chain =
                    self.chain(input, Above { is_locked: true, ..unlimited }).filter(|it| it.source.with_key)?;
                (self.locks, self.evaluates) = (true, true);
                chain.steps.push(Step::Filter(predicate.clone()));
                Some(chain)
            }
            Node::Filter { input, predicate } => {
                let mut chain = self.chain(input, unlimited)?;
                chain.steps.push(Step::Filter(self.evaluated(predicate)));
                Some(chain)
            }
            Node::Project { input, expressions } => {
                let mut chain = self.chain(input, above)?;
                chain.steps.push(self.projection(expressions));
                Some(chain)
            }
            // The rows of a lookup's inner side belong to different outer rows.
            Node::Limit { .. } | Node::Sort { .. } | Node::TopN { .. } if above.slot.is_some() => None,
            Node::Limit { input, limit, offset } => {
                let is_limited = above.targets.is_none() && limit.is_some();
                limited(self.chain(input, Above { is_limited, ..above })?, limit.as_ref(), offset.as_ref(), above)
            }
            Node::Sort { input, keys } => sorted(self.chain(input, unlimited)?, keys),
            Node::TopN { input, keys, limit } => {
                limited(sorted(self.chain(input, unlimited)?, keys)?, Some(limit), None, above)
            }
            Node::Distinct { input } => {
                let (mut chain, types) = (self.ungrouped(input, unlimited)?, output_types(input));
                (!types.is_empty()).then_some(())?;
                if !matches!(chain.steps.last(), Some(Step::Distinct(_))) {
                    chain.steps.push(Step::Distinct(types));
                }
                Some(chain)
            }
            Node::Aggregate { input, mode: AggregateMode::Single, groups, aggregates } => {
                self.aggregate(input, (groups, aggregates), unlimited)
            }
            Node::Aggregate { input, mode: AggregateMode::Final, .. } => self.split_aggregate(input, unlimited),
            node => self.join(node, Above { slot: None, ..unlimited }),
        }
    }

    /// The input of DISTINCT or an aggregate. One with a limit, as for `min` by an index, keeps its operators: a transaction then
    /// remembers only the first rows as read.
    fn ungrouped<'p>(&mut self, input: &'p Node, above: Above<'p>) -> Option<Chain> {
        let chain = self.chain(input, above).filter(|_| above.slot.is_none())?;
        (!chain.steps.iter().any(|step| matches!(step, Step::Limit(_)))).then_some(chain)
    }

    fn aggregate<'p>(
        &mut self,
        input: &'p Node,
        (groups, aggregates): (&[Expr], &[Aggregate]),
        above: Above<'p>,
    ) -> Option<Chain> {
        // The others collect or sort their values, which takes a budget of memory.
        aggregates.iter().all(Aggregate::is_splittable).then_some(())?;
        let mut chain = self.ungrouped(input, above)?;
        self.evaluates = true;
        self.is_plain &= aggregates.iter().flat_map(of_aggregate).chain(groups).all(is_plain);
        chain.steps.push(Step::Aggregate { groups: groups.to_vec(), aggregates: aggregates.to_vec() });
        Some(chain)
    }

    /// One step for a final aggregate and the partial ones that its input gathers.
    fn split_aggregate<'p>(&mut self, input: &'p Node, above: Above<'p>) -> Option<Chain> {
        let Node::Gather(gather) = input else { return None };
        let Node::Aggregate { input, mode: AggregateMode::Partial, groups, aggregates } = &*gather.input else {
            return None;
        };
        let above = Above { targets: Some(&gather.targets), reads_few: gather.reads_few, ..above };
        let mut chain = self.aggregate(input, (groups, aggregates), above)?;
        if repeatable_scan(input).is_some() && chain.source.reread.is_some() {
            // As with operators, the recorded read must show that its rows were aggregated.
            chain.source.reread = Some(gather.input.clone());
        }
        Some(chain)
    }

    /// All parts are read, also under a limit. So each must be short.
    fn union(&mut self, inputs: &[Node], slot: Option<usize>) -> Option<Chain> {
        let is_short = |part: &Chain| match &part.access {
            Access::Range(range) => range.is_closed && range.reads_few && range.limit.is_none(),
            _ => true,
        };
        let parts = inputs.iter().map(|input| self.chain(input, Above { slot, ..Above::default() }).filter(is_short));
        let parts: Vec<Chain> = parts.collect::<Option<_>>()?;
        let source = Source { computed: Vec::new(), ..parts.first()?.source.clone() };
        self.reads_lists = true;
        parts.iter().all(|part| has_short_defaults(&part.source)).then_some(())?;
        Some(Chain { source, access: Access::Union(parts), steps: Vec::new() })
    }

    /// The types of the work table in a slot, and the steps of a plan that starts from it.
    fn term(&mut self, node: &Node, slot: usize) -> Option<(Vec<DataType>, Vec<Step>)> {
        self.nodes_left = self.nodes_left.checked_sub(1)?;
        let input = match node {
            Node::Generate { generator: Generator::WorkTable(Expr::Subplan { number, .. }), types } => {
                return (*number == slot).then(|| (types.clone(), Vec::new()));
            }
            Node::Filter { input, .. } | Node::Project { input, .. } | Node::Nested { outer: input, .. } => input,
            _ => return None,
        };
        let (types, mut steps) = self.term(input, slot)?;
        steps.push(match node {
            Node::Filter { predicate, .. } => Step::Filter(self.evaluated(predicate)),
            Node::Project { expressions, .. } => self.projection(expressions),
            _ => Step::Join(
                self.join_step(node, Above::default()).map(|(_, join)| join).filter(|it| it.takes_several_rows())?,
            ),
        });
        Some((types, steps))
    }

    fn join<'p>(&mut self, node: &'p Node, above: Above<'p>) -> Option<Chain> {
        let (left, join) = self.join_step(node, above)?;
        let mut chain = self.chain(left, above)?;
        if !matches!(chain.access, Access::Key(_)) || chain.repeats_rows() {
            join.takes_several_rows().then_some(())?;
        }
        if let Access::Range(range) = &mut chain.access {
            (range.has_lookups, range.has_join) = (true, true);
        }
        chain.steps.push(Step::Join(join));
        Some(chain)
    }

    /// The left side of a join, and what is done with its rows.
    fn join_step<'p>(&mut self, node: &'p Node, above: Above<'p>) -> Option<(&'p Node, Box<Join>)> {
        let (left, right, kind, keys, residual, lookup) = match node {
            Node::HashJoin { left, right, kind, keys, residual } => (left, &**right, *kind, &keys[..], residual, None),
            Node::LoopJoin { left, right, kind, condition } => (left, &**right, *kind, &[][..], condition, None),
            Node::Nested { outer, inner, nesting } => {
                let Nesting::Lookup(it) = &**nesting else { return None };
                (outer, &**inner, it.kind, &it.keys[..], &it.residual, Some(it))
            }
            _ => return None,
        };
        if matches!(kind, JoinKind::Right | JoinKind::Full) {
            return None;
        }
        let search = lookup.and_then(|it| it.search.as_ref());
        let partner = self.chain(right, Above { slot: lookup.map(|it| it.slot), ..above })?;
        let (lookup, is_by_row_key) = match &partner.access {
            _ if partner.repeats_rows() || partner.groups_rows() => return None,
            Access::Key(key) => {
                (lookup.filter(|_| key.inputs.iter().any(Input::is_joined)), partner.source.index == IndexId::PRIMARY)
            }
            Access::Range(range) if range.equal.iter().any(|(_, input)| input.is_joined()) => (lookup, false),
            Access::Keys(_) | Access::Union(_) if partner.reads_joined_keys() => (lookup, true),
            _ => return None,
        };
        let among = match search.map(|search| (&search.operand, &search.among)) {
            None => None,
            Some((operand, Bound::In(values))) => {
                Some((self.column(operand), values.iter().map(|value| self.column(value)).collect()))
            }
            Some(_) => return None,
        };
        let index_slot = lookup.filter(|_| !is_by_row_key).map(|it| it.slot);
        let join = Join {
            has_several_partners: index_slot.is_some() || !matches!(partner.access, Access::Key(_)),
            right: partner,
            right_types: output_types(right),
            lookup: lookup.map(|it| self.column(&it.key)),
            index_slot,
            among,
            kind,
            keys: keys.iter().map(|(one, other)| (self.column(one), self.column(other))).collect(),
            residual: residual.as_ref().map(|condition| self.evaluated(condition)),
        };
        Some((&**left, Box::new(join)))
    }

    fn scan(&mut self, scan: &Scan, above: Above<'_>) -> Option<Chain> {
        let (table, index, mut computed) = (&*scan.table, scan.index, Vec::new());
        let is_unique = index == IndexId::PRIMARY || table.index(index).is_some_and(Index::is_immediate);
        let is_equal = !scan.bounds.iter().any(|bound| matches!(bound, Bound::Range { .. } | Bound::Null));
        // Only a recursive term gives a scan that names the slot a context in which it can be read again.
        let joined = |is_row_key: bool| JoinedKey::new(scan, above.slot.filter(|_| is_row_key || self.is_term));
        let (of_key, of_range) = (joined(index == IndexId::PRIMARY), joined(false));
        let access = match KeyFormat::new(table, index) {
            _ if above.slot.is_none() && self.lists_ranges(scan) => {
                Access::Range(Box::new(self.range((scan, of_range), above, &mut computed)?))
            }
            _ if scan.bounds.iter().any(is_list) => self.list(scan, above, &mut computed)?,
            Some(format) if is_unique && is_equal && format.width() == scan.bounds.len() => {
                Access::Key(KeyRead { format, inputs: self.key(scan, of_key, &mut computed)? })
            }
            _ => Access::Range(Box::new(self.range((scan, of_range), above, &mut computed)?)),
        };
        let is_one = matches!(access, Access::Key(_));
        let (with_key, is_row) = (scan.with_key, is_one && index == IndexId::PRIMARY);
        if with_key && !(above.is_locked && is_row) {
            return None;
        }
        let steps = Vec::from_iter(scan.filter.iter().map(|filter| Step::Filter(self.evaluated(filter))));
        self.is_plain.then_some(())?;
        let is_by_keys = is_row && !with_key || matches!(&access, Access::Keys(list) if list.is_joined);
        let reread = (!is_by_keys).then(|| Arc::new(Node::Scan(scan.clone())));
        self.has_scans |= reread.is_some();
        let source = Source { computed, reread, ..Source::of(scan)? };
        (is_one || has_short_defaults(&source)).then_some(Chain { source, access, steps })
    }

    /// Whether one column of a scan has a list, whose values give ranges rather than whole primary keys.
    fn lists_ranges(&self, scan: &Scan) -> bool {
        let mut lists = scan.bounds.iter().filter(|bound| is_list(bound));
        let fixed = scan.bounds.iter().filter(|bound| matches!(bound, Bound::Equal(_) | Bound::In(_)));
        matches!((lists.next(), lists.next()), (Some(Bound::In(_)), None))
            && scan.rows_per_key.is_none()
            && (scan.index != IndexId::PRIMARY || fixed.count() < scan.table.key_positions().count())
            // Each range would take a cursor in each bucket.
            && self.catalog.keyspace(scan.table.keyspace_of(scan.index)).is_some_and(|it| it.partitioner().buckets() == 1)
    }

    /// The access of any other scan with a list or a search among its bounds.
    fn list(&mut self, scan: &Scan, above: Above<'_>, computed: &mut Vec<Expr>) -> Option<Access> {
        if scan.table.id.is_temporary() || scan.covered || scan.rows_per_key.is_some() {
            return None;
        }
        self.reads_lists = true;
        let [Bound::Search(condition)] = &scan.bounds[..] else {
            let list = KeyList::of(scan, above.slot, &mut |value| self.input(value, computed))?;
            return Some(Access::Keys(Box::new(list)));
        };
        // A search for trigrams hardly ever has only one.
        let has_trigrams = Key::all(&scan.table, scan.table.index(scan.index)?).any(|key| key.class == Class::Trigrams);
        (!has_trigrams && matches!(above.targets, Some(Targets::All)))
            .then(|| Access::Token(Box::new(self.evaluated(condition))))
    }

    fn key(&mut self, scan: &Scan, mut joined: JoinedKey, computed: &mut Vec<Expr>) -> Option<Vec<Input>> {
        let input = |bound: &Bound| match bound {
            Bound::Equal(value) => Some(self.input(value, computed)),
            Bound::In(list) => joined.input(list),
            _ => None,
        };
        scan.bounds.iter().map(input).collect()
    }

    fn range(
        &mut self,
        (scan, joined): (&Scan, JoinedKey),
        above: Above<'_>,
        computed: &mut Vec<Expr>,
    ) -> Option<RangeRead> {
        // Other cores do not have a temporary table in their catalogs.
        if scan.bounds.is_empty() && !scan.ordered && !above.may_read_all || scan.table.id.is_temporary() {
            return None;
        }
        let (mut equal, mut ranges, mut parts) = (Vec::new(), Vec::<(_, [End; 2])>::new(), joined);
        let mut list = None;
        for (bound, column) in scan.bounds.iter().zip(key_columns(&scan.table, scan.index).ok()?) {
            match bound {
                Bound::Equal(value) if ranges.is_empty() => equal.push((column, self.input(value, computed))),
                Bound::In(_) if ranges.is_empty() && is_list(bound) => {
                    list = Some(choices(bound, &column, &mut |value| self.input(value, computed))?);
                    equal.push((column, Input::Listed));
                }
                Bound::In(list) if ranges.is_empty() => equal.push((column, parts.input(list)?)),
                Bound::Null => equal.push((column.finding_null(), Input::Given(Operand::Constant(Value::Null)))),
                Bound::Range { low, high } => {
                    let ends = if column.descending { [high, low] } else { [low, high] };
                    let ends = ends.map(|end| end.as_ref().map(|(value, is_in)| (self.input(value, computed), *is_in)));
                    ranges.push((column, ends));
                }
                _ => return None,
            }
        }
        Some(RangeRead {
            is_closed: !equal.is_empty() || matches!(ranges.first(), Some((_, [Some(_), Some(_)]))),
            equal,
            ranges,
            list,
            has_join: false,
            route: self.route((scan, joined), above.targets?, computed)?,
            reverse: scan.reverse,
            limit: None,
            has_filter: scan.filter.is_some(),
            has_lookups: !scan.covered && scan.table.index(scan.index).is_some_and(Index::is_global),
            reads_few: above.reads_few,
            oracle_runs: 0.into(),
            doublings: 0.into(),
        })
    }

    fn route(
        &mut self,
        (scan, mut joined): (&Scan, JoinedKey),
        targets: &Targets,
        computed: &mut Vec<Expr>,
    ) -> Option<Route> {
        let partitioner = self.catalog.keyspace(scan.table.keyspace_of(scan.index))?.partitioner();
        let pruning = match targets {
            _ if partitioner.orders_keys(&scan.table, scan.index) => return Some(Route::InOrder),
            Targets::All => return Some(Route::All),
            // A fragment seeks only in the bucket of the key.
            Targets::Matching(pruning) if pruning.table.id == scan.table.id && partitioner.buckets() == 1 => pruning,
            _ => return None,
        };
        if pruning.index == IndexId::PRIMARY && pruning.bounds.len() != scan.table.partition_positions().count() {
            return None;
        }
        let columns = key_columns(&scan.table, pruning.index).ok()?.into_iter().zip(&pruning.bounds);
        let key = columns.map(|(column, bound)| match bound {
            Bound::Equal(value) => Some((column, self.input(value, computed))),
            // These are the scan's first bounds, so it is the scan's list.
            Bound::In(_) if is_list(bound) && pruning.index == scan.index => Some((column, Input::Listed)),
            Bound::In(list) => Some((column, joined.input(list)?)),
            _ => None,
        });
        key.collect::<Option<_>>().map(PartitionKey).map(Route::One)
    }

    fn projection(&mut self, expressions: &[Expr]) -> Step {
        match distinct_columns(expressions) {
            Some(positions) => Step::Pick(positions),
            None => Step::Project(expressions.iter().map(|expr| self.evaluated(expr)).collect()),
        }
    }

    fn input(&mut self, value: &Expr, computed: &mut Vec<Expr>) -> Input {
        Operand::of_key(value).map(Input::Given).unwrap_or_else(|| {
            computed.push(self.evaluated(value));
            Input::Computed(computed.len() - 1)
        })
    }

    /// An expression that is evaluated unless it is a column.
    fn column(&mut self, expr: &Expr) -> Expr {
        if position_of(expr).is_some() { expr.clone() } else { self.evaluated(expr) }
    }

    fn evaluated(&mut self, expr: &Expr) -> Expr {
        self.evaluates = true;
        self.is_plain &= is_plain(expr);
        expr.clone()
    }
}

/// Whether a bound gives several values. A slot alone gives one for each row of a join.
fn is_list(bound: &Bound) -> bool {
    match bound {
        Bound::In(values) => !matches!(values[..], [Expr::Subplan { .. }]),
        Bound::Any(_) | Bound::ForEach { .. } | Bound::Search(_) | Bound::Skip { .. } => true,
        Bound::Equal(_) | Bound::Range { .. } | Bound::Null => false,
    }
}

fn limited(mut chain: Chain, count: Option<&Expr>, offset: Option<&Expr>, above: Above<'_>) -> Option<Chain> {
    if above.targets.is_some() {
        return (above.is_limited && offset.is_none()).then_some(chain);
    }
    let operand = |expr: Option<&Expr>| expr.map_or(Some(None), |expr| Operand::of_key(expr).map(Some));
    let limit = Limit { count: operand(count)?, offset: operand(offset)? };
    let is_first =
        !chain.groups_rows() && !chain.steps.iter().any(|step| matches!(step, Step::Sort(_) | Step::Limit(_)));
    if let (Access::Range(range), true) = (&mut chain.access, is_first && count.is_some()) {
        range.limit = Some(limit.clone());
    }
    chain.steps.push(Step::Limit(limit));
    Some(chain)
}

fn sorted(mut chain: Chain, keys: &[SortKey]) -> Option<Chain> {
    let keys = keys.iter().map(|key| Some((position_of(&key.expression)?, key.clone())));
    chain.steps.push(Step::Sort(keys.collect::<Option<_>>()?));
    Some(chain)
}

pub(super) fn has_short_defaults(source: &Source) -> bool {
    source.stored.iter().map(|(_, value)| value_bytes(value) - size_of::<Value>()).sum::<usize>() <= MISSING_BYTES_MAX
}

/// The positions of expressions that are all different columns.
pub fn distinct_columns(expressions: &[Expr]) -> Option<Vec<usize>> {
    let positions: Vec<usize> = expressions.iter().map(position_of).collect::<Option<_>>()?;
    let mut sorted = positions.clone();
    sorted.sort_unstable();
    sorted.is_sorted_by(|one, next| one < next).then_some(positions)
}

fn position_of(expr: &Expr) -> Option<usize> {
    if let Expr::Column { position, .. } = expr { Some(*position) } else { None }
}
