//! Both codecs on the same bytes: where a packet ends, whether it is one, and every field of it.

use bytes::BytesMut;
use mainstay_core::protocol::codec::{self, Connect, Error, Frame, MAX_PACKET, Packet};
use mqttbytes::v4;

use crate::{
    differences::{self, Seen},
    other,
};

/// No bound on a packet but that of the format.
pub(crate) const UNBOUNDED: usize = MAX_PACKET;

/// Reads a stream with both, up to where ours closes or waits for more. `met` gets the rules of
/// [`differences`] by which the two parted.
pub(crate) fn compare(
    stream: &[u8],
    bound: usize,
    met: &mut Vec<&'static str>,
) -> Result<(), String> {
    let mut rest = stream;
    let mut theirs = BytesMut::from(stream);
    loop {
        // Theirs bounds what follows the header.
        let head = 1 + length_digits(rest);
        let read = v4::read(&mut theirs, bound.saturating_sub(head));
        let frame = match (codec::frame(rest, bound), &read) {
            (Ok(None), Err(mqttbytes::Error::InsufficientBytes(_))) => return Ok(()),
            (Ok(Some(frame)), read)
                if !matches!(read, Err(mqttbytes::Error::InsufficientBytes(_))) =>
            {
                frame
            }
            (Err(Error::RemainingLength), Err(mqttbytes::Error::MalformedRemainingLength)) => {
                return Ok(());
            }
            (
                Err(Error::PacketTooLarge { len, .. }),
                Err(mqttbytes::Error::PayloadSizeLimitExceeded(rest)),
            ) if len == head + rest => return Ok(()),
            (ours, theirs) => return Err(format!("ours frames {ours:?}, theirs {theirs:?}")),
        };
        if frame.len + theirs.len() != rest.len() {
            let other = rest.len() - theirs.len();
            return Err(format!("ours ends at {}, theirs at {other}", frame.len));
        }
        let is_closed = compare_packet(frame, read, met)?;
        if is_closed {
            return Ok(());
        }
        rest = &rest[frame.len..];
    }
}

/// How many bytes the remaining length has, as far as it is there.
fn length_digits(packet: &[u8]) -> usize {
    let digits = packet.iter().skip(1).take(3);
    1 + digits.take_while(|digit| **digit & 0x80 != 0).count()
}

/// Whether it is a CONNECT of a known protocol other than this one, which is given by its name and level.
pub(crate) fn is_of_other_version(frame: Frame<'_>, own: &[u8]) -> bool {
    let known: [&[u8]; 5] = [
        b"\0\x06MQIsdp\x03",
        b"\0\x06MQIsdp\x83",
        b"\0\x04MQTT\x04",
        b"\0\x04MQTT\x84",
        b"\0\x04MQTT\x05",
    ];
    frame.first_byte >> 4 == 1
        && known
            .iter()
            .any(|other| *other != own && frame.body.starts_with(other))
}

/// Whether the packet ends the comparison.
fn compare_packet(
    frame: Frame<'_>,
    read: Result<v4::Packet, mqttbytes::Error>,
    met: &mut Vec<&'static str>,
) -> Result<bool, String> {
    match (codec::decode(frame.first_byte, frame.body), read) {
        _ if is_of_other_version(frame, b"\0\x04MQTT\x04") => Ok(true),
        (Ok(ours), Ok(theirs)) => {
            let seen = Seen::new(frame, &theirs);
            if let Some(difference) = differences::broken(&seen).next() {
                let (rule, what) = (difference.rule, difference.what);
                return Err(format!("ours takes {what} [{rule}]: {ours:?}"));
            }
            check_fields(frame, &ours, &theirs)?;
            Ok(false)
        }
        (Err(ours), Ok(theirs)) => {
            let seen = Seen::new(frame, &theirs);
            let rule = ours.rule();
            let difference = differences::broken(&seen).find(|difference| difference.rule == rule);
            let Some(difference) = difference else {
                return Err(format!(
                    "ours refuses by [{rule}]: {ours}; theirs reads {theirs:?}"
                ));
            };
            if !met.contains(&difference.rule) {
                met.push(difference.rule);
            }
            Ok(true)
        }
        // Ours says with what version it is asked to speak, since that has an answer [MQTT-3.1.2-2].
        (Err(ours), Err(mqttbytes::Error::InvalidProtocolLevel(level))) => match ours {
            Error::UnsupportedLevel { level: of } if of == level => Ok(true),
            Error::ReservedFlags { .. } => Ok(true),
            _ => Err(format!("{ours} instead of protocol level {level}")),
        },
        (Err(_), Err(_)) => Ok(true),
        (Ok(Packet::Connect(connect)), Err(_)) => binary_password(frame, &connect).map(|()| false),
        (Ok(ours), Err(theirs)) => Err(format!("ours reads {ours:?}, theirs {theirs:?}")),
    }
}

