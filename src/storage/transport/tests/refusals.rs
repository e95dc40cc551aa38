//! Certificates that do not fit: refused by both sides, in words that say why.

use super::{
    real::{Cluster, Order, Other},
    *,
};
use crate::env::glommio;

/// Node 1 with these credentials asks node 2 with those; the error of the one that asks.
fn refusal(one: Credentials, two: Credentials, change: fn(&mut Options)) -> Error {
    refusal_of(one, two, (2, "node2"), change)
}

fn refusal_of(
    one: Credentials,
    two: Credentials,
    (node, name): (u32, &'static str),
    change: fn(&mut Options),
) -> Error {
    let other = Other::start(2, "127.0.0.1:0", two);
    glommio::block_on(move |env| async move {
        let one = Node::open(&env, 1, "127.0.0.1:0", |options| {
            options.credentials = Some(one);
            change(options);
        });
        let one = one.await;
        one.transport.set_peer(NodeId(node), PeerAddress { name: name.into(), cores: vec![other.address] });
        let error = one.call(node, "echo").await.unwrap_err();
        assert_eq!((error.state(), error.effect()), (SqlState::CONNECTION_FAILURE, Effect::NotDone), "{error}");
        assert_eq!(one.transport.status(NodeId(node))[0].state, LinkState::BackingOff);
        one.transport.close().await;
        other.end(Order::Close);
        error
    })
}

fn expired() -> authority::Validity {
    let now = crate::env::wall_seconds();
    authority::Validity { from: now - 7200, until: now - 3600 }
}

#[track_caller]
fn says(error: &Error, what: &str) {
    assert!(error.message().contains(what), "{error}");
}

#[test]
fn another_cluster_is_refused() {
    let (ours, theirs) = (Cluster::new("main"), Cluster::new("main"));
    // The same name, but another authority: the one that asks refuses.
    let error = refusal(ours.credentials("node1"), theirs.credentials("node2"), |_| {});
    says(&error, "the certificate is not of this cluster's authority");
    let error = refusal(ours.credentials("node1"), Cluster::new("else").credentials("node2"), |_| {});
    says(&error, "the certificate is not of this cluster's authority");
    // A node that trusts both, but shows a certificate of the other: the one that is asked refuses.
    let mut both = theirs.credentials("node1");
    both.authority = [ours.credentials("x").authority, both.authority].concat();
    let error = refusal(both, ours.credentials("node2"), |_| {});
    says(&error, "the peer refused us: the certificate is not of this cluster's authority");
}

#[test]
fn an_expired_certificate_is_refused_by_either_side() {
    let cluster = Cluster::new("main");
    let error = refusal(cluster.credentials("node1"), cluster.credentials_for("node2", expired()), |_| {});
    says(&error, "certificate has expired");
    let error = refusal(cluster.credentials_for("node1", expired()), cluster.credentials("node2"), |_| {});
    says(&error, "the peer refused us: the certificate has expired");
}

#[test]
fn another_node_than_the_one_that_was_meant_is_refused() {
    let cluster = Cluster::new("main");
    let error = refusal_of(cluster.credentials("node1"), cluster.credentials("node2"), (2, "node7"), |_| {});
    says(&error, "not valid for name \"node-node7.main.distdb\"");
    // The name fits, the number does not.
    let error = refusal_of(cluster.credentials("node1"), cluster.credentials("node2"), (5, "node2"), |_| {});
    says(&error, "looks for core 0 of node 5, but this is core 0 of node 2");
}

#[test]
fn versions_without_one_in_common_are_refused() {
    let cluster = Cluster::new("main");
    let (one, two) = (cluster.credentials("node1"), cluster.credentials("node2"));
    let error = refusal(one, two, |options| options.versions = 7..=9);
    says(&error, "speaks the versions 7 to 9 of the protocol, this node 1 to 2");
}

#[test]
fn credentials_that_do_not_hang_together_are_refused_at_once() {
    let cluster = Cluster::new("main");
    let good = cluster.credentials("node1");
    assert_eq!(good.check("node1").unwrap(), "main");
    let wrong = |change: fn(&mut Credentials), what: &str| {
        let mut bad = good.clone();
        change(&mut bad);
        let error = bad.check("node1").unwrap_err();
        assert_eq!(error.state(), SqlState::CONFIG_FILE_ERROR);
        assert!(error.message().contains(what) && error.hint().is_some(), "{error}");
    };
    wrong(|bad| bad.key.clear(), "the node's key");
    wrong(|bad| bad.certificate = b"-----BEGIN nonsense".to_vec(), "the node's certificate");
    wrong(|bad| bad.authority.clear(), "the authority's certificate");
    wrong(|bad| bad.authority = bad.certificate.clone(), "it names no cluster");
    wrong(|bad| bad.key = Cluster::new("main").credentials("node1").key, "the node's certificate");
    let error = good.check("node2").unwrap_err();
    assert!(error.message().contains("not for node \"node2\""), "{error}");
}
