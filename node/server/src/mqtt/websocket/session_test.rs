//! The session against the library's own client, and against frames that no client may send.

use std::io::{self, Read, Write};

use tungstenite::protocol::{
    Message, Role, WebSocketContext,
    frame::{
        Frame, FrameHeader,
        coding::{Control, Data, OpCode},
    },
};

use super::*;

/// What one side has sent to the other; reading ends in "not now".
#[derive(Default)]
struct Pipe {
    incoming: Vec<u8>,
    outgoing: Vec<u8>,
}

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.incoming.is_empty() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let length = buffer.len().min(self.incoming.len());
        buffer[..length].copy_from_slice(&self.incoming[..length]);
        self.incoming.drain(..length);
        Ok(length)
    }
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.outgoing.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A frame as clients send them.
fn frame(opcode: OpCode, is_final: bool, payload: &[u8]) -> Vec<u8> {
    let header = FrameHeader {
        is_final,
        opcode,
        mask: Some([0x12, 0x34, 0x56, 0x78]),
        ..FrameHeader::default()
    };
    let mut bytes = Vec::new();
    let frame = Frame::from_payload(header, payload.to_vec().into());
    frame.format(&mut bytes).unwrap();
    bytes
}

fn binary(payload: &[u8]) -> Vec<u8> {
    frame(OpCode::Data(Data::Binary), true, payload)
}

/// Takes the pieces in, each by itself.
fn receive<'a>(session: &mut Session, pieces: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut got = Vec::new();
    for piece in pieces {
        let mut piece = piece.to_vec();
        let length = session.receive(&mut piece);
        got.extend_from_slice(&piece[..length]);
    }
    got
}

fn violation(bytes: &[u8]) -> String {
    let mut session = Session::default();
    // What came before it still counts.
    let good = binary(b"before");
    assert_eq!(receive(&mut session, [&good[..], bytes]), b"before");
    assert_eq!(
        receive(&mut session, [&good[..]]),
        b"",
        "nothing after the end"
    );
    match session.end() {
        Some(End::Violation(rule)) => rule.to_string(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn mqtt_6_0_0_2_frames_and_what_they_carry_may_be_cut_anywhere() {
    let payload: Vec<u8> = (0..200_u8).collect();
    // All lengths of heads, fragments, a ping between them, an empty frame, and several frames in a row.
    let long = vec![7; 70_000];
    let frames = [
        binary(&payload[..100]),
        frame(OpCode::Data(Data::Binary), false, &payload[100..103]),
        frame(OpCode::Control(Control::Ping), true, b"are you there"),
        frame(OpCode::Data(Data::Continue), false, b""),
        frame(OpCode::Data(Data::Continue), true, &payload[103..]),
        binary(&payload),
    ];
    let bytes = frames.concat();
    let expected = [&payload[..], &payload].concat();
    for cut in 0..=bytes.len() {
        let mut session = Session::default();
        let (first, second) = bytes.split_at(cut);
        assert_eq!(receive(&mut session, [first, second]), expected, "{cut}");
        assert!(session.owes_pong() && session.end().is_none());
    }
    for step in [1, 2, 3, 5, 7, 1_000] {
        let mut session = Session::default();
        let all = [&bytes[..], &binary(&long), &bytes].concat();
        let got = receive(&mut session, all.chunks(step));
        assert!(got == [&expected[..], &long, &expected].concat(), "{step}");
    }
}

#[test]
fn the_librarys_client_is_understood_and_understands() {
    let mut client = WebSocketContext::new(Role::Client, None);
    let (mut pipe, mut session) = (Pipe::default(), Session::default());
    for length in [0, 1, 125, 126, 65_535, 65_536, 200_000] {
        let sent: Vec<u8> = (0..length).map(|i| (i % 251) as u8).collect();
        client
            .write(&mut pipe, Message::binary(sent.clone()))
            .unwrap();
        client.flush(&mut pipe).unwrap();
        let bytes = std::mem::take(&mut pipe.outgoing);
        assert!(receive(&mut session, [&bytes[..]]) == sent, "{length}");

        session.send_head(sent.len(), &mut pipe.incoming);
        pipe.incoming.extend_from_slice(&sent);
        assert!(client.read(&mut pipe).unwrap() == Message::binary(sent));
    }

    for content in ["old", "new"] {
        client
            .write(&mut pipe, Message::Ping(content.into()))
            .unwrap();
    }
    client.flush(&mut pipe).unwrap();
    let bytes = std::mem::take(&mut pipe.outgoing);
    assert_eq!(receive(&mut session, [&bytes[..]]), b"");
    session.send_pong(&mut pipe.incoming);
    assert!(!session.owes_pong());
    session.send_pong(&mut pipe.incoming);
    let pong = client.read(&mut pipe).unwrap();
    assert_eq!(pong, Message::Pong("new".into()));
    assert!(pipe.incoming.is_empty(), "one answer is enough");

    client.close(&mut pipe, None).unwrap();
    let bytes = std::mem::take(&mut pipe.outgoing);
    assert_eq!(receive(&mut session, [&bytes[..], &binary(b"late")]), b"");
    assert!(matches!(session.end(), Some(End::Closed)));
    session.send_end(&mut pipe.incoming);
    assert!(matches!(
        client.read(&mut pipe).unwrap(),
        Message::Close(Some(_))
    ));
}

#[test]
fn mqtt_6_0_0_1_a_text_frame_ends_the_session() {
    let text = frame(OpCode::Data(Data::Text), true, b"\x10\x00");
    assert_eq!(
        violation(&text),
        "received a text frame; MQTT requires binary frames"
    );
}

#[test]
fn frames_that_no_client_may_send_end_the_session() {
    let ping = OpCode::Control(Control::Ping);
    let (next, more) = (OpCode::Data(Data::Continue), OpCode::Data(Data::Binary));
    let mut unmasked = binary(b"MQTT");
    unmasked[1] &= 0x7f;
    let mut reserved = binary(b"MQTT");
    reserved[0] |= 0x40;
    let mut unknown = binary(b"MQTT");
    unknown[0] = 0x83;
    let twice = [frame(more, false, b""), frame(more, true, b"")].concat();
    for (bytes, words) in [
        (unmasked, "unmasked"),
        (reserved, "Reserved bits"),
        (unknown, "opcode"),
        (frame(ping, true, &[0; 126]), "too big"),
        (frame(ping, false, b""), "Fragmented control"),
        (frame(next, true, b""), "nothing to continue"),
        (twice, "more fragments"),
    ] {
        let rule = violation(&bytes);
        assert!(rule.contains(words), "{rule}");
    }
}

#[test]
fn an_idle_session_is_small() {
    assert!(
        size_of::<Session>() <= 112,
        "{} bytes",
        size_of::<Session>()
    );
}

proptest::proptest! {
    #[test]
    fn arbitrary_bytes_never_panic_and_never_grow(
        bytes in proptest::collection::vec(0_u8.., 0..300),
        cut in 0_usize..300,
    ) {
        let (first, second) = bytes.split_at(cut.min(bytes.len()));
        let got = receive(&mut Session::default(), [first, second]);
        proptest::prop_assert!(got.len() <= bytes.len());
    }
}
