//! Accounts between which all clients transfer in transactions: each transfer is atomic.
//!
//! Balances start at 0. Account `n` always pays `n + 1` to the next account, and the same
//! transaction increments its count of payments. The counts therefore determine every balance
//! exactly, even after transfers with an unknown outcome, and are themselves checked as counters.

use piccolo_resp::value::array_items;

use super::counter::{self, Counter, parse_number};
use super::{Anomaly, Model, Outcome, Violation};
use crate::protocol::encode_command;

const ACCOUNTS: usize = 4;
/// Each account has a balance and a count of payments.
pub(crate) const KEYS_PER_BANK: usize = 2 * ACCOUNTS;

/// The bounds on each account's count of payments.
#[derive(Debug, Default)]
pub(crate) struct Bank {
    payments: [Counter; ACCOUNTS],
}

/// One transaction.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Operation {
    Transfer { payer: usize, increment: counter::Operation },
    ReadAll([counter::Operation; ACCOUNTS]),
}

impl Bank {
    fn check_read(
        &mut self,
        reads: [counter::Operation; ACCOUNTS],
        name: &str,
        reply: &[u8],
    ) -> Result<(), Violation> {
        let items: Vec<_> = array_items(reply).into_iter().flatten().collect();
        if items.len() != KEYS_PER_BANK {
            return Err(Violation::unexpected_reply());
        }
        let numbers = items.iter().map(|item| parse_number(item).map(i128::from));
        let numbers = numbers.collect::<Result<Vec<_>, _>>()?;
        let (counts, balances) = numbers.split_at(ACCOUNTS);
        check_balances(counts, balances)?;
        (0..ACCOUNTS).try_for_each(|account| {
            self.payments[account].complete(reads[account], name, Outcome::Reply(items[account]))
        })
    }
}

impl Model for Bank {
    type Operation = Operation;

    fn begin(&mut self, random: u32) -> Operation {
        let payer = random as usize % (2 * ACCOUNTS);
        match self.payments.get_mut(payer) {
            Some(count) => Operation::Transfer { payer, increment: count.begin_increment() },
            None => self.begin_read(),
        }
    }

    fn begin_read(&mut self) -> Operation {
        Operation::ReadAll(self.payments.each_mut().map(Counter::begin_read))
    }

    fn is_write(operation: Operation) -> bool {
        matches!(operation, Operation::Transfer { .. })
    }

    fn encode(operation: Operation, name: &str, out: &mut Vec<u8>) {
        let count = |account: usize| format!("{name}:payments:{account}").into_bytes();
        let balance = |account: usize| format!("{name}:balance:{account}").into_bytes();
        encode_command(&[b"MULTI"], out);
        if let Operation::Transfer { payer, .. } = operation {
            let amount = amount_paid_by(payer).to_string().into_bytes();
            encode_command(&[b"INCR", &count(payer)], out);
            encode_command(&[b"DECRBY", &balance(payer), &amount], out);
            encode_command(&[b"INCRBY", &balance((payer + 1) % ACCOUNTS), &amount], out);
        } else {
            for key in (0..ACCOUNTS).map(count).chain((0..ACCOUNTS).map(balance)) {
                encode_command(&[b"GET", &key], out);
            }
        }
        encode_command(&[b"EXEC"], out);
    }

    fn complete(
        &mut self,
        operation: Operation,
        name: &str,
        outcome: Outcome<'_>,
    ) -> Result<(), Violation> {
        match (operation, outcome) {
            (Operation::Transfer { payer, increment }, Outcome::Reply(reply)) => {
                let count = array_items(reply).and_then(|mut items| items.next());
                let outcome = Outcome::Reply(count.unwrap_or_default());
                self.payments[payer].complete(increment, name, outcome)
            }
            (Operation::Transfer { payer, increment }, _) => {
                self.payments[payer].complete(increment, name, outcome)
            }
            (Operation::ReadAll(reads), Outcome::Reply(reply)) => {
                self.check_read(reads, name, reply)
            }
            (Operation::ReadAll(_), _) => Ok(()),
        }
    }
}

fn amount_paid_by(account: usize) -> i128 {
    account as i128 + 1
}

/// Fails unless the balances are those of exactly `counts` whole transfers, whose total is 0.
fn check_balances(counts: &[i128], balances: &[i128]) -> Result<(), Violation> {
    let paid = |account: usize| counts[account] * amount_paid_by(account);
    let expected: [i128; ACCOUNTS] =
        std::array::from_fn(|account| paid((account + ACCOUNTS - 1) % ACCOUNTS) - paid(account));
    if balances == expected {
        return Ok(());
    }
    let total: i128 = balances.iter().sum();
    let detail = format!("the balances are {balances:?} (total {total}) instead of {expected:?}");
    Err(Violation { anomaly: Anomaly::Unbalanced, detail })
}
