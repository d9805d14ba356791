//! Out-of-memory handling: whether a command triggers eviction or is refused with an OOM error.
//!
//! The slot's leader decides. The shard that receives a command also checks in advance, as far as
//! it knows, so that a multi-slot command is refused either entirely or not at all.

use piccolo_command::Command;
use piccolo_command::run::{OUT_OF_MEMORY, WRITE_NEVER_FITS_ERROR};
use piccolo_resp::Args;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_store::Policy;

use super::{STEP_VISITS_MAX, balance};
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::protocol::with_args;
use crate::shard::replicas::Replicas;
use crate::shard::replicas::observer::Observer;
use crate::shard::replicas::routes::Destination;

/// Entries that eviction visits before a command that finds the node full.
pub(super) const VISITS_PER_COMMAND_MAX: usize = 256;

/// Above this percentage of its limit, a node with eviction is assumed to have nothing evictable.
const NOTHING_EVICTABLE_ABOVE_PERCENT: u32 = 110;

/// The percentage of its limit that a node may reach while other shards or leaders evict.
const OVERSHOOT_PERCENT_MAX: u32 = 150;

const OOM_UNEVICTABLE_DATABASES: &str = "OOM command not allowed when used memory > 'maxmemory'. \
     Single-slot databases (16 to 31) are never evicted: raise 'maxmemory', or delete keys";

const OOM_NO_KEY_WITH_TTL: &str = "OOM command not allowed when used memory > 'maxmemory'. The \
     maxmemory-policy evicts only keys with a time to live, and none is left: raise 'maxmemory', \
     or CONFIG SET maxmemory-policy allkeys-lru, on every node";

/// The OOM error when this node has nothing to evict: other nodes lead the keys that it holds.
const OOM_KEYS_LED_ELSEWHERE: &str = "OOM command not allowed when used memory > 'maxmemory'. This \
     node has nothing left to evict, and other nodes lead the keys that fill the memory: raise \
     'maxmemory', or check that every node has this maxmemory-policy";

