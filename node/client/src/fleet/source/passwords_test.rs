//! Lists of passwords as people save them, and messages that show nothing of them.

use std::{fs, path::PathBuf};

use super::{PasswordList, Passwords, Problem, UserName};

const ID: &str = "are00000000000000001";
const OTHER: &str = "are00000000000000002";

fn texts(problems: &[Problem]) -> Vec<String> {
    problems.iter().map(ToString::to_string).collect()
}

/// The passwords of one ID, of a text without problems.
fn read(text: &str) -> Vec<String> {
    let (mut passwords, told) = Passwords::parse("p.csv", text.as_bytes());
    assert_eq!(texts(&told.problems), [""; 0], "{text}");
    let taken = passwords.take(ID.parse().unwrap());
    assert!(passwords.left().next().is_none(), "{text}");
    taken
        .iter()
        .map(|(one, _)| one.reveal().to_owned())
        .collect()
}

#[test]
fn what_programs_save_is_read_alike() {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/data/passwords");
    let mut files = 0;
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "md") {
            continue;
        }
        files += 1;
        let (mut passwords, told) = Passwords::read(&path).unwrap();
        assert_eq!(texts(&told.problems), [""; 0], "{path:?}");
        let guessed = path.to_string_lossy().contains("1251");
        assert_eq!(told.notes.len(), usize::from(guessed), "{path:?}");
        for (id, expected) in [
            ("arevv67ny3o88c64zahb", "Registry-Passw0rd"),
            ("areougoykfhc4q01fn6o", "Device-Пароль-2024"),
            ("arescvftvoc1vf92mwqz", "a Password with , and \" in it"),
        ] {
            let taken = passwords.take(id.parse().unwrap());
            let taken: Vec<_> = taken.iter().map(|(one, _)| one.reveal()).collect();
            assert_eq!(taken, [expected], "{path:?}");
        }
        assert!(passwords.left().next().is_none(), "{path:?}");
    }
    assert_eq!(files, 5);
}

#[test]
fn tables_of_other_forms_are_read() {
    for text in [
        format!("{ID},Some-Passw0rd-77"),
        format!("{ID};Some-Passw0rd-77\n;\n"),
        format!("{ID}, Some-Passw0rd-77"),
        format!("{ID}|Some-Passw0rd-77"),
        format!("{ID}:Some-Passw0rd-77"),
        format!("id;password\r{ID};Some-Passw0rd-77\r"),
        format!("id;password\r\r\n{ID};Some-Passw0rd-77\r\r\n"),
        format!("\n\t\n{ID}\tSome-Passw0rd-77\n\t\n"),
        format!("sep=;\n{ID};Some-Passw0rd-77\n"),
        format!("sep=^\r\nid^password\r\n{ID}^Some-Passw0rd-77\r\n"),
        format!("PASSWORD, Id \nSome-Passw0rd-77,{ID}\n,\n"),
        format!("Devices of 2024;;\n;;\nname;id;password\nfirst;{ID};Some-Passw0rd-77\n;;\n"),
        // Without a header, by what the columns hold.
        format!("Some-Passw0rd-77,{ID}"),
        format!("Devices of 2024\n\n{ID},Some-Passw0rd-77"),
        format!("{ID};Some-Passw0rd-77;;;"),
        // Headers in other words.
        format!("Идентификатор;Пароль\n{ID};Some-Passw0rd-77"),
        format!("No,Device ID,MQTT password,Note\n1,{ID},Some-Passw0rd-77,\"two\nlines\""),
        format!("username,id,password\n{ID},{ID},Some-Passw0rd-77"),
        format!("registry_id,device_id,password\n{OTHER},{ID},Some-Passw0rd-77"),
        format!("Export-Csv writes this\n\"id\",\"password\"\n\"{ID}\",\"Some-Passw0rd-77\""),
        // Spaces and signs around an ID.
        format!("id , password\n {ID}\u{a0}, Some-Passw0rd-77"),
        format!("\u{feff}id,password\n\u{feff}id,password\n{ID},Some-Passw0rd-77"),
        format!("=\"{ID}\",=\"Some-Passw0rd-77\""),
        format!("'{ID},Some-Passw0rd-77"),
        format!("'{ID},'Some-Passw0rd-77"),
        format!("{ID},=\"Some-Passw0rd-77\""),
        // A title that is also the name of a column.
        format!("Пароли\n{ID};Some-Passw0rd-77"),
        format!("Passwords\n{ID},Some-Passw0rd-77"),
        format!("id,password\nA{},Some-Passw0rd-77", &ID[1..]),
        format!("# from the workshop\n{ID},Some-Passw0rd-77\n# {OTHER},Some-Passw0rd-77"),
    ] {
        assert_eq!(read(&text), ["Some-Passw0rd-77"], "{text}");
    }
    // What separates nothing here belongs to the password.
    assert_eq!(
        read(&format!("{ID};Some,Passw0rd\t7:")),
        ["Some,Passw0rd\t7:"]
    );
    // The quotes of a formula are written twice within it.
    for id in [ID.to_owned(), format!("=\"{ID}\"")] {
        let text = format!("{id},=\"Some\"\"Passw0rd-77\"");
        assert_eq!(read(&text), ["Some\"Passw0rd-77"], "{text}");
    }
    // Quotes around the password alone say that all within is its own.
    for password in ["Some??Passw0rd", "'Some-Passw0rd-77", "«Some-Passw0rd-77»"] {
        assert_eq!(read(&format!("{ID},\"{password}\"")), [password]);
    }
    let quoted = format!("id, password\n{ID}, \"Some, Passw0rd \"\"7\"\"\"");
    assert_eq!(read(&quoted), ["Some, Passw0rd \"7\""]);
}

