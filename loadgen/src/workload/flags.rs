//! The flags that select a workload. A flag that the workload would ignore is an error.

use clap::{Args, ValueEnum};

use super::json::{DOCUMENT_BYTES_MIN, JsonMix};
use super::template::{Part, Template};
use super::{Messaging, OPERATIONS_MAX, Workload, WorkloadKind, YcsbOp};
use crate::cli::{number, one_to};
use crate::keys::KeyDistribution;
use crate::mix::{Op, OperationMix, RATIO_SUM_MAX};
use crate::values::ValueSizeRange;

/// The workload, its keys and its values: the flags that `load` and `run` share.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct DataFlags {
    /// A predefined workload, instead of gets and sets
    #[arg(long, value_enum, ignore_case = true, value_name = "NAME")]
    workload: Option<Preset>,
    /// Any command, with __key__, __same_key__, __rand_int__ or __data__; repeatable
    #[arg(long, conflicts_with = "workload")]
    command: Vec<String>,
    /// Number of keys, records, queues or channels [default: 1m; 1 for queue and pubsub]
    #[arg(short = 'r', long, value_name = "N", value_parser = number)]
    keys: Option<u64>,
    /// Start of every key [default: "key:"; "doc:" for json; none for YCSB, queue and pubsub]
    #[arg(long, value_name = "TEXT")]
    pub(crate) key_prefix: Option<String>,
    /// Key size [default: the prefix and 12 digits]
    #[arg(long, value_name = "BYTES", value_parser = one_to(4096))]
    pub(crate) key_size: Option<u32>,
    /// Size of a value, field, message or document, or a range such as 64..4096 [default: 100;
    /// 1000 for json]
    #[arg(short = 'd', long, value_name = "BYTES")]
    value_size: Option<ValueSizeRange>,
    /// TTL of written keys; 0 for none
    #[arg(long, default_value_t = 0, value_name = "SECONDS")]
    pub(crate) ttl: u32,
    /// Random seed; the same seed gives the same requests [default: a new one, which is printed]
    #[arg(long)]
    pub(crate) seed: Option<u64>,
}

/// How operations and keys are drawn.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct MixFlags {
    /// Weights of the operations get, set, incr and del [default: get=9,set=1]
    #[arg(long, value_name = "OP=N,...", conflicts_with_all = ["workload", "command"])]
    ratio: Option<OperationMix>,
    /// Weight of each --command, in their order [default: 1 each]
    #[arg(long, value_name = "N", value_delimiter = ',')]
    #[arg(value_parser = one_to(RATIO_SUM_MAX as u32))]
    command_ratio: Vec<u32>,
    /// Weights for --workload json [default: get-field=4,set-field=4,get-root=1,set-root=1]
    #[arg(long, value_name = "OP=N,...", value_parser = JsonMix::parse)]
    json_ratio: Option<JsonMix>,
    /// Key distribution: uniform, zipf:EXPONENT, scrambled, latest or seq [default: uniform, or
    /// YCSB's]
    #[arg(long)]
    dist: Option<KeyDistribution>,
    /// Consumers of each queue or channel [default: -c divided by --keys; 1 for pubsub]
    #[arg(long, value_name = "N", value_parser = number)]
    consumers: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Preset {
    /// YCSB: 50 % reads, 50 % updates
    A,
    /// YCSB: 95 % reads, 5 % updates
    B,
    /// YCSB: only reads
    C,
    /// YCSB: 95 % reads of the latest records, 5 % inserts
    D,
    /// YCSB: 95 % short scans, 5 % inserts
    E,
    /// YCSB: 50 % reads, 50 % read-modify-writes
    F,
    /// LPUSH and BRPOP, with end-to-end latency
    Queue,
    /// PUBLISH and SUBSCRIBE, with end-to-end latency
    Pubsub,
    /// JSON.GET and JSON.SET of single fields and whole documents
    Json,
    /// A look-aside cache: GET, and SET after a miss, with the hit ratio over time
    Cache,
}

impl Preset {
    fn ycsb_weights(self) -> Option<&'static [(YcsbOp, usize)]> {
        use YcsbOp::{Insert, Read, ReadModifyWrite, Scan, Update};
        Some(match self {
            Self::A => &[(Read, 50), (Update, 50)],
            Self::B => &[(Read, 95), (Update, 5)],
            Self::C => &[(Read, 100)],
            Self::D => &[(Read, 95), (Insert, 5)],
            Self::E => &[(Scan, 95), (Insert, 5)],
            Self::F => &[(Read, 50), (ReadModifyWrite, 50)],
            Self::Queue | Self::Pubsub | Self::Json | Self::Cache => return None,
        })
    }
}

impl DataFlags {
    pub(crate) fn key_count(&self) -> u64 {
        let is_messaging = matches!(self.workload, Some(Preset::Queue | Preset::Pubsub));
        self.keys.unwrap_or(if is_messaging { 1 } else { 1_000_000 })
    }

    pub(crate) fn value_size(&self) -> ValueSizeRange {
        let bytes = if self.is_json() { 1000 } else { 100 };
        self.value_size.unwrap_or(ValueSizeRange { bytes_min: bytes, bytes_max: bytes })
    }

    pub(crate) fn key_distribution(&self, mix: &MixFlags) -> KeyDistribution {
        mix.dist.unwrap_or(match self.workload {
            None | Some(Preset::Queue | Preset::Pubsub | Preset::Json | Preset::Cache) => {
                KeyDistribution::Uniform
            }
            Some(Preset::D) => KeyDistribution::Latest,
            Some(_) => KeyDistribution::Scrambled,
        })
    }

