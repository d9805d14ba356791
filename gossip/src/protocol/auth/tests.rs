//! Tests of keys, MACs and replay windows.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

const OLD: &str = "000102030405060708090a0b0c0d0e0f";
const NEW: &str = "f00102030405060708090a0b0c0d0e0f";

fn authenticator(text: &str) -> Authenticator {
    let mut authenticator = Authenticator::default();
    authenticator.set_keyring(Keyring::new(Some(Keys::parse(text).unwrap())));
    authenticator
}

/// Appends the sequence number 1 and a MAC, as release 0.7.0 does.
fn signed(payload: &[u8]) -> Vec<u8> {
    let numbered = [payload, &1_u64.to_le_bytes()].concat();
    let mac = Keys::parse(OLD).unwrap().mac(DATAGRAM_MAC_PURPOSE, &numbered);
    [&numbered[..], &mac].concat()
}

#[test]
fn a_datagram_of_each_form_opens_and_a_modified_one_does_not() {
    let open = |keys, datagram: &[u8]| {
        authenticator(keys).open(datagram).map(|it| (it.payload.into_owned(), it.sequence))
    };
    let encrypted = authenticator(OLD).protect(b"ping".to_vec(), Signature::Own);
    for datagram in [signed(&envelope::wrap(&encrypted)), signed(b"ping"), encrypted] {
        assert_eq!(open(OLD, &datagram), Ok((b"ping".to_vec(), 1)));
        assert_eq!(open(NEW, &datagram), Err(AuthFault::Key));
        for at in 0..datagram.len() {
            let mut changed = datagram.clone();
            changed[at] ^= 1;
            assert_eq!(open(OLD, &changed), Err(AuthFault::Key), "byte {at}");
            assert_eq!(open(OLD, &datagram[..at]), Err(AuthFault::Key), "cut at {at}");
        }
    }
    assert_eq!(open(OLD, b"ping"), Err(AuthFault::Key), "without a MAC");
}

#[test]
fn a_mac_of_the_wrong_length_does_not_verify() {
    let keys = Keys::parse(OLD).unwrap();
    let mac = keys.mac(0, b"ping");
    assert!(keys.verify(0, b"ping", &mac));
    for given in [&[][..], &mac[..MAC_BYTES - 1], &[mac, mac].concat()] {
        assert!(!keys.verify(0, b"ping", given), "{} bytes", given.len());
    }
}

#[test]
fn keys_rotate_while_nodes_hold_two() {
    let old_first = format!("{OLD}\n{NEW} # next\n\n");
    let new_first = format!("{NEW}\n{OLD}\n");
    let stages = [OLD, &old_first, &new_first, NEW];
    for pair in stages.windows(2) {
        for (from, to) in [(pair[0], pair[1]), (pair[1], pair[0])] {
            let datagram = authenticator(from).protect(b"ping".to_vec(), Signature::Own);
            assert!(authenticator(to).open(&datagram).is_ok(), "{from} to {to}");
        }
    }
}

#[test]
fn keys_are_one_or_two_of_32_hexadecimal_digits() {
    assert_eq!(Keys::parse("# none\n"), Err(KeyFault::Count { count: 0 }));
    let three = [OLD, NEW, OLD].join("\n");
    assert_eq!(Keys::parse(&three), Err(KeyFault::Count { count: 3 }));
    let twice = format!("{OLD}\n\n{}\n", OLD.to_uppercase());
    assert_eq!(Keys::parse(&twice), Err(KeyFault::Same { line: 3 }));
    let bad = [&OLD[1..], "g00102030405060708090a0b0c0d0e0f", "+00102030405060708090a0b0c0d0e0f"];
    for bad in bad {
        assert_eq!(Keys::parse(&format!("\n{bad}")), Err(KeyFault::Line { line: 2 }));
    }
    let shown = format!("{:?}", Keys::parse(OLD).unwrap());
    assert_eq!(shown, "Keys(1)", "a key must not be shown");
}

#[test]
fn fingerprints_tell_keys_apart_and_do_not_show_them() {
    let both = Keys::parse(&format!("{OLD}\n{NEW}")).unwrap().fingerprints();
    let alone = |text| Keys::parse(text).unwrap().fingerprints();
    assert_eq!(both, [alone(OLD), alone(NEW)].concat());
    assert_ne!(both[0], both[1]);
    assert!(both.iter().all(|print| print.len() == 8 && !OLD.contains(print)), "{both:?}");
    // Pinned: nodes of different versions are compared by it while a key is replaced.
    assert_eq!(alone(OLD), ["337aac0f"]);
}

/// Source of the expected bytes: `hashlib.pbkdf2_hmac` of Python.
#[test]
fn the_key_of_a_password_matches_another_implementation() {
    let key = Keys::from_passwords("secret", None).first_bytes();
    assert_eq!(u128::from_be_bytes(key), 0xd351_d5e2_b74f_fd80_be1b_f9c2_9ce4_b675);
}

#[test]
fn an_unknown_sender_is_accepted_only_if_it_addresses_our_id() {
    let mut authenticator = authenticator(OLD);
    assert_eq!(authenticator.check_replay(NodeId(7), 3, false), Err(AuthFault::Undated));
    assert_eq!(authenticator.check_replay(NodeId(7), 4, true), Ok(()));
    assert_eq!(
        authenticator.check_replay(NodeId(7), 5, false),
        Ok(()),
        "its numbers are known now"
    );
    for passed in [4, 3, 1, 0] {
        let fault = Err(AuthFault::Replayed);
        assert_eq!(authenticator.check_replay(NodeId(7), passed, true), fault, "{passed}");
    }
}

proptest! {
    #[test]
    fn each_sequence_number_is_accepted_once(
        steps in prop::collection::vec(prop_oneof![0..40_u64, 0..3000_u64], 1..400),
    ) {
        let mut authenticator = authenticator(OLD);
        prop_assert!(authenticator.check_replay(NodeId(7), 1, true).is_ok());
        let (mut taken, mut highest) = (BTreeSet::from([0, 1]), 1);
        for (index, step) in steps.into_iter().enumerate() {
            let number = if index % 3 == 0 { highest + step } else {
                u64::saturating_sub(highest, step)
            };
            let old = u64::saturating_sub(highest, number) >= REPLAY_WINDOW_BITS;
            let fresh = !old && taken.insert(number);
            highest = highest.max(number);
            prop_assert_eq!(authenticator.check_replay(NodeId(7), number, true).is_ok(), fresh);
        }
    }
}
