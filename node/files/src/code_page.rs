//! Text in a code page, as old programs and spreadsheets save what is not said to be Unicode.
//!
//! Nothing in such a file names its code page, and every byte is a character in each. What tells them apart is that
//! people write words: letters of one script, with capitals where words have them. A reader asks for [`all_that_fit`]
//! and takes a text only where they agree on it.

use encoding_rs::{
    Encoding, IBM866, KOI8_R, MACINTOSH, WINDOWS_1250, WINDOWS_1251, WINDOWS_1252, WINDOWS_1253,
    WINDOWS_1254, WINDOWS_1255, WINDOWS_1257, X_MAC_CYRILLIC,
};

/// The upper half of code page 850, in which a command line and "CSV (MS-DOS)" write in Western Europe.
const CP_850: &str = "ÇüéâäàåçêëèïîìÄÅÉæÆôöòûùÿÖÜø£Ø×ƒáíóúñÑªº¿®¬½¼¡«»░▒▓│┤ÁÂÀ©╣║╗╝¢¥┐└┴┬├─┼ãÃ╚╔╩╦╠═╬¤\
                      ðÐÊËÈıÍÎÏ┘┌█▄¦Ì▀ÓßÔÒõÕµþÞÚÛÙýÝ¯´\u{ad}±‗¾¶§÷¸°¨·¹³²■\u{a0}";
/// Russian letters, the most frequent first, then those that Ukrainian and Belarusian have beside them.
const RUSSIAN: &str = "оеаинтсрвлкмдпуяыьгзбчйхжшюцщэфъёіїєґў";
/// Greek letters, the most frequent first.
const GREEK: &str = "αοιετσνηυρπκμλςωίάγόδέθήχφύβώξζψϊϋΐΰ";
/// Hebrew letters, the most frequent first.
const HEBREW: &str = "יוהלאתרבשמנעדקחפכםסגצטזןףץך";
/// Signs that stand in texts beside letters.
const SIGNS: &str = "\u{a0}…–—’";
/// Signs that stand in texts at the edge of a word.
const QUOTES: &str = "«»„“”‘";
/// Signs that stand in texts beside figures, and not beside a letter.
const SIGNS_APART: &str = "№€£§°";
/// From here on letters are forms for print, such as `ﬂ`.
const LIGATURES: char = '\u{fb00}';
/// More letters in a row than a Latin word has outside ASCII.
const FOREIGN_IN_A_ROW: usize = 3;
/// By how much less the [`Script::rarity`] of a text must be in one page than in each other that fits.
const CLEARLY: usize = 4;
/// So many letters tell a page that few people use from one that many do.
const ENOUGH_LETTERS: usize = 12;
/// The [`Script::rarity`] of a text in its own language is below this, but for some short words.
const IMPLAUSIBLE: usize = 11;
/// The [`Script::rarity`] of the rarest letter.
const RAREST: usize = 33;

/// One code page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CodePage {
    name: &'static str,
    script: Script,
    /// None for [`CP_850`].
    encoding: Option<&'static Encoding>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Script {
    Russian,
    Greek,
    Hebrew,
    Latin,
}

const fn page(name: &'static str, script: Script, encoding: &'static Encoding) -> CodePage {
    CodePage {
        name,
        script,
        encoding: Some(encoding),
    }
}

const LIKELIEST: CodePage = page("Windows-1251", Script::Russian, WINDOWS_1251);

/// What machines of people write, the likeliest first.
static PAGES: [CodePage; 12] = [
    LIKELIEST,
    page("CP 866", Script::Russian, IBM866),
    page("KOI8-R", Script::Russian, KOI8_R),
    page("Mac Cyrillic", Script::Russian, X_MAC_CYRILLIC),
    page("Windows-1253", Script::Greek, WINDOWS_1253),
    page("Windows-1255", Script::Hebrew, WINDOWS_1255),
    page("Windows-1252", Script::Latin, WINDOWS_1252),
    page("Windows-1250", Script::Latin, WINDOWS_1250),
    page("Windows-1254", Script::Latin, WINDOWS_1254),
    page("Windows-1257", Script::Latin, WINDOWS_1257),
    page("Mac Roman", Script::Latin, MACINTOSH),
    CodePage {
        name: "CP 850",
        script: Script::Latin,
        encoding: None,
    },
];

