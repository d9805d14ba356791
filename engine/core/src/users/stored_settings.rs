//! The stored settings as the value of a [register](crate::register).

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_ring::teams::Teams;

use super::member_record::{MemberRecord, RecordChange, Stage, key_of, member_in};
use crate::register::table::parse_number;
use crate::register::{Errors, LeasePolicy, MergePolicy, Outcome, Value, Version, VoterPolicy};
use crate::shard::protocol::direct::Direct;
use crate::shard::storable::{PLACEMENT, READ_ONLY};

const UNKNOWN_ERROR: &str = "UNKNOWN too few members have stored the change of settings, which may \
    still take effect: see `piccolo status`";

/// The name of the entry with the members' teams. No setting has a colon.
const TEAMS_KEY: &str = "teams:";

/// The settings by name, the [records of members](MemberRecord), and the members' teams. Entries of
/// a later version are kept, although this one ignores them.
#[derive(Clone, Debug, Default)]
pub struct StoredSettings(BTreeMap<String, Entry>);

#[derive(Clone, Debug, Default)]
struct Entry {
    /// `None` once the setting is unset.
    value: Option<String>,
    changed_at_millis: u64,
}

/// A change of the table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum SettingsChange {
    Assign(Vec<Assignment>),
    Record(Vec<RecordChange>),
    Teams(TeamsChange),
}

impl SettingsChange {
    pub(crate) fn set_placement(value: &str) -> Self {
        let value = Some(value.to_owned());
        Self::Assign(vec![Assignment { name: PLACEMENT, value, made_at_millis: None }])
    }
}

/// Replaces the teams, unless they have changed since the proposer has read them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TeamsChange {
    read_at_millis: u64,
    teams: Teams,
}

/// A change of one setting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Assignment {
    pub(crate) name: &'static str,
    /// `None` unsets it.
    pub(crate) value: Option<String>,
    /// The timestamp of a change that has spread without the table. Later changes override it.
    pub(crate) made_at_millis: Option<u64>,
}

/// The setting `read-only`, as of one change. A later change compares as greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct ReadOnlySetting {
    /// 0 if it was never changed.
    pub(crate) changed_at_millis: u64,
    pub(crate) is_on: bool,
}

impl StoredSettings {
    pub(crate) fn read_only(&self) -> ReadOnlySetting {
        let is_on = self.value(READ_ONLY) == Some("yes");
        ReadOnlySetting { changed_at_millis: self.changed_at_millis(READ_ONLY), is_on }
    }

    /// Only the last change of `read-only`; `None` if there was none.
    pub(super) fn reduced_to_read_only(&self) -> Option<Self> {
        Some(Self([(READ_ONLY.to_owned(), self.0.get(READ_ONLY)?.clone())].into()))
    }

    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.value.as_deref()
    }

    /// About the wall time of the last change; 0 if there was none.
    pub(crate) fn changed_at_millis(&self, name: &str) -> u64 {
        self.0.get(name).map_or(0, |entry| entry.changed_at_millis)
    }

    /// The records by the names of their members.
    pub(crate) fn member_records(&self) -> impl Iterator<Item = (String, MemberRecord)> {
        self.0.iter().filter_map(|(key, entry)| {
            Some((member_in(key)?, MemberRecord::parse(entry.value.as_deref()?)))
        })
    }

    /// The change that replaces the record which `member` has in this table.
    pub(crate) fn record_change(&self, member: &str, record: MemberRecord) -> RecordChange {
        let read_at_millis = self.changed_at_millis(&key_of(member));
        RecordChange { member: member.to_owned(), read_at_millis, record }
    }

    fn record(&mut self, change: &RecordChange, now_millis: u64) {
        let entry = self.0.entry(key_of(&change.member)).or_default();
        if entry.changed_at_millis == change.read_at_millis {
            let mut record = change.record.clone();
            if record.stage == Stage::Retired && record.retired_at_millis == 0 {
                record.retired_at_millis = now_millis;
            }
            entry.value = (record != MemberRecord::default()).then(|| record.to_string());
            entry.changed_at_millis = now_millis.max(entry.changed_at_millis.saturating_add(1));
        }
    }

    /// Whether the setting `placement` is `teams`.
    pub(crate) fn wants_teams(&self) -> bool {
        self.value(PLACEMENT) == Some("teams")
    }

    /// The teams that were last stored, from words such as `db1:2`.
    pub(crate) fn teams(&self) -> Teams {
        let seat = |word: &str| {
            let (name, team) = word.rsplit_once(':')?;
            Some((name.to_owned(), team.parse().ok()?))
        };
        self.value(TEAMS_KEY).unwrap_or_default().split(' ').filter_map(seat).collect()
    }

    /// The change that replaces the teams of this table.
    pub(crate) fn teams_change(&self, teams: Teams) -> SettingsChange {
        let read_at_millis = self.changed_at_millis(TEAMS_KEY);
        SettingsChange::Teams(TeamsChange { read_at_millis, teams })
    }

    fn store_teams(&mut self, change: &TeamsChange, now_millis: u64) {
        if self.changed_at_millis(TEAMS_KEY) == change.read_at_millis {
            let words = change.teams.iter().map(|(name, team)| format!("{name}:{team}"));
            let value = Some(words.collect::<Vec<_>>().join(" ")).filter(|it| !it.is_empty());
            self.assign(&Assignment { name: TEAMS_KEY, value, made_at_millis: None }, now_millis);
        }
    }

    /// Whether `assignment` would change nothing.
    fn includes(&self, assignment: &Assignment) -> bool {
        match assignment.made_at_millis {
            Some(made_at) => made_at <= self.changed_at_millis(assignment.name),
            None => self.value(assignment.name) == assignment.value.as_deref(),
        }
    }

    fn assign(&mut self, assignment: &Assignment, now_millis: u64) {
        if !self.includes(assignment) {
            let entry = self.0.entry(assignment.name.to_owned()).or_default();
            let now_millis = now_millis.max(entry.changed_at_millis.saturating_add(1));
            entry.changed_at_millis = assignment.made_at_millis.unwrap_or(now_millis);
            entry.value.clone_from(&assignment.value);
        }
    }

    /// These settings with the later changes of `other`; `None` if it has none.
    fn merged_with(&self, other: &Self) -> Option<Self> {
        let mut merged: Option<Self> = None;
        for (name, entry) in &other.0 {
            if entry.changed_at_millis > self.changed_at_millis(name) {
                merged.get_or_insert_with(|| self.clone()).0.insert(name.clone(), entry.clone());
            }
        }
        merged
    }
}