#[test]
fn every_encoding_of_ordinary_machines_is_read() {
    let password = "Насос-Device-2024";
    let text = format!("Название;ID;Пароль\r\nпервый;{ID};{password}\r\n");
    let utf16 = |mark: &str, write: fn(u16) -> [u8; 2]| -> Vec<u8> {
        let text = format!("{mark}{text}");
        text.encode_utf16().flat_map(write).collect()
    };
    let cyrillic = |base: u32, small: u32| -> Vec<u8> {
        // Code pages that have the alphabet in one or two pieces.
        let byte = |c: char| match u32::from(c) {
            c @ ..0x80 => c as u8,
            c @ 0x410..0x430 => (c - 0x410 + base) as u8,
            c if c < 0x440 || small == 0 => (c - 0x430 + base + 0x20) as u8,
            c => (c - 0x440 + small) as u8,
        };
        text.chars().map(byte).collect()
    };
    for (name, bytes) in [
        ("UTF-8", text.clone().into_bytes()),
        ("UTF-8 with a mark", format!("\u{feff}{text}").into_bytes()),
        ("UTF-16 LE", utf16("\u{feff}", u16::to_le_bytes)),
        ("UTF-16 BE", utf16("\u{feff}", u16::to_be_bytes)),
        ("UTF-16 without a mark", utf16("", u16::to_le_bytes)),
        ("Windows-1251", cyrillic(0xc0, 0)),
        ("CP 866", cyrillic(0x80, 0xe0)),
    ] {
        let (mut passwords, told) = Passwords::parse("p.csv", &bytes);
        assert_eq!(texts(&told.problems), [""; 0], "{name}");
        let taken = passwords.take(ID.parse().unwrap());
        assert_eq!(taken.len(), 1, "{name}");
        assert_eq!(taken[0].0.reveal(), password, "{name}");
    }
    let mut cut = utf16("\u{feff}", u16::to_le_bytes);
    cut.pop();
    let (_, told) = Passwords::parse("p.csv", &cut);
    let problems = texts(&told.problems);
    assert!(
        problems[0].starts_with("p.csv:2:1: the text is not valid UTF-16"),
        "{problems:?}"
    );
    // Letters of other columns need no code page that can be told.
    let text = [
        b"name,id,password\nStra\xe1e \xfc,",
        ID.as_bytes(),
        b",Some-Passw0rd-77",
    ]
    .concat();
    let (mut passwords, told) = Passwords::parse("p.csv", &text);
    assert!(told.problems.is_empty());
    assert_eq!(told.notes, ["p.csv: ignored the column \"name\""]);
    assert_eq!(passwords.take(ID.parse().unwrap()).len(), 1);
}

