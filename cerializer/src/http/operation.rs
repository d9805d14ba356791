//! One operation on one key: an item of a batch, a line of an import, or `?op=`.

use std::borrow::Cow;

use hyper::Request;
use piccolo_schema::database::Database;
use piccolo_schema::kv::{Condition, Expiry, Set, Value};

use super::condition::Conditions;
use super::long_value::LongValue;
use super::problem::{Kind, Problem};
use super::query::{self, BadQuery};
use super::{route, ttl};
use crate::key::Key;

/// A key and the action to apply to it.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Operation<'a> {
    /// The key's database.
    pub(crate) database: Database,
    /// The key's bytes.
    pub(crate) key: Cow<'a, [u8]>,
    /// The action to apply.
    pub(crate) action: Action<'a>,
}

/// An atomic action on a key.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Action<'a> {
    /// Reads.
    Get,
    /// Reads and deletes.
    GetDelete(Condition),
    /// Stores a value.
    Put(Cow<'a, [u8]>, Box<Put>, Condition),
    /// Stores a value that is too long to be copied, and is decoded from its JSON chunk by chunk.
    PutLong(Box<LongValue<'a>>, Box<Put>, Condition),
    /// Deletes.
    Delete(Condition),
    /// Adds to an integer.
    Increment(i64),
    /// Adds bytes at the end.
    Append(Cow<'a, [u8]>),
    /// Sets or removes the expiry.
    Expire(Expiry, Condition),
}

/// The expiry and metadata to store with a value.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Put {
    /// When the entry expires.
    pub(crate) expiry: Expiry,
    /// Content type and encoding: see [`super::meta`].
    pub(crate) meta: bytes::Bytes,
}

impl Put {
    /// Builds the native request that stores `value`.
    pub(crate) fn set<'a>(&'a self, value: Value<'a>, condition: Condition) -> Set<'a> {
        Set { value, condition, expiry: self.expiry, meta: &self.meta }
    }
}

impl<'a> Operation<'a> {
    /// Parses `POST /v1/kv/KEY?op=`.
    ///
    /// # Errors
    ///
    /// The operation is unknown, or the request has an argument that the operation would ignore.
    pub(crate) fn of<B>(request: &Request<B>, body: &'a [u8]) -> Result<Self, Problem> {
        let key = route::key(request.uri().path());
        let key = key.map_err(|error| Problem::new(Kind::BadKey, error))?;
        let [op, by, ttl] = query::parse(request.uri().query(), ["op", "by", "ttl"])?;
        let op = op.as_deref().unwrap_or_default();
        let action = match (op, by.as_deref(), ttl.as_deref(), body, condition(request)?) {
            (b"incr", by, None, [], Condition::Always) => Action::Increment(parse_increment(by)?),
            (b"append", None, None, _, Condition::Always) => Action::Append(body.into()),
            (b"expire", None, Some(ttl), [], condition) => Action::Expire(expiry(ttl)?, condition),
            (b"persist", None, None, [], condition) => Action::Expire(Expiry::Never, condition),
            (b"getdel", None, None, [], condition) => Action::GetDelete(condition),
            _ => return Err(Problem::bad_request(usage_hint_for_op(op))),
        };
        Ok(Self { database: key.database, key: Cow::Owned(key.name.into()), action })
    }

    /// Its key, with the database.
    pub(crate) fn target(&self) -> Key<'_> {
        Key { database: self.database, name: &self.key }
    }

    /// The length of the value that it writes; 0 if it has none.
    pub(crate) fn value_bytes(&self) -> usize {
        match &self.action {
            Action::Put(value, ..) | Action::Append(value) => value.len(),
            Action::PutLong(value, ..) => value.bytes(),
            _ => 0,
        }
    }
}

/// Parses the value of `?ttl=`.
///
/// # Errors
///
/// `text` is not a valid time to live.
pub(crate) fn expiry(text: &[u8]) -> Result<Expiry, Problem> {
    let bad = |error| Problem::bad_request(format!("ttl={:?}: {error}", query::shown(text)));
    ttl::parse(text).map(Expiry::InMs).map_err(bad)
}

/// Parses the value of `?missing=`.
pub(crate) fn allows_missing(value: Option<&[u8]>) -> Result<bool, BadQuery> {
    match value {
        None | Some(b"ok") => Ok(value.is_some()),
        Some(other) => {
            let (name, given) = ("missing", query::shown(other));
            Err(BadQuery::Value { name, given, wanted: "write ok, or omit it" })
        }
    }
}

/// The precondition of a POST: `Always`, or `If-Match` with `*` or one tag. Any other is a 400.
fn condition<B>(request: &Request<B>) -> Result<Condition, Problem> {
    let conditions = Conditions::of_request(request)?;
    let detail = "the only precondition that POST supports is If-Match with * or one ETag";
    let single = conditions.single().filter(|condition| *condition != Condition::Absent);
    single.ok_or_else(|| Problem::bad_request(detail))
}

/// Parses `?by=`; 1 if it is absent.
fn parse_increment(by: Option<&[u8]>) -> Result<i64, Problem> {
    let by = query::shown(by.unwrap_or(b"1"));
    by.parse().map_err(|_| Problem::bad_request(format!("by={by:?}: write a whole number")))
}

fn usage_hint_for_op(op: &[u8]) -> &'static str {
    match op {
        b"incr" => "op=incr takes by=NUMBER, and no ttl, body or condition",
        b"decr" => "write op=incr&by=-1",
        b"append" => "op=append takes a body, and no other parameter or condition",
        b"expire" => "op=expire needs a ttl, such as ttl=60s, and takes no by or body",
        b"persist" | b"getdel" => "this operation takes no other parameter, and no body",
        _ => "set ?op= to incr, append, expire, persist or getdel; use PUT to store a value",
    }
}
