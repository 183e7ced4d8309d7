//! What tests of TLS share: keys, certificates of every shape, clients that send them, and a handshake on bytes.

use std::{path::PathBuf, sync::Arc};

use rustls::{
    ClientConfig, ClientConnection, DigitallySignedStruct, SignatureScheme,
    SupportedProtocolVersion,
    client::{
        ResolvesClientCert,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::ring::sign::any_supported_type,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    sign::{CertifiedKey, SigningKey},
};

use super::*;

/// A file of the test data.
pub(crate) fn data(name: &str) -> PathBuf {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    folder.join("../tests/data/certificates").join(name)
}

/// A certificate of the test data, DER.
pub(crate) fn certificate(name: &str) -> Vec<u8> {
    let der = CertificateDer::from_pem_file(data(&format!("{name}.pem"))).unwrap();
    der.to_vec()
}

/// A private key of the test data.
pub(crate) fn key(name: &str) -> Arc<dyn SigningKey> {
    let key = PrivateKeyDer::from_pem_file(data(&format!("{name}.key"))).unwrap();
    any_supported_type(&key).unwrap()
}

/// The public key that belongs to it, as in a certificate.
pub(crate) fn public(key: &dyn SigningKey) -> Vec<u8> {
    key.public_key().unwrap().to_vec()
}

/// How a certificate that is built here differs from an ordinary one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    V1,
    V3,
    Ca,
    Expired,
    NotYetValid,
    /// A negative serial number, an empty issuer, a subject that is no UTF-8, unique IDs, dates that are none, and
    /// a critical extension that nobody knows, twice.
    Odd,
    /// So many bytes long, by an extension.
    Long(usize),
}

/// A certificate of a key. Its own signature is no signature: nobody may look at it.
pub(crate) fn build(public: &[u8], shape: Shape) -> Vec<u8> {
    let name = |text: &[u8]| {
        tlv(
            0x30,
            &[&tlv(
                0x31,
                &[&tlv(0x30, &[&[6, 3, 0x55, 4, 3], &tlv(0x0c, &[text])])],
            )],
        )
    };
    let dates = match shape {
        Shape::Expired => ["010101000000Z", "020101000000Z"],
        Shape::NotYetValid => ["480101000000Z", "490101000000Z"],
        Shape::Odd => ["never", "20991"],
        _ => ["200101000000Z", "490101000000Z"],
    };
    let dates = dates.map(|date| tlv(0x17, &[date.as_bytes()]));
    let algorithm = tlv(0x30, &[&[6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2]]);
    let odd = shape == Shape::Odd;
    let version: &[u8] = if shape == Shape::V1 {
        &[]
    } else {
        &[0xa0, 3, 2, 1, 2]
    };
    let serial: &[u8] = if odd { &[2, 2, 0xff, 0x7f] } else { &[2, 1, 5] };
    let (issuer, subject) = match odd {
        true => (tlv(0x30, &[]), name(&[0xff, 0xfe, 0])),
        false => (name(b"device"), name(b"device")),
    };
    let unknown = tlv(0x30, &[&[6, 3, 0x2a, 3, 4, 1, 1, 0xff, 4, 2, 5, 0]]);
    let extensions: Vec<u8> = match shape {
        Shape::V1 => Vec::new(),
        Shape::Ca => tlv(
            0x30,
            &[&[
                6, 3, 0x55, 0x1d, 0x13, 1, 1, 0xff, 4, 5, 0x30, 3, 1, 1, 0xff,
            ]],
        ),
        Shape::Odd => [unknown.clone(), unknown].concat(),
        Shape::Long(bytes) => tlv(0x30, &[&[6, 3, 0x2a, 3, 5], &tlv(4, &[&vec![7; bytes]])]),
        _ => tlv(0x30, &[&[6, 3, 0x55, 0x1d, 0x0f, 4, 4, 3, 2, 7, 0x80]]),
    };
    let extensions = match extensions.is_empty() {
        true => Vec::new(),
        false => tlv(0xa3, &[&tlv(0x30, &[&extensions])]),
    };
    let unique: &[u8] = if odd {
        &[0x81, 2, 0, 1, 0x82, 2, 0, 2]
    } else {
        &[]
    };
    let validity = tlv(0x30, &[&dates[0], &dates[1]]);
    let body = tlv(
        0x30,
        &[
            version,
            serial,
            &algorithm,
            &issuer,
            &validity,
            &subject,
            public,
            unique,
            &extensions,
        ],
    );
    tlv(0x30, &[&body, &algorithm, &[3, 3, 0, 1, 2]])
}