/// What can mean two things, and the message that says so.
#[test]
fn ambiguous_files_are_refused_by_line_and_cause() {
    for (text, expected) in [
        (
            format!("{ID},Some-Passw0rd-77\n{OTHER},Some-Passw0rd-78 "),
            "p.csv:2:22: the password begins or ends with a space",
        ),
        (
            format!("\"{ID}\",\"Some-Passw0rd-77 \""),
            "p.csv:1:24: the password begins or ends with a space",
        ),
        (
            "id,password\n1.23457E+19,Some-Passw0rd-77".to_owned(),
            "p.csv:2:1: a spreadsheet has made a number of the ID",
        ),
        (
            format!("id;password\n{ID};1,23456789012E+15"),
            "p.csv:2:22: the password is a number as spreadsheets write long ones",
        ),
        (
            format!("id;password\n{ID};#ИМЯ?"),
            "p.csv:2:22: the password was taken for a formula",
        ),
        (
            format!("{ID},pump,Some-Passw0rd-77"),
            "p.csv:1:22: a password with a comma must be quoted",
        ),
        (
            format!("id,password,Пароль\n{ID},Some-Passw0rd-77,Some-Passw0rd-78"),
            "p.csv:1:1: the column \"Пароль\" may also contain passwords",
        ),
        (
            format!("Gerät;Geheimnis\n{ID};Some-Passw0rd-77"),
            "p.csv:1:1: expected a header, such as id,password",
        ),
        (
            format!("id,password,enabled\n{ID},Some-Passw0rd-77,false"),
            "p.csv:2:1: the login is disabled",
        ),
        (
            format!("{ID},Some-Passw0rd-\u{200b}77"),
            "p.csv:1:22: the password has an invisible character",
        ),
        (
            format!("{ID},Some-Passw0rde\u{301}-77"),
            "p.csv:1:22: the password has a combining accent",
        ),
        (
            format!("{ID},Some-Passw0rd-\u{fffd}77"),
            "p.csv:1:22: the password has lost a letter",
        ),
        (
            format!("{ID},\"Some-Passw0rd\n77\""),
            "p.csv:1:22: the password has a line break",
        ),
        (
            format!("{ID},Device-РџР°СЂРѕР»СЊ-2024"),
            "p.csv:1:22: the password has other letters since a program read the file in a wrong",
        ),
        (
            format!("{ID};Íàñîñ-Device-2024"),
            "p.csv:1:22: the password has other letters since a program read the file in a wrong",
        ),
        (
            format!("{ID};?????-Device-2024"),
            "p.csv:1:22: the password has ?? as programs write",
        ),
        (
            format!("\"{ID}\",\"?????-Device-2024\""),
            "p.csv:1:24: the password has ?? as programs write",
        ),
        (
            format!("{ID},=\"Some-\"&\"Passw0rd-77\""),
            "p.csv:1:22: the password is a formula",
        ),
        (
            format!("{ID},“Some-Passw0rd-77”"),
            "p.csv:1:22: the password is in quotes",
        ),
        (
            format!("{ID},«Some-Passw0rd-77»"),
            "p.csv:1:22: the password is in quotes",
        ),
        (
            format!("{ID},'Some-Passw0rd-77'"),
            "p.csv:1:22: the password is in quotes",
        ),
        (
            format!("{ID},'Some-Passw0rd-77"),
            "p.csv:1:22: the password begins with an apostrophe",
        ),
        (
            format!("id;password;pwd2\n{ID};Some-Passw0rd-77;Some-Passw0rd-78"),
            "p.csv:1:1: the column \"pwd2\" may also contain passwords",
        ),
        ("PK\u{3}\u{4}".to_owned(), "p.csv: the file is a workbook"),
    ] {
        let (_, told) = Passwords::parse("p.csv", text.as_bytes());
        let problems = texts(&told.problems);
        assert!(
            problems.len() == 1 && problems[0].starts_with(expected),
            "{text}: {problems:?}"
        );
    }
    // Its header is as wide as a spreadsheet's, but people write the rest.
    let wide = format!("id;password;;\n{ID};Some-Passw0rd-77;8;\n");
    let (_, told) = Passwords::parse("p.csv", wide.as_bytes());
    let problems = texts(&told.problems);
    assert_eq!(
        problems,
        [
            "p.csv:2:22: a password with a semicolon must be quoted, and further columns need a header that names them"
        ]
    );
    let (_, told) = Passwords::parse("p.csv", b"id,password\n");
    assert_eq!(told.notes, ["p.csv: there is no password in the file"]);
    // Quotes around the password alone say that the space is its own.
    assert_eq!(
        read(&format!("{ID},\"Some-Passw0rd-77 \"")),
        ["Some-Passw0rd-77 "]
    );
}

