//! The value of a setting that is on or off.

use std::fmt;
use std::str::FromStr;

/// A boolean in Redis' spelling: `yes` or `no`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Switch(bool);

impl Switch {
    /// The value `yes`.
    pub const ON: Self = Self(true);

    /// Whether it is `yes`.
    #[inline]
    pub fn is_on(self) -> bool {
        self.0
    }
}

impl FromStr for Switch {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.to_ascii_lowercase().as_str() {
            "yes" => Ok(Self(true)),
            "no" => Ok(Self(false)),
            _ => Err("write yes or no, such as yes"),
        }
    }
}

impl fmt::Display for Switch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0 { "yes" } else { "no" })
    }
}
