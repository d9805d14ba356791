"""Failovers on either side, changes of a source cluster, TLS and users."""

import re
import subprocess

import pytest

from tests.harness.certificates import issue, make_authority
from tests.harness.nodes import cluster, joining, redis_cluster, settle
from tests.harness.ports import reserved_ports
from tests.harness.project import PICCOLO, ROOT
from tests.harness.waiting import PATIENCE, until
from tests.suites.follow.keyspace import assert_equal, info, send
from tests.suites.follow.program import SERVERS, catch_up, command, slow
from tests.suites.follow.test_endings import restart
from tests.suites.follow.workload import Workload

pytestmark = slow


@pytest.mark.parametrize("event", ["crash", "restart", "connection", "join"])
def test_no_write_is_lost_or_repeated_when_the_target_changes(stack, source, follow, event):
    count = 1 if event == "restart" else 3
    has_disks = event in ("crash", "restart")
    nodes = stack.enter_context(cluster(PICCOLO, count, ["--shards=2"], has_disks=has_disks))
    workload = Workload([source], 5000, seed=1)
    workload.fill()
    follower = follow(command(source, nodes[0], "--verify"))
    with workload.running(1000):
        assert until(PATIENCE, lambda: workload.sent_count > 2000)
        match event:
            case "crash":
                nodes[1].kill()
            case "restart":
                nodes[0].kill()
                nodes[0].start()
            case "connection":
                send(nodes[0], "CLIENT KILL TYPE normal")
            case "join":
                settle([*nodes, stack.enter_context(joining(nodes[0]))])
        assert until(PATIENCE, lambda: workload.sent_count > 5000)
    follower.cut_over()
    assert assert_equal([source], nodes[0]) >= 5000


@pytest.mark.parametrize("is_crash", [False, True])
def test_a_promoted_replica_is_followed(source, start_source, target, follow, is_crash):
    replica = start_source("redis8", f"--replicaof 127.0.0.1 {source.port}")
    send(source, "INCR a; WAIT 1 0")
    follower = follow(command(source, target, "--verify"))
    send(source, "SELECT 2; INCR a; WAIT 1 0")
    if is_crash:
        source.kill()
        send(replica, "REPLICAOF NO ONE")
    else:
        send(source, "FAILOVER")
    follower.awaits(f"{replica.port} with a partial resync")
    send(replica, "SELECT 2; INCR a")
    follower.cut_over()
    assert assert_equal([replica], target, (0, 2)) == 2


@pytest.mark.parametrize("loses_write", [False, True])
def test_the_cut_over_waits_for_a_planned_failover(
    source, start_source, target, follow, loses_write
):
    """In Sentinel's order: the old master is demoted last, and gets messages until then."""
    replica = start_source("redis8", f"--replicaof 127.0.0.1 {source.port}")
    send(source, "MSET a 1 b 1; WAIT 1 0")
    follower = follow(command(source, target))
    send(replica, "REPLICAOF NO ONE; DEL b; SET new 1")
    send(source, "SET lost 1" if loses_write else "PUBLISH hello 1; DEL b")
    follower.interrupt()
    follower.awaits("was promoted")
    send(source, f"REPLICAOF 127.0.0.1 {replica.port}")
    if loses_write:
        follower.exits(1, "may have lost keys")
        assert send(target, "GET lost") == b"1"
    else:
        follower.exits(0, "the cut-over is safe")
        assert assert_equal([replica], target) == 2


@pytest.mark.parametrize("is_emptied", [False, True])
def test_a_new_master_is_followed_unless_it_has_restarted(
    stack, start_source, target, follow, is_emptied
):
    bus_ports = stack.enter_context(reserved_ports(2))
    flags = "--cluster-enabled yes --cluster-announce-ip 127.0.0.1 --cluster-port"
    old, new = (start_source("redis8", f"{flags} {port}") for port in bus_ports)
    send(old, f"CLUSTER ADDSLOTSRANGE 0 16383; CLUSTER MEET 127.0.0.1 {new.port} {bus_ports[1]}")
    assert until(PATIENCE, lambda: int(info(new, "uptime_in_seconds")) > 3)
    assert until(PATIENCE, lambda: b"state:ok" in send(new, "CLUSTER INFO"))
    send(old, "SET b 1")
    follower = follow(command(old, target))
    old_id, new_id = (send(it, "CLUSTER MYID").decode() for it in (old, new))
    send(new, f"CLUSTER SETSLOT 3300 IMPORTING {old_id}")
    send(old, f"CLUSTER SETSLOT 3300 MIGRATING {new_id}")
    follower.awaits("starting over")
    with follower.paused():
        send(old, f"MIGRATE 127.0.0.1 {new.port} b 0 60000")
        for server in (new, old):
            send(server, f"CLUSTER SETSLOT 3300 NODE {new_id}; CLUSTER SAVECONFIG")
        if is_emptied:
            restart(new, keeps_file=False)
    follower.interrupt()
    follower.exits(*((1, "may have lost keys") if is_emptied else (0, "the cut-over is safe")))
    assert send(target, "GET b") == b"1"


