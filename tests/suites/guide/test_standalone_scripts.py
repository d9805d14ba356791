"""Scripts in `piccolo redis-server`: BUSY, the ways to end a long script, INFO and errors."""

import contextlib
import re
import socket
import ssl

import pytest

from tests.harness import certificates
from tests.harness.ports import reserved_ports
from tests.harness.resp import Client, Refused, encode
from tests.harness.standalone import standalone
from tests.harness.waiting import PATIENCE, until

SOON = ["--busy-reply-threshold", "50"]
LOOP = "while true do end"
WRITING = "for _, key in ipairs(KEYS) do redis.call('SET', key, 'new') end " + LOOP
LIBRARY = f"""#!lua name=library
redis.register_function('spin', function() {LOOP} end)
redis.register_function('fail', function() error('no') end)"""
SPREAD = ["--piccolo-single-slot-databases", "none"]


def ask(client, *words):
    """The reply as text, even if it is an error. Without words, only reads."""
    try:
        reply = client.call(*words) if words else client.reply()
    except Refused as error:
        return str(error)
    return reply.decode() if isinstance(reply, bytes) else str(reply)


def block(server, runner, *command):
    """Sends an endless command, and waits until the server says that it is busy."""
    before = server.log.read_text().count("get BUSY")
    runner.socket.sendall(encode(*command or ("EVAL", LOOP, 0)))
    assert until(PATIENCE, lambda: server.log.read_text().count("get BUSY") > before)


def connect(server):
    client = server.connect()
    ask(client, "PING")
    return client


@pytest.mark.parametrize(
    "flags", [[], SPREAD, ["--appendonly", "yes", "--appendfsync", "always"]], ids=str
)
def test_old_and_new_clients_get_busy_and_can_kill(flags):
    with standalone(*SOON, *flags) as server:
        runner, old = connect(server), connect(server)
        # A script takes the fast path once it is cached.
        for keys in (["a"], ["a"], [], ["a", "b"]):
            block(server, runner, "EVAL", WRITING, len(keys), *keys)
            new = server.connect()
            for client in (old, new):
                assert ask(client, "SET", "a", 1).startswith("BUSY")
                assert ask(client, "FUNCTION", "KILL").startswith("BUSY")
            assert ask(old if keys else new, "SCRIPT", "KILL") == "OK"
            assert "killed" in ask(runner)
            assert [it.call("EXISTS", "a", "b") for it in (runner, old, new)] == [b"0"] * 3


def test_the_clients_of_the_blocked_shard_can_kill_a_script_from_another():
    with standalone(*SOON, "--io-threads", "2") as server:
        clients = [connect(server), connect(server)]
        for runner, killer in (clients, clients[::-1]):
            block(server, runner)
            assert ask(killer, "SCRIPT", "KILL") == "OK"
            assert "killed" in ask(runner)


def test_a_script_in_a_transaction_can_be_killed():
    with standalone(*SOON) as server:
        runner = connect(server)
        runner.call_all([("MULTI",), ("EVAL", LOOP, 0)])
        block(server, runner, "EXEC")
        assert ask(server.connect(), "SCRIPT", "KILL") == "OK"
        assert "killed" in ask(runner)


def test_a_function_is_shown_and_killed():
    with standalone() as server:
        runner, other = connect(server), connect(server)
        runner.call("FUNCTION", "LOAD", LIBRARY)
        runner.call("CONFIG", "SET", "busy-reply-threshold", 50)
        block(server, runner, "FCALL", "spin", 0)
        assert re.search("spin.*functions_count', b'2'", ask(other, "FUNCTION", "STATS"))
        assert "only call FUNCTION KILL" in ask(other, "SCRIPT", "KILL")
        assert ask(other, "FUNCTION", "KILL") == "OK"
        assert "killed" in ask(runner)


def test_a_kill_needs_the_current_password_and_the_permission():
    with standalone(*SOON) as server:
        runner = connect(server)
        runner.call("EVAL", "return 1", 0)
        runner.call("ACL", "SETUSER", "reader", "on", ">read", "~*", "+@read")
        runner.call("CONFIG", "SET", "requirepass", "secret")
        runner.call("AUTH", "secret")
        old = connect(server)
        block(server, runner)
        for client in (old, server.connect()):
            for login, error in ((["wrong"], "NOAUTH"), (["reader", "read"], "NOPERM")):
                ask(client, "AUTH", *login)
                assert ask(client, "SCRIPT", "KILL").startswith(error)
                assert ask(client, "SHUTDOWN", "NOSAVE").startswith(error)
        client.call("HELLO", 2, "AUTH", "default", "secret")
        assert client.call_all([("SCRIPT", "KILL"), ("ACL", "WHOAMI")]) == [b"OK", b"default"]
        assert ask(old, "SET", "k", 1).startswith("NOPERM")


def test_a_renamed_command_has_only_its_new_name():
    with standalone(*SOON, "--rename-command", "SCRIPT", "LUA") as server:
        runner, other = connect(server), connect(server)
        block(server, runner)
        assert "unknown command" in ask(other, "SCRIPT", "KILL")
        assert ask(other, "LUA", "KILL") == "OK"


