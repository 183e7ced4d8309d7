//! What the end-to-end tests in `cluster-tests/access/test_ca.py` cannot reach: stored hashes and damaged bytes.

use bytes::Bytes;
use mainstay_core::state::catalog::{CaTrust, SerialHash};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, IsCa,
    KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
};
use rustls::pki_types::CertificateDer;

use super::{CaRefusal, RevocationCheck, Revocations, chain::ChainValidator, signed::serial_hash};

const NOW: i64 = 1_800_000_000;

/// A CA, one of its certificates, and a CRL that revokes it.
fn pki() -> (CaTrust, Vec<u8>, Vec<u8>) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let mut params = CertificateParams::new(["device".to_owned()]).unwrap();
    params.serial_number = Some(200.into());
    let leaf = params
        .signed_by(&KeyPair::generate().unwrap(), &ca)
        .unwrap();
    let crl = CertificateRevocationListParams {
        this_update: date_time_ymd(2020, 1, 1),
        next_update: date_time_ymd(2021, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![RevokedCertParams {
            serial_number: 200.into(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        }],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let trust = CaTrust {
        certificates: vec![Bytes::copy_from_slice(ca.der())],
        ignores_dates: false,
    };
    (
        trust,
        leaf.der().to_vec(),
        crl.signed_by(&ca).unwrap().der().to_vec(),
    )
}

/// Every truncation, and every change of one bit per byte.
fn damaged(der: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    (0..der.len()).flat_map(|at| {
        let mut changed = der.to_vec();
        changed[at] ^= 1 << (at % 8);
        [der[..at].to_vec(), changed]
    })
}

#[test]
fn the_serial_hash_is_stable_and_ignores_padding() {
    // printf '\x30\x00\xc8' | sha256sum
    let expected = SerialHash([0xaa, 0xc3, 0xaa, 0x0c, 0xb7, 0x29, 0x27, 0x68, 0x18, 0xef]);
    assert_eq!(serial_hash(&[0x30, 0], &[0, 200]), expected);
    assert_eq!(serial_hash(&[0x30, 0], &[0, 0, 200]), expected);
}

#[test]
fn a_damaged_certificate_is_refused() {
    let (trust, leaf, _) = pki();
    let none_revoked = RevocationCheck::new(|_| false, Vec::new());
    let validator = ChainValidator::new(&trust, &none_revoked);
    assert_eq!(
        validator.validate(&[CertificateDer::from(&leaf[..])], NOW),
        Ok(Vec::new())
    );
    assert_eq!(validator.validate(&[], NOW), Err(CaRefusal::Untrusted));
    for der in damaged(&leaf) {
        assert!(validator.validate(&[der.into()], NOW).is_err());
    }
}

#[test]
fn a_damaged_crl_is_refused() {
    let (trust, leaf, crl) = pki();
    let revoked = Revocations::read(&crl, &trust).unwrap().serials;
    let revocations = RevocationCheck::new(|hash| revoked.contains(hash), Vec::new());
    let result = ChainValidator::new(&trust, &revocations).validate(&[leaf.into()], NOW);
    assert_eq!(result, Err(CaRefusal::Revoked));
    for der in damaged(&crl) {
        assert!(Revocations::read(&der, &trust).is_err(), "{der:x?}");
    }
}
