//! The cluster's stored settings, as the threads of one node share them
//! (`docs/internals/cluster-state.md`).

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use piccolo_admin_api::settings::{ChangeStatus, SettingStatus, SettingsReply};
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::{Assignment, SettingsChange, SettingsTable, StoredSettings, lock};
use crate::register::{Origin, Replica, Table, Version, Voters};
use crate::shard::Setting;
use crate::shard::compared::Codes;
use crate::shard::storable::{self, ShardSettings};

/// How many changes from the admin port a node remembers, finished or not.
const ADMIN_CHANGES_MAX: usize = 64;

/// The client id for changes of the members' records and teams. No client or admin change has it.
const RECORDS_CLIENT_ID: u64 = u64::MAX;
/// How long such a change may wait. After that, its reasons may no longer hold.
const RECORDS_TIMEOUT: Duration = Duration::from_secs(3);

/// Valkey's name for `--zone` in CONFIG.
const ZONE: &str = "availability-zone";

/// Why a change from the admin port was not started.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ChangeRefused {
    /// The name or the value is wrong.
    #[error("{0}")]
    Invalid(String),
    /// Too many changes are unfinished.
    #[error("too many changes of settings are waiting: retry later")]
    Busy,
}

/// One node's replica of the settings table, and the values that are in effect on that node.
#[derive(Debug)]
pub struct SharedSettings {
    /// False while the shards have nothing to send or to apply.
    is_active: AtomicBool,
    /// Counts the changes of the table.
    generation: AtomicU64,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    replica: Replica<StoredSettings>,
    /// A [`Node`](crate::node::Node) supplies the members.
    is_connected: bool,
    is_cache: bool,
    /// The version that each shard has applied.
    applied: Vec<Version>,
    /// Each has its assignment until a shard has proposed that.
    admin_changes: VecDeque<(ChangeStatus, Option<Assignment>)>,
    of_shards: Option<ShardSettings>,
    codes: Codes,
    /// The flags' values of the settings that no shard has.
    of_node: BTreeMap<&'static str, String>,
}

impl Default for SharedSettings {
    fn default() -> Self {
        let mut replica = Replica::new(());
        replica.applied_version = Some(Version::default());
        let state = State {
            replica,
            is_connected: false,
            is_cache: false,
            applied: Vec::new(),
            admin_changes: VecDeque::new(),
            of_shards: None,
            codes: Codes::default(),
            of_node: [(storable::READ_ONLY, "no".into()), (storable::PLACEMENT, "ring".into())]
                .into(),
        };
        Self { is_active: false.into(), generation: 0.into(), state: state.into() }
    }
}

impl SharedSettings {
    /// The cluster's value of a setting, if it has stored one.
    pub fn stored(&self, name: &str) -> Option<String> {
        self.table().value(name).map(str::to_owned)
    }

    /// Records the flag's value of a setting that no shard has.
    pub fn publish(&self, name: &'static str, value: String) {
        lock(&self.state).of_node.insert(name, value);
    }

    /// Records the node's zone, for which clients may ask before the shards know any member.
    pub fn publish_zone(&self, zone: &str) {
        self.publish(ZONE, zone.to_owned());
    }

    /// Empty if the node has none.
    pub(crate) fn zone(&self) -> String {
        lock(&self.state).of_node.get(ZONE).cloned().unwrap_or_default()
    }

    pub(crate) fn of_node(&self) -> BTreeMap<&'static str, String> {
        lock(&self.state).of_node.clone()
    }

    pub(crate) fn codes(&self) -> Codes {
        lock(&self.state).codes
    }

    pub(crate) fn table(&self) -> Arc<Table<StoredSettings>> {
        lock(&self.state).replica.table.clone()
    }

    /// Checks a change for this cluster, as [`storable::assignment`] does for any.
    pub(crate) fn assignment(&self, name: &str, value: Option<&str>) -> Result<Assignment, String> {
        let assignment = storable::assignment(name, value)?;
        let adds_replicas = assignment.name == storable::REPLICAS
            && assignment.value.as_ref().is_some_and(|count| count != "1");
        if adds_replicas && lock(&self.state).is_cache {
            return Err(
                "a cache has one replica: for more, create a cluster without --cache".into()
            );
        }
        if assignment.name == storable::PLACEMENT {
            self.check_placement(assignment.value.as_deref())?;
        }
        Ok(assignment)
    }

    fn check_placement(&self, value: Option<&str>) -> Result<(), &'static str> {
        let state = lock(&self.state);
        match value {
            None => Err("all nodes need the same placement: set it to ring or to teams"),
            Some("teams") if state.is_cache => Err("a cache has one replica, so it has no teams"),
            Some(_) => Ok(()),
        }
    }

    /// Stores `placement teams` without a vote, for the creator of a cluster before it has peers.
    pub(crate) fn begin_with_teams(&self, me: NodeId) {
        self.with_replica(|replica| {
            if replica.table.value(storable::PLACEMENT).is_none() {
                replica.decide_alone(me, &SettingsChange::set_placement("teams"));
            }
        });
    }

    pub(crate) fn connect(&self, is_cache: bool) {
        self.update(|state| {
            (state.is_connected, state.is_cache) = (true, is_cache);
            state.replica.await_members();
        });
    }

    pub(crate) fn set_voters(&self, voters: Voters, now: Moment) {
        self.update(|state| state.replica.set_voters(voters, now));
    }

    /// Proposes `change`, unless an earlier one is unfinished. The outcome is of no use: the caller
    /// reads the table, and repeats what is still due.
    pub(crate) fn propose_for_node(&self, change: Option<SettingsChange>, now: Moment) {
        if change.is_none() && !self.is_active() {
            return;
        }
        self.with_replica(|replica| {
            let has_finished = replica.take_outcome(RECORDS_CLIENT_ID).is_some();
            if let Some(change) = change
                && !has_finished
                && !replica.has_change_of(RECORDS_CLIENT_ID)
            {
                replica
                    .propose(change, Origin::unaudited(RECORDS_CLIENT_ID, now + RECORDS_TIMEOUT));
            }
        });
    }

    /// Changes the state, and tells the shards whether that gives them work.
    fn update<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let mut state = lock(&self.state);
        let version = state.replica.table.version();
        let result = change(&mut state);
        let State { replica, admin_changes, .. } = &*state;
        if version != replica.table.version() {
            self.generation.fetch_add(1, Release);
        }
        let is_active = replica.is_active()
            || replica.applied_version != Some(replica.table.version())
            || admin_changes.iter().any(|(change, _)| !change.finished);
        self.is_active.store(is_active, Release);
        result
    }
}

