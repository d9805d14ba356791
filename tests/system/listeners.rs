//! The Unix socket, `--listen` and protected mode.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use crate::call::{Server, shell};
use crate::harness::process::{folder, piccolo, run_ok};
use crate::harness::tls::Certificates;
use crate::harness::{HANG_TIMEOUT, ports};

const ONLY_SOCKET: &str = "--listen=none --unixsocketperm=660";

#[test]
fn clients_of_the_unix_socket_are_reported_as_in_redis() {
    let server = Server::start(&folder("unix-clients"), ONLY_SOCKET);
    assert_eq!(fs::metadata(server.folder.join("s")).unwrap().permissions().mode() & 0o777, 0o660);
    server.check(&[
        ("piccolo call -s s CLIENT LIST", 0, " addr=s:0 laddr=s:0 "),
        ("piccolo call -s s CLIENT INFO", 0, " flags=U "),
        ("piccolo call -s s INFO server", 0, "tcp_port:0\r\n"),
        ("piccolo call -s s CONFIG GET 'unix*'", 0, "unixsocket\ns\nunixsocketperm\n660\n"),
        ("piccolo call -s s SETRANGE long 2999999 x", 0, "3000000"),
        ("piccolo call -s s GET long | wc -c", 0, "3000001"),
        ("piccolo call -p PORT PING", 1, "cannot connect"),
    ]);
}

#[test]
fn only_a_stale_socket_is_replaced_and_an_exit_leaves_none() {
    let folder = folder("unix-file");
    let mut server = Server::start(&folder, ONLY_SOCKET);
    fs::write(folder.join("file"), "text").unwrap();
    for (path, code, cause) in [
        ("s", 1, "already in use"),
        ("file", 2, "not a socket"),
        ("missing/s", 2, "existing directory"),
        (&"s".repeat(200), 2, "too long"),
    ] {
        let line = format!("piccolo serve --standalone {ONLY_SOCKET} --unixsocket={path}");
        server.check(&[(&line, code, cause)]);
    }
    server.check(&[("cat file; piccolo call -s s PING", 0, "textPONG")]);
    server.process.signal("KILL");
    server.process.wait(HANG_TIMEOUT);
    assert!(folder.join("s").exists());
    let mut server = Server::start(&folder, ONLY_SOCKET);
    run_ok(&mut shell("piccolo call -s s SHUTDOWN", &folder));
    assert!(server.process.wait(HANG_TIMEOUT).success() && !folder.join("s").exists());
}

#[test]
fn a_missing_address_is_skipped_only_if_it_is_optional() {
    let listen = "--protected-mode=yes --listen=127.0.0.1:PORT,-203.0.113.9:PORT";
    let serve = "piccolo serve --standalone --protected-mode=yes --client=203.0.113.9:PORT";
    Server::start(&folder("optional"), listen).check(&[
        ("piccolo call -p PORT CONFIG GET bind", 0, "127.0.0.1 -203.0.113.9"),
        (&format!("{serve} --listen=203.0.113.9:PORT"), 1, "cannot listen on 203.0.113.9"),
        (&format!("{serve} --listen=-203.0.113.9:PORT"), 1, "none of the addresses"),
        (&format!("{serve} --listen=-203.0.113.9:PORT,-127.0.0.1:PORT"), 1, "in use"),
    ]);
}

#[test]
fn a_clear_port_can_stand_beside_one_that_requires_tls() {
    let clear = ports::free();
    let flags = format!(
        "--tls-cert=node.crt --tls-key=node.key --listen=127.0.0.1:PORT,clear:127.0.0.1:{clear}"
    );
    Server::start(&Certificates::new().folder, &flags).check(&[
        (&format!("piccolo call -p {clear} PING"), 0, "PONG"),
        ("piccolo call -p PORT PING", 1, "requires TLS"),
        ("piccolo call -p PORT --tls-ca=ca.crt PING", 0, "PONG"),
    ]);
}

#[test]
#[ignore = "needs root and ip"]
fn protected_mode_denies_other_addresses_on_both_wildcards() {
    let script = "ip link set lo up; ip address add 192.0.2.1 dev lo
        ip address add 2001:db8::1 dev lo nodad
        $0 serve --standalone --shards=2 --pin=off --protected-mode=yes --client=0.0.0.0:7379 \
            --listen='0.0.0.0:7379,[::]:7379' 2>log &
        trap 'kill $!; wait' EXIT
        until $0 call DBSIZE >/dev/null 2>&1; do kill -0 $!; done
        for setting in 'protected-mode yes' 'protected-mode no' 'protected-mode yes requirepass p'
        do
            $0 call CONFIG SET $setting
            for host in '[::1]' 192.0.2.1 '[2001:db8::1]'; do
                $0 call --address \"$host\" PING 2>&1 | cut -d' ' -f2
            done
        done";
    let folder = folder("protected");
    let mut command = Command::new("unshare");
    let output =
        run_ok(command.args(["-n", "sh", "-ec", script]).arg(piccolo()).current_dir(folder));
    let expected = "OK PONG DENIED DENIED OK PONG PONG PONG OK NOAUTH NOAUTH NOAUTH ";
    assert_eq!(output.replace('\n', " "), expected);
}
