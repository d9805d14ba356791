//! Runs a benchmark plan, with the generator and the threads that its workload needs.

mod consumer;
mod generator;
pub(crate) mod plan;
pub(crate) mod replay;
pub(crate) mod report;
mod tally;
mod threads;
mod timer;
mod worker;

use crate::error::LoadgenError;
use crate::events::WatchedCluster;
use crate::mix::OperationMix;
use crate::protocol::{Http, NativeProtocol, Protocol, Resp};
use crate::series::SeriesWriter;
use crate::slot_map::SlotMap;
use crate::target::{ProtocolKind, Target};
use crate::workload::json::{Documents, JsonMix};
use crate::workload::template::Template;
use crate::workload::{Messaging, WorkloadKind};
use crate::{clock, cpu};
use consumer::Consumers;
use generator::Generator;
use generator::commands::{CommandGenerator, query_key_position};
use generator::json::{self, JsonGenerator};
use generator::key_value::KeyValueGenerator;
use generator::look_aside::LookAsideGenerator;
use generator::producer::{Producer, Topics};
use generator::ycsb::{Inserts, YcsbGenerator};
use plan::{Plan, RunLength};
use report::Report;
use threads::Measurements;
use worker::Worker;

/// Runs `plan`.
///
/// # Errors
///
/// The target is unreachable, uses another protocol or rejects the workload, or a process of
/// `--pid` does not exist.
pub(crate) fn run(plan: &Plan) -> Result<Report, LoadgenError> {
    plan.check().map_err(LoadgenError::Usage)?;
    cpu::total_cpu_nanos(&plan.server_pids).map_err(LoadgenError::Usage)?;
    let addresses: Result<Vec<_>, _> = plan.targets().map(Target::resolve).collect();
    let mut addresses = addresses.map_err(LoadgenError::Runtime)?;
    let plan = &plan.with_guard(&addresses);
    let slots = plan.load_slot_map(&addresses).map_err(LoadgenError::Runtime)?;
    let nanos = if let RunLength::Time(nanos) = plan.run_length { Some(nanos) } else { None };
    let mut writer = plan.series.begin_run(plan.target_names(), nanos)?;
    if plan.watches_cluster {
        let discovered = slots.nodes().iter().filter(|node| !addresses.contains(node));
        addresses.extend(discovered.copied().collect::<Vec<_>>());
        let (protocol, handshake) = (plan.target.protocol, plan.handshake.clone());
        writer.cluster = Some(WatchedCluster { protocol, addresses, handshake });
    }
    let run = Run { plan, slots, writer };
    let measured = match &plan.workload.kind {
        WorkloadKind::LookAside => match plan.target.protocol {
            ProtocolKind::Resp | ProtocolKind::RespCluster => run.look_aside::<Resp>(),
            ProtocolKind::Http => run.look_aside::<Http>(),
            ProtocolKind::Native => run.look_aside::<NativeProtocol>(),
        },
        WorkloadKind::KeyValue(mix) => match plan.target.protocol {
            ProtocolKind::Resp | ProtocolKind::RespCluster => run.key_value::<Resp>(mix),
            ProtocolKind::Http => run.key_value::<Http>(mix),
            ProtocolKind::Native => run.key_value::<NativeProtocol>(mix),
        },
        WorkloadKind::Commands(templates) => run.commands(templates),
        WorkloadKind::Ycsb { is_load_phase } => run.ycsb(*is_load_phase),
        WorkloadKind::Messaging(messaging) => run.messaging(*messaging),
        WorkloadKind::Json(mix) => run.json(*mix),
        WorkloadKind::Replay(replay) => return run.replay(replay),
    };
    Ok(Report::new(plan, &measured.map_err(LoadgenError::Runtime)?))
}

/// A run whose threads have not started yet.
struct Run<'a> {
    plan: &'a Plan,
    slots: SlotMap,
    writer: SeriesWriter,
}

