//! Handles operator requests: signals, and requests from the admin API.

use std::time::Duration;

use piccolo_core::node::Stop;
use piccolo_schema::time::Moment;

use super::super::cluster_keys;
use super::{FINAL_REPLIES_TIMEOUT, Reactor};
use crate::admin::AdminRequest;

/// Stop signals within this time count as one: supervisors may signal a process and its group.
const STOP_SIGNAL_DEBOUNCE: Duration = Duration::from_millis(300);

impl Reactor {
    /// Handles SIGTERM and SIGINT: stops on the assumption that the node will be restarted.
    pub(super) fn handle_stop_signals(&mut self, now: Moment) {
        let is_duplicate = |at| now.since(at) < STOP_SIGNAL_DEBOUNCE;
        if self.signals.stops() > 0 && !self.last_stop_signal.is_some_and(is_duplicate) {
            self.last_stop_signal = Some(now);
            self.begin_to_stop(now);
        }
    }

    /// Handles SIGHUP: reloads the cluster keys.
    pub(super) fn handle_sighup(&mut self) {
        self.signals.clear_hangups();
        let Some(file) = &self.key_file else {
            tracing::info!(
                "SIGHUP: there is no --cluster-key to reload; use SIGTERM to stop this node"
            );
            return;
        };
        match cluster_keys::read(file) {
            Ok(keys) => {
                let description = cluster_keys::describe(&keys);
                tracing::info!("reloaded the cluster keys from {}: {description}", file.display());
                self.fingerprints = keys.fingerprints();
                self.node.set_keys(keys);
            }
            Err(error) => tracing::warn!("the cluster keys are unchanged: {error}"),
        }
    }

    /// Migrates all slots to other nodes, without a time limit.
    fn begin_to_leave(&mut self, now: Moment) {
        if !self.node.leaving() {
            tracing::info!(
                "leaving the cluster: this node serves until other members hold its slots"
            );
        }
        self.node.leave(now, false);
    }

    /// The first call stops within `--drain`, even during a leave. A second call stops at once.
    fn begin_to_stop(&mut self, now: Moment) {
        let was_leaving = self.node.leaving();
        if self.drain_until.is_none() {
            self.node.leave(now, true);
        }
        if self.drain_until.is_some() || self.drain.is_zero() {
            tracing::warn!("stopping at once");
            self.node.abandon(now);
            self.run_actions(now);
            self.stop = Some(Stop::Left);
            (self.stop_at, self.drain_until) = (Some(now), Some(now));
            return;
        }
        let seconds = self.drain.as_secs();
        let is_alone = self.node.members().count() == 1;
        if is_alone && self.queues.wal.is_some() {
            tracing::info!("stopping once all writes are on disk");
        } else if is_alone {
            tracing::info!(
                "stopping: this node has no data directory, and no other node has its keys"
            );
        } else if was_leaving {
            tracing::info!(
                "stopping during a leave: slot migration continues for at most {seconds} s"
            );
        } else {
            tracing::info!(
                "stopping for a restart: other nodes take over its slots within {seconds} s"
            );
        }
        let final_replies = FINAL_REPLIES_TIMEOUT.min(self.drain / 2);
        self.drain_until = Some(now + self.drain.saturating_sub(final_replies));
    }

    /// Executes all queued admin requests.
    pub(super) fn handle_admin_requests(&mut self, now: Moment) {
        while let Some(request) = self.requests.pop() {
            match request {
                AdminRequest::Leave => self.begin_to_leave(now),
                AdminRequest::Stop if self.drain_until.is_some() => {}
                AdminRequest::Stop => self.begin_to_stop(now),
                AdminRequest::Remove(name) => self.remove(now, &name),
                AdminRequest::Recover(names) => {
                    for name in names {
                        self.remove(now, &name);
                    }
                }
                AdminRequest::PauseMoves(paused) => self.node.pause_rebalancing(paused),
            }
        }
    }

    fn remove(&mut self, now: Moment, name: &str) {
        match self.node.remove(now, name) {
            Ok(()) => tracing::info!("{name} was removed permanently by an operator"),
            Err(why) => tracing::warn!("cannot remove {name}: {why}"),
        }
    }
}
