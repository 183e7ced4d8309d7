//! Which bytes are an MQTT 5 packet, written from the standard and independent of the product's codec.

/// The "packet type" of a will's properties.
pub(super) const WILL: u8 = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Type {
    Byte,
    TwoBytes,
    FourBytes,
    Varint,
    Text,
    Binary,
    Pair,
}

/// Table 2-4 without AUTH: identifier, type and packet types.
pub(super) const PROPERTIES: [(u8, Type, &[u8]); 27] = [
    (1, Type::Byte, &[3, WILL]),
    (2, Type::FourBytes, &[3, WILL]),
    (3, Type::Text, &[3, WILL]),
    (8, Type::Text, &[3, WILL]),
    (9, Type::Binary, &[3, WILL]),
    (11, Type::Varint, &[3, 8]),
    (17, Type::FourBytes, &[1, 2, 14]),
    (18, Type::Text, &[2]),
    (19, Type::TwoBytes, &[2]),
    (21, Type::Text, &[1, 2]),
    (22, Type::Binary, &[1, 2]),
    (23, Type::Byte, &[1]),
    (24, Type::FourBytes, &[WILL]),
    (25, Type::Byte, &[1]),
    (26, Type::Text, &[2]),
    (28, Type::Text, &[2, 14]),
    (31, Type::Text, &[2, 4, 5, 6, 7, 9, 11, 14]),
    (33, Type::TwoBytes, &[1, 2]),
    (34, Type::TwoBytes, &[1, 2]),
    (35, Type::TwoBytes, &[3]),
    (36, Type::Byte, &[2]),
    (37, Type::Byte, &[2]),
    (
        38,
        Type::Pair,
        &[WILL, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 14],
    ),
    (39, Type::FourBytes, &[1, 2]),
    (40, Type::Byte, &[2]),
    (41, Type::Byte, &[2]),
    (42, Type::Byte, &[2]),
];

/// Table 2-6, by packet type.
pub(super) fn reason_codes(kind: u8) -> &'static [u8] {
    match kind {
        2 => b"\x00\x80\x81\x82\x83\x84\x85\x86\x87\x88\x89\x8a\x8c\x90\x95\x97\x99\x9a\x9b\x9c\x9d\x9f",
        4 | 5 => b"\x00\x10\x80\x83\x87\x90\x91\x97\x99",
        6 | 7 => b"\x00\x92",
        9 => b"\x00\x01\x02\x80\x83\x87\x8f\x91\x97\x9e\xa1\xa2",
        11 => b"\x00\x11\x80\x83\x87\x8f\x91",
        _ => b"\x00\x04\x80\x81\x82\x83\x87\x89\x8b\x8c\x8d\x8e\x8f\x90\x93\x94\x95\x96\x97\x98\x99\x9a\x9b\x9c\x9d\x9e\x9f\xa0\xa1\xa2",
    }
}

/// Each property as it is encoded, its identifier first.
pub(super) type List<'a> = Vec<&'a [u8]>;

/// The properties of a whole packet, and those of its will; `None` if it breaks a rule.
pub(crate) fn read(packet: &[u8]) -> Option<[List<'_>; 2]> {
    let mut rest = Rest(packet);
    let first = rest.number(1)? as u8;
    let (kind, flags) = (first >> 4, first & 15);
    require(rest.varint()? as usize == rest.0.len())?;
    require(kind == 3 || flags == if matches!(kind, 6 | 8 | 10) { 2 } else { 0 })?;
    let [mut own, mut will] = [Vec::new(), Vec::new()];
    match kind {
        1 => [own, will] = rest.connect()?,
        2 => {
            let (flags, code) = (rest.number(1)?, rest.reason_code(kind)?);
            require(flags == 0 || (flags == 1 && code == 0))?;
            own = rest.properties(kind)?;
        }
        3 => {
            let (qos, topic) = (flags >> 1 & 3, rest.text()?);
            require(qos < 3 && (qos > 0 || flags & 8 == 0))?;
            if qos > 0 {
                rest.packet_id()?;
            }
            own = rest.properties(kind)?;
            // Which aliases are valid depends on the connection.
            require(is_topic(topic) || (topic.is_empty() && has(&own, 35)))?;
            rest.0 = &[];
        }
        4..=7 | 14 => {
            if kind != 14 {
                rest.packet_id()?;
            }
            if !rest.0.is_empty() {
                rest.reason_code(kind)?;
            }
            if !rest.0.is_empty() {
                own = rest.properties(kind)?;
            }
        }
        8..=11 => {
            rest.packet_id()?;
            own = rest.properties(kind)?;
            rest.entry(kind)?;
            while !rest.0.is_empty() {
                rest.entry(kind)?;
            }
        }
        12 | 13 => {}
        // AUTH is never allowed, since no connection has an Authentication Method.
        _ => return None,
    }
    rest.0.is_empty().then_some([own, will])
}

