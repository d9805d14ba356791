//! Compares random paths with a direct evaluation on serde_json's trees.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use serde_json::{Value as Json, json};

use super::model::{capacities, join, models, parse, strings, to_list};
use super::paths::path;
use crate::{Budget, Value};

#[derive(Clone, Debug)]
enum Selector {
    Name(String),
    Index(i64),
    Slice(Option<i64>, Option<i64>, i64),
    Wildcard,
    /// Passes numbers above the bound, and other values without a match of the inner selector.
    Filter(i64, Box<Selector>),
}

impl Selector {
    fn text(&self) -> String {
        let bound = |bound: &Option<i64>| bound.map(|it| it.to_string()).unwrap_or_default();
        match self {
            Self::Name(name) => json!(name).to_string(),
            Self::Index(index) => index.to_string(),
            Self::Slice(start, end, step) => format!("{}:{}:{step}", bound(start), bound(end)),
            Self::Wildcard => "*".into(),
            Self::Filter(low, inner) => format!("?@>{low} || !@[{}] && !(@<={low})", inner.text()),
        }
    }

    fn select<'a>(&self, parent: &'a Json) -> Vec<&'a Json> {
        let length = parent.as_array().map_or(0, Vec::len) as i64;
        let from_start = |index: i64| if index < 0 { index + length } else { index };
        match *self {
            Self::Name(ref name) => Vec::from_iter(parent.get(name)),
            Self::Index(index) => Vec::from_iter(parent.get(from_start(index).max(0) as usize)),
            Self::Slice(start, end, step) => {
                let (first, last) = if step < 0 { (length - 1, -1) } else { (0, length) };
                let bound = |index| from_start(index).clamp(first.min(last), first.max(last));
                let (start, end) = (start.map_or(first, bound), end.map_or(last, bound));
                let indices = (0..length).map(|count| start + count * step);
                indices.filter(|it| (end - it) * step > 0).map(|it| &parent[it as usize]).collect()
            }
            Self::Wildcard => children(parent),
            Self::Filter(low, ref inner) => {
                let passes = |child: &&Json| match child.as_f64() {
                    Some(number) => number > low as f64,
                    None => inner.select(child).is_empty(),
                };
                children(parent).into_iter().filter(passes).collect()
            }
        }
    }
}

fn children(parent: &Json) -> Vec<&Json> {
    match parent {
        Json::Array(elements) => elements.iter().collect(),
        Json::Object(members) => members.values().collect(),
        _ => Vec::new(),
    }
}

fn with_descendants(value: &Json) -> Vec<&Json> {
    [value].into_iter().chain(children(value).into_iter().flat_map(with_descendants)).collect()
}

fn selectors() -> impl Strategy<Value = Selector> {
    let bounds = || option::of(-7..7_i64);
    let plain = prop_oneof![
        strings().prop_map(Selector::Name),
        (-7..5_i64).prop_map(Selector::Index),
        (bounds(), bounds(), -3..4_i64).prop_map(|it| Selector::Slice(it.0, it.1, it.2)),
        Just(Selector::Wildcard),
    ];
    plain.prop_recursive(2, 2, 1, |inner| {
        (-2..9_i64, inner).prop_map(|(low, inner)| Selector::Filter(low, Box::new(inner)))
    })
}

proptest! {
    #[test]
    fn matches_and_their_order_agree_with_the_model(
        model in models(),
        capacity in capacities(),
        segments in vec((any::<bool>(), vec(selectors(), 1..4)), 1..3),
    ) {
        let document = model.to_json();
        let (mut text, mut expected) = ("$".to_owned(), vec![&document]);
        for (is_descendant, union) in &segments {
            if *is_descendant {
                text += "..";
                expected = expected.into_iter().flat_map(with_descendants).collect();
            }
            text = format!("{text}[{}]", join(union.iter().map(Selector::text)));
            let select = |parent| union.iter().flat_map(move |it| it.select(parent));
            expected = expected.into_iter().flat_map(select).collect();
        }
        let list = to_list(&document.to_string(), capacity);
        let expected: Vec<_> = expected.iter().map(|it| parse(&it.to_string())).collect();
        let first = path(&text).first(Value::root(&list), &mut Budget::new())?;
        prop_assert_eq!(first.map(Value::to_text), expected.first().cloned());
        let all = path(&text).select(Value::root(&list), &mut Budget::new())?;
        prop_assert_eq!(all.into_iter().map(Value::to_text).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn a_long_reversed_slice_agrees_with_the_model() {
    let document: Json = (0..2000).collect();
    let text = parse(&document.to_string());
    let found = path("$[-2:5:-3]").select(text.root(), &mut Budget::new()).unwrap();
    let expected = Selector::Slice(Some(-2), Some(5), -3).select(&document);
    assert_eq!(
        join(found.iter().map(|it| it.to_text().to_string())),
        join(expected.iter().map(ToString::to_string))
    );
}
