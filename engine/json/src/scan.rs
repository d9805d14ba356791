//! Finds the commas and brackets of valid JSON that lie outside its strings.
//!
//! As in simdjson, 64 bytes become masks with one bit per byte, so that only brackets cost a
//! branch. The compiler vectorizes the comparisons.

#![expect(clippy::needless_bitwise_bool, reason = "branches prevent vectorization")]

const BLOCK_BYTES: usize = u64::BITS as usize;

/// Where a byte lies with respect to strings. The numbers are stored.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) enum Mode {
    #[default]
    OutsideString = 0,
    InString = 1,
    AfterBackslash = 2,
}

/// All that a scan needs to know about the preceding text.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Scanner {
    /// The number of open arrays and objects.
    pub(crate) depth: u8,
    pub(crate) mode: Mode,
}

/// The offsets of some bytes of one block.
#[derive(Clone, Copy)]
pub(crate) struct Offsets {
    block_start: usize,
    mask: u64,
}

/// What a scan reports, in the order of the text.
pub(crate) enum Token {
    /// Commas with no bracket between them; possibly none.
    Commas(Offsets),
    /// The offset of an opening or closing bracket.
    Bracket(usize),
}

impl Scanner {
    pub(crate) fn at_depth(depth: u8) -> Self {
        Self { depth, mode: Mode::OutsideString }
    }

    /// Gives `visit` each token and the depth after it.
    #[inline]
    pub(crate) fn for_each(&mut self, text: &[u8], mut visit: impl FnMut(Token, u8)) {
        self.find(text, |token, depth| {
            visit(token, depth);
            None
        });
    }

    /// The first comma of the container at `depth` that `select` returns, or else the container's
    /// closing bracket; `None` if the text has neither.
    #[inline]
    pub(crate) fn find_delimiter(
        mut self,
        text: &[u8],
        depth: u8,
        mut select: impl FnMut(Offsets) -> Option<usize>,
    ) -> Option<usize> {
        self.find(text, |token, depth_here| match token {
            Token::Commas(commas) if depth_here == depth => select(commas),
            Token::Bracket(offset) if depth_here < depth => Some(offset),
            _ => None,
        })
    }

    /// Scans until `visit` returns an offset, after which the scanner cannot continue.
    #[inline]
    fn find(
        &mut self,
        text: &[u8],
        mut visit: impl FnMut(Token, u8) -> Option<usize>,
    ) -> Option<usize> {
        for (index, block) in text.chunks(BLOCK_BYTES).enumerate() {
            let block_start = index * BLOCK_BYTES;
            let (mut brackets, mut commas) = brackets_and_commas(block, &mut self.mode);
            loop {
                let before_bracket = brackets.wrapping_sub(1) & !brackets;
                let offsets = Offsets { block_start, mask: commas & before_bracket };
                if let Some(found) = visit(Token::Commas(offsets), self.depth) {
                    return Some(found);
                }
                if brackets == 0 {
                    break;
                }
                let at = brackets.trailing_zeros() as usize;
                let opens = matches!(block[at], b'[' | b'{');
                self.depth = if opens { self.depth + 1 } else { self.depth - 1 };
                if let Some(found) = visit(Token::Bracket(block_start + at), self.depth) {
                    return Some(found);
                }
                commas &= !before_bracket;
                brackets &= brackets - 1;
            }
        }
        None
    }
}

impl Offsets {
    pub(crate) fn len(self) -> usize {
        self.mask.count_ones() as usize
    }

    pub(crate) fn iter(mut self) -> impl Iterator<Item = usize> {
        std::iter::from_fn(move || {
            let offset = self.block_start + self.mask.trailing_zeros() as usize;
            self.mask &= self.mask.checked_sub(1)?;
            Some(offset)
        })
    }
}

/// The masks of up to one block of text. Advances `mode` to its end.
fn brackets_and_commas(text: &[u8], mode: &mut Mode) -> (u64, u64) {
    let mut padded;
    let block = if let Some(whole) = text.first_chunk() {
        whole
    } else {
        padded = [0; BLOCK_BYTES];
        padded[..text.len()].copy_from_slice(text);
        &padded
    };
    // Two masks distinguish three classes: a quote is in both.
    let brackets = mask(block, |it| (it == b'"') | (it | 0x20 == b'{') | (it | 0x20 == b'}'));
    let commas = mask(block, |it| (it == b'"') | (it == b','));
    let is_first_escaped = u64::from(*mode == Mode::AfterBackslash);
    let escapes = escaping_backslashes(block, is_first_escaped);
    let quotes = brackets & commas & !(escapes << 1 | is_first_escaped);
    let in_string = prefix_xor(quotes ^ u64::from(*mode != Mode::OutsideString));
    *mode = match (escapes >> (text.len() - 1), in_string >> (BLOCK_BYTES - 1)) {
        (0, 0) => Mode::OutsideString,
        (0, _) => Mode::InString,
        _ => Mode::AfterBackslash,
    };
    let outside = !(in_string | quotes);
    (brackets & outside, commas & outside)
}

/// The backslashes that are not escaped themselves.
#[inline]
fn escaping_backslashes(block: &[u8; BLOCK_BYTES], is_first_escaped: u64) -> u64 {
    // `contains` would stop early, and so would not be vectorized.
    if !block.iter().fold(false, |found, it| found | (*it == b'\\')) {
        return 0;
    }
    let (mut rest, mut escapes) = (mask(block, |it| it == b'\\') & !is_first_escaped, 0);
    while rest != 0 {
        let first = rest & rest.wrapping_neg();
        escapes |= first;
        rest &= !(first | first << 1);
    }
    escapes
}

#[inline]
fn mask(block: &[u8; BLOCK_BYTES], is_match: impl Fn(u8) -> bool) -> u64 {
    /// Multiplying by this moves the lowest bit of each byte into the highest byte.
    const GATHER: u64 = 0x0102_0408_1020_4080;
    let mut flags = [0; BLOCK_BYTES];
    for (flag, byte) in flags.iter_mut().zip(block) {
        *flag = u8::from(is_match(*byte));
    }
    let words = flags.as_chunks().0.iter().map(|it| u64::from_le_bytes(*it));
    words.rfold(0, |mask, word| mask << 8 | word.wrapping_mul(GATHER) >> 56)
}

/// Each bit becomes the XOR of itself and all lower bits.
fn prefix_xor(bits: u64) -> u64 {
    [1, 2, 4, 8, 16, 32].iter().fold(bits, |bits, shift| bits ^ bits << shift)
}
