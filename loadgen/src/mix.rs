//! Which operations are sent, and in what ratio.

use std::str::FromStr;

/// One kind of operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Op {
    Get,
    Set,
    Increment,
    Delete,
}

impl Op {
    pub(crate) const ALL: [Self; OP_KIND_COUNT] =
        [Self::Get, Self::Set, Self::Increment, Self::Delete];

    /// Its name in `--ratio` and in reports.
    pub(crate) fn name(self) -> &'static str {
        ["get", "set", "incr", "del"][self as usize]
    }
}

/// The number of variants of `Op`.
pub(crate) const OP_KIND_COUNT: usize = 4;

/// A ratio such as `get=9,set=1`, as a table to sample from, with one entry per part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OperationMix {
    /// Each operation, repeated as often as its weight.
    sample_table: Vec<Op>,
}

impl OperationMix {
    /// A mix of only `op`.
    pub(crate) fn only(op: Op) -> Self {
        Self { sample_table: vec![op] }
    }

    #[inline]
    pub(crate) fn pick(&self, random: u64) -> Op {
        pick_from(&self.sample_table, random)
    }

    pub(crate) fn weight_of(&self, op: Op) -> usize {
        self.sample_table.iter().filter(|part| **part == op).count()
    }
}

/// Picks an entry by the upper 32 bits of `random`.
#[inline]
pub(crate) fn pick_from<T: Copy>(table: &[T], random: u64) -> T {
    table[(((random >> 32) * table.len() as u64) >> 32) as usize]
}

impl FromStr for OperationMix {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let indexes = parse_ratio(text, &Op::ALL.map(Op::name))?;
        Ok(Self { sample_table: indexes.into_iter().map(|op| Op::ALL[op]).collect() })
    }
}

/// Parses `NAME=N,...` into indexes of `names`, each repeated as often as its weight.
pub(crate) fn parse_ratio(text: &str, names: &[&str]) -> Result<Vec<usize>, String> {
    let shape = |part: &str| {
        let all = names.join(", ");
        format!("{part:?} is not OP=N: use e.g. {}=9,{}=1 ({all})", names[0], names[1])
    };
    let mut indexes = Vec::new();
    for part in text.split(',') {
        let (name, count) = part.split_once('=').ok_or_else(|| shape(part))?;
        let op = names.iter().position(|known| *known == name).ok_or_else(|| shape(part))?;
        let count: usize = count.parse().map_err(|_| shape(part))?;
        if indexes.len().saturating_add(count) > RATIO_SUM_MAX {
            return Err(format!("the weights must add up to at most {RATIO_SUM_MAX}"));
        }
        indexes.extend(std::iter::repeat_n(op, count));
    }
    if indexes.is_empty() { Err(shape(text)) } else { Ok(indexes) }
}

/// Maximum sum of a ratio's parts. Each takes one byte, so the table fits the L1 cache.
pub(crate) const RATIO_SUM_MAX: usize = 1000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_is_drawn_as_often_as_it_was_given() {
        let mix: OperationMix = "get=9,set=1".parse().unwrap();
        let sets = (0..1000_u64).filter(|at| mix.pick(at * (u64::MAX / 1000)) == Op::Set).count();
        assert!((99..=101).contains(&sets), "{sets} of 1000 are sets");
        assert_eq!(mix.pick(u64::MAX), Op::Set);
    }

    #[test]
    fn an_invalid_ratio_is_refused() {
        for text in ["", "get", "get=", "put=1", "get=-1", "get=0", "get=1001", "get=1;set=1"] {
            assert!(text.parse::<OperationMix>().is_err(), "{text:?} was taken");
        }
        assert!(format!("get=1,set={}", usize::MAX).parse::<OperationMix>().is_err());
    }
}