def test_tls_and_unix_clients_are_served(tmp_path):
    certificates.make_authority(tmp_path)
    certificates.issue(tmp_path, "server", ["IP:127.0.0.1"])
    tls, path = ssl.create_default_context(cafile=tmp_path / "ca.crt"), tmp_path / "socket"
    flags = ["--tls-cert-file", tmp_path / "server.crt", "--tls-key-file", tmp_path / "server.key"]
    flags += ["--tls-auth-clients", "no", "--unixsocket", path]
    with reserved_ports(1) as [port], standalone(*SOON, *flags, "--tls-port", str(port)) as server:
        runner, old = connect(server), Client(port, tls=tls)
        old.call("PING")
        block(server, runner)
        new = Client(port, tls=tls)
        assert [ask(it, "PING")[:4] for it in (old, new)] == ["BUSY"] * 2
        with socket.socket(socket.AF_UNIX) as local:
            local.settimeout(PATIENCE)
            local.connect(str(path))
            local.sendall(b"SCRIPT KILL\r\n")
            assert local.recv(5) == b"+OK\r\n"
        assert [ask(it, "PING") for it in (old, new)] == ["PONG"] * 2


def test_connections_keep_their_state_and_their_unfinished_commands():
    with standalone(*SOON) as server:
        runner, queuing, slow, large, waiter = (connect(server) for _ in range(5))
        queuing.call_all([("MULTI",), ("SET", "a", 1)])
        waiter.socket.sendall(encode("BLPOP", "jobs", 0))
        assert until(PATIENCE, lambda: "blocked_clients:1" in ask(runner, "INFO", "clients"))
        block(server, runner)
        runner.socket.sendall(encode("RPUSH", "jobs", "job"))
        command = encode("SET", "large", b"x" * (4 << 20))
        large.socket.sendall(command[:1000])
        slow.call_all([("SELECT", 3), ("CLIENT", "SETNAME", "slow")])
        slow.socket.sendall(encode("CLIENT", "INFO")[:10])
        assert ask(queuing, "SET", "b", 1).startswith("BUSY")
        server.connect().call("SCRIPT", "KILL")
        slow.socket.sendall(encode("CLIENT", "INFO")[10:])
        large.socket.sendall(command[1000:])
        assert re.search("name=slow .*db=3", ask(slow))
        assert ask(large) == "OK"
        assert ask(queuing, "EXEC").startswith("EXECABORT")
        assert waiter.reply() == [b"jobs", b"job"]


def test_a_command_that_was_read_with_the_script_gets_one_reply():
    with standalone(*SOON) as server:
        clients = [connect(server) for _ in range(5)]
        runner, others = clients[2], clients[:2] + clients[3:]
        runner.call_all([("SET", "n", 0), ("CLIENT", "PAUSE", 300)])
        for client in clients:
            client.socket.sendall(encode(*("EVAL", LOOP, 0) if client is runner else ("INCR", "n")))
        count = sum(not ask(client).startswith("BUSY") for client in others)
        assert count < len(others)
        others[0].call("SCRIPT", "KILL")
        assert [ask(client, "GET", "n") for client in others] == [str(count)] * len(others)


def test_clients_that_have_left_do_not_use_up_maxclients():
    with standalone(*SOON, "--maxclients", "10") as server:
        runner = connect(server)
        block(server, runner)
        for _ in range(30):
            with contextlib.closing(server.connect()) as client:
                assert ask(client, "PING").startswith("BUSY")
        server.connect().call("SCRIPT", "KILL")
        ask(runner)
        assert until(PATIENCE, lambda: "connected_clients:1\r" in ask(runner, "INFO", "clients"))


@pytest.mark.parametrize("way", ["SHUTDOWN", "SIGTERM"])
def test_a_stop_rolls_the_script_back(way):
    with standalone(*SOON, "--save", "3600 1") as server:
        runner, other = connect(server), connect(server)
        runner.call("SET", "k", "old")
        block(server, runner, "EVAL", WRITING, 1, "k")
        for options in ([], ["SAVE"], ["NOSAVE", "SAVE"]):
            assert ask(other, "SHUTDOWN", *options).startswith("BUSY")
        if way == "SIGTERM":
            server.process.terminate()
        else:
            other.socket.sendall(encode("SHUTDOWN", "NOSAVE"))
            other.close()
        assert "killed" in ask(runner)
        assert server.process.wait(PATIENCE) == 0
        server.start()
        server.await_ready()
        assert server.connect().call("GET", "k") == b"old"


def test_info_in_a_script_has_the_memory_and_the_keys():
    with standalone("--maxmemory", "100mb") as server:
        client = server.connect()
        client.call_all([("SET", "a", 1), ("SELECT", 3), ("SET", "b", 1, "EX", 1000)])
        script = "redis.call('SET', 'c', string.rep('x', 9999)) return redis.call('INFO')"
        inside, outside = ask(client, "EVAL", script, 0), ask(client, "INFO")
        fields = r"\n(used_memory:\d+|maxmemory(?:_policy)?:\S+|db\d+:keys=\d+,expires=\d+)"
        assert re.findall(fields, inside) == re.findall(fields, outside)


def test_info_in_a_script_refuses_to_count_the_keys_of_other_slots():
    with standalone(*SPREAD) as server:
        reply = ask(server.connect(), "EVAL", "return redis.call('INFO', 'keyspace')", 1, "k")
        assert reply.startswith("LIMIT")


def test_an_error_names_its_function():
    with standalone(*SPREAD) as server:
        client = server.connect()
        client.call("FUNCTION", "LOAD", LIBRARY)
        for keys in (["a"], ["a", "b"]):
            error = ask(client, "FCALL", "fail", len(keys), *keys)
            assert error.endswith(" script: fail, on @user_function:3.")
