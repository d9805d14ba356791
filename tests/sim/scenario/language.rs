//! Parses a scenario file.

use std::ops::RangeInclusive;
use std::time::Duration;

use clap::ValueEnum;
use piccolo_admin_api::settings::Switch;
use piccolo_wal::SyncPolicy;

pub(super) const NODES_MAX: usize = 9;
const WAIT_SECONDS_MAX: f64 = 300.0;

/// An example of each step, for error messages.
const EXAMPLES: [&str; 14] = [
    "start 3",
    "watch KEY",
    "show replication",
    "print replicas",
    "expect OK",
    "wait 2s",
    "settle",
    "cut A B",
    "heal",
    "kill A",
    "power-cut A",
    "restart A",
    "join D",
    "leave A",
];

pub(super) struct Line {
    pub(super) number: usize,
    pub(super) text: String,
    pub(super) step: Step,
}

pub(super) enum Step {
    Start(Cluster),
    Watch(Vec<String>),
    Show(Vec<Topic>),
    Print(View),
    Expect(String),
    Send {
        host: usize,
        commands: Vec<Vec<String>>,
        waits: bool,
    },
    Wait(Duration),
    Settle,
    /// Cuts a node off from these others, or from all if none is named.
    Cut(usize, Vec<usize>),
    Heal,
    Operate(Operation, Vec<usize>),
}

