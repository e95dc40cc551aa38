//! Stores the catalog in the system tablet and keeps every core's copy up to date.
//!
//! The node that commits a change pushes the new catalog to every node that answers. A node that was paused or cut off learns of it
//! in one of three ways: with its next epoch, from a tablet that rejects its plan, or by asking when a name does not resolve.
//!
//! A catalog travels as a [`Delta`] from the version that the receiving node has. All rows travel
//! only if the sender's log of deltas does not reach back to that version.

use crate::{
    base::{
        boxed::boxed,
        ids::{NodeId, Seat, ShardId, TabletId},
        join::join_all,
        key,
        sqlstate::SqlState,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{self, Catalog, Delta},
    env::TaskClass,
    error::{Error, Result},
    rpc::{Router, calls},
    storage::lsm::Direction,
    tablet::Tablet,
    txn::{NewestCatalog, ReadView, Whole},
};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

/// How long a statement waits for the current catalog before it goes on with the one it has. Rows are served without the system
/// tablet, and tablets reject an outdated plan in any case.
const REFRESH_WAIT_MAX: Duration = Duration::from_secs(2);
/// The pause before a failed push is repeated.
const PUSH_PAUSE: Duration = Duration::from_millis(200);

/// Moves catalogs between the system tablet and the cores.
#[derive(Clone)]
pub(super) struct CatalogSync {
    router: Router,
    /// The newest version that this core could not push to each node, until it has. Only a node's first miss is logged.
    missed: Rc<RefCell<BTreeMap<NodeId, u64>>>,
}

impl CatalogSync {
    pub fn new(router: Router) -> CatalogSync {
        CatalogSync { router, missed: Rc::default() }
    }

    fn system_tablet(&self) -> TabletId {
        catalog::system_tablet(&self.router.catalog())
    }

    fn newest(&self) -> &NewestCatalog {
        self.router.tablets().clock().shared().newest_catalog()
    }

    /// The cores of a single node share a catalog without encoding it.
    fn uses_deltas(&self) -> bool {
        self.router.network().is_some()
    }

    /// The catalog of a single node, which stores its first one here.
    pub async fn load_or_create(&self) -> Result<Arc<Catalog>> {
        let system = self.router.tablets().require(self.system_tablet())?;
        if let Some(stored) = stored(&system).await? {
            return Ok(Arc::new(stored));
        }
        let first = Catalog::bootstrap(self.router.cores().len() as u16);
        store_first(&system, &first).await.map(|()| Arc::new(first))
    }

    pub async fn fetch(&self) -> Result<()> {
        if self.uses_deltas() && !self.router.catalog().is_first() {
            return self.fetch_delta().await;
        }
        let catalog = self.router.call(self.system_tablet(), calls::LoadCatalog).await?;
        self.router.tablets().own().install_catalog(catalog);
        Ok(())
    }

    async fn fetch_delta(&self) -> Result<()> {
        let known = self.newest().get();
        let call = calls::FetchCatalogDelta { base: Delta::base_of(&known) };
        if let Some(delta) = self.router.call(self.system_tablet(), call).await?
            && delta.version > self.newest().version()
        {
            // The node may have received a part of these changes meanwhile, so its newest catalog need not be the base.
            let catalog =
                delta.applied_to(&known)?.ok_or_else(|| Error::internal("a catalog delta has another base"))?;
            self.newest().record(&Arc::new(catalog))?;
        }
        self.install_on_core(self.newest().get());
        Ok(())
    }

    /// Handles [`calls::FetchCatalogDelta`].
    pub async fn stored_since(&self, system: &Tablet, base: u64) -> Result<Option<Delta>> {
        let version = stored_version(system).await?;
        if version <= base {
            return Ok(None);
        }
        if version > self.newest().version() {
            // This node has missed the push too.
            self.newest().record(&boxed(load(system)).await?)?;
        }
        self.delta_since(base).map(Some)
    }

    fn delta_since(&self, base: u64) -> Result<Delta> {
        self.newest().since(base).map_or_else(|| Delta::whole(&self.newest().get()), Ok)
    }

    /// Handles [`calls::InstallLeaderDelta`], which is sent only if some node has missed the change.
    pub fn apply_on_core(&self, delta: Delta) -> Result<u64> {
        self.newest().note_missed(delta.version);
        self.install_on_core(self.newest().apply(delta)?);
        Ok(self.router.catalog_version())
    }

    /// Handles [`calls::InstallCatalogDelta`].
    pub async fn apply_on_node(&self, delta: Delta) -> Result<u64> {
        let catalog = self.newest().apply(delta)?;
        self.install_on_node(&catalog).await.map(|()| catalog.version())
    }

    fn install_on_core(&self, catalog: Arc<Catalog>) {
        if catalog.version() > self.router.catalog_version() {
            self.router.tablets().own().install_catalog(catalog);
        }
    }

    /// The catalog itself travels only if it has changed.
    pub async fn refresh(&self) -> Result<()> {
        // Within one node, no core can miss a push.
        if self.router.network().is_none() {
            return Ok(());
        }
        self.fetch().await
    }

    pub async fn try_refresh(&self) {
        if let Some(Err(error)) = self.router.env().timeout(REFRESH_WAIT_MAX, self.refresh()).await {
            tracing::debug!(%error, "the catalog could not be refreshed");
        }
    }

    pub async fn install_on_node(&self, catalog: &Arc<Catalog>) -> Result<()> {
        for core in self.router.cores() {
            self.router.call_core(core, calls::InstallCatalog { catalog: catalog.clone() }).await?;
        }
        Ok(())
    }

    pub async fn install(&self, catalog: &Arc<Catalog>, involved: &BTreeSet<TabletId>) -> Result<()> {
        if self.uses_deltas() {
            self.newest().record(catalog)?;
        }
        self.install_on_node(catalog).await?;
        if !self.push_to_others(catalog).await {
            // Leaders admit writers by the catalog that they have.
            let topology = self.router.topology();
            let is_needed =
                |tablet: &TabletId| involved.contains(tablet) || topology.pool_of(*tablet) == Default::default();
            for tablet in catalog.tablets().into_iter().filter(is_needed).filter(|tablet| !topology.is_lost(*tablet)) {
                self.deliver(catalog, |delta| self.router.call(tablet, calls::InstallLeaderDelta { delta })).await?;
            }
        }
        Ok(())
    }

    pub fn revocation_warning(&self) -> Option<Error> {
        let (topology, missed) = (self.router.topology(), self.missed.borrow());
        let members = missed.keys().filter(|node| topology.members.contains_key(*node));
        let names = Vec::from_iter(members.map(|node| topology.name_of(*node)));
        let nodes = match &names[..] {
            [] => return None,
            [name] => format!("node {name}"),
            _ => format!("nodes {}", names.join(", ")),
        };
        let warning = Error::new(SqlState::WARNING, format!("the change of access has not reached {nodes}"))
            .with_detail("The change is committed. Such a node may allow the old access until it is reachable again.")
            .with_hint(
                "If the change is urgent, keep clients away from such a node until `distdb node list` shows it as up.",
            );
        Some(warning)
    }

    /// False if some nodes do not answer. A task repeats the push to each of those until a newer catalog exists.
    async fn push_to_others(&self, catalog: &Arc<Catalog>) -> bool {
        let Some(network) = self.router.network() else { return true };
        let topology = network.topology();
        let mut all_have_it = true;
        let others = topology.members.keys().copied().filter(|node| *node != network.own());
        let push = |node: NodeId| async move {
            (network.has_lost(node) || self.push(node, catalog).await.is_err()).then_some(node)
        };
        let missing = join_all(others.map(|node| Box::pin(push(node))).collect()).await;
        for node in missing.into_iter().flatten() {
            let earlier = self.missed.borrow().get(&node).copied();
            self.missed.borrow_mut().insert(node, catalog.version().max(earlier.unwrap_or(0)));
            if earlier.is_none() {
                tracing::warn!(node = topology.name_of(node), "a node has not heard of a change of the catalog yet");
            }
            all_have_it = false;
            let (sync, catalog) = (self.clone(), catalog.clone());
            let retrying = async move {
                while sync.router.catalog().version() <= catalog.version()
                    && sync.router.topology().members.contains_key(&node)
                    && sync.push(node, &catalog).await.is_err()
                {
                    sync.router.env().sleep(PUSH_PAUSE).await;
                }
            };
            self.router.env().spawn(TaskClass::Background, retrying).detach();
        }
        all_have_it
    }

    /// Installs a catalog on all cores of a node.
    pub async fn push(&self, node: NodeId, catalog: &Arc<Catalog>) -> Result<()> {
        if self.uses_deltas() {
            let seat = Seat { node, core: ShardId(0) };
            self.deliver(catalog, |delta| self.router.call_seat(seat, calls::InstallCatalogDelta { delta })).await?;
        } else {
            self.install_on_node(catalog).await?;
        }
        self.missed.borrow_mut().retain(|other, version| *other != node || *version > catalog.version());
        Ok(())
    }

    /// Brings a receiver to this catalog or a newer one. `send` returns the version that the receiver has afterwards.
    async fn deliver<F: Future<Output = Result<u64>>>(
        &self,
        catalog: &Catalog,
        send: impl Fn(Delta) -> F,
    ) -> Result<()> {
        let version = catalog.version();
        // The receiver usually has the version before. An empty delta only asks for its version.
        let latest = self.newest().since(version.saturating_sub(1)).unwrap_or_else(|| Delta::empty(version));
        let known = send(latest).await?;
        // Another sender may change the receiver's version between two calls.
        if known < version && send(self.delta_since(known)?).await? < version {
            send(Delta::whole(catalog)?).await?;
        }
        Ok(())
    }
}

/// The stored catalog. In a new cluster the first caller stores the one that all nodes have started with.
pub(super) async fn load(system: &Tablet) -> Result<Arc<Catalog>> {
    let version = stored_version(system).await?;
    let newest = system.transactions.sequencer().newest_catalog().get();
    if system.is_replicated() && version != Delta::NO_BASE && version == Delta::base_of(&newest) {
        return Ok(newest);
    }
    match stored(system).await? {
        Some(stored) => Ok(Arc::new(stored)),
        None if system.is_replicated() => {
            let first = system.transactions.catalog();
            store_first(system, &first).await.map(|()| first)
        }
        None => Err(Error::internal("the catalog has no rows here")),
    }
}

/// The version of the stored catalog, once a change that is being committed is decided. 0 if none is stored.
pub(super) async fn stored_version(system: &Tablet) -> Result<u64> {
    system.read_barrier().await?;
    let key = catalog::header_key();
    let header = system.transactions.get(&ReadView::at(Timestamp::MAX), &key).await;
    match header.map_err(|failure| system.error(failure))? {
        Some(header) => catalog::from_rows([(key, header)]).map(|stored| stored.version()),
        None => Ok(0),
    }
}

/// The stored catalog, once a change that is being committed is decided. `None` if none is stored.
async fn stored(system: &Tablet) -> Result<Option<Catalog>> {
    // A commit may get a later timestamp than a snapshot taken while it was in flight, so wait for it first.
    let (latest, header) = (ReadView::at(Timestamp::MAX), catalog::header_key());
    system.transactions.get_with(&latest, &header, |_| ()).await.map_err(|failure| system.error(failure))?;
    let snapshot = system.transactions.begin_snapshot();
    let view = ReadView::at(snapshot.timestamp());
    let prefix = catalog::SYSTEM_PREFIX.to_vec();
    let end = key::prefix_end(&prefix).map_or(Bound::Unbounded, Bound::Excluded);
    let mut scan = system.transactions.scan(view, (Bound::Included(prefix), end), Direction::Forward).await;
    let mut rows = Vec::new();
    while scan.next().await.map_err(|failure| system.error(failure))? {
        rows.push((scan.key().to_vec(), scan.value().to_vec()));
    }
    if rows.is_empty() { Ok(None) } else { catalog::from_rows(rows).map(Some) }
}

async fn store_first(system: &Tablet, first: &Catalog) -> Result<()> {
    let rows = catalog::differences(None, first)?.into_iter().map(|(key, value)| {
        // Inserts, so that only one of two concurrent callers succeeds.
        Write { key, kind: value.map_or(WriteKind::Delete, WriteKind::Insert) }
    });
    match system.transactions.commit_one(Timestamp::MAX, rows.collect(), &[]).await {
        Ok(Whole::Committed(_)) => Ok(()),
        Ok(Whole::Locked(_)) => Err(Error::internal("the first catalog is being written already")),
        Err(failure) => Err(system.error(failure)),
    }
}