impl CodePage {
    /// The name for messages to users.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// The text; `None` if a byte is no character here.
    pub fn decode(&self, bytes: &[u8]) -> Option<String> {
        if let Some(encoding) = self.encoding {
            let text = encoding.decode_without_bom_handling_and_without_replacement(bytes)?;
            return Some(text.into_owned());
        }
        let upper: Vec<char> = CP_850.chars().collect();
        let characters = bytes.iter().map(|byte| match byte {
            ..0x80 => Some(char::from(*byte)),
            _ => upper.get(usize::from(byte - 0x80)).copied(),
        });
        characters.collect()
    }

    /// Whether all of the text reads as people write.
    fn fits(&self, text: &str) -> bool {
        let mut before = ' ';
        let next = text.chars().skip(1).chain([' ']);
        let stands_well = text.chars().zip(next).all(|(c, next)| {
            let is_after_letter = std::mem::replace(&mut before, c).is_alphabetic();
            c.is_ascii()
                || (c.is_alphabetic() && c < LIGATURES)
                || SIGNS.contains(c)
                || (QUOTES.contains(c) && !(is_after_letter && next.is_alphabetic()))
                || (SIGNS_APART.contains(c)
                    && !is_after_letter
                    && (next.is_ascii() || !next.is_alphabetic()))
        });
        let mut words = text
            .split(|c: char| !c.is_alphabetic())
            .filter(|word| !word.is_ascii());
        let is_cased = |word| {
            is_cased_as_words_are(word) || (*self == LIKELIEST && is_cased_by_caps_lock(word))
        };
        stands_well && words.all(|word| is_cased(word) && self.script.has(word))
    }
}

impl Script {
    fn has(self, word: &str) -> bool {
        if self == Self::Latin {
            let mut parts = word.split(|c: char| c.is_ascii());
            return parts.all(|part| part.chars().count() < FOREIGN_IN_A_ROW);
        }
        word.chars().all(|c| self.rank(c).is_some())
    }

    /// The letters, the most frequent first; none of Latin, whose words are mostly ASCII.
    fn letters(self) -> &'static str {
        match self {
            Self::Russian => RUSSIAN,
            Self::Greek => GREEK,
            Self::Hebrew => HEBREW,
            Self::Latin => "",
        }
    }

    /// How rare a letter is: from 0 to [`RAREST`], whatever the length of the alphabet.
    fn rank(self, letter: char) -> Option<usize> {
        let lower = letter.to_lowercase().next()?;
        let place = self.letters().chars().position(|other| other == lower)?;
        Some(place * RAREST / self.letters().chars().count())
    }

    /// How rare the letters of a text are on average.
    fn rarity(self, text: &str) -> usize {
        let ranks = text.chars().filter(|c| !c.is_ascii());
        let ranks = ranks.filter_map(|c| self.rank(c));
        let (count, sum) = ranks.fold((0, 0), |(count, sum), rank| (count + 1, sum + rank));
        sum / std::cmp::max(count, 1)
    }
}

/// All in upper case, or no capital but before small letters: `МойПароль`. Some code pages read the text of others with
/// its cases exchanged.
fn is_cased_as_words_are(word: &str) -> bool {
    let next = word.chars().skip(1).map(char::is_lowercase).chain([false]);
    word.chars().all(char::is_uppercase)
        || word
            .chars()
            .zip(next)
            .all(|(c, is_next_small)| !c.is_uppercase() || is_next_small)
}

/// As somebody writes whose Caps Lock is on: `пАРОЛЬ`.
fn is_cased_by_caps_lock(word: &str) -> bool {
    let mut letters = word.chars();
    letters.next().is_some_and(char::is_lowercase)
        && letters.clone().count() > 1
        && letters.all(char::is_uppercase)
}

