//! When one node asks another whether it is heard and supported.

use std::net::SocketAddr;
use std::time::Duration;

use piccolo_schema::time::Moment;

use super::SUPPORT;

/// Time from a question that was answered to the next: half of what a lease lasts is left then.
const EVERY: Duration = Duration::from_millis(400);

/// Time after which an answer is taken for lost, and asked for again until one comes: five such
/// questions fit into a lease, six into a support.
const AGAIN: Duration = Duration::from_millis(100);

/// How much later one of the two asks: it is asked before, and asks along with its answer, so that
/// three datagrams do what would take four.
const YIELD: Duration = Duration::from_millis(50);

/// What a heartbeat asks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Ask {
    pub(crate) sent: Moment,
    /// For support; else only for an answer.
    pub(crate) supports: bool,
    /// It says how this node is, too: that is news there.
    pub(crate) tells: bool,
}

/// What this node remembers of its questions to another.
#[derive(Clone, Copy, Debug)]
pub(super) struct Peer {
    pub(super) address: SocketAddr,
    /// No TCP link to it can be opened, so support is neither asked for nor given.
    pub(super) is_unlinked: bool,
    /// It asks first.
    leads: bool,
    /// When the latest question was sent, and whether it was for support.
    asked: Option<(Moment, bool)>,
    /// When the first of those was that nothing has answered yet, or else the latest.
    began: Moment,
    /// When the latest question was sent that it answered.
    answered: Option<Moment>,
    /// Which report it was told last, and when first.
    told: (u64, Moment),
}

impl Peer {
    /// One that was never asked.
    pub(super) const fn new(address: SocketAddr, leads: bool) -> Self {
        let (began, told) = (Moment(0), (0, Moment(0)));
        Self { address, is_unlinked: false, leads, asked: None, began, answered: None, told }
    }

    /// This peer at another address.
    pub(super) const fn at(self, address: SocketAddr) -> Self {
        Self { address, ..self }
    }

    /// When the latest question was sent that it answered.
    pub(super) const fn answered(&self) -> Option<Moment> {
        self.answered
    }

    /// An answer to the question of that time has come.
    pub(super) fn hear(&mut self, sent: Moment) {
        self.answered = self.answered.max(Some(sent));
    }

    /// When it is to be asked, if it has to know the report of this number or a later one soon.
    pub(super) fn due(&self, urgent: u64) -> Moment {
        let Some((asked, supports)) = self.asked else { return Moment(0) };
        match self.answered {
            Some(sent) if sent >= self.began && supports && self.known() >= urgent => {
                sent + EVERY + if self.leads { YIELD } else { Duration::ZERO }
            }
            _ => asked + AGAIN,
        }
    }

    /// Whether to ask along with an answer, since it would be time before long.
    pub(super) fn is_due_soon(&self, now: Moment) -> bool {
        self.asked.is_none_or(|(asked, _)| now.since(asked) >= EVERY / 2)
    }

    /// A question to be sent now, with the report of this number if that is news there.
    pub(super) fn ask(&mut self, now: Moment, report: u64) -> Ask {
        // In whole milliseconds, as it comes back.
        let sent = Moment(now.0 / 1000 * 1000);
        if self.answered.is_some_and(|answered| answered >= self.began) {
            self.began = sent;
        }
        let is_heard = self.answered.is_some_and(|answered| now.since(answered) < SUPPORT);
        let supports = is_heard && !self.is_unlinked;
        self.asked = Some((sent, supports));
        let tells = !supports || self.known() != report;
        if !supports || self.told.0 != report {
            self.told = (report, sent);
        }
        Ask { sent, supports, tells }
    }

    /// The report that it has for certain; zero if it may have none, or have forgotten it.
    fn known(&self) -> u64 {
        if self.answered >= Some(self.told.1) { self.told.0 } else { 0 }
    }
}
