//! Keeps a library's state as its top level has left it. Each VM has its own instance of a library,
//! and a call may be rolled back and repeated, so state that outlived a call would be wrong.
//!
//! Tables are frozen. Luau cannot freeze a variable, so the variables that are assigned anywhere
//! after their declaration are compared and restored after each call.

use std::collections::BTreeSet;
use std::convert::Infallible;

use crate::luau::{RegistryRef, Stack, Value};
use crate::preprocess::aliases::Aliases;
use crate::run::{TABLE_CHANGED, is_read_only_error};

const VARIABLE_CHANGED: &str =
    "ERR A function cannot change the local variables of its library. Keep state in keys.";
/// Stands in for a variable's value during [`LibraryState::freeze`]. A top level cannot obtain it.
const MARKER: Value<'_> = Value::Null;
/// The upvalue that holds the position of a `gmatch` iterator. No other native function has three.
const ITERATOR_POSITION_UPVALUE: usize = 3;

/// What the functions of a library can reach from its top level. The default is that of a script.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LibraryState {
    pub(super) has_tables: bool,
    /// A table with four elements for each assignable variable: a function, the number of its
    /// upvalue, the initial value, and whether it is an unbound alias, which a call may bind.
    variables: Option<RegistryRef>,
}

impl LibraryState {
    /// Freezes the tables that `functions` can reach, and records the variables.
    pub(super) fn freeze(
        stack: &mut Stack,
        functions: impl Iterator<Item = RegistryRef>,
        aliases: &Aliases,
    ) -> Self {
        let top = stack.top_index();
        let (variables, pending) = (List::new(stack), List::new(stack));
        let mut walk = Walk { variables, pending, seen_functions: BTreeSet::new() };
        let (value, mut has_tables) = (top + 3, false);
        for function in functions {
            stack.push_from_registry(function);
            walk.discover(stack, value);
            stack.truncate(value - 1);
        }
        while walk.pending.pop(stack) {
            if stack.at(value) == Value::Table {
                has_tables = true;
                for_each_key(stack, value, |stack, key| {
                    walk.discover(stack, key);
                    walk.discover(stack, key + 1);
                });
            } else {
                walk.visit_upvalues(stack, value, aliases);
            }
            stack.truncate(value - 1);
        }
        stack.truncate(walk.variables.table);
        let variables = (walk.variables.length > 0).then(|| stack.pop_into_registry());
        stack.truncate(top);
        let state = Self { has_tables, variables };
        state.restore(stack);
        state
    }

    /// Restores the variables after a call. Returns the error with which to abort the call, if it
    /// has tried to change the state. `error` is the stack index of the value that it has raised.
    #[inline]
    pub(super) fn end_call(self, stack: &mut Stack, error: Option<usize>) -> Option<&'static str> {
        if self.restore(stack) {
            return Some(VARIABLE_CHANGED);
        }
        (self.has_tables && is_read_only_error(stack.at(error?))).then_some(TABLE_CHANGED)
    }

    /// Restores the variables. Returns whether any but an alias had changed.
    #[inline]
    pub(super) fn restore(self, stack: &mut Stack) -> bool {
        let Some(variables) = self.variables else { return false };
        stack.push_from_registry(variables);
        let table = stack.top_index();
        let (function, current, initial) = (table + 2, table + 3, table + 4);
        let (mut element, mut has_changed) = (1, false);
        while let Value::Number(upvalue) = stack.push_table_element(table, element + 1) {
            stack.push_table_element(table, element);
            stack.push_upvalue(function, upvalue as usize);
            stack.push_table_element(table, element + 2);
            if !stack.are_identical(current, initial) {
                stack.pop_into_upvalue(function, upvalue as usize);
                has_changed |= stack.push_table_element(table, element + 3) != Value::Boolean(true);
            }
            stack.truncate(table);
            element += 4;
        }
        stack.truncate(table - 1);
        has_changed
    }

    /// Lets the garbage collector free the state.
    pub(super) fn release(self, stack: &mut Stack) {
        if let Some(variables) = self.variables {
            stack.remove_from_registry(variables);
        }
    }
}

/// A traversal of tables and functions. It is iterative, since they can nest to any depth. A top
/// level has no way to create metatables or coroutines.
struct Walk {
    /// See [`LibraryState::variables`].
    variables: List,
    pending: List,
    seen_functions: BTreeSet<usize>,
}

impl Walk {
    /// Queues a table or function, unless it has been seen. Built-in tables are frozen already.
    fn discover(&mut self, stack: &mut Stack, value: usize) {
        let is_new = match stack.at(value) {
            Value::Table => stack.freeze_table(value),
            _ => stack.address(value).is_some_and(|address| self.seen_functions.insert(address)),
        };
        if is_new {
            self.pending.append(stack, value);
        }
    }

    /// Records the assignable variables of the function on top of the stack, and leaves [`MARKER`]
    /// in them, so that a variable which functions share is recorded once.
    fn visit_upvalues(&mut self, stack: &mut Stack, function: usize, aliases: &Aliases) {
        let is_native = !stack.push_function_clone(function);
        let (clone, mut upvalue) = (stack.top_index(), 1);
        let value = clone + 1;
        while stack.push_upvalue(function, upvalue) {
            self.discover(stack, value);
            let is_assignable = if is_native {
                upvalue == ITERATOR_POSITION_UPVALUE
            } else {
                // Luau captures a variable by value unless the code assigns it. So only an
                // assignable variable is shared with the clone.
                stack.push(MARKER);
                stack.pop_into_upvalue(clone, upvalue);
                stack.push_upvalue(function, upvalue);
                stack.top_value() == MARKER
            };
            if is_assignable && stack.at(value) != MARKER {
                let is_alias = matches!(stack.at(value), Value::Nil | Value::Boolean(false))
                    && stack.upvalue_name(function, upvalue).is_some_and(|it| aliases.contains(it));
                stack.push(Value::Number(upvalue as f64));
                stack.push(Value::Boolean(is_alias));
                for element in [function, stack.top_index() - 1, value, stack.top_index()] {
                    self.variables.append(stack, element);
                }
            }
            stack.truncate(clone);
            upvalue += 1;
        }
    }
}

/// A list of Lua values, which may be nil, in a table on the stack.
struct List {
    table: usize,
    length: usize,
}

impl List {
    fn new(stack: &mut Stack) -> Self {
        stack.push(Value::Table);
        Self { table: stack.top_index(), length: 0 }
    }

    fn append(&mut self, stack: &mut Stack, value: usize) {
        self.length += 1;
        stack.set_table_element(self.table, self.length, value);
    }

    /// Moves the last element onto the stack. Returns whether there was one.
    fn pop(&mut self, stack: &mut Stack) -> bool {
        let Some(rest) = self.length.checked_sub(1) else { return false };
        stack.push_table_element(self.table, self.length);
        self.length = rest;
        true
    }
}

/// As [`Stack::for_pairs`], for a visitor that cannot fail.
fn for_each_key(stack: &mut Stack, table: usize, mut visit: impl FnMut(&mut Stack, usize)) {
    let Ok(()) = stack.for_pairs::<Infallible>(table, |stack, key| {
        visit(stack, key);
        Ok(())
    });
}
