"""What `redis-server.md` says about CONFIG and `rename-command`."""

import contextlib
import os
import re
import resource
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.harness.nodes import Redis, running
from tests.harness.ports import reserved_ports
from tests.harness.project import PICCOLO
from tests.harness.resp import Client, Refused, encode
from tests.harness.waiting import PATIENCE, until

OURS = "piccolo"
REFERENCES = ["PICCOLO_REDIS_8", "PICCOLO_VALKEY"]
OK = b"OK"
UNKNOWN = "ERR unknown command"


class Session(Client):
    """Returns an error as a `str`."""

    def reply(self) -> Any:
        try:
            return super().reply()
        except Refused as refusal:
            return str(refusal)

    def __call__(self, line: str, *words: object) -> Any:
        return self.call(*shlex.split(line), *words)

    def settings(self, pattern: str = "*") -> dict[str, str]:
        words = [word.decode() for word in self("CONFIG GET", pattern)]
        return dict(zip(words[::2], words[1::2], strict=True))


@pytest.fixture
def file(tmp_path: Path) -> Path:
    (tmp_path / "redis.conf").touch()
    return tmp_path / "redis.conf"


@contextlib.contextmanager
def server(file: Path, options: str = "", program: str = OURS) -> Iterator[Session]:
    """Starts from `file` if that exists, and logs beside it."""
    words = [str(PICCOLO), "redis-server"] if program == OURS else [os.getenv(program, program)]
    log = file.with_name(f"{program}.log")
    with reserved_ports(1) as [port], log.open("w") as output:
        words += [file.name] if file.exists() else []
        words += shlex.split(f"--bind 127.0.0.1 --port {port} {options}")
        with subprocess.Popen(words, cwd=file.parent, stdout=output, stderr=output) as process:
            try:
                until(PATIENCE, lambda: "Ready to" in log.read_text() or bool(process.poll()))
                assert process.poll() is None, log.read_text()
                with contextlib.closing(Session(port)) as session:
                    yield session
            finally:
                process.kill()


def is_logged(file: Path, text: str) -> bool:
    return bool(until(PATIENCE, lambda: text in file.with_name(f"{OURS}.log").read_text()))


def test_every_directive_has_the_default_of_redis_or_else_valkey(file: Path) -> None:
    expected: dict[str, str] = {}
    for program in reversed(REFERENCES):
        with server(file, program=program) as theirs:
            expected |= theirs.settings()
    with server(file) as ours:
        found = ours.settings()
    different = {name for name in expected if found[name] != expected[name]}
    different = {it for it in different if not re.search("-max-(listpack|ziplist|intset)-", it)}
    assert different - {"port", "maxclients", "maxmemory"} == {
        "proto-max-bulk-len",
        "tracking-table-max-keys",
    }


def test_the_limit_of_an_encoding_is_the_real_one(file: Path) -> None:
    name = "hash-max-listpack-value"
    with server(file) as ours:
        ours("HSET hash field", bytes(int(ours.settings(name)[name]) + 1))
        assert ours("OBJECT ENCODING hash") == b"hashtable"


@pytest.mark.parametrize("program", REFERENCES)
def test_config_set_accepts_and_reports_values_as_the_reference(file: Path, program: str) -> None:
    differences = set()
    with server(file) as ours, server(file, program=program) as theirs:
        for name, default in sorted(theirs.settings().items()):
            # These would lock the client out, or change the reference's process.
            if name.startswith(("requirepass", "oom-score", "rdma", "bind", "activedefrag")):
                continue
            for value in ["YES", "no", "7", "-7", "2mb", "1 2 3"]:
                reply = ours("CONFIG SET", name, value)
                if "restart" in str(reply) or "not supported" in str(reply):
                    continue
                is_accepted = theirs("CONFIG SET", name, value) == OK
                if is_accepted and (reply != OK or ours.settings(name) != theirs.settings(name)):
                    differences.add(name)
                for session in (ours, theirs):
                    session("CONFIG SET", name, default)
    # The reference wraps a negative number, has more classes, and raises a size to its minimum.
    assert differences <= {"cluster-blacklist-ttl", "notify-keyspace-events", "repl-backlog-size"}


def test_a_refused_change_gives_advice_and_changes_nothing(file: Path) -> None:
    with server(file, "--save '' --dbfilename ''") as ours:
        before = ours.settings()
        for change, advice in [
            ("bind 127.0.0.2", "restart"),
            ("tls-auth-clients no", "restart"),
            ("appendonly yes", "restart"),
            ("save '60 1'", "restart"),
            ("shutdown-on-sigterm save", "restart"),
            ("min-slaves-to-write 1", "three nodes"),
            ("dir /", "restart"),
            ("databases 2", "immutable"),
            ("maxmemory-samples 0", "between 1 and 64"),
            ("lazyfree-lazy-expire 1", "'yes' or 'no'"),
            ("proto-max-bulk-len 1gb", "at most"),
            ("HZ 30", "duplicate"),
            ("user a", "Unknown option"),
        ]:
            assert advice in ours(f"CONFIG SET hz 20 timeout 99 {change}")
        assert ours.settings() == before


