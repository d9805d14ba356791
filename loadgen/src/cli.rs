//! The command line.

use std::ffi::OsString;
use std::path::PathBuf;
use std::str::FromStr;

use clap::{Arg, Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum};
use piccolo_program::manual::Manual;

use crate::bench::plan::{ANSWER_TIMEOUT_NANOS, Plan, RunLength};
use crate::bench::replay::{Replay, Speed};
use crate::clock::{self, MILLISECOND, SECOND};
use crate::error::LoadgenError;
use crate::html::ReportFile;
use crate::keys::{KeyDistribution, scramble};
use crate::protocol::HandshakeSettings;
use crate::redis_benchmark::{HostAndPort, parse_thread_count};
use crate::series::SeriesOutput;
use crate::sweep::Rates;
use crate::target::{ProtocolKind, Target};
use crate::thresholds::Thresholds;
use crate::tls::TlsFlags;
use crate::verify::verdict::ModelKind;
use crate::workload::Workload;
use crate::workload::flags::{DataFlags, MixFlags};

/// Benchmarks key:value servers, and checks them for lost writes.
#[derive(Debug, Parser)]
#[command(name = "loadgen", version, subcommand_required = true, arg_required_else_help = true)]
#[command(max_term_width = piccolo_program::manual::HELP_COLUMNS_MAX)]
#[command(after_help = "Exit codes: 0 ok, 1 the target or this machine failed, 2 invalid command \
line, 3 requests failed or the rate was missed, 4 verify found a violation, 5 a threshold was \
missed.")]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The flags that `-h` shows, of a command that has many.
const COMMON_FLAGS: &str = "file target connections pipeline workload keys value_size ratio \
    duration requests rate speed models rates report p99_max errors_max help";

impl Cli {
    pub(crate) fn parse_words(words: Vec<OsString>) -> Result<Self, clap::Error> {
        let hide_if_rare = |arg: Arg| {
            let is_common = COMMON_FLAGS.split(' ').any(|id| arg.get_id() == id);
            arg.hide_short_help(!is_common)
        };
        let shorten = |command: clap::Command| {
            if !command.get_arguments().any(|arg| arg.get_id() == "short_help") {
                return command;
            }
            let name = command.get_name().to_owned();
            let note = format!("`loadgen {name} --help` lists all flags.");
            command.mut_args(hide_if_rare).after_help(note).after_long_help("")
        };
        let matches = Self::command().mut_subcommands(shorten).try_get_matches_from(words)?;
        Self::from_arg_matches(&matches)
    }
}

/// What to do.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Sends load and measures latency, throughput and CPU
    Run {
        #[command(flatten)]
        flags: RunFlags,
        #[command(flatten)]
        thresholds: Thresholds,
    },
    /// Sends the commands in a file that `redis-cli monitor` has written
    Replay(ReplayFlags),
    /// Writes every key once
    Load(PreloadFlags),
    /// Checks the consistency of values, counters, queues and transfers (exit code 4 if violated)
    Verify(VerifyFlags),
    /// Runs the same load on several targets in turn, and prints medians and ratios
    Compare(CompareFlags),
    /// Raises the rate step by step, and finds the highest that the target sustains
    Sweep(SweepFlags),
    #[command(flatten)]
    Manual(Manual),
}

/// Flags of `run`.
#[derive(Debug, Args)]
pub(crate) struct RunFlags {
    #[command(flatten)]
    pub(crate) aim: TargetArgs,
    #[command(flatten)]
    pub(crate) load: Load,
    /// Process ids of the server, to report its CPU per operation
    #[arg(long, value_delimiter = ',', value_name = "PID")]
    pub(crate) pid: Vec<u32>,
    #[command(flatten)]
    pub(crate) report: ReportFile,
    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    pub(crate) format: OutputFormat,
}

