//! What certificates and CRLs share: a CA's signature, and the hash that identifies a certificate in both.

use mainstay_core::state::catalog::SerialHash;
use mainstay_files::der::{BIT_STRING, Element, Reader, SEQUENCE};
use ring::digest::{Context, SHA256};
use rustls::pki_types::SubjectPublicKeyInfoDer;
use webpki::{ALL_VERIFICATION_ALGS, RawPublicKeyEntity};

/// The outer sequence of a certificate or CRL (RFC 5280, sections 4.1 and 5.1).
#[derive(Clone, Copy, Debug)]
pub(super) struct SignedData<'a> {
    pub(super) content: Element<'a>,
    algorithm: &'a [u8],
    signature: &'a [u8],
}

impl<'a> SignedData<'a> {
    pub(super) fn of(der: &'a [u8]) -> Option<Self> {
        let mut outer = Reader(der);
        let mut parts = Reader(outer.body(SEQUENCE)?);
        let signed = Self {
            content: parts.optional(SEQUENCE)?,
            algorithm: parts.body(SEQUENCE)?,
            signature: parts.body(BIT_STRING)?.strip_prefix(&[0])?,
        };
        (outer.0.is_empty() && parts.0.is_empty()).then_some(signed)
    }

    pub(super) fn has_supported_algorithm(&self) -> bool {
        let mut algorithms = ALL_VERIFICATION_ALGS.iter();
        algorithms.any(|one| one.signature_alg_id().as_ref() == self.algorithm)
    }

    /// `key` is a SubjectPublicKeyInfo.
    pub(super) fn is_signed_by(&self, key: &[u8]) -> bool {
        let key = SubjectPublicKeyInfoDer::from(key);
        let Ok(key) = RawPublicKeyEntity::try_from(&key) else {
            return false;
        };
        ALL_VERIFICATION_ALGS.iter().any(|one| {
            one.signature_alg_id().as_ref() == self.algorithm
                && key
                    .verify_signature(*one, self.content.whole, self.signature)
                    .is_ok()
        })
    }
}

/// `ca_name` is DER with tag and length. The hashes are stored and exported, so this function must never change.
pub(super) fn serial_hash(ca_name: &[u8], serial: &[u8]) -> SerialHash {
    // Some CAs pad serial numbers in certificates but not in CRLs.
    let zeros = serial.iter().take_while(|byte| **byte == 0).count();
    let mut context = Context::new(&SHA256);
    context.update(ca_name);
    context.update(&serial[zeros..]);
    let mut hash = [0; 10];
    hash.copy_from_slice(&context.finish().as_ref()[..10]);
    SerialHash(hash)
}
