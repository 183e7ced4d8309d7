//! What the standard forbids and `mqttbytes` takes: every way in which the two codecs may part, each by its rule.
//!
//! Told from the bytes and from what the other codec read, never from ours: ours has to refuse a packet that breaks one
//! of these rules, and by a rule that it breaks; and no other that the other one takes.

use mainstay_core::protocol::codec::Frame;
use mqttbytes::{QoS, v4};

/// A packet that the other codec took.
pub(crate) struct Seen<'a> {
    kind: u8,
    flags: u8,
    body: &'a [u8],
    packet: &'a v4::Packet,
}

impl<'a> Seen<'a> {
    pub(crate) fn new(frame: Frame<'a>, packet: &'a v4::Packet) -> Self {
        Self {
            kind: frame.first_byte >> 4,
            flags: frame.first_byte & 0x0f,
            body: frame.body,
            packet,
        }
    }

    /// Flags of the fixed header that are not those of table 2.2.
    fn has_wrong_flags(&self) -> bool {
        let right = match self.kind {
            3 => return false,
            6 | 8 | 10 => 2,
            _ => 0,
        };
        self.flags != right
    }

    fn connect_flags(&self) -> u8 {
        match self.packet {
            v4::Packet::Connect(_) => self.body[7],
            _ => 0,
        }
    }

    fn names(&self) -> Vec<&str> {
        match self.packet {
            v4::Packet::Publish(publish) => vec![&publish.topic],
            v4::Packet::Connect(connect) => {
                let wills = connect.last_will.iter();
                wills.map(|will| will.topic.as_str()).collect()
            }
            _ => Vec::new(),
        }
    }

    fn filters(&self) -> Vec<&str> {
        match self.packet {
            v4::Packet::Subscribe(subscribe) => {
                let filters = subscribe.filters.iter();
                filters.map(|filter| filter.path.as_str()).collect()
            }
            v4::Packet::Unsubscribe(unsubscribe) => {
                unsubscribe.topics.iter().map(String::as_str).collect()
            }
            _ => Vec::new(),
        }
    }

    fn has_null(&self) -> bool {
        let mut texts = [self.names(), self.filters()].concat();
        if let v4::Packet::Connect(connect) = self.packet {
            texts.push(&connect.client_id);
            texts.extend(connect.login.iter().map(|login| login.username.as_str()));
        }
        texts.iter().any(|text| text.contains('\0'))
    }

    fn has_no_packet_id(&self) -> bool {
        let id = match self.packet {
            v4::Packet::PubAck(packet) => packet.pkid,
            v4::Packet::PubRec(packet) => packet.pkid,
            v4::Packet::PubRel(packet) => packet.pkid,
            v4::Packet::PubComp(packet) => packet.pkid,
            v4::Packet::Subscribe(packet) => packet.pkid,
            v4::Packet::SubAck(packet) => packet.pkid,
            v4::Packet::Unsubscribe(packet) => packet.pkid,
            v4::Packet::UnsubAck(packet) => packet.pkid,
            _ => return false,
        };
        id == 0
    }

    /// The bytes that the fields of the packet take.
    fn fields(&self) -> usize {
        let text = |text: &str| 2 + text.len();
        match self.packet {
            v4::Packet::Connect(connect) => {
                let will = connect.last_will.as_ref();
                let will = will.map_or(0, |will| text(&will.topic) + 2 + will.message.len());
                let login = connect.login.as_ref();
                let name = login.map_or(2, |login| text(&login.username));
                let password = login.map_or(2, |login| text(&login.password));
                let has = |flag| usize::from(self.connect_flags() & flag != 0);
                10 + text(&connect.client_id) + will + has(0x80) * name + has(0x40) * password
            }
            v4::Packet::Publish(_) => self.body.len(),
            v4::Packet::SubAck(suback) => 2 + suback.return_codes.len(),
            v4::Packet::Subscribe(_) => {
                let filters = self.filters();
                2 + filters.iter().map(|filter| text(filter) + 1).sum::<usize>()
            }
            v4::Packet::Unsubscribe(_) => {
                let filters = self.filters();
                2 + filters.iter().map(|filter| text(filter)).sum::<usize>()
            }
            v4::Packet::PingReq | v4::Packet::PingResp | v4::Packet::Disconnect => 0,
            _ => 2,
        }
    }

