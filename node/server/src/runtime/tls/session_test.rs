//! The session against rustls' own buffered client, bytes only.

use std::io::{Read, Write};

use rustls::{ClientConnection, SupportedProtocolVersion, version};

use super::{testing::*, *};

fn pair(protocol: &'static SupportedProtocolVersion) -> (TlsSession, ClientConnection) {
    let session = TlsSession::new(&server(ExpiredPolicy::Accepted)).unwrap();
    (session, client(&client_config(protocol, None), "localhost"))
}

/// Carries bytes until neither side has more; `step` bytes at a time to the server. Gives what the server read.
fn exchange(
    server: &mut TlsSession,
    client: &mut ClientConnection,
    step: usize,
) -> (Vec<u8>, bool) {
    let (mut held, mut plain, mut closed) = (Vec::new(), Vec::new(), false);
    loop {
        let mut sent = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut sent).unwrap();
        }
        let mut out = Vec::new();
        for piece in sent.chunks(step) {
            held.extend_from_slice(piece);
            let progress = server.receive(&mut held, &mut plain, &mut out).unwrap();
            held.drain(..progress.consumed);
            closed |= progress.closed;
        }
        let idle = sent.is_empty() && out.is_empty();
        give(client, &out);
        if idle {
            assert!(held.is_empty(), "whole records are consumed");
            return (plain, closed);
        }
    }
}

fn give(client: &mut ClientConnection, mut bytes: &[u8]) {
    while !bytes.is_empty() {
        client.read_tls(&mut bytes).unwrap();
        client.process_new_packets().unwrap();
    }
}

#[test]
fn both_versions_carry_bytes_both_ways_in_pieces_of_any_size() {
    for protocol in [&version::TLS12, &version::TLS13] {
        for step in [1, 7, 100_000] {
            let (mut server, mut client) = pair(protocol);
            exchange(&mut server, &mut client, step);
            assert!(server.is_established(), "{protocol:?}");

            let sent: Vec<u8> = (0..40_000_u32).map(|i| (i % 251) as u8).collect();
            client.writer().write_all(&sent).unwrap();
            let (got, closed) = exchange(&mut server, &mut client, step);
            assert_eq!(got, sent);
            assert!(!closed);

            let mut out = Vec::new();
            server.send(&sent, &mut out).unwrap();
            let mut back = vec![0; sent.len()];
            let (mut filled, mut rest) = (0, &out[..]);
            while filled < back.len() {
                let taken = rest.len().min(20_000);
                give(&mut client, &rest[..taken]);
                rest = &rest[taken..];
                filled += client.reader().read(&mut back[filled..]).unwrap();
            }
            assert_eq!(back, sent);
        }
    }
}

/// The lengths of the records in some bytes, without their headers.
fn records(mut bytes: &[u8]) -> Vec<usize> {
    let mut lengths = Vec::new();
    while let [_, 3, 3, high, low, rest @ ..] = bytes {
        let length = usize::from(u16::from_be_bytes([*high, *low]));
        lengths.push(length);
        bytes = &rest[length..];
    }
    assert!(bytes.is_empty(), "{bytes:?}");
    lengths
}

#[test]
fn no_record_is_larger_than_the_bound() {
    // What encryption adds: a type and a tag, or a number and a tag.
    for (protocol, more) in [(&version::TLS13, 17), (&version::TLS12, 24)] {
        for max in [512, 1_000, 16 * 1024] {
            let server = server_of_records(ExpiredPolicy::Accepted, max);
            let mut client = client(&client_config(protocol, None), "localhost");
            let mut session = TlsSession::new(&server).unwrap();
            let (mut held, mut plain, mut handshake) = (Vec::new(), Vec::new(), Vec::new());
            while client.wants_write() {
                client.write_tls(&mut held).unwrap();
                let mut out = Vec::new();
                let progress = session.receive(&mut held, &mut plain, &mut out).unwrap();
                held.drain(..progress.consumed);
                give(&mut client, &out);
                handshake.extend(out);
            }
            let largest = records(&handshake).into_iter().max().unwrap();
            assert!(largest <= max + more, "{protocol:?}: {largest}");

            let mut out = Vec::new();
            session.send(&vec![b'x'; 3 * max + 1], &mut out).unwrap();
            let lengths = records(&out);
            assert_eq!(lengths[..3], [max + more; 3], "{protocol:?}");
            assert_eq!(lengths[3..], [1 + more], "{protocol:?}");
        }
    }
}

