//! Workers at one node that pop from the same lists at the same instant, so that they share rounds.

use std::time::Duration;

use super::audit::READER;
use super::checks::elements::{Effect, Wait};
use super::clients::{Request, Role};
use super::queues::LISTS;
use crate::world::World;

/// By priority. Each has a slot of its own.
pub(super) const JOBS: [&str; 4] = ["jobs0", "jobs1", "jobs2", "jobs3"];

const WORKER_COUNT: usize = 5;
const TIMEOUT: Duration = Duration::from_millis(100);

impl World {
    /// Adds the workers, and the client that gives them jobs.
    pub(crate) fn add_workers(&mut self) {
        self.messaging.add(Role::Dispatcher, 1);
        self.messaging.add(Role::Worker, WORKER_COUNT);
    }

    /// Pushes a job to most lists. The last reply starts the workers.
    pub(super) fn dispatch_jobs(&mut self, index: usize) {
        if self.messaging.uses_scripts && self.time.chance(0.25) {
            self.push_in_batch(LISTS[2]);
        } else if self.idle_clients(Role::Worker).len() > WORKER_COUNT / 2 {
            for key in JOBS {
                if self.time.chance(0.8) {
                    self.push_elements(index, key, 1);
                }
            }
            self.send(index, "PING", Request::StartWorkers);
        }
    }

    /// Blocks the workers on one list, to which the scripts of all producers then push at once.
    fn push_in_batch(&mut self, key: &'static str) {
        self.start_workers(&[key]);
        for index in self.idle_clients(Role::Producer).repeat(2) {
            self.push_by_script(index, key, 1);
            self.flush_commands(index);
        }
    }

    /// Lets each idle worker pop. It wakes once more during its pop, and may disconnect then.
    pub(super) fn start_workers(&mut self, keys: &[&'static str]) {
        for index in self.idle_clients(Role::Worker) {
            let (sent_at, node) = (self.time.now, self.connection(index).node);
            let (keys, timeout) = (keys.to_vec(), Some(TIMEOUT));
            let words = format!("BLPOP {} {}", keys.join(" "), TIMEOUT.as_secs_f64());
            let wait = Wait { keys, effect: Effect::Remove, count: 1, timeout, sent_at, node };
            self.send(index, &words, Request::Wait(wait));
            self.flush_commands(index);
            self.wake_within(index, (0, 16 * self.network.conditions.delay_micros.1));
        }
    }

    /// W4: in a healed cluster, concurrent pops leave only the jobs of the lowest priority.
    pub(crate) fn check_priorities(&mut self) {
        for (key, count) in JOBS.into_iter().zip([1, 1, 2, WORKER_COUNT]) {
            self.push_elements(READER, key, count);
        }
        self.call("PING");
        let (before, mut pops) = (self.job_counts(), self.idle_clients(Role::Worker).len() as i64);
        let expected = before.map(|count| {
            let taken = count.min(pops);
            pops -= taken;
            count - taken
        });
        self.start_workers(&JOBS);
        self.await_answers(
            "workers wait",
            |it| matches!(it.requests.front(), Some(Request::Wait(wait)) if wait.keys == JOBS),
        );
        let after = self.job_counts();
        self.messaging.findings.require(after == expected, || {
            format!("W4: of {before:?} jobs, {after:?} are left instead of {expected:?}")
        });
    }

    fn job_counts(&mut self) -> [i64; JOBS.len()] {
        JOBS.map(|key| self.call(&format!("LLEN {key}")).number().expect("a length"))
    }

    fn idle_clients(&self, role: Role) -> Vec<usize> {
        let is_idle = |index: &usize| {
            let client = &self.messaging.all[*index];
            client.role == role
                && client
                    .connection
                    .as_ref()
                    .is_some_and(|it| it.requests.is_empty() && !it.is_closing)
        };
        (0..self.messaging.all.len()).filter(is_idle).collect()
    }
}
