//! Key positions: which arguments of a command are keys.

use std::ops::Range;

use piccolo_resp::{Args, number};

use crate::migrate;

/// The keys are every `step`th argument from `first` to `last`, unless they are `movable`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeySpec {
    /// Index of the first key, 0 if there are no keys.
    pub first: u8,
    /// Index of the last key; if negative, counted from the end, -1 being the last argument. 0 if
    /// there are no keys, or they are `movable`.
    pub last: i8,
    /// Distance from one key to the next, 0 if there are no keys.
    pub step: u8,
    /// Redis' `movablekeys`: how to find the keys whose positions depend on the arguments.
    pub movable: Option<Movable>,
}

/// How to find keys whose positions depend on the arguments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Movable {
    /// The argument at this index is `numkeys`, and the keys follow it.
    Count(u8),
    /// The key follows the last STORE option of SORT, or STORE or STOREDIST of GEORADIUS.
    Store,
    /// The keys are the first half of the arguments after the keyword STREAMS. This enum cannot
    /// grow, so the variant also stands for the keys of MIGRATE.
    Streams,
}

impl KeySpec {
    /// `numkeys`, then the keys, as in `ZUNION 2 a b`.
    pub const COUNTED: Self = Self::with_movable(2, Movable::Count(1));
    /// `numkeys`, then each key with its value, as in `MSETEX 2 a 1 b 2`.
    pub const COUNTED_PAIRS: Self = Self { step: 2, ..Self::COUNTED };
    /// A timeout, `numkeys`, then the keys, as in `BLMPOP 0 2 a b LEFT`.
    pub const TIMEOUT_AND_COUNTED: Self = Self::with_movable(3, Movable::Count(2));
    /// One key, `numkeys`, then more keys, as in `ZUNIONSTORE destination 2 a b`.
    pub const ONE_AND_COUNTED: Self = Self::with_movable(1, Movable::Count(2));
    /// One key, and possibly another after STORE, as in `SORT a STORE destination`.
    pub const ONE_AND_STORE: Self = Self::with_movable(1, Movable::Store);
    /// As in `XREAD COUNT 1 STREAMS a b 0 0`.
    pub const STREAMS: Self = Self::with_movable(2, Movable::Streams);
    /// As in `MIGRATE host port a 0 1000`, or `MIGRATE host port "" 0 1000 KEYS a b`.
    pub const MIGRATE: Self = Self::with_movable(3, Movable::Streams);

    pub(super) const fn fixed(first: u8, last: i8, step: u8) -> Self {
        Self { first, last, step, movable: None }
    }

    const fn with_movable(first: u8, movable: Movable) -> Self {
        Self { first, last: 0, step: 1, movable: Some(movable) }
    }

    /// Whether the command has exactly one key, whatever its number of arguments.
    #[inline]
    pub fn is_single_key(self) -> bool {
        self.first > 0 && self.first.cast_signed() == self.last
    }

    /// The indices of the arguments after the last key that apply to all keys, as the path of
    /// JSON.MGET does.
    #[inline]
    pub fn trailing_arguments(self, args: &Args<'_>) -> Range<usize> {
        let count = usize::try_from(-1 - self.last).unwrap_or(0);
        args.len().saturating_sub(count)..args.len()
    }

    /// The key positions that are known without reading any argument.
    pub(super) fn without_movable(self) -> Self {
        match self.movable {
            None => self,
            Some(_) if self.first == 1 => Self::fixed(1, 1, 1),
            Some(_) if self == Self::MIGRATE => Self::fixed(3, 3, 1),
            Some(_) => Self::fixed(0, 0, 0),
        }
    }

    /// The argument indices of the movable keys and of any values between them; `None` if there are
    /// none, or their count is invalid.
    #[inline]
    pub(super) fn movable_range(self, args: &Args<'_>) -> Option<Range<usize>> {
        let keys = self.movable?.key_indices(args)?;
        let end = keys.start + keys.len() * usize::from(self.step);
        (end <= args.len()).then_some(keys.start..end)
    }

    /// The argument indices of the keys. If `numkeys` is invalid, yields only the first key
    /// position: the command is routed to that slot, whose handler reports the error.
    #[inline]
    pub(super) fn key_indices(self, args: &Args<'_>) -> impl Iterator<Item = usize> + use<> {
        let (first, arguments) = (usize::from(self.first), args.len());
        let movable_keys = self.movable_range(args).unwrap_or_default();
        let fixed_end = match usize::try_from(self.last) {
            Ok(0) if self.movable == Some(Movable::Streams) && !movable_keys.is_empty() => 0,
            Ok(0) if self.step > 1 && !movable_keys.is_empty() => movable_keys.end,
            Ok(0) if self.movable.is_some() => first + 1,
            Ok(0) => 0,
            Ok(last) => arguments.min(last + 1),
            Err(_) => (arguments + 1).saturating_sub(usize::from(self.last.unsigned_abs())),
        };
        let fixed = (first..fixed_end).step_by(usize::from(self.step.max(1)));
        fixed.chain(movable_keys.start.max(fixed_end)..movable_keys.end)
    }
}

