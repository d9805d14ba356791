//! The fields of an X.509 certificate (RFC 5280) that rustls does not expose.

use std::net::IpAddr;

use rustls::CommonState;
use rustls::pki_types::CertificateDer;
use time::OffsetDateTime;
use yasna::models::TaggedDerValue;
use yasna::tags::{TAG_BMPSTRING, TAG_UTCTIME};
use yasna::{ASN1Result, BERReader, BERReaderSeq, Tag};

const COMMON_NAME: &[u64] = &[2, 5, 4, 3];
const SUBJECT_KEY_IDENTIFIER: &[u64] = &[2, 5, 29, 14];
const SUBJECT_ALT_NAME: &[u64] = &[2, 5, 29, 17];
const BASIC_CONSTRAINTS: &[u64] = &[2, 5, 29, 19];
const EXTENDED_KEY_USAGE: &[u64] = &[2, 5, 29, 37];
const SERVER_AUTH: &[u64] = &[1, 3, 6, 1, 5, 5, 7, 3, 1];
const CLIENT_AUTH: &[u64] = &[1, 3, 6, 1, 5, 5, 7, 3, 2];

/// A parsed certificate. Parsing verifies nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The start of its validity, in Unix seconds.
    pub not_before: u64,
    /// The end of its validity, in Unix seconds.
    pub not_after: u64,
    /// The DNS names and IP addresses in its subjectAltName.
    pub names: Vec<String>,
    pub(crate) is_version_1: bool,
    /// Whether it may issue certificates. Version 1 has no field for that, and old roots use it.
    pub(crate) is_authority: bool,
    pub(crate) is_for_servers: bool,
    pub(crate) is_for_clients: bool,
    pub(crate) issuer: Vec<u8>,
    pub(crate) subject: Vec<u8>,
    pub(crate) public_key: Vec<u8>,
    pub(crate) key_identifier: Option<Vec<u8>>,
    pub(crate) der: CertificateDer<'static>,
}

impl Certificate {
    /// `None` if `der` is not a certificate.
    pub fn parse(der: &[u8]) -> Option<Self> {
        let parsed = yasna::parse_ber(der, |reader| {
            reader.read_sequence(|fields| {
                let certificate = fields.next().read_sequence(|body| Self::read_body(body, der))?;
                let _algorithm = fields.next().read_der()?;
                let _signature = fields.next().read_der()?;
                Ok(certificate)
            })
        });
        parsed.ok()
    }

    /// The subject's common name. `None` also if it has several: which one counts is ambiguous.
    pub fn common_name(&self) -> Option<String> {
        let attributes = yasna::parse_ber(&self.subject, |reader| {
            reader.collect_sequence_of(|set| set.collect_set_of(read_common_name))
        });
        let names: Vec<_> = attributes.ok()?.into_iter().flatten().flatten().collect();
        let [name] = names.as_slice() else { return None };
        if name.tag() == TAG_BMPSTRING {
            let units = name.value().as_chunks().0.iter().copied().map(u16::from_be_bytes);
            return char::decode_utf16(units).collect::<Result<_, _>>().ok();
        }
        String::from_utf8(name.value().to_vec()).ok()
    }

    fn read_body(fields: &mut BERReaderSeq<'_, '_>, der: &[u8]) -> ASN1Result<Self> {
        let is_version_1 = fields.next().lookahead_tag()? != Tag::context(0);
        if !is_version_1 {
            let _version = fields.next().read_der()?;
        }
        let _serial = fields.next().read_der()?;
        let _algorithm = fields.next().read_der()?;
        let issuer = fields.next().read_der()?;
        let (not_before, not_after) = fields
            .next()
            .read_sequence(|times| Ok((read_time(times.next())?, read_time(times.next())?)))?;
        let mut certificate = Self {
            not_before,
            not_after,
            names: Vec::new(),
            is_version_1,
            is_authority: is_version_1,
            is_for_servers: true,
            is_for_clients: true,
            issuer,
            subject: fields.next().read_der()?,
            public_key: fields.next().read_der()?,
            key_identifier: None,
            der: der.to_vec().into(),
        };
        while fields.next().lookahead_tag().is_ok() {
            let field = fields.next().read_tagged_der()?;
            if field.tag() == Tag::context(3) {
                yasna::parse_ber(field.value(), |list| {
                    list.read_sequence_of(|extension| {
                        extension.read_sequence(|fields| certificate.read_extension(fields))
                    })
                })?;
            }
        }
        Ok(certificate)
    }

