//! COMMAND and its subcommands, which describe the command table to clients.

use std::sync::LazyLock;

use piccolo_resp::{Args, Reply};

use super::acl::key_access;
use super::command_names::CommandNames;
use super::executor::Executor;
use super::key_spec::{KeySpec, Movable};
use super::lookup::{all, all_with_subcommands};
use super::row::tip;
use super::spec::{Command, Flags, Group, Merge};
use super::{bad_argument::BadArgument, glob};

/// Replies to COMMAND or any of its subcommands but HELP. `args` must have passed
/// [`resolve`](super::resolve).
pub fn command(args: &Args<'_>, reply: &mut Reply<'_>) {
    command_with_names(None, args, reply);
}

/// As [`command`]. As in Redis, a renamed command is found by its new name, and is listed with its
/// original one.
pub fn command_with_names(names: Option<&CommandNames>, args: &Args<'_>, reply: &mut Reply<'_>) {
    static ORIGINAL: LazyLock<CommandNames> = LazyLock::new(CommandNames::default);
    let names = names.unwrap_or(&ORIGINAL);
    if args.len() == 1 {
        return info(names, args, reply);
    }
    match args.get(1).to_ascii_lowercase().as_slice() {
        b"count" => reply.count(all().iter().filter(|it| names.has(it)).count()),
        b"info" => info(names, args, reply),
        b"docs" => docs(names, args, reply),
        b"list" => list(names, args, reply),
        _ => get_keys(names, args, reply),
    }
}

/// `COMMAND INFO [name ...]`: replies with the details of the named commands, or of all.
fn info(names: &CommandNames, args: &Args<'_>, reply: &mut Reply<'_>) {
    let commands: Vec<_> = match args.len() {
        ..=2 => all().iter().filter(|it| names.has(it)).map(Some).collect(),
        _ => args.iter().skip(2).map(|it| names.find(it)).collect(),
    };
    reply.array(commands.len());
    for command in commands {
        match command {
            Some(command) => write_details(command, reply),
            None => reply.null(),
        }
    }
}

/// Writes one command's entry of `COMMAND INFO`, including those of its subcommands.
fn write_details(command: &Command, reply: &mut Reply<'_>) {
    let keys = command.keys.without_movable();
    reply.array(10);
    reply.bulk(command.name.as_bytes());
    reply.integer(i64::from(command.arity));
    // The flag of the PUBSUB container only names its group.
    let hidden = if command.subcommands().is_empty() { Flags::empty() } else { Flags::PUBSUB };
    let module = command.group.module().map(|_| "module");
    write_simple_string_set(command.flags.difference(hidden).names().chain(module), reply);
    reply.integer(i64::from(keys.first));
    reply.integer(i64::from(keys.last));
    reply.integer(i64::from(keys.step));
    write_simple_string_set(categories(command).into_iter(), reply);
    let tips = tips(command);
    reply.set(tips.len());
    for tip in tips {
        reply.bulk(tip.as_bytes());
    }
    write_key_specs(command, reply);
    let subcommands = command.subcommands();
    reply.array(subcommands.len());
    for subcommand in subcommands {
        write_details(subcommand, reply);
    }
}

fn write_simple_string_set(names: impl Iterator<Item = &'static str>, reply: &mut Reply<'_>) {
    let names: Vec<_> = names.collect();
    reply.set(names.len());
    for name in names {
        reply.status(name);
    }
}

/// The `begin_search` or `find_keys` step of a key specification: its type and its numeric fields.
/// The type `keyword` is followed by a space and the keyword.
type KeySpecSearchStep = (&'static str, Vec<(&'static str, i64)>);

/// Writes the key specifications of Redis 7: for each run of keys, how to find its start
/// (`begin_search`) and its end (`find_keys`).
fn write_key_specs(command: &Command, reply: &mut Reply<'_>) {
    let flags = command.key_flags();
    let runs = key_spec_search_steps(command, flags.len());
    reply.set(runs.len());
    for (run, flags) in runs.into_iter().zip(flags.iter().cycle()) {
        reply.map(3);
        write_simple_string_set(flags.split(' '), reply.field("flags"));
        for (step, (kind, numbers)) in ["begin_search", "find_keys"].into_iter().zip(run) {
            let (kind, keyword) = kind.split_once(' ').unwrap_or((kind, ""));
            reply.field(step).map(2);
            reply.field("type").bulk(kind.as_bytes());
            reply.field("spec").map(numbers.len() + usize::from(kind == "keyword"));
            if kind == "keyword" {
                reply.field("keyword").bulk(keyword.as_bytes());
            }
            for (name, number) in numbers {
                reply.field(name).integer(number);
            }
        }
    }
}

