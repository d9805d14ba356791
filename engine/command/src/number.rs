//! Command numbers: the indexes under which calls are counted. They follow from the command table,
//! differ between builds, and never reach the network or the disk.

use super::table::ROW_COUNT;

/// The index under which the calls of a command are counted.
pub type CommandNumber = u16;

/// The commands of the table have numbers below this.
pub const FIRST_RESERVED_NUMBER: CommandNumber = ROW_COUNT as CommandNumber;

/// The command number for a topology query in the native protocol.
pub const NATIVE_TOPOLOGY: CommandNumber = FIRST_RESERVED_NUMBER;

/// The command number for a scan in the native protocol, which is not a command on one slot.
pub const NATIVE_SCAN: CommandNumber = FIRST_RESERVED_NUMBER + 1;

/// The command number for unknown or malformed commands, and the highest of all.
pub const OTHER: CommandNumber = FIRST_RESERVED_NUMBER + 2;

/// The size of the range of command numbers.
pub const COMMAND_NUMBER_COUNT: usize = OTHER as usize + 1;
