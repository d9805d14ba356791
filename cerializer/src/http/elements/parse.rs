//! Parses the body of a write to a collection.

use std::borrow::Cow;
use std::fmt;

use piccolo_schema::collection::Kind;
use serde::de::{Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::{ELEMENTS_MAX, Encoding};
use crate::http::base64;
use crate::http::json::{self, Binary, Str};
use crate::http::problem::{self, Problem};

type Decoded<'a> = Result<Cow<'a, [u8]>, &'static str>;

/// The elements in `text`, as [`Kind::width`] strings each. Refuses all that a node would refuse,
/// since the node would have deleted the old elements by then.
pub(crate) fn parse(
    kind: Kind,
    encoding: Encoding,
    text: &[u8],
) -> Result<Vec<Cow<'_, [u8]>>, Problem> {
    let example = match kind {
        Kind::Hash => r#"{"field":"value"}"#,
        Kind::SortedSet => r#"{"member":1.5} or [["member",1.5]]"#,
        _ => r#"["a","b"]"#,
    };
    let Items(items) = json::parse(text, example)?;
    if kind.width() == 1 && !json::is_array(text) {
        return Err(Problem::bad_request(format!(
            "a {} is an array, such as {example}",
            kind.name()
        )));
    }
    if items.len() > ELEMENTS_MAX {
        let detail = format!("more than {ELEMENTS_MAX} elements: add the rest with POST");
        return Err(Problem::new(problem::Kind::BodyTooLarge, detail));
    }
    let mut strings = Vec::with_capacity(items.len() * kind.width());
    for (at, item) in items.into_iter().enumerate() {
        let bad = |why: &str| Problem::bad_request(format!("element {at}: {why}"));
        let (name, value) = match item {
            (Some(name), value) => (name, value),
            (None, pair) if kind.width() == 2 => serde_json::from_str(pair.get())
                .map_err(|_| bad(&format!("not a pair; write JSON such as {example}")))?,
            (None, element) => {
                strings.push(decode(encoding, element).map_err(bad)?);
                continue;
            }
        };
        let (name, value) = match kind {
            Kind::Hash => (decode(encoding.of_field_names(), name), decode(encoding, value)),
            _ => (decode(encoding, name), score(value)),
        };
        strings.extend([name.map_err(bad)?, value.map_err(bad)?]);
    }
    Ok(strings)
}

fn decode(encoding: Encoding, json: &RawValue) -> Decoded<'_> {
    let text = json.get();
    match (encoding, text.as_bytes()) {
        (Encoding::Base64, _) => {
            let string = serde_json::from_str::<Str<'_>>(text).ok();
            string
                .and_then(|string| base64::decode(&string.0).ok())
                .map(Cow::Owned)
                .ok_or("write a string in base64")
        }
        (Encoding::Utf8, [b'"', ..]) => serde_json::from_str(text)
            .map(Str::into_bytes)
            .or(Err("the string has an unpaired surrogate")),
        (Encoding::Utf8, [b'{' | b'[' | b'n', ..]) => {
            serde_json::from_str(text).map(|Binary(bytes)| bytes).or(Err(
                r#"write a string, number, boolean or {"base64":"..."}, or use ?encoding=json"#,
            ))
        }
        (_, bytes) => Ok(bytes.into()),
    }
}

/// As in Redis, a number that would round to zero or infinity is out of range.
fn score(json: &RawValue) -> Decoded<'static> {
    let text = json.get().trim_matches('"');
    let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
    let has_nonzero_digit = mantissa.contains(|digit| matches!(digit, '1'..='9'));
    match text.parse::<f64>() {
        Ok(score) if has_nonzero_digit && (score.is_infinite() || score == 0.0) => {
            Err("the score is out of the range of a 64-bit float")
        }
        Ok(score) if !score.is_nan() => Ok(format!("{score:?}").into_bytes().into()),
        _ => Err(r#"write the score as a number, "inf" or "-inf""#),
    }
}

/// The items of an array, or the named items of an object, in order. At most one item beyond
/// [`ELEMENTS_MAX`] is kept.
struct Items<'a>(Vec<(Option<&'a RawValue>, &'a RawValue)>);

impl<'de> Deserialize<'de> for Items<'de> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Items<'de> {
    type Value = Self;

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("an object or an array")
    }

    /// The default would quote the whole string.
    fn visit_str<E: Error>(self, _: &str) -> Result<Self, E> {
        Err(E::custom("expected an object or an array, not a string"))
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Self, A::Error> {
        while let Some(item) = items.next_element()? {
            self.0.truncate(ELEMENTS_MAX);
            self.0.push((None, item));
        }
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut items: A) -> Result<Self, A::Error> {
        while let Some((name, item)) = items.next_entry()? {
            self.0.truncate(ELEMENTS_MAX);
            self.0.push((Some(name), item));
        }
        Ok(self)
    }
}
