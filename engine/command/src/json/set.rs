//! JSON.SET and JSON.MERGE.

use piccolo_json::{
    Budget, Changes, Edits, List, Matches, Overlay, Path, RemovalOrder, Text, Value, is_root_path,
    relocate,
};
use piccolo_resp::Args;

use super::arguments::parse_value;
use super::precision::Precision;
use super::stored::{self, Change};
use crate::arguments::is_keyword;
use crate::bad_argument::BadArgument;
use crate::bad_argument::json::BadJson;
use crate::call::{Call, HandlerResult};

/// `key path value [NX | XX] [FPHA type]`: replies with null if nothing was set.
pub(super) fn set(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (args, bytes_max) = (call.args, call.keyspace.value_bytes_max());
    let Options { condition, precision } = Options::parse(args, "json.set")?;
    let budget = &mut stored::budget(call.keyspace);
    update(call, |document| {
        let mut new = parse_value(args.get(3))?;
        if let Some(precision) = precision {
            new = precision.round_arrays(&new)?;
        }
        Target::find(document, args.get(2), condition, budget)?.set(new, bytes_max)
    })
}

/// `key path patch`. As in Redis, a patch without a target is stored with its nulls.
pub(super) fn merge(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (args, bytes_max) = (call.args, call.keyspace.value_bytes_max());
    let Options { condition: Condition::Always, precision: None } =
        Options::parse(args, "json.merge")?
    else {
        return Err(BadArgument::Syntax);
    };
    let budget = &mut stored::budget(call.keyspace);
    update(call, |document| {
        let patch = parse_value(args.get(3))?;
        let (list, targets) =
            match (Target::find(document, args.get(2), Condition::Always, budget)?, document) {
                (Target::Root, Some(list)) => (list, [Value::root(list)].into()),
                (Target::Values(list, targets), _) => (list, targets),
                (absent, _) => return absent.set(patch, bytes_max),
            };
        Ok(Change::Edit(merge_each(list, targets, patch.root(), bytes_max, budget)?))
    })
}

/// When a path is set.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    Always,
    IfAbsent,
    IfPresent,
}

/// Where a new value goes.
pub(super) enum Target<'a> {
    Nowhere,
    Root,
    Values(&'a dyn List, Matches<'a>),
    NewMember { list: &'a dyn List, parent: Value<'a>, name: String },
}

impl<'a> Target<'a> {
    pub(super) fn find(
        document: Option<&'a dyn List>,
        path: &[u8],
        condition: Condition,
        budget: &mut Budget,
    ) -> Result<Self, BadArgument> {
        match (document, is_root_path(path), condition) {
            (None, _, Condition::IfPresent) | (Some(_), true, Condition::IfAbsent) => {
                Ok(Self::Nowhere)
            }
            (_, true, _) => Ok(Self::Root),
            (None, ..) => Err(BadJson::NoRoot.into()),
            (Some(list), ..) => Self::below_root(list, &Path::parse(path)?, condition, budget),
        }
    }

    fn below_root(
        list: &'a dyn List,
        path: &Path<'_>,
        condition: Condition,
        budget: &mut Budget,
    ) -> Result<Self, BadArgument> {
        let root = Value::root(list);
        let matches = path.select(root, budget)?;
        budget.spend_on_edits(matches.len())?;
        match (matches.is_empty(), condition) {
            (false, Condition::Always | Condition::IfPresent) => Ok(Self::Values(list, matches)),
            (_, Condition::Always | Condition::IfAbsent) if !path.is_singular() => {
                Err(BadJson::NotSingular.into())
            }
            (false, Condition::IfAbsent) | (true, Condition::IfPresent) => Ok(Self::Nowhere),
            (true, _) => {
                let name = path.last_name().ok_or(BadJson::NoElement)?.to_owned();
                let parent = path.select_parents(root, budget)?.pop();
                Ok(parent.map_or(Self::Nowhere, |parent| Self::NewMember { list, parent, name }))
            }
        }
    }

    /// The change that stores `new` here.
    pub(super) fn set(self, new: Text, bytes_max: usize) -> Result<Change, BadArgument> {
        let mut edits;
        match self {
            Self::Nowhere => return Ok(Change::None),
            Self::NewMember { parent, .. } if !parent.is_object() => return Ok(Change::None),
            Self::Root => return Ok(Change::Put(new)),
            Self::Values(list, values) => {
                edits = Edits::new(list, bytes_max);
                values.iter().for_each(|value| edits.replace(*value, new.root()));
            }
            Self::NewMember { list, parent, name } => {
                edits = Edits::new(list, bytes_max);
                edits.add_member(parent, &name, new.root());
            }
        }
        Ok(Change::Edit(edits.finish()?))
    }
}

/// As in Redis, a target inside another is merged after it, if its location still exists.
fn merge_each(
    list: &dyn List,
    mut targets: Matches<'_>,
    patch: Value<'_>,
    bytes_max: usize,
    budget: &mut Budget,
) -> Result<Changes, BadArgument> {
    let merge_disjoint = |list: &dyn List, targets: &[Value<'_>], budget: &mut Budget| {
        let mut edits = Edits::new(list, bytes_max).with_swap_removal(RemovalOrder::ByCall);
        for target in targets {
            piccolo_json::merge(&mut edits, *target, patch, budget)?;
        }
        Ok::<_, BadArgument>(edits.finish()?)
    };
    targets.sort_unstable_by_key(|value| value.offset());
    targets.dedup_by_key(|value| value.offset());
    if !targets.windows(2).any(|pair| pair[0].contains(pair[1])) {
        return merge_disjoint(list, &targets, budget);
    }
    targets.sort_by_key(|value| value.depth());
    let mut draft = Overlay::new(list);
    for level in targets.chunk_by(|one, next| one.depth() == next.depth()) {
        let level = relocate(Value::root(list), level, Value::root(&draft), budget)?.into_vec();
        let changes = merge_disjoint(&draft, &level, budget)?;
        budget.spend_on_changes(&changes)?;
        changes.apply(&mut draft);
    }
    Ok(draft.changes())
}

/// Applies a change, and replies whether there was one.
fn update(
    call: &mut Call<'_, '_, '_>,
    decide: impl FnOnce(Option<&dyn List>) -> Result<Change, BadArgument>,
) -> HandlerResult {
    stored::update(call.keyspace, call.key, |document| {
        let change = decide(document.map(|it| it as &dyn List))?;
        match change {
            Change::None => call.reply.null(),
            _ => call.reply.ok(),
        }
        Ok(change)
    })
}

struct Options {
    condition: Condition,
    precision: Option<Precision>,
}

impl Options {
    fn parse(args: &Args<'_>, command: &'static str) -> Result<Self, BadArgument> {
        let (mut condition, mut precision) = (Condition::Always, None);
        let mut words = args.iter().skip(4);
        while let Some(word) = words.next() {
            let mut value = || words.next().ok_or(BadArgument::Arity(command));
            if is_keyword(word, "nx") && condition == Condition::Always {
                condition = Condition::IfAbsent;
            } else if is_keyword(word, "xx") && condition == Condition::Always {
                condition = Condition::IfPresent;
            } else if is_keyword(word, "fpha") {
                precision = Some(Precision::parse(value()?)?);
            } else if !is_keyword(word, "format") {
                return Err(BadArgument::Syntax);
            } else if !matches!(value()?, b"JSON" | b"STRING") {
                return Err(BadJson::InputFormat.into());
            }
        }
        Ok(Self { condition, precision })
    }
}
