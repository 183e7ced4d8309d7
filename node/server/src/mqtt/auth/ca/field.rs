//! The fields of a client certificate that hold a login name or an attribute.

use std::str::FromStr;

use mainstay_core::{
    limits::{ATTRIBUTE_BYTES, LOGIN_NAME_BYTES},
    protocol::login_text::check_login_name,
};
use mainstay_files::{
    der::{Element, OBJECT_ID, Reader, SEQUENCE},
    x509::{DNS_NAME, Fields},
};

use super::refusal::CaRefusal;

const _: () = assert!(LOGIN_NAME_BYTES <= ATTRIBUTE_BYTES, "one limit serves both");

const UTF8_STRING: u8 = 0x0c;
const NUMERIC_STRING: u8 = 0x12;
const PRINTABLE_STRING: u8 = 0x13;
const TELETEX_STRING: u8 = 0x14;
const IA5_STRING: u8 = 0x16;
const BMP_STRING: u8 = 0x1e;
const EMAIL_NAME: u8 = 0x81;
const URI_NAME: u8 = 0x86;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateField {
    /// The attribute 2.5.4.N of the subject.
    Subject(u8),
    /// The entry of subjectAltName with this tag.
    AltName(u8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "not a field of a certificate; expected cn, o, ou, serial_number, san.dns, san.email or san.uri"
)]
pub struct UnknownField;

impl FromStr for CertificateField {
    type Err = UnknownField;

    fn from_str(name: &str) -> Result<Self, UnknownField> {
        Ok(match name {
            "cn" => Self::Subject(3),
            "serial_number" => Self::Subject(5),
            "o" => Self::Subject(10),
            "ou" => Self::Subject(11),
            "san.dns" => Self::AltName(DNS_NAME),
            "san.email" => Self::AltName(EMAIL_NAME),
            "san.uri" => Self::AltName(URI_NAME),
            _ => return Err(UnknownField),
        })
    }
}

/// The only value of the field `name`. Choosing among several would let their order decide who the client is.
pub(super) fn value(certificate: &Fields<'_>, name: &str) -> Result<String, CaRefusal> {
    let mut values: Vec<_> = match name.parse() {
        Ok(CertificateField::Subject(arc)) => {
            subject_values(certificate.subject, arc).map(text).collect()
        }
        Ok(CertificateField::AltName(tag)) => certificate.alt_names(tag).map(text).collect(),
        Err(UnknownField) => Vec::new(),
    };
    values.dedup();
    if values.len() > 1 {
        return Err(CaRefusal::AmbiguousField(name.to_owned()));
    }
    let value = values
        .pop()
        .ok_or_else(|| CaRefusal::MissingField(name.to_owned()))?;
    value
        .filter(|text| check_login_name(text).is_ok())
        .ok_or_else(|| CaRefusal::MalformedField(name.to_owned()))
}

/// The CN of a name, quoted, for error messages.
pub(super) fn common_name(name: &[u8]) -> String {
    let first = subject_values(name, 3).find_map(text);
    first.map_or_else(|| "without a CN".to_owned(), |text| format!("{text:?}"))
}

fn subject_values(name: &[u8], arc: u8) -> impl Iterator<Item = Element<'_>> {
    let sets = Reader(Reader(name).body(SEQUENCE).unwrap_or_default()).elements();
    sets.flat_map(|set| Reader(set.body).elements())
        .filter_map(move |attribute| {
            let mut parts = Reader(attribute.body);
            parts
                .body(OBJECT_ID)
                .filter(|id| *id == [0x55, 0x04, arc])?;
            parts.element()
        })
}

fn text(element: Element<'_>) -> Option<String> {
    match element.tag {
        UTF8_STRING | NUMERIC_STRING | PRINTABLE_STRING | IA5_STRING | DNS_NAME | EMAIL_NAME
        | URI_NAME => String::from_utf8(element.body.to_vec()).ok(),
        // Latin-1, as OpenSSL reads it.
        TELETEX_STRING => Some(element.body.iter().copied().map(char::from).collect()),
        BMP_STRING => {
            let (pairs, []) = element.body.as_chunks::<2>() else {
                return None;
            };
            let units = pairs.iter().copied().map(u16::from_be_bytes);
            char::decode_utf16(units).map(Result::ok).collect()
        }
        _ => None,
    }
}
