"""Local clusters and the driver. The program distdb must be on PATH."""

import multiprocessing
import os
import signal

import pytest
from distdb import Client, Driver, Error, NodeCluster, ReplicationManager
from distdb.errors import wait_until
from distdb.process import are_free, free_ports


def test_siblings_counters_and_a_stopped_node():
    with NodeCluster(consistency_mode="vector", crdt_config={"c": "gcounter"}) as cluster:
        cluster.put(0, "cart", "milk")
        cluster.put(1, "cart", "eggs")
        versions = cluster.get(2, "cart")
        assert sorted(it.value for it in versions) == ["eggs", "milk"]
        cluster.put(2, "cart", "both", context=versions.context)
        cluster.apply_crdt(0, "c", 1)
        cluster.apply_crdt(1, "c", 2)
        assert Driver(cluster).get("ann", "c") == 3
        with pytest.raises(TypeError):
            cluster.put(0, "cart", "2024", None)
        cluster.nodes[0].stop()
        with Driver([node.url for node in cluster.nodes]) as driver:
            assert all([it.value for it in driver.get(f"user{n}", "cart")] == ["both"] for n in range(50))
    assert not cluster.base_path.exists()


def test_a_cluster_is_resumed_with_its_members_and_never_wiped(tmp_path):
    options = {"num_nodes": 1, "index_fields": ["color"], "enable_forwarding": False, "replication_factor": 1}
    with NodeCluster(tmp_path, **options) as cluster:
        cluster.put(0, "p1", '{"color": "red"}')
        cluster.set_max_transfer_rate(100 << 20)
        cluster.set_max_transfer_rate(None)
        cluster.add_node()
        owner = cluster.get_partition_map()[cluster.get_partition_id("p1")]
        assert cluster.nodes_by_id[owner].client.get("p1")
        with pytest.raises(Error, match="no replica"):
            next(it for it in cluster.nodes if it.node_id != owner).client.get("p1")
        with pytest.raises(Error, match="55006"):
            NodeCluster(tmp_path, **options)
    for other in ({"num_nodes": 2}, {"index_fields": []}):
        with pytest.raises(Error, match="55000"):
            NodeCluster(tmp_path, **(options | other))
    port = free_ports()
    with NodeCluster(tmp_path, **options, start_router=True, router_port=port) as cluster:
        assert list(cluster.nodes_by_id) == ["node_0", "node_1"] and not are_free(port, 1)
        assert Driver(cluster).secondary_query("color", "red") == cluster.query_index("color", "red") == ["p1"]
        assert Client(cluster.nodes[1]).query("SELECT count(*) FROM kv.records") == [{"count": 1}]
    assert are_free(port, 1)


def test_a_user_reads_their_writes_while_followers_lag():
    with ReplicationManager() as cluster:
        driver, leader, follower = Driver(cluster), cluster.leader, cluster.followers[0]
        keys = []

        def on_follower():
            return [it.value for it in follower.client.get(keys[-1], read_from="any")]

        def pause(paused):
            follower.endpoint.call("POST", f"/nodes/{follower.node_id}/replication", {"paused": paused})

        def is_stale():
            # The leader answers for a follower that was paused before it began to follow.
            keys.append(f"k{len(keys)}")
            pause(True)
            driver.put("ann", keys[-1], "v")
            if found := on_follower():
                pause(False)
            return not found

        wait_until("a read without the session is stale", is_stale)
        assert {driver.get("ann", keys[-1]) for _ in range(20)} == {"v"}
        pause(False)
        wait_until("the follower has caught up", on_follower)
        assert cluster.simulate_leader_failure() is not leader
        driver.put("bob", "k", "1", "w")
        assert driver.get("bob", "k", "1") == "w"
        leader = cluster.leader
        os.kill(leader.endpoint.call("GET", "/health")["process_id"], signal.SIGKILL)
        wait_until("the leader has ended", lambda: not leader.is_running)
        assert cluster.leader is not leader


def test_forks_get_their_own_answers_and_do_not_hold_the_directory(tmp_path):
    context = multiprocessing.get_context("fork")
    answers, may_end = context.Queue(), context.Event()

    def work(n):
        rows = Client(cluster.nodes[0]).query("SELECT $1::int n FROM pg_sleep(0.2)", [n])
        answers.put((n, rows[0]["n"], cluster.get_range("k", "1", "1")))
        may_end.wait()

    forks = [context.Process(target=work, args=[n], daemon=True) for n in range(4)]
    with NodeCluster(tmp_path, num_nodes=1) as cluster:
        cluster.put(0, "k", "1", "v")
        for fork in forks:
            fork.start()
        assert sorted(answers.get(timeout=120) for _ in forks) == [(n, n, [("1", "v")]) for n in range(4)]
    NodeCluster(tmp_path, num_nodes=1).shutdown()
    may_end.set()
    for fork in forks:
        fork.join()


def test_bad_options_start_nothing(tmp_path):
    with pytest.raises(TypeError, match="write_quorum"):
        NodeCluster(tmp_path, write_quorom=2)
    for options in ({"num_nodes": 0}, {"topology": {0: [3]}}, {"key_ranges": [("a", "b"), ("c", None)]}):
        with pytest.raises(Error, match="22023"):
            NodeCluster(tmp_path, **options)
    assert not list(tmp_path.iterdir())
