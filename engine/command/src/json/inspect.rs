//! The reads that describe each match of a path. In Redis, they all differ in their replies when
//! there is nothing to describe.

use piccolo_json::{Budget, DEPTH_MAX, Path, Type, Value, WorkError, is_legacy_path};
use piccolo_resp::Reply;

use super::arguments::{nearest_index, parse_index, parse_operand, path_at, resolve_index};
use super::arrays::NOT_AN_ARRAY;
use super::reply::{Encoding, Limit};
use super::stored;
use crate::bad_argument::BadArgument;
use crate::bad_argument::json::BadJson;
use crate::call::{Call, HandlerResult};
use crate::key_at;
use crate::multi_key::unchecked_bytes_max;

const NOT_AN_OBJECT: BadJson = BadJson::NoMatchOr("not an object");
const NULL: Fallback = Ok(|reply| reply.bulk_or_null(None));

const USUAL: Query = Query {
    path_index: 2,
    without_key: Err(BadJson::NoKey),
    legacy_without_key: NULL,
    legacy_needs_match: true,
    only: None,
    decoded_levels: None,
};

/// `key [path]`
pub(super) fn value_type(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    if call.reply.resp3() {
        call.reply.array(1);
    }
    Query { without_key: NULL, legacy_needs_match: false, ..USUAL }.run(call, &|value, reply| {
        reply.bulk(match value.value_type() {
            Type::Null => b"null",
            Type::Boolean => b"boolean",
            Type::Integer => b"integer",
            Type::Float => b"number",
            Type::String => b"string",
            Type::Array => b"array",
            Type::Object => b"object",
        });
    })
}

/// `key [path]`
pub(super) fn resp(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let query = Query { without_key: NULL, decoded_levels: Some(DEPTH_MAX), ..USUAL };
    query.run(call, &|value, reply| Encoding::Tagged.write(value, reply))
}

/// `MEMORY key [path]`
pub(super) fn memory(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    call.key = key_at(call.args, call.keyspace, 2);
    let query = Query {
        path_index: 3,
        without_key: Ok(|reply| reply.array(0)),
        legacy_without_key: Ok(|reply| reply.integer(0)),
        ..USUAL
    };
    query.run(call, &|value, reply| reply.count(value.text_bytes()))
}

/// `key [path]`: the length in bytes.
pub(super) fn string_len(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let only = Some((Type::String, BadJson::Expected("string")));
    let query = Query { only, decoded_levels: Some(1), ..USUAL };
    query.run(call, &|value, reply| reply.count(value.string_bytes().unwrap_or(0)))
}

/// `key [path]`
pub(super) fn array_len(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    Query { only: Some((Type::Array, NOT_AN_ARRAY)), ..USUAL }.run(call, &write_child_count)
}

/// `key path value [start [stop]]`. `stop` is exclusive, and 0 stands for the end.
pub(super) fn array_index(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let wanted = parse_operand(call.args.get(3))?;
    let bound = |index| call.args.iter().nth(index).map_or(Ok(0), parse_index);
    let (wanted, start, stop) = (wanted.root(), bound(4)?, bound(5)?);
    if call.args.len() > 6 {
        return Err(BadArgument::Arity("json.arrindex"));
    }
    let query = Query {
        without_key: Err(BadJson::NoMatch),
        legacy_without_key: Err(BadJson::NoMatch),
        only: Some((Type::Array, BadJson::Expected("array"))),
        ..USUAL
    };
    query.run_with_budget(call, &|array, budget, reply| {
        let len = array.child_count().unwrap_or(0);
        let start = nearest_index(start, len);
        let end = if stop == 0 { len } else { resolve_index(stop, len) };
        reply.integer(array.index_of(wanted, start..end, budget)?.map_or(-1, |it| it as i64));
        Ok(())
    })
}

/// `key [path]`
pub(super) fn object_len(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let only = Some((Type::Object, BadJson::Expected("object")));
    let query = Query { only, without_key: Err(NOT_AN_OBJECT), legacy_needs_match: false, ..USUAL };
    query.run(call, &write_child_count)
}