/// The code pages by which a text reads as people write, the likeliest first: none if it is something else. A text that
/// is all ASCII is the same in each.
pub fn all_that_fit(bytes: &[u8]) -> Vec<CodePage> {
    // Lines in ASCII say nothing, and most are.
    let telling = bytes.split(|byte| matches!(byte, b'\n' | b'\r'));
    let telling: Vec<&[u8]> = telling.filter(|line| !line.is_ascii()).collect();
    let telling = telling.join(&b'\n');
    let mut latin = Vec::new();
    // Each with its text and the rarity of that.
    let mut others: Vec<(CodePage, String, usize)> = Vec::new();
    for page in PAGES {
        let Some(text) = page.decode(&telling).filter(|text| page.fits(text)) else {
            continue;
        };
        if page.script == Script::Latin {
            latin.push(page);
            continue;
        }
        // It has the small letters of Windows-1251, and quotes and dashes in place of its capitals.
        if page.encoding == Some(X_MAC_CYRILLIC) && others.iter().any(|(p, ..)| *p == LIKELIEST) {
            continue;
        }
        let rarity = page.script.rarity(&text);
        others.push((page, text, rarity));
    }
    // Small letters of one page are capitals in another, and as well cased: a few letters fit several.
    if let Some((best, text, least)) = others.iter().min_by_key(|(.., rarity)| *rarity).cloned() {
        let is_clear = others
            .iter()
            .all(|(_, other, rarity)| *other == text || least + CLEARLY <= *rarity);
        let letters = text.chars().filter(|c| !c.is_ascii()).count();
        if is_clear && (best == LIKELIEST || letters >= ENOUGH_LETTERS) {
            others.retain(|(_, other, _)| *other == text);
        }
        // Letters of a language that no page here has.
        if least >= IMPLAUSIBLE
            && latin.is_empty()
            && others.iter().all(|(_, other, _)| *other == text)
        {
            others.clear();
        }
    }
    let others = others.into_iter().map(|(page, ..)| page);
    others.chain(latin).collect()
}

/// The texts that the code pages that fit make of the bytes: a single one if they agree.
#[cfg(test)]
pub(crate) fn texts(bytes: &[u8]) -> Vec<String> {
    let pages = all_that_fit(bytes).into_iter();
    let mut texts: Vec<_> = pages.filter_map(|page| page.decode(bytes)).collect();
    texts.sort();
    texts.dedup();
    texts
}

/// The text as it was before a program took its UTF-8 for a code page, as PowerShell does with the output of others;
/// `None` if no program has. Letters that people write in a row are never UTF-8 in a code page.
pub fn before_misreading(text: &str) -> Option<String> {
    if text.is_ascii() {
        return None;
    }
    [WINDOWS_1251, IBM866, WINDOWS_1252]
        .into_iter()
        .find_map(|page| {
            let (bytes, _, is_lossy) = page.encode(text);
            let bytes = (!is_lossy).then(|| bytes.into_owned())?;
            String::from_utf8(bytes).ok()
        })
}

/// Whether a text is Russian that a program has read in a wrong code page: `Íàñîñ` and `═рёюё` are `Насос`.
pub fn is_misread_russian(text: &str) -> bool {
    if text.is_ascii() || LIKELIEST.fits(text) {
        return false;
    }
    let is_russian = |text: String, page: &CodePage| {
        let mut words = text.split(|c: char| c.is_ascii() || !c.is_alphabetic());
        page.fits(&text) && words.any(|word| word.chars().count() >= FOREIGN_IN_A_ROW)
    };
    // Taken for the first, and really in the second. KOI8-R and Windows-1251 only exchange capitals and small letters,
    // as people do too.
    [
        (WINDOWS_1252, WINDOWS_1251),
        (WINDOWS_1252, IBM866),
        (WINDOWS_1252, KOI8_R),
        (WINDOWS_1251, IBM866),
        (IBM866, WINDOWS_1251),
    ]
    .into_iter()
    .any(|(taken, real)| {
        let (bytes, _, is_lossy) = taken.encode(text);
        let page = PAGES.iter().find(|page| page.encoding == Some(real));
        let read = page.and_then(|page| Some((page.decode(&bytes)?, page)));
        !is_lossy && read.is_some_and(|(text, page)| is_russian(text, page))
    })
}

#[cfg(test)]
mod tests {
    use super::{texts as read, *};

