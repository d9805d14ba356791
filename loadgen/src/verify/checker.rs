//! The consistency checker of one worker: holds a register per key, and checks each answer against
//! it.

use std::net::SocketAddr;

use super::findings::{Anomaly, Findings};
use super::register::{KeyRegisterModel, ReadLowerBounds};
use super::stamp::ValueHeader;
use super::workload::{Encode, InFlight, Workload, is_unknown_reply};
use crate::protocol::{Action, Answer, Protocol, Request};

/// The kind of a request.
#[derive(Clone, Copy, Debug)]
pub(super) enum RequestKind {
    /// A write of the value that carries this write number, which counts up per key.
    Write(u64),
    /// A read, with the lower bounds on its result at the time it was sent.
    Read(ReadLowerBounds),
}

/// The checker for all keys of one worker.
#[derive(Debug)]
pub(super) struct Checker {
    run_id: u64,
    /// The global number of this worker's first key.
    first_key_number: u64,
    /// For each key, the model of the values that a read may return.
    registers: Vec<KeyRegisterModel>,
    key_names: Vec<Vec<u8>>,
    /// For each client and key, the newest write number that the client has seen.
    newest_write_seen: Vec<u64>,
    client_count: usize,
    /// The reused buffer in which the value of each write is built. Its length is the value size.
    value: Vec<u8>,
    findings: Findings,
    /// Whether the final read-back has started.
    is_reading_back: bool,
    /// The value of `--strict-unknown`.
    pub(super) is_unknown_strict: bool,
    /// Whether any read may miss.
    pub(super) is_cache: bool,
}

impl Checker {
    pub(super) fn new(
        run_id: u64,
        first_key_number: u64,
        keys: u64,
        clients: usize,
        value_bytes: usize,
    ) -> Self {
        let format_key = |key| ValueHeader::key_text(run_id, first_key_number + key).into_bytes();
        Self {
            run_id,
            first_key_number,
            registers: vec![KeyRegisterModel::default(); keys as usize],
            key_names: (0..keys).map(format_key).collect(),
            newest_write_seen: vec![0; keys as usize * clients],
            client_count: clients,
            value: vec![0; value_bytes],
            findings: Findings::default(),
            is_reading_back: false,
            is_unknown_strict: false,
            is_cache: false,
        }
    }

    /// The header to put into the value of this write to the key with index `key`.
    fn value_header(&self, key: usize, write_number: u64) -> ValueHeader {
        ValueHeader {
            run_id: self.run_id,
            key_number: self.first_key_number + key as u64,
            write_number,
        }
    }

    /// Begins a write and counts it as attempted. `None` if the key has a write in flight, or too
    /// many unknown or refused ones.
    fn begin_write(&mut self, key: usize) -> Option<RequestKind> {
        let number = self.registers[key].begin_write()?;
        self.findings.attempted += 1;
        Some(RequestKind::Write(number))
    }

    /// Returns a read with the current lower bounds for this key and client. Changes nothing.
    fn begin_read(&self, key: usize, client: usize) -> RequestKind {
        let newest_write_seen = self.newest_write_seen[client * self.registers.len() + key];
        RequestKind::Read(ReadLowerBounds {
            newest_executed: self.registers[key].newest_executed(),
            newest_seen_by_reader: newest_write_seen,
            last_strict_unknown: self.registers[key].last_strict_unknown(),
        })
    }

    /// Counts and checks a read that returned write `number` (`None` for a damaged value). A
    /// consistent read raises what the client has seen; any other is recorded as a violation.
    fn check_read(
        &mut self,
        key: usize,
        client: usize,
        address: SocketAddr,
        bounds: ReadLowerBounds,
        number: Option<u64>,
    ) {
        self.findings.reads += 1;
        self.findings.read_back += u64::from(self.is_reading_back);
        if self.is_cache && number == Some(0) {
            self.findings.misses += 1;
            return;
        }
        let check = |number| self.registers[key].check_read(bounds, number);
        let Some(anomaly) = number.map_or(Some(Anomaly::Corrupt), check) else {
            let seen = &mut self.newest_write_seen[client * self.registers.len() + key];
            *seen = number.unwrap_or_default().max(*seen);
            return;
        };
        let name = String::from_utf8_lossy(&self.key_names[key]);
        let number = number.map_or("a damaged value".to_owned(), |n| format!("write {n}"));
        let ReadLowerBounds { newest_executed, newest_seen_by_reader, .. } = bounds;
        let detail = format!(
            "{address} has {number} in {name}; {newest_executed} was \
             acknowledged, {newest_seen_by_reader} seen before"
        );
        // A cache may lose a write. Its fault is to return the earlier value.
        let anomaly =
            if self.is_cache && anomaly == Anomaly::Lost { Anomaly::Stale } else { anomaly };
        self.findings.record_anomaly(anomaly, 1, &detail);
    }
}

impl Workload for Checker {
    type Kind = RequestKind;