/// Flags of `sweep`.
#[derive(Debug, Args)]
#[command(mut_arg("rate", |arg| arg.hide(true)), mut_arg("requests", |arg| arg.hide(true)))]
#[command(mut_arg("duration", |arg| arg.help("Length of each step [default: 3s]")))]
pub(crate) struct SweepFlags {
    /// Requests per second; without STEP, the rate doubles, and bisection finds the knee
    #[arg(long, default_value = "1k..100m", value_name = "FROM..TO[/STEP]")]
    pub(crate) rates: Rates,
    /// Highest acceptable p99, e.g. 500us [default: ten times the lowest p99, at least 10ms]
    #[arg(long, value_name = "TIME")]
    pub(crate) p99_max: Option<Nanos>,
    #[command(flatten)]
    pub(crate) run: RunFlags,
}

/// The targets, named in either way. There is no default: a run overwrites keys.
#[derive(Debug, Args)]
pub(crate) struct TargetArgs {
    /// HOST:PORT of each node, or http://HOST:PORT of each gateway; clients spread over them
    ///
    /// The other schemes are redis://, resp://, resp+cluster:// and capnp://. With TLS, they are
    /// rediss://, rediss+cluster://, https:// and capnps://.
    #[arg(id = "target", value_name = "TARGETS", required_unless_present_any = ["host", "port"])]
    targets: Vec<Target>,
    #[command(flatten)]
    parts: HostAndPort,
}

impl TargetArgs {
    /// At least one.
    pub(crate) fn targets(&self) -> Vec<Target> {
        if self.targets.is_empty() { vec![self.parts.target()] } else { self.targets.clone() }
    }
}

/// Flags of `replay`.
#[derive(Debug, Args)]
#[command(mut_arg("pipeline", |arg| arg.hide(true)), mut_arg("threads", |arg| arg.hide(true)))]
#[command(mut_arg("target", |arg| arg.long_help(None)
    .help("HOST:PORT of each node; the clients spread over them")))]
#[command(mut_arg("db", |arg| arg.hide(true)), mut_arg("connections", |arg| arg
    .default_value("500")
    .help("Most connections; a further client of the file replaces an idle one")))]
pub(crate) struct ReplayFlags {
    /// The output of `redis-cli monitor`; - is standard input
    file: PathBuf,
    #[command(flatten)]
    aim: TargetArgs,
    /// Multiple of the recorded pace, such as 0.5 or 10; max sends without pauses
    #[arg(long, default_value = "1", value_name = "FACTOR")]
    speed: Speed,
    #[command(flatten)]
    clients: ClientFlags,
    /// Process ids of the server, to report its CPU per operation
    #[arg(long, value_delimiter = ',', value_name = "PID")]
    pid: Vec<u32>,
    #[command(flatten)]
    series: SeriesOutput,
    #[command(flatten)]
    pub(crate) report: ReportFile,
    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    pub(crate) format: OutputFormat,
    #[command(flatten)]
    thresholds: Thresholds,
}

/// What load to send.
#[derive(Clone, Debug, Args)]
pub(crate) struct Load {
    #[command(flatten)]
    pub(crate) clients: ClientFlags,
    #[command(flatten)]
    pub(crate) data: DataFlags,
    #[command(flatten)]
    mix: MixFlags,
    /// Length of the measurement, e.g. 500ms, 30s, 2m [default: 10s]
    #[arg(long, value_name = "TIME", conflicts_with = "requests")]
    pub(crate) duration: Option<Nanos>,
    /// Number of requests to measure, instead of --duration
    #[arg(short = 'n', long, value_name = "N", value_parser = number)]
    pub(crate) requests: Option<u64>,
    /// Warm-up time before the measurement
    #[arg(long, value_name = "TIME", default_value = "0s")]
    pub(crate) warmup: Nanos,
    /// Requests per second (open loop), across all connections, e.g. 50k
    #[arg(long, value_name = "N", value_parser = number)]
    pub(crate) rate: Option<u64>,
    /// Close and reopen each client's connections after so many requests
    #[arg(long, value_name = "N", value_parser = number)]
    reconnect_every: Option<u64>,
    /// Do not ask the target for the joins, leaves and crashes of its cluster
    #[arg(long)]
    no_events: bool,
    #[command(flatten)]
    pub(crate) series: SeriesOutput,
}

