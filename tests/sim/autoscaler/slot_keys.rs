//! One key in each slot of a store. These keys fill the nodes' memory, and show whether every slot
//! is served.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::slot_of;

use super::SECOND;
use super::group::{Group, Progress};
use crate::capacity::used_bytes;
use crate::client::Expected;
use crate::reply::Value;

/// The mean use of the memory limit, at the size that the autoscaler wants.
const USED_PERCENT: usize = 80;

/// The RAM that the manual advises.
const USED_PERCENT_MAX: usize = 120;

/// So large that the keys of other clients hardly count.
const FILLING_VALUE_BYTES: usize = 2000;

/// The attempts to read all keys, a second apart. A first one may meet a failover.
const READ_ATTEMPTS_MAX: usize = 10;

impl Group {
    /// Writes the keys unless the store has them, and derives the memory limit from their size.
    pub(super) fn store_slot_keys(&mut self) -> Progress {
        if self.setup.is_cache || std::mem::replace(&mut self.has_slot_keys, true) {
            return Ok(());
        }
        let value = self.slot_key_value();
        self.change_at(self.members[0], slot_keys().map(|key| format!("SET {key} {value}")))?;
        if self.setup.is_nearly_full && self.world.hosts[0].memory.0 == 0 {
            self.run(SECOND / 4);
            let used: usize = self.world.hosts.iter().map(used_bytes).sum();
            let limit = used / self.setup.size * 100 / USED_PERCENT;
            self.world.hosts.iter_mut().for_each(|host| host.memory.0 = limit);
            for host in self.members.clone() {
                self.change_at(host, [format!("CONFIG SET maxmemory {limit}")].into_iter())?;
            }
            self.findings.count("stores at 80 % of their memory", 1);
        }
        Ok(())
    }

    /// Each member must serve all keys.
    pub(super) fn read_slot_keys(&mut self) -> Progress {
        let expected = Value::Bulk(Some(self.slot_key_value().into_bytes()));
        let mut hosts = if self.has_slot_keys { self.members.clone() } else { Vec::new() };
        let mut failed_attempts = 0;
        while let Some(&host) = hosts.last() {
            let replies = self.call(host, slot_keys().map(|key| format!("GET {key}")))?;
            let mut wrong = replies.iter().filter(|it| **it != expected);
            if let Some(reply) = wrong.clone().find(|it| !matches!(it, Value::Error(_))) {
                return Err(format!("lost key: {reply:?} at host {host}"));
            }
            let Some(error) = wrong.next() else {
                hosts.pop();
                continue;
            };
            failed_attempts += 1;
            if failed_attempts == READ_ATTEMPTS_MAX {
                return Err(format!("not served: {error:?} at host {host}"));
            }
            self.run(SECOND);
        }
        Ok(())
    }

    pub(super) fn check_memory(&mut self) {
        for host in self.world.hosts.iter().filter(|it| it.memory.0 > 0) {
            let percent = used_bytes(host) * 100 / host.memory.0;
            if percent > USED_PERCENT_MAX && self.findings.violations.is_empty() {
                self.findings.violations.push(format!("memory: {} has {percent} %", host.name));
            } else if percent > 100 {
                self.findings.counts.insert("seeds with a node above its limit".into(), 1);
            }
        }
    }

    fn slot_key_value(&self) -> String {
        "v".repeat(if self.setup.is_nearly_full { FILLING_VALUE_BYTES } else { 1 })
    }

    fn change_at(&mut self, host: usize, lines: impl Iterator<Item = String>) -> Progress {
        let replies = self.call(host, lines)?;
        let failure = replies.iter().find(|it| !matches!(it, Value::Status(_)));
        failure.map_or(Ok(()), |reply| Err(format!("write refused: {reply:?} at host {host}")))
    }

    /// Sends a pipeline, and returns a reply for each command.
    fn call(&mut self, host: usize, lines: impl Iterator<Item = String>) -> Progress<Vec<Value>> {
        let commands: Vec<_> = lines.map(|it| (it, Expected::Recorded)).collect();
        let (client, count) = (self.world.add_scripted_client(host), commands.len());
        self.world.send_pipeline_now(client, commands);
        self.wait_for("not served", Duration::ZERO, |it| {
            let missing = it.world.clients[client].in_flight();
            (missing > 0).then(|| format!("host {host} owes {missing} replies"))
        })?;
        let mut replies = self.world.close_pipeline(client);
        replies.resize(count, Value::Error("the connection was closed".into()));
        Ok(replies)
    }
}

fn slot_keys() -> impl Iterator<Item = String> {
    let mut keys = BTreeMap::new();
    let mut names = (0_u32..).map(|number| format!("slot-key-{number}"));
    while keys.len() < usize::from(Slot::COUNT) {
        let name = names.next().expect("the names do not end");
        keys.entry(slot_of(name.as_bytes())).or_insert(name);
    }
    keys.into_values()
}