impl<O: Observer> Replicas<O> {
    /// The OOM error for commands that need memory in the slot at `slot_index`, if any. With
    /// eviction, this first frees twice the request's `bytes`. It then refuses only if nothing is
    /// evictable, or if the request could never fit and all other entries would be evicted in vain.
    pub(crate) fn oom_error_for_slot(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        database: Database,
        bytes: usize,
    ) -> Option<&'static str> {
        if !database.is_cache() {
            let is_refused = self.is_full_of_unevictable(&env.context, slot_index)
                || self.evict_or_refuse(env, slot_index, bytes);
            let is_system = database == Database::SYSTEM;
            let error = if is_system { OUT_OF_MEMORY } else { OOM_UNEVICTABLE_DATABASES };
            return is_refused.then_some(error);
        }
        if env.context.memory.policy.evicts()
            && bytes > env.context.memory.smallest_node_limit_bytes
        {
            return Some(WRITE_NEVER_FITS_ERROR);
        }
        if self.eviction.has_nothing_evictable && will_leaders_evict(&env.context) {
            // The entry that is written now will be evictable.
            self.eviction.restart_search();
        }
        self.evict_or_refuse(env, slot_index, bytes)
            .then(|| self.named_oom_error(&env.context, Some(self.slot_at(slot_index))))
    }

    /// The OOM error. In a cluster without eviction it names a full node, if possible one that
    /// holds `slot`.
    #[cold]
    fn named_oom_error(&self, context: &Context, slot: Option<Slot>) -> &'static str {
        let Context { members, memory, me, .. } = context;
        if memory.policy.evicts() || members.peers.is_empty() {
            return oom_error(context);
        }
        let leader = slot.map(|slot| self.routes.get(slot).leader);
        let group =
            slot.filter(|it| self.shard_of(*it) == context.index).and_then(|it| self.group(it));
        let voters = group.into_iter().flat_map(|group| &group.config().voters);
        let mut nodes = leader.iter().chain(voters).chain([me]).chain(members.full.keys());
        let full =
            nodes.find(|it| if *it == me { context.is_full() } else { members.is_full(**it) });
        full.and_then(|it| members.node(*it))
            .map_or(OUT_OF_MEMORY, |node| self.eviction.named_errors.of(&node.name))
    }

    /// Whether non-evictable data fills a node that holds the slot at `slot_index`. Without this
    /// check, that data could grow without bound for as long as clients write evictable keys.
    fn is_full_of_unevictable(&self, context: &Context, slot_index: usize) -> bool {
        let mut voters =
            self.local_slots[slot_index].group.iter().flat_map(|group| &group.config().voters);
        voters.any(|id| context.members.full.get(id) > Some(&NOTHING_EVICTABLE_ABOVE_PERCENT))
            && !will_leaders_evict(context)
            || context.is_full() && context.unevictable_node_bytes() > context.memory.node_bytes_max
    }

    /// Evicts for a command of `bytes` bytes if this node is full and the policy allows it. Returns
    /// true if the command must be refused: a voter is full, and eviction cannot help.
    fn evict_or_refuse(&mut self, env: &mut ShardEnv, slot_index: usize, bytes: usize) -> bool {
        if !self.lacks_memory(&env.context, slot_index) {
            return false;
        }
        if !env.context.memory.policy.evicts() || env.context.read_only.is_on {
            return true;
        }
        if self.eviction.continue_pause(&env.context) {
            return false;
        }
        self.eviction.retry_if_grown(&env.context);
        if env.context.is_full() && !self.eviction.has_nothing_evictable {
            self.evict_for_command(env, bytes);
        }
        let context = &env.context;
        // A shard that leads no entries does not count as having nothing evictable, but a write may
        // add an entry that never expires.
        let is_hopeless = context.memory.policy.is_volatile()
            && self.eviction.has_run_out_of_victims(context)
            && context.is_full()
            && (context.counters.entry_and_byte_totals.followed() == 0
                || self.eviction.is_far_above_limit(context));
        !self.can_free_memory(context) || is_hopeless && !will_sibling_evict(context)
    }

    /// Evicts for a command of `bytes` bytes that finds the node full. Near the limit it frees at
    /// most about twice that; far above the limit it may run several full eviction steps.
    fn evict_for_command(&mut self, env: &mut ShardEnv, bytes: usize) {
        let bytes_to_evict = self.eviction.bytes_to_evict(&env.context);
        if !self.eviction.is_far_above_limit(&env.context) {
            self.evict(env, bytes_to_evict.min(2 * bytes), VISITS_PER_COMMAND_MAX);
            return;
        }
        // A short command can create a long value, few entries may be evictable, or those may be
        // used between two steps. Memory would then keep growing during the search for victims.
        let mut freed = self.evict(env, bytes_to_evict, STEP_VISITS_MAX);
        while let wanted @ 1.. =
            self.eviction.bytes_to_evict_for_command(&env.context, bytes.saturating_sub(freed))
        {
            freed += self.evict(env, wanted, STEP_VISITS_MAX);
        }
    }

    /// Whether the slot at `slot_index` must not grow, because this node or another voter is full.
    /// A follower accepts every change from its leader, so the leader has to check.
    pub(crate) fn lacks_memory(&self, context: &Context, slot_index: usize) -> bool {
        let members = &context.members;
        let group =
            self.local_slots[slot_index].group.as_ref().filter(|_| !members.full.is_empty());
        context.is_full()
            || group
                .is_some_and(|group| group.config().voters.iter().any(|id| members.is_full(*id)))
    }

    /// The error with which the leader would refuse a command, as far as this shard knows. `slot`
    /// is the slot of all its keys, if they share one.
    pub(crate) fn predicted_leader_refusal(
        &self,
        context: &Context,
        command: &Command,
        slot: Option<Slot>,
        args: &Args<'_>,
    ) -> Option<&'static str> {
        let of_disk = || self.disk_fault_error_for(context, command, slot, args);
        if let Some(text) = context.read_only_error_for(command).or_else(of_disk) {
            return Some(text);
        }
        let memory = &context.memory;
        if command.needs_memory()
            && memory.policy.evicts()
            && args.iter().any(|argument| argument.len() > memory.smallest_node_limit_bytes)
        {
            return Some(WRITE_NEVER_FITS_ERROR);
        }
        self.lacks_memory_for(context, command, slot, args)
            .then(|| self.named_oom_error(context, slot))
    }

    /// Whether the command needs memory, eviction cannot free any, and a node that holds one of its
    /// slots is known to be full.
    fn lacks_memory_for(
        &self,
        context: &Context,
        command: &Command,
        slot: Option<Slot>,
        args: &Args<'_>,
    ) -> bool {
        // With eviction, the leader frees memory when it executes the command.
        if !command.needs_memory() || !self.is_out_of_memory(context) {
            return false;
        }
        slots_of(context, command, slot, args)
            .any(|slot| self.lacks_memory_at_leader(context, slot))
    }

    /// The error if any of several encoded commands would be refused. Each has its slot, if any.
    pub(crate) fn predicted_refusal_of_any<'a>(
        &self,
        context: &Context,
        mut commands: impl Iterator<Item = (&'a Command, Option<Slot>, &'a [u8])> + Clone,
    ) -> Option<&'static str> {
        if context.read_only.is_on {
            return commands.find_map(|(command, ..)| context.read_only_error_for(command));
        }
        let of_disk = self.own_disk_fault().and_then(|_| {
            commands.clone().find_map(|(command, slot, body)| {
                with_args(body, |args| self.disk_fault_error_for(context, command, slot, args))?
            })
        });
        let lacks_memory = self.is_out_of_memory(context)
            && commands.any(|(command, slot, body)| {
                with_args(body, |args| self.lacks_memory_for(context, command, slot, args))
                    == Some(true)
            });
        of_disk.or(lacks_memory.then(|| self.named_oom_error(context, None)))
    }

    /// The error if a fault of this node's disk refuses the command in a slot led here.
    fn disk_fault_error_for(
        &self,
        context: &Context,
        command: &Command,
        slot: Option<Slot>,
        args: &Args<'_>,
    ) -> Option<&'static str> {
        let fault = self.feed.disk.as_ref()?.fault_refusing_command(command)?;
        let mut slots = slots_of(context, command, slot, args).peekable();
        let is_refused = match slots.peek() {
            Some(_) => slots.any(|slot| self.routes.get(slot).leader == context.me),
            None => context.counters.slots_led > 0,
        };
        is_refused.then(|| fault.text())
    }

    /// Whether some node is full and eviction cannot help, so that writes to its slots are refused.
    pub(crate) fn is_out_of_memory(&self, context: &Context) -> bool {
        !self.can_free_memory(context) && is_any_node_full(context)
    }

    /// Whether the policy evicts, and this shard, a sibling or other leaders may still find
    /// victims.
    fn can_free_memory(&self, context: &Context) -> bool {
        let has_nothing_evictable =
            self.eviction.has_nothing_evictable && self.eviction.has_run_out_of_victims(context);
        context.memory.policy.evicts()
            && (!has_nothing_evictable
                || will_sibling_evict(context)
                || will_leaders_evict(context))
    }

    /// Whether the node that leads `slot` is known to be full; for a slot led here, any voter.
    fn lacks_memory_at_leader(&self, context: &Context, slot: Slot) -> bool {
        match self.destination(context, slot, 0) {
            Destination::Here => self.lacks_memory(context, self.slot_index(slot)),
            Destination::Sibling(_) => context.is_full(),
            Destination::Peer(node, _) => context.members.is_full(node),
            Destination::Unknown => false,
        }
    }
}

