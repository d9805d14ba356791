//! Random documents as trees. Unlike serde_json's, their objects keep the order of their members.

use std::fmt;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value as Json, json};

use crate::split::Capacity;
use crate::{Text, Value};

#[derive(Clone, Debug)]
pub(super) enum Model {
    Scalar(Json),
    Array(Vec<Model>),
    Object(Vec<(String, Model)>),
}

impl Model {
    pub(super) fn without_duplicates(self) -> Self {
        match self {
            Self::Scalar(_) => self,
            Self::Array(all) => {
                Self::Array(all.into_iter().map(Self::without_duplicates).collect())
            }
            Self::Object(all) => {
                let mut members = Vec::new();
                for (name, value) in all {
                    set_member(&mut members, name, value.without_duplicates());
                }
                Self::Object(members)
            }
        }
    }

    pub(super) fn to_text(&self) -> Text {
        parse(&self.to_string())
    }

    pub(super) fn to_json(&self) -> Json {
        serde_json::from_str(&self.to_string()).unwrap()
    }

    pub(super) fn to_list(&self, capacity: Capacity) -> Vec<Vec<u8>> {
        to_list(&self.to_string(), capacity)
    }
}

impl fmt::Display for Model {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Scalar(scalar) => write!(out, "{scalar}"),
            Self::Array(all) => write!(out, "[{}]", join(all.iter().map(Self::to_string))),
            Self::Object(all) => {
                let members = all.iter().map(|(name, value)| format!("{}:{value}", json!(name)));
                write!(out, "{{{}}}", join(members))
            }
        }
    }
}

pub(super) fn set_member(members: &mut Vec<(String, Model)>, name: String, value: Model) {
    match members.iter_mut().find(|it| it.0 == name) {
        Some(member) => member.1 = value,
        None => members.push((name, value)),
    }
}

pub(super) fn join(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join(",")
}

pub(super) fn parse(input: &str) -> Text {
    Text::parse(input.as_bytes()).unwrap()
}

pub(super) fn nested(depth: usize) -> String {
    "[".repeat(depth) + &"]".repeat(depth)
}

pub(super) fn to_list(text: &str, capacity: Capacity) -> Vec<Vec<u8>> {
    let mut list = Vec::new();
    capacity.build(0, text.as_bytes(), &mut |element| list.push(element.to_vec()));
    list
}

pub(super) fn text_of(list: &Vec<Vec<u8>>) -> String {
    Value::root(list).to_text().to_string()
}

pub(super) fn capacities() -> impl Strategy<Value = Capacity> {
    (prop_oneof![1..12_usize, 12..200_usize], 2..7_usize)
        .prop_map(|(piece_bytes, node_children)| Capacity { piece_bytes, node_children })
}

/// Strings that look like structure, and that often repeat.
pub(super) fn strings() -> impl Strategy<Value = String> {
    let part = || {
        select(&["a", "b", "\"", "\\", ",", ":", "[", "]", "{", "}", "\n", "\0", "\u{e9}\u{1f600}"])
    };
    prop_oneof![9 => vec(part(), 0..3), 1 => vec(part(), 0..70)].prop_map(|parts| parts.concat())
}

pub(super) fn models_with_duplicates() -> impl Strategy<Value = Model> {
    let scalar = prop_oneof![
        select(vec![json!(null), json!(true), json!(false), json!(u64::MAX), json!(1e-9)]),
        (-2..12).prop_map(Json::from),
        (-4..4).prop_map(|it| json!(f64::from(it) / 2.0)),
        strings().prop_map(Json::from),
    ];
    scalar.prop_map(Model::Scalar).prop_recursive(4, 200, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..6).prop_map(Model::Array),
            vec((strings(), inner), 0..6).prop_map(Model::Object),
        ]
    })
}

pub(super) fn models() -> impl Strategy<Value = Model> {
    models_with_duplicates().prop_map(Model::without_duplicates)
}
