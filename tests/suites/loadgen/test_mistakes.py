"""A user's mistake or a server's failure must not give a misleading result."""

import json
import shlex

import pytest

from tests.suites.loadgen.program import ALL_MODELS, loadgen, url


def run(line, server, *words):
    command, *flags = shlex.split(line)
    return loadgen(command, url(server), "-c1", *flags, *words)


@pytest.mark.parametrize("name", ["report.html", "report.svg"])
def test_a_comparison_names_the_target_that_was_not_loaded(redis, tmp_path, name):
    run("load -r5", redis)
    empty, report = f"{url(redis)}/1", tmp_path / name
    done = run(f"compare {empty} -r5 -n9 --ratio get=1 --repeat 2 --report", redis, report)
    for text in (done.stdout, report.read_text()):
        assert f"misses at {empty}: 100.0 %" in text and text.count("misses at") == 1


@pytest.mark.parametrize("line", ["run -n9", "sweep --rates 9..9 --duration 1s"])
def test_a_report_shows_misses(redis, tmp_path, line):
    run(f"{line} --ratio get=1 --report", redis, tmp_path / "report.html")
    assert "100.0 %" in (tmp_path / "report.html").read_text()


@pytest.mark.parametrize(("keys", "misses"), [("a b", 5), ("a present", 0)])
def test_an_array_of_nulls_is_a_miss(redis, keys, misses):
    redis.connect().call("SET", "present", "1")
    done = run(f"run -n5 --command 'MGET {keys}' --format json", redis)
    assert json.loads(done.stdout)["misses"] == misses


def test_a_sequence_that_would_skip_keys_is_refused(redis):
    done = run("run -n9 --dist seq --command 'SADD __key__ __rand_int__'", redis)
    assert done.returncode == 2 and "would skip" in done.stderr


@pytest.mark.parametrize(
    ("error", "code", "conclusion"),
    [("OOM", 3, "1 requests/s or higher"), ("NOPERM", 1, "ended early at 2/s")],
)
def test_a_failure_in_a_sweep_is_no_knee_and_keeps_earlier_steps(redis, error, code, conclusion):
    script = f"return redis.call('INCR', 'calls') <= 2 or redis.error_reply('{error} no')"
    line = "sweep --rates 1..9 --duration 2s --format json --command"
    done = run(line, redis, f'EVAL "{script}" 0')
    sweep = json.loads(done.stdout)
    assert (done.returncode, sweep["knee"]) == (code, 1) and conclusion in sweep["conclusion"]


def test_failed_requests_are_not_blamed_on_the_rate(redis):
    done = run("run --rate 10m --duration 500ms --command 'EVALSHA a 0' --format json", redis)
    report = json.loads(done.stdout)
    assert report["errors"]["unsent"] > 0 and "NOSCRIPT" in report["reasons"][0]


def test_only_a_run_that_starts_replaces_a_series(redis, tmp_path):
    series, earlier = tmp_path / "series.json", "earlier" * 1000
    series.write_text(earlier)
    assert run("run --workload a --series", redis, series).returncode == 1
    assert series.read_text() == earlier
    run("run -n9 --series", redis, series)
    assert sum(row["operations"] for row in json.loads(series.read_text())) == 9


def test_html_is_not_written_to_a_data_file(redis, tmp_path):
    done = run("run -n1 --report", redis, tmp_path / "report.json")
    assert done.returncode == 2 and "--format json" in done.stderr


def test_verify_without_the_password_ends_at_once(redis):
    redis.connect().call("CONFIG", "SET", "requirepass", "secret")
    done = run(f"verify {ALL_MODELS} --duration 1h --format json", redis)
    assert done.returncode == 1 and "NOAUTH" in done.stderr
    assert json.loads(done.stdout)["acknowledged"] == 0


def test_the_error_line_includes_undelivered_messages(redis):
    redis.connect().call("CONFIG", "SET", "client-output-buffer-limit", "pubsub 100kb 0 0")
    done = run("run --workload pubsub -d 200000 --rate 100 -n 3", redis)
    assert "0 unsent, 3 undelivered;" in done.stdout


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("run URL --p99-max 5", "give a unit"),
        ("run 127.0.0.1:1,127.0.0.1:2", "with spaces"),
        ("replay FILE URL --report FILE", "would overwrite the recording"),
        ("replay FILE URL --rate 9", "loadgen replay --help"),
        ("replay URL FILE", "replay FILE HOST:PORT"),
    ],
)
def test_a_misleading_line_is_refused(redis, tmp_path, line, advice):
    recording, text = tmp_path / "session.txt", '1.000000 [0 a:1] "PING"\n'
    recording.write_text(text)
    done = loadgen(*line.replace("FILE", str(recording)).replace("URL", url(redis)).split())
    assert done.returncode == 2 and advice in done.stderr, done.stderr
    assert recording.read_text() == text
