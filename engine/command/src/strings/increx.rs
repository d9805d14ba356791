//! `INCREX key [BYINT n | BYFLOAT n] [LBOUND n] [UBOUND n] [SATURATE] [expiry | PERSIST] [ENX]`

use piccolo_resp::{Args, Reply, number};
use piccolo_schema::time::UnixMillis;

use crate::arguments::is_keyword;
use crate::bad_argument::BadArgument;
use crate::call::{Call, HandlerResult};
use crate::events;
use crate::long_double::LongDouble;
use crate::options::{Expiry, ExpiryUnit, parse_expire_time};

/// Replies with the new value and the increment that was applied.
pub(crate) fn increx(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    match Request::parse(call.args)? {
        (request, Increment::Integer(by)) => request.run(by, call),
        (request, Increment::Float(by)) => request.run(by, call),
    }
}

enum Increment {
    Integer(i64),
    Float(LongDouble),
}

/// The options. The bounds are unparsed, since they have the type of the increment.
#[derive(Default)]
struct Request<'a> {
    lower_bound: Option<&'a [u8]>,
    upper_bound: Option<&'a [u8]>,
    /// SATURATE: a result beyond a bound becomes that bound, instead of changing nothing.
    saturates: bool,
    expire_time: Option<(ExpiryUnit, &'a [u8])>,
    persists: bool,
    /// ENX: the expire time applies only to a key that has none.
    keeps_existing_expiry: bool,
}

impl<'a> Request<'a> {
    fn parse(args: &Args<'a>) -> Result<(Self, Increment), BadArgument> {
        let (mut request, mut increment, mut words) = (Self::default(), None, args.iter().skip(2));
        while let Some(option) = words.next() {
            let is = |keyword| is_keyword(option, keyword);
            let mut operand = || words.next().ok_or(BadArgument::Syntax);
            let may_set_expiry = request.expire_time.is_none() && !request.persists;
            if is("byint") && increment.is_none() {
                increment = Some(Increment::Integer(Number::parse_named(operand()?, "Increment")?));
            } else if is("byfloat") && increment.is_none() {
                let by = LongDouble::parse_named(operand()?, "Increment")?;
                increment = Some(Increment::Float(by.check_finite("BYFLOAT increment")?));
            } else if is("lbound") && request.lower_bound.is_none() {
                request.lower_bound = Some(operand()?);
            } else if is("ubound") && request.upper_bound.is_none() {
                request.upper_bound = Some(operand()?);
            } else if is("saturate") && !request.saturates {
                request.saturates = true;
            } else if is("enx") && !request.keeps_existing_expiry && !request.persists {
                request.keeps_existing_expiry = true;
            } else if is("persist") && may_set_expiry && !request.keeps_existing_expiry {
                request.persists = true;
            } else {
                let unit = ExpiryUnit::parse(option).filter(|_| may_set_expiry);
                request.expire_time = Some((unit.ok_or(BadArgument::Syntax)?, operand()?));
            }
        }
        Ok((request, increment.unwrap_or(Increment::Integer(1))))
    }

    fn bounds<N: Number>(&self) -> Result<[N; 2], BadArgument> {
        let parse = |word: Option<&[u8]>, name, limit: N| {
            let Some(word) = word else { return Ok((limit, limit.rank())) };
            // An infinite bound acts as the limit of the type, but is ordered beyond it.
            N::parse_named(word, name).map(|bound| match (bound.check_finite(name), word) {
                (Ok(_), _) => (bound, bound.rank()),
                (Err(_), [b'-', ..]) => (N::LIMITS[0], i128::MIN),
                (Err(_), _) => (N::LIMITS[1], i128::MAX),
            })
        };
        let (lower, lower_rank) = parse(self.lower_bound, "LBOUND", N::LIMITS[0])?;
        let (upper, upper_rank) = parse(self.upper_bound, "UBOUND", N::LIMITS[1])?;
        if lower_rank > upper_rank { Err(BadArgument::BoundsReversed) } else { Ok([lower, upper]) }
    }

    fn expiry(&self, now: UnixMillis) -> Result<Expiry, BadArgument> {
        match self.expire_time {
            Some((unit, text)) => parse_expire_time(text, unit, now, "increx").map(Expiry::At),
            None if self.keeps_existing_expiry => Err(BadArgument::EnxWithoutExpiry),
            None => Ok(if self.persists { Expiry::Never } else { Expiry::Keep }),
        }
    }

    /// The new value; `None` if the increment is rejected.
    fn add_within<N: Number>(&self, old: N, by: N, [lower, upper]: [N; 2]) -> Option<N> {
        let bound = match old.plus(by) {
            Some(sum) if sum.rank() < lower.rank() => lower,
            Some(sum) if sum.rank() <= upper.rank() => return Some(sum),
            None if by.rank() < 0 => lower,
            _ => upper,
        };
        self.saturates.then_some(bound)
    }

