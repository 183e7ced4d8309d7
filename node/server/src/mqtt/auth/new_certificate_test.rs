//! What may be added as a certificate, and what is said of the rest.

use super::new_certificate::{InvalidCertificate, MAX_BYTES, check};
use crate::runtime::tls::{
    self, KeyKind,
    testing::{Shape, build, certificate, data, key, public},
};

fn file(name: &str) -> Vec<u8> {
    std::fs::read(data(name)).unwrap()
}

#[test]
fn pem_and_der_give_the_same_certificate_with_both_fingerprints() {
    let pem = file("p256.pem");
    let checked = check(&pem).unwrap();
    assert_eq!(checked.der, certificate("p256"));
    assert_eq!(checked.kind, KeyKind::P256);
    assert_eq!(check(&checked.der).unwrap(), checked);
    let around = [b"0 Certificate:\n  Data:\n", &pem[..], b"\nlater\n"].concat();
    assert_eq!(check(&around).unwrap(), checked);
    let windows = String::from_utf8(pem).unwrap().replace('\n', "\r\n");
    assert_eq!(check(windows.as_bytes()).unwrap(), checked);
    let digest = |algorithm| ring::digest::digest(algorithm, &checked.der);
    assert_eq!(
        checked.fingerprint.0,
        digest(&ring::digest::SHA256).as_ref()
    );
    let sha1 = digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY);
    assert_eq!(checked.shown.0, sha1.as_ref());
}

#[test]
fn every_shape_that_a_handshake_takes_can_be_added() {
    for name in ["rsa2048", "rsa4096", "p256", "p384", "ed25519"] {
        let public = public(&*key(name));
        for shape in [
            Shape::V1,
            Shape::V3,
            Shape::Ca,
            Shape::Expired,
            Shape::NotYetValid,
            Shape::Odd,
        ] {
            assert!(check(&build(&public, shape)).is_ok(), "{name} {shape:?}");
        }
    }
    for name in ["v1-rsa2048.pem", "v1-p256.pem", "odd-p384.pem"] {
        assert!(check(&file(name)).is_ok(), "{name}");
    }
}

#[test]
fn kinds_that_cannot_work_are_named() {
    for (name, word) in [
        ("rsa1024.pem", "RSA with 1024 bits"),
        ("rsa-pss.pem", "RSASSA-PSS"),
        ("p521.pem", "P-521"),
        ("secp256k1.pem", "secp256k1"),
        ("explicit-curve.pem", "explicit"),
        ("compressed-point.pem", "compressed"),
        ("ed448.pem", "Ed448"),
        ("dsa.pem", "DSA"),
    ] {
        let error = check(&file(name)).unwrap_err();
        assert!(
            matches!(error, InvalidCertificate::Key(_)),
            "{name}: {error:?}"
        );
        assert!(error.to_string().contains(word), "{name}: {error}");
    }
    // An object identifier that nobody knows is shown.
    let curve = tls::testing::tlv(
        0x30,
        &[&[
            6, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1, 6, 4, 0x2b, 0x24, 3, 9,
        ]],
    );
    let unknown = tls::testing::tlv(0x30, &[&curve, &[3, 2, 0, 4]]);
    let error = check(&build(&unknown, Shape::V3)).unwrap_err().to_string();
    assert!(error.contains("1.3.36.3.9"), "{error}");
}

#[test]
fn what_is_no_certificate_is_said_to_be_what_it_is() {
    let pem = file("p256.pem");
    let twice = [&pem[..], &file("p384.pem")].concat();
    let with_key = [&pem[..], &file("p256.key")].concat();
    let cut = &pem[..pem.len() / 2];
    type Expected = fn(&InvalidCertificate) -> bool;
    let cases: [(&[u8], Expected); 12] = [
        (b"", |e| *e == InvalidCertificate::Empty),
        (b" \n\t", |e| *e == InvalidCertificate::Empty),
        (b"garbage", |e| *e == InvalidCertificate::Garbage),
        (&[0x30, 3, 1, 2], |e| {
            matches!(
                e,
                InvalidCertificate::Key(tls::UnsupportedCertificate::Unreadable)
            )
        }),
        (&twice, |e| *e == InvalidCertificate::Several { count: 2 }),
        (&with_key, |e| *e == InvalidCertificate::PrivateKey),
        (&file("p256.key"), |e| *e == InvalidCertificate::PrivateKey),
        (&file("public-key.pem"), |e| {
            matches!(e, InvalidCertificate::Other { .. })
        }),
        (&file("request.pem"), |e| {
            matches!(e, InvalidCertificate::Other { .. })
        }),
        (cut, |e| matches!(e, InvalidCertificate::Pem { .. })),
        (
            b"-----BEGIN CERTIFICATE-----\n!!!!\n-----END CERTIFICATE-----\n",
            |e| matches!(e, InvalidCertificate::Pem { .. }),
        ),
        (
            b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
            |e| {
                matches!(
                    e,
                    InvalidCertificate::Key(tls::UnsupportedCertificate::Unreadable)
                )
            },
        ),
    ];
    for (number, (bytes, expected)) in cases.iter().enumerate() {
        let error = check(bytes).unwrap_err();
        assert!(expected(&error), "case {number}: {error:?}");
    }
    let bytes = MAX_BYTES + 1;
    assert_eq!(
        check(&vec![b'-'; bytes]),
        Err(InvalidCertificate::TooLong { bytes })
    );
}
