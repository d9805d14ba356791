//! Values of documents as replies. A path can match a value many times, so each reply is bounded.

use piccolo_json::{Budget, Number, Type, Value};
use piccolo_resp::reply::{REPLY_BYTES_MAX, Reply};

use crate::bad_argument::json::BadJson;
use crate::call::HandlerResult;

/// How a value is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    /// JSON in a bulk string.
    Text,
    /// `FORMAT EXPAND1`: RESP3 types for numbers, booleans and null, and otherwise text.
    Scalars,
    /// `FORMAT EXPAND`: RESP3 types at every depth.
    Expanded,
    /// JSON.RESP: as in RESP2, where arrays and objects start with their opening bracket.
    Tagged,
}

impl Encoding {
    /// Parses the value of FORMAT. Commands differ in their name for [`Self::Text`].
    pub(super) fn parse(word: &[u8], text_name: &[u8]) -> Result<Self, BadJson> {
        match word {
            b"EXPAND" => Ok(Self::Expanded),
            b"EXPAND1" => Ok(Self::Scalars),
            _ if word == text_name => Ok(Self::Text),
            _ => Err(BadJson::ReplyFormat),
        }
    }

    pub(super) fn write(self, value: Value<'_>, reply: &mut Reply<'_>) {
        let count = || value.child_count().unwrap_or(0);
        match (self, value.value_type()) {
            (Self::Text, _) | (Self::Scalars, Type::String | Type::Array | Type::Object) => {
                reply.bulk_from(value.text_bytes(), |out| value.write(out));
            }
            (_, Type::Null | Type::Integer | Type::Float) => write_number(value.as_number(), reply),
            (Self::Tagged, Type::Boolean) => {
                reply.status(boolean_text(value.as_bool() == Some(true)));
            }
            (_, Type::Boolean) => reply.boolean(value.as_bool() == Some(true)),
            (_, Type::String) => reply.bulk(value.as_str().unwrap_or_default().as_bytes()),
            (_, Type::Array) => {
                reply.array(count() + usize::from(self == Self::Tagged));
                if self == Self::Tagged {
                    reply.status("[");
                }
                value.children().for_each(|element| self.write(element, reply));
            }
            (_, Type::Object) => {
                if self == Self::Tagged {
                    reply.array(1 + 2 * count());
                    reply.status("{");
                } else {
                    reply.map(count());
                }
                value.members().for_each(|(name, member)| self.write(member, reply.field(&name)));
            }
        }
    }
}

/// The size limit of one reply.
#[derive(Clone, Copy)]
pub(super) struct Limit {
    start: usize,
    pub(super) bytes_max: usize,
}

impl Limit {
    /// The usual limit, for a reply of which nothing is written yet.
    pub(super) fn of(reply: &Reply<'_>) -> Self {
        Self::new(reply, REPLY_BYTES_MAX)
    }

    pub(super) fn new(reply: &Reply<'_>, bytes_max: usize) -> Self {
        Self { start: reply.written(), bytes_max: reply.budget(bytes_max) }
    }

    /// Checks that the reply so far has room for `bytes` more.
    pub(super) fn check(self, reply: &Reply<'_>, bytes: usize) -> HandlerResult {
        if reply.written() - self.start + bytes > self.bytes_max {
            return Err(BadJson::ReplyTooLong(self.bytes_max).into());
        }
        Ok(())
    }

    /// Writes each item, and checks the size. Before the reply outgrows `unchecked_bytes_max`, the
    /// remaining items are written and dropped one by one, so that a refusal takes little memory.
    pub(super) fn write_each<T>(
        self,
        mut items: impl Iterator<Item = T> + Clone,
        (budget, mut unchecked_bytes_max): (&mut Budget, usize),
        reply: &mut Reply<'_>,
        mut write: impl FnMut(T, &mut Budget, &mut Reply<'_>) -> HandlerResult,
    ) -> HandlerResult {
        while let Some(item) = items.next() {
            write(item, budget, reply)?;
            self.check(reply, 0)?;
            let end = reply.written();
            if end - self.start > unchecked_bytes_max {
                let (mut trial, mut later_bytes) = (budget.for_trial(), 0);
                for item in items.clone() {
                    write(item, &mut trial, reply)?;
                    later_bytes += reply.written() - end;
                    reply.truncate(end);
                    self.check(reply, later_bytes)?;
                }
                unchecked_bytes_max = usize::MAX;
            }
        }
        Ok(())
    }
}

/// Writes the text of a value as the whole reply.
pub(crate) fn write_text(value: Value<'_>, reply: &mut Reply<'_>) -> HandlerResult {
    Limit::of(reply).check(reply, value.text_bytes())?;
    Encoding::Text.write(value, reply);
    Ok(())
}

pub(super) fn write_number(number: Option<Number>, reply: &mut Reply<'_>) {
    match number {
        Some(Number::Integer(integer)) => reply.integer(integer),
        other => reply.double_or_null(other.map(Number::to_f64)),
    }
}

pub(super) fn boolean_text(value: bool) -> &'static str {
    if value { "true" } else { "false" }
}

/// Appends a JSON array.
pub(super) fn append_array<T>(
    items: impl IntoIterator<Item = T>,
    out: &mut Vec<u8>,
    append: impl Fn(T, &mut Vec<u8>),
) {
    out.push(b'[');
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        append(item, out);
    }
    out.push(b']');
}
