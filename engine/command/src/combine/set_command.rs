//! An intersection, union or difference, for a coordinator that reads its sources in pages.

use std::ops::Range;

use piccolo_resp::{Args, Reply, number};
use piccolo_store::collection::{Collection, Element, Kind};

use super::algebra::{Operator, Scoring, nan_to_zero};
use super::sorted_sets::parse_options;
use crate::Command;
use crate::arguments::limit;
use crate::call::run_or_write_error;
use crate::collections::reply_format::ReplyFormat;
use crate::collections::sets::INTSET_ENTRIES_MAX;
use crate::key_spec::keys_after_count;
use crate::spec::{Flags, Group};

/// The parsed arguments of such a command. Sources are numbered from 0.
#[derive(Debug)]
pub struct SetCommand {
    /// How it combines its sources.
    pub operator: Operator,
    /// The type of the result.
    pub kind: Kind,
    /// The argument indices of the sources.
    pub sources: Range<usize>,
    /// For SINTERCARD and ZINTERCARD: the count at which they stop.
    pub count_max: Option<usize>,
    scoring: Scoring,
    format: ReplyFormat,
}

impl SetCommand {
    /// `None` for another command, or for arguments that it cannot read. Only the command's handler
    /// finds all errors.
    pub fn parse(command: &Command, args: &Args<'_>) -> Option<Self> {
        let (kind, mut format) = match command.group.layout() {
            Group::Set => (Kind::Set, ReplyFormat::SET),
            Group::SortedSet => (Kind::SortedSet, ReplyFormat::NAMES),
            _ => return None,
        };
        let (operator, only_counts) = match &command.name[1..] {
            "intercard" => (Operator::Intersection, true),
            "inter" | "interstore" => (Operator::Intersection, false),
            "union" | "unionstore" => (Operator::Union, false),
            "diff" | "diffstore" => (Operator::Difference, false),
            _ => return None,
        };
        let first = 1 + usize::from(command.is_write());
        let sources = if command.flags.contains(Flags::MOVABLEKEYS) {
            keys_after_count(args, first)?
        } else {
            first..args.len()
        };
        let mut options = args.iter().skip(sources.end);
        let count_max = if only_counts { Some(limit(&mut options).ok()?) } else { None };
        let scoring = parse_options(operator, sources.len(), options, Some(&mut format)).ok()?;
        Some(Self { operator, kind, sources, count_max, scoring, format })
    }

    /// A member's score after it is found as `element` in a source of this number and kind.
    /// `earlier` is its score from the shorter sources.
    pub fn score(
        &self,
        earlier: Option<f64>,
        (source, kind): (usize, Kind),
        element: Element<'_>,
    ) -> f64 {
        let (weight, aggregate) = (self.scoring.weights[source], self.scoring.aggregate);
        let own = aggregate.weighted_score(kind, weight, element);
        match (earlier, self.operator) {
            (None, _) => nan_to_zero(own),
            (Some(score), Operator::Union) => aggregate.combine_scores(score, nan_to_zero(own)),
            (Some(score), _) => aggregate.combine_scores(score, own),
        }
    }

    /// Whether the result differs little from this source, which has `len` of the `total_len`
    /// members of all sources.
    pub fn keeps_most_of(&self, source: usize, len: usize, total_len: usize) -> bool {
        self.operator.keeps_most_of(source, len, total_len)
            && self.scoring.aggregate.keeps_scores(self.scoring.weights[source])
    }

    /// Replies with the members of the result.
    pub fn write_members(&self, result: Collection<'_>, reply: &mut Reply<'_>) {
        run_or_write_error(reply, |reply| {
            if self.kind != Kind::Set || result.len() > INTSET_ENTRIES_MAX {
                return self.format.write(result.iter(), reply);
            }
            let mut members: Vec<_> = result.iter().collect();
            members.sort_by_cached_key(|it| (number::parse_i64(it.name), it.name));
            self.format.write(members.into_iter(), reply)
        });
    }
}
