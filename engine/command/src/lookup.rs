//! Command lookup by name, and validation of arity and key length.

use piccolo_resp::Args;
use piccolo_schema::limits::KEY_BYTES_MAX;

use super::executor::Executor;
use super::missing;
use super::spec::{Command, ResolveError};
use super::table::{CLIENT_COMMAND_COUNT, CLIENT_COMMANDS, INTERNAL_COMMANDS};

/// The buckets of a [`CommandHashTable`]: a power of two, at least twice the number of commands.
const INDEX_BUCKET_COUNT: usize = (2 * CLIENT_COMMAND_COUNT).next_power_of_two();

/// The longest name, in bytes, of which a [`LowercaseName`] holds every byte.
const PACKED_NAME_BYTES_MAX: usize = 16;

/// How many bytes of an unknown command's name, and of its arguments, the error quotes (source:
/// redis).
const ERROR_QUOTE_BYTES_MAX: usize = 128;

static CLIENT_COMMANDS_BY_NAME: CommandHashTable = CommandHashTable::new(&CLIENT_COMMANDS);
static INTERNAL_COMMANDS_BY_NAME: CommandHashTable = CommandHashTable::new(&INTERNAL_COMMANDS);

/// Looks up a client command by `name`, ignoring case.
pub fn find(name: &[u8]) -> Option<&'static Command> {
    CLIENT_COMMANDS_BY_NAME.find(name)
}

/// Looks up an internal command, which only shards send to each other: `EXPECT key version` at the
/// start of a transaction; `VERSION key`; the per-slot parts of whole-keyspace commands,
/// `SLOT.COUNT`, `SLOT.SCAN cursor count [MATCH pattern] [TYPE type]`, `SLOT.KEYS pattern`,
/// `SLOT.RANDOM seed` and `SLOT.CLEAR`; and the commands of [`super::native`] and
/// `combine::gathering`.
pub fn find_internal(name: &[u8]) -> Option<&'static Command> {
    INTERNAL_COMMANDS_BY_NAME.find(name)
}

/// Every command that clients can call.
pub fn all() -> &'static [Command] {
    &CLIENT_COMMANDS
}

/// Every command that clients can call, each followed by its subcommands.
pub fn all_with_subcommands() -> impl Iterator<Item = &'static Command> {
    all().iter().flat_map(|command| std::iter::once(command).chain(command.subcommands()))
}

/// Looks up the client command that `args` call, and checks its arity and the lengths of its keys.
/// Handlers rely on these checks.
///
/// # Errors
///
/// The error reply for the client.
#[inline]
pub fn resolve(args: &Args<'_>) -> Result<&'static Command, ResolveError> {
    // Fast path: nearly every name fits in one `u64`.
    let found = match args.short_arg_as_u64(0) {
        Some((word, name_bytes)) => {
            CLIENT_COMMANDS_BY_NAME.find_by_lowercase_prefix(LowercaseName {
                head: ascii_lowercase_u64(word),
                tail: 0,
                name_bytes,
            })
        }
        None => find(args.get(0)),
    };
    let mut command = found.ok_or_else(|| unknown_command_error(args))?;
    if matches!(command.executor, Executor::Container(_)) && args.len() > 1 {
        command = command
            .subcommand(args.get(1))
            .ok_or_else(|| unknown_subcommand_error(command, args))?;
    }
    if !command.arity_ok(args.len()) {
        return Err(ResolveError::Arity(command.name));
    }
    // With a key step above 1 (MSET), the arguments must form whole groups, each led by a key.
    let group = usize::from(command.keys.step.max(1));
    if group > 1 && command.keys.movable.is_none() && !(args.len() - 1).is_multiple_of(group) {
        return Err(ResolveError::Arity(command.name));
    }
    if command.keys.is_single_key() {
        // Fast path for nearly every command: no loop.
        return check_key_length(command, args);
    }
    let too_long = |index: &usize| args.get(*index).len() > KEY_BYTES_MAX;
    // A trailing argument is copied for each slot, so it has the limit of a key.
    match command.keys(args).chain(command.keys.trailing_arguments(args)).find(too_long) {
        Some(index) => Err(key_too_long(args, index)),
        None => Ok(command),
    }
}

/// Whether [`resolve`] depends only on the name and the number of arguments, apart from the key's
/// length. If so, [`check_key_length`] suffices for a later call with the same name and number.
#[inline]
pub fn is_resolved_by_name(command: &Command) -> bool {
    command.keys.is_single_key() && command.keys.first == 1
}

/// Returns the single-key `command` if its key is not too long.
///
/// # Errors
///
/// The error reply for the client.
#[inline]
pub fn check_key_length(
    command: &'static Command,
    args: &Args<'_>,
) -> Result<&'static Command, ResolveError> {
    let index = usize::from(command.keys.first);
    if args.get(index).len() > KEY_BYTES_MAX { Err(key_too_long(args, index)) } else { Ok(command) }
}

