//! `loadgen verify`: a consistency test that writes and reads, and counts lost, stale and corrupt
//! values.

mod checker;
mod findings;
mod register;
mod stamp;
mod worker;

use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

use crate::bench::plan::check_in_flight_limits;
use crate::cli::{OutputFormat, VerifyFlags};
use crate::clock;
use crate::error::LoadgenError;
use crate::print_json;
use crate::progress::Progress;
use crate::protocol::{HandshakeSettings, Http, NativeProtocol, Protocol, Resp};
use crate::slot_map::SlotMap;
use crate::target::ProtocolKind;
use findings::Findings;
use stamp::VALUE_BYTES_MIN;
use worker::{Plan, READ_BACK_TIMEOUT_NANOS, Worker};

/// Runs the test and prints its findings.
///
/// # Errors
///
/// [`LoadgenError::Inconsistent`] if anything was lost, stale or corrupt.
pub(crate) fn run(flags: &VerifyFlags, out: &mut dyn Write) -> Result<(), LoadgenError> {
    validate_flags(flags)?;
    let handshake = flags.clients.handshake_settings(&flags.targets)?;
    let plan = build_plan(flags, handshake).map_err(LoadgenError::Runtime)?;
    let findings = match flags.targets[0].protocol {
        ProtocolKind::Resp | ProtocolKind::RespCluster => run_workers::<Resp>(flags, &plan),
        ProtocolKind::Http => run_workers::<Http>(flags, &plan),
        ProtocolKind::Native => run_workers::<NativeProtocol>(flags, &plan),
    };
    let findings = findings.map_err(LoadgenError::Runtime)?;
    report_findings(&findings, flags.format, out)
}

/// Prints the findings and returns the verdict, which a failure to print must not hide. A run
/// without violations still fails as inconclusive if no write was acknowledged or a final read
/// never succeeded.
fn report_findings(
    findings: &Findings,
    format: OutputFormat,
    out: &mut dyn Write,
) -> Result<(), LoadgenError> {
    let printed = match format {
        OutputFormat::Text => findings.print(out).map_err(LoadgenError::Output),
        OutputFormat::Json => print_json(findings, out),
    };
    if findings.has_violations() {
        return Err(LoadgenError::Inconsistent(findings.violation_summary()));
    }
    if findings.acknowledged == 0 || findings.unread > 0 {
        let (wrote, unread) = (findings.acknowledged, findings.unread);
        let note = findings.notes.first().map_or("no error was reported", String::as_str);
        return Err(LoadgenError::Runtime(format!(
            "inconclusive: {wrote} writes acknowledged, {unread} final reads failed; {note}"
        )));
    }
    printed
}

fn validate_flags(flags: &VerifyFlags) -> Result<(), LoadgenError> {
    let wrong = |text: String| Err(LoadgenError::Usage(text));
    let tls = &flags.clients.tls;
    tls.check_used(&flags.targets)?;
    let protocol = |target| (tls.applies_to(target), target.protocol);
    if flags.targets.iter().any(|target| protocol(target) != protocol(&flags.targets[0])) {
        return wrong("all targets of verify must use one protocol".to_owned());
    }
    if (flags.value_size as usize) < VALUE_BYTES_MIN {
        return wrong(format!(
            "--value-size must be at least {VALUE_BYTES_MIN} to identify writes"
        ));
    }
    let (clients, target) = (&flags.clients, &flags.targets[0]);
    if clients.threads > clients.connections || u64::from(clients.threads) > flags.keys {
        return wrong("-t must not exceed -c or --keys".to_owned());
    }
    check_in_flight_limits(target, clients.pipeline, 64 + flags.value_size as usize)
        .or_else(wrong)?;
    if flags.keys * u64::from(clients.connections) > KEY_CLIENT_PAIRS_MAX {
        return wrong(format!(
            "--keys times -c is more than {KEY_CLIENT_PAIRS_MAX}: give fewer keys"
        ));
    }
    Ok(())
}

/// Maximum keys times clients: each client remembers 8 bytes per key.
const KEY_CLIENT_PAIRS_MAX: u64 = 64 << 20;

