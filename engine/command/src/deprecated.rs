//! Aliases for the methods of releases 0.1.0 and 0.2.0 that have been renamed.

use crate::Command;
use crate::key_spec::KeySpec;

impl KeySpec {
    #[deprecated = "renamed to `is_single_key`"]
    #[doc(hidden)]
    pub fn is_one(self) -> bool {
        self.is_single_key()
    }
}

impl Command {
    #[deprecated = "renamed to `is_callable`"]
    #[doc(hidden)]
    pub fn is_called(&self) -> bool {
        self.is_callable()
    }

    #[deprecated = "renamed to `is_refused_in_multi`"]
    #[doc(hidden)]
    pub fn stands_alone(&self) -> bool {
        self.is_refused_in_multi()
    }
}
