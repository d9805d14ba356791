//! `--stateful-set`: a thread that reads the Kubernetes API, and sends the reactor the requests
//! that an operator would. `policy` makes the decisions; `docs/internals/pods.md` explains them.

mod advice;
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
use piccolo_core::node::Node;
use piccolo_schema::time::Moment;
use tokio::runtime::Runtime;

use super::clock::Clock;
use crate::admin::{Request, Requests, Status, View};
use policy::{Identity, Intent, PodState, Pods, Step, Termination};
use startup::LateSettings;

/// How often a running node checks whether it has to read the API.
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
    /// `--expect` as it was given.
    expect: Option<usize>,
    has_worker_flag: bool,
    /// `None` until the API has answered.
    settings: Option<LateSettings>,
}

/// The reactor's handle of the thread, which ends when this is dropped.
#[derive(Debug)]
pub(super) struct PodThread {
    signals: SyncSender<()>,
    settings: Receiver<LateSettings>,
}

impl PodThread {
    /// Passes a stop signal on. A second one changes nothing: a kubelet that restarts repeats it.
    pub(super) fn on_stop_signal(&self) {
        self.signals.try_send(()).unwrap_or_default();
    }

    /// Gives `node` the settings that the thread has read.
    pub(super) fn update(&self, node: &mut Node) {
        let Ok(LateSettings { worker, expected_nodes }) = self.settings.try_recv() else { return };
        node.set_expected_nodes(expected_nodes);
        if let Some(worker) = worker {
            node.set_worker(worker);
        }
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
        let (to_reactor, settings) = sync_channel(1);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        let driver =
            Driver { pod: self, view, requests, to_reactor, clock, runtime, warn_at: Moment(0) };
        driver.send_settings();
        std::thread::Builder::new()
            .name("kubernetes".into())
            .spawn(move || driver.run(&signals))?;
        Ok(PodThread { signals: sender, settings })
    }

    fn intent(&self) -> Result<(Intent, Pods), ApiError> {
        let set = self.api.stateful_set(&self.identity.set)?;
        if set.ordinals.is_empty() {
            return Ok((Intent::StopAll, Pods::new()));
        }
        let pods = self.api.pods(&set)?.into_iter().filter_map(|pod| {
            let state = PodState {
                is_terminating: pod.is_terminating,
                grace_period: pod.grace_period,
                is_ready: pod.is_ready,
                is_outdated: pod.is_outdated,
            };
            Some((self.identity.ordinal_of(&pod.name)?, state))
        });
        let pods: Pods = pods.collect();
        // Kubernetes checks a deleted namespace again only after half of a remaining pod's grace
        // period. A role that may not read the namespace leaves this case to the policy.
        if pods.values().all(|it| it.is_terminating)
            && self.api.is_namespace_deleted().unwrap_or(false)
        {
            return Ok((Intent::StopAll, pods));
        }
        if !set.ordinals.contains(&self.identity.ordinal) {
            return Ok((Intent::ScaleAway, pods));
        }
        let is_terminating =
            pods.iter().map(|(ordinal, it)| (*ordinal, it.is_terminating)).collect();
        Ok((Intent::Restart { ordinals: set.ordinals, is_terminating }, pods))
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
    to_reactor: SyncSender<LateSettings>,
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
                Ok(()) => {
                    termination = termination.or(Some(Termination::new(self.clock.now().moment)));
                }
                Err(RecvTimeoutError::Timeout)
                    if may_have_missed_signal && termination.is_none() =>
                {
                    let (intent, _) = self.intent();
                    may_have_missed_signal = matches!(intent, Intent::Unknown | Intent::Denied);
                    termination = self
                        .pod
                        .identity
                        .must_end(&intent)
                        .then(|| Termination::new(self.clock.now().moment));
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            if self.requests.is_stopping() {
                return;
            }
            if let Some(termination) = &mut termination {
                self.advance_termination(termination);
            } else if self.pod.settings.is_none() || self.status().cluster.is_none() {
                // The pod count may change while the node waits for a cluster.
                match self.pod.read_settings() {
                    Ok(_) => self.send_settings(),
                    Err(error) => self.warn(&error.to_string()),
                }
            }
            if let Err(error) = self.remove_members_without_pods() {
                self.warn(&error.to_string());
            }
        }
    }

    /// Fails only if the reactor has ended.
    fn send_settings(&self) {
        if let Some(settings) = self.pod.settings {
            self.to_reactor.send(settings).unwrap_or_default();
        }
    }

    fn intent(&mut self) -> (Intent, Pods) {
        let intent = match self.pod.intent() {
            Ok(known) => return known,
            Err(ApiError::NotFound(_)) => Intent::StopAll,
            Err(error) => {
                self.warn(&error.to_string());
                if matches!(error, ApiError::Denied(_)) { Intent::Denied } else { Intent::Unknown }
            }
        };
        (intent, Pods::new())
    }

    fn advance_termination(&mut self, termination: &mut Termination) {
        let (intent, pods) = self.intent();
        let (status, now) = (self.status(), self.clock.now().moment);
        let Pod { identity, api, .. } = &self.pod;
        let lacks_room = !self.view.diagnostics().shortage.nodes.is_empty();
        let step =
            identity.next_step(&intent, &status, self.view.unavailable_because(), lacks_room);
        let step = termination.limit(step, identity.wait_max(&intent, &pods), now);
        if termination.record(step, now) {
            tracing::info!("{step}");
        }
        if termination.is_advice_due(now)
            && let Some(text) =
                advice::for_waiting_pod(identity, api.namespace(), step, &pods, lacks_room)
        {
            self.warn(&text);
        }
        match step {
            Step::Leave if !status.leaving => self.request(Request::Leave),
            Step::CancelLeave => self.request(Request::CancelLeave),
            _ if termination.is_stop_due(now) => self.request(Request::Stop),
            _ => {}
        }
    }

    fn remove_members_without_pods(&mut self) -> Result<(), ApiError> {
        let (status, Pod { api, identity, .. }) = (self.status(), &self.pod);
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
            self.request(Request::Recover(names));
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
    fn request(&self, request: Request) {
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
