//! Commands that combine or copy values across slots must give the results that they give in one.
//!
//! A *key set* has one write in flight at a time, from any client, so the order of its operations
//! is known. The audit repeats them at a [`Reference`], and compares all replies and the final
//! values. An unknown outcome ends a key set: that write must be wholly present or wholly absent.

mod reference;
mod templates;

use piccolo_schema::time::Moment;

use super::workload::Awaited;
use crate::messaging::Fate;
use crate::reply::Value;
use crate::shared_keys::is_refusal;
use crate::world::World;
use reference::Reference;
use templates::{Family, HASHES, LISTS, MODULE_TYPES, Names, SETS, STRINGS};

/// After so many operations, including reads, most values of a key set are equal or empty.
const OPERATIONS_MAX: usize = 24;

/// Runs the command in its arguments.
const SCRIPT: &str = "EVAL return(redis.pcall(unpack(ARGV))) 0";

/// The number of a key set, and of an operation on it.
pub(super) type OperationId = (usize, usize);

#[derive(Debug)]
pub(super) struct KeySet {
    family: &'static Family,
    operations: Vec<Operation>,
    /// The reads that follow the reply to the write in flight.
    next_reads: Vec<String>,
    /// A power cut may have lost some of its writes, so later replies tell nothing.
    may_have_losses: bool,
}

#[derive(Debug)]
struct Operation {
    commands: Vec<String>,
    is_multi: bool,
    is_resp3: bool,
    fate: Fate,
    /// [`Moment::NEVER`] while its outcome is unknown.
    ended: Moment,
    /// One for each command, once it is acknowledged.
    replies: Vec<Value>,
}

impl KeySet {
    pub(super) fn allow_losses(&mut self, since: Moment) {
        self.may_have_losses |= self.operations.iter().any(|it| it.ended >= since);
    }

    fn is_idle(&self) -> bool {
        !self.may_have_losses
            && self.operations.len() < OPERATIONS_MAX
            && self.with_fate(Fate::Unknown).next().is_none()
    }

    fn with_fate(&self, fate: Fate) -> impl Iterator<Item = &Operation> {
        self.operations.iter().filter(move |it| it.fate == fate)
    }

    /// `last_reads` are commands and their replies after the faults.
    fn check(
        &self,
        reference: &mut Reference,
        last_reads: &[(String, Value)],
    ) -> Result<(), String> {
        for Operation { commands, replies, is_resp3, .. } in self.with_fate(Fate::Acknowledged) {
            for (at, command) in commands.iter().enumerate() {
                let reply = replies.get(at).ok_or_else(|| format!("{command} got no reply"))?;
                compare(command, reply, reference.call(command, *is_resp3))?;
            }
        }
        let compare_values = |reference: &mut Reference| {
            last_reads
                .iter()
                .try_for_each(|(read, reply)| compare(read, reply, reference.call(read, false)))
        };
        compare_values(reference).or_else(|_| {
            for command in self.with_fate(Fate::Unknown).flat_map(|it| &it.commands) {
                reference.call(command, false);
            }
            compare_values(reference)
        })
    }
}

impl World {
    /// Sends the next operation of an idle or new key set: alone, in MULTI, or from a script.
    pub(super) fn send_value_operation(&mut self, client: usize) {
        let idle = self.transactions.key_sets.iter().position(KeySet::is_idle);
        let number = idle.unwrap_or_else(|| self.add_key_set());
        let set = &self.transactions.key_sets[number];
        let (family, is_new) = (set.family, set.with_fate(Fate::Acknowledged).next().is_none());
        let template = if is_new { family.setup } else { self.pick(family.operations) };
        let names = Names { number, tags: &self.transactions.tags };
        let (mut commands, reads) = names.expand(template, &mut self.time);
        self.transactions.key_sets[number].next_reads = if is_new { Vec::new() } else { reads };
        let is_multi = is_new || template.ends_with(';') || self.time.chance(0.3);
        let is_script = template.starts_with("EVAL ") || template.starts_with("FCALL ");
        if !is_multi && !is_script && self.time.chance(0.3) {
            commands[0] = format!("{SCRIPT} {}", commands[0]);
        }
        self.send_operation(client, number, commands, is_multi);
    }

