//! `loadgen verify`: a consistency test that checks each reply against a model of its key.
//!
//! A linearizability checker would find more, but must remember every request.

mod checker;
mod commands;
pub(crate) mod findings;
mod model;
mod register;
mod stamp;
mod threads;
pub(crate) mod verdict;
mod worker;
mod workload;

use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use piccolo_client::ClusterGuard;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

use crate::bench::plan::check_in_flight_limits;
use crate::cli::VerifyFlags;
use crate::clock;
use crate::error::LoadgenError;
use crate::html::Subject;
use crate::protocol::HandshakeSettings;
use crate::query;
use crate::slot_map::{QUERY_TIMEOUT, SlotMap};
use crate::target::{ProtocolKind, Target};
use stamp::VALUE_BYTES_MIN;
use verdict::{ModelKind, Verdict};
use worker::{Plan, READ_BACK_TIMEOUT_NANOS};

/// Runs the test and prints its findings.
///
/// # Errors
///
/// [`LoadgenError::Inconsistent`] if any reply violated its model.
pub(crate) fn run(flags: &VerifyFlags, out: &mut dyn Write) -> Result<(), LoadgenError> {
    validate_flags(flags)?;
    let handshake = flags.clients.handshake_settings(&flags.targets)?;
    flags.report.check_writable_page()?;
    let targets: Vec<_> = flags.targets.iter().map(ToString::to_string).collect();
    let writer = flags.series.begin_run(targets.join(" "), Some(flags.duration.0))?;
    let plan = build_plan(flags, handshake).map_err(LoadgenError::Runtime)?;
    let verdict = threads::run(flags, &plan, writer).map_err(LoadgenError::Runtime)?;
    report_verdict(&Verdict { targets, ..verdict }, flags, out)
}

/// Prints and returns the verdict, which a failure to print must not hide.
fn report_verdict(
    verdict: &Verdict,
    flags: &VerifyFlags,
    out: &mut dyn Write,
) -> Result<(), LoadgenError> {
    let printed = flags.format.print(verdict, Verdict::print, out);
    let outcome = verdict.check_passed().and(flags.series.check_written());
    flags.report.write(Subject::Verdict(verdict), outcome).and(printed)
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
    if let Some(model) =
        flags.models.iter().find(|model| !matches!(model, ModelKind::Register | ModelKind::Cache))
        && !target.protocol.is_resp()
    {
        return wrong(format!("--model {} needs the Redis protocol: use resp://", model.name()));
    }
    if flags.strict_unknown && target.protocol == ProtocolKind::Http {
        return wrong("--strict-unknown needs the replies of nodes: use resp://".to_owned());
    }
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
fn build_plan(flags: &VerifyFlags, mut handshake: HandshakeSettings) -> Result<Plan, String> {
    let target = &flags.targets[0];
    let addresses = flags.targets.iter().map(Target::resolve).collect::<Result<Vec<_>, _>>()?;
    handshake.guard = guard_for(target.protocol, &addresses, &handshake);
    let routes_by_slot = target.protocol == ProtocolKind::RespCluster;
    let slots = if routes_by_slot {
        SlotMap::query_any(&addresses, &handshake)?
    } else {
        SlotMap::with_first_node_as_leader(addresses)
    };
    let started_at = clock::monotonic_nanos();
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
        is_unknown_strict: flags.strict_unknown,
        started_at,
        writes_end_at: started_at + flags.duration.0,
        stop_writing_flag: stop_flag_on_signals()?,
        answer_timeout_nanos: flags.timeout.0,
        read_back_timeout_nanos: READ_BACK_TIMEOUT_NANOS,
    })
}

/// Another cluster's answers would look like lost writes. A gateway checks its nodes itself.
fn guard_for(
    protocol: ProtocolKind,
    addresses: &[SocketAddr],
    handshake: &HandshakeSettings,
) -> Option<ClusterGuard> {
    let hides_cluster = |address: &_| query::hides_cluster(*address, handshake, QUERY_TIMEOUT);
    if protocol == ProtocolKind::Http || protocol.is_resp() && addresses.iter().all(hides_cluster) {
        return None;
    }
    let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
    let guard = ClusterGuard::never_following(addresses.clone());
    guard.set_members(addresses);
    Some(guard)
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

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::cli::{Cli, Command};

    #[test]
    fn a_closed_pipe_does_not_hide_lost_data() {
        let (reader, mut writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut verdict = Verdict::default();
        verdict.total.lost = 1;
        for format in ["text", "json"] {
            let cli = Cli::parse_from(["loadgen", "verify", "unused:1", "--format", format]);
            let Command::Verify(flags) = cli.command else { panic!("{cli:?}") };
            assert_eq!(report_verdict(&verdict, &flags, &mut writer).unwrap_err().exit_code(), 4);
        }
    }
}