/// Whether non-evictable databases have crowded out the entries led here, but still fit. All other
/// entries are evictable, and their leaders will evict them shortly.
#[cold]
fn will_leaders_evict(context: &Context) -> bool {
    let memory = &context.memory;
    let smallest_limit = memory.smallest_node_limit_bytes;
    memory.policy.evicts()
        && !memory.policy.is_volatile()
        && (smallest_limit / 100..=smallest_limit).contains(&context.unevictable_node_bytes())
        && is_overshoot_tolerable(context)
}

/// Whether a sibling will evict shortly, so that a write can be accepted without waiting.
#[cold]
fn will_sibling_evict(context: &Context) -> bool {
    balance::can_sibling_evict(context) && is_overshoot_tolerable(context)
}

/// Whether every node is close enough to its limit to accept writes while others evict.
fn is_overshoot_tolerable(context: &Context) -> bool {
    let held = context.measure_memory() as u64;
    let percent = (held * 100).checked_div(context.memory.node_bytes_max as u64).unwrap_or(0);
    percent <= OVERSHOOT_PERCENT_MAX.into()
        && context.members.full.values().all(|percent| *percent <= OVERSHOOT_PERCENT_MAX)
}

/// The OOM error whose advice fits the current policy.
#[cold]
fn oom_error(context: &Context) -> &'static str {
    let memory = &context.memory;
    let unevictable = context.unevictable_node_bytes();
    match memory.policy {
        _ if unevictable > memory.smallest_node_limit_bytes => OOM_UNEVICTABLE_DATABASES,
        Policy::Refuse => OUT_OF_MEMORY,
        _ if unevictable > memory.smallest_node_limit_bytes / 2 => OOM_UNEVICTABLE_DATABASES,
        policy if policy.is_volatile() => OOM_NO_KEY_WITH_TTL,
        _ => OOM_KEYS_LED_ELSEWHERE,
    }
}

