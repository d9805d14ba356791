//! The shebang line of a script (`#!lua flags=...`), and the flags of a function.

/// A shebang flag of Upstash that is accepted and has no effect. Allows scripts on other keys to
/// run concurrently, which scripts on other shards do anyway.
const IGNORED_UPSTASH_FLAG: &str = "allow-key-locking";

/// The flags that a script declares in its shebang.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Header {
    /// The script has a shebang, so it is refused up front where it would not be allowed to write.
    pub is_stated: bool,
    /// The flag `no-writes`: the script declares that it calls no write command.
    pub only_reads: bool,
    /// The flag `allow-oom`: the script may run and write while the store is out of memory.
    pub ignores_memory: bool,
}

impl Header {
    /// Whether a script has a valid shebang with the flag `no-writes`.
    pub fn declares_no_writes(text: &[u8]) -> bool {
        Self::parse_shebang(text).is_ok_and(|(header, _)| header.only_reads)
    }

    /// Splits a script into its header and its code. Line numbers are preserved.
    pub(crate) fn parse_shebang(text: &[u8]) -> Result<(Self, &[u8]), String> {
        if !text.starts_with(b"#!") {
            return Ok((Self::default(), text));
        }
        let end = text.iter().position(|byte| *byte == b'\n');
        let (line, code) = text.split_at(end.ok_or("ERR Invalid script shebang")?);
        let line = String::from_utf8_lossy(line);
        let mut words = line.split_ascii_whitespace();
        if let Some(engine) = words.next().filter(|engine| *engine != "#!lua") {
            return Err(format!("ERR Unexpected engine in script shebang: {engine}"));
        }
        let mut header = Self { is_stated: true, ..Self::default() };
        for word in words {
            let unknown = || format!("ERR Unknown lua shebang option: {word}");
            for flag in word.strip_prefix("flags=").ok_or_else(unknown)?.split_terminator(',') {
                match flag {
                    "no-writes" => header.only_reads = true,
                    "allow-oom" => header.ignores_memory = true,
                    "allow-stale"
                    | "no-cluster"
                    | "allow-cross-slot-keys"
                    | IGNORED_UPSTASH_FLAG => {}
                    _ => return Err(format!("ERR Unexpected flag in script shebang: {flag}")),
                }
            }
        }
        Ok((header, code))
    }
}

/// The flags with which a library has registered a function. The bits are stored on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FunctionFlags(pub u8);

impl FunctionFlags {
    /// The name of each bit, from the lowest.
    const NAMES: [&str; 5] =
        ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

    /// The names of the flags that are set.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        (0..)
            .zip(Self::NAMES)
            .filter_map(move |(bit, name)| (self.0 >> bit & 1 != 0).then_some(name))
    }

    /// The header of a script with the same flags.
    pub fn header(self) -> Header {
        Header { is_stated: true, only_reads: self.0 & 1 != 0, ignores_memory: self.0 & 2 != 0 }
    }
}
