//! JSON.GET and JSON.MGET.

use std::collections::BTreeSet;

use piccolo_json::{
    Budget, DEPTH_MAX, Format, Matches, Path, Value, WorkError, is_legacy_path, write_string,
};
use piccolo_resp::{Args, Reply};
use piccolo_store::collection::CollectionError;
use piccolo_store::keyspace::Keyspace;
use smallvec::SmallVec;

use super::arguments::LEGACY_ROOT;
use super::reply::{Encoding, Limit, append_array};
use super::stored;
use crate::arguments::is_keyword;
use crate::bad_argument::BadArgument;
use crate::bad_argument::json::BadJson;
use crate::call::{Call, HandlerResult, run_or_write_error};
use crate::key_at;
use crate::multi_key::unchecked_bytes_max;

/// `key [INDENT text] [NEWLINE text] [SPACE text] [FORMAT name] [path ...]`
pub(super) fn get(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let Call { args, key, ref mut keyspace, ref mut reply } = *call;
    let Options { paths, format, encoding } = Options::parse(args, reply.resp3())?;
    let (budget, unchecked_bytes_max) =
        (&mut stored::budget(keyspace), unchecked_bytes_max(keyspace));
    let Some(document) = stored::read(keyspace, key)? else {
        reply.null();
        return Ok(());
    };
    let (root, limit) = (document.root(), Limit::of(reply));
    if encoding != Encoding::Text {
        return write_expanded(root, &paths, encoding, (budget, unchecked_bytes_max), reply);
    }
    let mut text = Vec::new();
    if let [path] = paths[..] {
        let path = Path::parse(path)?;
        let found = Found::at(&path, path.is_legacy(), root, budget)?;
        let found = found.ok_or(BadJson::NoMatch)?;
        if format.is_compact() {
            return found.write(limit, reply);
        }
        limit.check(reply, found.text_bytes())?;
        found.append(&mut text);
    } else {
        let check_size = |bytes| limit.check(reply, bytes);
        append_by_path(root, &paths, (budget, unchecked_bytes_max), &mut text, check_size)?;
    }
    if format.is_compact() {
        reply.bulk(&text);
    } else {
        let bytes = format.formatted_bytes(&text, limit.bytes_max);
        let bytes = bytes.or(Err(BadJson::ReplyTooLong(limit.bytes_max)))?;
        reply.bulk_from(bytes, |out| format.append(&text, out));
    }
    Ok(())
}

/// `key [key ...] path`. As in Redis, a key of another type or an invalid path reads as null.
pub(super) fn get_many(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    run_or_write_error(reply, |reply| {
        let (limit, path) = (Limit::of(reply), Path::parse(args.get(args.len() - 1)));
        let budget = (&mut stored::budget(keyspace), unchecked_bytes_max(keyspace));
        reply.array(args.len() - 2);
        limit.write_each(1..args.len() - 1, budget, reply, |index, budget, reply| {
            budget.start_document();
            let key = key_at(args, keyspace, index);
            let document = match stored::read(keyspace, key) {
                Err(BadArgument::Collection(CollectionError::WrongType)) => None,
                other => other?,
            };
            if let (Some(document), Ok(path)) = (document, &path)
                && let Some(found) = Found::at(path, path.is_legacy(), document.root(), budget)?
            {
                found.write(limit, reply)?;
            } else {
                reply.null();
            }
            Ok(())
        })
    });
}

struct Options<'a> {
    paths: SmallVec<[&'a [u8]; 1]>,
    format: Format<'a>,
    encoding: Encoding,
}

impl<'a> Options<'a> {
    fn parse(args: &Args<'a>, resp3: bool) -> Result<Self, BadArgument> {
        let (mut paths, mut encoding) = (SmallVec::new(), Encoding::Text);
        let [mut indent, mut newline, mut space] = [&b""[..]; 3];
        let mut words = args.iter().skip(2);
        while let Some(word) = words.next() {
            let mut value = || words.next().ok_or(BadArgument::Arity("json.get"));
            if is_keyword(word, "indent") {
                indent = value()?;
            } else if is_keyword(word, "newline") {
                newline = value()?;
            } else if is_keyword(word, "space") {
                space = value()?;
            } else if is_keyword(word, "format") {
                if !resp3 && paths.is_empty() {
                    return Err(BadJson::FormatInResp2.into());
                }
                let named = Encoding::parse(value()?, b"STRING")?;
                encoding = if resp3 { named } else { Encoding::Text };
            } else if !is_keyword(word, "noescape") {
                paths.push(word);
            }
        }
        if paths.is_empty() {
            paths.push(LEGACY_ROOT);
        }
        Ok(Self { paths, format: Format::new(indent, newline, space), encoding })
    }
}

