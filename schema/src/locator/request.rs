//! The settings that a node was started with, and their comparison with those of a cluster.

use std::fmt::Display;

use super::{KeyGroups, Locator, SingleSlotDatabases};

/// The settings that a node insists on. It adopts the others from its cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LocatorRequest {
    key_groups: Option<KeyGroups>,
    single_slot_databases: Option<SingleSlotDatabases>,
}

/// A node was started with a setting that its cluster does not have.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "--{flag} is '{requested}', but the cluster has '{actual}', which is fixed at its creation: \
     leave the flag out, or restore a backup into a new cluster whose nodes all have the flag"
)]
pub struct LocatorConflict {
    flag: &'static str,
    requested: String,
    actual: String,
}

impl LocatorRequest {
    /// `None` stands for a setting that is not given.
    pub fn new(
        key_groups: Option<KeyGroups>,
        single_slot_databases: Option<SingleSlotDatabases>,
    ) -> Self {
        Self { key_groups, single_slot_databases }
    }

    /// The request that only `locator` satisfies.
    pub fn exactly(locator: &Locator) -> Self {
        Self::new(Some(locator.key_groups.clone()), Some(locator.single_slot_databases))
    }

    /// Takes the settings that are not given here from `other`.
    #[must_use]
    pub fn or(self, other: &Self) -> Self {
        Self::new(
            self.key_groups.or_else(|| other.key_groups.clone()),
            self.single_slot_databases.or(other.single_slot_databases),
        )
    }

    /// The locator with the given settings, and otherwise the defaults of a new cluster.
    pub fn with_defaults(&self) -> Locator {
        Locator::new(
            self.key_groups.clone().unwrap_or_else(KeyGroups::for_job_queues),
            self.single_slot_databases.unwrap_or_default(),
        )
    }

    /// Checks that a cluster with `locator` satisfies this request.
    ///
    /// # Errors
    ///
    /// The first setting that differs.
    pub fn check(&self, locator: &Locator) -> Result<(), LocatorConflict> {
        check_setting("key-groups", self.key_groups.as_ref(), &locator.key_groups)?;
        let databases = self.single_slot_databases.as_ref();
        check_setting("single-slot-databases", databases, &locator.single_slot_databases)
    }

    /// As [`Locator::encode`]. A setting that is not given is empty.
    pub fn encode(&self) -> String {
        let groups = self.key_groups.as_ref().map(ToString::to_string);
        let databases = self.single_slot_databases.map(|it| it.to_string());
        format!("{} {}", groups.unwrap_or_default(), databases.unwrap_or_default())
    }

    /// The inverse of [`Self::encode`]; `None` if the text is malformed.
    pub fn decode(text: &[u8]) -> Option<Self> {
        let Locator { key_groups, single_slot_databases, .. } = Locator::decode(text)?;
        Some(Self::new(
            (!text.starts_with(b" ")).then_some(key_groups),
            (!text.ends_with(b" ")).then_some(single_slot_databases),
        ))
    }
}

fn check_setting<T: PartialEq + Display>(
    flag: &'static str,
    requested: Option<&T>,
    actual: &T,
) -> Result<(), LocatorConflict> {
    requested.filter(|it| *it != actual).map_or(Ok(()), |requested| {
        Err(LocatorConflict { flag, requested: requested.to_string(), actual: actual.to_string() })
    })
}
