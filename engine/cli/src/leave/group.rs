//! The nodes of one `piccolo leave`. Each gets a thread, so that all start before any slot
//! migrates, and so that a silent node does not make the command miss the outcome of another.

use std::io::{ErrorKind, Write};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread::{self, ScopedJoinHandle};
use std::time::Duration;

use console::Term;
use piccolo_admin_api::status::{LeaveProgress, Status};

use super::LeaveFlags;
use super::leaver::{Leaver, POLL_INTERVAL, StartOptions, slots_left_to_hand_over};
use super::progress::Progress;
use super::target::Target;
use crate::error::CliError;
use crate::{Output, progress_bar};

/// How often each node of a large group is polled. A node that has left waits 10 s for a poll.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// The distinct nodes among `targets`. Fails unless all answer, and are in one cluster.
pub(super) fn find(targets: Vec<Target>) -> Result<Vec<Leaver>, CliError> {
    let mut leavers: Vec<Leaver> = Vec::new();
    for target in targets {
        let next = Leaver::find(target)?;
        if let Some(first) = leavers.first().filter(|it| it.status.cluster != next.status.cluster) {
            let names = [first.status.name.clone(), next.status.name];
            return Err(CliError::DifferentClusters { names });
        }
        if leavers.iter().all(|it| it.status.id != next.status.id) {
            leavers.push(next);
        }
    }
    Ok(leavers)
}

/// Asks all nodes to leave, and shows their progress until each has left or failed.
pub(super) fn leave(
    leavers: Vec<Leaver>,
    options: StartOptions,
    flags: &LeaveFlags,
    out: &mut dyn Write,
) -> Result<(), CliError> {
    let statuses: Vec<_> = leavers.iter().map(|it| it.status.clone()).collect();
    let interval = POLL_INTERVAL_MAX.min(POLL_INTERVAL * leavers.len() as u32);
    let (seconds, (sender, updates)) = (flags.wait, sync_channel(leavers.len()));
    thread::scope(|scope| {
        let spawn = |(index, leaver): (usize, Leaver)| {
            let sender = sender.clone();
            scope.spawn(move || {
                leaver.start(options)?;
                let outcome = leaver.wait_until_left(seconds, interval, |status| {
                    let sent = sender.send((index, Some(status.clone())));
                    sent.map_err(|_| CliError::Output(ErrorKind::BrokenPipe.into()))
                });
                outcome.inspect(|()| drop(sender.send((index, None))))
            })
        };
        let threads: Vec<_> = leavers.into_iter().enumerate().map(spawn).collect();
        drop(sender);
        show_progress(statuses, updates, flags.ask.output, out).map_err(CliError::Output)?;
        join_all(threads).map(drop)
    })
}

/// Cancels the leave of each node, even if others have left already. Returns their names.
pub(super) fn cancel(targets: Vec<Target>) -> Result<Vec<String>, CliError> {
    let cancel_one = |target| {
        let leaver = Leaver::find(target)?;
        leaver.cancel().map(|()| leaver.status.name)
    };
    thread::scope(|scope| {
        join_all(targets.into_iter().map(|it| scope.spawn(move || cancel_one(it))).collect())
    })
}

fn join_all<T>(
    threads: Vec<ScopedJoinHandle<'_, Result<T, CliError>>>,
) -> Result<Vec<T>, CliError> {
    let (total, mut values, mut errors) = (threads.len(), Vec::new(), Vec::new());
    for thread in threads {
        match thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
            Ok(value) => values.push(value),
            Err(error) if total == 1 => return Err(error),
            Err(error) => errors.push(error.to_string()),
        }
    }
    if errors.is_empty() { Ok(values) } else { Err(CliError::SomeNodesFailed { total, errors }) }
}

/// Each update has an index into `statuses`, and that node's status or `None` once it has left.
fn show_progress(
    mut statuses: Vec<Status>,
    updates: Receiver<(usize, Option<Status>)>,
    output: Output,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    let name = match &statuses[..] {
        [only] => only.name.clone(),
        all => format!("a group of {} nodes", all.len()),
    };
    let mut progress = Progress::new(&name, progress_bar::draw_target(Term::buffered_stdout()));
    let first_uptimes: Vec<_> = statuses.iter().map(|it| it.uptime_seconds).collect();
    for (index, update) in updates.into_iter().filter(|_| output == Output::Table) {
        let Some(status) = update else {
            statuses[index].departure = Some(LeaveProgress::default());
            continue;
        };
        let uptime_seconds = status.uptime_seconds.saturating_sub(first_uptimes[index]);
        statuses[index] = status;
        progress.show(&Status { name: name.clone(), uptime_seconds, ..sum(&statuses) }, out)?;
    }
    Ok(())
}

/// The progress of all nodes, as if they were one.
fn sum(statuses: &[Status]) -> Status {
    let mut departures = statuses.iter().filter_map(|it| it.departure.as_ref());
    let departure = LeaveProgress {
        slots_left: statuses.iter().map(slots_left_to_hand_over).sum(),
        blocked_because: departures.find_map(|it| it.blocked_because.clone()),
        ..LeaveProgress::default()
    };
    Status {
        leaving: statuses.iter().any(|it| it.leaving),
        departure: Some(departure),
        nodes: statuses.iter().flat_map(|it| it.nodes.clone()).collect(),
        ..Status::default()
    }
}
