//! Client certificates in real handshakes: every shape and kind, with the right key, another one, and none.

use std::sync::Arc;

use rustls::{
    HandshakeKind, SignatureAlgorithm, SignatureScheme, SupportedProtocolVersion,
    sign::{Signer, SigningKey},
    version,
};

use super::{testing::*, *};

const VERSIONS: [&SupportedProtocolVersion; 2] = [&version::TLS12, &version::TLS13];
const KEYS: [(&str, KeyKind); 5] = [
    ("rsa2048", KeyKind::Rsa { bits: 2048 }),
    ("rsa4096", KeyKind::Rsa { bits: 4096 }),
    ("p256", KeyKind::P256),
    ("p384", KeyKind::P384),
    ("ed25519", KeyKind::Ed25519),
];
const SHAPES: [Shape; 6] = [
    Shape::V1,
    Shape::V3,
    Shape::Ca,
    Shape::Expired,
    Shape::NotYetValid,
    Shape::Odd,
];

fn sha256(bytes: &[u8]) -> [u8; 32] {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    digest.as_ref().try_into().unwrap()
}

/// What the server thinks of the certificate after a handshake.
fn outcome(
    server: &TlsServer,
    version: &'static SupportedProtocolVersion,
    certificate: &[u8],
    key: &Arc<dyn SigningKey>,
) -> Result<Option<ClientCertificate>, RecordError> {
    let config = client_config(version, Some((certificate.to_vec(), key.clone())));
    let session = shake(server, &mut client(&config, "localhost"))?;
    assert!(session.is_established());
    Ok(server.client_certificate(&session))
}

fn assert_proven(found: &Option<ClientCertificate>, certificate: &[u8], kind: KeyKind, what: &str) {
    let Some(ClientCertificate::Proven(proven)) = found else {
        panic!("{what}: {found:?}");
    };
    assert_eq!(proven.fingerprint().0, sha256(certificate), "{what}");
    assert_eq!(proven.kind(), kind, "{what}");
}

#[test]
fn every_kind_and_shape_is_proven_by_its_key_in_both_versions() {
    let server = server(ExpiredPolicy::Accepted);
    for (name, kind) in KEYS {
        let key = key(name);
        for shape in SHAPES {
            let certificate = build(&public(&*key), shape);
            for version in VERSIONS {
                let what = format!("{name} {shape:?} {version:?}");
                let found = outcome(&server, version, &certificate, &key);
                let found = found.unwrap_or_else(|error| panic!("{what}: {error:?}"));
                assert_proven(&found, &certificate, kind, &what);
            }
        }
    }
}

#[test]
fn certificates_of_a_common_tool_are_proven() {
    let server = server(ExpiredPolicy::Accepted);
    for (name, kind) in KEYS {
        let (made, key) = (certificate(name), key(name));
        let found = outcome(&server, &version::TLS13, &made, &key).unwrap();
        assert_proven(&found, &made, kind, name);
    }
    let rsa = KeyKind::Rsa { bits: 2048 };
    for (name, of, kind) in [
        ("v1-rsa2048", "rsa2048", rsa),
        ("v1-p256", "p256", KeyKind::P256),
        ("odd-p384", "p384", KeyKind::P384),
    ] {
        let made = certificate(name);
        for version in VERSIONS {
            let found = outcome(&server, version, &made, &key(of)).unwrap();
            assert_proven(&found, &made, kind, name);
        }
    }
}

/// Somebody else's certificate, which is public, with a key of one's own.
#[test]
fn a_certificate_with_another_key_fails_the_handshake() {
    let server = server(ExpiredPolicy::Accepted);
    let other = rcgen::KeyPair::generate().unwrap();
    let other = rustls::pki_types::PrivateKeyDer::Pkcs8(other.serialize_der().into());
    let other = rustls::crypto::ring::sign::any_supported_type(&other).unwrap();
    for version in VERSIONS {
        for shape in SHAPES {
            let registered = build(&public(&*key("p256")), shape);
            let found = outcome(&server, version, &registered, &other);
            assert!(found.is_err(), "{version:?} {shape:?}: {found:?}");
        }
        for (victim, thief) in [
            ("rsa2048", "rsa4096"),
            ("p384", "p256"),
            ("p256", "p384"),
            ("ed25519", "p256"),
            ("rsa2048", "p256"),
            ("p256", "rsa2048"),
        ] {
            let found = outcome(&server, version, &certificate(victim), &key(thief));
            assert!(found.is_err(), "{version:?} {victim} by {thief}: {found:?}");
        }
    }
}

