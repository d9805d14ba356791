//! Runs scripts for the checks of `engine/script`, and checks what must hold after any script.

use std::cell::RefCell;

use piccolo_script::{Host, Input, Machine};

/// Bytes that may stay in use after a run: Luau resizes its stack and string table in steps.
const RETAINED_BYTES_MAX: usize = 16 << 10;

/// Fails if a previous script has changed a global or a setting. Returns the bytes in use.
const PROBE: &[u8] = br#"
    assert(cjson.encode({ 1 / 3, { a = ("b"):upper() } }) == '[0.33333333333333,{"a":"B"}]')
    assert(redis.call("hgetall", "key")[1] == "field" and rawget(_G, "a") == nil)
    local before
    repeat
        before = collectgarbage("count")
        collectgarbage()
    until collectgarbage("count") >= before
    return before * 1024"#;

thread_local! {
    /// One machine runs all inputs, as in a shard.
    static MACHINE: RefCell<Machine> = RefCell::new(Machine::new(0));
}

/// Answers with a reply of each type, and measures time in steps so that a run can be replayed.
struct MockHost {
    /// Calls of [`Host::end`] until time is up.
    polls_left: usize,
}

impl Host for MockHost {
    fn call(&mut self, words: &mut dyn Iterator<Item = &[u8]>, resp3: bool) -> &[u8] {
        match (words.next().expect("a command name"), resp3) {
            (b"get", _) => b"$5\r\nvalue\r\n",
            (b"set", _) => b"+OK\r\n",
            (b"incr", _) => b":-7\r\n",
            (b"lpop", false) => b"$-1\r\n",
            (b"lpop", true) => b"_\r\n",
            (b"hgetall", false) => b"*2\r\n$5\r\nfield\r\n$0\r\n\r\n",
            (b"hgetall", true) => b"%1\r\n$5\r\nfield\r\n~2\r\n,1.5\r\n#t\r\n",
            _ => b"-ERR unknown command\r\n",
        }
    }

    fn knows(&self, name: &[u8]) -> bool {
        name == b"get"
    }

    fn end(&mut self) -> Option<String> {
        self.polls_left = self.polls_left.saturating_sub(1);
        (self.polls_left == 0).then(|| "LIMIT time is up".to_owned())
    }
}

/// The reply to a script whose time is up after `polls`, or its compile error.
///
/// Asserts that the reply is valid RESP, that the machine still works, and that the run has left no
/// memory in use.
pub(crate) fn eval(
    text: &[u8],
    arguments: &[&[u8]],
    resp3: bool,
    polls: usize,
) -> Result<Vec<u8>, String> {
    MACHINE.with_borrow_mut(|machine| {
        // The compiled script is cached, so it must count before the run, too.
        let loaded = machine.load(text).map(drop);
        let before = bytes_in_use(machine);
        loaded?;
        let reply = run(machine, text, arguments, resp3, polls);
        let after = bytes_in_use(machine);
        assert!(
            after <= before + RETAINED_BYTES_MAX,
            "{before} bytes in use before, {after} after"
        );
        Ok(reply)
    })
}

fn run(
    machine: &mut Machine,
    text: &[u8],
    arguments: &[&[u8]],
    resp3: bool,
    polls: usize,
) -> Vec<u8> {
    let (mut host, mut reply) = (MockHost { polls_left: polls }, Vec::new());
    let keys: &[&[u8]] = &[b"key"];
    let [keys, arguments] = [keys, arguments].map(|words| words.iter().copied());
    let script = machine.load(text).expect("the text compiles");
    let was_aborted = script.run(Input { keys, arguments, resp3 }, &mut host, &mut reply);
    assert!(was_aborted || host.polls_left > 0, "the script has outlived its time");
    assert!(!was_aborted || reply.starts_with(b"-LIMIT"), "{}", reply.escape_ascii());
    assert_eq!(after_value(&reply, resp3), Some(&[][..]), "{}", reply.escape_ascii());
    reply
}

fn bytes_in_use(machine: &mut Machine) -> usize {
    let reply = run(machine, PROBE, &[], false, usize::MAX);
    let bytes = reply.strip_prefix(b":").and_then(number);
    bytes.unwrap_or_else(|| panic!("the machine is broken: {}", reply.escape_ascii()))
}

/// What follows the first value of a reply; `None` if that value is not valid in this protocol.
fn after_value(mut reply: &[u8], resp3: bool) -> Option<&[u8]> {
    let mut values_left = 1;
    while values_left > 0 {
        let (line, rest) = reply.split_at(reply.iter().position(|byte| b"\r\n".contains(byte))?);
        reply = rest.strip_prefix(b"\r\n")?;
        values_left -= 1;
        match (line.split_first()?, resp3) {
            ((b'+' | b'-' | b':', _), _)
            | ((b'_' | b'#' | b',' | b'(', _), true)
            | ((b'$', b"-1"), false) => {}
            ((b'$', bytes), _) | ((b'=', bytes), true) => {
                reply = reply.get(number(bytes)?..)?.strip_prefix(b"\r\n")?;
            }
            ((b'*', items), _) | ((b'~', items), true) => values_left += number(items)?,
            ((b'%', pairs), true) => values_left += 2 * number(pairs)?,
            _ => return None,
        }
    }
    Some(reply)
}

fn number(digits: &[u8]) -> Option<usize> {
    str::from_utf8(digits).ok()?.trim_end().parse().ok()
}
