//! The parser of `/proc/PID/stat` and `/proc/PID/task/TID/stat` (source: proc(5)).

use std::str::FromStr;

/// A numeric field, with its number in proc(5).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatField {
    /// The process or thread id.
    Id = 1,
    /// The process group.
    ProcessGroup = 5,
    /// The foreground process group of the controlling terminal; -1 without a terminal.
    ForegroundGroup = 8,
    /// CPU time in user mode, in clock ticks.
    UserTicks = 14,
    /// CPU time in the kernel, in clock ticks.
    SystemTicks = 15,
    /// The start time, in clock ticks since boot.
    StartTicks = 22,
    /// The resident set size, in pages.
    ResidentPages = 24,
    /// The core on which it ran last.
    Core = 39,
}

impl StatField {
    /// Parses this field out of the file's text.
    pub fn of<T: FromStr>(self, stat: &str) -> Option<T> {
        let text = match self {
            Self::Id => stat.split_once(" (")?.0,
            // Field 2 is the name in parentheses, which may contain any character.
            _ => stat.rsplit_once(')')?.1.split_whitespace().nth(self as usize - 3)?,
        };
        text.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_behind_any_name() {
        let stat = "77 (a) (b) S 1 7 7 0 -1 4194560 5 0 0 0 150 50\n";
        assert_eq!(StatField::Id.of(stat), Some(77));
        assert_eq!(StatField::ForegroundGroup.of(stat), Some(-1));
        assert_eq!(StatField::SystemTicks.of(stat), Some(50));
        assert_eq!(StatField::Core.of::<u64>(stat), None);
        assert_eq!(StatField::Id.of::<u64>(""), None);
    }
}