/// For the file thread.
impl SharedSettings {
    /// Sets the table that the node's directory has, or else the default.
    pub fn restore(&self, table: SettingsTable) {
        self.with_replica(|replica| replica.restore(table.into()));
    }

    /// The table that belongs in the node's directory, if any, and whether it is stored already.
    pub fn table_to_store(&self) -> Option<(Arc<SettingsTable>, bool)> {
        lock(&self.state).replica.table_to_store()
    }

    /// Reports that `table` is durable.
    pub fn on_stored(&self, table: &SettingsTable) {
        lock(&self.state).replica.stored_version = Some(table.version());
    }
}

/// For the admin port.
impl SharedSettings {
    /// Starts to store a setting, or without a value to unset it. [`Self::describe`] will have the
    /// outcome.
    ///
    /// # Errors
    ///
    /// Why nothing was started.
    pub fn change(&self, name: &str, value: Option<&str>) -> Result<ChangeStatus, ChangeRefused> {
        let current = lock(&self.state).of_shards.clone().unwrap_or_default();
        let completed = value.and_then(|it| storable::completed_value(name, it, &current));
        let value = completed.as_deref().or(value);
        let assignment = self.assignment(name, value).map_err(ChangeRefused::Invalid)?;
        self.update(|State { admin_changes, .. }| {
            if admin_changes.len() == ADMIN_CHANGES_MAX {
                admin_changes.pop_front_if(|(it, _)| it.finished).ok_or(ChangeRefused::Busy)?;
            }
            let change = ChangeStatus::new(admin_changes.back().map_or(1, |(it, _)| it.id + 1));
            admin_changes.push_back((change.clone(), Some(assignment)));
            Ok(change)
        })
    }

    /// The settings that can be stored, and the recent changes.
    pub fn describe(&self) -> SettingsReply {
        let state = lock(&self.state);
        let mut own = state.of_node.clone();
        own.extend(state.of_shards.iter().flatten().filter_map(Setting::to_stored));
        let mut reply = SettingsReply::default();
        for name in storable::names() {
            let stored = state.replica.table.value(name);
            let value = stored.or(own.get(name).map(String::as_str));
            reply.settings.extend(value.map(|it| SettingStatus::new(name, it, stored.is_some())));
        }
        reply.changes.extend(state.admin_changes.iter().map(|(change, _)| change.clone()));
        reply
    }
}

/// For the shards.
impl SharedSettings {
    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Acquire)
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Acquire)
    }

    pub(crate) fn is_connected(&self) -> bool {
        lock(&self.state).is_connected
    }

    pub(crate) fn with_replica<R>(
        &self,
        call: impl FnOnce(&mut Replica<StoredSettings>) -> R,
    ) -> R {
        self.update(|state| call(&mut state.replica))
    }

    pub(crate) fn publish_of_shards(&self, settings: ShardSettings, codes: Codes) {
        let state = &mut *lock(&self.state);
        (state.of_shards, state.codes) = (Some(settings), codes);
    }

    /// Records that a shard has applied `version`, and returns whether it is the first to do so.
    pub(crate) fn on_applied(&self, version: Version, shard: u16, shard_count: usize) -> bool {
        self.update(|State { applied, replica, .. }| {
            let is_first = !applied.contains(&version);
            applied.resize(shard_count, Version::default());
            applied[usize::from(shard)] = version;
            replica.applied_version = applied.iter().copied().min();
            is_first
        })
    }

    /// Proposes the new changes from the admin port, and collects the outcomes of the others.
    pub(crate) fn advance_admin_changes(&self, deadline: Moment) {
        self.update(|State { admin_changes, replica, .. }| {
            for (change, assignment) in admin_changes {
                // No client has such an id.
                let client_id = u64::MAX - change.id;
                if let Some(assignment) = assignment.take() {
                    let origin = Origin::unaudited(client_id, deadline);
                    replica.propose(SettingsChange::Assign(vec![assignment]), origin);
                }
                if let Some(outcome) = replica.take_outcome(client_id) {
                    (change.finished, change.error) = (true, outcome.err());
                }
            }
        });
    }
}
