//! Upstash's subscriptions. Its libraries split each line of data at the first commas, and parse
//! the rest as JSON if they can.

use std::borrow::Cow;
use std::collections::BTreeSet;

use piccolo_client::pubsub::{NAME_BYTES_MAX, PATTERN_BYTES_MAX, Topic};
use serde::de::IgnoredAny;

use crate::http::channel::{TOPICS_MAX, checked_name};
use crate::http::percent;
use crate::http::problem::Problem;

/// The libraries end a subscription at a line of 1 MiB.
const LINE_BYTES_MAX: usize = 1_000_000;
/// In a name, these would end the name or the line.
const SEPARATORS: [(char, &str); 3] = [(',', "%2C"), ('\n', "%0A"), ('\r', "%0D")];

/// The topics of `/subscribe/NAME/...` or `/psubscribe/PATTERN/...`.
pub(crate) fn topics_in_path(path: &str) -> Result<BTreeSet<Topic>, Problem> {
    let topic = |text: &str| {
        let name = percent::decode(text.as_bytes()).map_err(Problem::bad_request)?;
        if SEPARATORS.iter().any(|(separator, _)| name.contains(&(*separator as u8))) {
            let why = "a name with a comma or a line break cannot be reported here";
            return Err(Problem::bad_request(format!("{why}: use /v1/channels")));
        }
        if path.starts_with("/psubscribe/") {
            checked_name("a pattern", &name, PATTERN_BYTES_MAX).map(Topic::Pattern)
        } else {
            checked_name("a channel", &name, NAME_BYTES_MAX).map(Topic::Channel)
        }
    };
    let topics = path.split('/').skip(2).map(topic).collect::<Result<BTreeSet<_>, _>>()?;
    if topics.len() > TOPICS_MAX {
        return Err(Problem::bad_request(format!("give at most {TOPICS_MAX} names")));
    }
    Ok(topics)
}

pub(crate) fn confirmations<'a>(topics: impl Iterator<Item = &'a Topic>) -> Vec<u8> {
    let confirm = |(count, topic): (usize, &Topic)| match topic {
        Topic::Pattern(pattern) => event(&["psubscribe", &name(pattern), &count.to_string()]),
        Topic::Channel(channel) => event(&["subscribe", &name(channel), &count.to_string()]),
        _ => Vec::new(),
    };
    (1..).zip(topics).flat_map(confirm).collect()
}

pub(crate) fn message(pattern: Option<&[u8]>, channel: &[u8], payload: &[u8]) -> Vec<u8> {
    let text = (payload.len() < LINE_BYTES_MAX).then(|| on_one_line(payload));
    let event = text.map(|text| match pattern {
        Some(pattern) => event(&["pmessage", &name(pattern), &name(channel), &text]),
        None => event(&["message", &name(channel), &text]),
    });
    event.filter(|event| event.len() <= LINE_BYTES_MAX).unwrap_or_else(|| {
        error(channel, &format!("a message of {} bytes is too long to deliver", payload.len()))
    })
}

/// The libraries pass it to the listeners of `error`.
pub(crate) fn error(channel: &[u8], text: &str) -> Vec<u8> {
    event(&["error", &name(channel), &on_one_line(text.as_bytes())])
}

fn event(fields: &[&str]) -> Vec<u8> {
    format!("data: {}\n\n", fields.join(",")).into()
}

fn name(bytes: &[u8]) -> String {
    let escape = |text: String, (separator, escape): (char, &str)| text.replace(separator, escape);
    SEPARATORS.into_iter().fold(String::from_utf8_lossy(bytes).into_owned(), escape)
}

/// Text without a line break, which the libraries parse to the same value as `payload`.
fn on_one_line(payload: &[u8]) -> Cow<'_, str> {
    let text = String::from_utf8_lossy(payload);
    if !text.contains(['\n', '\r']) {
        text
    } else if serde_json::from_str::<IgnoredAny>(&text).is_ok() {
        text.replace(['\n', '\r'], " ").into()
    } else {
        serde_json::Value::from(text).to_string().into()
    }
}