/// Signs with nothing, by a scheme of one's choice.
#[derive(Debug)]
struct Forger(SignatureScheme);

impl SigningKey for Forger {
    fn choose_scheme(&self, _: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        Some(Box::new(Self(self.0)))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for Forger {
    fn sign(&self, _: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        Ok(vec![0x30, 6, 2, 1, 1, 2, 1, 1])
    }

    fn scheme(&self) -> SignatureScheme {
        self.0
    }
}

#[test]
fn kinds_that_cannot_be_proven_let_the_handshake_go_on_and_never_count() {
    let server = server(ExpiredPolicy::Accepted);
    let forger: Arc<dyn SigningKey> = Arc::new(Forger(SignatureScheme::ECDSA_NISTP256_SHA256));
    let mut cases: Vec<(String, Vec<u8>)> = [
        "rsa1024",
        "rsa-pss",
        "p521",
        "secp256k1",
        "explicit-curve",
        "compressed-point",
        "ed448",
        "dsa",
    ]
    .into_iter()
    .map(|name| (name.to_owned(), certificate(name)))
    .collect();
    let fit = certificate("p256");
    cases.push(("garbage".into(), b"garbage".to_vec()));
    cases.push(("cut off".into(), fit[..fit.len() - 1].to_vec()));
    cases.push(("followed by more".into(), [&fit[..], &[0]].concat()));
    for (name, sent) in cases {
        for version in VERSIONS {
            let found = outcome(&server, version, &sent, &forger).unwrap();
            let Some(ClientCertificate::Unproven(_)) = found else {
                panic!("{name}: {found:?}");
            };
        }
    }
}

#[test]
fn a_scheme_that_was_not_offered_or_is_for_another_kind_of_key_proves_nothing() {
    let server = server(ExpiredPolicy::Accepted);
    for scheme in [
        SignatureScheme::RSA_PKCS1_SHA1,
        SignatureScheme::ECDSA_SHA1_Legacy,
        SignatureScheme::ECDSA_NISTP521_SHA512,
        SignatureScheme::ED25519,
        SignatureScheme::RSA_PSS_SHA256,
        SignatureScheme::ECDSA_NISTP384_SHA384,
        SignatureScheme::ECDSA_NISTP256_SHA256,
    ] {
        let forger: Arc<dyn SigningKey> = Arc::new(Forger(scheme));
        for version in VERSIONS {
            let found = outcome(&server, version, &certificate("p256"), &forger);
            assert!(found.is_err(), "{scheme:?} {version:?}: {found:?}");
        }
    }
    // Not offered, even where no signature would be looked at.
    let forger: Arc<dyn SigningKey> = Arc::new(Forger(SignatureScheme::RSA_PKCS1_SHA1));
    assert!(outcome(&server, &version::TLS12, &certificate("p521"), &forger).is_err());
}

/// Signs with a hash that is not the one of its curve, as TLS 1.2 allows.
#[derive(Debug)]
struct OtherHash(ring::signature::EcdsaKeyPair, SignatureScheme);

impl SigningKey for OtherHash {
    fn choose_scheme(&self, _: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let (key, scheme) = other_hash();
        Some(Box::new(Self(key, scheme)))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for OtherHash {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        // ring signs with the hash of the curve only: this is P-256 with SHA-256 under the name of P-384.
        let random = ring::rand::SystemRandom::new();
        Ok(self.0.sign(&random, message).unwrap().as_ref().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        self.1
    }
}

fn other_hash() -> (ring::signature::EcdsaKeyPair, SignatureScheme) {
    use rustls::pki_types::{PrivatePkcs8KeyDer, pem::PemObject};
    let der = PrivatePkcs8KeyDer::from_pem_file(data("p256.key")).unwrap();
    let key = ring::signature::EcdsaKeyPair::from_pkcs8(
        &ring::signature::ECDSA_P256_SHA256_ASN1_SIGNING,
        der.secret_pkcs8_der(),
        &ring::rand::SystemRandom::new(),
    );
    (key.unwrap(), SignatureScheme::ECDSA_NISTP384_SHA384)
}

#[test]
fn a_signature_by_another_hash_than_its_scheme_names_is_refused() {
    let server = server(ExpiredPolicy::Accepted);
    let (key, scheme) = other_hash();
    let key: Arc<dyn SigningKey> = Arc::new(OtherHash(key, scheme));
    for version in VERSIONS {
        assert!(outcome(&server, version, &certificate("p256"), &key).is_err());
    }
}

#[test]
fn without_a_certificate_the_handshake_is_done_too() {
    let server = server(ExpiredPolicy::Accepted);
    for version in VERSIONS {
        let session = shake(
            &server,
            &mut client(&client_config(version, None), "localhost"),
        );
        assert_eq!(server.client_certificate(&session.unwrap()), None);
    }
}

#[test]
fn a_resumed_session_has_its_own_certificate_however_long() {
    let server = server(ExpiredPolicy::Accepted);
    let key = key("p256");
    for version in VERSIONS {
        for shape in [Shape::V1, Shape::Long(15_000)] {
            let sent = build(&public(&*key), shape);
            let config = client_config(version, Some((sent.clone(), key.clone())));
            let stranger = client_config(version, None);
            for kind in [HandshakeKind::Full, HandshakeKind::Resumed] {
                let mut client = client(&config, "localhost");
                let session = shake(&server, &mut client).unwrap();
                assert_eq!(client.handshake_kind(), Some(kind), "{version:?} {shape:?}");
                let found = server.client_certificate(&session);
                assert_proven(&found, &sent, KeyKind::P256, "resumed");
                let mut other = self::client(&stranger, "localhost");
                let session = shake(&server, &mut other).unwrap();
                assert_eq!(server.client_certificate(&session), None);
            }
        }
    }
}

#[test]
fn a_chain_above_its_bound_is_refused() {
    let server = server(ExpiredPolicy::Accepted);
    let key = key("p256");
    let sent = build(&public(&*key), Shape::Long(16 * 1024));
    for version in VERSIONS {
        assert!(outcome(&server, version, &sent, &key).is_err());
    }
}

#[test]
fn expired_ones_are_refused_only_where_that_is_asked_for() {
    let server = server(ExpiredPolicy::Refused);
    let key = key("p256");
    let of = |shape| {
        outcome(
            &server,
            &version::TLS13,
            &build(&public(&*key), shape),
            &key,
        )
        .unwrap()
    };
    for (shape, refused) in [
        (Shape::V1, false),
        (Shape::NotYetValid, false),
        (Shape::Expired, true),
        (Shape::Odd, true),
    ] {
        let found = of(shape);
        let unproven = matches!(
            found,
            Some(ClientCertificate::Unproven(
                UnsupportedCertificate::Expired { .. } | UnsupportedCertificate::NoEnd
            ))
        );
        assert_eq!(unproven, refused, "{shape:?} {found:?}");
    }
}

#[test]
fn what_is_no_certificate_is_said_to_be_none() {
    let fit = certificate("rsa2048");
    for length in 0..fit.len() {
        assert_eq!(
            key_kind(&fit[..length]),
            Err(UnsupportedCertificate::Unreadable)
        );
    }
    // Whatever is in it, it is judged without a panic.
    for at in 0..fit.len() {
        for flip in [0x01, 0x80, 0xff] {
            let mut other = fit.clone();
            other[at] ^= flip;
            let _judged = key_kind(&other);
        }
    }
}

/// What a client sends in its second flight, and a session that waits for it.
fn second_flight(server: &TlsServer, config: &Arc<rustls::ClientConfig>) -> (TlsSession, Vec<u8>) {
    let mut client = client(config, "localhost");
    let mut session = TlsSession::new(server).unwrap();
    let (mut hello, mut out) = (Vec::new(), Vec::new());
    client.write_tls(&mut hello).unwrap();
    session
        .receive(&mut hello, &mut Vec::new(), &mut out)
        .unwrap();
    client.read_tls(&mut &out[..]).unwrap();
    client.process_new_packets().unwrap();
    let mut flight = Vec::new();
    while client.wants_write() {
        client.write_tls(&mut flight).unwrap();
    }
    (session, flight)
}

#[test]
fn a_damaged_flight_proves_nothing_and_never_panics() {
    let server = server(ExpiredPolicy::Accepted);
    let (sent, key) = (certificate("ed25519"), key("ed25519"));
    for version in VERSIONS {
        let config = client_config(version, Some((sent.clone(), key.clone())));
        let (_, flight) = second_flight(&server, &config);
        for at in 0..flight.len() {
            let (mut session, mut damaged) = second_flight(&server, &config);
            damaged[at] ^= 1 << (at % 8);
            let mut out = Vec::new();
            let _ = session.receive(&mut damaged, &mut Vec::new(), &mut out);
            // The header of a record in clear is not signed: without its version the flight is the same.
            match server.client_certificate(&session) {
                None => assert!(
                    session.send(b"x", &mut out).is_err(),
                    "{version:?} byte {at}"
                ),
                found => assert_proven(&found, &sent, KeyKind::Ed25519, "undamaged"),
            }
        }
    }
}
