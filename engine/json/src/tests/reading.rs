//! Navigation and comparison.

use proptest::prelude::*;

use super::model::{Model, capacities, models, parse};
use crate::equality::Equality;
use crate::{Number, Type, Value};

proptest! {
    #[test]
    fn each_value_is_found_in_every_way(model in models(), capacity in capacities()) {
        check(Value::root(&model.to_list(capacity)), &model);
    }

    #[test]
    fn equality_matches_serde_json(model in models(), capacity in capacities()) {
        // serde_json sorts the members.
        let (list, sorted) = (model.to_list(capacity), model.to_json().to_string());
        for other in [sorted.replacen('1', "2", 1), sorted.replacen('b', "c", 1), sorted] {
            let expected = model.to_json() == other.parse::<serde_json::Value>().unwrap();
            let is_equal = equals(Equality::Strict, Value::root(&list), parse(&other).root());
            prop_assert_eq!(is_equal, expected);
        }
    }
}

#[test]
fn only_strict_equality_distinguishes_integers_from_floats() {
    let (integers, floats) = (parse(r#"[0,{"a":1}]"#), parse(r#"[-0.0,{"a":1.0}]"#));
    assert!(equals(Equality::Numeric, integers.root(), floats.root()));
    assert!(!equals(Equality::Strict, integers.root(), floats.root()));
    assert!(!equals(Equality::Numeric, integers.root(), parse("[0]").root()));
}

#[test]
fn large_integers_are_compared_exactly() {
    assert!(Number::Integer((1 << 53) + 1) > Number::Float(9_007_199_254_740_992.0));
    assert!(Number::Integer(i64::MAX) < Number::Unsigned(1 << 63));
    assert!(Number::Unsigned(u64::MAX) < Number::Float(u64::MAX as f64));
}

pub(super) fn check(value: Value<'_>, model: &Model) {
    assert_eq!(value.to_text().to_string(), model.to_string());
    let children: Vec<_> = value.children().collect();
    match model {
        Model::Scalar(scalar) => {
            assert_eq!(value.as_str().as_deref(), scalar.as_str());
            assert_eq!(value.string_bytes(), scalar.as_str().map(str::len));
            assert_eq!(value.as_number().map(Number::to_f64), scalar.as_f64());
            assert_eq!(value.value_type() == Type::Float, scalar.is_f64());
            assert_eq!((value.as_bool(), value.is_null()), (scalar.as_bool(), scalar.is_null()));
            assert_eq!((value.child_count(), children.len()), (None, 0));
        }
        Model::Array(elements) => {
            assert_eq!([value.child_count(), Some(children.len())], [Some(elements.len()); 2]);
            let len = elements.len() as i64;
            for ((index, child), element) in (0..).zip(children).zip(elements) {
                assert_eq!(value.element(index).unwrap().offset(), child.offset());
                assert_eq!(value.element(index - len).unwrap().offset(), child.offset());
                check(child, element);
            }
            assert!([len, -len - 1, i64::MIN].iter().all(|it| value.element(*it).is_none()));
        }
        Model::Object(members) => {
            assert_eq!([value.child_count(), Some(children.len())], [Some(members.len()); 2]);
            assert!(value.members().map(|it| it.0).eq(members.iter().map(|it| it.0.as_str())));
            for (child, (name, member)) in children.into_iter().zip(members) {
                assert_eq!(value.member(name).unwrap().offset(), child.offset());
                check(child, member);
            }
            for name in ["", "a", ",", ":", "\\"] {
                assert_eq!(value.member(name).is_some(), members.iter().any(|it| it.0 == name));
            }
        }
    }
}

fn equals(equality: Equality, left: Value<'_>, right: Value<'_>) -> bool {
    equality.holds(left, right, &mut crate::Budget::new()).unwrap()
}