    #[expect(clippy::redundant_closure_for_method_calls, reason = "a method has fixed lifetimes")]
    fn read_extension(&mut self, fields: &mut BERReaderSeq<'_, '_>) -> ASN1Result<()> {
        let id = fields.next().read_oid()?;
        let _critical = fields.read_optional(|field| field.read_bool())?;
        let value = fields.next().read_bytes()?;
        if id.components() == SUBJECT_ALT_NAME {
            let names = yasna::parse_ber(&value, |list| {
                list.collect_sequence_of(|name| name.read_tagged_der())
            })?;
            self.names = names.iter().filter_map(host_name).collect();
        } else if id.components() == SUBJECT_KEY_IDENTIFIER {
            self.key_identifier = yasna::parse_ber(&value, |id| id.read_bytes()).ok();
        } else if id.components() == EXTENDED_KEY_USAGE {
            let usages =
                yasna::parse_ber(&value, |list| list.collect_sequence_of(|id| id.read_oid()))?;
            self.is_for_servers = usages.iter().any(|usage| usage.components() == SERVER_AUTH);
            self.is_for_clients = usages.iter().any(|usage| usage.components() == CLIENT_AUTH);
        } else if id.components() == BASIC_CONSTRAINTS {
            self.is_authority = yasna::parse_ber(&value, |constraints| {
                constraints.read_sequence(|fields| {
                    let is_authority = fields.read_optional(|field| field.read_bool())?;
                    let _path_length = fields.read_optional(|field| field.read_u64())?;
                    Ok(is_authority == Some(true))
                })
            })?;
        }
        Ok(())
    }
}

/// The common name in the verified certificate of a connection's peer, after the handshake.
pub fn peer_common_name(connection: &CommonState) -> Option<String> {
    Certificate::parse(connection.peer_certificates()?.first()?)?.common_name()
}

/// Formats a time as in `2030-01-31 23:59 UTC`.
pub(crate) fn date(unix_seconds: u64) -> String {
    OffsetDateTime::from_unix_timestamp(unix_seconds as i64).map_or_else(
        |_| format!("Unix time {unix_seconds}"),
        |time| format!("{} {:02}:{:02} UTC", time.date(), time.hour(), time.minute()),
    )
}

fn read_time(reader: BERReader<'_, '_>) -> ASN1Result<u64> {
    let time = if reader.lookahead_tag()? == TAG_UTCTIME {
        *reader.read_utctime()?.datetime()
    } else {
        *reader.read_generalized_time()?.datetime()
    };
    Ok(time.unix_timestamp().max(0) as u64)
}

fn read_common_name(attribute: BERReader<'_, '_>) -> ASN1Result<Option<TaggedDerValue>> {
    attribute.read_sequence(|fields| {
        let (id, value) = (fields.next().read_oid()?, fields.next().read_tagged_der()?);
        Ok((id.components() == COMMON_NAME).then_some(value))
    })
}

/// A `GeneralName` as text, if it is a `dNSName` (2) or an `iPAddress` (7).
fn host_name(name: &TaggedDerValue) -> Option<String> {
    let bytes = name.value();
    match name.tag().tag_number {
        2 => str::from_utf8(bytes).ok().map(str::to_ascii_lowercase),
        7 => <[u8; 4]>::try_from(bytes)
            .map(IpAddr::from)
            .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
            .ok()
            .map(|address| address.to_string()),
        _ => None,
    }
}
