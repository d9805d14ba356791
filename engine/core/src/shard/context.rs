//! State that all parts of a shard share: identity, time, membership, settings and counters.

mod cache;
pub(crate) mod control;
pub(crate) mod derived_limit;
mod endpoints;
pub(crate) mod losses;
pub(crate) mod members;
pub(crate) mod memory;
mod node_memory;
pub(crate) mod settings;
pub(crate) mod slowlog;
pub(crate) mod users;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use piccolo_command::Command;
use piccolo_command::command_names::CommandNames;
use piccolo_command::run::READ_ONLY_SETTING_ERROR;
use piccolo_command::script::gauges::ScriptKind;
use piccolo_command::spec::Flags;
use piccolo_resp::Args;
use piccolo_schema::database::Database;
use piccolo_schema::features::SUPPORTED;
use piccolo_schema::ids::{ClusterId, NodeId, Slot};
use piccolo_schema::locator::Locator;
use piccolo_schema::time::{Moment, Now, UnixMillis};
use piccolo_store::KeyHasher;
use piccolo_store::keyspace::settings::CommandSettings;

use crate::interface::shared::SharedState;
use crate::interface::{Conditions, ShardReport};
use crate::lease_grants::Timing;
use crate::shard::protocol::Kind;
use crate::shard::protocol::announcement::Announcements;
use crate::shard::protocol::step::AttemptIds;
use crate::simulation::Switches;
use crate::stats::activity::ActivityMeter;
use crate::stats::counters::{Counters, Proto, SharedCounters};
use crate::stats::info::InfoGauges;
use crate::users::ReadOnlySetting;
use cache::CacheView;
use control::Action;
use members::{Members, TargetPlacement};
use memory::MemoryLimit;
use settings::{Acks, Setting, Settings};
use slowlog::Slowlog;
use users::UserView;

/// Interval of the periodic tick, which checks links, sessions and expiry.
pub(super) const TICK_INTERVAL: Duration = Duration::from_millis(50);

/// State that all parts of a shard share.
#[derive(Debug)]
pub(crate) struct Context {
    /// The id of the node that this shard belongs to.
    pub(crate) me: NodeId,
    /// The index of this shard in its node.
    pub(crate) index: u16,
    /// The number of shards in the node.
    pub(crate) shards: u16,
    pub(crate) cluster: ClusterId,
    /// Hashes keys for the tables. Seeded by the cluster id, so all members get the same hashes.
    pub(crate) hasher: KeyHasher,
    /// Maps keys to slots, as on all members.
    pub(crate) locator: Locator,
    /// The monotonic and wall-clock time that the shard was last given.
    pub(crate) now: Now,
    pub(crate) started_at: Moment,
    pub(crate) started_at_wall: UnixMillis,
    pub(crate) members: Arc<Members>,
    pub(crate) conditions: Conditions,
    /// The retired members that `members` omits, and whose processes may still run.
    pub(crate) retired_nodes: Vec<members::NodeView>,
    /// The node sees a change after [`Self::publish_report`].
    pub(crate) report: ShardReport,
    /// Includes this node's own. The first shard updates them, and sends its siblings a copy.
    pub(crate) announcements: Arc<Announcements>,
    /// Until when leaders may rely on lease grants of the instance whose replicas this one resumes.
    pub(crate) earlier_grants_end: Moment,
    /// The target placement: which nodes should hold each slot.
    pub(crate) target: Arc<TargetPlacement>,
    pub(crate) settings: Settings,
    /// Opens every keyspace in which a command runs. It is derived from the other fields.
    pub(crate) command_settings: CommandSettings,
    /// The latest change of the setting `read-only` that this shard knows.
    pub(crate) read_only: ReadOnlySetting,
    pub(crate) users: UserView,
    /// `None` without `--cache`, and until the node has entered its cluster.
    pub(crate) cache: Option<CacheView>,
    /// Some client of the node listens with MONITOR.
    pub(crate) is_monitored: bool,
    /// The users are confirmed, the node is not monitored, and no script was busy at the last tick:
    /// one flag for the fast paths to test.
    pub(crate) skips_checks: bool,
    /// Only in a [`BusyResponder`](super::BusyResponder): the script that blocks the real shard.
    pub(crate) blocking_script: Option<ScriptKind>,
    /// The node's memory limit and eviction policy.
    pub(crate) memory: MemoryLimit,

