//! Runs a benchmark plan: starts the worker threads, times the measurement window, and merges the
//! results.

mod generator;
pub(crate) mod plan;
pub(crate) mod report;
mod tally;
mod timer;
mod worker;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use crate::clock::{self, SECOND};
use crate::cpu;
use crate::error::LoadgenError;
use crate::protocol::{Http, NativeProtocol, Protocol, Resp};
use crate::series::{Collector, Recorder, TimeSeries};
use crate::slot_map::SlotMap;
use crate::target::ProtocolKind;
use plan::{Plan, RunLength};
use report::Report;
use tally::{MeasurementWindow, Tally};
use worker::Worker;

/// Runs `plan`. About once per second, calls `progress` with the number of answers so far.
///
/// # Errors
///
/// The target is unreachable or uses another protocol, or a process of `--pid` does not exist.
pub(crate) fn run(plan: &Plan, progress: &mut dyn FnMut(u64)) -> Result<Report, LoadgenError> {
    plan.check().map_err(LoadgenError::Usage)?;
    cpu::total_cpu_nanos(&plan.server_pids).map_err(LoadgenError::Usage)?;
    let address = plan.target.resolve().map_err(LoadgenError::Runtime)?;
    let slots = plan.load_slot_map(address).map_err(LoadgenError::Runtime)?;
    let measured = match plan.target.protocol {
        ProtocolKind::Resp | ProtocolKind::RespCluster => {
            run_workers_and_measure::<Resp>(plan, &slots, progress)
        }
        ProtocolKind::Http => run_workers_and_measure::<Http>(plan, &slots, progress),
        ProtocolKind::Native => run_workers_and_measure::<NativeProtocol>(plan, &slots, progress),
    };
    Ok(Report::new(plan, &measured.map_err(LoadgenError::Runtime)?))
}

/// The raw results of a run.
#[derive(Debug)]
pub(super) struct Measurements {
    /// The counts and latency histograms, merged over all workers.
    tally: Tally,
    window: MeasurementWindow,
    /// CPU nanoseconds that loadgen itself used within the measurement window.
    own_cpu_nanos: u64,
    /// CPU nanoseconds that the processes of `--pid` used within the window; 0 without any.
    server_cpu_nanos: u64,
    /// The highest load of any worker thread.
    thread_load: ThreadLoad,
    series: TimeSeries,
}

/// How much of the wall time a thread ran, and ran or waited for a core.
#[derive(Clone, Copy, Debug, Default)]
struct ThreadLoad {
    cpu_percent: f64,
    runnable_percent: f64,
}

impl ThreadLoad {
    /// Runs `work`, and measures the calling thread meanwhile.
    fn during<T>(work: impl FnOnce() -> T) -> (T, Self) {
        let sample =
            || [clock::monotonic_nanos(), clock::thread_cpu_nanos(), cpu::thread_run_queue_nanos()];
        let (before, outcome, after) = (sample(), work(), sample());
        let [wall, cpu, queued] = [0, 1, 2].map(|at| after[at].saturating_sub(before[at]));
        let percent = |nanos| 100.0 * nanos as f64 / wall.max(1) as f64;
        (outcome, Self { cpu_percent: percent(cpu), runnable_percent: percent(cpu + queued) })
    }

    fn max(self, other: Self) -> Self {
        Self {
            cpu_percent: self.cpu_percent.max(other.cpu_percent),
            runnable_percent: self.runnable_percent.max(other.runnable_percent),
        }
    }
}

/// A message from a worker to the coordinating thread.
enum WorkerMessage {
    /// The worker has connected, and waits for the common start.
    Ready,
    /// The worker has ended: its measurements, or why it failed.
    Done(Result<Box<WorkerResult>, String>),
}

/// What one worker thread measured.
struct WorkerResult {
    tally: Tally,
    load: ThreadLoad,
}

/// CPU used so far: this process's, and the server's.
#[derive(Clone, Copy)]
struct CpuUsage {
    own_nanos: u64,
    server_nanos: u64,
}

impl CpuUsage {
    /// Reads the CPU time used so far by this process and by the plan's server processes.
    fn sample(plan: &Plan) -> Result<Self, String> {
        Ok(Self {
            own_nanos: clock::process_cpu_nanos(),
            server_nanos: cpu::total_cpu_nanos(&plan.server_pids)?,
        })
    }
}

fn run_workers_and_measure<P: Protocol>(
    plan: &Plan,
    slots: &SlotMap,
    progress: &mut dyn FnMut(u64),
) -> Result<Measurements, String> {
    let answer_count: Vec<AtomicU64> = (0..plan.thread_count).map(|_| AtomicU64::new(0)).collect();
    thread::scope(|scope| {
        let (sender, messages) = channel();
        let mut starts = Vec::new();
        for (number, answer_count) in answer_count.iter().enumerate() {
            let (start, begin) = channel();
            starts.push(start);
            let (sender, slots) = (sender.clone(), slots.clone());
            scope.spawn(move || {
                let outcome = run_worker::<P>(plan, number, slots, &sender, &begin, answer_count);
                // The receiver is gone if another worker failed first.
                drop(sender.send(WorkerMessage::Done(outcome.map(Box::new))));
            });
        }
        drop(sender);
        let mut progress =
            || progress(answer_count.iter().map(|count| count.load(Ordering::Relaxed)).sum());
        start_and_collect_workers(plan, &messages, &starts, &mut progress)
    })
}

