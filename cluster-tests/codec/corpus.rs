//! Packets and conversations as files, in a form that people read and write.
//!
//! A line is a packet: bytes in hex, text in quotes, `*9` behind either repeats it; `#` begins a comment. In
//! `packets/` each line stands alone; in `sequences/` a file is a conversation, with lines for what is no packet.
//! `packets5/` and `sequences5/` are the same for MQTT 5.

use std::{fs, path::PathBuf};

/// A step of a conversation with a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Bytes of the newest client; the first ones must be its CONNECT.
    Send(Vec<u8>),
    /// The client waits until the node has answered all that it will.
    Wait,
    /// The connection is lost; another one follows.
    Lost,
    /// Another connection follows, and this one stays.
    Beside,
    /// The client reads nothing from here on.
    Deaf,
}

const WORDS: [(&str, Step); 4] = [
    ("wait", Step::Wait),
    ("lost", Step::Lost),
    ("beside", Step::Beside),
    ("deaf", Step::Deaf),
];

/// All packets, in the order of the files.
pub(crate) fn packets(folder: &str) -> Vec<Vec<u8>> {
    let files = files(folder);
    let lines = files.iter().flat_map(|(_, text)| text.lines());
    let packets = lines.map(bytes).filter(|packet| !packet.is_empty());
    packets.collect()
}

/// All conversations with their names.
pub(crate) fn sequences(folder: &str) -> Vec<(String, Vec<Step>)> {
    let read = |(name, text): (String, String)| (name, text.lines().filter_map(step).collect());
    files(folder).into_iter().map(read).collect()
}

/// A packet as a line.
pub(crate) fn line(bytes: &[u8]) -> String {
    /// So many equal bytes are written once.
    const MANY: usize = 9;
    let equal = |rest: &[u8]| rest.iter().take_while(|byte| **byte == rest[0]).count();
    let is_text = |byte: u8| (b' '..=b'~').contains(&byte) && byte != b'"';
    let mut words = Vec::new();
    let mut rest = bytes;
    while let Some(&byte) = rest.first() {
        let same = equal(rest);
        let ends = |at: &usize| !is_text(rest[*at]) || equal(&rest[*at..]) >= MANY;
        let text = (0..rest.len()).find(ends).unwrap_or(rest.len());
        let used = if same >= MANY {
            words.push(format!("{byte:02x}*{same}"));
            same
        } else if text > 2 {
            words.push(format!("\"{}\"", String::from_utf8_lossy(&rest[..text])));
            text
        } else {
            words.push(format!("{byte:02x}"));
            1
        };
        rest = &rest[used..];
    }
    words.join(" ")
}

/// A conversation as the text of its file.
pub(crate) fn text(steps: &[Step]) -> String {
    let line = |step: &Step| match step {
        Step::Send(bytes) => line(bytes),
        other => {
            let word = WORDS.iter().find(|(_, step)| step == other);
            word.map_or_else(String::new, |(word, _)| (*word).to_owned())
        }
    };
    steps.iter().map(line).collect::<Vec<_>>().join("\n")
}

fn files(folder: &str) -> Vec<(String, String)> {
    let folder = [env!("CARGO_MANIFEST_DIR"), "codec", "corpus", folder];
    let folder: PathBuf = folder.iter().collect();
    let entries = fs::read_dir(folder).expect("the corpus is there");
    let mut paths: Vec<PathBuf> = entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .collect();
    paths.sort();
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).expect("a file of the corpus is text");
        (path.display().to_string(), text)
    };
    paths.into_iter().map(read).collect()
}

fn step(line: &str) -> Option<Step> {
    let word = line.split('#').next().unwrap_or_default().trim();
    if let Some((_, step)) = WORDS.iter().find(|(of, _)| *of == word) {
        return Some(step.clone());
    }
    Some(bytes(line))
        .filter(|bytes| !bytes.is_empty())
        .map(Step::Send)
}

/// The bytes of a line.
///
/// # Panics
/// If it is none of the corpus.
pub(crate) fn bytes(line: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut rest = line.trim_start();
    while !rest.is_empty() && !rest.starts_with('#') {
        let (piece, behind) = if let Some(text) = rest.strip_prefix('"') {
            let (text, behind) = text.split_once('"').expect("a text ends");
            (text.as_bytes().to_vec(), behind)
        } else {
            let (hex, behind) = rest.split_at(2);
            let byte = u8::from_str_radix(hex, 16).unwrap_or_else(|_| panic!("no byte: {line}"));
            (vec![byte], behind)
        };
        let end = behind.find(' ').unwrap_or(behind.len());
        let times = match behind[..end].strip_prefix('*') {
            Some(times) => times.parse().expect("a number of times"),
            None => 1,
        };
        bytes.extend(piece.repeat(times));
        rest = behind[end..].trim_start();
    }
    bytes
}

#[test]
fn what_is_printed_can_be_kept() {
    for packet in packets("packets") {
        assert_eq!(bytes(&line(&packet)), packet);
    }
    for (name, steps) in sequences("sequences") {
        let again: Vec<Step> = text(&steps).lines().filter_map(step).collect();
        assert_eq!(again, steps, "{name}");
    }
}