fn check_fields(frame: Frame<'_>, ours: &Packet<'_>, theirs: &v4::Packet) -> Result<(), String> {
    if other::translate(ours) != *theirs {
        return Err(format!("ours reads {ours:?}, theirs {theirs:?}"));
    }
    let has = |flag: u8| frame.body.get(7).is_some_and(|flags| flags & flag != 0);
    let is_right = match ours {
        // Theirs does not tell an empty field from none.
        Packet::Connect(connect) => {
            connect.username.is_some() == has(0x80) && connect.password.is_some() == has(0x40)
        }
        Packet::Subscribe(subscribe) => subscribe.count() == subscribe.filters().count(),
        Packet::Unsubscribe(unsubscribe) => unsubscribe.count() == unsubscribe.filters().count(),
        _ => true,
    };
    if is_right {
        return Ok(());
    }
    Err(format!("ours contradicts the flags or itself: {ours:?}"))
}

/// The one thing that theirs refuses and ours must take: a password that is no text (section 3.1.3.5: "binary data").
/// With a text of the same length in its place there must be no difference.
fn binary_password(frame: Frame<'_>, connect: &Connect<'_>) -> Result<(), String> {
    let password = connect.password.unwrap_or_default();
    if std::str::from_utf8(password).is_ok() {
        return Err(format!("only ours reads {connect:?}"));
    }
    let text = vec![b'x'; password.len()];
    let mut body = frame.body.to_vec();
    let at = body.len() - password.len();
    if body[at..] != *password {
        return Err("the password is not the last field".to_owned());
    }
    body[at..].copy_from_slice(&text);
    let mut packet = BytesMut::from(&[frame.first_byte][..]);
    // Any length will do for theirs that fits.
    let length = body.len();
    let digits = [0, 7, 14, 21].map(|shift| (length >> shift) as u8 & 0x7f);
    packet.extend([
        digits[0] | 0x80,
        digits[1] | 0x80,
        digits[2] | 0x80,
        digits[3],
    ]);
    packet.extend_from_slice(&body);
    let theirs = v4::read(&mut packet, MAX_PACKET)
        .map_err(|error| format!("theirs refuses more than the password: {error:?}"))?;
    let ours = Connect {
        password: Some(&text),
        ..connect.clone()
    };
    check_fields(frame, &Packet::Connect(ours), &theirs)
}

/// Writes a packet with both, which must give the same bytes, and reads it with both.
pub(crate) fn write_and_read(packet: &v4::Packet) -> Result<(), String> {
    let (ours, theirs) = (other::write_ours(packet), other::write_theirs(packet));
    let read = v4::read(&mut BytesMut::from(&ours[..]), MAX_PACKET);
    if read.as_ref() != Ok(packet) {
        return Err(format!("theirs reads {read:?} in what ours writes"));
    }
    let frame = codec::frame(&theirs, MAX_PACKET);
    let Ok(Some(frame)) = frame else {
        return Err(format!("ours frames {frame:?} in what theirs writes"));
    };
    match codec::decode(frame.first_byte, frame.body) {
        Ok(read) => check_fields(frame, &read, packet)?,
        Err(error) => return Err(format!("ours refuses what theirs writes: {error}")),
    }
    if ours != theirs {
        return Err(format!("ours writes {ours:x?}, theirs {theirs:x?}"));
    }
    Ok(())
}
