//! Parses the options of SET, MSETEX and GETEX, and the expire times that they and SETEX take.

use piccolo_resp::Args;
use piccolo_schema::time::UnixMillis;

use super::arguments::is_keyword;
use super::bad_argument::{BadArgument, parse_integer};

/// The length of a [`digest_of`].
pub(super) const DIGEST_BYTES: usize = 16;

/// The condition under which SET writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Condition<'a> {
    Always,
    /// NX
    Missing,
    /// XX
    Present,
    /// IFEQ: only if the current value equals this one.
    Equals(&'a [u8]),
    /// IFNE: only if the key is missing or its value differs from this one.
    Differs(&'a [u8]),
    /// IFDEQ: as IFEQ, with the digest of a value.
    DigestEquals(&'a [u8]),
    /// IFDNE: as IFNE, with the digest of a value.
    DigestDiffers(&'a [u8]),
}

impl Condition<'_> {
    /// Whether the condition has an operand, with which it compares the value.
    pub(super) fn compares(self) -> bool {
        !matches!(self, Self::Always | Self::Missing | Self::Present)
    }

    /// Whether the condition holds for the key's current value.
    pub(super) fn holds(self, value: Option<&[u8]>) -> bool {
        match self {
            Self::Always => true,
            Self::Missing => value.is_none(),
            Self::Present => value.is_some(),
            Self::Equals(with) => value == Some(with),
            Self::Differs(with) => value != Some(with),
            Self::DigestEquals(with) => has_digest(value, with),
            Self::DigestDiffers(with) => !has_digest(value, with),
        }
    }
}

/// The reply to DIGEST: the value's 64-bit XXH3 hash in hexadecimal.
pub(super) fn digest_of(value: &[u8]) -> [u8; DIGEST_BYTES] {
    let hash = xxhash_rust::xxh3::xxh3_64(value);
    std::array::from_fn(|at| b"0123456789abcdef"[(hash >> (60 - 4 * at)) as usize % 16])
}

#[inline(never)]
fn has_digest(value: Option<&[u8]>, digest: &[u8]) -> bool {
    value.is_some_and(|value| digest_of(value).eq_ignore_ascii_case(digest))
}

/// What happens to the key's expiry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Expiry {
    /// No expiry option was given.
    Unspecified,
    /// KEEPTTL
    Keep,
    /// PERSIST
    Never,
    /// EX, PX, EXAT or PXAT, converted to the Unix time at which the key expires.
    At(UnixMillis),
}

/// The options of SET.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Options<'a> {
    pub(super) condition: Condition<'a>,
    /// GET: reply with the old value.
    pub(super) returns_old_value: bool,
    pub(super) expiry: Expiry,
}

/// The unit and origin of an expire time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ExpiryUnit {
    /// EX: seconds from now.
    Seconds,
    /// PX: milliseconds from now.
    Millis,
    /// EXAT: seconds since 1970.
    UnixSeconds,
    /// PXAT: milliseconds since 1970.
    UnixMillis,
}

impl ExpiryUnit {
    /// Parses EX, PX, EXAT or PXAT.
    #[inline]
    pub(super) fn parse(word: &[u8]) -> Option<Self> {
        const UNITS: [(&[u8], ExpiryUnit); 4] = [
            (b"ex", ExpiryUnit::Seconds),
            (b"px", ExpiryUnit::Millis),
            (b"exat", ExpiryUnit::UnixSeconds),
            (b"pxat", ExpiryUnit::UnixMillis),
        ];
        UNITS.iter().find(|(name, _)| word.eq_ignore_ascii_case(name)).map(|(_, unit)| *unit)
    }

    /// The Unix time in milliseconds that `number` stands for; `None` if it overflows.
    #[inline]
    pub(super) fn unix_millis(self, number: i64, now: UnixMillis) -> Option<i64> {
        let factor = if matches!(self, Self::Seconds | Self::UnixSeconds) { 1000 } else { 1 };
        let base = if matches!(self, Self::Seconds | Self::Millis) { now.0 as i64 } else { 0 };
        number.checked_mul(factor)?.checked_add(base)
    }

    /// The inverse of [`Self::unix_millis`]. Rounds to the nearest second, like Redis.
    pub(super) fn number_of(self, at: UnixMillis, now: UnixMillis) -> i64 {
        let to_seconds = |millis: u64| (millis.saturating_add(500) / 1000) as i64;
        match self {
            Self::Seconds => to_seconds(at.0.saturating_sub(now.0)),
            Self::Millis => at.0.saturating_sub(now.0) as i64,
            Self::UnixSeconds => to_seconds(at.0),
            Self::UnixMillis => at.0 as i64,
        }
    }
}

/// An expiry option whose number is still unparsed: syntax errors in other options come first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RawExpiry<'a> {
    Unspecified,
    Keep,
    Never,
    At(ExpiryUnit, &'a [u8]),
}

impl<'a> Options<'a> {
    /// Parses the options of SET.
    pub(super) fn parse_set(args: &Args<'a>, now: UnixMillis) -> Result<Self, BadArgument> {
        let (options, raw_expiry) = Self::parse_from(args, 3)?;
        Ok(Self { expiry: raw_expiry.validate("set", now)?, ..options })
    }

