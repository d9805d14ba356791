//! The arguments of BF.RESERVE and BF.INSERT. Parsing is as lenient as in Redis, whose replication
//! stream repeats whatever its clients have sent.

use piccolo_resp::Args;
use piccolo_resp::number::parse_i64;
use piccolo_store::bloom_defaults::{self, BloomDefaults};

use super::Bad;
use super::sizing::Parameters;
use crate::arguments::is_keyword;
use crate::bad_argument::BadArgument;
use crate::bad_argument::bloom::Parameter::{self, Capacity, ErrorRate, Expansion};
use crate::collections::score;

/// The largest capacity and expansion (source: redis).
const CAPACITY_MAX: i64 = 1 << 30;
const EXPANSION_MAX: i64 = 1 << 15;

/// The arguments of a command that adds items.
#[derive(Clone, Copy)]
pub(super) struct Insertion {
    /// For an absent key; `None` if the filter must exist.
    pub(super) parameters: Option<Parameters>,
    /// The index of the first argument that is an item.
    pub(super) first_item: usize,
}

impl Insertion {
    pub(super) fn without_options(defaults: BloomDefaults) -> Self {
        Self { parameters: Some(defaults.into()), first_item: 2 }
    }

    /// Parses BF.INSERT. Only the letters that tell its options apart count.
    pub(super) fn parse(args: &Args<'_>, defaults: BloomDefaults) -> Result<Self, BadArgument> {
        const TOO_FEW: BadArgument = BadArgument::Arity("bf.insert");
        let (mut parameters, mut may_create) = (Parameters::from(defaults), true);
        let mut words = args.iter().enumerate().skip(2);
        loop {
            let (_, option) = words.next().ok_or(TOO_FEW)?;
            let mut set_next = |parameter| -> Result<(), BadArgument> {
                let result = set(&mut parameters, parameter, words.next().ok_or(TOO_FEW)?.1);
                result.map_err(|_| Bad::InvalidOption(parameter).into())
            };
            match [0, 1, 2].map(|at| option.get(at).map_or(0, u8::to_ascii_lowercase)) {
                [b'c', ..] => set_next(Capacity)?,
                [b'e', b'r', _] => set_next(ErrorRate)?,
                [b'e', ..] => set_next(Expansion)?,
                [b'n', _, b'c'] => may_create = false,
                [b'n', ..] => parameters.is_non_scaling = true,
                [b'i', ..] => break,
                _ => return Err(Bad::UnknownOption.into()),
            }
        }
        let (first_item, _) = words.next().ok_or(TOO_FEW)?;
        Ok(Self { parameters: may_create.then_some(parameters), first_item })
    }
}

/// Parses BF.RESERVE, which ignores unknown options.
pub(super) fn parse_reserve(
    args: &Args<'_>,
    defaults: BloomDefaults,
) -> Result<Parameters, BadArgument> {
    if args.len() > 7 {
        return Err(BadArgument::Arity("bf.reserve"));
    }
    let find = |option| (4..args.len()).find(|at| is_keyword(args.get(*at), option));
    let is_non_scaling = find("nonscaling").is_some();
    let mut parameters = Parameters { is_non_scaling, ..defaults.into() };
    set(&mut parameters, ErrorRate, args.get(2))?;
    set(&mut parameters, Capacity, args.get(3))?;
    if let Some(at) = find("expansion") {
        let word = args.iter().nth(at + 1).ok_or(Bad::MissingExpansion)?;
        if is_non_scaling && parse_i64(word).is_some_and(|expansion| expansion != 0) {
            return Err(Bad::ExpansionWithoutScaling.into());
        }
        set(&mut parameters, Expansion, word)?;
    }
    Ok(parameters)
}

fn set(parameters: &mut Parameters, parameter: Parameter, word: &[u8]) -> Result<(), Bad> {
    let integer = |min, max| match parse_i64(word).ok_or(Bad::NotANumber(parameter))? {
        number if (min..=max).contains(&number) => Ok(number),
        _ => Err(Bad::OutOfRange(parameter)),
    };
    match parameter {
        Capacity => parameters.capacity = integer(1, CAPACITY_MAX)? as u64,
        Expansion => parameters.expansion = integer(0, EXPANSION_MAX)? as u32,
        ErrorRate => {
            let number = score::parse(word).ok_or(Bad::NotANumber(parameter))?;
            let rate = bloom_defaults::ErrorRate::new(number).ok_or(Bad::OutOfRange(parameter))?;
            parameters.error_rate = rate.into();
        }
    }
    Ok(())
}