#[cold]
fn key_too_long(args: &Args<'_>, index: usize) -> ResolveError {
    ResolveError::Key { bytes: args.get(index).len(), bytes_max: KEY_BYTES_MAX }
}

/// Looks up a client command, or a subcommand as `container|subcommand`, ignoring case.
pub fn find_full(name: &[u8]) -> Option<&'static Command> {
    match name.iter().position(|byte| *byte == b'|') {
        Some(bar) => find(&name[..bar])?.subcommand(&name[bar + 1..]),
        None => find(name),
    }
}

#[cold]
fn unknown_subcommand_error(container: &Command, args: &Args<'_>) -> ResolveError {
    let (name, container) =
        (truncate(args.get(1), ERROR_QUOTE_BYTES_MAX), container.name.to_uppercase());
    ResolveError::Subcommand { name, container }
}

fn truncate(bytes: &[u8], bytes_max: usize) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(bytes_max)]).into_owned()
}

/// `Unsupported`, with a hint, for a Redis command that Piccolo lacks; otherwise `Unknown`.
#[cold]
pub(crate) fn unknown_command_error(args: &Args<'_>) -> ResolveError {
    let name = truncate(args.get(0), ERROR_QUOTE_BYTES_MAX);
    if let Some(hint) = missing::hint(args.get(0)) {
        return ResolveError::Unsupported { name, hint };
    }
    let mut arguments = String::new();
    for argument in args.iter().skip(1) {
        let Some(bytes_left @ 1..) = ERROR_QUOTE_BYTES_MAX.checked_sub(arguments.len()) else {
            break;
        };
        arguments.extend(["'", &truncate(argument, bytes_left), "' "]);
    }
    ResolveError::Unknown { name, arguments }
}

/// An open-addressing hash table of command names, built at compile time.
struct CommandHashTable {
    buckets: [Option<(LowercaseName, &'static Command)>; INDEX_BUCKET_COUNT],
}

impl CommandHashTable {
    #[expect(clippy::large_stack_arrays, reason = "evaluated at compile time")]
    const fn new(commands: &'static [Command]) -> Self {
        assert!(2 * commands.len() <= INDEX_BUCKET_COUNT);
        let mut buckets = [None; INDEX_BUCKET_COUNT];
        let mut next = 0;
        while next < commands.len() {
            let name = LowercaseName::new(commands[next].name.as_bytes());
            let mut bucket = name.first_bucket();
            while buckets[bucket].is_some() {
                bucket = (bucket + 1) % INDEX_BUCKET_COUNT;
            }
            buckets[bucket] = Some((name, &commands[next]));
            next += 1;
        }
        Self { buckets }
    }

    fn find(&self, name: &[u8]) -> Option<&'static Command> {
        self.find_by_lowercase_prefix(LowercaseName::new(name)).filter(|command| {
            name.len() <= PACKED_NAME_BYTES_MAX
                || command.name.as_bytes().eq_ignore_ascii_case(name)
        })
    }

    /// Probes for the packed name. For a name over 16 bytes, the caller must compare the rest.
    #[inline]
    fn find_by_lowercase_prefix(&self, name: LowercaseName) -> Option<&'static Command> {
        let mut bucket = name.first_bucket();
        while let Some((other, command)) = &self.buckets[bucket] {
            if name == *other {
                return Some(command);
            }
            bucket = (bucket + 1) % INDEX_BUCKET_COUNT;
        }
        None
    }
}

/// A lowercased name in two `u64`: its first eight bytes, zero-padded, and its last eight if it is
/// longer than eight.
#[derive(Clone, Copy, PartialEq, Eq)]
struct LowercaseName {
    /// The first eight bytes of the name, zero-padded.
    head: u64,
    /// The last eight bytes of the name; 0 unless it is longer than eight.
    tail: u64,
    /// The length of the whole name.
    name_bytes: usize,
}