/// One DER element of its parts.
pub(crate) fn tlv(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    let length = body.len().to_be_bytes();
    let mut out = vec![tag];
    match body.len() {
        0..=0x7f => out.push(length[7]),
        0x80..=0xff => out.extend([0x81, length[7]]),
        _ => out.extend([0x82, length[6], length[7]]),
    }
    [out, body].concat()
}

/// A client that sends a certificate and signs with a key, whether they belong together or not; for tests that
/// must also be able to lie.
#[derive(Debug)]
struct Sends(Arc<CertifiedKey>);

impl ResolvesClientCert for Sends {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// A client's configuration that takes any server.
pub(crate) fn client_config(
    version: &'static SupportedProtocolVersion,
    sends: Option<(Vec<u8>, Arc<dyn SigningKey>)>,
) -> Arc<ClientConfig> {
    let provider = Arc::new(mainstay_files::crypto::provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyServer));
    Arc::new(match sends {
        Some((certificate, key)) => {
            let certified = CertifiedKey::new(vec![certificate.into()], key);
            builder.with_client_cert_resolver(Arc::new(Sends(Arc::new(certified))))
        }
        None => builder.with_no_client_auth(),
    })
}

/// A client of a configuration, for a server name or an address.
pub(crate) fn client(config: &Arc<ClientConfig>, server: &str) -> ClientConnection {
    let name = ServerName::try_from(server.to_owned()).unwrap();
    ClientConnection::new(config.clone(), name).unwrap()
}

/// A server with the certificate `p256` of the test data.
pub(crate) fn server(expired: ExpiredPolicy) -> TlsServer {
    server_of_records(expired, 16 * 1024)
}

/// The same with records of a size.
pub(crate) fn server_of_records(expired: ExpiredPolicy, max_record_bytes: usize) -> TlsServer {
    let files = CertificateFiles {
        certificate: data("p256.pem"),
        key: data("p256.key"),
        names: Vec::new(),
    };
    TlsServer::new(
        &ServerCertificates::load("test", vec![files]).unwrap(),
        expired,
        max_record_bytes,
    )
    .unwrap()
}

/// Shakes hands and lets what follows (tickets) arrive.
pub(crate) fn shake(
    server: &TlsServer,
    client: &mut ClientConnection,
) -> Result<TlsSession, RecordError> {
    let (mut held, mut plain) = (Vec::new(), Vec::new());
    while client.wants_write() {
        client.write_tls(&mut held).unwrap();
    }
    let mut session = TlsSession::for_hello(server, &held).unwrap();
    loop {
        let before = held.len();
        while client.wants_write() {
            client.write_tls(&mut held).unwrap();
        }
        let sent = held.len() > before;
        let mut out = Vec::new();
        let progress = session.receive(&mut held, &mut plain, &mut out)?;
        held.drain(..progress.consumed);
        let mut rest = &out[..];
        while !rest.is_empty() {
            client.read_tls(&mut rest).unwrap();
            client.process_new_packets().map_err(RecordError::Tls)?;
        }
        if !sent && out.is_empty() {
            return Ok(session);
        }
    }
}

/// Takes every server certificate, and checks no signature.
#[derive(Debug)]
struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let provider = mainstay_files::crypto::provider();
        provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}