impl Value for StoredSettings {
    type Change = SettingsChange;
    type Local = ();

    const LEASE: LeasePolicy = LeasePolicy::Propose;
    const VOTERS: VoterPolicy = VoterPolicy::Members;
    const MERGE: MergePolicy<Self> = MergePolicy::Merge(Self::merged_with);
    /// Cluster clients send one CONFIG SET to all nodes at once. With this wait the winner
    /// finishes, and the others have nothing left to change.
    const BACKOFF_PER_VOTER: Duration = Duration::from_millis(10);
    const ERRORS: Errors = Errors {
        busy: "BUSY too many changes of settings are waiting. Nothing was changed.",
        no_majority: "CLUSTERDOWN a change of the cluster's settings needs a majority of the \
            members. Nothing was changed; see `piccolo status`.",
        unknown: UNKNOWN_ERROR,
        not_durable: UNKNOWN_ERROR,
    };
    const FORMAT_NAME: &'static str = "piccolo-settings";

    fn message<'a>(report: &'a [&'a [u8]]) -> Direct<'a> {
        Direct::Settings { report: report.into() }
    }

    fn encode(&self, history: &[u8], text: &mut Vec<u8>) {
        for (name, Entry { value, changed_at_millis }) in &self.0 {
            let value = value.as_ref().map(|value| format!("={value}")).unwrap_or_default();
            text.extend(format!("setting {changed_at_millis} {name}{value}\n").bytes());
        }
        text.extend(history);
    }

    /// Adds `NAME=VALUE`, or the `NAME` of a setting that was unset.
    fn decode_line(&mut self, line: [&[u8]; 3], _: &Self) -> Option<()> {
        let [b"setting", time, text] = line else { return None };
        let (changed_at_millis, text) = (parse_number(time)?, str::from_utf8(text).ok()?);
        let (name, value) =
            text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value.into())));
        self.0.insert(name.to_owned(), Entry { value, changed_at_millis });
        Some(())
    }

    fn apply(&mut self, change: &Self::Change, version: Version, _: &str) -> Outcome {
        match change {
            SettingsChange::Assign(all) => {
                for assignment in all {
                    self.assign(assignment, version.counter);
                }
            }
            SettingsChange::Record(all) => {
                for change in all {
                    self.record(change, version.counter);
                }
            }
            SettingsChange::Teams(change) => self.store_teams(change, version.counter),
        }
        Ok(None)
    }

    fn is_redundant(&self, change: &Self::Change) -> bool {
        matches!(change, SettingsChange::Assign(all) if all.iter().all(|it| self.includes(it)))
    }

    /// So a majority has stored each stage of a member before the next one begins.
    fn needs_durable_table(change: &Self::Change) -> bool {
        matches!(change, SettingsChange::Record(_))
    }
}