def test_a_value_without_its_effect_gets_a_warning(file: Path) -> None:
    with server(file, "--databases 1025") as ours:
        assert ours("CONFIG SET hz 20") == OK
        assert ours("SELECT 31") == OK
        assert "prefixes" in ours("SELECT 32")
        for text in ["only 0 to 31", "SET hz: has no effect"]:
            assert is_logged(file, text)
        assert ours("CONFIG SET appendfsync always set-max-intset-entries 1") == OK
        assert is_logged(file, "only with `appendonly yes`")
        assert is_logged(file, "fixed limits: remove this")


def test_lrm_is_set_reported_and_rewritten(file: Path) -> None:
    # A load turns eviction off and on again.
    file.with_name("dump.rdb").write_bytes(b"REDIS0009\0\x01k\x01v\xff" + bytes(8))
    with server(file, "--maxmemory-policy allkeys-lrm") as ours:
        for policy in ["allkeys-lrm", "allkeys-lru", "volatile-lrm"]:
            if policy != "allkeys-lrm":
                assert ours(f"CONFIG SET maxmemory-policy {policy}") == OK
            assert ours.settings()["maxmemory-policy"] == policy
            assert f"maxmemory_policy:{policy}".encode() in ours("INFO memory")
        assert ours("CONFIG REWRITE") == OK
    assert "#@piccolo maxmemory-policy volatile-lrm" in file.read_text()


@pytest.mark.parametrize("policy", ["always", "everysec"])
def test_config_set_keeps_the_policy_of_piccolo_sync(file: Path, policy: str) -> None:
    with server(file, f"--appendfsync no --piccolo-sync {policy}") as ours:
        for change in ["appendonly yes", "appendonly no", f"appendfsync {policy}"]:
            assert ours(f"CONFIG SET {change}") == OK
            assert ours.settings()["appendfsync"] == policy
        assert "piccolo-sync" in ours("CONFIG SET appendfsync no")


def test_rewrites_save_an_option_once(file: Path) -> None:
    for _ in range(2):
        with server(file, "--save 60 1") as ours:
            assert ours("CONFIG SET cluster-databases 16") == ours("CONFIG REWRITE") == OK
    assert file.read_text().count("save 60 1") == 1


@pytest.mark.parametrize("program", [OURS, *REFERENCES])
def test_limits_of_streams_and_values_apply(file: Path, program: str) -> None:
    with server(file, "--stream-node-max-entries 10", program) as session:
        for key, length, next_limit in [("a", 15, 4), ("b", 11, 0), ("c", 55, 1)]:
            session.call_all([("XADD", key, "MAXLEN", "~", 10, "*", "f", 1)] * 55)
            assert int(session("XLEN", key)) == length
            assert session("CONFIG SET stream-node-max-entries", next_limit) == OK
        assert session("CONFIG SET proto-max-bulk-len 1mb") == OK
        assert isinstance(session("SETRANGE k 2000000 x"), str)


def test_all_servers_start_after_every_setting_is_rewritten(file: Path) -> None:
    file.write_text("shutdown-on-sigterm now\n")
    with server(file, "--piccolo-drain 5") as ours:
        assert ours("CONFIG SET atomicity all lookahead 3 loglevel info bf-error-rate 0.5") == OK
        assert ours("CONFIG SET shutdown-on-sigterm safe") == ours("CONFIG REWRITE") == OK
        assert ours("ACL SETUSER --name on") == OK
        for name, value in ours.settings().items():
            ours("CONFIG SET", name, value)
        assert ours("CONFIG REWRITE") == OK
        expected = ours.settings() | {"port": ""}
    with server(file) as ours:
        assert ours.settings() | {"port": ""} == expected
    for program in [*REFERENCES, "redis-server"]:
        with server(file, program=program) as theirs:
            assert theirs.settings()["shutdown-on-sigterm"] == "now"
            assert b"--name" in theirs("ACL USERS")


