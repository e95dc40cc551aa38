//! Compares the replicas of a Raft or leader-follower tablet with its leader, at the snapshot.
//!
//! The leader closes the snapshot's timestamp. A replica that has applied all commits up to it must have the same keys and
//! values, and is read under its follower address, as the follower reads of its own node are. The leader may be the damaged one, so
//! a finding names the minority.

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
use std::{collections::BTreeSet, time::Duration};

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
    // The replica of a Raft leader is read like the others.
    let (appointed, mut pages) = (leader.map(|(node, _)| topology.name_of(node)), Vec::new());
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
                checked.end_at(own.next.clone());
                pages.push((topology.name_of(place.seat.node), own));
            }
            Err(error) => gaps.give_up(&basis.router, (tablet, place.seat), error)?,
        }
    }
    let read = pages.iter().map(|(node, own)| (node.as_str(), own));
    add_differences(basis, page, &Vec::from_iter(read.chain(appointed.as_deref().map(|node| (node, page)))), checked);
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

/// `replicas` has the page of each node, the leader's included.
fn add_differences(basis: &Basis, leader: &Page, replicas: &[(&str, &Page)], checked: &mut Checked) {
    let differing = replicas.iter().filter(|(_, own)| own.entries != leader.entries);
    let entries = differing.flat_map(|(_, own)| own.entries.iter().chain(&leader.entries));
    for key in BTreeSet::from_iter(entries.map(|(key, _)| key.as_slice())) {
        let values = Vec::from_iter(replicas.iter().map(|(node, own)| (*node, own.get(key))));
        for message in describe(leader.get(key), &values) {
            checked.add(key, FindingKind::Replica, show_key(&basis.catalog, key), message);
        }
    }
}

/// A message for each node whose value of a key is not the most common one. In a tie the leader's value is the reference.
fn describe(leader: Option<&[u8]>, values: &[(&str, Option<&[u8]>)]) -> Vec<String> {
    let nodes_with = |value: Option<&[u8]>| Vec::from_iter(values.iter().filter(|it| it.1 == value).map(|it| it.0));
    let rivals = values.iter().map(|it| it.1).filter(|value| *value != leader);
    let Some(rival) = rivals.max_by_key(|value| nodes_with(*value).len()) else { return Vec::new() };
    let (agreeing, opposed) = (nodes_with(leader), nodes_with(rival).len());
    let (reference, source) = match agreeing.len() {
        count if count == 0 || count > opposed => (leader, "the leader".to_owned()),
        count if count == opposed => (leader, format!("the leader (as on {}; no majority)", agreeing.join(", "))),
        _ => (rival, "the majority".to_owned()),
    };
    let messages = values.iter().filter(|it| it.1 != reference).map(|(node, value)| match (value, reference) {
        (None, _) => format!("{source} has it, but the replica on {node} does not"),
        (_, None) => format!("the replica on {node} has it, but {source} does not"),
        _ => format!("the replica on {node} has another value than {source}"),
    });
    messages.collect()
}
