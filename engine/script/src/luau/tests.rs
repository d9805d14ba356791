//! Model-based tests of the stack. Luau's own assertions are enabled in tests.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::{State, Value};

fn text() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(0..3_u8, 0..4)
}

proptest! {
    #[test]
    fn a_stack_behaves_like_a_vec(
        steps in prop::collection::vec((0..12, 0..60_usize, text()), 0..200),
    ) {
        let (mut state, mut model) = (State::new(), Vec::new());
        let stack = state.stack();
        for (step, stack_index, text) in &steps {
            let (index, value) = (stack_index.wrapping_sub(1), Value::Text(text));
            match step {
                0 => {
                    stack.truncate(*stack_index);
                    model.truncate(*stack_index);
                }
                1 => {
                    stack.replace(*stack_index, value);
                    if let Some(old) = model.get_mut(index) {
                        *old = value;
                    }
                }
                2 => stack.collect_garbage(),
                _ => {
                    stack.push(value);
                    model.push(value);
                }
            }
            prop_assert_eq!(stack.top_index(), model.len());
            let expected = model.get(index).copied().unwrap_or(Value::Nil);
            prop_assert_eq!(stack.at(*stack_index), expected);
        }
    }

    #[test]
    fn a_table_is_a_map(pairs in prop::collection::vec((text(), any::<i32>()), 0..60)) {
        let mut state = State::new();
        let stack = state.stack();
        stack.push(Value::Table);
        for (key, number) in &pairs {
            stack.push(Value::Text(key));
            stack.push(Value::Number((*number).into()));
            prop_assert!(stack.raw_set());
        }
        let mut model: BTreeMap<_, _> = pairs.into_iter().collect();
        stack.for_pairs(1, |stack, key| {
            let Value::Text(name) = stack.at(key) else { panic!("a key that was not put") };
            prop_assert_eq!(model.remove(name).map(f64::from), stack.number(key + 1));
            Ok(())
        })?;
        prop_assert!(model.is_empty());
    }
}

#[test]
fn a_key_at_which_luau_would_raise_is_refused() {
    let mut state = State::new();
    for key in [Value::Nil, Value::Number(f64::NAN)] {
        for value in [Value::Table, key, Value::Null] {
            state.stack().push(value);
        }
        assert!(!state.stack().raw_set());
    }
}
