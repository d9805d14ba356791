//! The `order` column of the command table: which earlier commands of its pipeline a command waits
//! for, if they are in other slots.

use piccolo_resp::{Args, number};

use crate::{Command, Executor};

/// What a command may mean to other clients, which decides its order in a pipeline.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum OrderClass {
    /// It reads or writes data.
    #[default]
    Plain,
    /// It may take a lock, as SET NX does.
    Acquire,
    /// It may publish a result: it adds to a list, set, sorted set or stream.
    Addition,
    /// It may acknowledge a job, or just change data, as LREM and HDEL do.
    Removal,
    /// It may release a lock: it deletes a key.
    Deletion,
    /// It may do any of these, as a script does.
    Barrier,
}

impl OrderClass {
    /// The number of classes. A class cast to `usize` is below it.
    pub const COUNT: usize = Self::Barrier as usize + 1;

    /// The classes whose earlier commands take effect before a command of this class.
    #[inline]
    pub fn waits_for(self) -> &'static [Self] {
        use OrderClass::{Acquire, Addition, Barrier, Deletion, Plain, Removal};
        match self {
            Acquire => &[Barrier],
            Plain => &[Barrier, Acquire],
            Addition => &[Barrier, Acquire, Plain, Removal, Deletion],
            Removal => &[Barrier, Acquire, Plain, Addition],
            Deletion => &[Barrier, Acquire, Plain, Addition, Removal],
            Barrier => &[Barrier, Acquire, Plain, Addition, Removal, Deletion],
        }
    }
}

/// How one call of a command is pipelined.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Pipelining {
    /// Its class.
    pub class: OrderClass,
    /// The reply contains no stored data, so no memory has to be reserved for it.
    pub has_short_reply: bool,
}

/// A value of the column.
#[derive(Clone, Copy)]
pub(crate) struct Order {
    usual: Pipelining,
    /// Replaces `usual` for a command whose arguments decide.
    by_arguments: Option<fn(&Args<'_>) -> Pipelining>,
    creates_key: fn(&Args<'_>) -> bool,
    limits_key: bool,
}

impl Order {
    pub(crate) const WRITE: Self = Self::new(OrderClass::Plain);
    pub(crate) const ACQUIRE: Self = Self::new(OrderClass::Acquire);
    pub(crate) const ADDITION: Self = Self::new(OrderClass::Addition);
    pub(crate) const REMOVAL: Self = Self::new(OrderClass::Removal);
    pub(crate) const DELETION: Self = Self::new(OrderClass::Deletion);
    pub(crate) const BARRIER: Self = Self::new(OrderClass::Barrier);
    pub(crate) const PUSH: Self = Self { creates_key: |_| true, ..Self::ADDITION };
    pub(crate) const ZADD: Self = Self { creates_key: has_only_scored_members, ..Self::ADDITION };
    pub(crate) const HSET: Self = Self { creates_key: |args| args.len() % 2 == 0, ..Self::WRITE };
    pub(crate) const SETEX: Self = Self { creates_key: |args| is_ttl(args.get(2)), ..Self::WRITE };
    pub(crate) const SET: Self =
        Self { by_arguments: Some(of_set), creates_key: is_unconditional_set, ..Self::WRITE };
    pub(crate) const ACQUIRE_IF_NX: Self = Self { by_arguments: Some(of_nx_option), ..Self::WRITE };
    pub(crate) const TRIM: Self = Self { limits_key: true, ..Self::WRITE };
    pub(crate) const EXPIRE: Self = Self { by_arguments: Some(of_expire), ..Self::TRIM };

    const fn new(class: OrderClass) -> Self {
        let usual = Pipelining { class, has_short_reply: true };
        Self { usual, by_arguments: None, creates_key: |_| false, limits_key: false }
    }

    /// The same for a command that replies with stored data.
    pub(crate) const fn returning_data(mut self) -> Self {
        self.usual.has_short_reply = false;
        self
    }

    pub(crate) const fn default_for(command: &Command) -> Self {
        let is_script = matches!(command.executor, Executor::Script(_));
        Self::new(if is_script { OrderClass::Barrier } else { OrderClass::Plain }).returning_data()
    }
}

impl Command {
    /// How the command is pipelined with these arguments.
    #[inline]
    pub fn pipelining(&self, args: &Args<'_>) -> Pipelining {
        let order = &self.row().order;
        order.by_arguments.map_or(order.usual, |of| of(args))
    }

    /// Whether the command is certain to create its only key, if that is absent and memory is free.
    pub fn creates_key(&self, args: &Args<'_>) -> bool {
        (self.row().order.creates_key)(args)
    }

    /// Whether the command only limits the lifetime or the length of its key.
    pub fn limits_key(&self) -> bool {
        self.row().order.limits_key
    }
}

fn is_any_of(word: &[u8], options: &[&str]) -> bool {
    options.iter().any(|option| word.eq_ignore_ascii_case(option.as_bytes()))
}

/// Whether a time to live is valid in any unit.
fn is_ttl(word: &[u8]) -> bool {
    number::parse_i64(word).is_some_and(|time| (1..1 << 40).contains(&time))
}

fn is_unconditional_set(args: &Args<'_>) -> bool {
    args.len() == 3
        || args.len() == 5 && is_any_of(args.get(3), &["EX", "PX"]) && is_ttl(args.get(4))
}

fn has_only_scored_members(args: &Args<'_>) -> bool {
    let is_score = |word: &[u8]| {
        word == b"0" || str::from_utf8(word).is_ok_and(|it| it.parse().is_ok_and(f64::is_normal))
    };
    args.len().is_multiple_of(2) && args.iter().skip(2).step_by(2).all(is_score)
}

fn of_set(args: &Args<'_>) -> Pipelining {
    let mut pipelining = Order::WRITE.usual;
    for option in (3..args.len()).map(|at| args.get(at)) {
        if is_any_of(option, &["GET"]) {
            return Order::ACQUIRE.returning_data().usual;
        } else if is_any_of(option, &["NX", "IFEQ", "IFNE", "IFDEQ", "IFDNE"]) {
            pipelining = Order::ACQUIRE.usual;
        }
    }
    pipelining
}

/// A value that looks like the option only adds order.
fn of_nx_option(args: &Args<'_>) -> Pipelining {
    let has_option = args.iter().skip(2).any(|word| is_any_of(word, &["NX", "FNX"]));
    if has_option { Order::ACQUIRE.usual } else { Order::WRITE.usual }
}

/// A time that is not positive removes the key.
fn of_expire(args: &Args<'_>) -> Pipelining {
    if matches!(args.get(2), [b'0' | b'-', ..]) { Order::REMOVAL.usual } else { Order::WRITE.usual }
}
