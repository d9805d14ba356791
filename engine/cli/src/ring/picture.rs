//! The 16384 slots as rows of letters, one letter for each node.

use std::io::{self, Write};

use piccolo_admin_api::status::{MemberState, RangeStatus, SlotRangeStatus};
use piccolo_schema::ids::Slot;

/// Rows of the picture: each is a sixteenth of the ring, 1024 slots.
const ROWS: usize = 16;
const SLOTS_PER_ROW: usize = Slot::COUNT as usize / ROWS;

/// Width of the slot number before each row.
const ROW_LABEL_COLUMNS: usize = 8;

/// Candidate distances between scale marks, in slots; the first that leaves enough room is used.
const AXIS_TICK_INTERVALS_SLOTS: [usize; 4] = [64, 128, 256, 512];
/// Minimum columns between two scale marks: the longest label, and a gap.
const AXIS_TICK_GAP_COLUMNS_MIN: usize = 8;

/// ANSI 256-color codes that most people can tell apart; none is black or white.
const NODE_ANSI_COLORS: [u8; 12] = [33, 208, 35, 201, 220, 45, 160, 118, 99, 180, 30, 213];

/// The letter of the node at `index`. After 26 nodes the letters repeat, in other colors.
pub fn letter(index: usize) -> char {
    char::from(b'A' + (index % 26) as u8)
}

/// For each slot, the node that should lead it, and whether that node does.
#[derive(Debug)]
pub struct Picture {
    slots: Vec<SlotCell>,
}

/// What the picture shows of one slot: who should lead it, and whether that node does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
struct SlotCell {
    /// Index of the node that should lead; `None` if the ring assigns none.
    desired_leader: Option<usize>,
    leadership: Leadership,
}

/// How a slot's actual leader compares with the one that the ring assigns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
enum Leadership {
    /// The slot has no leader.
    #[default]
    Leaderless,
    /// The leader does not respond.
    LeaderUnresponsive,
    /// A node other than the desired one leads.
    OtherLeader,
    /// The desired node leads.
    DesiredLeader,
}

impl SlotCell {
    /// The desired leader's letter, in lowercase if another node leads; `!` if the leader does not
    /// respond; otherwise `.`.
    fn leader_symbol(self) -> char {
        match (self.desired_leader, self.leadership) {
            (Some(index), Leadership::DesiredLeader) => letter(index),
            (Some(index), Leadership::OtherLeader) => letter(index).to_ascii_lowercase(),
            (_, Leadership::LeaderUnresponsive) => '!',
            _ => '.',
        }
    }
}

impl Picture {
    /// Builds a picture in which node `i` of `nodes`, each a name and a state, has the letter `i`.
    pub fn of(
        ring: &[RangeStatus],
        leaders: &[SlotRangeStatus],
        nodes: &[(&str, MemberState)],
    ) -> Self {
        let index = |name: &str| nodes.iter().position(|(other, _)| *other == name);
        let mut slots = vec![SlotCell::default(); Slot::COUNT.into()];
        for range in ring {
            let desired = range.owners.first().and_then(|owner| index(owner));
            for slot in slots.iter_mut().take(usize::from(range.last) + 1).skip(range.first.into())
            {
                slot.desired_leader = desired;
            }
        }
        for range in leaders {
            let Some(leader) = &range.leader else { continue };
            let leader = index(leader);
            let state = leader.and_then(|index| nodes.get(index)).map(|&(_, state)| state);
            // The queried node keeps listing an unresponsive leader until it learns of a new one. A
            // leader that is not in `nodes` is a previous instance of a member.
            let silent = state.is_none_or(MemberState::is_silent);
            for slot in slots.iter_mut().take(usize::from(range.last) + 1).skip(range.first.into())
            {
                let is_desired = leader.is_some() && slot.desired_leader == leader;
                slot.leadership = match (silent, is_desired) {
                    (true, _) => Leadership::LeaderUnresponsive,
                    (false, true) => Leadership::DesiredLeader,
                    (false, false) => Leadership::OtherLeader,
                };
            }
        }
        Self { slots }
    }

    /// Draws the picture, at most `columns` wide, with a scale and a legend below.
    ///
    /// # Errors
    ///
    /// If writing to `out` fails.
    pub fn draw(&self, columns: usize, colored: bool, out: &mut dyn Write) -> io::Result<()> {
        let cells = columns.saturating_sub(ROW_LABEL_COLUMNS).clamp(16, SLOTS_PER_ROW);
        self.draw_rows(cells, colored, out)?;
        writeln!(out, "{:ROW_LABEL_COLUMNS$}{}", "", format_slot_axis(cells))?;
        let about = if SLOTS_PER_ROW.is_multiple_of(cells) { "" } else { "about " };
        let slots = SLOTS_PER_ROW / cells;
        write!(out, "  a letter is the node that should lead {about}{slots} slots, ")?;
        writeln!(out, "lowercase if another does;")?;
        writeln!(out, "  ! means that their leader does not respond, . that they have no leader")
    }

    /// Draws each row as `cells` characters, each showing the most frequent state among its slots.
    fn draw_rows(&self, cells: usize, colored: bool, out: &mut dyn Write) -> io::Result<()> {
        for (row, slots) in self.slots.chunks(SLOTS_PER_ROW).enumerate() {
            write!(out, "{:>6}  ", row * SLOTS_PER_ROW)?;
            let mut color = None;
            for cell in 0..cells {
                let (from, to) = (cell * slots.len() / cells, (cell + 1) * slots.len() / cells);
                let painted = most_frequent(slots.get(from..to).unwrap_or_default());
                if colored && painted.desired_leader != color {
                    color = painted.desired_leader;
                    let code = color
                        .and_then(|index| NODE_ANSI_COLORS.get(index % NODE_ANSI_COLORS.len()));
                    match code {
                        Some(code) => write!(out, "\x1b[38;5;{code}m")?,
                        None => write!(out, "\x1b[0m")?,
                    }
                }
                write!(out, "{}", painted.leader_symbol())?;
            }
            writeln!(out, "{}", if colored { "\x1b[0m" } else { "" })?;
        }
        Ok(())
    }
}

/// The scale line, which labels columns with their slot offset within a row.
fn format_slot_axis(cells: usize) -> String {
    let roomy = |step: &&usize| *step * cells / SLOTS_PER_ROW >= AXIS_TICK_GAP_COLUMNS_MIN;
    let step = AXIS_TICK_INTERVALS_SLOTS.iter().find(roomy).copied().unwrap_or(SLOTS_PER_ROW);
    // The last column that begins at or before a slot; where columns begin is rounded down.
    let column = |slot: usize| ((slot + 1) * cells - 1) / SLOTS_PER_ROW;
    let mut line = String::new();
    for slot in (0..SLOTS_PER_ROW).step_by(step) {
        let mark = format!("+{slot}");
        let gap = column(slot).saturating_sub(line.len());
        line.extend(std::iter::repeat_n(' ', gap).chain(mark.chars()));
    }
    line
}

/// The most frequent value in `slots`; the lowest one on a tie.
fn most_frequent(slots: &[SlotCell]) -> SlotCell {
    let mut sorted = slots.to_vec();
    sorted.sort_unstable();
    let runs = sorted.chunk_by(|a, b| a == b);
    let longest = runs.rev().max_by_key(|run| run.len());
    longest.and_then(|run| run.first().copied()).unwrap_or_default()
}