    #[test]
    fn russian_is_read_from_every_page_of_its_machines() {
        for text in [
            "a;Пароль-Устройства",
            "a;пароль-устройства-7",
            "a;МойПароль2024",
            "a;НАСОС № 2\nb;Ёлка «7»",
        ] {
            for page in [WINDOWS_1251, IBM866, KOI8_R, X_MAC_CYRILLIC] {
                let (bytes, _, is_lossy) = page.encode(text);
                if !is_lossy {
                    assert_eq!(read(&bytes), [text], "{}", page.name());
                }
            }
        }
    }

    #[test]
    fn a_few_letters_are_never_read_as_others() {
        for (page, words) in [
            (
                WINDOWS_1251,
                "буфер БУФЕР пруд упор цех куб бойлер печь Буфер місто пАРОЛЬ",
            ),
            (KOI8_R, "дом насос Насос ДОМ"),
            (WINDOWS_1253, "κωδικός Κωδικός νερό"),
            (WINDOWS_1255, "סיסמה מכשיר"),
        ] {
            for word in words.split(' ') {
                let texts = read(&page.encode(word).0);
                assert!(texts.contains(&word.to_owned()), "{word}: {texts:?}");
            }
        }
        // Of pages that are not known here: Polish in Windows-1250, which has too many letters in a row, and Chinese.
        for bytes in [
            &b"\xbf\xf3\xb3\xe6"[..],
            b"\xc3\xdc\xc2\xeb",
            b"\xb0\xec\xb9\xab\xca\xd2",
        ] {
            assert!(read(bytes).len() != 1, "{:?}", read(bytes));
        }
        // Likelier by far than what other pages make of them.
        for word in [
            "насос",
            "Насос",
            "НАСОС",
            "Станция",
            "Кран",
            "Завод",
            "вода",
        ] {
            assert_eq!(read(&WINDOWS_1251.encode(word).0), [word]);
        }
    }

    #[test]
    fn russian_that_was_read_in_a_wrong_page_is_found() {
        for (taken, real) in [
            (WINDOWS_1252, WINDOWS_1251),
            (WINDOWS_1251, IBM866),
            (IBM866, WINDOWS_1251),
        ] {
            for text in ["Насос", "Пароль-Device", "НАСОС № 2"] {
                let (bytes, ..) = real.encode(text);
                let (misread, ..) = taken.decode(&bytes);
                assert!(is_misread_russian(&misread), "{misread}");
            }
        }
        for text in [
            "Насос",
            "буфер",
            "пАрОлЬ",
            "ПАРОЛЬ«7»",
            "пароль№7",
            "créée",
            "Müller",
            "«é»",
            "Straße 5 €",
            "Señor",
            "żółć",
            "密码",
            "plain",
        ] {
            assert!(!is_misread_russian(text), "{text}");
        }
    }

    #[test]
    fn utf_8_that_was_taken_for_a_code_page_is_found() {
        for text in ["Насос № 2", "Изделие-7", "Straße"] {
            assert_eq!(before_misreading(text), None);
            for page in [WINDOWS_1251, IBM866, WINDOWS_1252] {
                if let Some(misread) =
                    page.decode_without_bom_handling_and_without_replacement(text.as_bytes())
                {
                    assert_eq!(
                        before_misreading(&misread).as_deref(),
                        Some(text),
                        "{misread}"
                    );
                }
            }
        }
    }

    #[test]
    fn western_words_are_read_where_the_pages_agree() {
        for text in ["Müller-Passwort", "Stühle und Tische 7", "Straße", "Zoé"] {
            assert_eq!(read(&WINDOWS_1252.encode(text).0), [text]);
        }
        assert_eq!(CP_850.chars().count(), 128);
        assert_eq!(read(b"M\x81ller"), ["Müller"], "CP 850");
    }

    #[test]
    fn what_reads_in_several_ways_or_none_is_no_single_text() {
        let texts = read(b"Stra\xe1e");
        let both = ["Straáe", "Straße"];
        assert!(
            both.iter().all(|text| texts.contains(&(*text).to_owned())),
            "{texts:?}"
        );
        for (what, text) in [
            ("a single letter", &b"12\xfc34"[..]),
            ("UTF-8 that was cut", b"\xd0\x9f\xd0\xb0\xd1"),
            ("a Russian letter in an English word", b"P\xe0ssword"),
        ] {
            assert!(read(text).len() != 1, "{what}: {:?}", read(text));
        }
    }
}