/// How many clients, and how they introduce themselves.
#[derive(Clone, Debug, Args)]
pub(crate) struct ClientFlags {
    /// Clients; in a cluster each has a connection to every node
    #[arg(short, long, default_value_t = 50, value_name = "N", value_parser = one_to(10_000))]
    pub(crate) connections: u32,
    /// Maximum requests in flight per client
    #[arg(short = 'P', long, default_value_t = 1, value_name = "N", value_parser = one_to(100_000))]
    pub(crate) pipeline: u32,
    /// Threads
    #[arg(short, long, default_value_t = 1, value_name = "N", value_parser = parse_thread_count)]
    pub(crate) threads: u32,
    /// Password, or the bearer token for HTTP
    #[arg(short = 'a', long, env = "LOADGEN_PASSWORD", hide_env_values = true)]
    pub(crate) password: Option<String>,
    /// ACL user; HTTP then sends Basic credentials
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Database number
    #[arg(long, aliases = ["dbnum", "select-db"], value_name = "N")]
    db: Option<u32>,
    #[command(flatten)]
    pub(crate) tls: TlsFlags,
}

/// Flags of `load`.
#[derive(Debug, Args)]
pub(crate) struct PreloadFlags {
    #[command(flatten)]
    pub(crate) aim: TargetArgs,
    #[command(flatten)]
    pub(crate) clients: ClientFlags,
    #[command(flatten)]
    pub(crate) data: DataFlags,
    #[command(flatten)]
    series: SeriesOutput,
    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    pub(crate) format: OutputFormat,
}

/// Flags of `verify`.
#[derive(Debug, Args)]
pub(crate) struct VerifyFlags {
    /// Targets of one store, with the same protocol; connections are assigned round-robin
    #[arg(id = "target", value_name = "TARGETS", required_unless_present_any = ["host", "port"])]
    pub(crate) targets: Vec<Target>,
    #[command(flatten)]
    pub(crate) parts: HostAndPort,
    #[command(flatten)]
    pub(crate) clients: ClientFlags,
    /// What to check; several models run at once, each with its own clients and keys
    #[arg(long = "model", value_name = "MODEL,...", value_delimiter = ',')]
    #[arg(value_enum, default_value = "register")]
    pub(crate) models: Vec<ModelKind>,
    /// Fail if a write takes effect after its UNKNOWN reply; needs Piccolo 0.6.0 on all nodes
    #[arg(long)]
    pub(crate) strict_unknown: bool,
    /// Number of keys
    #[arg(long, default_value = "1k", value_name = "N", value_parser = number)]
    pub(crate) keys: u64,
    /// Value size of a register; at least 69
    #[arg(long, default_value_t = 100, value_name = "BYTES", value_parser = one_to(1 << 20))]
    pub(crate) value_size: u32,
    /// How long to write and read before the final read-back; Ctrl-C starts it early
    #[arg(long, default_value = "30s", value_name = "TIME")]
    pub(crate) duration: Nanos,
    /// Request timeout, after which the connection is closed
    #[arg(long, default_value = "10s", value_name = "TIME")]
    pub(crate) timeout: Nanos,
    /// Random seed
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    #[command(flatten)]
    pub(crate) series: SeriesOutput,
    #[command(flatten)]
    pub(crate) report: ReportFile,
    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    pub(crate) format: OutputFormat,
}

/// Flags of `compare`.
#[derive(Debug, Args)]
pub(crate) struct CompareFlags {
    /// Targets; ratios are relative to the first
    #[arg(value_name = "TARGETS", required_unless_present = "named", conflicts_with = "named")]
    unnamed: Vec<Target>,
    /// A named target, instead of TARGETS
    #[arg(long = "target", value_name = "NAME=URL", value_parser = parse_named_target)]
    named: Vec<(String, Target)>,
    /// Process ids of a target's server: NAME=PID,PID
    #[arg(long = "pid", value_name = "NAME=PID,...", value_parser = parse_target_pids)]
    pub(crate) pids: Vec<(String, Vec<u32>)>,
    /// Runs per target
    #[arg(long, default_value_t = 5, value_name = "N", value_parser = one_to(1000))]
    pub(crate) repeat: u32,
    /// Alternate between the targets after each run
    #[arg(long)]
    pub(crate) interleave: bool,
    #[command(flatten)]
    pub(crate) load: Load,
    #[command(flatten)]
    pub(crate) report: ReportFile,
    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    pub(crate) format: OutputFormat,
}