pub(super) struct Cluster {
    pub(super) nodes: usize,
    pub(super) shards: u16,
    pub(super) replicas: usize,
    pub(super) disk: Option<SyncPolicy>,
    pub(super) has_local_reads: bool,
    pub(super) seed: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Topic {
    Forwarding,
    Replication,
    Elections,
    Migration,
    Transactions,
    Leases,
    Heartbeats,
    Permits,
    Frames,
    Resp,
    Queues,
    Probes,
    Members,
    Wal,
    Nothing,
}

#[derive(Clone, Copy, ValueEnum)]
pub(super) enum View {
    Replicas,
    Owners,
    Ring,
    Members,
}

#[derive(Clone, Copy, ValueEnum)]
pub(super) enum Operation {
    Kill,
    PowerCut,
    Restart,
    Join,
    Leave,
}

/// Returns the steps, or the number of the first wrong line and the cause.
pub(super) fn parse(file: &[u8]) -> Result<Vec<Line>, (usize, String)> {
    let mut lines = Vec::new();
    for (number, line) in (1..).zip(source_lines(file)) {
        let (groups, waits) = split(&line).map_err(|cause| (number, cause))?;
        if let Some(text) = groups.first().map(|words| words.join(" ")) {
            let step = step(groups, waits).map_err(|cause| (number, cause))?;
            lines.push(Line { number, text, step });
        }
    }
    Ok(lines)
}

pub(super) fn source_lines(file: &[u8]) -> Vec<String> {
    let text = decode(file).replace("\r\n", "\n");
    text.trim_start_matches('\u{feff}').split(['\n', '\r']).map(str::to_owned).collect()
}

/// Windows PowerShell writes UTF-16.
fn decode(file: &[u8]) -> String {
    let unit = match file {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return String::from_utf8_lossy(file).into_owned(),
    };
    String::from_utf16_lossy(&file.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
}

/// Splits a line into words, grouped by semicolons. A word may be quoted.
/// The flag is false if the last word is an unquoted `&`.
fn split(mut line: &str) -> Result<(Vec<Vec<String>>, bool), String> {
    let mut waits = true;
    let (mut groups, mut words) = (Vec::new(), Vec::new());
    loop {
        line = line.trim_start();
        let (word, rest) = match line.chars().next() {
            None | Some('#') => break,
            Some(';') => {
                groups.push(std::mem::take(&mut words));
                line = &line[1..];
                continue;
            }
            Some(quote @ ('"' | '\'')) => {
                line[1..].split_once(quote).ok_or(format!("the closing {quote} is missing"))?
            }
            _ if words.is_empty() && line.get(1..2) == Some(">") => line.split_at(2),
            _ => {
                let end = line.find(|it: char| it == ';' || it.is_whitespace());
                line.split_at(end.unwrap_or(line.len()))
            }
        };
        if word.contains([char::REPLACEMENT_CHARACTER, '\0']) {
            return Err("this is not text; save the file as UTF-8".into());
        }
        waits = word != "&" || !line.starts_with('&');
        words.push(word.to_owned());
        line = rest;
    }
    groups.push(words);
    groups.retain(|words| !words.is_empty());
    Ok((groups, waits))
}

fn step(mut groups: Vec<Vec<String>>, waits: bool) -> Result<Step, String> {
    let first = groups[0].remove(0);
    if let Some(name) = first.strip_suffix('>') {
        return send(node(name)?, groups, waits);
    }
    let [words] = &groups[..] else { return Err("write one step per line, without `;`".into()) };
    let verb = first.to_lowercase();
    Ok(match (verb.as_str(), &words[..]) {
        ("start", [nodes, options @ ..]) => Step::Start(cluster(nodes, options)?),
        ("watch", [_, ..]) => Step::Watch(words.clone()),
        ("show", [_, ..]) => Step::Show(each(words, choice)?),
        ("print", [view]) => Step::Print(choice(view)?),
        ("expect", [_, ..]) => Step::Expect(words.join(" ")),
        ("wait", [_, ..]) => Step::Wait(duration(&words.join(" "))?),
        ("settle", []) => Step::Settle,
        ("cut", [name, others @ ..]) => Step::Cut(node(name)?, each(others, node)?),
        ("heal", []) => Step::Heal,
        _ => match choice(&verb) {
            Ok(operation) if !words.is_empty() => Step::Operate(operation, each(words, node)?),
            _ => return Err(usage(&first)),
        },
    })
}

fn usage(verb: &str) -> String {
    let verbs = EXAMPLES.map(|example| example.split(' ').next().unwrap_or(example));
    match verbs.iter().position(|it| it.eq_ignore_ascii_case(verb)) {
        Some(index) => format!("wrong arguments; write it like `{}`", EXAMPLES[index]),
        None => format!(
            "unknown step `{verb}`; write a command like `A> GET k`, or one of: {}",
            verbs.join(", ")
        ),
    }
}

fn send(host: usize, mut commands: Vec<Vec<String>>, waits: bool) -> Result<Step, String> {
    if !waits && let Some(words) = commands.last_mut() {
        words.pop();
    }
    for words in &commands {
        let name = words.first().ok_or("a command is missing, as in `A> GET k`")?;
        if name.eq_ignore_ascii_case("shutdown") {
            return Err("SHUTDOWN is not simulated; use `kill` or `leave`".into());
        }
    }
    Ok(Step::Send { host, commands, waits })
}

fn cluster(nodes: &str, options: &[String]) -> Result<Cluster, String> {
    let nodes = number("nodes", nodes, 1..=NODES_MAX as u64)? as usize;
    let mut cluster =
        Cluster { nodes, shards: 1, replicas: 3, disk: None, has_local_reads: false, seed: 1 };
    for option in options {
        match option.split_once('=') {
            Some((name @ "shards", text)) => cluster.shards = number(name, text, 1..=8)? as u16,
            Some((name @ "replicas", text)) => {
                cluster.replicas = number(name, text, 1..=5)? as usize;
            }
            Some((name @ "seed", text)) => cluster.seed = number(name, text, 0..=u64::MAX)?,
            Some(("disk", text)) => {
                cluster.disk = Some(text.parse().map_err(|help| format!("`{option}`: {help}"))?);
            }
            Some(("local-reads", text)) => {
                let switch = text.parse().map_err(|help| format!("`{option}`: {help}"));
                cluster.has_local_reads = switch.map(Switch::is_on)?;
            }
            _ => {
                let known = "shards=2, replicas=3, disk=always, local-reads=yes or seed=1";
                return Err(format!("unknown option `{option}`; write it like {known}"));
            }
        }
    }
    Ok(cluster)
}

fn each<T>(words: &[String], parse: fn(&str) -> Result<T, String>) -> Result<Vec<T>, String> {
    words.iter().map(|word| parse(word)).collect()
}

fn choice<T: ValueEnum>(word: &str) -> Result<T, String> {
    T::from_str(word, true).map_err(|_| {
        let values = T::value_variants().iter().filter_map(T::to_possible_value);
        let names: Vec<String> = values.map(|value| value.get_name().to_owned()).collect();
        format!("`{word}` is not one of: {}", names.join(", "))
    })
}

fn number(name: &str, text: &str, range: RangeInclusive<u64>) -> Result<u64, String> {
    text.parse().ok().filter(|number| range.contains(number)).ok_or_else(|| {
        format!("{name} must be a number from {} to {}, not `{text}`", range.start(), range.end())
    })
}

fn node(name: &str) -> Result<usize, String> {
    (0..NODES_MAX)
        .find(|host| name.eq_ignore_ascii_case(&super::letter(*host).to_string()))
        .ok_or_else(|| format!("`{name}` is not a node; nodes are named A to I"))
}

fn duration(text: &str) -> Result<Duration, String> {
    let count = |unit| text.strip_suffix(unit)?.trim().parse::<f64>().ok();
    let seconds = count("ms").map(|millis| millis / 1000.0).or_else(|| count("s"));
    seconds
        .filter(|it| (0.0..=WAIT_SECONDS_MAX).contains(it))
        .map(Duration::from_secs_f64)
        .ok_or_else(|| {
            format!("`{text}` is not a time like 5ms or 1.5s, of at most {WAIT_SECONDS_MAX}s")
        })
}
