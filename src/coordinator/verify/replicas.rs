//! Compares the replicas of a Raft or leader-follower tablet with its leader, at the snapshot.
//!
//! The leader closes the snapshot's timestamp. A replica that has applied all commits up to it must have the same keys and
//! values, and is read under its follower address, as the follower reads of its own node are.

use super::{
    FindingKind,
    cursor::Unit,
    finding::{Checked, show_key},
    gaps::Gaps,
    source::{Basis, Page},
};
use crate::{
    base::{
        ids::{Seat, TabletId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    error::{Error, Result},
    rpc::calls,
};
use std::time::Duration;

/// How long a replica has to apply the snapshot in each try, and how often it is asked.
const APPLY_WAIT: Duration = Duration::from_secs(2);
const APPLY_POLL: Duration = Duration::from_millis(10);

/// What a replica must have applied.
#[derive(Clone, Copy)]
enum Closed {
    Index(u64),
    /// For a follower of a leader-follower tablet: the leader's latest commit.
    Commit(Timestamp),
}

/// Compares a page of the leader with the same keys of each replica.
pub(super) async fn compare(
    basis: &Basis,
    unit: &Unit,
    page: &Page,
    gaps: &mut Gaps,
    checked: &mut Checked,
) -> Result<()> {
    let (topology, tablet, mut closed) = (basis.router.topology(), unit.tablet, None);
    let places = topology.established(tablet);
    let leader = topology.leadership(tablet).and_then(|leadership| leadership.current_leader());
    for place in places.iter().filter(|place| places.len() > 1 && Some(place.id()) != leader) {
        if gaps.has_replica(tablet, place.seat) {
            continue;
        }
        let is_ready = basis.ready.borrow().contains(&(tablet, place.seat));
        if !is_ready && closed.is_none() {
            closed = Some(close(basis, tablet, topology.leadership(tablet).is_some()).await?);
        }
        let reading = async {
            if let Some(closed) = closed.filter(|_| !is_ready) {
                await_applied(basis, tablet, place.seat, closed).await?;
            }
            let address = tablet.follower_on(place.seat.core);
            let address = address.ok_or_else(|| Error::internal("the tablet has no follower address"))?;
            let keys = unit.keys.start.clone()..page.next.clone().unwrap_or_else(|| unit.keys.end.clone());
            basis.router.call_at(place.seat, address, basis.scan(unit, keys)).await
        };
        match reading.await {
            Ok(versions) => {
                let own = Page::of_versions(unit, versions);
                add_differences(basis, (page, &own), &topology.name_of(place.seat.node), checked);
                checked.end_at(own.next);
            }
            Err(error) => gaps.give_up(&basis.router, (tablet, place.seat), error)?,
        }
    }
    Ok(())
}

async fn close(basis: &Basis, tablet: TabletId, is_appointed: bool) -> Result<Closed> {
    let closing = basis.router.call(tablet, calls::CloseTimestamp { at: basis.timestamp() });
    let index = basis.at_leader(tablet, closing).await?;
    match is_appointed {
        true => basis.at_leader(tablet, basis.router.call(tablet, calls::GetNewestCommit)).await.map(Closed::Commit),
        false => Ok(Closed::Index(index)),
    }
}

async fn await_applied(basis: &Basis, tablet: TabletId, seat: Seat, closed: Closed) -> Result<()> {
    let (router, at) = (&basis.router, basis.timestamp());
    let until = router.env().now() + APPLY_WAIT;
    while router.is_reachable(seat) && router.env().now() < until {
        let has_applied = match closed {
            Closed::Index(index) => router.call_seat(seat, calls::HasApplied { tablet, index, at }).await?,
            Closed::Commit(newest) => router.call_seat(seat, calls::PinFollower { tablet }).await? >= Some(newest),
        };
        if has_applied {
            basis.ready.borrow_mut().insert((tablet, seat));
            return Ok(());
        }
        router.env().sleep(APPLY_POLL).await;
    }
    Err(Error::new(SqlState::CANNOT_CONNECT_NOW, "it lags behind the leader, or is being rebuilt"))
}

fn add_differences(basis: &Basis, (leader, own): (&Page, &Page), node: &str, checked: &mut Checked) {
    let mut add = |key: &[u8], message| checked.add(key, FindingKind::Replica, show_key(&basis.catalog, key), message);
    for (key, value) in &leader.entries {
        match own.get(key) {
            None => add(key, format!("the leader has it, but the replica on {node} does not")),
            Some(other) if other != value => {
                add(key, format!("the replica on {node} has another value than the leader"))
            }
            Some(_) => {}
        }
    }
    for (key, _) in own.entries.iter().filter(|(key, _)| leader.get(key).is_none()) {
        add(key, format!("the replica on {node} has it, but the leader does not"));
    }
}