/// How to print.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    Text,
    Json,
}

impl ClientFlags {
    /// The handshake for the `targets` of one store. Credentials in the first URL take precedence
    /// over the flags.
    pub(crate) fn handshake_settings(
        &self,
        targets: &[Target],
    ) -> Result<HandshakeSettings, LoadgenError> {
        let Target { user, password, authority, .. } = targets[0].clone();
        Ok(HandshakeSettings {
            database: self.database(targets).map_err(|why| LoadgenError::Usage(why.to_owned()))?,
            user: user.or_else(|| self.user.clone()),
            password: password.or_else(|| self.password.clone()),
            authority,
            guard: None,
            tls: self.tls.load(targets)?,
        })
    }

    fn database(&self, targets: &[Target]) -> Result<u32, &'static str> {
        let mut named = targets.iter().filter_map(|target| target.database).chain(self.db);
        let database = named.next().unwrap_or(0);
        if named.any(|other| other != database) {
            return Err("--db and the targets name different databases: give one");
        }
        if database > 0 && !targets[0].protocol.is_resp() {
            return Err("only a RESP target can select a database: use resp://, or database 0");
        }
        Ok(database)
    }
}

impl RunFlags {
    pub(crate) fn plan(&self) -> Result<Plan, LoadgenError> {
        let targets = self.aim.targets();
        self.load.clients.tls.check_used(&targets)?;
        self.load.plan(&targets, self.pid.clone())
    }
}

impl ReplayFlags {
    pub(crate) fn plan(&self) -> Result<Plan, LoadgenError> {
        let (targets, clients) = (self.aim.targets(), &self.clients);
        let refusal = if targets[0].protocol != ProtocolKind::Resp {
            "a replay keeps each client on one connection: give HOST:PORT, which serves every key"
        } else if clients.db.is_some() || targets.iter().any(|target| target.database.is_some()) {
            "each line of the file names its database: give none"
        } else if (clients.pipeline, clients.threads) != (1, 1) {
            "-P and -t have no effect on a replay: use --speed"
        } else if self.report.is(&self.file) {
            "--report would overwrite the recording: give FILE.html"
        } else {
            clients.tls.check_used(&targets)?;
            let workload = Workload::replay(Replay { file: self.file.clone(), speed: self.speed });
            return Ok(Plan {
                key_distribution: KeyDistribution::Uniform,
                server_pids: self.pid.clone(),
                thresholds: self.thresholds.clone(),
                watches_cluster: true,
                ..preload_plan(&targets, clients, &DataFlags::default(), workload, &self.series)?
            });
        };
        Err(LoadgenError::Usage(refusal.to_owned()))
    }
}

impl Load {
    /// The plan for the targets of one store.
    pub(crate) fn plan(
        &self,
        targets: &[Target],
        server_pids: Vec<u32>,
    ) -> Result<Plan, LoadgenError> {
        let run_length = match self.requests {
            Some(count) => RunLength::Requests(count),
            None => RunLength::Time(self.duration.unwrap_or(Nanos(10 * SECOND)).0),
        };
        let workload =
            self.data.workload(&self.mix, self.clients.connections).map_err(LoadgenError::Usage)?;
        Ok(Plan {
            key_distribution: self.data.key_distribution(&self.mix),
            run_length,
            warmup_nanos: self.warmup.0,
            requests_per_second: self.rate,
            server_pids,
            requests_per_connection: self.reconnect_every,
            watches_cluster: !self.no_events,
            ..preload_plan(targets, &self.clients, &self.data, workload, &self.series)?
        })
    }
}

