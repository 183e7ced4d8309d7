//! Encodes public keys as SubjectPublicKeyInfo (RFC 5280), the one form in which the catalog stores them.

use mainstay_files::der::{BIT_STRING, INTEGER, SEQUENCE};
use rustls::pki_types::AlgorithmIdentifier;

pub(super) fn encode(algorithm: AlgorithmIdentifier, key: &[u8]) -> Vec<u8> {
    let bits = element(BIT_STRING, &[&[0], key]);
    element(
        SEQUENCE,
        &[&element(SEQUENCE, &[algorithm.as_ref()]), &bits],
    )
}

/// An RSAPublicKey of PKCS #1, from unsigned big-endian numbers.
pub(super) fn rsa_key(modulus: &[u8], exponent: &[u8]) -> Vec<u8> {
    element(SEQUENCE, &[&integer(modulus), &integer(exponent)])
}

fn integer(number: &[u8]) -> Vec<u8> {
    match without_leading_zeros(number) {
        digits @ [..0x80, ..] => element(INTEGER, &[digits]),
        digits => element(INTEGER, &[&[0], digits]),
    }
}

fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = content.len().to_be_bytes();
    let mut encoded = vec![tag];
    match without_leading_zeros(&length) {
        [] => encoded.push(0),
        [short @ ..0x80] => encoded.push(*short),
        long => {
            encoded.push(0x80 | long.len() as u8);
            encoded.extend(long);
        }
    }
    encoded.extend(content);
    encoded
}

pub(super) fn without_leading_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}
