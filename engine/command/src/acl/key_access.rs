//! The access that a command needs to each of its keys. It follows from the key specifications in
//! the command table, as in Redis.

use piccolo_resp::Args;

use crate::arguments::is_keyword;
use crate::executor::Executor;
use crate::script::declared_keys;
use crate::server::ServerCommand;
use crate::spec::Command;

bitflags::bitflags! {
    /// Access to a key. A command that needs neither, such as EXISTS, is allowed by either.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Access: u8 {
        /// The value is returned or copied.
        const READ = 1;
        /// The value is changed or deleted.
        const WRITE = 2;
    }
}

/// The argument index of each key of a command, with the access that the command needs.
pub(super) fn of_keys(command: &Command, args: &Args<'_>) -> impl Iterator<Item = (usize, Access)> {
    flags_of_keys(command, args).map(|(index, flags)| (index, by_flags(flags)))
}

/// Whether the key positions only route the command, as those of shard channels and cursors do.
pub(crate) fn has_only_routing_keys(command: &Command) -> bool {
    command.key_flags()[0] == "not_key"
}

/// The argument index of each key of a command, with its flags in this call.
pub(crate) fn flags_of_keys(
    command: &Command,
    args: &Args<'_>,
) -> impl Iterator<Item = (usize, &'static str)> {
    let is_script = matches!(command.executor, Executor::Script(_));
    let declared = is_script.then(|| declared_keys(args.get(2), args.len()).ok()).flatten();
    let listed = (!has_only_routing_keys(command)).then(|| command.keys(args));
    let flags = command.key_flags();
    let first = by_arguments(command, args).unwrap_or(flags[0]);
    let others = std::iter::repeat(flags[flags.len() - 1]);
    let keys = listed.into_iter().flatten().chain(declared.unwrap_or_default());
    keys.zip(std::iter::once(first).chain(others))
}

/// The most access that a command can need to its first key, whatever its arguments.
pub(super) fn upper_bound(command: &Command) -> Access {
    by_flags(command.key_flags()[0])
}

/// The first option of a SORT that reads keys which are not among its arguments.
pub(super) fn sort_option_with_pattern(command: &Command, args: &Args<'_>) -> Option<&'static str> {
    let mut rest = is_sort(command).then(|| args.iter().skip(2))?;
    while let Some(option) = rest.next() {
        if is_keyword(option, "get") && rest.next()? != b"#" {
            return Some("GET option of SORT");
        } else if is_keyword(option, "by") && rest.next()?.contains(&b'*') {
            return Some("BY option of SORT");
        } else if is_keyword(option, "store") {
            rest.next();
        }
    }
    None
}

pub(super) fn is_sort(command: &Command) -> bool {
    matches!(command.name, "sort" | "sort_ro")
}

fn by_flags(flags: &str) -> Access {
    let access = |flag: &[u8]| match flag {
        b"access" => Access::READ,
        b"update" | b"insert" | b"delete" => Access::WRITE,
        _ => Access::empty(),
    };
    flags.as_bytes().split(|byte| *byte == b' ').map(access).collect()
}

/// The flags of a command with `variable_flags`, if its arguments need less than its row says.
fn by_arguments(command: &Command, args: &Args<'_>) -> Option<&'static str> {
    let has = |first, option| args.iter().skip(first).any(|word| is_keyword(word, option));
    match command.name {
        "set" if !has(3, "get") => Some("OW update"),
        "delex" if args.len() == 2 => Some("RM delete"),
        "bitfield" if !has(2, "set") && !has(2, "incrby") => Some("RO access"),
        _ => None,
    }
}

/// The access that a command needs to every key, although it names none.
pub(super) fn of_all_keys(command: &Command) -> Option<Access> {
    match command.server()? {
        ServerCommand::PiccoloBackup | ServerCommand::Sync => Some(Access::READ),
        ServerCommand::PiccoloRestore => Some(Access::WRITE),
        _ => None,
    }
}
