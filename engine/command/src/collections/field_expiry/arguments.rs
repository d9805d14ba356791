//! Parses `FIELDS count field ...` and the options around it. The errors are those of Valkey.

use std::ops::Range;

use piccolo_resp::Args;
use piccolo_schema::time::UnixMillis;

use crate::arguments::is_keyword;
use crate::bad_argument::{BadArgument, parse_integer};
use crate::options::{
    Expiry, ExpiryUnit, RawExpiry, merge_expiry, parse_expire_time, parse_time_option,
};

/// The arguments of a command that name fields, and their values if it sets them.
pub(super) struct Fields<'a> {
    args: &'a Args<'a>,
    indices: Range<usize>,
}

impl<'a> Fields<'a> {
    /// Parses `key FIELDS count field ...`. A wrong count fails with `mismatch`.
    pub(super) fn parse(args: &'a Args<'a>, mismatch: BadArgument) -> Result<Self, BadArgument> {
        if !is_keyword(args.get(2), "fields") {
            return Err(BadArgument::Syntax);
        }
        let indices = 4..args.len();
        let is_match = parse_integer(args.get(3))? == indices.len() as i64;
        if is_match { Ok(Self { args, indices }) } else { Err(mismatch) }
    }

    /// Parses the arguments from index `first` on: options, and fields of `width` arguments each.
    /// As in Redis, options may also follow the fields.
    #[inline]
    pub(super) fn parse_with_options<T>(
        args: &'a Args<'a>,
        (first, width): (usize, usize),
        parse_options: impl Fn(&mut dyn Iterator<Item = &'a [u8]>) -> Result<T, BadArgument>,
    ) -> Result<(Self, T), BadArgument> {
        let keyword = (first..args.len() - 1).find(|at| is_keyword(args.get(*at), "fields"));
        let Some(keyword) = keyword else { return Err(BadArgument::FieldCount) };
        let options_with = |after: Range<usize>| {
            parse_options(&mut (first..keyword).chain(after).map(|at| args.get(at)))
        };
        let mut options = options_with(0..0)?;
        let (count, start) = (parse_integer(args.get(keyword + 1))?, keyword + 2);
        if count < 1 || count as usize > (args.len() - start) / width {
            return Err(BadArgument::FieldCount);
        }
        let end = start + count as usize * width;
        if end < args.len() {
            options = options_with(end..args.len()).or(Err(BadArgument::FieldCount))?;
        }
        Ok((Self { args, indices: start..end }, options))
    }

    pub(super) fn names(&self) -> impl ExactSizeIterator<Item = &'a [u8]> {
        self.indices.clone().map(|at| self.args.get(at))
    }

    pub(super) fn names_and_values(&self) -> impl ExactSizeIterator<Item = (&'a [u8], &'a [u8])> {
        self.indices.clone().step_by(2).map(|at| (self.args.get(at), self.args.get(at + 1)))
    }
}

/// The options of HSETEX and HGETEX.
pub(super) struct Options<'a> {
    /// XX or NX: whether the key must exist.
    pub(super) key_exists: Option<bool>,
    /// FXX or FNX: whether all fields must exist, or none.
    pub(super) fields_exist: Option<bool>,
    expiry: RawExpiry<'a>,
}

impl<'a> Options<'a> {
    /// Parses the options of HSETEX if `sets`, and otherwise those of HGETEX.
    pub(super) fn parse(
        words: &mut dyn Iterator<Item = &'a [u8]>,
        sets: bool,
    ) -> Result<Self, BadArgument> {
        let (mut key_exists, mut fields_exist, mut expiry) = (None, None, RawExpiry::Unspecified);
        while let Some(word) = words.next() {
            let is = |keyword| is_keyword(word, keyword);
            if sets && (is("nx") || is("xx")) {
                require(&mut key_exists, is("xx"))?;
            } else if sets && (is("fnx") || is("fxx")) {
                require(&mut fields_exist, is("fxx"))?;
            } else if sets && is("keepttl") {
                expiry = merge_expiry(expiry, RawExpiry::Keep)?;
            } else if !sets && is("persist") {
                expiry = merge_expiry(expiry, RawExpiry::Never)?;
            } else {
                expiry = merge_expiry(expiry, parse_time_option(word, words.next())?)?;
            }
        }
        Ok(Self { key_exists, fields_exist, expiry })
    }

    /// Validates the expiry option, which Valkey does only after it has checked the key.
    pub(super) fn expiry(
        &self,
        now: UnixMillis,
        command: &'static str,
    ) -> Result<Expiry, BadArgument> {
        match self.expiry {
            RawExpiry::At(unit, text) => parse_time(text, unit, now, command).map(Expiry::At),
            other => other.validate(command, now),
        }
    }
}

/// Parses an expire time of a field into a Unix time. Unlike that of a key, it may be zero.
#[inline]
pub(super) fn parse_time(
    text: &[u8],
    unit: ExpiryUnit,
    now: UnixMillis,
    command: &'static str,
) -> Result<UnixMillis, BadArgument> {
    match text {
        b"0" => Ok(UnixMillis(unit.unix_millis(0, now).unwrap_or(0) as u64)),
        _ => parse_expire_time(text, unit, now, command),
    }
}

/// Sets a condition, unless its opposite was given.
fn require(condition: &mut Option<bool>, exists: bool) -> Result<(), BadArgument> {
    if *condition.get_or_insert(exists) == exists { Ok(()) } else { Err(BadArgument::Syntax) }
}
