//! Aliases for the methods of releases 0.1.0 and 0.2.0 that have been renamed or replaced.

use piccolo_schema::features::COLLECTIONS;

use crate::key_spec::KeySpec;
use crate::{Command, find_full, find_internal};

impl KeySpec {
    piccolo_schema::aliases! { fn is_one(self) -> bool = Self::is_single_key; }
}

impl Command {
    piccolo_schema::aliases! {
        fn is_called(&self) -> bool = Self::is_callable;
        fn stands_alone(&self) -> bool = Self::is_refused_in_multi;
    }

    #[deprecated = "use `requires`"]
    #[doc(hidden)]
    pub fn is_on_collections(&self) -> bool {
        let known = find_full(self.name.as_bytes()).or(find_internal(self.name.as_bytes()));
        known.is_some_and(|command| command.requires() & COLLECTIONS != 0)
    }
}