    /// The bytes behind each filter of a SUBSCRIBE.
    fn requested_qos(&self) -> Vec<u8> {
        let v4::Packet::Subscribe(subscribe) = self.packet else {
            return Vec::new();
        };
        let mut at = 2;
        let filters = subscribe.filters.iter().map(|filter| {
            at += 2 + filter.path.len() + 1;
            self.body[at - 1]
        });
        filters.collect()
    }
}

/// A rule that the other codec does not look at.
pub(crate) struct Difference {
    /// The number of the statement, or the section where it has none.
    pub(crate) rule: &'static str,
    /// What the packet has.
    pub(crate) what: &'static str,
    is_broken: fn(&Seen<'_>) -> bool,
}

/// Those that a packet breaks.
pub(crate) fn broken<'a>(seen: &'a Seen<'_>) -> impl Iterator<Item = &'static Difference> + 'a {
    ALL.iter().filter(|difference| (difference.is_broken)(seen))
}

pub(crate) const ALL: &[Difference] = &[
    Difference {
        rule: "MQTT-1.5.3-2",
        what: "U+0000 in a text",
        is_broken: |seen| seen.has_null(),
    },
    Difference {
        rule: "MQTT-2.2.2-1",
        what: "reserved flags",
        is_broken: |seen| !matches!(seen.kind, 6 | 8 | 10 | 14) && seen.has_wrong_flags(),
    },
    Difference {
        rule: "MQTT-3.6.1-1",
        what: "reserved flags of PUBREL",
        is_broken: |seen| seen.kind == 6 && seen.has_wrong_flags(),
    },
    Difference {
        rule: "MQTT-3.8.1-1",
        what: "reserved flags of SUBSCRIBE",
        is_broken: |seen| seen.kind == 8 && seen.has_wrong_flags(),
    },
    Difference {
        rule: "MQTT-3.10.1-1",
        what: "reserved flags of UNSUBSCRIBE",
        is_broken: |seen| seen.kind == 10 && seen.has_wrong_flags(),
    },
    Difference {
        rule: "MQTT-3.14.1-1",
        what: "reserved flags of DISCONNECT",
        is_broken: |seen| seen.kind == 14 && seen.has_wrong_flags(),
    },
    Difference {
        rule: "section 2.2.3",
        what: "bytes behind the last field",
        is_broken: |seen| seen.fields() != seen.body.len(),
    },
    Difference {
        rule: "MQTT-2.3.1-1",
        what: "a packet identifier of zero",
        is_broken: |seen| seen.has_no_packet_id(),
    },
    Difference {
        rule: "MQTT-3.1.2-3",
        what: "the reserved connect flag",
        is_broken: |seen| seen.connect_flags() & 0x01 != 0,
    },
    Difference {
        rule: "MQTT-3.1.2-22",
        what: "a password without a user name",
        is_broken: |seen| seen.connect_flags() & 0xc0 == 0x40,
    },
    Difference {
        rule: "MQTT-3.2.2-4",
        what: "a session without acceptance, or reserved flags of CONNACK",
        is_broken: |seen| match seen.packet {
            v4::Packet::ConnAck(_) => seen.body[0] > 1 || (seen.body[0] == 1 && seen.body[1] != 0),
            _ => false,
        },
    },
    Difference {
        rule: "MQTT-3.3.1-2",
        what: "DUP at QoS 0",
        is_broken: |seen| match seen.packet {
            v4::Packet::Publish(publish) => publish.dup && publish.qos == QoS::AtMostOnce,
            _ => false,
        },
    },
    Difference {
        rule: "MQTT-3.3.2-2",
        what: "a wildcard in a topic name",
        is_broken: |seen| seen.names().iter().any(|name| name.contains(['+', '#'])),
    },
    Difference {
        rule: "MQTT-3.8.3-3",
        what: "a SUBSCRIBE without a filter",
        is_broken: |seen| seen.kind == 8 && seen.filters().is_empty(),
    },
    Difference {
        rule: "MQTT-3.10.3-2",
        what: "an UNSUBSCRIBE without a filter",
        is_broken: |seen| seen.kind == 10 && seen.filters().is_empty(),
    },
    Difference {
        rule: "MQTT-3.8.3-4",
        what: "reserved bits of a requested QoS",
        is_broken: |seen| seen.requested_qos().iter().any(|byte| *byte > 2),
    },
    Difference {
        rule: "MQTT-4.7.3-1",
        what: "an empty topic or filter",
        is_broken: |seen| [seen.names(), seen.filters()].concat().contains(&""),
    },
];