def test_a_promoted_replica_is_followed_beyond_its_backlog(source, start_source, target, follow):
    replica = start_source("redis8", f"--replicaof 127.0.0.1 {source.port} --repl-backlog-size 16k")
    send(source, "CONFIG SET repl-ping-replica-period 900; SET a 1; WAIT 1 0")
    follower = follow(command(source, target))
    with follower.paused():
        source.kill()
        send(replica, ";".join(["REPLICAOF NO ONE; DEL a", *[f"SET b {'x' * 10_000}"] * 20]))
    follower.awaits(f"{replica.port} with a full resync")
    follower.cut_over()
    assert assert_equal([replica], target) == 1


@pytest.mark.parametrize("is_crash", [False, True])
def test_a_flush_and_a_failover_affect_only_one_master(stack, target, follow, is_crash):
    servers = stack.enter_context(redis_cluster(3, 1))
    Workload(servers[:3], 3000, seed=1).fill()
    follower = follow(command(servers[0], target, "--verify"))
    send(servers[1], "FLUSHALL")
    send(servers[0], "INCR b; WAIT 1 0")
    [replica] = [it for it in servers[3:] if info(it, "master_port") == str(servers[0].port)]
    # A master votes only for a node that it knows as a replica.
    assert until(
        PATIENCE, lambda: all(send(it, "CLUSTER NODES").count(b"slave") == 3 for it in servers)
    )
    if is_crash:
        servers[0].kill()
    send(replica, "CLUSTER FAILOVER " + ("TAKEOVER" if is_crash else ""))
    follower.awaits(f"{replica.port} with a partial resync")
    send(replica, "INCR b")
    follower.cut_over()
    assert 1500 < assert_equal([replica, *servers[1:3]], target) < 2500


@pytest.mark.parametrize("name", SERVERS)
def test_keys_of_migrated_slots_are_kept(stack, target, follow, name):
    servers = stack.enter_context(redis_cluster(3, 0, SERVERS[name]))
    Workload(servers, 3000, seed=1).fill()
    follower = follow(command(servers[0], target, "--verify"))
    old, new = (send(it, "CLUSTER MYID").decode() for it in servers[:2])
    if name == "valkey":
        send(servers[0], f"CLUSTER MIGRATESLOTS SLOTSRANGE 0 999 NODE {new}")
    elif name == "redis8":
        send(servers[1], "CLUSTER MIGRATION IMPORT 0 999")
    else:
        line = f"redis-cli --cluster reshard 127.0.0.1:{servers[0].port} --cluster-from {old}"
        line += f" --cluster-to {new} --cluster-slots 1000 --cluster-yes"
        subprocess.run(line.split(), check=True, capture_output=True)
    assert until(PATIENCE, lambda: b" 0-999 " in send(servers[2], "CLUSTER NODES"))
    follower.cut_over()
    assert assert_equal(servers, target) == 3003


def test_tls_and_the_permissions_in_the_guide_suffice(
    stack, start_source, target, follow, tmp_path
):
    make_authority(tmp_path)
    issue(tmp_path, "source", ["IP:127.0.0.1"])
    [port] = stack.enter_context(reserved_ports(1))
    files = f"--tls-cert-file {tmp_path}/source.crt --tls-key-file {tmp_path}/source.key"
    source = start_source("redis7", f"--tls-port {port} --tls-auth-clients no {files}")
    page = (ROOT / "docs/operations/migration.md").read_text()
    [rules] = re.findall(r"`(~\* .*)`", page.split("## Following a live Redis")[1])
    send(source, f"ACL SETUSER anna on >secret {rules} +acl|list +config|get")
    Workload([source], 3000, seed=1).fill()
    words = command(source, target, "--verify", f"--source-tls-ca={tmp_path}/ca.crt")
    words[2] = f"rediss://anna:secret@127.0.0.1:{port}"
    follower = follow(words)
    catch_up(source, target)
    follower.cut_over()
    assert assert_equal([source], target) == 3002
    assert send(source, "ACL LOG") == []
