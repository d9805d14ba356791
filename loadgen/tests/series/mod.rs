//! Time series and sweeps.

use std::fs;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use hdrhistogram::serialization::Deserializer;
use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};

use super::workloads::{assert_fails, words};
use super::{Background, PAUSE_WRITES, Server, Value, code, json};

fn paths(server: &Server) -> [String; 3] {
    let stem = format!("{}/series-{}", env!("CARGO_TARGET_TMPDIR"), server.pid());
    ["json", "csv", "hlog"].map(|extension| format!("{stem}.{extension}"))
}

fn take(path: &str) -> String {
    let text = fs::read_to_string(path).unwrap();
    fs::remove_file(path).unwrap();
    text
}

fn counts_in_hdr_log(text: &str) -> Vec<u64> {
    let count = |entry| {
        let LogEntry::Interval(interval) = entry else { return None };
        let bytes = BASE64_STANDARD.decode(interval.encoded_histogram()).unwrap();
        Some(Deserializer::new().deserialize::<u64, _>(&mut &bytes[..]).unwrap().len())
    };
    IntervalLogIterator::new(text.as_bytes()).map(Result::unwrap).filter_map(count).collect()
}

#[test]
#[ignore = "needs redis-server"]
fn every_format_shows_a_stall_and_all_replies() {
    let server = Server::start(&[]);
    let [json, csv, hlog] = paths(&server);
    server.call(PAUSE_WRITES);
    let mut run = Background::start(&words(&format!(
        "{} --ratio set=1 -n 900 -t 2 --live --interval 200ms --series '{json}' --series '{csv}' \
         --series '{hlog}'",
        server.url()
    )));
    run.run_until(|| fs::read_to_string(&csv).is_ok_and(|text| text.lines().count() > 2));
    server.call("CLIENT UNPAUSE");
    let (out, _) = run.wait();
    let rows: Vec<Value> = serde_json::from_str(&take(&json)).unwrap();
    let counts: Vec<_> = rows.iter().map(|row| row["operations"].as_u64().unwrap()).collect();
    assert_eq!((&counts[..2], counts.iter().sum()), (&[0, 0][..], 900_u64));
    assert_eq!((&rows[1]["start_seconds"], &rows[1]["latency_us"]), (&0.2.into(), &Value::Null));
    assert_eq!(counts_in_hdr_log(&take(&hlog)), counts);
    let csv = take(&csv);
    let table: Vec<Vec<_>> = csv.lines().map(|line| line.split(',').collect()).collect();
    assert!(table[0][5] == "operations" && table.iter().all(|row| row.len() == 15), "{csv}");
    assert!(table[1..].iter().map(|row| row[5].parse::<u64>().unwrap()).eq(counts), "{csv}");
    let live = String::from_utf8(out.stderr).unwrap();
    assert!(
        live.matches("ops/s").count() == rows.len() && live.contains("no successful"),
        "{live}"
    );
}

#[test]
#[ignore = "needs redis-server"]
fn the_runs_of_a_comparison_share_a_file() {
    let server = Server::start(&[]);
    let ([path, _, hlog], url) = (paths(&server), server.url());
    let flags = format!("--repeat 1 -n 9 --interval 1h --series '{path}' --series '{hlog}'");
    json(&words(&format!("compare {url} {url}/1 {flags}")));
    let rows: Value = serde_json::from_str(&take(&path)).unwrap();
    assert_eq!((&rows[1]["run"], &rows[1]["target"]), (&2.into(), &format!("{url}/1").into()));
    assert!(take(&hlog).contains("\nTag=run2,"));
    assert_fails(&format!("{url} --series '{path}/a.csv'"), 1, "cannot write --series");
}

#[test]
#[ignore = "needs redis-server"]
fn every_format_names_the_targets_of_a_comparison() {
    let server = Server::start(&[]);
    let ([path, csv, hlog], url) = (paths(&server), server.url());
    let flags = format!("--repeat 1 -n 9 --series '{path}' --series '{csv}' --series '{hlog}'");
    json(&words(&format!("compare --target old={url} --target new={url} {flags}")));
    assert!(take(&path).contains(r#""name":"new""#));
    let csv = take(&csv);
    assert!(csv.contains(",max_us,name\n") && csv.ends_with(",\"new\"\n"), "{csv}");
    assert!(take(&hlog).contains("\n#Run 2: new\nTag=run2,"));
}

#[test]
#[ignore = "needs redis-server"]
fn a_name_is_no_formula_in_a_csv_file() {
    let server = Server::start(&[]);
    let ([_, csv, _], url) = (paths(&server), server.url());
    let targets = format!("--target=+a={url} --target=-b={url} --target=@c={url}");
    json(&words(&format!("compare {targets} --repeat 1 -n 9 --series '{csv}'")));
    let csv = take(&csv);
    assert!(
        ["+a", "-b", "@c"].iter().all(|name| csv.contains(&format!(",\"'{name}\"\n"))),
        "{csv}"
    );
}

#[test]
#[ignore = "needs redis-server"]
fn a_sweep_stops_at_the_capacity_of_the_target() {
    let server = Server::start(&["--enable-debug-command", "yes"]);
    // On a busy machine, even the first rate may need a longer step.
    let sweep = |duration| {
        let flags = "--command 'DEBUG SLEEP 0.02' -c 2 --rates 2..900/100 --p99-max 1m";
        let line = format!("sweep {} {flags} --duration {duration}", server.url());
        Some(Background::start(&words(&line)).wait()).filter(|(out, _)| code(out) == 0)
    };
    let (_, found) = super::DURATIONS.into_iter().find_map(sweep).unwrap();
    assert_eq!((&found["knee"], &found["limit"]), (&2.into(), &"throughput".into()), "{found}");
    assert_eq!(found["steps"].as_array().unwrap().len(), 2);
}

#[test]
#[ignore = "needs redis-server"]
fn a_sweep_with_failing_requests_is_invalid() {
    let server = Server::start(&["--maxmemory", "1"]);
    assert_fails(&format!("sweep {} --duration 2s --rates 50..99", server.url()), 3, "OOM");
}
