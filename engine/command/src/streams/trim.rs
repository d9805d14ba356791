//! Removing the oldest entries: XTRIM, and the same options of XADD.

use piccolo_resp::Args;
use piccolo_store::keyspace::settings::CommandSettings;

use super::id::Id;
use super::layout::{Stream, StreamEditor, edit_stream};
use super::references::{self, ReferencePolicy};
use crate::arguments::is_keyword;
use crate::bad_argument::streams::BadStreamArgument;
use crate::bad_argument::{BadArgument, parse_integer};
use crate::call::{Call, HandlerResult};

/// Which entries a trim keeps: the newest `MAXLEN`, or those from `MINID` on.
#[derive(Clone, Copy, Debug)]
enum Threshold {
    MaxLen(usize),
    MinId(Id),
}

/// The trimming options of XADD and XTRIM: `[MAXLEN | MINID [= | ~] threshold] [LIMIT count]`,
/// and a [`ReferencePolicy`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Trim {
    threshold: Option<Threshold>,
    /// `~` was given. Less than a batch may stay beyond the threshold, and LIMIT has a default.
    is_approximate: bool,
    /// LIMIT: the most entries that one command removes; 0 means no limit.
    limit: Option<usize>,
    pub(super) policy: Option<ReferencePolicy>,
}

impl Trim {
    /// Parses trimming options from argument `at` on. Returns the index of the first other
    /// argument.
    pub(super) fn parse_options(
        &mut self,
        args: &Args<'_>,
        mut at: usize,
    ) -> Result<usize, BadArgument> {
        while at < args.len() {
            if let (None, Some(policy)) = (self.policy, ReferencePolicy::parse(args.get(at))) {
                (self.policy, at) = (Some(policy), at + 1);
                continue;
            } else if at + 1 == args.len() {
                break;
            }
            let (option, next) = (args.get(at), args.get(at + 1));
            if is_keyword(option, "limit") {
                self.limit = Some(parse_non_negative(next, "LIMIT")?);
            } else if is_keyword(option, "maxlen") || is_keyword(option, "minid") {
                if self.threshold.is_some() {
                    return Err(BadStreamArgument::TwoThresholds.into());
                }
                self.is_approximate = next == b"~";
                at += usize::from(matches!(next, b"~" | b"=") && at + 2 < args.len());
                self.threshold = Some(if is_keyword(option, "maxlen") {
                    Threshold::MaxLen(parse_non_negative(args.get(at + 1), "MAXLEN")?)
                } else {
                    Threshold::MinId(Id::parse(args.get(at + 1))?)
                });
            } else {
                break;
            }
            at += 2;
        }
        Ok(at)
    }

    /// Checks that the options are compatible.
    pub(super) fn check(self, needs_threshold: bool) -> Result<(), BadStreamArgument> {
        match (self.threshold, self.limit) {
            (None, Some(1..)) => {
                Err(BadStreamArgument::LimitWithout("specifying a trimming strategy"))
            }
            (None, _) if needs_threshold => Err(BadStreamArgument::NoThreshold),
            (_, Some(_)) if !self.is_approximate => {
                Err(BadStreamArgument::LimitWithout("the special ~ option"))
            }
            _ => Ok(()),
        }
    }

    /// Trims the stream. Returns the number of entries removed.
    pub(super) fn apply(
        self,
        stream: &mut StreamEditor<'_, '_>,
        settings: &CommandSettings,
    ) -> usize {
        let Some(threshold) = self.threshold else { return 0 };
        let len = stream.as_stream().len();
        let mut surplus = match threshold {
            Threshold::MaxLen(kept) => len.saturating_sub(kept),
            Threshold::MinId(id) => stream.as_stream().count_entries_before(id),
        };
        if self.is_approximate && surplus < len {
            surplus -= surplus % entries_per_batch(stream.as_stream(), len, settings);
        }
        let count =
            match self.limit.or_else(|| self.is_approximate.then(|| default_limit(settings))) {
                Some(limit @ 1..) => surplus.min(limit),
                _ => surplus,
            };
        match self.policy.filter(|_| count > 0).unwrap_or_default() {
            ReferencePolicy::Keep => {}
            ReferencePolicy::Delete => remove_references_to_oldest(stream, count),
            ReferencePolicy::OnlyAcknowledged => return self.remove_acknowledged(stream, count),
        }
        stream.remove_oldest(count);
        count
    }

    /// Removes up to `count` entries, and skips those that a group still needs.
    fn remove_acknowledged(self, stream: &mut StreamEditor<'_, '_>, count: usize) -> usize {
        let last = match self.threshold {
            Some(Threshold::MinId(Id(kept))) => Id(kept.saturating_sub(1)),
            _ => Id::MAX,
        };
        let ids: Vec<_> =
            references::unreferenced_ids(stream.as_stream(), last).take(count).collect();
        stream.remove_entries(ids.iter().copied());
        ids.len()
    }
}

/// The default LIMIT of approximate trimming, in entries (source: redis).
fn default_limit(settings: &CommandSettings) -> usize {
    match settings.stream_batch_entries_max {
        0 => 10_000,
        entries => 100 * entries.min(10_000),
    }
}

/// Approximate trimming removes whole batches with the limits of a node of Redis' radix tree. This
/// goes by the average size of the stream's `len` entries, so that no entry has to be read.
fn entries_per_batch(stream: Stream<'_>, len: usize, settings: &CommandSettings) -> usize {
    let [bytes_max, entries_max] =
        [settings.stream_batch_bytes_max, settings.stream_batch_entries_max]
            .map(|limit| if limit == 0 { usize::MAX } else { limit });
    (bytes_max.saturating_mul(len) / stream.0.uncompressed_bytes()).clamp(1, entries_max)
}

/// As in Redis, the references to entries that were removed earlier stay.
fn remove_references_to_oldest(stream: &mut StreamEditor<'_, '_>, count: usize) {
    let mut ids = stream.as_stream().entries(Id::ALL).take(count).map(|entry| entry.id);
    let first = ids.next().unwrap_or_default();
    let last = ids.last().unwrap_or(first);
    references::remove_from_groups(stream, |stream, group| {
        let pending = stream.pending_in_range(group, None, first..=last).map(|it| it.id);
        pending.filter(|id| stream.entry(*id).is_some()).collect()
    });
}

fn parse_non_negative(word: &[u8], option: &'static str) -> Result<usize, BadArgument> {
    usize::try_from(parse_integer(word)?).map_err(|_| BadStreamArgument::Negative(option).into())
}

pub(super) fn xtrim(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let mut trim = Trim::default();
    if trim.parse_options(call.args, 2)? < call.args.len() {
        return Err(BadArgument::Syntax);
    }
    trim.check(true)?;
    let settings = call.keyspace.settings();
    call.reply.count(edit_stream(call.keyspace, call.key, |stream| trim.apply(stream, settings))?);
    Ok(())
}
