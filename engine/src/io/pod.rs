//! `--stateful-set`: a thread that reads the Kubernetes API, and sends the reactor the requests
//! that an operator would. `policy` makes the decisions; `docs/internals/pods.md` explains them.

mod policy;
mod startup;
#[cfg(test)]
mod tests;
pub(super) mod volume;

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use piccolo_cli::kubernetes::{Api, ApiError};
use piccolo_schema::time::Moment;
use tokio::runtime::Runtime;

use super::clock::Clock;
use crate::admin::{AdminRequest, Requests, Status, View};
use policy::{Identity, Intent, Step, Termination};

/// How often a running node looks for absent members. It reads the API only if there are any.
const RUNNING_INTERVAL: Duration = Duration::from_secs(3);
/// How often a node reads the API after SIGTERM.
const TERMINATING_INTERVAL: Duration = Duration::from_millis(500);
/// How often a lasting problem is logged.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// This node's pod.
#[derive(Debug)]
pub(super) struct Pod {
    api: Api,
    identity: Identity,
}

/// The reactor's handle of the thread, which ends when this is dropped.
#[derive(Debug)]
pub(super) struct PodThread(SyncSender<()>);

impl PodThread {
    /// Passes a stop signal on. A second one changes nothing: a kubelet that restarts repeats it.
    pub(super) fn on_stop_signal(&self) {
        self.0.try_send(()).unwrap_or_default();
    }
}

impl Pod {
    pub(super) fn spawn(
        self,
        view: Arc<View>,
        requests: Arc<Requests>,
        clock: Clock,
    ) -> io::Result<PodThread> {
        let (sender, signals) = sync_channel(1);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        let driver = Driver { pod: self, view, requests, clock, runtime, warn_at: Moment(0) };
        std::thread::Builder::new()
            .name("kubernetes".into())
            .spawn(move || driver.run(&signals))?;
        Ok(PodThread(sender))
    }

    fn intent(&self) -> Result<Intent, ApiError> {
        let set = self.api.stateful_set(&self.identity.set)?;
        if set.ordinals.is_empty() {
            return Ok(Intent::StopAll);
        }
        if !set.ordinals.contains(&self.identity.ordinal) {
            return Ok(Intent::ScaleAway);
        }
        let pods = self.api.pods(&set)?.into_iter();
        let pods =
            pods.filter_map(|it| Some((self.identity.ordinal_of(&it.name)?, it.is_terminating)));
        Ok(Intent::Restart { ordinals: set.ordinals, is_terminating: pods.collect() })
    }
}

/// Whether the node's last status says that other members hold all that it had.
pub(super) fn has_left(view: &View, requests: &Requests) -> bool {
    let Status { cluster, departure, .. } = &*view.status();
    cluster.is_some()
        && !requests.is_stopping()
        && departure
            .as_ref()
            .is_some_and(|it| it.finished && !it.stays_member && it.slots_left == 0)
}

struct Driver {
    pod: Pod,
    view: Arc<View>,
    requests: Arc<Requests>,
    clock: Clock,
    /// Only for the wait for a new status.
    runtime: Runtime,
    warn_at: Moment,
}

impl Driver {
    fn run(mut self, signals: &Receiver<()>) {
        let mut termination = None;
        // The first process of a container gets no signal until it has a handler.
        let mut may_have_missed_signal = true;
        loop {
            let interval =
                if termination.is_some() { TERMINATING_INTERVAL } else { RUNNING_INTERVAL };
            match signals.recv_timeout(interval) {
                Ok(()) => termination = termination.or(Some(Termination::default())),
                Err(RecvTimeoutError::Timeout)
                    if may_have_missed_signal && termination.is_none() =>
                {
                    let intent = self.intent();
                    may_have_missed_signal = matches!(intent, Intent::Unknown | Intent::Denied);
                    termination = self.pod.identity.must_end(&intent).then(Termination::default);
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            if self.requests.is_stopping() {
                return;
            }
            if let Some(termination) = &mut termination {
                self.advance_termination(termination);
            }
            if let Err(error) = self.remove_members_without_pods() {
                self.warn(&error.to_string());
            }
        }
    }

    fn intent(&mut self) -> Intent {
        match self.pod.intent() {
            Ok(intent) => intent,
            Err(ApiError::NotFound(_)) => Intent::StopAll,
            Err(error) => {
                self.warn(&error.to_string());
                if matches!(error, ApiError::Denied(_)) { Intent::Denied } else { Intent::Unknown }
            }
        }
    }

    fn advance_termination(&mut self, termination: &mut Termination) {
        let intent = self.intent();
        let (status, now) = (self.status(), self.clock.now().moment);
        let step = self.pod.identity.next_step(&intent, &status, self.view.unavailable_because());
        if termination.record(step, now) {
            tracing::info!("{step}");
        }
        match step {
            Step::Leave if !status.leaving => self.request(AdminRequest::Leave),
            Step::CancelLeave => self.requests.cancel_leave(),
            _ if termination.is_stop_due(now) => self.request(AdminRequest::Stop),
            _ => {}
        }
    }

    fn remove_members_without_pods(&mut self) -> Result<(), ApiError> {
        let (status, Pod { api, identity }) = (self.status(), &self.pod);
        if status.leaving || identity.absent_members(&status).next().is_none() {
            return Ok(());
        }
        let set = api.stateful_set(&identity.set)?;
        let mut absent: Vec<_> = identity.absent_members(&status).collect();
        absent.retain(|(ordinal, _)| !set.ordinals.contains(ordinal));
        if absent.is_empty() || !set.ordinals.contains(&identity.ordinal) {
            return Ok(());
        }
        let pods = api.pods(&set)?;
        let names: Vec<String> = absent.iter().map(|(_, name)| (*name).to_owned()).collect();
        let may_be_running = pods.iter().any(|pod| names.contains(&pod.name));
        let list = names.join(", ");
        // The status is read again, since the API may have taken seconds.
        if policy::may_remove_absent_members(&self.status(), may_be_running) {
            tracing::info!("removing the members that were scaled away while down: {list}");
            self.request(AdminRequest::Recover(names));
        } else if !self.view.diagnostics().service.is_electing {
            self.warn(&format!(
                "slots may need members that were scaled away while down ({list}): if this lasts, \
                 scale out until their pods run, then scale in again"
            ));
        }
        Ok(())
    }

    fn status(&self) -> Arc<Status> {
        self.runtime.block_on(self.view.refresh(&self.requests));
        self.view.status()
    }

    /// If the queue is full, the next round repeats the request.
    fn request(&self, request: AdminRequest) {
        drop(self.requests.push(request));
    }

    fn warn(&mut self, text: &str) {
        let now = self.clock.now().moment;
        if now >= self.warn_at {
            self.warn_at = now + WARNING_INTERVAL;
            tracing::warn!("{text}");
        }
    }
}
