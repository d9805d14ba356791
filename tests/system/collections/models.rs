//! Helpers that write collections from models and compare the stored contents with the models.

use piccolo_sim::model::Model;
use piccolo_store::collection::Kind;

use crate::harness::{Client, HANG_TIMEOUT, Reply, until};

/// Digits of an element.
const DIGITS: usize = 10;

/// Splits a command at its spaces, sends it, and returns the reply.
#[track_caller]
pub(crate) fn call_line(client: &mut Client, command: &str) -> Reply {
    client.call(&command.split(' ').collect::<Vec<_>>())
}

/// A model of each kind and size of collection, and the commands that create them.
pub(crate) fn plan_collections(sizes: &[usize]) -> (Vec<Model>, Vec<String>) {
    let (mut models, mut commands) = (Vec::new(), Vec::new());
    for (size, kind) in sizes.iter().flat_map(|size| Kind::PLAIN.map(|kind| (*size, kind))) {
        let mut model = Model::new(kind, &size.to_string(), DIGITS, size as u64);
        commands.extend(model.fill(size));
        models.push(model);
    }
    (models, commands)
}

/// Writes a collection of each kind and size.
#[track_caller]
pub(crate) fn write_collections(client: &mut Client, sizes: &[usize]) -> Vec<Model> {
    let (models, commands) = plan_collections(sizes);
    for command in commands {
        assert_eq!(call_line(client, &command).error(), None, "{command:.60}");
    }
    models
}

/// Waits until each collection is served, and asserts that its contents and TTL match its model.
#[track_caller]
pub(crate) fn assert_matches_models(client: &mut Client, models: &[Model]) {
    for model in models {
        let elements = until(HANG_TIMEOUT, &model.read_command(), || {
            match call_line(client, &model.read_command()) {
                Reply::Array(elements) => Ok(elements),
                other => Err(other.text()),
            }
        });
        model.assert_matches(&elements.iter().map(Reply::text).collect::<Vec<_>>());
        assert_eq!(client.call(&["PEXPIRETIME", &model.key]), Reply::Integer(model.expires_at));
    }
}