fn require(holds: bool) -> Option<()> {
    holds.then_some(())
}

fn has(list: &List<'_>, id: u8) -> bool {
    list.iter().any(|property| property[0] == id)
}

fn is_topic(text: &str) -> bool {
    !text.is_empty() && !text.contains(['+', '#'])
}

struct Rest<'a>(&'a [u8]);

impl<'a> Rest<'a> {
    fn number(&mut self, bytes: usize) -> Option<u32> {
        let digits = self.0.split_off(..bytes)?;
        Some(
            digits
                .iter()
                .fold(0, |sum, digit| sum * 256 + u32::from(*digit)),
        )
    }

    fn varint(&mut self) -> Option<u32> {
        let last = self.0.iter().take(4).position(|digit| *digit < 128)?;
        let digits = self.0.split_off(..=last)?;
        require(last == 0 || digits[last] != 0)?;
        Some(
            digits
                .iter()
                .rfold(0, |sum, digit| sum * 128 + u32::from(digit % 128)),
        )
    }

    fn binary(&mut self) -> Option<&'a [u8]> {
        let length = self.number(2)? as usize;
        self.0.split_off(..length)
    }

    fn text(&mut self) -> Option<&'a str> {
        str::from_utf8(self.binary()?)
            .ok()
            .filter(|text| !text.contains('\0'))
    }

    fn packet_id(&mut self) -> Option<()> {
        require(self.number(2)? != 0)
    }

    fn reason_code(&mut self, kind: u8) -> Option<u8> {
        Some(self.number(1)? as u8).filter(|code| reason_codes(kind).contains(code))
    }

    /// Of the payload of SUBSCRIBE, UNSUBSCRIBE or their acknowledgements.
    fn entry(&mut self, kind: u8) -> Option<()> {
        if matches!(kind, 9 | 11) {
            return self.reason_code(kind).map(drop);
        }
        let filter = self.text().filter(|filter| !filter.is_empty())?;
        let options = if kind == 8 { self.number(1)? } else { 0 };
        require(
            options < 0x30
                && options & 3 != 3
                && !(options & 4 != 0 && filter.starts_with("$share/")),
        )
    }

    fn properties(&mut self, kind: u8) -> Option<List<'a>> {
        let length = self.varint()? as usize;
        let (mut rest, mut list) = (Self(self.0.split_off(..length)?), Vec::new());
        while !rest.0.is_empty() {
            let start = rest.0;
            let id = rest.number(1)? as u8;
            let (_, of, kinds) = PROPERTIES.iter().find(|(known, ..)| *known == id)?;
            require(
                kinds.contains(&kind) && (!has(&list, id) || id == 38 || (id, kind) == (11, 3)),
            )?;
            require(match of {
                Type::Byte => rest.number(1)? < 2,
                Type::TwoBytes => rest.number(2)? > 0 || id != 33,
                Type::FourBytes => rest.number(4)? > 0 || id != 39,
                Type::Varint => rest.varint()? > 0,
                Type::Text => is_topic(rest.text()?) || id != 8,
                Type::Binary => rest.binary().is_some(),
                Type::Pair => rest.text().is_some() && rest.text().is_some(),
            })?;
            list.push(&start[..start.len() - rest.0.len()]);
        }
        Some(list)
    }

    fn connect(&mut self) -> Option<[List<'a>; 2]> {
        require(self.binary()? == b"MQTT" && self.number(1)? == 5)?;
        let flags = self.number(1)?;
        require(flags & 1 == 0 && flags & 0x18 != 0x18 && (flags & 4 != 0 || flags & 0x38 == 0))?;
        self.number(2)?;
        let (own, mut will) = (self.properties(1)?, Vec::new());
        require(has(&own, 21) || !has(&own, 22))?;
        self.text()?;
        if flags & 4 != 0 {
            will = self.properties(WILL)?;
            require(is_topic(self.text()?))?;
            self.binary()?;
        }
        if flags & 0x80 != 0 {
            self.text()?;
        }
        if flags & 0x40 != 0 {
            self.binary()?;
        }
        Some([own, will])
    }
}
