//! Files of certificates.

use mainstay_core::ids::ResourceId;
use mainstay_files::pem;
use mainstay_proto::{
    mainstay::v1::import_item::Item,
    yandex::cloud::iot::{
        broker::v1::BrokerCertificate,
        devices::v1::{DeviceCertificate, RegistryCertificate},
    },
};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};

use super::{Entry, ItemKind, Problem, array::Array, element::Element};
use crate::fleet::source::findings::{Findings, MissingItem};

/// The longest that the server takes.
const MAX_BYTES: usize = 16 * 1024;
/// A certificate begins as a sequence with a length of two bytes or more.
const DER_SEQUENCE: u8 = 0x30;

/// Reads a file of certificates of one principal.
pub(super) fn read(
    mut array: Array,
    kind: ItemKind,
    owner: ResourceId,
    collected: &mut Findings,
) -> Vec<Entry> {
    let mut entries = Vec::new();
    while !collected.has_too_many_problems()
        && let Some(element) = array.next()
    {
        let read = element.and_then(|element| certificate(&element, kind, owner, collected));
        match read {
            Ok(entry) => entries.push(entry),
            Err(problem) => collected.problems.push(problem),
        }
    }
    entries
}

fn certificate(
    element: &Element,
    kind: ItemKind,
    owner: ResourceId,
    collected: &mut Findings,
) -> Result<Entry, Problem> {
    let object = element.object()?.into_message();
    let owner_field = match kind {
        ItemKind::RegistryCertificate => "registry_id",
        ItemKind::BrokerCertificate => "broker_id",
        _ => "device_id",
    };
    let named = object.text(owner_field)?;
    if !named.is_empty() && named != owner.as_str() {
        let why = format!("the certificate is of {named}, the file of {owner}");
        return Err(object.problem(owner_field, why));
    }
    let certificate_data = object.text("certificate_data")?;
    let (sha256, sha1) =
        check(&certificate_data).map_err(|why| object.problem("certificate_data", why))?;
    let fingerprint = object.text("fingerprint")?;
    let digits = fingerprint.chars().filter(char::is_ascii_alphanumeric);
    let digits = digits.collect::<String>().to_ascii_lowercase();
    if digits == hex(&sha256) {
        collected.other_fingerprints += 1;
    } else if !digits.is_empty() && digits != sha1 {
        collected.missing.push(MissingItem {
            kind,
            owner: Some(owner),
            at: object.at("fingerprint"),
            why: "the fingerprint is that of another certificate, which is not here; \
                  the certificate beside it is imported"
                .to_owned(),
        });
    }
    let created_at = object.time("created_at")?;
    collected.unknown_fields += object.unknown();
    let owner = owner.to_string();
    let item = match kind {
        ItemKind::RegistryCertificate => Item::RegistryCertificate(RegistryCertificate {
            registry_id: owner,
            fingerprint,
            certificate_data,
            created_at,
        }),
        ItemKind::BrokerCertificate => Item::BrokerCertificate(BrokerCertificate {
            broker_id: owner,
            fingerprint,
            certificate_data,
            created_at,
        }),
        _ => Item::DeviceCertificate(DeviceCertificate {
            device_id: owner,
            fingerprint,
            certificate_data,
            created_at,
        }),
    };
    Ok(Entry {
        kind,
        item,
        at: object.start(),
        fingerprint: Some(sha256),
    })
}

/// SHA-256 and, as text, SHA-1 of a certificate. Which keys can be proven, the server says in its dry run.
fn check(text: &str) -> Result<([u8; 32], String), String> {
    if text.len() > MAX_BYTES {
        return Err(format!(
            "the certificate must have at most {MAX_BYTES} bytes"
        ));
    }
    let blocks = pem::blocks(text.as_bytes()).map_err(|error| format!("malformed PEM: {error}"))?;
    if blocks.iter().any(pem::Block::is_private_key) {
        return Err("a private key, which should stay on the device".to_owned());
    }
    if blocks
        .iter()
        .any(|block| !block.is_certificate() && block.kind().is_some())
    {
        return Err("the PEM block is not a certificate".to_owned());
    }
    let mut certificates = blocks.into_iter().filter(pem::Block::is_certificate);
    let first = certificates.next();
    if certificates.next().is_some() {
        return Err("several certificates; expected that of the principal alone".to_owned());
    }
    let first = first.ok_or("not a certificate: expected PEM with one CERTIFICATE block")?;
    let der = first.der;
    if der.first() != Some(&DER_SEQUENCE) || !is_whole(&der) {
        return Err("not a DER-encoded X.509 certificate".to_owned());
    }
    let mut sha256 = [0; 32];
    sha256.copy_from_slice(digest(&SHA256, &der).as_ref());
    let sha1 = digest(&SHA1_FOR_LEGACY_USE_ONLY, &der);
    Ok((sha256, hex(sha1.as_ref())))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Whether the outer length is that of the bytes: what was cut off is no certificate.
fn is_whole(der: &[u8]) -> bool {
    let (length, head) = match der {
        [_, 0x82, high, low, ..] => (usize::from(*high) << 8 | usize::from(*low), 4),
        [_, 0x81, length, ..] => (usize::from(*length), 3),
        [_, length, ..] if *length < 0x80 => (usize::from(*length), 2),
        _ => return false,
    };
    der.len() == head + length
}