impl Run<'_> {
    fn key_value<P: Protocol>(self, mix: &OperationMix) -> Result<Measurements, String> {
        let plan = self.plan;
        self.measure(|worker| KeyValueGenerator::<P>::new(plan, mix, worker))
    }

    fn look_aside<P: Protocol>(self) -> Result<Measurements, String> {
        let plan = self.plan;
        self.measure(|worker| LookAsideGenerator::<P>::new(plan, worker))
    }

    fn commands(self, templates: &[Template]) -> Result<Measurements, String> {
        let (plan, mut key_positions) = (self.plan, Vec::new());
        if plan.target.protocol == ProtocolKind::RespCluster {
            for template in templates {
                key_positions.push(query_key_position(plan, template, self.slots.nodes()[0])?);
            }
        }
        self.measure(|worker| CommandGenerator::new(plan, templates, key_positions.clone(), worker))
    }

    fn ycsb(self, is_load_phase: bool) -> Result<Measurements, String> {
        let plan = self.plan;
        let inserts = if is_load_phase { None } else { Some(Inserts::query(plan, &self.slots)?) };
        self.measure(|worker| Ok(YcsbGenerator::new(plan, inserts.as_ref(), worker)))
    }

    fn json(self, mix: JsonMix) -> Result<Measurements, String> {
        let plan = self.plan;
        json::check_target(plan, mix, &self.slots)?;
        let documents = Documents::new(plan.value_size.bytes_max);
        self.measure(|worker| JsonGenerator::new(plan, &documents, worker))
    }

    /// Consumers have threads of their own, so that sending does not delay their timestamps.
    fn messaging(self, messaging: Messaging) -> Result<Measurements, String> {
        let Self { plan, slots, writer } = self;
        let topics = Topics::new(plan, messaging, clock::unix_nanos());
        threads::measure(plan, writer, 2 * plan.thread_count, &|thread, coordinator| {
            if let Some(thread) = thread.checked_sub(plan.thread_count) {
                return coordinator.run(Consumers::connect(plan, &topics, thread, slots.clone())?);
            }
            let producer = Producer::new(plan, &topics, thread);
            coordinator.run(Worker::connect(plan, thread, slots.clone(), producer)?)
        })
    }

    fn measure<G: Generator>(
        self,
        generator: impl Fn(usize) -> Result<G, String> + Sync,
    ) -> Result<Measurements, String> {
        let Self { plan, slots, writer } = self;
        threads::measure(plan, writer, plan.thread_count, &|thread, coordinator| {
            coordinator.run(Worker::connect(plan, thread, slots.clone(), generator(thread)?)?)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read as _, Write as _};
    use std::net::TcpListener;
    use std::thread;
    use std::time::Duration;

    use clap::Parser as _;

    use super::tally::{MeasurementWindow, Tally};
    use super::*;
    use crate::cli::{Cli, Command};
    use crate::clock::{MILLISECOND, SECOND};
    use crate::mix::Op;
    use crate::protocol::Answer;
    use crate::series::TimeSeries;

    /// The answer timeout in these tests.
    const TEST_ANSWER_TIMEOUT: u64 = 100 * MILLISECOND;

    /// A server that delays each answer by three times the answer timeout.
    fn slow_server() -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut buffer = [0; 4096];
            while let Ok(1..) = stream.read(&mut buffer) {
                stream
                    .set_read_timeout(Some(Duration::from_nanos(3 * TEST_ANSWER_TIMEOUT)))
                    .unwrap();
                let more = stream.read(&mut buffer).map_err(|error| error.kind());
                assert_eq!(more, Err(ErrorKind::WouldBlock), "one request at a time");
                stream.set_read_timeout(None).unwrap();
                stream.write_all(b"+OK\r\n").unwrap();
            }
        });
        format!("resp://{address}")
    }

    fn plan(target: &str, more: &str) -> Plan {
        let command_line = format!("loadgen run {target} -c 1 --ratio set=1 --keys 100 {more}");
        let cli = Cli::try_parse_from(command_line.split_whitespace()).unwrap();
        let Command::Run { flags, .. } = cli.command else { panic!("{command_line}") };
        flags.plan().unwrap()
    }

    fn report(target: &str, more: &str, answer_timeout_nanos: u64) -> Report {
        run(&Plan { answer_timeout_nanos, ..plan(target, more) }).unwrap()
    }

    /// On a busy machine a timer can expire before a run reaches the state under test. The run is
    /// then repeated with that timer scaled up; the last scale only guards against a hang.
    #[track_caller]
    fn scaled_until(reached: fn(&Report) -> bool, run: impl Fn(u64) -> Report) -> (u64, Report) {
        let mut runs = [1, 4, 16, 64].into_iter().map(|scale| (scale, run(scale)));
        runs.find(|(_, report)| reached(report)).expect("no run reached the state under test")
    }

    #[test]
    fn a_stall_in_the_middle_of_a_timed_run_is_measured() {
        let (_, report) = scaled_until(
            |report| report.operations >= 3,
            |scale| report(&slow_server(), &format!("--duration {scale}s"), TEST_ANSWER_TIMEOUT),
        );
        assert_eq!(report.errors.total, report.errors.unanswered, "{report:?}");
        assert!(
            report.by_operation[0].latency_us.max > 2 * TEST_ANSWER_TIMEOUT / 1000,
            "{report:?}"
        );
    }

    #[test]
    fn a_run_by_count_reports_unsent_requests_when_answers_stop() {
        let (scale, report) = scaled_until(
            |report| report.operations >= 3,
            |scale| {
                report(&server_that_stops_after(3), "--requests 10", scale * TEST_ANSWER_TIMEOUT)
            },
        );
        assert_eq!((report.operations, report.errors.unanswered, report.errors.unsent), (3, 1, 6));
        // An unanswered request counts with the time that it was waited for.
        assert!(
            report.by_operation[0].latency_us.max >= scale * TEST_ANSWER_TIMEOUT / 1000,
            "{report:?}"
        );
        assert!(
            report.seconds >= (scale * TEST_ANSWER_TIMEOUT) as f64 / SECOND as f64,
            "{report:?}"
        );
    }

    #[test]
    fn a_target_that_never_answers_ends_a_run_of_either_kind() {
        let by_count = report(&server_that_stops_after(0), "--requests 10", TEST_ANSWER_TIMEOUT);
        let (_, by_time) = scaled_until(
            |report| report.errors.total > 0,
            |scale| {
                report(
                    &server_that_stops_after(0),
                    &format!("--duration {}ms", 100 * scale),
                    TEST_ANSWER_TIMEOUT,
                )
            },
        );
        for report in [by_count, by_time] {
            assert_eq!((report.operations, report.errors.unanswered), (0, 1), "{report:?}");
        }
    }

    #[test]
    fn an_open_loop_is_invalid_only_if_its_rate_was_not_kept() {
        let plan = plan("resp://unused:1", "--rate 100 --duration 1s");
        let window = MeasurementWindow { start: 0, end: SECOND };
        // Milliseconds at the last answer, sends delayed by a full pipeline, sends never made.
        for (millis, crowded, unsent, is_kept) in [
            (1000, 0, 0, true),
            (1100, 100, 0, true),
            (1200, 100, 0, false),
            // One stall is not a rate that is too high.
            (3000, 50, 0, true),
            (3000, 51, 0, false),
            (1000, 0, 1, false),
        ] {
            let mut tally = Tally::of(&plan, window);
            for scheduled_at in (0..100 - unsent).map(|send| send * 10 * MILLISECOND) {
                let request = tally::InFlight {
                    scheduled_at,
                    sent_at: scheduled_at,
                    key: 0,
                    op: Op::Set as u8,
                    is_follow_up: false,
                };
                tally.record(&request, Answer::Done, millis * MILLISECOND);
            }
            (tally.sends_delayed_by_full_pipelines, tally.errors.unsent, tally.open_connections) =
                (crowded, unsent, 1);
            let measured = Measurements {
                tally,
                own_cpu_nanos: 0,
                server_cpu_nanos: 0,
                series: TimeSeries::default(),
            };
            let report = Report::new(&plan, &measured);
            match report.check_run_succeeded(&plan) {
                Ok(()) => assert!(is_kept && report.valid, "{report:?}"),
                Err(LoadgenError::Invalid(_)) => assert!(!is_kept && !report.valid, "{report:?}"),
                Err(other) => panic!("{other}: {report:?}"),
            }
        }
    }

    /// A server that answers this many requests at once, and then no more.
    fn server_that_stops_after(mut left: usize) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            while let Ok(1..) = stream.read(&mut [0; 4096]) {
                if left > 0 {
                    left -= 1;
                    stream.write_all(b"+OK\r\n").unwrap();
                }
            }
        });
        format!("resp://{address}")
    }
}