impl CompareFlags {
    /// Each target with its name, which is its URL unless one was given.
    pub(crate) fn targets(&self) -> impl Iterator<Item = (String, &Target)> {
        let named = self.named.iter().map(|(name, target)| (name.clone(), target));
        named.chain(self.unnamed.iter().map(|target| (target.to_string(), target)))
    }
}

impl PreloadFlags {
    /// The plan of `loadgen load`, which writes every key once, in order.
    pub(crate) fn plan(&self) -> Result<Plan, LoadgenError> {
        let targets = self.aim.targets();
        self.clients.tls.check_used(&targets)?;
        let workload = self.data.load_phase().map_err(LoadgenError::Usage)?;
        preload_plan(&targets, &self.clients, &self.data, workload, &self.series)
    }
}

/// The plan that writes every key once.
fn preload_plan(
    targets: &[Target],
    clients: &ClientFlags,
    data: &DataFlags,
    workload: Workload,
    series: &SeriesOutput,
) -> Result<Plan, LoadgenError> {
    let complete = |target: &Target| Target {
        is_tls: clients.tls.applies_to(target),
        database: target.database.or(clients.db),
        ..target.clone()
    };
    let plan = Plan {
        target: complete(&targets[0]),
        other_targets: targets[1..].iter().map(complete).collect(),
        handshake: clients.handshake_settings(targets)?,
        client_count: clients.connections as usize,
        pipeline_depth: clients.pipeline,
        thread_count: clients.threads as usize,
        workload,
        series: series.clone(),
        key_prefix: data.key_prefix.clone(),
        key_count: data.key_count(),
        key_size: data.key_size.map(|bytes| bytes as usize),
        key_distribution: KeyDistribution::Sequence,
        value_size: data.value_size(),
        ttl_seconds: data.ttl,
        seed: data.seed.unwrap_or_else(random_seed),
        run_length: RunLength::Requests(data.key_count()),
        warmup_nanos: 0,
        requests_per_second: None,
        server_pids: Vec::new(),
        answer_timeout_nanos: ANSWER_TIMEOUT_NANOS,
        requests_per_connection: None,
        watches_cluster: false,
        thresholds: Thresholds::default(),
    };
    plan.check_protocol().map_err(LoadgenError::Usage)?;
    Ok(plan)
}

/// Short enough to type, and to survive in JSON.
fn random_seed() -> u64 {
    scramble(clock::unix_nanos() ^ (u64::from(std::process::id()) << 40)) % 1_000_000_000_000
}

/// A duration from the command line, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Nanos(pub(crate) u64);

impl FromStr for Nanos {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let digits = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
        let unit = match &text[digits.len()..] {
            "us" => MILLISECOND / 1000,
            "ms" => MILLISECOND,
            "s" | "" => SECOND,
            "m" => 60 * SECOND,
            "h" => 3600 * SECOND,
            _ => return Err(format!("{text:?} is not a duration: use e.g. 500ms, 30s, 2m or 1h")),
        };
        let number: u64 = digits
            .parse()
            .map_err(|_| format!("{text:?} is not a duration: use e.g. 500ms or 30s"))?;
        let most = u64::from(DURATION_DAYS_MAX) * 24 * 3600 * SECOND;
        let nanos = number.checked_mul(unit).filter(|nanos| *nanos <= most);
        nanos.map(Self).ok_or_else(|| format!("{text:?} is longer than {DURATION_DAYS_MAX} days"))
    }
}

const DURATION_DAYS_MAX: u32 = 365;

/// Parses a positive integer, with the suffix k for a thousand or m for a million.
pub(crate) fn number(text: &str) -> Result<u64, String> {
    let (digits, unit) = match text.as_bytes().last() {
        Some(b'k' | b'K') => (&text[..text.len() - 1], 1000),
        Some(b'm' | b'M') => (&text[..text.len() - 1], 1_000_000),
        _ => (text, 1),
    };
    let number = digits.parse::<u64>().ok().and_then(|number| number.checked_mul(unit));
    let number = number.filter(|number| (1..=COUNT_FLAG_MAX).contains(number));
    number.ok_or_else(|| format!("{text:?} is not a number from 1 to {COUNT_FLAG_MAX}, e.g. 50k"))
}