    /// Parses the options of MSETEX, from argument `first` on.
    pub(super) fn parse_msetex(
        args: &Args<'a>,
        first: usize,
        now: UnixMillis,
    ) -> Result<Self, BadArgument> {
        let (options, raw_expiry) = Self::parse_from(args, first)?;
        if options.returns_old_value || options.condition.compares() {
            return Err(BadArgument::Syntax);
        }
        Ok(Self { expiry: raw_expiry.validate("msetex", now)?, ..options })
    }

    /// Parses the options from argument `index` on. The expiry is returned apart from the others.
    #[inline]
    fn parse_from(args: &Args<'a>, mut index: usize) -> Result<(Self, RawExpiry<'a>), BadArgument> {
        let mut condition = Condition::Always;
        let (mut returns_old_value, mut raw_expiry) = (false, RawExpiry::Unspecified);
        while index < args.len() {
            let word = args.get(index);
            let operand = (index + 1 < args.len()).then(|| args.get(index + 1));
            let requested = parse_condition(word, operand);
            if word.eq_ignore_ascii_case(b"get") {
                returns_old_value = true;
            } else if word.eq_ignore_ascii_case(b"keepttl") {
                raw_expiry = merge_expiry(raw_expiry, RawExpiry::Keep)?;
            } else if let Some(requested) = requested {
                if condition != Condition::Always
                    && std::mem::discriminant(&condition) != std::mem::discriminant(&requested)
                {
                    return Err(BadArgument::Syntax);
                }
                condition = requested;
                index += usize::from(requested.compares());
            } else {
                raw_expiry = merge_expiry(raw_expiry, parse_time_option(word, operand)?)?;
                index += 1;
            }
            index += 1;
        }
        Ok((Self { condition, returns_old_value, expiry: Expiry::Unspecified }, raw_expiry))
    }
}

/// Parses the options of GETEX. Returns a closure that validates the expire time, because Redis
/// does that only after it has found the key.
pub(super) fn parse_getex<'a>(
    args: &Args<'a>,
) -> Result<impl FnOnce(UnixMillis) -> Result<Expiry, BadArgument> + use<'a>, BadArgument> {
    let (mut raw_expiry, mut words) = (RawExpiry::Unspecified, args.iter().skip(2));
    while let Some(word) = words.next() {
        if is_keyword(word, "persist") {
            raw_expiry = merge_expiry(raw_expiry, RawExpiry::Never)?;
        } else {
            raw_expiry = merge_expiry(raw_expiry, parse_time_option(word, words.next())?)?;
        }
    }
    Ok(move |now| raw_expiry.validate("getex", now))
}

impl RawExpiry<'_> {
    /// Converts to an `Expiry`, parsing any number into a Unix time. Fails if it is invalid.
    pub(super) fn validate(
        self,
        command: &'static str,
        now: UnixMillis,
    ) -> Result<Expiry, BadArgument> {
        Ok(match self {
            Self::Unspecified => Expiry::Unspecified,
            Self::Keep => Expiry::Keep,
            Self::Never => Expiry::Never,
            Self::At(unit, text) => Expiry::At(parse_expire_time(text, unit, now, command)?),
        })
    }
}

/// Parses an expire time into a Unix time. The number must be positive.
pub(super) fn parse_expire_time(
    text: &[u8],
    unit: ExpiryUnit,
    now: UnixMillis,
    command: &'static str,
) -> Result<UnixMillis, BadArgument> {
    let number = parse_integer(text)?;
    match unit.unix_millis(number, now) {
        Some(at) if number > 0 => Ok(UnixMillis(at as u64)),
        _ => Err(BadArgument::InvalidExpireTime(command)),
    }
}

/// Parses a condition. `None` for any other word, or if a comparison has no operand.
pub(super) fn parse_condition<'a>(word: &[u8], operand: Option<&'a [u8]>) -> Option<Condition<'a>> {
    if word.eq_ignore_ascii_case(b"nx") {
        Some(Condition::Missing)
    } else if word.eq_ignore_ascii_case(b"xx") {
        Some(Condition::Present)
    } else if word.eq_ignore_ascii_case(b"ifeq") {
        operand.map(Condition::Equals)
    } else if word.eq_ignore_ascii_case(b"ifne") {
        operand.map(Condition::Differs)
    } else if is_keyword(word, "ifdeq") {
        operand.map(Condition::DigestEquals)
    } else if is_keyword(word, "ifdne") {
        operand.map(Condition::DigestDiffers)
    } else {
        None
    }
}

/// Parses EX, PX, EXAT or PXAT, leaving its number unparsed. Anything else is a syntax error.
pub(super) fn parse_time_option<'a>(
    word: &[u8],
    operand: Option<&'a [u8]>,
) -> Result<RawExpiry<'a>, BadArgument> {
    match (ExpiryUnit::parse(word), operand) {
        (Some(unit), Some(text)) => Ok(RawExpiry::At(unit, text)),
        _ => Err(BadArgument::Syntax),
    }
}

/// Returns `new`, unless a different expiry option came before. The same option may be repeated.
pub(super) fn merge_expiry<'a>(
    old: RawExpiry<'a>,
    new: RawExpiry<'a>,
) -> Result<RawExpiry<'a>, BadArgument> {
    match (old, new) {
        (RawExpiry::Unspecified, _) => Ok(new),
        (RawExpiry::At(before, _), RawExpiry::At(unit, _)) if before == unit => Ok(new),
        _ if old == new => Ok(new),
        _ => Err(BadArgument::Syntax),
    }
}