/// The search steps of each key specification. `count` is the number of specifications, if the
/// command has keys: the first key gets its own if its flags differ from those of the other keys.
fn key_spec_search_steps(command: &Command, count: usize) -> Vec<[KeySpecSearchStep; 2]> {
    let index = |at: u8| ("index", vec![("index", at.into())]);
    let KeySpec { first, last, step, .. } = command.keys.without_movable();
    let range = |first: u8, last: i8| {
        // `lastkey` is relative to the first key, unless it is negative.
        let last = i64::from(last) - if last < 0 { 0 } else { i64::from(first) };
        [index(first), ("range", vec![("lastkey", last), ("keystep", step.into()), ("limit", 0)])]
    };
    let mut runs = match first {
        0 => Vec::new(),
        _ if count > 1 && first.cast_signed() != last => {
            vec![range(first, first.cast_signed()), range(first + 1, last)]
        }
        _ => vec![range(first, last)],
    };
    if command.keys == KeySpec::ONE_AND_STORE && command.group.layout() == Group::SortedSet {
        // The options of GEORADIUS follow its required arguments.
        for search in ["keyword STORE", "keyword STOREDIST"] {
            let [_, one_key] = range(1, 1);
            runs.push([(search, vec![("startfrom", -i64::from(command.arity))]), one_key]);
        }
        return runs;
    }
    let unknown = || [("unknown", Vec::new()), ("unknown", Vec::new())];
    let declared = matches!(command.executor, Executor::Script(_)).then_some(Movable::Count(2));
    let movable = command.keys.movable.or(declared).map(|movable| match movable {
        Movable::Count(at) => {
            let step = command.keys.step.max(1).into();
            [index(at), ("keynum", vec![("keynumidx", 0), ("firstkey", 1), ("keystep", step)])]
        }
        Movable::Streams if command.keys == KeySpec::MIGRATE => {
            let [_, all_keys] = range(first, -1);
            [("keyword KEYS", vec![("startfrom", -2)]), all_keys]
        }
        Movable::Streams => [
            ("keyword STREAMS", vec![("startfrom", if command.is_write() { 4 } else { 1 })]),
            ("range", vec![("lastkey", -1), ("keystep", 1), ("limit", 2)]),
        ],
        Movable::Store => unknown(),
    });
    runs.extend(movable);
    if (1..count).contains(&runs.len()) {
        // Keys that are not arguments, such as those of SORT's BY and GET patterns.
        runs.resize_with(count, unknown);
    }
    runs
}

/// Whether the command is in the ACL category of this name, given without `@`.
pub(crate) fn is_in(command: &Command, category: &[u8]) -> bool {
    categories(command).iter().any(|name| category == &name.as_bytes()[1..])
}

/// The command's ACL categories in Redis.
fn categories(command: &Command) -> Vec<&'static str> {
    if !command.row().categories.is_empty() {
        return command.row().categories.split(' ').collect();
    }
    let flagged = |flags, name| command.flags.intersects(flags).then_some(name);
    // A container has no category; its subcommands do.
    let is_container = matches!(command.executor, Executor::Container(_));
    let slow = command.group.module().is_none().then_some("@slow");
    let categories = [
        command.group.category().filter(|_| !is_container),
        flagged(Flags::READONLY, "@read").filter(|_| command.group != Group::Scripting),
        flagged(Flags::WRITE, "@write"),
        flagged(Flags::FAST, "@fast").or(slow),
        flagged(Flags::BLOCKING, "@blocking"),
        flagged(Flags::ADMIN, "@admin"),
        flagged(Flags::ADMIN | Flags::DANGEROUS, "@dangerous"),
    ];
    categories.into_iter().flatten().collect()
}