#[test]
fn the_peers_end_is_reported_and_ours_can_be_sent() {
    for protocol in [&version::TLS12, &version::TLS13] {
        let (mut server, mut client) = pair(protocol);
        exchange(&mut server, &mut client, 4_096);
        client.writer().write_all(b"last words").unwrap();
        client.send_close_notify();
        let (got, closed) = exchange(&mut server, &mut client, 4_096);
        assert_eq!((&got[..], closed), (&b"last words"[..], true));
        let mut out = Vec::new();
        server.send_end(&mut out);
        give(&mut client, &out);
        assert_eq!(client.reader().read(&mut [0; 8]).unwrap(), 0);
    }
}

#[test]
fn bytes_that_are_no_tls_are_refused_with_an_alert() {
    let (mut server, _) = pair(&version::TLS13);
    let mut out = Vec::new();
    let mut connect = *b"\x10\x0c\x00\x04MQTT\x04\x02\x00\x3c\x00\x00";
    assert!(
        server
            .receive(&mut connect, &mut Vec::new(), &mut out)
            .is_err()
    );
    assert!(!server.is_established());
    assert!(server.send(b"x", &mut Vec::new()).is_err());
}

/// A TLS 1.3 record with a client's key: what rustls' own client would never send.
fn seal(secrets: &rustls::ExtractedSecrets, typ: u8, content: &[u8]) -> Vec<u8> {
    let (sequence, rustls::ConnectionTrafficSecrets::Aes256Gcm { key, iv }) = &secrets.tx else {
        panic!("the suite that both prefer");
    };
    let mut nonce: [u8; 12] = iv.as_ref().try_into().unwrap();
    for (byte, counted) in nonce[4..].iter_mut().zip(sequence.to_be_bytes()) {
        *byte ^= counted;
    }
    let key = ring::aead::UnboundKey::new(&ring::aead::AES_256_GCM, key.as_ref()).unwrap();
    let mut body = [content, &[typ]].concat();
    let length = u16::try_from(body.len() + 16).unwrap().to_be_bytes();
    let head = [23, 3, 3, length[0], length[1]];
    ring::aead::LessSafeKey::new(key)
        .seal_in_place_append_tag(
            ring::aead::Nonce::assume_unique_for_key(nonce),
            ring::aead::Aad::from(head),
            &mut body,
        )
        .unwrap();
    [&head[..], &body].concat()
}

#[test]
fn a_split_handshake_message_after_the_handshake_ends_the_session_and_not_the_thread() {
    let mut config = (*client_config(&version::TLS13, None)).clone();
    config.enable_secret_extraction = true;
    let mut client = client(&std::sync::Arc::new(config), "localhost");
    let mut session = shake(&server(ExpiredPolicy::Accepted), &mut client).unwrap();
    let secrets = client.dangerous_extract_secrets().unwrap();
    // The first three bytes of a KeyUpdate.
    let mut record = seal(&secrets, 22, &[24, 0, 0]);
    let (mut plain, mut out) = (Vec::new(), Vec::new());
    let result = session.receive(&mut record, &mut plain, &mut out);
    assert!(matches!(result, Err(RecordError::Split)), "{result:?}");
    assert!(session.send(b"x", &mut out).is_err());
    session.send_end(&mut out);
    assert!(session.receive(&mut record, &mut plain, &mut out).is_err());
}

#[test]
fn the_beginning_of_a_record_waits_for_its_rest_while_bytes_are_sent() {
    let mut config = (*client_config(&version::TLS13, None)).clone();
    config.enable_secret_extraction = true;
    let mut client = client(&std::sync::Arc::new(config), "localhost");
    let mut session = shake(&server(ExpiredPolicy::Accepted), &mut client).unwrap();
    let secrets = client.dangerous_extract_secrets().unwrap();
    let mut record = seal(&secrets, 23, b"whole");
    for length in 0..record.len() {
        let (mut plain, mut out) = (Vec::new(), Vec::new());
        let progress = session.receive(&mut record[..length], &mut plain, &mut out);
        assert_eq!(progress.unwrap().consumed, 0);
        session.send(b"meanwhile", &mut out).unwrap();
    }
    let (mut plain, mut out) = (Vec::new(), Vec::new());
    session.receive(&mut record, &mut plain, &mut out).unwrap();
    assert_eq!(plain, b"whole");
}