    /// The workload of a run with `clients` clients.
    pub(crate) fn workload(&self, mix: &MixFlags, clients: u32) -> Result<Workload, String> {
        let workload = match self.workload.map(Preset::ycsb_weights) {
            Some(Some(weights)) => Workload::ycsb(weights, false),
            Some(None) if self.is_json() => self.json(mix)?,
            Some(None) if self.workload == Some(Preset::Cache) => Workload::look_aside(),
            Some(None) => self.messaging(mix, clients),
            None if self.command.is_empty() => {
                Workload::key_value(mix.ratio.clone().map_or_else(|| "get=9,set=1".parse(), Ok)?)
            }
            None => self.commands(mix)?,
        };
        self.reject_ignored_flags(mix, &workload).map(|()| workload)
    }

    /// The workload that writes every key once.
    pub(crate) fn load_phase(&self) -> Result<Workload, String> {
        let workload = self.workload(&MixFlags::default(), 1)?;
        match &workload.kind {
            WorkloadKind::KeyValue(_) | WorkloadKind::LookAside => {
                Ok(Workload::key_value(OperationMix::only(Op::Set)))
            }
            WorkloadKind::Ycsb { .. } => Ok(Workload::ycsb(&[(YcsbOp::Insert, 1)], true)),
            WorkloadKind::Commands(templates) => {
                let parts = templates[0].words.iter().flatten();
                let draws = parts.filter(|part| matches!(part, Part::Key | Part::Number)).count();
                let wrong = "load takes one --command, with one __key__ or __rand_int__";
                if (templates.len(), draws) == (1, 1) { Ok(workload) } else { Err(wrong.into()) }
            }
            WorkloadKind::Json(_) => Ok(Workload::json(JsonMix::LOAD)),
            WorkloadKind::Messaging(_) | WorkloadKind::Replay(_) => {
                Err("queue and pubsub need no load: use run".to_owned())
            }
        }
    }

    fn is_json(&self) -> bool {
        self.workload == Some(Preset::Json)
    }

    fn json(&self, mix: &MixFlags) -> Result<Workload, String> {
        if self.value_size().bytes_min < DOCUMENT_BYTES_MIN {
            return Err(format!("--value-size must be at least {DOCUMENT_BYTES_MIN} for json"));
        }
        Ok(Workload::json(mix.json_ratio.unwrap_or(JsonMix::DEFAULT)))
    }

    fn messaging(&self, mix: &MixFlags, clients: u32) -> Workload {
        let is_pubsub = self.workload == Some(Preset::Pubsub);
        let default = if is_pubsub { 1 } else { u64::from(clients).div_ceil(self.key_count()) };
        let messaging =
            Messaging { is_pubsub, consumers_per_key: mix.consumers.unwrap_or(default) };
        let operations = vec![(messaging.producer_command().to_owned(), 1)];
        Workload { kind: WorkloadKind::Messaging(messaging), operations }
    }

    fn commands(&self, mix: &MixFlags) -> Result<Workload, String> {
        let (count, weights) = (self.command.len(), &mix.command_ratio);
        if count > OPERATIONS_MAX {
            return Err(format!("give --command at most {OPERATIONS_MAX} times"));
        }
        let weights = match weights.len() {
            0 => vec![1; count],
            given if given == count => weights.iter().map(|weight| *weight as usize).collect(),
            given => {
                return Err(format!(
                    "{given} --command-ratio for {count} --command: give one each"
                ));
            }
        };
        let parse = |(number, text): (u32, &String)| {
            text.parse::<Template>().map_err(|why| format!("--command {number}: {why}"))
        };
        let templates = (1..).zip(&self.command).map(parse).collect::<Result<Vec<_>, _>>()?;
        let draws_both = |one: &Template| one.has(&Part::Key) && one.has(&Part::Number);
        if mix.dist == Some(KeyDistribution::Sequence) && templates.iter().any(draws_both) {
            return Err("--dist seq would skip the keys whose numbers go to __rand_int__: use \
                        __same_key__, or another --dist"
                .to_owned());
        }
        Ok(Workload::commands(templates, &weights))
    }

    fn reject_ignored_flags(&self, mix: &MixFlags, workload: &Workload) -> Result<(), String> {
        let lacks = |part| match &workload.kind {
            WorkloadKind::Commands(templates) => !templates.iter().any(|one| one.has(&part)),
            _ => false,
        };
        let no_key = (lacks(Part::Key), "without __key__");
        let no_draw = (no_key.0 && lacks(Part::Number), "without __key__ or __rand_int__");
        let no_data = (lacks(Part::Data), "without __data__");
        let preset = (self.workload.is_some() && !workload.is_look_aside(), "with --workload");
        let commands = (!self.command.is_empty(), "with --command");
        let no_messages = (workload.messaging().is_none(), "without --workload queue or pubsub");
        let no_json = (!self.is_json(), "without --workload json");
        let rules = [
            ("--keys", self.keys.is_some(), no_draw),
            ("--dist", mix.dist.is_some(), no_draw),
            ("--key-prefix", self.key_prefix.is_some(), no_key),
            ("--key-size", self.key_size.is_some(), no_key),
            ("--key-size", self.key_size.is_some() && !self.is_json(), preset),
            ("--value-size", self.value_size.is_some(), no_data),
            ("--ttl", self.ttl > 0, preset),
            ("--ttl", self.ttl > 0, commands),
            ("--command-ratio", !mix.command_ratio.is_empty(), (!commands.0, "without --command")),
            ("--json-ratio", mix.json_ratio.is_some(), no_json),
            ("--consumers", mix.consumers.is_some(), no_messages),
        ];
        match rules.iter().find(|(_, is_given, (is_ignored, _))| *is_given && *is_ignored) {
            Some((flag, _, (_, when))) => Err(format!("{flag} has no effect {when}: remove it")),
            None => Ok(()),
        }
    }
}
