//! Aliases for the methods of releases 0.1.0 and 0.2.0 that have been renamed.

use crate::status::{MemberState, MemberStatus, Status};

impl MemberState {
    #[deprecated = "renamed to `names_of_members_in_state`"]
    #[doc(hidden)]
    pub fn names(self, members: &[MemberStatus]) -> Vec<String> {
        self.names_of_members_in_state(members)
    }

    #[deprecated = "renamed to `as_str`"]
    #[doc(hidden)]
    pub fn word(self) -> &'static str {
        self.as_str()
    }

    #[deprecated = "renamed to `is_dead_or_gone`"]
    #[doc(hidden)]
    pub fn is_over(self) -> bool {
        self.is_dead_or_gone()
    }
}

impl Status {
    #[deprecated = "renamed to `count_slots_by_leader`"]
    #[doc(hidden)]
    pub fn slots_of(&self, predicate: impl Fn(Option<&String>) -> bool) -> u32 {
        self.count_slots_by_leader(predicate)
    }

    #[deprecated = "renamed to `has_live_peer`"]
    #[doc(hidden)]
    pub fn has_company(&self) -> bool {
        self.has_live_peer()
    }
}
