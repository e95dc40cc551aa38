//! A node of release 0.4 joins a cluster, although its first request is not protobuf.

use super::{
    membership_tests::use_release_4,
    statement_tests::shard,
    tests::{plan, with_machines_of},
};
use distdb::{
    base::{ids::ShardId, sqlstate::SqlState, text::parse_hexadecimal},
    cluster::Change,
    control::join::Nobody,
    error::Result,
    observe::metrics::Registry,
    rpc::{Response, calls::ChangeTopology, codec},
    transport::{ANYBODY, Class, Options, PeerAddress, Transport},
};
use std::{net::SocketAddr, rc::Rc, time::Duration};

/// What its node `n4` at 10.0.0.4:5000 sends with the token `welcome`, before it is connected.
const JOIN: &str = "\
    0000010004011c9e00000081a44a6f696e82a5746f6b656ea777656c636f6d65a66d656d62657288a46e616d65a26e34a4686f737481\
    a25634940a000004a4706f7274cd1388a5636f72657301a8647261696e696e6700aa69735f6c656176696e67c2a6666f6c64657207a5\
    6275696c6483a776657273696f6ea5302e342e30a86665617475726573cf0000003fffffffffa9656e636f64696e677382a573746172\
    7404a3656e6404";
/// Its `Ping` while it has not enabled the feature `protobuf_calls`.
const PING: &str = "000000000401260100000000000000";

#[test]
fn the_join_of_release_0_4_is_served_and_nothing_else_in_its_encoding() {
    with_machines_of(plan(1), |scenario| async move {
        let (env, member) = (&scenario.env, &scenario.machines.all[0]);
        // A cluster that has enabled newer features refuses the node.
        scenario.machines.all.iter().for_each(use_release_4);
        scenario.begin_with_table().await;
        let invitation = Change::Invite { token: "welcome".into(), until: u64::MAX };
        shard(member).control().change_topology(invitation).await.unwrap();

        let own = SocketAddr::from(([10, 0, 0, 4], 5000));
        let options = Options::new((ANYBODY, "n4"), ShardId(0), "simulated", own, Registry::new().shard(0));
        let transport = Transport::open(env.clone(), Options { folder: 7, ..options }, Rc::new(Nobody)).await.unwrap();
        let contact = SocketAddr::new(member.address, scenario.machines.config(member).port);
        transport.set_peer(ANYBODY, PeerAddress { name: member.name(), cores: vec![contact] });
        let ask = async |digits: &str| {
            let body = parse_hexadecimal(digits).unwrap().into();
            let reply = transport.call(ANYBODY, ShardId(0), Class::Operations, body, Duration::from_secs(15)).await;
            codec::decode::<Result<Response>>(&reply.unwrap(), None).unwrap()
        };

        assert_eq!(ask(PING).await.unwrap_err().state(), SqlState::FEATURE_NOT_SUPPORTED);
        assert_eq!(ask(&JOIN[..JOIN.len() - 2]).await.unwrap_err().state(), SqlState::PROTOCOL_VIOLATION);
        let topology = ask(JOIN).await.unwrap().into_reply::<ChangeTopology>().unwrap();
        let (_, joined) = topology.member("n4").expect("it is a member");
        assert_eq!((joined.address(), joined.folder, joined.build.version.as_str()), (own, 7, "0.4.0"));
    });
}