impl LowercaseName {
    const fn new(name: &[u8]) -> Self {
        let (mut head, mut at) = (0, 0);
        while at < name.len() && at < 8 {
            head |= (name[at] as u64) << (8 * at);
            at += 1;
        }
        let tail = match name.last_chunk() {
            Some(tail) if name.len() > 8 => u64::from_le_bytes(*tail),
            _ => 0,
        };
        Self {
            head: ascii_lowercase_u64(head),
            tail: ascii_lowercase_u64(tail),
            name_bytes: name.len(),
        }
    }

    /// The bucket at which probing starts.
    #[inline]
    const fn first_bucket(self) -> usize {
        const HASH_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
        ((self.head ^ self.tail.rotate_left(32)).wrapping_mul(HASH_MULTIPLIER)
            >> (u64::BITS - INDEX_BUCKET_COUNT.ilog2())) as usize
    }
}

/// Lowercases the ASCII letters among eight bytes at once.
#[inline]
const fn ascii_lowercase_u64(word: u64) -> u64 {
    const LOW_BITS: u64 = u64::from_ne_bytes([1; 8]);
    const HIGH_BITS: u64 = LOW_BITS << 7;
    // The high bit of each byte shows whether its low seven bits are at least `A`, or above `Z`.
    let low_bits = word & !HIGH_BITS;
    let from_a = low_bits + (0x80 - b'A' as u64) * LOW_BITS;
    let above_z = low_bits + (0x7f - b'Z' as u64) * LOW_BITS;
    let uppercase_bits = from_a & !above_z & !word & HIGH_BITS;
    word | uppercase_bits >> 2
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fixture::with_args;

    #[test]
    fn every_command_is_found_by_its_own_name_only_ignoring_case() {
        for command in &CLIENT_COMMANDS {
            let name = command.name.as_bytes();
            for spelling in [name.to_vec(), name.to_ascii_uppercase()] {
                assert_eq!(find(&spelling).unwrap().name, command.name);
            }
            assert!(find(&[name, b"?"].concat()).is_none());
            assert!(find_internal(name).is_none());
        }
        for command in &INTERNAL_COMMANDS {
            assert_eq!(find_internal(command.name.as_bytes()).unwrap().name, command.name);
            assert!(find(command.name.as_bytes()).is_none());
        }
        for name in [&b""[..], b"no", b"slot.count", b"slot\x0ecount", &[b'x'; 17], b"\xff\0"] {
            assert!(find(name).is_none(), "{name:?}");
        }
    }

    #[test]
    fn a_long_name_is_compared_in_full() {
        let command = Command { name: "georadiusbymember_ro", ..CLIENT_COMMANDS[0] };
        let index = CommandHashTable::new(vec![command].leak());
        assert!(index.find(b"GEORADIUSBYMEMBER_RO").is_some());
        assert!(index.find(b"georadiuXXXXember_ro").is_none());
    }

    fn resolve_error(line: &[u8]) -> String {
        with_args(line, resolve).unwrap_err().to_string()
    }

    #[test]
    fn resolve_errors_match_those_of_redis() {
        assert_eq!(
            resolve_error(b"foo a b\n"),
            "ERR unknown command 'foo', with args beginning with: 'a' 'b' "
        );
        assert_eq!(
            resolve_error(b"Cf.Add k x\n"),
            "ERR unknown command 'Cf.Add'. There are no cuckoo filters: use a Bloom filter or a set"
        );
        assert_eq!(
            resolve_error(b"memory MALLOC-STATS\n"),
            "ERR unknown subcommand 'MALLOC-STATS'. Try MEMORY HELP. The allocator is not \
             jemalloc: use MEMORY STATS"
        );
        assert_eq!(resolve_error(b"GET\n"), "ERR wrong number of arguments for 'get' command");
        assert_eq!(resolve_error(b"set a\n"), "ERR wrong number of arguments for 'set' command");
        let odd = resolve_error(b"mset a 1 b\n");
        assert_eq!(odd, "ERR wrong number of arguments for 'mset' command");
    }

    #[test]
    fn a_key_above_the_limit_is_refused_and_one_at_it_is_not() {
        let line = |bytes| [b"*2\r\n$3\r\nDEL\r\n$", format!("{bytes}\r\n").as_bytes()].concat();
        let del_command = |bytes| [line(bytes), vec![b'k'; bytes], b"\r\n".to_vec()].concat();
        assert_eq!(
            resolve_error(&del_command(KEY_BYTES_MAX + 1)),
            "ERR key of 65537 bytes exceeds the limit of 65536"
        );
        assert!(with_args(&del_command(KEY_BYTES_MAX), resolve).is_ok());
    }
}