fn is_any_node_full(context: &Context) -> bool {
    !context.members.full.is_empty() || context.is_full()
}

/// The slot that a command's keys share, or else the slot of each key.
fn slots_of(
    context: &Context,
    command: &Command,
    shared: Option<Slot>,
    args: &Args<'_>,
) -> impl Iterator<Item = Slot> {
    let keys = shared.is_none().then(|| command.keys(args)).into_iter().flatten();
    keys.map(|at| context.locator.spread_slot(args.get(at))).chain(shared)
}

#[cfg(test)]
mod tests {
    use piccolo_schema::link::RequestKind;
    use piccolo_schema::time::Now;

    use crate::shard::context::settings::{Atomicity, Setting};
    use crate::shard::mesh::work::ReturnAddress;
    use crate::shard::testing::{
        LinkResponse, configure, connect, exchange, leader, link_responses, pair, send_line, serve,
        work,
    };
    use crate::shard::{Shard, protocol};

    const REFUSED: &str = "-OOM command not allowed when used memory > 'maxmemory'. Raise \
                           'maxmemory', or enable eviction: CONFIG SET maxmemory-policy \
                           allkeys-lru, on every node\r\n";

    #[test]
    fn a_transaction_that_finds_no_memory_has_no_effect() {
        let mut shard = leader(Now::default());
        let client = connect(&mut shard);
        send_line(&mut shard, client, "SET {order}:draft only");
        let queue = ["MULTI", "SET {order}:final only", "DEL {order}:draft"];
        assert!(
            queue.map(|line| send_line(&mut shard, client, line))[1..]
                .iter()
                .all(|s| s == "+QUEUED\r\n")
        );
        configure(&mut shard, &Setting::MemoryMax(1));
        let output = send_line(&mut shard, client, "EXEC");
        assert!(
            output.starts_with("-EXECABORT Transaction discarded because of: OOM "),
            "{output}"
        );
        assert_eq!(queue.map(|line| send_line(&mut shard, client, line))[1], REFUSED);
        let output = send_line(&mut shard, client, "EXEC");
        assert_eq!(output, "-EXECABORT Transaction discarded because of previous errors.\r\n");
        assert_eq!(send_line(&mut shard, client, "MSET {order}:a 1 {other}:b 2"), REFUSED);
        // Commands that only read or free memory still run.
        for line in ["MULTI", "GET {order}:draft", "DEL {order}:draft"] {
            send_line(&mut shard, client, line);
        }
        assert_eq!(send_line(&mut shard, client, "EXEC"), "*2\r\n$4\r\nonly\r\n:1\r\n");
        assert_eq!(shard.env.context.counters.entry_and_byte_totals.led(), 0);
    }