#[test]
fn wrong_lines_are_named_by_line_and_column() {
    let text = format!(
        "id,password\r\n{ID},Passw0rd-Passw0rd\r\n\n{ID},\"With,comma-\"\"quote\"\"-1\"\nshort,x\n\
         {ID},tooShort1\n{ID},onlylowercaseletters\n{ID},a,b\n{ID},\"open\nnothing\n{ID},Passw0rd-Passw0rd\n{ID},\n"
    );
    let (mut passwords, told) = Passwords::parse("p.csv", text.as_bytes());
    let taken = passwords.take(ID.parse().unwrap());
    let taken: Vec<&str> = taken.iter().map(|(secret, _)| secret.reveal()).collect();
    assert_eq!(
        taken,
        [
            "Passw0rd-Passw0rd",
            "With,comma-\"quote\"-1",
            "tooShort1",
            "onlylowercaseletters"
        ]
    );
    let expected = [
        "p.csv:5:1: expected an ID of 20 characters from a-z and 0-9",
        "p.csv:8:22: a password with a comma must be quoted, and further columns need a header that names them",
        "p.csv:9:22: the quote does not end on this line",
        "p.csv:10:1: expected 2 columns with an ID and a password, separated by a comma",
        "p.csv:11:1: the same ID and password as in line 2",
        "p.csv:12:22: the password is missing",
    ];
    assert_eq!(texts(&told.problems), expected);
    assert!(!format!("{passwords:?}").contains("Passw0rd"));
}

#[test]
fn no_message_shows_a_field() {
    // The last one is as long as an ID, and of the same characters.
    for secret in [
        "Some-Passw0rd-77",
        "Some-Passw0rd,77",
        "Some\"Passw0rd;77",
        "somepassw0rdsomepass",
    ] {
        for line in [
            format!("{secret},{ID}"),
            format!("{secret};{ID}"),
            format!("{secret};{secret}"),
            format!("{ID}:{secret}"),
            format!("{ID}|{secret}"),
            format!("{ID} {secret}"),
            format!("{ID},\"{secret}"),
            format!("{ID},\"{secret}\"x"),
            format!("\"{secret}\",\"{ID}\""),
            secret.to_owned(),
            format!("id,password\n{secret},{ID}"),
            format!("id,password\n{ID},{secret},{secret}"),
            format!("{ID},{secret}\n{ID},{secret}\n{secret},{secret}\n{OTHER},{secret}"),
        ] {
            let (passwords, told) = Passwords::parse("p.csv", line.as_bytes());
            for text in texts(&told.problems).iter().chain(&told.notes) {
                let shown = ["assw0rd", "Some", "some"]
                    .iter()
                    .any(|part| text.contains(part));
                assert!(!shown, "{line}: {text}");
            }
            assert!(
                !told.problems.is_empty() || passwords.left().next().is_some(),
                "{line}"
            );
        }
    }
}

