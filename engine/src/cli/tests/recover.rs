use std::io::{BufRead, Cursor};

use piccolo_admin_api::status::{DiskState, DiskStatus, MemberState, NodeHealth};
use piccolo_cli::recover::{RecoverFlags, recover};
use piccolo_cli::{CliError, Output};

use super::{changing_node, node, query_flags, status};
use crate::admin::{Request, Status};

/// Ben is dead, which cost 16000 slots their quorum and 84 slots their only replica.
fn lost() -> Status {
    let mut lost = status();
    lost.members[1].state = MemberState::Dead;
    lost.nodes = vec![NodeHealth {
        name: "anna".into(),
        slots_led: 300,
        slots_without_majority: 16000,
        keys_without_majority: 77,
        ..NodeHealth::default()
    }];
    lost
}

fn flags(admin: &str, yes: bool) -> RecoverFlags {
    RecoverFlags { yes, ask: query_flags(admin, Output::Table) }
}

/// The output and the result of the command if the user types `answer`.
fn answered(status: Status, answer: Option<&str>) -> (String, Result<(), CliError>) {
    let (address, _handle, requests) = node(status);
    let mut typed = answer.map(Cursor::new);
    let input = typed.as_mut().map(|typed| typed as &mut dyn BufRead);
    let mut out = Vec::new();
    let result = recover(&flags(&address, false), input, &mut out);
    assert_eq!(requests.pop(), None, "nothing was asked of the node");
    (String::from_utf8(out).unwrap(), result)
}

#[test]
fn the_loss_is_shown_before_any_member_is_removed() {
    let (text, result) = answered(lost(), Some("no\n"));
    assert_eq!(
        text,
        "ben is dead\n\
         300 slots are served now\n\
         16000 slots have lost quorum or had a full outage. Writes that only dead members hold \
         would be lost. Recovery would use the replicas on these nodes:\n\
         \n\
         NODE  SLOTS  KEYS\n\
         anna  16000  77\n\
         \n\
         84 slots have no replica on any live node, and would be recreated empty: ALL KEYS IN THEM \
         ARE LOST\n\
         Make sure that ben is not running: a node that is only partitioned keeps accepting \
         writes, which will be lost.\n\
         Permanently remove ben? [y/N] "
    );
    assert!(matches!(result, Err(CliError::SaidNo)), "{result:?}");
}

/// The nodes were restarted, and their slots are not served quite yet.
#[test]
fn without_dead_members_slots_recover_by_themselves() {
    let mut back = lost();
    for member in &mut back.members {
        member.state = MemberState::Alive;
    }
    let (text, result) = answered(back, None);
    assert!(text.starts_with("no member is dead, so there is none to remove; 16"), "{text}");
    assert!(text.ends_with("once all nodes are back under their names\n"), "{text}");
    assert!(result.is_ok());
}

/// A script without --yes has not accepted the loss.
#[test]
fn no_terminal_without_yes_is_a_usage_error() {
    let (text, result) = answered(lost(), None);
    let error = result.unwrap_err();
    assert_eq!(error.exit_code(), 2);
    assert!(text.contains("16000 slots") && error.to_string().ends_with("use --yes"), "{error}");
}

#[test]
fn a_suspect_member_blocks_recovery() {
    let mut suspect = lost();
    suspect.members[0].state = MemberState::Suspect;
    let (_, result) = answered(suspect, Some("yes\n"));
    let error = result.unwrap_err().to_string();
    assert!(error.starts_with("nothing was recovered: anna is suspect; repeat"), "{error}");
}

#[test]
fn where_all_is_served_there_is_nothing_to_recover() {
    let (text, result) = answered(status(), None);
    assert_eq!(text, "no member is dead: there is nothing to recover\n");
    assert!(result.is_ok());
    let mut served = lost();
    (served.nodes[0].slots_led, served.nodes[0].slots_without_majority) = (16384, 0);
    let (text, result) = answered(served, None);
    assert!(text.contains("all slots are still served"), "{text}");
    assert!(result.is_ok());
}

#[test]
fn the_dead_are_removed_together_and_slots_are_waited_for() {
    let (address, _handle, requests, view) = changing_node(lost());
    let reactor = std::thread::spawn(move || {
        let request = loop {
            match requests.pop() {
                Some(request) => break request,
                None => std::thread::yield_now(),
            }
        };
        let mut served = lost();
        served.members[1].state = MemberState::Left;
        (served.nodes[0].slots_led, served.nodes[0].slots_without_majority) = (16384, 0);
        view.publish(served);
        request
    });
    let mut out = Vec::new();
    recover(&flags(&address, true), None, &mut out).unwrap();
    assert!(String::from_utf8(out).unwrap().ends_with("will be lost.\nall slots are served\n"));
    assert_eq!(reactor.join().unwrap(), Request::Recover(vec!["ben".into()]));
}

#[test]
fn nothing_is_removed_and_the_command_fails_while_a_node_replays_its_wal() {
    let mut other = lost();
    other.nodes.push(NodeHealth { name: "cleo".into(), loading: true, ..NodeHealth::default() });
    for (status, name) in [(Status { cluster: None, ..status() }, "anna"), (other, "cleo")] {
        let (address, _handle, requests) = node(status);
        let error = recover(&flags(&address, true), None, &mut Vec::new()).unwrap_err();
        let expected = format!("nothing was recovered: {name} is still starting");
        assert!(error.to_string().starts_with(&expected), "{error}");
        assert_eq!((error.exit_code(), requests.pop()), (1, None));
    }
}

#[test]
fn no_loss_is_announced_while_a_majority_of_disks_elects_its_leaders() {
    let with_disk =
        |name: &str| NodeHealth { name: name.into(), has_data_dir: true, ..NodeHealth::default() };
    let electing = Status {
        nodes: vec![with_disk("anna"), with_disk("cleo")],
        disk: Some(DiskStatus {
            directory: "data".into(),
            state: DiskState::Well,
            log_bytes: 1,
            free_bytes: 1,
        }),
        copies: 3,
        uptime_seconds: 3,
        ..lost()
    };
    let (text, result) = answered(electing.clone(), None);
    assert!(result.is_ok() && text.contains("electing leaders"), "{text}");
    let (text, _) = answered(Status { uptime_seconds: 60, ..electing }, Some("no\n"));
    assert!(text.contains("would be recreated empty"), "{text}");
}