/// Connects a worker, reports it ready, waits for the common start, and runs it. Returns its tally
/// with the CPU and wall time of its thread.
fn run_worker<P: Protocol>(
    plan: &Plan,
    number: usize,
    slots: SlotMap,
    sender: &Sender<WorkerMessage>,
    begin: &Receiver<(u64, MeasurementWindow, Recorder)>,
    answer_count: &AtomicU64,
) -> Result<WorkerResult, String> {
    let worker = Worker::<P>::connect(plan, number, slots)?;
    drop(sender.send(WorkerMessage::Ready));
    let (start, window, recorder) = begin.recv().map_err(|_| WORKER_EXITED_MESSAGE.to_owned())?;
    let progress = |count| answer_count.store(count, Ordering::Relaxed);
    let (tally, load) = ThreadLoad::during(|| worker.run(start, window, recorder, &progress));
    Ok(WorkerResult { tally: tally?, load })
}

/// Starts the workers together, samples CPU at both ends of the window, and collects the results.
fn start_and_collect_workers(
    plan: &Plan,
    messages: &Receiver<WorkerMessage>,
    starts: &[Sender<(u64, MeasurementWindow, Recorder)>],
    progress: &mut dyn FnMut(),
) -> Result<Measurements, String> {
    for _ in starts {
        match messages.recv() {
            Ok(WorkerMessage::Ready) => {}
            Ok(WorkerMessage::Done(Err(error))) => return Err(error),
            _ => return Err(WORKER_EXITED_MESSAGE.to_owned()),
        }
    }
    let start = clock::monotonic_nanos();
    let from = start + plan.warmup_nanos;
    let end = match plan.run_length {
        RunLength::Time(nanos) => from + nanos,
        RunLength::Requests(_) => u64::MAX,
    };
    let window = MeasurementWindow { start: from, end };
    let (series, recorders) = Collector::start(from, starts.len());
    for (begin, recorder) in starts.iter().zip(recorders) {
        // A worker that exited early has reported that in its outcome.
        begin.send((start, window, recorder)).unwrap_or_default();
    }
    let mut collector = ResultCollector { results: Vec::new(), worker_count: starts.len() };
    collector.collect_until(from, messages, progress)?;
    let before = CpuUsage::sample(plan)?;
    collector.collect_until(end, messages, progress)?;
    let after = CpuUsage::sample(plan)?;
    collector.collect_until(u64::MAX, messages, progress)?;
    let mut tally = Tally::new(window, plan.requests_per_second.is_some());
    collector.results.iter().for_each(|outcome| tally.merge(&outcome.tally));
    let loads = collector.results.iter().map(|outcome| outcome.load);
    Ok(Measurements {
        tally,
        window,
        own_cpu_nanos: after.own_nanos - before.own_nanos,
        server_cpu_nanos: after.server_nanos.saturating_sub(before.server_nanos),
        thread_load: loads.fold(ThreadLoad::default(), ThreadLoad::max),
        series: series.finish(),
    })
}

/// Gathers the results of the worker threads until all have reported.
struct ResultCollector {
    results: Vec<WorkerResult>,
    worker_count: usize,
}

impl ResultCollector {
    /// Collects outcomes until `deadline`, or until all have arrived. Calls `progress` after each
    /// second without a message. Fails if a worker has failed.
    fn collect_until(
        &mut self,
        deadline: u64,
        messages: &Receiver<WorkerMessage>,
        progress: &mut dyn FnMut(),
    ) -> Result<(), String> {
        while self.results.len() < self.worker_count {
            let left = deadline.saturating_sub(clock::monotonic_nanos());
            if left == 0 {
                break;
            }
            match messages.recv_timeout(Duration::from_nanos(left.min(SECOND))) {
                Ok(WorkerMessage::Done(outcome)) => self.results.push(*outcome?),
                Ok(WorkerMessage::Ready) => {}
                Err(_) => progress(),
            }
        }
        Ok(())
    }
}

const WORKER_EXITED_MESSAGE: &str = "a worker thread exited without a result";

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read as _, Write as _};
    use std::net::TcpListener;

    use clap::Parser as _;

    use super::*;
    use crate::cli::{Cli, Command};
    use crate::clock::MILLISECOND;
    use crate::mix::Op;
    use crate::protocol::Answer;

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
        let Command::Run(flags) = cli.command else { panic!("{command_line}") };
        flags.plan().unwrap()
    }

    fn report(target: &str, more: &str, answer_timeout_nanos: u64) -> Report {
        run(&Plan { answer_timeout_nanos, ..plan(target, more) }, &mut |_| ()).unwrap()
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
            let mut tally = Tally::new(window, true);
            for scheduled_at in (0..100 - unsent).map(|send| send * 10 * MILLISECOND) {
                let request =
                    tally::InFlight { scheduled_at, sent_at: scheduled_at, key: 0, op: Op::Set };
                tally.record(&request, Answer::Done, millis * MILLISECOND);
            }
            (
                tally.sends_delayed_by_full_pipelines,
                tally.unsent_requests,
                tally.open_connections,
            ) = (crowded, unsent, 1);
            let measured = Measurements {
                tally,
                window,
                own_cpu_nanos: 0,
                server_cpu_nanos: 0,
                thread_load: ThreadLoad::default(),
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