    /// This shard's own statistics and entry totals. Other threads read them from `shared`.
    pub(crate) counters: Counters,
    /// The possible data losses that have not been logged yet.
    pub(crate) losses: losses::PendingLossWarnings,
    pub(crate) slowlog: Slowlog,
    pub(crate) activity: ActivityMeter,
    /// The published counters of every shard of the node, by shard index.
    pub(crate) shared: Arc<[SharedCounters]>,
    /// Pending actions for the thread that drives the shard.
    pub(crate) actions: VecDeque<Action>,
    /// Each FLUSHALL or FLUSHDB that this shard is sending to the slots holds a clone.
    pub(crate) running_flushes: Arc<()>,
    /// Set for good when messaging is first used. Until then a turn skips it.
    pub(crate) uses_messaging: bool,
    /// The same for the lease on function libraries. It implies `uses_messaging`.
    pub(crate) uses_functions: bool,
    /// When the node, having left the cluster, began to close its clients; `None` until then.
    pub(crate) shutdown_began_at: Option<Moment>,
    /// Since when blocking commands pop nothing, because the node is about to stop.
    pub(crate) pops_paused_at: Option<Moment>,
    /// Generates the ids for the attempts of transactions across slots.
    pub(crate) attempt_ids: AttemptIds,
    /// Only tests set any.
    pub(crate) switches: Switches,
}

impl Context {
    /// Creates the context of a shard that belongs to no cluster yet.
    pub(crate) fn new(
        index: u16,
        me: NodeId,
        shared: Arc<[SharedCounters]>,
        settings: Settings,
        memory: MemoryLimit,
        locator: Locator,
        now: Now,
    ) -> Self {
        let shards = shared.len() as u16;
        let mut context = Self {
            me,
            index,
            shards,
            cluster: ClusterId::NONE,
            hasher: KeyHasher::new(ClusterId::NONE),
            locator,
            now,
            started_at: now.moment,
            started_at_wall: now.wall,
            members: Arc::default(),
            conditions: Conditions::default(),
            retired_nodes: Vec::new(),
            report: ShardReport::default(),
            announcements: Arc::default(),
            earlier_grants_end: Moment(0),
            target: Arc::default(),
            settings,
            command_settings: CommandSettings::default(),
            read_only: ReadOnlySetting::default(),
            users: UserView::new(shared[0].users().clone()),
            cache: None,
            is_monitored: false,
            skips_checks: true,
            blocking_script: None,
            memory,
            counters: Counters::default(),
            losses: losses::PendingLossWarnings::default(),
            slowlog: Slowlog::new(index, shards),
            activity: ActivityMeter::default(),
            shared,
            actions: VecDeque::new(),
            running_flushes: Arc::default(),
            uses_messaging: false,
            uses_functions: false,
            shutdown_began_at: None,
            pops_paused_at: None,
            attempt_ids: AttemptIds::new(me, index),
            switches: Switches::NONE,
        };
        context.counters.key_sampler.locator.clone_from(&context.locator);
        context.counters.entry_and_byte_totals.databases =
            context.own_state().memory.databases.clone();
        context.counters.expired.fields =
            context.own_shared_counters().info().expired_fields.clone();
        context.update_memory_limit();
        context.update_command_settings();
        context.update_node_password();
        context.show_memory_to_scripts();
        context
    }

    /// Enters `cluster`, whose id also seeds the key hasher.
    pub(crate) fn enter_cluster(&mut self, cluster: ClusterId) {
        (self.cluster, self.hasher) = (cluster, KeyHasher::new(cluster));
        self.cache = self.users.shared.cache.get().cloned().map(CacheView::new);
        self.adopt_locator();
    }

    /// Takes the locator that the node has published on entering its cluster.
    pub(crate) fn adopt_locator(&mut self) {
        let Some(locator) = self.node_state().locator.get().cloned() else { return };
        self.counters.key_sampler.locator.clone_from(&locator);
        self.locator = locator.with_database_count(self.locator.database_count());
        self.update_command_settings();
    }

    pub(crate) fn update_command_settings(&mut self) {
        self.command_settings = CommandSettings {
            locator: self.locator.clone(),
            size_limits: self.command_settings.size_limits.clone(),
            policy: self.memory.policy,
            is_read_only: self.read_only.is_on || self.node_state().rdb.refuses_writes(),
            lacking_features: self.members.lacking(SUPPORTED),
            bloom_defaults: self.settings.bloom_defaults,
            stream_batch_bytes_max: self.settings.stream_batch_bytes_max,
            stream_batch_entries_max: self.settings.stream_batch_entries_max,
            script_time_max: self.settings.script_time_max,
            index_bytes: Some(self.counters.index_bytes.clone()),
        };
    }

