//! The values of the TLS flags that are not files.

use std::fmt;
use std::str::FromStr;

/// `--tls-mode`: the steps from clear text to TLS. Adjacent modes work together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// Ports accept both; outgoing connections are clear text.
    Allow,
    /// Ports accept both; outgoing connections use TLS.
    Prefer,
    /// Only TLS.
    #[default]
    Require,
}

impl Mode {
    /// Whether ports serve clear text too.
    pub fn accepts_clear_text(self) -> bool {
        self != Self::Require
    }

    /// Whether outgoing connections use TLS.
    pub fn connects_with_tls(self) -> bool {
        self != Self::Allow
    }
}

/// `--tls-auth-clients`: whether TLS clients need a certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AuthClients {
    /// The server asks for none.
    #[default]
    No,
    /// A client needs none, but one that it presents must be valid.
    Optional,
    /// Every client needs a valid certificate.
    Yes,
}

/// `--tls-auth-clients-user`: the field of a client's certificate that names its user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CertificateUser {
    /// Certificates name no user.
    #[default]
    Off,
    /// The subject's common name.
    CommonName,
}

/// Text that is none of a setting's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write one of {}, such as {}", .0.join(", "), .0[.0.len() - 1])]
pub struct UnknownValue(&'static [&'static str]);

macro_rules! spelled {
    ($setting:ident { $($variant:ident = $name:literal),+ }) => {
        impl $setting {
            /// All values, as the flag spells them.
            pub const NAMES: &'static [&'static str] = &[$($name),+];

            /// The value as the flag spells it.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name),+
                }
            }
        }

        impl FromStr for $setting {
            type Err = UnknownValue;

            fn from_str(text: &str) -> Result<Self, UnknownValue> {
                [$(Self::$variant),+]
                    .into_iter()
                    .find(|value| value.as_str().eq_ignore_ascii_case(text))
                    .ok_or(UnknownValue(Self::NAMES))
            }
        }

        impl fmt::Display for $setting {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str(self.as_str())
            }
        }
    };
}

spelled!(Mode { Allow = "allow", Prefer = "prefer", Require = "require" });
spelled!(AuthClients { No = "no", Optional = "optional", Yes = "yes" });
spelled!(CertificateUser { Off = "off", CommonName = "CN" });
