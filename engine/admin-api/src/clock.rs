//! System clocks that differ from cluster time.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A member whose system clock differs from cluster time. It displays as advice for an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrongClock {
    /// The member's name.
    pub name: String,
    /// How far its clock is ahead; negative if it is behind.
    pub ahead_millis: i64,
}

impl WrongClock {
    /// The clock of the member with this name.
    pub fn new(name: String, ahead_millis: i64) -> Self {
        Self { name, ahead_millis }
    }
}

impl fmt::Display for WrongClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, seconds) = (&self.name, self.ahead_millis.unsigned_abs() as f64 / 1000.0);
        let side = if self.ahead_millis > 0 { "ahead of" } else { "behind" };
        write!(
            f,
            "the clock of {name} is {seconds:.1} s {side} cluster time: synchronize the clocks"
        )
    }
}
