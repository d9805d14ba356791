//! Keeps a standalone node's sockets served while a long script blocks a shard's thread. The script
//! calls [`on_progress`] whenever it checks its time limit.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use mio::Events;
use piccolo_command::script::gauges::ScriptGauges;
use piccolo_core::shard::BusyResponder;
use piccolo_schema::time::Moment;
use scoped_tls_hkt::scoped_thread_local;

use super::connections::Connections;
use super::{EVENTS_PER_POLL_MAX, accept};
use crate::io::clock::Clock;
use crate::io::handoff::{ReactorToShardMessage, ShardQueues};

/// How long the script runs between two polls of the sockets.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// A node that stops aborts a script that has run for so long.
const RUN_TIME_AT_STOP_MAX: Duration = Duration::from_secs(1);

scoped_thread_local!(
    static mut WORKER: for<'a> (&'a mut LongScripts, &'a mut Connections, &'a ShardQueues)
);

/// What a shard's thread keeps for its long scripts.
#[derive(Debug)]
pub(super) struct LongScripts {
    clock: Clock,
    /// The reactor's messages that were ahead of a new client. The script's time limit bounds them.
    pub(super) deferred: VecDeque<ReactorToShardMessage>,
    running: Option<Box<RunningScript>>,
}

#[derive(Debug)]
struct RunningScript {
    started_at: Moment,
    next_poll_at: Moment,
    responder: Option<Box<BusyResponder>>,
}

impl LongScripts {
    pub(super) fn new(clock: Clock) -> Self {
        Self { clock, deferred: VecDeque::new(), running: None }
    }

    /// Calls `run`, whose scripts may use the sockets.
    #[inline]
    pub(super) fn during(
        &mut self,
        sockets: &mut Connections,
        queues: &ShardQueues,
        run: impl FnOnce(),
    ) {
        WORKER.set((self, sockets, queues), run);
        if self.running.is_some() {
            self.running = None;
        }
    }

    fn poll(&mut self, sockets: &mut Connections, queues: &ShardQueues, gauges: &ScriptGauges) {
        let Some(kind) = gauges.running_for(Duration::ZERO) else { return };
        let now = self.clock.now();
        let script = self.running.get_or_insert_with(|| {
            Box::new(RunningScript {
                started_at: now.moment,
                next_poll_at: now.moment,
                responder: None,
            })
        });
        if now.moment < script.next_poll_at {
            return;
        }
        let duration = now.moment.since(script.started_at);
        if duration >= RUN_TIME_AT_STOP_MAX && gauges.is_node_stopping.load(Relaxed) {
            tracing::warn!("aborting a script in order to stop: its writes are rolled back");
            gauges.kill_kind(kind);
            return;
        }
        let is_first = script.responder.is_none();
        BusyResponder::with(&mut script.responder, (kind, duration), now, |responder| {
            if is_first {
                let millis = duration.as_millis();
                tracing::warn!(
                    "a script has run for {millis} ms: other commands get BUSY, or wait; to end \
                     it, send SCRIPT KILL or FUNCTION KILL on a new connection"
                );
                sockets.answer_received_commands(responder);
            }
            while let Some(message) = queues.from_reactor.pop() {
                match message {
                    ReactorToShardMessage::Accepted(stream, address, kind) => {
                        let socket = accept(&mut responder.shard, stream, address, kind);
                        sockets.register(&mut responder.shard, socket);
                    }
                    other => self.deferred.push_back(other),
                }
            }
            let mut events = Events::with_capacity(EVENTS_PER_POLL_MAX);
            sockets.poll(&mut events, Duration::ZERO);
            sockets.handle_events(&mut responder.shard, &events);
            sockets.read_and_answer(responder);
        });
        script.next_poll_at = self.clock.now().moment + POLL_INTERVAL;
    }
}

/// The [`ScriptGauges::progress_hook`] of a standalone node.
pub(in crate::io) fn on_progress(gauges: &ScriptGauges) {
    if WORKER.is_set() {
        WORKER.with(|(scripts, sockets, queues)| scripts.poll(sockets, queues, gauges));
    }
}