/// The largest value of a flag that takes a count, such as `--keys`, `--requests` or `--rate`.
const COUNT_FLAG_MAX: u64 = 1 << 40;

/// A flag parser that accepts the integers from 1 to `most`.
pub(crate) fn one_to(most: u32) -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=i64::from(most))
}

fn parse_named_target(text: &str) -> Result<(String, Target), String> {
    let (name, target) = text
        .split_once('=')
        .filter(|(name, _)| !name.is_empty())
        .ok_or_else(|| format!("{text:?} has no name: use e.g. piccolo=resp://127.0.0.1:7379"))?;
    Ok((name.to_owned(), target.parse()?))
}

fn parse_target_pids(text: &str) -> Result<(String, Vec<u32>), String> {
    let wrong = || format!("{text:?} is not NAME=PID,...: use e.g. piccolo=1234,1235");
    let (name, list) = text.split_once('=').ok_or_else(wrong)?;
    let list: Result<Vec<u32>, _> = list.split(',').map(str::parse).collect();
    Ok((name.to_owned(), list.map_err(|_| wrong())?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        Cli::command().debug_assert();
    }

    #[test]
    fn there_is_no_default_target() {
        for command in ["run", "load", "verify"] {
            assert!(Cli::try_parse_from(["loadgen", command, "-c", "1"]).is_err());
            assert!(Cli::try_parse_from(["loadgen", command, "-h", "host"]).is_ok());
        }
    }

    fn parse_line(line: &str) -> Result<Command, clap::Error> {
        let args =
            crate::redis_benchmark::normalize_args(line.split(' ').map(Into::into).collect());
        Cli::parse_words(args).map(|cli| cli.command)
    }

    #[test]
    fn a_target_alone_is_a_run() {
        assert!(matches!(parse_line("loadgen h:1 -n 5"), Ok(Command::Run { .. })));
    }

    #[test]
    fn operations_given_as_threads_get_a_hint_at_ratio() {
        assert!(parse_line("loadgen -p 1 -t set,get").unwrap_err().to_string().contains("--ratio"));
    }

    #[test]
    fn compared_targets_go_by_their_urls_without_passwords() {
        let Ok(Command::Compare(flags)) = parse_line("loadgen compare a:1 redis://:secret@b")
        else {
            panic!("not taken");
        };
        let names: Vec<_> = flags.targets().map(|(name, _)| name).collect();
        assert_eq!(names, ["resp://a:1", "resp://b:6379"]);
        assert!(parse_line("loadgen compare").is_err());
    }

    #[test]
    fn times_and_numbers_have_units_and_bounds() {
        assert_eq!("500ms".parse(), Ok(Nanos(SECOND / 2)));
        assert_eq!("2m".parse(), Ok(Nanos(120 * SECOND)));
        assert_eq!("3".parse(), Ok(Nanos(3 * SECOND)));
        for text in ["", "s", "1d", "-1s", "99999h", "18446744073709551615s"] {
            assert!(text.parse::<Nanos>().is_err(), "{text:?} was taken");
        }
        assert_eq!((number("50k"), number("2M"), number("7")), (Ok(50_000), Ok(2_000_000), Ok(7)));
        assert!(["", "0", "k", "1.5k", "99999999999m"].iter().all(|text| number(text).is_err()));
    }

    #[test]
    fn targets_and_processes_are_named() {
        assert_eq!(parse_named_target("a=resp://h:1").unwrap().0, "a");
        assert!(
            parse_named_target("resp://h:1").is_err() && parse_named_target("=resp://h:1").is_err()
        );
        assert_eq!(parse_target_pids("a=1,2"), Ok(("a".to_owned(), vec![1, 2])));
        assert!(parse_target_pids("1").is_err() && parse_target_pids("a=").is_err());
    }
}