    fn add_key_set(&mut self) -> usize {
        let families = [&MODULE_TYPES, &SETS, &SETS, &LISTS, &HASHES, &STRINGS, &STRINGS];
        let family = self.pick(&families);
        let (operations, next_reads) = (Vec::new(), Vec::new());
        self.transactions.key_sets.push(KeySet {
            family,
            operations,
            next_reads,
            may_have_losses: false,
        });
        self.transactions.key_sets.len() - 1
    }

    fn send_operation(
        &mut self,
        client: usize,
        number: usize,
        commands: Vec<String>,
        is_multi: bool,
    ) {
        if is_multi {
            self.queue(client, commands.iter().cloned());
        }
        let id = (number, self.transactions.key_sets[number].operations.len());
        self.send_awaited(
            client,
            if is_multi { "EXEC" } else { &commands[0] },
            Awaited::Values(id),
        );
        let is_resp3 = self.connection(client).is_resp3;
        let (fate, ended, replies) = (Fate::Unknown, Moment::NEVER, Vec::new());
        let operation = Operation { commands, is_multi, is_resp3, fate, ended, replies };
        self.transactions.key_sets[number].operations.push(operation);
    }

    pub(super) fn on_value_reply(
        &mut self,
        client: usize,
        (number, at): OperationId,
        reply: &Value,
    ) {
        let (set, fate) = (&mut self.transactions.key_sets[number], fate_of(reply));
        self.messaging.findings.count(&format!("values: {fate:?}"), 1);
        if set.may_have_losses || fate == Fate::Unknown {
            return;
        }
        let operation = &mut set.operations[at];
        (operation.fate, operation.ended) = (fate, self.time.now);
        operation.replies = match reply {
            Value::Array(Some(items)) if operation.is_multi => items.clone(),
            _ => vec![reply.clone()],
        };
        for read in std::mem::take(&mut set.next_reads) {
            self.send_operation(client, number, vec![read], false);
        }
    }

    pub(super) fn audit_values(&mut self) {
        let mut reference = Reference::new();
        for (number, set) in std::mem::take(&mut self.transactions.key_sets).iter().enumerate() {
            let mut reads = Names { number, tags: &self.transactions.tags }.reads(set.family);
            let may_be_partial =
                !self.is_multi_atomic() && set.with_fate(Fate::Unknown).any(|it| it.is_multi);
            if set.may_have_losses || may_be_partial {
                reads.clear();
            }
            let replies: Vec<_> = reads.iter().map(|read| self.call(read)).collect();
            if let Err(difference) =
                set.check(&mut reference, &reads.into_iter().zip(replies).collect::<Vec<_>>())
            {
                let lines = set.operations.iter().map(|it| {
                    let multi = if it.is_multi { "MULTI " } else { "" };
                    format!("  {:?} at {:?}: {multi}{}", it.fate, it.ended, it.commands.join("; "))
                });
                let history = lines.collect::<Vec<_>>().join("\n");
                self.messaging
                    .findings
                    .violations
                    .push(format!("wrong value: {difference}\n{history}"));
            }
        }
    }
}

/// A command's own error is a result, which the reference must have too.
fn fate_of(reply: &Value) -> Fate {
    match reply {
        Value::Error(text) if text.starts_with("UNKNOWN ") => Fate::Unknown,
        Value::Error(text) if is_refusal(text) || text.starts_with("EXECABORT ") => Fate::Refused,
        Value::Array(Some(items)) if items.iter().any(|it| fate_of(it) != Fate::Acknowledged) => {
            Fate::Unknown
        }
        _ => Fate::Acknowledged,
    }
}

fn compare(command: &str, reply: &Value, expected: Value) -> Result<(), String> {
    let is_unordered =
        command.split(' ').any(|it| matches!(it, "SMEMBERS" | "SINTER" | "SUNION" | "SDIFF"));
    let [reply, expected] = [reply.clone(), expected].map(|mut value| {
        if let (true, Value::Array(Some(members))) = (is_unordered, &mut value) {
            members.sort_by_key(Value::number);
        }
        value
    });
    if reply == expected {
        Ok(())
    } else {
        Err(format!("{command} got {reply:?}, not {expected:?}"))
    }
}
