//! Connects the [stored settings](crate::users::SharedSettings) to the membership.

use std::sync::Arc;

use piccolo_gossip::{Member, State};
use piccolo_schema::features::{KEPT_DIRECTORY, has};
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;

use super::retirement::default_hide_after;
use super::users::member_view;
use super::{Node, NodeAction};
use crate::register::{Table, Voters};
use crate::shard::storable::{HIDE_RETIRED_AFTER, REPLICAS, names, parse_replicas};
use crate::users::{SettingsChange, SharedUsers, StoredSettings};

/// The stored settings, and what the node has last told them and read from them.
#[derive(Debug)]
pub(super) struct NodeSettings {
    pub(super) shared: Arc<SharedUsers>,
    voters: Voters,
    table: Arc<Table<StoredSettings>>,
    generation: u64,
    /// The value of `--replicas`.
    own_replicas: u8,
    /// The node has an earlier instance's directory, or has heard from the leaders of most slots.
    /// Otherwise a new machine could give a cut-off member a majority.
    may_vote: bool,
}

impl Node {
    pub(super) fn connect_settings(&mut self, shared: Arc<SharedUsers>) {
        shared.settings.connect(self.state.gossip.me().is_cache());
        let (voters, table) = Default::default();
        let own_replicas = self.state.gossip.me().copies;
        shared.settings.publish(REPLICAS, own_replicas.to_string());
        shared.settings.publish(HIDE_RETIRED_AFTER, default_hide_after().to_owned());
        self.settings = Some(NodeSettings {
            shared,
            voters,
            table,
            generation: 0,
            own_replicas,
            may_vote: false,
        });
        self.apply_settings_table(self.state.last_tick);
    }

    /// Whether the setting `read-only` is on.
    pub(super) fn is_read_only(&self) -> bool {
        self.settings.as_ref().is_some_and(|it| it.table.read_only().is_on)
    }

    pub(super) fn has_new_settings_table(&self) -> bool {
        self.settings.as_ref().is_some_and(|it| it.generation != it.shared.settings.generation())
    }

    pub(super) fn update_settings(&mut self, now: Moment) {
        if self.are_users_connected() {
            self.difference_log.check(&self.state, &mut self.outputs, now);
        }
        if let Some(settings) = self.settings.as_mut().filter(|it| !it.may_vote) {
            let led: u32 = self.state.current_reports().map(|(_, it)| u32::from(it.led)).sum();
            settings.may_vote = has(self.state.gossip.me().features, KEPT_DIRECTORY)
                || 2 * led > u32::from(Slot::COUNT);
        }
        let voters = self.settings_voters(now);
        if let Some(settings) = self.settings.as_mut().filter(|it| it.voters != voters) {
            settings.shared.settings.set_voters(voters.clone(), now);
            settings.voters = voters;
        }
    }

    /// Logs the changes in a new table, advertises its number of replicas, and adopts its records.
    pub(super) fn apply_settings_table(&mut self, now: Moment) {
        let Some(settings) = &mut self.settings else { return };
        settings.generation = settings.shared.settings.generation();
        let table = settings.shared.settings.table();
        let before = std::mem::replace(&mut settings.table, table.clone());
        if Arc::ptr_eq(&before, &table) {
            return;
        }
        for name in names().into_iter().filter(|name| before.value(name) != table.value(name)) {
            self.outputs.push(NodeAction::Say(match table.value(name) {
                Some(it) => format!("the cluster stores {name} {it:?}, which overrides any flag"),
                None => format!("the cluster no longer stores {name}"),
            }));
        }
        let stored = table.value(REPLICAS).and_then(parse_replicas);
        // A single node may have stored a number before it became a cache.
        let stored = stored.filter(|_| !self.state.gossip.me().is_cache());
        let replicas = stored.unwrap_or(settings.own_replicas);
        self.state.gossip.set_copies(now, replicas);
        self.state.adopt_member_records(&table, &mut self.outputs);
        self.teams.adopt(&self.state, &table, &mut self.outputs);
    }

    /// Proposes the retirements, returns and replacements that are due, or else new teams.
    pub(super) fn propose_changes_of_members(&mut self, now: Moment) {
        let Some(settings) = self.settings.as_ref().filter(|_| self.are_users_connected()) else {
            return;
        };
        let records = self.retirement_proposer.take_due_changes(&self.state, &settings.table, now);
        let teams = self.teams.take_due_change(&self.state, &settings.table, now);
        let records = (!records.is_empty()).then_some(SettingsChange::Record(records));
        settings.shared.settings.propose_for_node(records.or(teams), now);
    }

    fn settings_voters(&self, now: Moment) -> Voters {
        let (grace, has_three) = (self.state.config.down_grace, self.state.members.has_three);
        // Members that are stopped together must not return as a majority that has missed a change.
        let counts = |it: &&Member| {
            let is_restarting =
                has_three && it.has_stopped() && it.has_disk() && now.since(it.since) < grace;
            (it.state != State::Left || is_restarting)
                && self.is_full_member(it)
                && !self.retirement_proposer.is_retiring(it, now)
        };
        let members = || self.state.gossip.members();
        Voters {
            me: self.me(),
            has_three,
            members: members()
                .map(|it| (it.name.clone(), member_view(&self.state, it, now)))
                .collect(),
            nodes: members().filter(counts).map(|it| it.id).collect(),
            dead: members().filter(|it| !it.state.is_live()).map(|it| it.id).collect(),
            // After an outage, the members must agree on who is retired before any slot recovers.
            awaits_leader: !self.are_users_connected(),
            abstains: self.settings.as_ref().is_some_and(|it| !it.may_vote),
            ..Voters::default()
        }
    }
}