    const ANSWER_IF_UNSENT: Answer<'static> = Answer::Lost;

    fn key_name(&self, key: usize) -> &[u8] {
        &self.key_names[key]
    }

    /// A client writes the keys that are its own, if the register allows, and reads all.
    fn begin(&mut self, key: usize, client: usize) -> RequestKind {
        let is_own = key % self.client_count == client && !self.is_reading_back;
        let write = is_own.then(|| self.begin_write(key)).flatten();
        write.unwrap_or_else(|| self.begin_read(key, client))
    }

    fn check_and_count_answer(
        &mut self,
        request: &InFlight<RequestKind>,
        client: usize,
        address: SocketAddr,
        answer: Answer<'_>,
    ) {
        match (request.kind, answer) {
            (RequestKind::Write(_), Answer::Done | Answer::Value(_)) => {
                self.registers[request.key].mark_acknowledged();
                self.findings.acknowledged += 1;
            }
            (RequestKind::Write(number), Answer::Refused(_)) => {
                self.findings.refused += 1;
                if self.registers[request.key].mark_refused() {
                    let name = String::from_utf8_lossy(&self.key_names[request.key]);
                    self.findings.record_anomaly(
                        Anomaly::Corrupt,
                        1,
                        &format!("write {number} of {name} was seen before {address} refused it"),
                    );
                }
            }
            (RequestKind::Write(_), _) => {
                if self.is_unknown_strict && is_unknown_reply(answer) {
                    self.registers[request.key].mark_strict_unknown();
                } else {
                    self.registers[request.key].mark_unknown();
                }
                self.findings.unknown += 1;
            }
            (RequestKind::Read(bounds), Answer::Value(value)) => {
                let number = ValueHeader::parse_write_number(
                    self.run_id,
                    self.first_key_number + request.key as u64,
                    value,
                );
                self.check_read(request.key, client, address, bounds, number);
            }
            (RequestKind::Read(bounds), Answer::Absent) => {
                self.check_read(request.key, client, address, bounds, Some(0));
            }
            (RequestKind::Read(_), _) => {}
        }
        let is_write = matches!(request.kind, RequestKind::Write(_));
        let answer = match (is_write, answer) {
            (true, Answer::Absent) | (false, Answer::Done) => {
                Answer::Refused(b"a reply of the wrong type")
            }
            _ => answer,
        };
        self.findings.record_error_reply(address, answer, is_write);
    }

    fn start_read_back(&mut self) {
        self.is_reading_back = true;
    }

    fn findings(&mut self) -> &mut Findings {
        &mut self.findings
    }

    fn finish(self) -> Findings {
        self.findings
    }
}

