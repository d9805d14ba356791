//! The `JSON.GET` and `JSON.SET` requests of `--workload json`.

use piccolo_resp::client::{Cause, ServerError};
use piccolo_resp::value::bulk;
use rand::RngExt as _;

use super::{Generator, InFlight, Plan, Sampler};
use crate::keys::KeyFormatter;
use crate::protocol::{Answer, Resp, encode_command};
use crate::query::error_text;
use crate::slot_map::SlotMap;
use crate::workload::describe_mistake;
use crate::workload::json::{Documents, JsonMix, JsonOp, field_path, item_count};

/// Most scores have five digits, as at first, but some writes change a document's length.
const SCORE_MAX: u32 = 99_999;
/// The reply of `JSON.GET` if the document lacks the field.
const NO_MATCH: &[u8] = b"[]";

#[derive(Debug)]
pub(crate) struct JsonGenerator<'a> {
    sampler: Sampler,
    keys: KeyFormatter,
    documents: &'a Documents,
    /// The number of items that even the shortest document has.
    item_count: usize,
    document: Vec<u8>,
}

impl<'a> JsonGenerator<'a> {
    pub(crate) fn new(
        plan: &Plan,
        documents: &'a Documents,
        worker: usize,
    ) -> Result<Self, String> {
        let [keys, _] = plan.key_formatters()?;
        Ok(Self {
            sampler: Sampler::new(plan, worker),
            keys,
            documents,
            item_count: item_count(plan.value_size.bytes_min),
            document: Vec::new(),
        })
    }
}

impl Generator for JsonGenerator<'_> {
    type Protocol = Resp;

    fn next_operation(&mut self) -> (u8, u64) {
        (self.sampler.operation(), self.sampler.key_number())
    }

    fn routing_key(&mut self, request: &InFlight) -> &[u8] {
        self.keys.render(request.key)
    }

    fn encode(&mut self, request: &InFlight, _: &mut Resp, out: &mut Vec<u8>) {
        let (key, random) = (self.keys.render(request.key), &mut self.sampler.random);
        let mut path = || field_path(random.random_range(0..self.item_count));
        match op_of(request) {
            JsonOp::GetField => encode_command(&[b"JSON.GET", key, path().as_bytes()], out),
            JsonOp::SetField => {
                let (path, score) = (path(), random.random_range(0..=SCORE_MAX).to_string());
                encode_command(&[b"JSON.SET", key, path.as_bytes(), score.as_bytes()], out);
            }
            JsonOp::GetRoot => encode_command(&[b"JSON.GET", key], out),
            JsonOp::SetRoot => {
                self.document.clear();
                self.documents.render(self.sampler.value(), &mut self.document);
                encode_command(&[b"JSON.SET", key, b"$", &self.document], out);
            }
        }
    }

    fn on_answer<'a>(&mut self, request: &mut InFlight, answer: Answer<'a>) -> Option<Answer<'a>> {
        Some(match (op_of(request), answer) {
            (JsonOp::GetField, Answer::Value(NO_MATCH)) => Answer::Absent,
            (JsonOp::SetField, Answer::Absent) => {
                Answer::Refused(b"a document lacks the field to set: repeat `loadgen load`")
            }
            _ => answer,
        })
    }
}

/// Reads the last field of the last document, to fail early if the target lacks JSON or the data.
pub(crate) fn check_target(plan: &Plan, mix: JsonMix, slots: &SlotMap) -> Result<(), String> {
    let ([mut keys, _], target) = (plan.key_formatters()?, &plan.target);
    let key = keys.render(plan.key_count - 1);
    let path = field_path(item_count(plan.value_size.bytes_min) - 1);
    let leader = slots.nodes()[slots.leader_of(key)];
    let reply = plan.query(leader, &[b"JSON.GET", key, path.as_bytes()])?;
    match error_text(&reply) {
        Some(why) if ServerError::of(&why) == ServerError::Generic(Cause::UnknownCommand) => {
            Err(format!("{target} has no JSON commands: use Piccolo, or load a JSON module"))
        }
        _ if !mix.needs_documents() => Ok(()),
        Some(why) => Err(describe_mistake("json.get", why.as_bytes())
            .unwrap_or_else(|| format!("{target}: cannot read a document: {why}"))),
        None if bulk(&reply).is_some_and(|matches| matches != NO_MATCH) => Ok(()),
        None => Err(format!(
            "{target} lacks the documents: first run `loadgen load` with the same --workload, \
             --keys and --value-size"
        )),
    }
}

fn op_of(request: &InFlight) -> JsonOp {
    JsonOp::ALL[usize::from(request.op)]
}
