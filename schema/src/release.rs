//! The releases with which a node can stay compatible, so that it can be downgraded in place.
//!
//! Such a node advertises only the release's [feature bits](crate::features). No member then uses a
//! later message or record, exactly as if the node ran that release.

use std::fmt;
use std::str::FromStr;

use crate::features::{RELEASE_0_7, SUPPORTED};

/// What an earlier release can read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Release {
    /// Its major and minor version.
    pub version: (u16, u16),
    /// All feature bits that it knows.
    pub features: u64,
    /// The newest format of a data directory that it opens.
    pub directory_format: u16,
}

impl Release {
    /// Release 0.7.0, the oldest that may be a member beside this one.
    pub const OLDEST: Self =
        Self { version: (0, 7), features: 0x0f9d_7f37_efff_ffff, directory_format: 10 };

    /// Oldest first.
    pub const ALL: &[Self] = &[Self::OLDEST];

    /// Whether a node with these feature bits runs, or stays compatible with, a release before
    /// [`Self::OLDEST`].
    pub const fn is_too_old(features: u64) -> bool {
        features & RELEASE_0_7 == 0
    }

    /// The capabilities that a node advertises if it stays compatible with `release`.
    pub fn supported_features(release: Option<Self>) -> u64 {
        release.map_or(SUPPORTED, |it| SUPPORTED & it.features)
    }

    /// The release with which a member of this version stays compatible, by its feature bits.
    pub fn kept_by(version: (u16, u16), features: u64) -> Option<Self> {
        let is_kept = |it: &Self| it.version < version && features & SUPPORTED & !it.features == 0;
        Self::ALL.iter().copied().find(is_kept)
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.0", self.version.0, self.version.1)
    }
}

impl FromStr for Release {
    type Err = String;

    /// Also accepts `0.7`, and `0.7.0-dev` as `--version` prints it.
    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim().trim_end_matches("-dev");
        let names = [text.to_owned(), format!("{text}.0")];
        let oldest = Self::OLDEST;
        Self::ALL.iter().copied().find(|it| names.contains(&it.to_string())).ok_or_else(|| {
            if major_and_minor(text).is_some_and(|version| version < oldest.version) {
                format!(
                    "first finish the upgrade to {oldest} by restarting each node with {oldest} \
                     and without --compatible-with"
                )
            } else {
                format!("write a release to which a node can return, such as {oldest}")
            }
        })
    }
}

fn major_and_minor(text: &str) -> Option<(u16, u16)> {
    let mut numbers = text.split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_release_is_accepted() {
        assert!(["0.7", "0.7.0 ", "0.7.0-dev"].iter().all(|it| it.parse() == Ok(Release::OLDEST)));
        for text in ["", "0", "0.70", "0.7.1", "9.9"] {
            assert!(text.parse::<Release>().unwrap_err().ends_with("such as 0.7.0"), "{text}");
        }
    }

    #[test]
    fn the_refusal_of_an_older_release_names_the_upgrade_step() {
        for text in ["0.3.0", "0.4", "0.5.0-dev", "0.6.0"] {
            let error = text.parse::<Release>().unwrap_err();
            assert!(error.contains("finish the upgrade to 0.7.0"), "{error}");
        }
    }

    #[test]
    fn only_a_later_version_without_its_features_keeps_a_release() {
        let limited = Release::supported_features(Some(Release::OLDEST));
        assert_eq!(Release::kept_by((0, 8), limited), Some(Release::OLDEST));
        assert_eq!(Release::kept_by((0, 8), SUPPORTED), None);
        assert_eq!(Release::kept_by((0, 7), limited), None);
    }
}