    /// The node that forwarded the transaction did not know that the leader is full.
    #[test]
    fn a_forwarded_transaction_that_finds_no_memory_has_no_effect() {
        let mut shard = leader(Now::default());
        configure(&mut shard, &Setting::MemoryMax(1));
        let link = shard.accept_link();
        let submit = |shard: &mut Shard, id, kind, body: &[u8]| {
            serve(shard, ReturnAddress::Link(link, id), &work(b"k", kind, body));
        };
        let [first, second] =
            [&[&b"SET"[..], b"k", b"v"][..], &[b"SET", b"k", b"w"]].map(protocol::encode_command);
        submit(&mut shard, 1, RequestKind::Command, &first);
        submit(
            &mut shard,
            2,
            RequestKind::Unit,
            &[&protocol::encode_command(&[b"GET", b"k"])[..], &second].concat(),
        );
        let output = link_responses(&mut shard, link);
        let [LinkResponse::Reply(1, one), LinkResponse::Reply(2, transaction)] = &output[..] else {
            panic!("{output:?}")
        };
        assert_eq!((&one[..], &transaction[..12]), (&b"+OK\r\n"[..], &b"-EXECABORT T"[..]));
        assert_eq!(shard.env.context.counters.entry_and_byte_totals.led(), 1);
    }

    #[test]
    fn a_transaction_has_no_effect_if_one_of_its_slots_finds_no_memory() {
        let aborted = format!("-EXECABORT Transaction discarded because of: {}", &REFUSED[1..]);
        assert_exec_with_full_second_shard(Atomicity::Multi, &aborted, [0, 1]);
    }

    #[test]
    fn with_atomicity_watch_each_slot_applies_all_or_nothing_and_reports_it() {
        let replies = format!("*3\r\n+OK\r\n{REFUSED}{REFUSED}");
        assert_exec_with_full_second_shard(Atomicity::Watch, &replies, [1, 1]);
    }

    /// `k1` is in a slot of the first shard, `k` in a slot of the second.
    #[track_caller]
    fn assert_exec_with_full_second_shard(atomicity: Atomicity, reply: &str, entries: [usize; 2]) {
        let mut shards = pair(Now::default());
        shards[0].env.context.settings.atomicity = atomicity;
        let client = connect(&mut shards[0]);
        shards[0].received(client, b"SET k 1\r\nMULTI\r\nSET k1 2\r\nDEL k\r\nSET k 3\r\nEXEC\r\n");
        shards[0].turn();
        exchange(&mut shards);
        // The first shard does not learn of this limit.
        configure(&mut shards[1], &Setting::MemoryMax(1));
        (0..6).for_each(|_| exchange(&mut shards));
        let output = String::from_utf8_lossy(shards[0].output(client)).into_owned();
        let queued = "+QUEUED\r\n".repeat(3);
        assert_eq!(output, format!("+OK\r\n+OK\r\n{queued}{reply}"));
        assert_eq!(
            shards.map(|shard| shard.env.context.counters.entry_and_byte_totals.led()),
            entries
        );
    }
}