/// What one path returns.
enum Found<'a> {
    First(Value<'a>),
    All(Matches<'a>),
}

impl<'a> Found<'a> {
    fn at(
        path: &Path<'_>,
        only_first: bool,
        root: Value<'a>,
        budget: &mut Budget,
    ) -> Result<Option<Self>, WorkError> {
        Ok(if only_first {
            path.first(root, budget)?.map(Self::First)
        } else {
            Some(Self::All(path.select(root, budget)?))
        })
    }

    fn text_bytes(&self) -> usize {
        match self {
            Self::First(value) => value.text_bytes(),
            Self::All(all) => "[]".len() + all.len().saturating_sub(1) + total_bytes(all),
        }
    }

    fn append(&self, out: &mut Vec<u8>) {
        match self {
            Self::First(value) => value.write(out),
            Self::All(all) => append_array(all, out, |value, out| value.write(out)),
        }
    }

    fn write(&self, limit: Limit, reply: &mut Reply<'_>) -> HandlerResult {
        let bytes = self.text_bytes();
        limit.check(reply, bytes)?;
        reply.bulk_from(bytes, |out| self.append(out));
        Ok(())
    }
}

fn total_bytes(values: &[Value<'_>]) -> usize {
    values.iter().map(|value| value.text_bytes()).sum()
}

/// Appends an object with a member for each path. As in Redis, invalid paths are left out.
fn append_by_path(
    root: Value<'_>,
    paths: &[&[u8]],
    (budget, mut unchecked_bytes_max): (&mut Budget, usize),
    out: &mut Vec<u8>,
    check_size: impl Fn(usize) -> HandlerResult,
) -> HandlerResult {
    let only_first = paths.iter().all(|path| is_legacy_path(path));
    let mut seen = BTreeSet::new();
    let distinct: SmallVec<[_; 8]> = paths.iter().filter(|path| seen.insert(**path)).collect();
    let parsed = |from: usize| {
        distinct[from..]
            .iter()
            .zip(from..)
            .filter_map(|(path, at)| Some((Path::parse(path).ok()?, at)))
    };
    let find = |path: &Path<'_>, budget: &mut Budget| {
        Found::at(path, only_first, root, budget)?.ok_or(BadArgument::from(BadJson::NoMatch))
    };
    out.push(b'{');
    for (index, (path, at)) in parsed(0).enumerate() {
        let found = find(&path, budget)?;
        let mut bytes = out.len() + found.text_bytes();
        check_size(bytes)?;
        if bytes > unchecked_bytes_max {
            let trial = &mut budget.for_trial();
            for (later, _) in parsed(at + 1) {
                bytes += find(&later, trial)?.text_bytes();
                check_size(bytes)?;
            }
            unchecked_bytes_max = usize::MAX;
        }
        if index > 0 {
            out.push(b',');
        }
        write_string(path.as_str(), out);
        out.push(b':');
        found.append(out);
    }
    out.push(b'}');
    Ok(())
}

/// Writes an array of the matches of each path.
fn write_expanded(
    root: Value<'_>,
    paths: &[&[u8]],
    encoding: Encoding,
    budget: (&mut Budget, usize),
    reply: &mut Reply<'_>,
) -> HandlerResult {
    let limit = Limit::of(reply);
    reply.array(paths.len());
    limit.write_each(paths.iter(), budget, reply, |path, budget, reply| {
        let matches = Path::parse(path).map_or(Ok(Matches::new()), |it| it.select(root, budget))?;
        limit.check(reply, total_bytes(&matches))?;
        if encoding == Encoding::Expanded {
            matches.iter().try_for_each(|value| budget.spend_on_decoding(*value, DEPTH_MAX))?;
        }
        reply.array(matches.len());
        for value in matches {
            encoding.write(value, reply);
            limit.check(reply, 0)?;
        }
        Ok(())
    })
}
