//! Tells certificates, keys and containers apart that are saved as bytes (DER), as Windows and Java do.
//!
//! Only [`crate::pem`] asks: it takes what is a certificate or a key, and names the command that makes PEM of the rest.

use crate::der::{BIT_STRING, Element, INTEGER, OBJECT_ID, OCTET_STRING, Reader, SEQUENCE};

/// What the bytes of a file are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Certificate,
    Pkcs8,
    Pkcs1,
    Sec1,
    EncryptedKey,
    /// Keys and certificates behind a passphrase: `.p12`, `.pfx`.
    Pkcs12,
    /// Certificates alone: `.p7b`.
    Pkcs7,
    JavaKeystore,
    /// Something else in DER, such as a certificate request.
    Other,
}

/// The version of a certificate, which version 1 leaves out.
const VERSION: u8 = 0xa0;
/// Elements of the signed part of a certificate without its version; requests and revocation lists have fewer.
const OF_VERSION_1: usize = 6;

/// What a file is, if it is one sequence of DER from its first byte to the last.
pub(crate) fn form(bytes: &[u8]) -> Option<Form> {
    if bytes.starts_with(b"\xfe\xed\xfe\xed") {
        return Some(Form::JavaKeystore);
    }
    // Java writes PKCS #12 without lengths.
    if bytes.starts_with(&[SEQUENCE, 0x80, INTEGER, 1, 3]) {
        return Some(Form::Pkcs12);
    }
    let mut outer = Reader(bytes);
    let inside = outer.body(SEQUENCE).filter(|_| outer.0.is_empty())?;
    let parts = elements(inside)?;
    let tags: Vec<u8> = parts.iter().map(|part| part.tag).collect();
    Some(match tags[..] {
        [INTEGER, SEQUENCE, OCTET_STRING, ..] => Form::Pkcs8,
        [INTEGER, SEQUENCE, ..] => Form::Pkcs12,
        [INTEGER, INTEGER, ..] => Form::Pkcs1,
        [INTEGER, OCTET_STRING, ..] => Form::Sec1,
        [OBJECT_ID, ..] => Form::Pkcs7,
        [SEQUENCE, OCTET_STRING] => Form::EncryptedKey,
        [SEQUENCE, SEQUENCE, BIT_STRING] => {
            let signed = elements(parts.first()?.body)?;
            let has_version = signed.first().is_some_and(|part| part.tag == VERSION);
            if has_version || signed.len() >= OF_VERSION_1 {
                Form::Certificate
            } else {
                Form::Other
            }
        }
        _ => Form::Other,
    })
}

/// `None` if one is malformed.
fn elements(bytes: &[u8]) -> Option<Vec<Element<'_>>> {
    let mut reader = Reader(bytes);
    let found = std::iter::from_fn(|| reader.element()).collect();
    reader.0.is_empty().then_some(found)
}
