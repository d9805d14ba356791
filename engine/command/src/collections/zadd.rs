//! ZADD and ZINCRBY.

use piccolo_resp::Args;
use piccolo_store::collection::{Editor, Kind};
use smallvec::SmallVec;

use super::score;
use crate::arguments::match_keyword;
use crate::bad_argument::BadArgument;
use crate::call::{Call, HandlerResult};

/// `key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]`
pub(super) fn zadd(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    add_members(call, ZaddOptions::default())
}

/// The keyspace event of ZADD, which depends on INCR.
pub(super) fn zadd_event_name(args: &Args<'_>) -> &'static str {
    let mut flags = ZaddOptions::default();
    args.iter().skip(2).all(|word| flags.parse_option(word));
    if flags.is_increment { "zincr" } else { "zadd" }
}

/// `key increment member`
pub(super) fn zincrby(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    add_members(call, ZaddOptions { is_increment: true, ..ZaddOptions::default() })
}

/// Parses further options into `flags`, validates all scores, and then applies them. Replies with
/// the number of members added (with CH, also changed), or with INCR the new score or null.
fn add_members(call: &mut Call<'_, '_, '_>, mut flags: ZaddOptions) -> HandlerResult {
    let args = call.args;
    let first = 2 + args.iter().skip(2).take_while(|word| flags.parse_option(word)).count();
    flags.check(args.len() - first)?;
    let pairs: SmallVec<[_; 4]> = (first..args.len())
        .step_by(2)
        .map(|at| Some((score::parse(args.get(at))?, args.get(at + 1))))
        .collect::<Option<_>>()
        .ok_or(BadArgument::NotAFloat)?;
    call.keyspace.alter(call.key, Kind::SortedSet, |set| {
        if flags.is_increment {
            call.reply.double_or_null(flags.increment(set, pairs[0])?);
        } else {
            call.reply.count(pairs.iter().filter(|pair| flags.set_score(set, **pair)).count());
        }
        Ok(())
    })?
}

/// The options of ZADD.
#[derive(Clone, Copy, Default)]
pub(crate) struct ZaddOptions {
    only_new: bool,
    only_present: bool,
    only_greater: bool,
    only_less: bool,
    /// CH: the reply counts members whose score changed as well as new ones.
    reports_changed_count: bool,
    is_increment: bool,
}

impl ZaddOptions {
    /// Sets the option that `word` names. Returns false if `word` is not an option.
    pub(crate) fn parse_option(&mut self, word: &[u8]) -> bool {
        let options = [
            ("nx", &mut self.only_new),
            ("xx", &mut self.only_present),
            ("gt", &mut self.only_greater),
            ("lt", &mut self.only_less),
            ("ch", &mut self.reports_changed_count),
            ("incr", &mut self.is_increment),
        ];
        match_keyword(word, options).map(|is_set| *is_set = true).is_ok()
    }

    /// Checks that the options are compatible with each other and with the number of arguments that
    /// follow them.
    pub(crate) fn check(self, argument_count: usize) -> HandlerResult {
        if argument_count == 0 || !argument_count.is_multiple_of(2) {
            Err(BadArgument::Syntax)
        } else if self.only_new && self.only_present {
            Err(BadArgument::XxWithNx)
        } else if u8::from(self.only_new) + u8::from(self.only_greater) + u8::from(self.only_less)
            > 1
        {
            Err(BadArgument::GtLtNx)
        } else if self.is_increment && argument_count > 2 {
            Err(BadArgument::SeveralIncrements)
        } else {
            Ok(())
        }
    }

    /// Whether NX, XX, GT and LT permit the score `new`. `old` is `None` for a new member, which
    /// only XX forbids.
    fn allows(self, old: Option<f64>, new: f64) -> bool {
        old.map_or(!self.only_present, |old| {
            !(self.only_new || self.only_greater && new <= old || self.only_less && new >= old)
        })
    }

    /// Sets the member's score if the options allow it. Returns whether it counts in the reply: the
    /// member is new or, with CH, its score changed.
    pub(crate) fn set_score(self, set: &mut Editor<'_>, (score, member): (f64, &[u8])) -> bool {
        let has_conditions =
            self.only_new || self.only_present || self.only_greater || self.only_less;
        if has_conditions && !self.allows(set.read().score(member), score) {
            return false;
        }
        let old = set.set_score(member, score);
        old.is_none() || self.reports_changed_count && old != Some(score)
    }

    /// Adds `by` to the member's score, 0 for a new member. Returns the new score, or `None` if the
    /// options forbid the update. Fails if the sum is NaN.
    fn increment(
        self,
        set: &mut Editor<'_>,
        (by, member): (f64, &[u8]),
    ) -> Result<Option<f64>, BadArgument> {
        let old = set.read().score(member);
        let new = old.map_or(by, |old| old + by);
        if !self.allows(old, new) {
            return Ok(None);
        }
        if new.is_nan() {
            return Err(BadArgument::ScoreNotANumber);
        }
        set.set_score(member, new);
        Ok(Some(new))
    }
}
