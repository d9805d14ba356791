//! Translates `bind`, the ports and the directives for TLS.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use piccolo_admin_api::settings::Syntax::{Choice, Integer};

use super::translate::Translator;
use super::{Directive, Refusal};
use crate::config::resolve::{Network, SystemNetwork};
use crate::config::{ClientPort, ListenAddress};

/// What a server with a TLS port cannot do, and what to do instead.
const UNSUPPORTED_WITH_TLS: [(&str, &str); 2] = [
    ("tls-ca-cert-dir", "put the certificates into one file, and name it in tls-ca-cert-file"),
    ("tls-key-file-pass", "decrypt the key with `openssl pkey`, and remove this"),
];

impl Translator<'_> {
    /// Returns the main port, or 0 if there is none.
    pub(super) fn set_listeners(&mut self) -> Result<u16, Refusal> {
        let (bind, mode) = (self.last["bind"], self.last["protected-mode"]);
        self.set(mode, "protected-mode", mode.normalized(Choice(&["yes", "no"]))?)?;
        let number = |name| self.last[name].number(Integer(0, 65535)).map(|it| it as u16);
        let (port, tls_port) = (number("port")?, number("tls-port")?);
        if tls_port == 0 {
            let unused = self.directives.iter().filter(|it| it.name.starts_with("tls-"));
            self.notes.irrelevant.extend(unused.map(|it| it.name.clone()));
        } else if tls_port == port {
            return Err(self.last["tls-port"].refuse("it equals port: add `port 0`"));
        } else {
            self.set_tls()?;
        }
        let (ips, mut items, mut main) = (bound_ips(bind)?, Vec::new(), None);
        for (port, is_exempt_from_tls) in [(tls_port, false), (port, tls_port != 0)] {
            for &(is_optional, ip) in ips.iter().filter(|_| port != 0) {
                let address = SocketAddr::new(ip, port);
                main.get_or_insert(address);
                let item = ClientPort { address, is_optional, is_exempt_from_tls };
                items.push(ListenAddress::Tcp(item).to_string());
            }
        }
        match main {
            Some(address) => {
                self.set(bind, "client", address)?;
                self.set(bind, "listen", items.join(","))?;
            }
            None if self.nonempty("unixsocket").is_some() => {
                self.set(bind, "listen", ListenAddress::None)?;
            }
            None => {
                let cause = if ips.is_empty() { bind } else { self.last["port"] };
                return Err(cause.refuse("the server would not listen anywhere: add unixsocket"));
            }
        }
        Ok(if port == 0 { tls_port } else { port })
    }

    fn set_tls(&mut self) -> Result<(), Refusal> {
        for (name, advice) in UNSUPPORTED_WITH_TLS {
            if let Some(directive) = self.nonempty(name) {
                return Err(directive.refuse(format_args!("not supported: {advice}")));
            }
        }
        self.set_tls_suites()?;
        let (clients, user) = (self.last["tls-auth-clients"], self.last["tls-auth-clients-user"]);
        let verifies = clients.normalized(Choice(&["yes", "no", "optional"]))?;
        self.set(clients, &clients.name, &verifies)?;
        self.set(user, &user.name, user.normalized(Choice(&["off", "CN"]))?)?;
        for (name, flag, is_needed, alternative) in [
            ("tls-cert-file", "tls-cert", true, ""),
            ("tls-key-file", "tls-key", false, ""),
            ("tls-ca-cert-file", "tls-ca", verifies != "no", ", or `tls-auth-clients no`"),
        ] {
            if let Some(file) = self.nonempty(name) {
                self.set(file, flag, file.value()?)?;
            } else if is_needed {
                return Err(self.last["tls-port"].refuse(format_args!("add {name}{alternative}")));
            }
        }
        Ok(())
    }

    fn set_tls_suites(&mut self) -> Result<(), Refusal> {
        for name in ["tls-protocols", "tls-ciphersuites", "tls-ciphers"] {
            let Some(list) = self.nonempty(name) else { continue };
            // Both versions are the default, so further words such as TLSv1.1 do no harm.
            let text = list.value()?.to_ascii_lowercase();
            if !(name == "tls-protocols" && text.contains("tlsv1.2") && text.contains("tlsv1.3")) {
                self.set(list, name, list.value()?)?;
            }
        }
        self.given.tls_suites().map(drop).map_err(|bad| self.last[bad.flag].refuse(bad.advice))
    }
}

/// Whether each address is optional, and the address; the required ones first. Resolves names.
fn bound_ips(bind: &Directive) -> Result<Vec<(bool, IpAddr)>, Refusal> {
    let mut ips = Vec::new();
    for word in bind.list()? {
        let (is_optional, host) = word.strip_prefix('-').map_or((false, &*word), |it| (true, it));
        let ip = match host {
            "*" => Some(Ipv4Addr::UNSPECIFIED.into()),
            "::*" => Some(Ipv6Addr::UNSPECIFIED.into()),
            "localhost" => Some(Ipv4Addr::LOCALHOST.into()),
            _ => host.parse().ok().or_else(|| {
                SystemNetwork.addresses(&format!("{host}:0")).into_iter().find(IpAddr::is_ipv4)
            }),
        };
        if ip.is_none() && !is_optional {
            let advice = "give addresses of this machine, separated by spaces";
            return Err(bind.refuse(format_args!("cannot resolve {host:?}: {advice}")));
        }
        ips.extend(ip.map(|ip| (is_optional, ip)));
    }
    ips.sort_by_key(|(is_optional, _)| *is_optional);
    Ok(ips)
}
