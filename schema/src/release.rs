//! The releases with which a node can stay compatible, so that it can be downgraded in place.
//!
//! Such a node advertises only the release's [feature bits](crate::features). No member then uses a
//! later message or record, exactly as if the node ran that release.

use std::fmt;
use std::str::FromStr;

use crate::features::{CACHE, RELEASE_0_5, RELEASE_0_6, RELEASE_0_7, SUPPORTED};

/// What an earlier release can read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Release {
    /// Its major and minor version.
    pub version: (u16, u16),
    /// All feature bits that it knows.
    pub features: u64,
    /// The newest format of a data directory that it opens.
    pub directory_format: u16,
}

impl Release {
    /// Release 0.4.0.
    pub const OLDEST: Self =
        Self { version: (0, 4), features: 0x009d_7f37_efff_ffff, directory_format: 8 };

    /// Oldest first.
    pub const ALL: &[Self] = &[
        Self::OLDEST,
        Self {
            version: (0, 5),
            features: Self::OLDEST.features | RELEASE_0_5,
            directory_format: 9,
        },
        Self {
            version: (0, 6),
            features: Self::OLDEST.features | RELEASE_0_5 | RELEASE_0_6 | CACHE,
            directory_format: 10,
        },
        Self {
            version: (0, 7),
            features: Self::OLDEST.features | RELEASE_0_5 | RELEASE_0_6 | RELEASE_0_7 | CACHE,
            directory_format: 10,
        },
    ];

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

    /// Also accepts `0.4`, and `0.4.0-dev` as `--version` prints it.
    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim().trim_end_matches("-dev");
        let names = [text.to_owned(), format!("{text}.0")];
        Self::ALL.iter().copied().find(|it| names.contains(&it.to_string())).ok_or_else(|| {
            format!("write an earlier release, but none before {0}, such as {0}", Self::OLDEST)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_release_is_accepted() {
        assert!(["0.4", "0.4.0 ", "0.4.0-dev"].iter().all(|it| it.parse() == Ok(Release::OLDEST)));
        assert!(["", "0", "0.3.0", "0.40", "9.9"].iter().all(|it| it.parse::<Release>().is_err()));
    }

    #[test]
    fn only_a_later_version_without_its_features_keeps_a_release() {
        let limited = Release::supported_features(Some(Release::OLDEST));
        assert_eq!(Release::kept_by((0, 5), limited), Some(Release::OLDEST));
        assert_eq!(Release::kept_by((0, 5), SUPPORTED), None);
        assert_eq!(Release::kept_by((0, 4), limited), None);
    }

    #[test]
    fn each_release_is_recognized_by_its_features() {
        for name in ["0.4.0", "0.5.0", "0.5.0-dev", "0.6.0"] {
            let release = Some(name.parse().unwrap());
            assert_eq!(Release::kept_by((0, 7), Release::supported_features(release)), release);
        }
    }
}