    /// The error for `command` if it writes, and the setting `read-only` is on.
    pub(crate) fn read_only_error_for(&self, command: &Command) -> Option<&'static str> {
        (self.read_only.is_on && command.flags.contains(Flags::WRITE))
            .then_some(READ_ONLY_SETTING_ERROR)
    }

    /// `None` unless a command is renamed or disabled.
    #[inline]
    pub(crate) fn command_names(&self) -> Option<&CommandNames> {
        self.users.shared.audit.command_names.get()
    }

    /// Whether the node has not entered a cluster yet. This corresponds to Redis' LOADING state.
    pub(crate) fn is_loading(&self) -> bool {
        !self.cluster.is_some()
    }

    /// Whether the node has a WAL and has not entered a cluster yet, even if the replay is over.
    pub(crate) fn is_loading_from_disk(&self) -> bool {
        self.is_loading() && self.settings.disk.is_some()
    }

    /// How many followers hold each acknowledged write, unless its leader has continued alone.
    pub(crate) fn acknowledging_followers(&self) -> usize {
        let owners = self.target.placement.owners(Slot::default()).len();
        if self.settings.acks == Acks::Majority { owners / 2 } else { 0 }
    }

    /// Replaces the membership, updates the memory limits, and returns the previous membership.
    pub(crate) fn replace_members(&mut self, members: Arc<Members>) -> Arc<Members> {
        let before = std::mem::replace(&mut self.members, members);
        self.update_memory_limit();
        self.update_command_settings();
        before
    }

    /// Applies a setting to this shard only, and updates the memory limits.
    pub(crate) fn change_setting(&mut self, setting: &Setting) {
        match setting {
            Setting::MemoryMax(bytes) => self.set_memory_limit(*bytes),
            Setting::Policy(policy) => self.memory.policy = *policy,
            Setting::ValueBytesMax(bytes) => self.settings.limits.bulk_bytes_max = *bytes,
            Setting::ClientsMax(count) => self.set_clients_max(*count),
            Setting::Password(password) => {
                let before = std::mem::replace(&mut self.settings.password, password.clone());
                let own = self.users.own_password.take().unwrap_or(Setting::Password(before));
                self.users.own_password = self.users.has_cluster_password().then_some(own);
                self.update_node_password();
            }
            Setting::ProtectedMode(mode) => {
                self.settings.protected_mode = *mode;
                self.publish_protected_mode();
            }
            Setting::AclLogEntriesMax(entries) => {
                self.users.shared.audit.log().entries_max = *entries;
            }
            Setting::DefaultChannels(word) => {
                self.users.defaults.allows_all_channels = word == "allchannels";
            }
            Setting::SlowlogSlowerThan(micros) => self.slowlog.slower_than_micros = *micros,
            // Spreads with its version, in a direct request.
            Setting::EventClasses(_) => {}
            Setting::BusyReplyThreshold(millis) => {
                self.settings.busy_reply_threshold = Some(Duration::from_millis(*millis));
            }
            Setting::SlowlogEntriesMax(entries) => self.slowlog.set_entries_max(*entries),
            Setting::BloomErrorRate(rate) => self.settings.bloom_defaults.error_rate = *rate,
            Setting::BloomCapacity(items) => self.settings.bloom_defaults.capacity = *items,
            Setting::BloomExpansion(factor) => self.settings.bloom_defaults.expansion = *factor,
            with_field => self.settings.assign(with_field),
        }
        self.update_command_settings();
        self.update_memory_limit();
    }

    /// How many clients the limit on open files allows.
    pub(crate) fn clients_possible(&self) -> u32 {
        self.shared[0].client_limits.clients_possible.get().copied().unwrap_or(u32::MAX)
    }

    /// A stored value may exceed what this node can accept.
    pub(crate) fn set_clients_max(&mut self, wanted: u32) {
        let count = wanted.min(self.clients_possible());
        if count < wanted && self.index == 0 {
            self.warn(format!("maxclients is {count}, not {wanted}: raise `ulimit -Hn`"));
        }
        self.settings.listeners.clients_max = count;
        self.own_shared_counters().client_limits.clients_max.set(count.into());
    }

    pub(crate) fn update_skips_checks(&mut self) {
        self.skips_checks =
            self.users.is_confirmed && !self.is_monitored && self.busy_scripts().next().is_none();
    }

    /// The scripts that have blocked other shards for longer than `busy-reply-threshold`.
    pub(crate) fn busy_scripts(&self) -> impl Iterator<Item = ScriptKind> {
        self.settings.effective_busy_threshold().into_iter().flat_map(|threshold| {
            self.shared.iter().filter_map(move |it| it.scripts.running_for(threshold))
        })
    }

    pub(crate) fn publish_protected_mode(&self) {
        self.users
            .shared
            .set_protected(self.settings.protected_mode == settings::ProtectedMode::Yes);
    }

    /// Derives the default user's password from the settings.
    pub(crate) fn update_node_password(&mut self) {
        let Settings { password, listeners, .. } = &self.settings;
        self.users.set_node_password(password.as_deref(), listeners.open);
    }

    /// Recomputes the derived memory limits, measures memory, and publishes the limit and whether
    /// the policy evicts.
    pub(crate) fn update_memory_limit(&mut self) {
        self.memory.update_derived(&self.members, self.settings.limits);
        self.measure_memory();
        self.report.memory_bytes_max = self.memory.node_bytes_max as u64;
        self.report.evicts = self.memory.policy.evicts();
        self.own_shared_counters().memory_bytes_max.set(self.report.memory_bytes_max);
        self.own_shared_counters().evicts.set(self.report.evicts.into());
    }

    /// This shard's counters as other threads see them.
    #[inline]
    pub(crate) fn own_shared_counters(&self) -> &SharedCounters {
        &self.shared[usize::from(self.index)]
    }

    /// The shared state of every shard, by index.
    pub(crate) fn shard_states(&self) -> impl Iterator<Item = &SharedState> {
        self.shared.iter().map(|it| &it.state)
    }

    pub(crate) fn own_state(&self) -> &SharedState {
        &self.own_shared_counters().state
    }

    pub(crate) fn node_state(&self) -> &SharedState {
        &self.shared[0].state
    }

    /// Passes the report to the node. If another thread is reading, the next tick does.
    #[cold]
    pub(crate) fn publish_report(&self) {
        self.own_shared_counters().publish_slot_counts(&self.report);
        if let Some(mut latest) = self.own_state().report.try_lock() {
            *latest = Arc::new(self.report.clone());
        }
    }

    /// From now on, each turn handles the lease on the function libraries.
    #[inline]
    pub(crate) fn start_using_functions(&mut self) {
        (self.uses_functions, self.uses_messaging) = (true, true);
    }

    /// Queues a warning for the server log.
    pub(crate) fn warn(&mut self, text: String) {
        self.actions.push_back(Action::Warn(text));
    }

    /// Counts a command that this shard executes as leader, for the hot keys.
    #[inline]
    pub(crate) fn sample_command(
        &mut self,
        database: Database,
        command: &Command,
        args: &Args<'_>,
    ) {
        if self.counters.key_sampler.is_due() {
            self.counters.key_sampler.sample_command(self.hasher, database, command, args);
        }
    }

    /// As [`Self::sample_command`], for an encoded request.
    #[inline]
    pub(crate) fn sample_request(&mut self, database: Database, kind: Kind, body: &[u8]) {
        if self.counters.key_sampler.is_due() {
            self.counters.key_sampler.sample_request(self.hasher, database, kind, body);
        }
    }

    /// Handles a report of activity, or without one a query, unless its sender is unknown.
    pub(crate) fn on_activity_message(&mut self, sender: NodeId, report: Option<&[u8]>) {
        if let Some(node) = self.members.nodes.iter().find(|node| node.id == sender) {
            self.activity.on_message(self.now.moment, (sender, &node.name), report);
        }
    }

    /// Makes a resumed voter wait for long grants, if its previous instance may have made any. It
    /// has no peer to vote for before the view that tells this.
    pub(crate) fn extend_earlier_grants(&mut self) {
        if self.earlier_grants_end > Moment(0) && self.conditions.has_earlier_long_grants {
            self.earlier_grants_end = self.started_at + Timing::Long.grant();
        }
    }

    /// Samples the command and byte rates, and the peak memory use.
    pub(crate) fn sample_rates(&mut self) {
        let Counters { commands, received_bytes, sent_bytes, .. } = &self.counters;
        let client_bytes =
            |bytes: &[u64]| bytes[Proto::Resp as usize] + bytes[Proto::Native as usize];
        let counts = [*commands, client_bytes(received_bytes), client_bytes(sent_bytes)];
        let rates = self.counters.calls.rate_meter.sample(self.now.moment, counts);
        let bytes: u64 = self.shared.iter().map(|shared| shared.bytes.get()).sum();
        let InfoGauges { command_and_byte_rates: gauges, peak_entry_memory_bytes, .. } =
            self.own_shared_counters().info();
        peak_entry_memory_bytes.set(bytes.max(peak_entry_memory_bytes.get()));
        for (gauge, rate) in gauges.iter().zip(rates.into_iter().flatten()) {
            gauge.set(rate);
        }
    }
}
