//! Command numbers: the indexes under which calls are counted.

/// The index under which the calls of a command are counted.
pub type CommandNumber = u16;

/// The command number for unknown or malformed commands.
pub const OTHER: CommandNumber = COMMAND_NUMBERS as CommandNumber - 1;

/// The command number for a scan in the native protocol, which is not a command on one slot.
pub const NATIVE_SCAN: CommandNumber = OTHER - 1;

/// The command number for a topology query in the native protocol.
pub const NATIVE_TOPOLOGY: CommandNumber = OTHER - 2;

/// Regular commands have numbers below this.
pub const RESERVED: CommandNumber = NATIVE_TOPOLOGY;

/// The size of the range of command numbers.
pub const COMMAND_NUMBERS: usize = 336;

/// Commands with keys have numbers below this: eight bits, so that indexing needs no bounds check.
pub const KEYED_COMMAND_NUMBERS: usize = 1 << 8;