/// `key [path]`
pub(super) fn object_names(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let only = Some((Type::Object, NOT_AN_OBJECT));
    Query { only, legacy_needs_match: false, decoded_levels: Some(1), ..USUAL }.run(
        call,
        &|object, reply| {
            reply.array(object.child_count().unwrap_or(0));
            object.members().for_each(|(name, _)| reply.bulk(name.as_bytes()));
        },
    )
}

fn write_child_count(value: Value<'_>, reply: &mut Reply<'_>) {
    reply.count(value.child_count().unwrap_or(0));
}

/// Writes the reply for one value.
type Describe<'a> = &'a dyn Fn(Value<'_>, &mut Budget, &mut Reply<'_>) -> Result<(), WorkError>;

/// A fixed reply.
type Fallback = Result<fn(&mut Reply<'_>), BadJson>;

struct Query {
    path_index: usize,
    without_key: Fallback,
    legacy_without_key: Fallback,
    /// Whether a legacy path that is invalid or has no match gets an error, and not null.
    legacy_needs_match: bool,
    /// The type that is described. Any other gets null, or with a legacy path this error.
    only: Option<(Type, BadJson)>,
    /// How many levels below a value its description decodes, if it reads the text at all.
    decoded_levels: Option<usize>,
}

impl Query {
    fn run(
        self,
        call: &mut Call<'_, '_, '_>,
        describe: &dyn Fn(Value<'_>, &mut Reply<'_>),
    ) -> HandlerResult {
        let levels = self.decoded_levels;
        self.run_with_budget(call, &|value, budget, reply| {
            if let Some(levels) = levels {
                budget.spend_on_decoding(value, levels)?;
            }
            describe(value, reply);
            Ok(())
        })
    }

    fn run_with_budget(self, call: &mut Call<'_, '_, '_>, describe: Describe<'_>) -> HandlerResult {
        let Call { args, key, ref mut keyspace, ref mut reply } = *call;
        let (word, limit) = (path_at(args, self.path_index), Limit::of(reply));
        let (budget, unchecked_bytes_max) =
            (&mut stored::budget(keyspace), unchecked_bytes_max(keyspace));
        match (stored::read(keyspace, key)?, Path::parse(word)) {
            (None, _) if is_legacy_path(word) => self.legacy_without_key?(reply),
            (None, _) => self.without_key?(reply),
            (_, Err(_)) if is_legacy_path(word) && !self.legacy_needs_match => reply.null(),
            (Some(document), Ok(path)) if path.is_legacy() => {
                match path.first(document.root(), budget)? {
                    Some(value) => {
                        self.check_type(value)?;
                        describe(value, budget, reply)?;
                    }
                    None if self.legacy_needs_match => return Err(BadJson::NoMatch.into()),
                    None => reply.null(),
                }
            }
            (Some(document), path) => {
                self.write_all(
                    document.root(),
                    &path?,
                    describe,
                    (budget, unchecked_bytes_max),
                    reply,
                )?;
            }
        }
        limit.check(reply, 0)
    }

    fn write_all(
        &self,
        root: Value<'_>,
        path: &Path<'_>,
        describe: Describe<'_>,
        (budget, unchecked_bytes_max): (&mut Budget, usize),
        reply: &mut Reply<'_>,
    ) -> HandlerResult {
        let (matches, limit) = (path.select(root, budget)?, Limit::of(reply));
        reply.array(matches.len());
        let matches = matches.iter().copied();
        limit.write_each(matches, (budget, unchecked_bytes_max), reply, |value, budget, reply| {
            match self.check_type(value) {
                Ok(()) => describe(value, budget, reply)?,
                Err(_) => reply.null(),
            }
            Ok(())
        })
    }

    fn check_type(&self, value: Value<'_>) -> Result<(), BadJson> {
        match &self.only {
            Some((only, error)) if value.value_type() != *only => Err(error.clone()),
            _ => Ok(()),
        }
    }
}