/// Builds the plan of all workers together. Also resolves the targets, fetches a cluster's slot
/// map, installs the signal handlers, and starts the clock of the write phase.
fn build_plan(flags: &VerifyFlags, handshake: HandshakeSettings) -> Result<Plan, String> {
    let target = &flags.targets[0];
    let mut addresses: Vec<SocketAddr> = Vec::new();
    for target in &flags.targets {
        addresses.push(target.resolve()?);
    }
    let routes_by_slot = target.protocol == ProtocolKind::RespCluster;
    let slots = if routes_by_slot {
        let mut fetched = addresses.iter().map(|address| SlotMap::query(*address, &handshake));
        let first = fetched.next().unwrap_or_else(|| Err("no target".to_owned()));
        // Use the first target that answers; if none does, report the first error.
        fetched.fold(first, |best, next| best.or_else(|error| next.map_err(|_| error)))?
    } else {
        SlotMap::with_first_node_as_leader(addresses)
    };
    Ok(Plan {
        handshake,
        routes_by_slot,
        slots,
        client_count: flags.clients.connections as usize,
        key_count: flags.keys,
        pipeline_depth: flags.clients.pipeline as usize,
        value_bytes: flags.value_size as usize,
        run_id: clock::unix_nanos() ^ (u64::from(std::process::id()) << 44),
        seed: flags.seed,
        writes_end_at: clock::monotonic_nanos() + flags.duration.0,
        stop_writing_flag: stop_flag_on_signals()?,
        answer_timeout_nanos: flags.timeout.0,
        read_back_timeout_nanos: READ_BACK_TIMEOUT_NANOS,
    })
}

/// A flag that SIGINT and SIGTERM set. Writing then stops, and the read-back runs as usual. A
/// second signal terminates the process.
fn stop_flag_on_signals() -> Result<Arc<AtomicBool>, String> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        // A second signal terminates the process at once.
        flag::register_conditional_default(signal, Arc::clone(&stop))
            .and_then(|_| flag::register(signal, Arc::clone(&stop)))
            .map_err(|error| format!("cannot install a signal handler: {error}"))?;
    }
    Ok(stop)
}

/// Splits the clients and keys among the threads, shows their progress, and merges their findings.
/// Returns the first worker's error, if any, once all threads have ended.
fn run_workers<P: Protocol>(flags: &VerifyFlags, plan: &Plan) -> Result<Findings, String> {
    let threads = u64::from(flags.clients.threads);
    let answer_count: Vec<AtomicU64> = (0..threads).map(|_| AtomicU64::new(0)).collect();
    let mut progress = Progress::new();
    let mut all = Findings::default();
    thread::scope(|scope| {
        let (sender, receiver) = channel();
        for (number, answer_count) in answer_count.iter().enumerate() {
            let share = |all: u64| (all + threads - 1 - number as u64) / threads;
            let client_count = share(plan.client_count as u64) as usize;
            let plan = Plan { client_count, key_count: share(plan.key_count), ..plan.clone() };
            let sender = sender.clone();
            scope.spawn(move || {
                let worker = Worker::<P>::new(plan, number);
                let show = |count| answer_count.store(count, Ordering::Relaxed);
                // The receiver is gone if another worker failed first.
                sender.send(worker.and_then(|worker| worker.run(&show))).unwrap_or_default();
            });
        }
        let mut left = threads;
        while left > 0 {
            if let Ok(found) = receiver.recv_timeout(Duration::from_secs(1)) {
                all.merge(found?);
                left -= 1;
                continue;
            }
            let count =
                answer_count.iter().map(|answer_count| answer_count.load(Ordering::Relaxed)).sum();
            progress.show(count, "answers");
        }
        Ok::<(), String>(())
    })?;
    progress.clear();
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_pipe_does_not_hide_lost_data() {
        let (reader, mut writer) = std::io::pipe().unwrap();
        drop(reader);
        let findings = Findings { lost: 1, ..Findings::default() };
        for format in [OutputFormat::Text, OutputFormat::Json] {
            assert_eq!(report_findings(&findings, format, &mut writer).unwrap_err().exit_code(), 4);
        }
    }
}
