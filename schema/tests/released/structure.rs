//! The current schema as text: one line for each tag, offset and type that affects the wire format.

use std::collections::BTreeSet;

use capnp::introspect::{Introspect, Type, TypeVariant};
use capnp::schema::{EnumSchema, Field, StructSchema};
use capnp::schema_capnp::field::NO_DISCRIMINANT;
use capnp::schema_capnp::{field, node};
use piccolo_schema::{gossip_capnp, kv_capnp, peer_capnp};

/// All lines, starting from the root messages.
pub(crate) fn today() -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for root in [
        gossip_capnp::datagram::Owned::introspect(),
        gossip_capnp::envelope::Owned::introspect(),
        kv_capnp::frame::Owned::introspect(),
        peer_capnp::frame::Owned::introspect(),
        peer_capnp::comparison::Owned::introspect(),
        peer_capnp::merge_request::Owned::introspect(),
        peer_capnp::recorder_report::Owned::introspect(),
        peer_capnp::shard_message::Owned::introspect(),
    ] {
        name(root, &mut lines);
    }
    lines
}

/// Returns the name of a type, and adds its definition to `lines`.
fn name(of: Type, lines: &mut BTreeSet<String>) -> String {
    match of.which() {
        TypeVariant::Struct(schema) => structure(schema.into(), lines),
        TypeVariant::Enum(schema) => enumeration(schema.into(), lines),
        TypeVariant::List(element) => format!("List({})", name(element, lines)),
        plain => format!("{plain:?}"),
    }
}

fn structure(schema: StructSchema, lines: &mut BTreeSet<String>) -> String {
    let proto = schema.get_proto();
    let own_name = proto.get_display_name().unwrap().to_str().unwrap().to_owned();
    let Ok(node::Struct(details)) = proto.which() else { panic!("{own_name} is no struct") };
    let union = match details.get_discriminant_count() {
        0 => "without a union".to_owned(),
        _ => format!("with a union, told by the number at {}", details.get_discriminant_offset()),
    };
    // Types may be recursive.
    if lines.insert(format!("{own_name} {union}")) {
        for field in schema.get_fields().unwrap() {
            let line = member(&own_name, field, lines);
            lines.insert(line);
        }
    }
    own_name
}

fn member(of: &str, field: Field, lines: &mut BTreeSet<String>) -> String {
    let (proto, kind) = (field.get_proto(), name(field.get_type(), lines));
    let own_name = proto.get_name().unwrap().to_str().unwrap();
    let offset = match proto.which().unwrap() {
        field::Slot(slot) if slot.get_had_explicit_default() => {
            panic!("{of}.{own_name}: a default")
        }
        field::Slot(slot) => format!("at {}", slot.get_offset()),
        field::Group(_) => "as a group".to_owned(),
    };
    let variant = match proto.get_discriminant_value() {
        NO_DISCRIMINANT => String::new(),
        number => format!(", number {number} of the union"),
    };
    format!("{of}.{own_name} is {kind} {offset}{variant}")
}

fn enumeration(schema: EnumSchema, lines: &mut BTreeSet<String>) -> String {
    let own_name = schema.get_proto().get_display_name().unwrap().to_str().unwrap().to_owned();
    for enumerant in schema.get_enumerants().unwrap() {
        let name = enumerant.get_proto().get_name().unwrap().to_str().unwrap();
        lines.insert(format!("{own_name}.{name} is number {}", enumerant.get_ordinal()));
    }
    own_name
}