/// The command tips in the command's row, or else those that follow from how its replies are
/// merged.
fn tips(command: &Command) -> &'static [&'static str] {
    match (command.row().tips, command.executor) {
        // A client that splits JSON.MGET would take its path for a key.
        ([], _) if command.keys.last < -1 => &[],
        ([], Executor::Split(_, Merge::Sum)) => &[tip::MULTI_SHARD, tip::AGG_SUM],
        ([], Executor::Split(_, Merge::Ok)) => &[tip::MULTI_SHARD, tip::ALL_SUCCEEDED],
        ([], Executor::Split(_, Merge::Values)) => &[tip::MULTI_SHARD],
        (stated, _) => stated,
    }
}

/// `COMMAND DOCS [name ...]`: replies with the documentation of the named commands, or of all.
fn docs(names: &CommandNames, args: &Args<'_>, reply: &mut Reply<'_>) {
    let named: Vec<&Command> = if args.len() == 2 {
        all().iter().filter(|it| names.has(it)).collect()
    } else {
        args.iter().skip(2).filter_map(|it| names.find(it)).collect()
    };
    write_docs(named.into_iter(), reply);
}

fn write_docs<'c>(commands: impl ExactSizeIterator<Item = &'c Command>, reply: &mut Reply<'_>) {
    reply.map(commands.len());
    for command in commands {
        let subcommands = command.subcommands();
        reply.bulk(command.name.as_bytes());
        reply.map(3 + usize::from(!subcommands.is_empty()));
        for (name, text) in [
            ("summary", command.summary),
            ("since", command.since),
            ("group", command.group_name()),
        ] {
            reply.field(name).bulk(text.as_bytes());
        }
        if !subcommands.is_empty() {
            write_docs(subcommands.iter(), reply.field("subcommands"));
        }
    }
}

/// `COMMAND LIST [FILTERBY kind value]`: the names of the commands and subcommands.
fn list(names: &CommandNames, args: &Args<'_>, reply: &mut Reply<'_>) {
    let filter: Vec<&[u8]> = args.iter().skip(2).collect();
    let names = |keep: &dyn Fn(&Command) -> bool| {
        all_with_subcommands()
            .filter(|command| names.has(command) && keep(command))
            .map(|command| command.name)
            .collect::<Vec<_>>()
    };
    let names = match filter[..] {
        [] => names(&|_| true),
        [by, kind, value] if by.eq_ignore_ascii_case(b"filterby") => {
            match kind.to_ascii_lowercase().as_slice() {
                b"pattern" => names(&|c| glob::matches(value, c.name.as_bytes())),
                b"aclcat" => names(&|c| is_in(c, value)),
                b"module" => {
                    names(&|c| c.group.module().is_some_and(|it| it.name.as_bytes() == value))
                }
                _ => return BadArgument::Syntax.write(reply),
            }
        }
        _ => return BadArgument::Syntax.write(reply),
    };
    reply.bulk_array(&names);
}

/// `COMMAND GETKEYS command [argument ...]`: replies with the keys among those arguments.
/// `COMMAND GETKEYSANDFLAGS` adds the flags of each.
fn get_keys(names: &CommandNames, args: &Args<'_>, reply: &mut Reply<'_>) {
    let arguments = args.len() - 2;
    let named = names.find(args.get(2)).filter(|it| !it.name.contains('|'));
    let command = named.and_then(|command| match command.executor {
        Executor::Container(_) if arguments > 1 => command.subcommand(args.get(3)),
        _ => Some(command),
    });
    let Some(command) = command else {
        return reply.error("ERR Invalid command specified");
    };
    let is_script = matches!(command.executor, Executor::Script(_));
    if command.keys.first == 0 && !is_script || key_access::has_only_routing_keys(command) {
        return reply.error("ERR The command has no key arguments");
    }
    if !command.arity_ok(arguments) {
        return reply.error("ERR Invalid number of arguments specified for command");
    }
    let inner_args = args.starting_at(2);
    if command.keys.movable.is_some() && command.keys.movable_range(&inner_args).is_none() {
        return reply.error("ERR Invalid arguments specified for command");
    }
    let keys: Vec<_> = key_access::flags_of_keys(command, &inner_args).collect();
    reply.array(keys.len());
    for (index, flags) in keys {
        if args.get(1).eq_ignore_ascii_case(b"getkeys") {
            reply.bulk(inner_args.get(index));
        } else {
            reply.array(2);
            reply.bulk(inner_args.get(index));
            let is_of_key = |flag: &&str| !matches!(*flag, "variable_flags" | "incomplete");
            write_simple_string_set(flags.split(' ').filter(is_of_key), reply);
        }
    }
}
