//! What the cluster has decided about an absent member, as an entry of the settings table.
//! `docs/internals/retirement.md` explains the design.

use std::fmt;

/// Precedes a member's name in the name of its entry. No setting has a colon.
const KEY_PREFIX: &str = "member:";

/// How far a member is retired. A change passes through every stage, in either direction.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Stage {
    #[default]
    Full,
    /// It neither votes nor holds slots, but a recovery still waits for it.
    Pending,
    /// Nothing waits for it.
    Retired,
}

impl Stage {
    const ALL: [Self; 3] = [Self::Full, Self::Pending, Self::Retired];

    /// The next stage on the way to `goal`.
    pub(crate) fn toward(self, goal: Self) -> Self {
        if self == goal || self == Self::Pending { goal } else { Self::Pending }
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Pending => "pending",
            Self::Retired => "retired",
        }
    }
}

/// The decisions about one member. Most members have the default, which needs no entry.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct MemberRecord {
    pub(crate) stage: Stage,
    /// When it was retired, in Unix milliseconds; otherwise 0.
    pub(crate) retired_at_millis: u64,
    /// The generation of its last instance before the retirement; otherwise 0.
    pub(crate) generation: u64,
    /// The member that has joined in its absence, and takes its place.
    pub(crate) replaced_by: Option<String>,
}

/// Replaces a record, unless that has changed since the proposer has read it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RecordChange {
    pub(crate) member: String,
    /// The timestamp of the entry that the proposer has read.
    pub(crate) read_at_millis: u64,
    pub(crate) record: MemberRecord,
}

impl MemberRecord {
    /// The inverse of `to_string`. A record of a later release counts as pending, which is safe.
    pub(super) fn parse(value: &str) -> Self {
        let mut words = value.split(' ');
        let stage = words.next();
        let stage = Stage::ALL.into_iter().find(|it| Some(it.as_str()) == stage);
        let mut number = || words.next().and_then(|it| it.parse().ok()).unwrap_or(0);
        Self {
            stage: stage.unwrap_or(Stage::Pending),
            retired_at_millis: number(),
            generation: number(),
            replaced_by: words.next().map(str::to_owned),
        }
    }
}

impl fmt::Display for MemberRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.stage.as_str(), self.retired_at_millis, self.generation)?;
        self.replaced_by.iter().try_for_each(|name| write!(f, " {name}"))
    }
}

/// The name of a member's entry. An equals sign would end that name.
pub(super) fn key_of(member: &str) -> String {
    KEY_PREFIX.to_owned() + &member.replace('%', "%25").replace('=', "%3D")
}

/// The inverse of [`key_of`]; `None` for the name of a setting.
pub(super) fn member_in(key: &str) -> Option<String> {
    Some(key.strip_prefix(KEY_PREFIX)?.replace("%3D", "=").replace("%25", "%"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_survives_as_a_key() {
        for name in ["n1", "a=b", "%3D", "%253D=", "member:x"] {
            assert!(!key_of(name).contains('='));
            assert_eq!(member_in(&key_of(name)).as_deref(), Some(name));
        }
        assert_eq!(member_in("maxmemory"), None);
    }

    #[test]
    fn no_change_skips_the_pending_stage() {
        assert_eq!(Stage::Full.toward(Stage::Retired), Stage::Pending);
        assert_eq!(Stage::Retired.toward(Stage::Full), Stage::Pending);
        for goal in [Stage::Full, Stage::Retired] {
            assert_eq!([Stage::Pending.toward(goal), goal.toward(goal)], [goal; 2]);
        }
    }

    #[test]
    fn an_unknown_stage_is_pending() {
        assert_eq!(MemberRecord::parse("later 5").stage, Stage::Pending);
    }
}