#[test]
fn passwords_whose_code_page_cannot_be_told_are_refused() {
    for (password, expected) in [
        (
            &b"Stra\xe1e-Passw0rd"[..],
            "p.csv:1:22: the password has other letters in Windows-1252 than in",
        ),
        (
            b"P\xe0\xf1\xf1w0rd-Passw0rd",
            "p.csv:1:22: the text is neither UTF-8",
        ),
        (
            // In Windows-1251 `буфер`, in KOI8-R `АСТЕП`.
            b"\xe1\xf3\xf4\xe5\xf0-Device-2024",
            "p.csv:1:22: the password has other letters in Windows-1251 than in KOI8-R",
        ),
    ] {
        let text = [ID.as_bytes(), b",", password, b"\n"].concat();
        let (passwords, told) = Passwords::parse("p.csv", &text);
        assert!(passwords.left().next().is_none());
        let problems = texts(&told.problems);
        assert!(problems[0].starts_with(expected), "{problems:?}");
    }
}

/// `NAME=PASSWORD` of each user, and the problems.
fn users(text: &str) -> (Vec<String>, Vec<String>) {
    let (list, told) = PasswordList::<UserName>::parse("u.csv", text.as_bytes());
    let users = list.into_entries();
    let users = users.map(|(name, passwords)| format!("{}={}", name.0, passwords[0].0.reveal()));
    (users.collect(), texts(&told.problems))
}

#[test]
fn lists_of_user_names_are_read() {
    for (text, expected) in [
        ("login,password\nPump 1,1234", "Pump 1=1234"),
        ("name:password\npump:1234", "pump=1234"),
        ("# a comment, too\nuser;pwd;;\npump;1234;;", "pump=1234"),
        ("#,name,password\n1,pump,1234", "pump=1234"),
        ("name, password\npump, 1234", "pump=1234"),
        ("are00000000000000001;1234", "are00000000000000001=1234"),
        ("Users\nPassword\tName\n1234\tpump", "pump=1234"),
        (
            "id,name,username,MQTT password\n1,Pump,pump,1234",
            "pump=1234",
        ),
        ("name,password\naa:bb:cc,12;34", "aa:bb:cc=12;34"),
        (
            "name,password\nuser,\"password\"\nName,Password",
            "user=password",
        ),
    ] {
        assert_eq!(users(text), (vec![expected.to_owned()], vec![]), "{text}");
    }
}

#[test]
fn ambiguous_lists_of_user_names_are_refused() {
    for (text, expected) in [
        (
            "pump,1234",
            "u.csv:1:1: expected a header, such as name,password",
        ),
        ("Device,Password\npump,1234", "u.csv:1:1: expected a header"),
        (
            "name,password\npump,hall,1234",
            "u.csv:2:6: a password with a comma",
        ),
        (
            "name,password\nKu\u{308}che,1234",
            "u.csv:2:1: the name has a combining accent",
        ),
        (
            "name,password\n,\"12,34\"",
            "u.csv:2:1: the name is missing",
        ),
        (
            "name,password\n8.61234E+14,1234",
            "u.csv:2:1: a spreadsheet has rounded the name",
        ),
        (
            "name,password\npump,$7$101$cut",
            "u.csv:2:6: malformed password hash",
        ),
        ("pump:$7$101$cut", "u.csv:1:6: malformed password hash"),
    ] {
        let problems = users(text).1;
        assert!(
            problems.len() == 1 && problems[0].starts_with(expected),
            "{text}: {problems:?}"
        );
    }
}

#[test]
fn a_mosquitto_hash_is_not_taken_for_a_password() {
    for hash in [
        "$6$c2FsdA==$aGFzaA==",
        "$7$101$c2FsdA==$aGFzaA==",
        "$argon2id$v=19$m=8,t=1,p=1$c2FsdA$aGFzaA",
    ] {
        for name in [ID, "sensor-17"] {
            let (passwords, told) =
                Passwords::parse("passwd", format!("{name}:{hash}\n").as_bytes());
            let problems = texts(&told.problems);
            assert!(
                problems.len() == 1 && problems[0].contains("mainstay import mosquitto"),
                "{problems:?}"
            );
            assert!(passwords.left().next().is_none());
        }
    }
}

#[test]
fn reading_stops_when_every_line_is_a_problem() {
    let text = format!("id,password\n{}", "a,b\n".repeat(100_000));
    let (_, told) = Passwords::parse("p.csv", text.as_bytes());
    assert_eq!(told.problems.len(), super::MAX_PROBLEMS + 1);
}