impl<P: Protocol> Encode<P> for Checker {
    fn encode(&mut self, request: &InFlight<RequestKind>, protocol: &mut P, out: &mut Vec<u8>) {
        let InFlight { key, kind, .. } = *request;
        let action = match kind {
            RequestKind::Read(_) => Action::Get,
            RequestKind::Write(number) => {
                self.value_header(key, number).write_full_value(self.value.len(), &mut self.value);
                Action::Set { value: &self.value, ttl_seconds: 0 }
            }
        };
        protocol.encode(&Request { key: self.key_name(key), action }, out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);

    /// A checker for one key and two clients, with three writes acknowledged.
    fn checker() -> Checker {
        let mut checker = Checker::new(7, 0, 1, 2, 100);
        for _ in 0..3 {
            let kind = checker.begin_write(0).unwrap();
            checker.check_and_count_answer(
                &InFlight { key: 0, kind, sent_at: 0 },
                0,
                AT,
                Answer::Done,
            );
        }
        checker
    }

    /// Lets `client` read `value`. Returns the counts of lost, stale and corrupt reads.
    fn receive_read(checker: &mut Checker, client: usize, value: &[u8]) -> [u64; 3] {
        let request = InFlight { key: 0, kind: checker.begin_read(0, client), sent_at: 0 };
        let answer = if value.is_empty() { Answer::Absent } else { Answer::Value(value) };
        checker.check_and_count_answer(&request, client, AT, answer);
        [checker.findings.lost, checker.findings.stale, checker.findings.corrupt]
    }

    fn value(checker: &Checker, number: u64) -> Vec<u8> {
        let mut out = Vec::new();
        checker.value_header(0, number).write_full_value(100, &mut out);
        out
    }

    #[test]
    fn intact_and_current_values_are_fine() {
        let mut checker = checker();
        let value = value(&checker, 3);
        assert_eq!(receive_read(&mut checker, 0, &value), [0, 0, 0]);
        assert!(!checker.findings.has_violations());
    }

    #[test]
    fn a_key_that_is_gone_is_lost() {
        let mut checker = checker();
        assert_eq!(receive_read(&mut checker, 0, b""), [1, 0, 0]);
        assert!(
            checker.findings.faults[0].contains("has write 0"),
            "{:?}",
            checker.findings.faults
        );
    }

    #[test]
    fn a_cache_may_miss_but_never_returns_to_an_older_value() {
        let mut checker = Checker { is_cache: true, ..checker() };
        let [old, current] = [2, 3].map(|number| value(&checker, number));
        assert_eq!(receive_read(&mut checker, 0, &current), [0, 0, 0]);
        assert_eq!(receive_read(&mut checker, 0, b""), [0, 0, 0]);
        assert_eq!(receive_read(&mut checker, 1, &old), [0, 1, 0]);
        assert_eq!((checker.findings.reads, checker.findings.misses), (3, 1));
    }

    #[test]
    fn a_cache_that_always_misses_proves_nothing() {
        let mut checker = Checker { is_cache: true, ..checker() };
        receive_read(&mut checker, 0, b"");
        assert_eq!(checker.findings.reason_if_inconclusive().unwrap(), "every read was a miss");
    }

    #[test]
    fn staleness_is_tracked_per_reader() {
        let mut checker = checker();
        let kind = checker.begin_write(0).unwrap();
        // Client 0 sees write 4 before it is acknowledged; both have sent a read before that.
        let (new, old) = (value(&checker, 4), value(&checker, 3));
        let early = InFlight { key: 0, kind: checker.begin_read(0, 1), sent_at: 0 };
        assert_eq!(receive_read(&mut checker, 0, &new), [0, 0, 0]);
        checker.check_and_count_answer(&early, 1, AT, Answer::Value(&old));
        assert!(!checker.findings.has_violations());
        checker.check_and_count_answer(&InFlight { key: 0, kind, sent_at: 0 }, 0, AT, Answer::Done);
        assert_eq!(receive_read(&mut checker, 0, &old), [1, 0, 0]);
    }

    #[test]
    fn torn_and_foreign_values_are_corrupt() {
        let mut checker = checker();
        let mut torn = value(&checker, 3);
        torn[60] ^= 1;
        assert_eq!(receive_read(&mut checker, 0, &torn), [0, 0, 1]);
        let future = value(&checker, 9);
        assert_eq!(receive_read(&mut checker, 0, &future), [0, 0, 2]);
    }

    #[test]
    fn an_unknown_write_that_appears_is_fine_and_a_refused_one_is_corrupt() {
        let mut checker = checker();
        for answer in [Answer::Refused(b"ERR no"), Answer::Unknown(b"UNKNOWN"), Answer::Lost] {
            let kind = checker.begin_write(0).unwrap();
            checker.check_and_count_answer(&InFlight { key: 0, kind, sent_at: 0 }, 0, AT, answer);
        }
        let Findings { errors, refused, unknown, .. } = checker.findings;
        assert_eq!((errors, refused, unknown), (1, 1, 2));
        for (number, corrupt) in [(3, 0), (5, 0), (6, 0), (4, 1)] {
            let value = value(&checker, number);
            let bounds = RequestKind::Read(ReadLowerBounds {
                newest_executed: 3,
                ..ReadLowerBounds::default()
            });
            let request = InFlight { key: 0, kind: bounds, sent_at: 0 };
            checker.check_and_count_answer(&request, 0, AT, Answer::Value(&value));
            assert_eq!(checker.findings.corrupt, corrupt, "{:?}", checker.findings.faults);
        }
    }

    #[test]
    fn a_write_that_appears_after_a_strict_unknown_and_a_read_is_corrupt() {
        let unknown = Answer::Unknown(b"UNKNOWN no reply");
        for (is_unknown_strict, answer, reads, corrupt) in [
            (true, unknown, [3, 4], 1),
            (true, unknown, [4, 4], 0),
            (true, Answer::Lost, [3, 4], 0),
            (false, unknown, [3, 4], 0),
        ] {
            let mut checker = Checker { is_unknown_strict, ..checker() };
            let kind = checker.begin_write(0).unwrap();
            let early = InFlight { key: 0, kind: checker.begin_read(0, 1), sent_at: 0 };
            checker.check_and_count_answer(&InFlight { key: 0, kind, sent_at: 0 }, 0, AT, answer);
            let [old, first, second] = [3, reads[0], reads[1]].map(|it| value(&checker, it));
            // A read that overlaps the write proves nothing.
            checker.check_and_count_answer(&early, 1, AT, Answer::Value(&old));
            assert_eq!(receive_read(&mut checker, 0, &first), [0, 0, 0]);
            assert_eq!(receive_read(&mut checker, 0, &second), [0, 0, corrupt]);
        }
    }

    #[test]
    fn a_write_that_is_refused_after_it_was_seen_is_corrupt() {
        let mut checker = checker();
        let kind = checker.begin_write(0).unwrap();
        let value = value(&checker, 4);
        assert_eq!(receive_read(&mut checker, 0, &value), [0, 0, 0]);
        checker.check_and_count_answer(
            &InFlight { key: 0, kind, sent_at: 0 },
            0,
            AT,
            Answer::Refused(b"ERR no"),
        );
        assert_eq!(checker.findings.corrupt, 1);
    }
}