@pytest.mark.parametrize(("encoding", "end"), [("latin1", "\n"), ("utf-8-sig", "\r\n")])
def test_a_rewrite_keeps_the_rest_of_the_file(file: Path, encoding: str, end: str) -> None:
    real = file.rename(file.with_name("real"))
    file.symlink_to(real)
    real.chmod(0o640)
    file.with_name("part").write_text("timeout 100\nsave 900 9")
    text = "# caf\xe9\nHZ 1\n\ntimeout 200\ninclude part\nhz 2\n  maxmemory   1gb"
    file.write_text(text, encoding, newline=end)
    with server(file, "--io-threads 2") as ours:
        assert ours("CONFIG SET hz 3 timeout 300 save '800 8'") == ours("CONFIG REWRITE") == OK
        first = file.read_bytes()
        assert ours("CONFIG REWRITE") == OK
        assert f"config_file:{file}".encode() in ours("INFO server")
    start = "# caf\xe9\nhz 3\n\ninclude part\n  maxmemory   1gb\n"
    assert first.decode(encoding).startswith(start.replace("\n", end))
    assert (real.read_bytes(), real.stat().st_mode & 0o777) == (first, 0o640)
    for program in [OURS, *REFERENCES]:
        with server(file, program=program) as session:
            assert session.settings().items() >= {("timeout", "300"), ("save", "800 8")}


@pytest.mark.parametrize("default", ["", "user default on nopass ~* +@all"])
def test_a_rewrite_keeps_passwords_and_users(file: Path, default: str) -> None:
    password = "a \"b\" 'c' \\ \xe9\nport 1"
    file.write_text(f"user kept on >k\nuser gone on >g\nrename-command KEYS ''\n{default}")
    with server(file, "--user option on >o") as ours:
        assert ours("ACL SETUSER brief on >b") == ours("CONFIG REWRITE") == OK
        assert ours("ACL DELUSER gone brief") == b"2"
        assert ours("ACL SETUSER new on >n (~a* +get) +get", "~it's") == OK
        assert ours("CONFIG SET requirepass", password) == ours("CONFIG REWRITE") == OK
    for program in [OURS, *REFERENCES]:
        with server(file, "--user option on >o", program) as session:
            assert session("GET k").startswith("NOAUTH")
            assert session("AUTH", password) == OK
            assert session("ACL USERS") == [b"default", b"kept", b"new", b"option"]
            assert session("KEYS *").startswith(UNKNOWN)
            assert session("AUTH kept k") == session("AUTH new n") == OK
            assert session("GET", "it's") is session("GET a") is None
            assert session("GET k").startswith("NOPERM")


@pytest.mark.parametrize(
    ("options", "change", "advice"),
    [
        ("--user a on", ["ACL DELUSER a"], "main file"),
        ("", ["CONFIG SET maxmemory 100"], "maxmemory"),
        ("", ["CONFIG SET requirepass", b"\xff"], "UTF-8"),
        ("--piccolo-timeout 100", ["CONFIG SET timeout 200"], "overrides"),
    ],
)
def test_a_rewrite_fails_if_a_restart_would_not_follow_it(
    file: Path, options: str, change: list[Any], advice: str
) -> None:
    with server(file, options) as ours:
        assert isinstance(ours(*change), bytes)
        assert advice in ours("CONFIG REWRITE")
    assert file.read_text() == ""


def test_a_rewrite_without_space_leaves_the_old_file(file: Path) -> None:
    text = "# a comment\n" * 10_000
    file.write_text(text)
    with server(file, "--save ''") as ours:
        [pid] = re.findall(rb"process_id:(\d+)", ours("INFO server"))
        resource.prlimit(int(pid), resource.RLIMIT_FSIZE, (50_000, 50_000))
        assert "too large" in ours("CONFIG REWRITE")
    assert file.read_text() == text
    assert not list(file.parent.glob("*.tmp"))


def test_saved_keys_outlive_rewrites_that_turn_save_off_and_on(file: Path) -> None:
    for count, points in enumerate(["", "60 1", "60 1"], 1):
        with server(file) as ours:
            assert int(ours("INCR n")) == count
            assert ours("CONFIG SET save", points) == ours("SAVE") == ours("CONFIG REWRITE") == OK


def test_a_rewrite_needs_the_file(file: Path) -> None:
    with server(file, "--save ''") as ours:
        assert ours("CONFIG REWRITE") == OK
        file.unlink()
        assert "No such file" in ours("CONFIG REWRITE")
    with server(file) as ours:
        assert "without a config file" in ours("CONFIG REWRITE")


