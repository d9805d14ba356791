//! Aliases for the methods of releases 0.1.0 and 0.2.0 that have been renamed.

use crate::status::{MemberState, MemberStatus, Status};

impl MemberState {
    piccolo_schema::aliases! {
        fn names(self, members: &[MemberStatus]) -> Vec<String> = Self::names_of_members_in_state;
        fn word(self) -> &'static str = Self::as_str;
        fn is_over(self) -> bool = Self::is_dead_or_gone;
    }
}

impl Status {
    piccolo_schema::aliases! {
        fn slots_of(&self, predicate: impl Fn(Option<&String>) -> bool) -> u32 =
            Self::count_slots_by_leader;
        fn has_company(&self) -> bool = Self::has_live_peer;
    }
}
