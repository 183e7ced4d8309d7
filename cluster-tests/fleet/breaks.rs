//! The ways in which export files can be broken, each with a part of the message that tells of it.

use std::{
    error::Error,
    fs,
    path::{Path, PathBuf},
};

pub(crate) struct Break {
    pub(crate) name: &'static str,
    /// The beginning of the file's name; of a folder, its first file is taken.
    file: &'static str,
    how: How,
    message: &'static str,
}

enum How {
    /// The first occurrence of a text becomes another.
    Replace(&'static str, &'static str),
    /// Only the first half of the file is left.
    CutOff,
    /// The file is written anew.
    Write(&'static str),
    /// The file gets another name in the same folder.
    Rename(&'static str),
    /// The second of its folder gets the contents of the first, with its own ID.
    CopyToNext,
}

pub(crate) const KINDS: &[Break] = &[
    Break {
        name: "bad-id",
        file: "registries.json",
        how: How::Replace("\"id\": \"are", "\"id\": \"ARE"),
        message: "expected an ID of 20 characters from a-z and 0-9",
    },
    Break {
        name: "bad-time",
        file: "registries.json",
        how: How::Replace("\"2023-", "\"Jan 2023-"),
        message: "must be a time in RFC 3339",
    },
    Break {
        name: "bad-name",
        file: "brokers.json",
        how: How::Replace("\"broker-0\"", "\"broker 0\""),
        message: "the name \"broker 0\" must have at most 50 characters",
    },
    Break {
        name: "bad-label",
        file: "registries.json",
        how: How::Replace("\"made\":", "\"Made\":"),
        message: "the label \"Made\"",
    },
    Break {
        name: "bad-level",
        file: "registries.json",
        how: How::Replace("\"INFO\"", "\"LOUD\""),
        message: "unknown log level",
    },
    Break {
        name: "bad-status",
        file: "devices-",
        how: How::Replace("\"ACTIVE\"", "\"DELETING\""),
        message: "it is being deleted",
    },
    Break {
        name: "name-twice",
        file: "registries.json",
        how: How::Replace("\"registry-1\"", "\"registry-0\""),
        message: "in its folder, first used at",
    },
    Break {
        name: "wrong-type",
        file: "devices-",
        how: How::Replace("\"created_at\": \"", "\"created_at\": 5, \"x\": \""),
        message: "created_at must be a string",
    },
    Break {
        name: "broken-json",
        file: "devices-",
        how: How::Replace("\"status\":", "\"status\""),
        message: "invalid JSON",
    },
    Break {
        name: "cut-off",
        file: "devices-",
        how: How::CutOff,
        message: "unexpected end of file",
    },
    Break {
        name: "empty-file",
        file: "brokers.json",
        how: How::Write(""),
        message: "the file is empty",
    },
    Break {
        name: "no-array",
        file: "brokers.json",
        how: How::Write("{}"),
        message: "expected an array",
    },
    Break {
        name: "wrong-file-name",
        file: "brokers.json",
        how: How::Rename("broker.json"),
        message: "no file of an export has this name",
    },
    Break {
        name: "unknown-registry",
        file: "aliases-",
        how: How::Rename("aliases-are00000000000000000.json"),
        message: "there is no registry are00000000000000000",
    },
    Break {
        name: "alias-of-another",
        file: "devices-",
        how: How::Replace("\"$devices/are", "\"$devices/ard"),
        message: "it must stand for $devices/",
    },
    Break {
        name: "alias-prefix",
        file: "devices-",
        how: How::Replace("\"fleet/0/0/\"", "\"fleet/\""),
        message: "overlap",
    },
    Break {
        name: "alias-reserved",
        file: "devices-",
        how: How::Replace("\"fleet/0/0/\"", "\"$me/\""),
        message: "must not be empty or begin with $",
    },
    Break {
        name: "alias-differs",
        file: "aliases-",
        how: How::Replace("/events/\"", "/commands/\""),
        message: "here and for",
    },
    Break {
        name: "unknown-device",
        file: "device-certs-",
        how: How::Rename("are00000000000000000.json"),
        message: "there is no device are00000000000000000",
    },
    Break {
        name: "bad-pem",
        file: "device-certs-",
        how: How::Replace("MII", "!!!"),
        message: "malformed PEM",
    },
    Break {
        name: "no-certificate",
        file: "device-certs-",
        how: How::Replace("-----BEGIN", "BEGIN"),
        message: "the block CERTIFICATE has no BEGIN line",
    },
    Break {
        name: "certificate-twice",
        file: "device-certs-",
        how: How::CopyToNext,
        message: "already, at",
    },
];

pub(crate) fn run(dir: &Path, name: &str) -> Result<&'static str, Box<dyn Error>> {
    let kind = KINDS
        .iter()
        .find(|kind| kind.name == name)
        .ok_or_else(|| format!("there is no kind {name}"))?;
    let path = find(dir, kind.file)?;
    match kind.how {
        How::Write(text) => fs::write(&path, text)?,
        How::Rename(name) => fs::rename(&path, path.with_file_name(name))?,
        How::CutOff => {
            let text = fs::read(&path)?;
            fs::write(&path, &text[..text.len() / 2])?;
        }
        How::Replace(from, to) => {
            let text = fs::read_to_string(&path)?;
            let broken = text.replacen(from, to, 1);
            if broken == text {
                return Err(format!("{} has no {from}", path.display()).into());
            }
            fs::write(&path, broken)?;
        }
        How::CopyToNext => {
            let all = sorted(path.parent().ok_or("a file has a folder")?)?;
            let next = all.get(1).ok_or("there is but one file")?;
            let id = |path: &Path| {
                path.file_stem()
                    .unwrap_or_default()
                    .to_string_lossy()
                    .into_owned()
            };
            let text = fs::read_to_string(&path)?.replace(&id(&path), &id(next));
            fs::write(next, text)?;
        }
    }
    Ok(kind.message)
}

fn find(dir: &Path, begins: &str) -> Result<PathBuf, Box<dyn Error>> {
    let all = sorted(dir)?;
    let fits = |path: &PathBuf| {
        path.file_name()
            .is_some_and(|name| name.to_string_lossy().starts_with(begins))
    };
    // Of several the one with device 0, whose aliases are named above.
    let zero =
        |path: &PathBuf| fs::read_to_string(path).is_ok_and(|text| text.contains("fleet/0/0/"));
    let all: Vec<PathBuf> = all.into_iter().filter(fits).collect();
    let path = all
        .iter()
        .find(|path| zero(path))
        .or(all.first())
        .ok_or_else(|| format!("there is no {begins}"))?;
    if path.is_dir() {
        return Ok(sorted(path)?
            .into_iter()
            .next()
            .ok_or("the folder is empty")?);
    }
    Ok(path.clone())
}

fn sorted(dir: &Path) -> Result<Vec<PathBuf>, std::io::Error> {
    let mut all = Vec::new();
    for entry in fs::read_dir(dir)? {
        all.push(entry?.path());
    }
    all.sort();
    Ok(all)
}