    fn run<N: Number>(&self, by: N, call: &mut Call<'_, '_, '_>) -> HandlerResult {
        let Call { key, ref mut keyspace, ref mut reply, .. } = *call;
        let (bounds, expiry) = (self.bounds()?, self.expiry(keyspace.now())?);
        let (old, old_expires) = match keyspace.string(key)? {
            Some(it) => (N::parse_named(it.value, "value")?.check_finite("value")?, it.expires),
            None => (N::ZERO, None),
        };
        let new = self.add_within(old, by, bounds);
        reply.array(2);
        new.unwrap_or(old).write(reply);
        new.unwrap_or(old).minus(old)?.write(reply);
        let Some(new) = new else { return Ok(()) };
        let (expires, expiry_event) = match (expiry, old_expires) {
            (_, Some(_)) if self.keeps_existing_expiry => (old_expires, None),
            (Expiry::At(at), _) if at <= keyspace.now() => {
                if keyspace.remove(key) {
                    events::notify(keyspace, b'g', "del", key);
                }
                return Ok(());
            }
            (Expiry::At(at), _) => (Some(at), Some("expire")),
            (Expiry::Never, Some(_)) => (None, Some("persist")),
            _ => (old_expires, None),
        };
        new.with_text(|text| keyspace.put_value(key, text, expires));
        events::notify(keyspace, b'$', N::EVENT, key);
        if let Some(name) = expiry_event {
            events::notify(keyspace, b'g', name, key);
        }
        Ok(())
    }
}

/// The arithmetic of BYINT or BYFLOAT. `name` is what an error calls the number.
trait Number: Copy {
    const ZERO: Self;
    /// The least and the greatest finite value.
    const LIMITS: [Self; 2];
    const EVENT: &'static str;

    fn parse_named(text: &[u8], name: &'static str) -> Result<Self, BadArgument>;
    fn check_finite(self, name: &'static str) -> Result<Self, BadArgument>;
    /// An integer with the sign and order of the number.
    fn rank(self) -> i128;
    fn plus(self, other: Self) -> Option<Self>;
    fn minus(self, other: Self) -> Result<Self, BadArgument>;
    fn with_text(self, use_text: impl FnOnce(&[u8]));
    fn write(self, reply: &mut Reply<'_>);
}

impl Number for i64 {
    const ZERO: Self = 0;
    const LIMITS: [Self; 2] = [Self::MIN, Self::MAX];
    const EVENT: &'static str = "incrby";

    fn parse_named(text: &[u8], name: &'static str) -> Result<Self, BadArgument> {
        number::parse_i64(text).ok_or(BadArgument::NamedNotAnInteger(name))
    }

    fn check_finite(self, _: &'static str) -> Result<Self, BadArgument> {
        Ok(self)
    }

    fn rank(self) -> i128 {
        self.into()
    }

    fn plus(self, other: Self) -> Option<Self> {
        self.checked_add(other)
    }

    fn minus(self, other: Self) -> Result<Self, BadArgument> {
        self.checked_sub(other).ok_or(BadArgument::AppliedIncrement("overflow"))
    }

    fn with_text(self, use_text: impl FnOnce(&[u8])) {
        use_text(itoa::Buffer::new().format(self).as_bytes());
    }

    fn write(self, reply: &mut Reply<'_>) {
        reply.integer(self);
    }
}

impl Number for LongDouble {
    const ZERO: Self = Self::ZERO;
    const LIMITS: [Self; 2] = [Self::MAX.negated(), Self::MAX];
    const EVENT: &'static str = "incrbyfloat";

    fn parse_named(text: &[u8], name: &'static str) -> Result<Self, BadArgument> {
        Self::parse(text).ok_or(BadArgument::NamedNotAFloat(name))
    }

    fn check_finite(self, name: &'static str) -> Result<Self, BadArgument> {
        if self == Self::Infinite { Err(BadArgument::NamedInfinite(name)) } else { Ok(self) }
    }

    fn rank(self) -> i128 {
        self.sort_key()
    }

    fn plus(self, other: Self) -> Option<Self> {
        self.add(other)
    }

    fn minus(self, other: Self) -> Result<Self, BadArgument> {
        self.add(other.negated()).ok_or(BadArgument::AppliedIncrement("be Infinity"))
    }

    fn with_text(self, use_text: impl FnOnce(&[u8])) {
        use_text(self.to_decimal().as_bytes());
    }

    fn write(self, reply: &mut Reply<'_>) {
        if reply.resp3() {
            // A double with more digits than an `f64` has.
            self.with_text(|text| reply.raw(&[b",", text, b"\r\n"].concat()));
        } else {
            self.with_text(|text| reply.bulk(text));
        }
    }
}