impl Movable {
    /// The argument indices of the movable keys; `None` if their count is invalid.
    pub(super) fn key_indices(self, args: &Args<'_>) -> Option<Range<usize>> {
        match self {
            Self::Count(at) => keys_after_count(args, at.into()),
            Self::Store => Some(store_key(args)),
            Self::Streams if args.get(0).eq_ignore_ascii_case(b"migrate") => {
                migrate::key_indices(args)
            }
            Self::Streams => stream_keys(args),
        }
    }
}

/// The argument indices of the keys that follow `numkeys` at `at`; `None` if that is invalid.
pub fn keys_after_count(args: &Args<'_>, at: usize) -> Option<Range<usize>> {
    let count = usize::try_from(number::parse_i64(args.get(at))?).ok()?;
    (1..args.len() - at).contains(&count).then(|| at + 1..at + 1 + count)
}

/// The argument index of the key after the last STORE or STOREDIST, as a range, which may be empty.
fn store_key(args: &Args<'_>) -> Range<usize> {
    let is_geo = !args.get(0).eq_ignore_ascii_case(b"sort");
    let (mut at, mut found) = (if is_geo { 5 } else { 2 }, 0..0);
    while at + 1 < args.len() {
        let is = |word: &[u8]| args.get(at).eq_ignore_ascii_case(word);
        let stores = is(b"store") || is_geo && is(b"storedist");
        if stores {
            found = at + 1..at + 2;
        }
        // Skip the operand: a key or a pattern may look like an option.
        at += 1 + usize::from(stores || is(b"by") || is(b"get"));
    }
    found
}

/// The argument indices of the keys after STREAMS; `None` if that keyword is missing, or keys and
/// ids do not pair up.
fn stream_keys(args: &Args<'_>) -> Option<Range<usize>> {
    let mut at = 1;
    while at + 1 < args.len() {
        let is = |word: &[u8]| args.get(at).eq_ignore_ascii_case(word);
        if is(b"streams") {
            let words = args.len() - at - 1;
            return words.is_multiple_of(2).then(|| at + 1..at + 1 + words / 2);
        }
        // Skip the operands: a group or consumer name may look like an option.
        at += if is(b"group") { 3 } else { 1 };
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fixture::with_args;

    fn keys(spec: KeySpec, line: &str) -> Vec<usize> {
        with_args(format!("{line}\n").as_bytes(), |args| spec.key_indices(args).collect())
    }

    #[test]
    fn fixed_keys_are_where_the_row_has_them() {
        assert_eq!(keys(KeySpec::fixed(1, 1, 1), "set a 1 ex 5"), [1]);
        assert_eq!(keys(KeySpec::fixed(1, -1, 1), "mget a b c"), [1, 2, 3]);
        assert_eq!(keys(KeySpec::fixed(1, -1, 2), "mset a 1 b 2"), [1, 3]);
        assert_eq!(keys(KeySpec::fixed(0, 0, 0), "ping a"), [0; 0]);
        assert_eq!(keys(KeySpec::fixed(1, 1, 1), "get"), [0; 0]);
        assert_eq!(keys(KeySpec::fixed(1, -1, 1), "del"), [0; 0]);
    }

    #[test]
    fn numkeys_counts_the_keys_and_an_invalid_one_leaves_the_first() {
        assert_eq!(keys(KeySpec::COUNTED, "zunion 2 a b withscores"), [2, 3]);
        assert_eq!(keys(KeySpec::ONE_AND_COUNTED, "zunionstore d 2 a b"), [1, 3, 4]);
        assert_eq!(keys(KeySpec::COUNTED_PAIRS, "msetex 2 a 1 b 2 ex 5"), [2, 4]);
        assert_eq!(keys(KeySpec::COUNTED_PAIRS, "msetex 2 a 1 b"), [2]);
        for count in ["0", "-1", "3", "x", "9223372036854775807"] {
            assert_eq!(keys(KeySpec::COUNTED, &format!("zunion {count} a b")), [2]);
            assert_eq!(keys(KeySpec::ONE_AND_COUNTED, &format!("zunionstore d {count} a b")), [1]);
        }
    }

    #[test]
    fn the_first_half_of_the_arguments_after_streams_are_keys() {
        let keys = |line| keys(KeySpec::STREAMS, line);
        assert_eq!(keys("xread count 1 STREAMS a streams 0 0"), [4, 5]);
        assert_eq!(keys("xreadgroup group streams streams noack streams a >"), [6]);
        assert_eq!(keys("xread count 1 streams a b 0"), [2]);
    }

    #[test]
    fn the_last_store_that_is_an_option_names_a_key() {
        let keys = |line| keys(KeySpec::ONE_AND_STORE, line);
        assert_eq!(keys("sort store store"), [1]);
        assert_eq!(keys("sort a by store get store alpha"), [1]);
        assert_eq!(keys("sort a store b limit 0 1 STORE store desc"), [1, 8]);
        assert_eq!(keys("georadiusbymember a store 1 m"), [1]);
        assert_eq!(keys("georadius a 0 0 1 m store b storedist store asc"), [1, 9]);
    }
}
