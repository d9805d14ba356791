//! The requests of `--command`. Each template is encoded once; a request copies it and fills in
//! digits and values.

use std::net::SocketAddr;

use piccolo_resp::client::{Cause, ServerError};
use rand::Rng as _;

use super::{Generator, InFlight, Plan, Sampler};
use crate::keys::{KEY_DIGITS_DEFAULT, digit_count, write_digits};
use crate::protocol::{NestedResp, bulk_items, write_length_line};
use crate::query::error_text;
use crate::workload::template::{Part, Template};

#[derive(Debug)]
pub(crate) struct CommandGenerator {
    commands: Vec<EncodedTemplate>,
    /// For each command, the index of the word that is its first key. Empty outside a cluster.
    key_positions: Vec<Option<usize>>,
    sampler: Sampler,
    /// The request that `routing_key` has rendered, until `encode` takes it.
    routed: Vec<u8>,
    /// Spreads commands without a key over the slots.
    random_key: [u8; 8],
}

impl CommandGenerator {
    pub(crate) fn new(
        plan: &Plan,
        templates: &[Template],
        key_positions: Vec<Option<usize>>,
        worker: usize,
    ) -> Result<Self, String> {
        let commands = templates.iter().map(|template| EncodedTemplate::new(plan, template));
        Ok(Self {
            commands: commands.collect::<Result<_, _>>()?,
            key_positions,
            sampler: Sampler::new(plan, worker),
            routed: Vec::new(),
            random_key: [0; 8],
        })
    }
}

impl Generator for CommandGenerator {
    type Protocol = NestedResp;

    #[inline]
    fn next_operation(&mut self) -> (u8, u64) {
        (self.sampler.operation(), self.sampler.key_number())
    }

    fn routing_key(&mut self, request: &InFlight) -> &[u8] {
        let op = usize::from(request.op);
        self.commands[op].render(request.key, &mut self.sampler, &mut self.routed);
        self.key_positions[op].and_then(|at| bulk_items(&self.routed).nth(at)).unwrap_or_else(
            || {
                self.random_key = self.sampler.random.next_u64().to_le_bytes();
                &self.random_key
            },
        )
    }

    #[inline]
    fn encode(&mut self, request: &InFlight, _: &mut NestedResp, out: &mut Vec<u8>) {
        if self.routed.is_empty() {
            self.commands[usize::from(request.op)].render(request.key, &mut self.sampler, out);
        } else {
            out.append(&mut self.routed);
        }
    }
}

/// Asks a cluster node which word of a command is its first key.
pub(crate) fn query_key_position(
    plan: &Plan,
    template: &Template,
    node: SocketAddr,
) -> Result<Option<usize>, String> {
    // Redis 7.0 rejects the query for a command without arguments.
    if template.words.len() == 1 {
        return Ok(None);
    }
    // Its channel is routed like a key, but is not reported as one.
    if template.name == "spublish" {
        return Ok(Some(1));
    }
    let mut sample = Vec::new();
    EncodedTemplate::new(plan, template)?.render(0, &mut Sampler::new(plan, 0), &mut sample);
    let query: Vec<_> =
        [&b"COMMAND"[..], b"GETKEYS"].into_iter().chain(bulk_items(&sample)).collect();
    let reply = plan.query(node, &query)?;
    // The run itself gets a more precise error for an invalid command.
    let is_about_command =
        |why: &String| ServerError::of(why) == ServerError::Generic(Cause::NoKeyArguments);
    if let Some(why) = error_text(&reply).filter(|why| !is_about_command(why)) {
        return Err(format!("routing {} needs COMMAND GETKEYS: {why}", template.name));
    }
    Ok(bulk_items(&reply).next().and_then(|key| bulk_items(&sample).position(|word| word == key)))
}

/// A command in RESP, in which every key number is 0.
#[derive(Debug)]
struct EncodedTemplate {
    /// Constant bytes, each with what to fill in at their end.
    pieces: Vec<(Vec<u8>, Fill)>,
    tail: Vec<u8>,
    /// The digits of the largest key number.
    digit_count: usize,
}

#[derive(Clone, Copy, Debug)]
enum Fill {
    Key,
    SameKey,
    Number,
    /// Draws the value of a word, and writes the word's length.
    Length {
        constant_bytes: usize,
        value_count: usize,
    },
    Value,
}

impl EncodedTemplate {
    fn new(plan: &Plan, template: &Template) -> Result<Self, String> {
        let digit_count = digit_count(plan.key_count);
        let key = plan.key_formatters()?[0].render(0).to_vec();
        let number = vec![b'0'; digit_count.max(KEY_DIGITS_DEFAULT)];
        let tail = format!("*{}\r\n", template.words.len()).into_bytes();
        let mut encoded = Self { pieces: Vec::new(), tail, digit_count };
        for word in &template.words {
            let parts = word.iter().map(|part| match part {
                Part::Text(text) => (&text[..], None),
                Part::Key => (&key[..], Some(Fill::Key)),
                Part::SameKey => (&key[..], Some(Fill::SameKey)),
                Part::Number => (&number[..], Some(Fill::Number)),
                Part::Data => (&[][..], Some(Fill::Value)),
            });
            let constant_bytes = parts.clone().map(|(bytes, _)| bytes.len()).sum();
            match word.iter().filter(|part| **part == Part::Data).count() {
                0 => encoded.push(format!("${constant_bytes}\r\n").as_bytes(), None),
                value_count => {
                    encoded.push(b"$", Some(Fill::Length { constant_bytes, value_count }));
                }
            }
            parts.for_each(|(bytes, fill)| encoded.push(bytes, fill));
            encoded.push(b"\r\n", None);
        }
        Ok(encoded)
    }

    fn push(&mut self, bytes: &[u8], fill: Option<Fill>) {
        self.tail.extend_from_slice(bytes);
        if let Some(fill) = fill {
            self.pieces.push((std::mem::take(&mut self.tail), fill));
        }
    }

    /// Appends a request. Its first key number is given, so that a redirect does not change it.
    #[inline]
    fn render(&self, first_number: u64, sampler: &mut Sampler, out: &mut Vec<u8>) {
        let (mut given, mut key, mut value_choice) = (Some(first_number), 0, 0);
        for (bytes, fill) in &self.pieces {
            out.extend_from_slice(bytes);
            let mut draw = || given.take().unwrap_or_else(|| sampler.key_number());
            match *fill {
                Fill::Key => {
                    key = draw();
                    write_digits(key, self.digit_count, out);
                }
                Fill::SameKey => write_digits(key, self.digit_count, out),
                Fill::Number => write_digits(draw(), self.digit_count, out),
                Fill::Length { constant_bytes, value_count } => {
                    value_choice = sampler.random.next_u64();
                    let value_bytes = sampler.values.pick(value_choice).len();
                    write_length_line(constant_bytes + value_count * value_bytes, out);
                }
                Fill::Value => out.extend_from_slice(sampler.values.pick(value_choice)),
            }
        }
        out.extend_from_slice(&self.tail);
    }
}