@pytest.mark.parametrize("options", ["", "--io-threads 2 --piccolo-single-slot-databases none"])
def test_renamed_commands_reply_as_in_redis(file: Path, options: str) -> None:
    renames = ["CONFIG c1", "KEYS ''", "GET read", "BLPOP b", "INCR t", "DECR incr", "t decr"]
    file.write_text("aclfile acl\n" + "".join(f"rename-command {it}\n" for it in renames))
    file.with_name("acl").write_text("user a on >p ~* +@all -get\n")
    script = "EVAL 'return redis.pcall(unpack(ARGV))' 2 k other"
    lines = f"""SET k 5; READ k; GET k; read k; read; get; incr k; incr k; decr k; t k; KEYS *;
        C1 SET hz 5; c1 GET hz; CONFIG GET hz; CONFIG x; b list 0.01; read k;
        MULTI; read k; incr k; EXEC; MULTI; GET k; EXEC; {script} read k; {script} read other;
        {script} get k; {script} keys *; COMMAND INFO get config|get keys; COMMAND GETKEYS read k;
        COMMAND LIST FILTERBY PATTERN keys; COMMAND LIST FILTERBY PATTERN get;
        ACL SETUSER default +keys; KEYS *; AUTH a p; read k"""
    commands = [shlex.split(line) for line in lines.split(";")]
    replies = []
    for arguments in [(options, OURS), ("", "PICCOLO_VALKEY")]:
        with server(file, *arguments) as session:
            session.socket.sendall(b"read k\r\nget k\r\n" + encode("c1", "get", "x" * 300_000))
            found = [session.reply() for _ in range(3)] + session.call_all(commands)
            replies.append([it.split()[:2] if isinstance(it, str) else it for it in found])
    assert [(ours, theirs) for ours, theirs in zip(*replies, strict=True) if ours != theirs] == []


def test_the_commands_before_a_login_are_renamed_as_in_redis(file: Path) -> None:
    renames = ["AUTH login", "HELLO ''", "RESET t", "t again", "QUIT bye"]
    file.write_text("".join(f"rename-command {it}\n" for it in renames))
    lines = """CONFIG SET requirepass p; RESET; again; PING; AUTH p; HELLO 2 AUTH default p; QUIT;
        login wrong; PING; login p; PING; COMMAND INFO auth hello quit reset t; bye"""
    replies = []
    for program in [OURS, "PICCOLO_REDIS_8"]:
        with server(file, program=program) as session:
            found = [session(line) for line in lines.split(";")]
            replies.append([it.split()[:2] if isinstance(it, str) else it for it in found])
    assert replies[0] == replies[1]


def test_renames_apply_while_a_script_is_busy(file: Path) -> None:
    file.write_text("rename-command SCRIPT s\nrename-command SHUTDOWN ''\nlua-time-limit 10")
    with server(file) as ours, contextlib.closing(Session(ours.socket.getpeername()[1])) as other:
        other.socket.sendall(encode("EVAL", "while true do end", 0))
        assert until(PATIENCE, lambda: str(ours("GET k")).startswith("BUSY"))
        assert ours("SHUTDOWN NOSAVE").startswith(UNKNOWN)
        assert ours("SCRIPT KILL").startswith(UNKNOWN)
        assert ours("s KILL") == OK
        assert "killed" in other.reply()


def test_own_commands_do_not_replace_renamed_ones(file: Path) -> None:
    names = ["DUMP", "DEL", "EXPIRE", "CONFIG", "JSON.GET"]
    file.write_text("".join(f"rename-command {name} new{name}\n" for name in names))
    with server(file) as ours:
        assert ours("SET k v") == OK
        assert not isinstance(ours("PICCOLO.JSON.SET doc '' {} PX 100000"), str)
        for line in ["JSON.SET doc '' {} EX 9", "JSON.GET doc ''", "DUMP k 0", "BACKUP 0 0"]:
            assert ours(f"PICCOLO.{line}").startswith(UNKNOWN)
        assert ours("PICCOLO.JSON.DEL k ''").startswith("WRONGTYPE")
        assert ours("PICCOLO.RESTORE SETTING timeout=1").startswith("NOPERM")
        assert ours("SAVE") == OK


def test_an_rdb_file_loads_although_its_commands_are_disabled(file: Path) -> None:
    file.with_name("dump.rdb").write_bytes(b"REDIS0009\0\x01k\x01v\xff" + bytes(8))
    names = ["SET", "RESTORE", "CONFIG", "SAVE", "SELECT", "SYNC", "DEBUG"]
    file.write_text("".join(f"rename-command {name} ''\n" for name in names))
    with server(file) as ours:
        assert ours("SET k w").startswith(UNKNOWN)
        assert ours("GET k") == b"v"
        assert ours("SYNC").startswith(UNKNOWN)


def test_a_disabled_command_stays_denied_under_serve(file: Path) -> None:
    file.write_text("rename-command FLUSHALL ''\nuser a on >p ~* +@all\npiccolo-data-dir data")
    data = file.with_name("data")
    with server(file) as ours:
        assert [b"-flushall" in line for line in ours("ACL LIST")] == [True, True]
        assert until(PATIENCE, (data / "users").exists)
    with reserved_ports(1) as [port]:
        flags = ["--standalone", "--shards=1", f"--client=127.0.0.1:{port}", f"--data-dir={data}"]
        with running(Redis("serve", [PICCOLO, "serve", *flags], port, file.parent)):
            assert Session(port)("FLUSHALL").startswith("NOPERM")
