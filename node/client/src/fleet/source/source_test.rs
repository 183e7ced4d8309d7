//! Positions and small pieces: arrays and elements.

use std::fs;

use super::{Folder, Passwords, Walk, array::Array};
use tempfile::TempDir;

fn elements(text: &[u8]) -> (Vec<String>, Option<String>) {
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("f.json");
    fs::write(&path, text).unwrap();
    let mut array = Array::open(&path, "f.json").unwrap();
    let (mut all, mut problem) = (Vec::new(), None);
    while let Some(next) = array.next() {
        match next {
            Ok(element) => all.push(format!("{} {}", element.at, element.text.trim_end())),
            Err(wrong) => problem = Some(wrong.to_string()),
        }
    }
    (all, problem)
}

#[test]
fn elements_come_with_line_column_and_path() {
    let (all, problem) =
        elements("[\n  {\"a\": \"],}\\\"\"},\n  {\"ä\": [1, {}]} , 3]\n".as_bytes());
    assert_eq!(
        all,
        [
            "f.json:2:3 $[0] {\"a\": \"],}\\\"\"}",
            "f.json:3:3 $[1] {\"ä\": [1, {}]}",
            "f.json:3:20 $[2] 3",
        ]
    );
    assert_eq!(problem, None);
    let utf16 = "\u{feff}[1]".encode_utf16().flat_map(u16::to_le_bytes);
    let (all, problem) = elements(&utf16.collect::<Vec<u8>>());
    assert_eq!((all.len(), problem), (1, None));
    let redirected = "\u{feff}[{\"a\": \"╨Э╨░╤Б╨╛╤Б\"}]".encode_utf16();
    let redirected: Vec<u8> = redirected.flat_map(u16::to_le_bytes).collect();
    assert_eq!(
        elements(&redirected).0,
        ["f.json:1:2 $[0] {\"a\": \"Насос\"}"]
    );
    assert_eq!(elements(b"[1, 2,\n]\n").0.len(), 2);
    // A description in Windows-1251.
    let (all, problem) = elements(b"[{\"a\": \"\xcd\xe0\xf1\xee\xf1\"}]");
    assert_eq!(
        (&*all[0], problem),
        ("f.json:1:2 $[0] {\"a\": \"Насос\"}", None)
    );
    // One of few letters, which others tell.
    let (all, problem) = elements(
        b"[\"\xe1\xf3\xf4\xe5\xf0 7\",\"\xcd\xe0\xf1\xee\xf1\",\"\xcf\xe0\xf0\xee\xeb\xfc\"]",
    );
    assert_eq!((&*all[0], problem), ("f.json:1:2 $[0] \"буфер 7\"", None));
    for empty in ["[]", " [ ] \n", "null\n", "\u{feff}[]"] {
        assert_eq!(elements(empty.as_bytes()), (vec![], None), "{empty:?}");
    }
}

#[test]
fn broken_arrays_say_where() {
    for (text, why) in [
        (
            &b""[..],
            "f.json:1:1: the file is empty; an empty list is []",
        ),
        (b"{}", "f.json:1:1: expected an array of resources"),
        (b"nil", "f.json:1:1: expected an array of resources"),
        (
            b"[{}",
            "f.json:1:4: unexpected end of file; it may be truncated",
        ),
        (
            b"[{},\n",
            "f.json:2:1: unexpected end of file; it may be truncated",
        ),
        (b"[{}}]", "f.json:1:4: expected , or ]"),
        (b"[]\n[]", "f.json:2:1: unexpected data after the array"),
        (
            b"\xff\xfe[\0\0",
            "f.json:1:1: cannot be read: the text is not valid UTF-16",
        ),
        (
            b"[\"P\xe0\xf1\xf1w0rd\"]",
            "f.json:1:2 $[0]: the text is not UTF-8; save the file as UTF-8",
        ),
        (
            b"[\"\xe1\xf3\xf4\xe5\xf0 7\"]",
            "f.json:1:2 $[0]: the text is not UTF-8, and has other letters in Windows-1251 than in KOI8-R; \
             save the file as UTF-8",
        ),
    ] {
        let (_, problem) = elements(text);
        assert_eq!(problem.as_deref(), Some(why), "{text:?}");
    }
}

#[test]
fn both_forms_of_names_are_read_and_unknown_fields_are_counted() {
    let folder = TempDir::new().unwrap();
    let text = r#"[{"id":"are00000000000000001","folderId":"b1g","createdAt":"2020-01-01T00:00:00Z",
        "labels":{"camelCase":"x"},"newField":1,"logOptions":{"minLevel":"WARN","other":2}}]"#;
    fs::write(folder.path().join("registries.json"), text).unwrap();
    let (opened, problems) = Folder::open(folder.path(), None).unwrap();
    assert!(problems.is_empty());
    let mut walk = Walk::new(&opened, &Passwords::default());
    let group = walk.next().unwrap();
    assert_eq!(group.id.as_str(), "are00000000000000001");
    let collected = walk.take_collected();
    assert_eq!(collected.unknown_fields, 2);
    let problems: Vec<String> = collected.problems.iter().map(ToString::to_string).collect();
    assert_eq!(
        problems.len(),
        1,
        "a label's key is not a field's name: {problems:?}"
    );
    assert!(
        problems[0].contains("registries.json:2:18 $[0].labels: the label \"camelCase\""),
        "{problems:?}"
    );
}

#[test]
fn an_export_in_a_code_page_is_noted_once() {
    let folder = TempDir::new().unwrap();
    let broker = |last: char, description: &[u8]| {
        let start = format!(
            "{{\"id\":\"are0000000000000000{last}\",\"folder_id\":\"b1g\",\"description\":\""
        );
        [start.as_bytes(), description, b"\"}"].concat()
    };
    let [first, second] = [
        broker('1', b"\xcd\xe0\xf1\xee\xf1 \xcf\xe0\xf0\xee\xeb\xfc"),
        broker('2', b"\xe1\xf3\xf4\xe5\xf0"),
    ];
    let text = [b"[", &first[..], b",", &second, b"]"].concat();
    fs::write(folder.path().join("brokers.json"), text).unwrap();
    let (opened, _) = Folder::open(folder.path(), None).unwrap();
    let mut walk = Walk::new(&opened, &Passwords::default());
    while walk.next().is_some() {}
    let notes = walk.take_collected().notes;
    assert_eq!(notes.len(), 1, "{notes:?}");
    assert!(
        notes[0].starts_with("brokers.json: the text is not UTF-8 and was read as Windows-1251")
    );
}

#[test]
fn a_walk_stops_when_every_element_is_a_problem() {
    let id = "are00000000000000001";
    for file in ["devices", "aliases", "registry-certs"] {
        let folder = TempDir::new().unwrap();
        let registry = format!(r#"[{{"id": "{id}", "folder_id": "b1g"}}]"#);
        fs::write(folder.path().join("registries.json"), registry).unwrap();
        let elements = format!("[{}{{}}]", "{},".repeat(20_000));
        fs::write(folder.path().join(format!("{file}-{id}.json")), elements).unwrap();
        let (opened, _) = Folder::open(folder.path(), None).unwrap();
        let mut walk = Walk::new(&opened, &Passwords::default());
        while walk.next().is_some() {}
        let problems = walk.take_collected().problems.len();
        assert_eq!(problems, super::MAX_PROBLEMS + 1, "{file}");
    }
}
