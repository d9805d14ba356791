//! What a node leaves unprotected, as warnings for the log and for `piccolo status`.

use piccolo_schema::features::ACCEPTS_CLEAR_TEXT;
use piccolo_text::plural::{abridged, names_phrase};
use piccolo_tls::{AuthClients, CertificateUser, Mode};

use crate::config::{GivenSettings, ServeConfig};

const NO_TLS: &str =
    "sends keys, values and passwords in clear text: give it --tls-cert and --tls-key";
const MIXED_MODE: &str =
    "also accepts clear text: set --tls-mode require once all nodes and clients use TLS";
const CLEAR_PORT: &str =
    "also accepts clear text: remove the clear: addresses of --listen once all clients use TLS";
const NO_PASSWORD: &str = "serves clients without a password: set --requirepass, and give a \
    password to each user that ACL LIST shows with `on` and `nopass`";
const NO_ADMIN_TOKEN: &str = "has neither --admin-token nor a password, so any program on its \
    machine can make it leave or remove members: give it a token";

/// The settings that decide what other machines can do to a node.
#[derive(Clone, Debug)]
pub(crate) struct Exposure {
    /// The warnings that hold until the node exits, without their subject.
    fixed: Vec<&'static str>,
    /// Whether other machines reach a client port, and certificates do not restrict them enough.
    needs_password: bool,
}

impl Exposure {
    pub(crate) fn of(config: &ServeConfig) -> Self {
        let is_peer_port_open = !config.peer.ip().is_loopback();
        let is_open = config.is_open() || is_peer_port_open || !config.admin.ip().is_loopback();
        let mode = config.given.effective_tls_mode();
        let has_password = config.requirepass.is_some() || config.given.acl_file.is_some();
        let lacks_admin_secret =
            config.has_admin_port() && config.admin_token.is_none() && !has_password;
        let warnings = [
            (mode.is_none(), NO_TLS),
            (mode.is_some_and(Mode::accepts_clear_text), MIXED_MODE),
            (mode == Some(Mode::Require) && has_open_clear_port(&config.given), CLEAR_PORT),
            (lacks_admin_secret, NO_ADMIN_TOKEN),
        ];
        let applying = warnings.into_iter().filter(|&(applies, _)| applies && is_open);
        // A client whose certificate names a restricted user can still log in as `default`.
        let names_users = config.given.tls_auth_clients_user == Some(CertificateUser::CommonName);
        let needs_password =
            config.is_open() && (names_users || !requires_certificates(&config.given));
        Self { fixed: applying.map(|(_, text)| text).collect(), needs_password }
    }

    /// The feature bits by which other nodes warn of this one.
    pub(crate) fn features(&self) -> u64 {
        let accepts_clear_text = self.fixed.iter().any(|text| [NO_TLS, MIXED_MODE].contains(text));
        if accepts_clear_text { ACCEPTS_CLEAR_TEXT } else { 0 }
    }

    /// The warnings about this node, which is called `name`.
    pub(crate) fn own_warnings(&self, name: &str, allows_anonymous_clients: bool) -> Vec<String> {
        let password = (self.needs_password && allows_anonymous_clients).then_some(&NO_PASSWORD);
        password.into_iter().chain(&self.fixed).map(|text| format!("{name} {text}")).collect()
    }
}

/// The warning about those `peers` that accept clear text, given their names and features.
pub(crate) fn clear_text_warning<'a>(
    peers: impl Iterator<Item = (&'a str, u64)>,
) -> Option<String> {
    let exposed = peers.filter(|(_, features)| features & ACCEPTS_CLEAR_TEXT != 0);
    let names: Vec<_> = exposed.map(|(name, _)| name.to_owned()).collect();
    (!names.is_empty()).then(|| {
        let subject = names_phrase(&abridged(&names), "accepts", "accept");
        format!("{subject} clear text: give every node --tls-cert, and finally --tls-mode require")
    })
}

/// Whether every client proves itself by a certificate.
fn requires_certificates(given: &GivenSettings) -> bool {
    given.effective_tls_mode() == Some(Mode::Require)
        && given.tls_auth_clients == Some(AuthClients::Yes)
        && !has_open_clear_port(given)
}

fn has_open_clear_port(given: &GivenSettings) -> bool {
    given.open_listed_ports().any(|port| port.is_exempt_from_tls)
}

#[cfg(test)]
mod tests {
    use clap::{Args, Command, FromArgMatches};

    use super::*;
    use crate::config::flags::ServeArguments;

    const OPEN: &str = "--host=192.0.2.1 --requirepass=x";

    fn exposure(flags: &str) -> Exposure {
        let command = ServeArguments::augment_args(Command::new("serve"));
        let words = ["serve", "--create"].into_iter().chain(flags.split_whitespace());
        let matches = command.try_get_matches_from(words).unwrap();
        let flags = ServeArguments::from_arg_matches(&matches).unwrap();
        Exposure::of(&ServeConfig::load(flags, 1).unwrap())
    }

    #[test]
    fn a_node_on_loopback_has_no_warning() {
        assert_eq!((exposure("").own_warnings("a", true).len(), exposure("").features()), (0, 0));
    }

    #[test]
    fn each_protection_removes_its_warning() {
        let keyed = "--tls-cert=c --tls-ca=a --cluster-key=k";
        let mutual = &*format!("{keyed} --tls-auth-clients=yes");
        for (flags, is_anonymous, expected) in [
            ("", true, &[NO_PASSWORD, NO_TLS][..]),
            ("--tls-cert=c --tls-ca=a --admin-token=t", false, &[]),
            ("--admin-token=t --cluster-key=k", false, &[NO_TLS]),
            (keyed, false, &[]),
            (&format!("{mutual} --tls-mode=prefer"), true, &[NO_PASSWORD, MIXED_MODE]),
            (&format!("{mutual} --admin-token=t"), true, &[]),
            (
                &format!("{mutual} --listen=0.0.0.0:7379,clear:0.0.0.0:1"),
                true,
                &[NO_PASSWORD, CLEAR_PORT],
            ),
            (&format!("{mutual} --tls-auth-clients-user=CN"), true, &[NO_PASSWORD]),
        ] {
            let expected: Vec<_> = expected.iter().map(|text| format!("a {text}")).collect();
            assert_eq!(
                exposure(&format!("{OPEN} {flags}")).own_warnings("a", is_anonymous),
                expected
            );
        }
    }

    #[test]
    fn an_admin_port_needs_a_token_or_a_password() {
        let flags = "--peer=192.0.2.1:7380 --cluster-key=k --tls-cert=c";
        assert_eq!(exposure(flags).own_warnings("a", true), [format!("a {NO_ADMIN_TOKEN}")]);
    }

    #[test]
    fn the_peers_that_accept_clear_text_are_named() {
        let peers = [("a", exposure("").features()), ("b", exposure(OPEN).features())];
        assert_eq!(clear_text_warning(peers[..1].iter().copied()), None);
        assert!(clear_text_warning(peers.into_iter()).unwrap().starts_with("b accepts clear text"));
    }
}
