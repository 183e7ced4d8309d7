//! Finds the files that mosquitto.conf names, also if their paths are those inside a container.

use std::{
    fmt::Display,
    path::{Component, Path, PathBuf},
};

use super::source::Setting;

#[derive(Debug)]
pub(super) struct Paths<'a> {
    /// The directory of mosquitto.conf.
    directory: &'a Path,
    root: Option<&'a Path>,
    /// The absent paths so far, each with the file that was taken for it.
    substitutes: Vec<(PathBuf, PathBuf)>,
}

#[derive(Debug)]
pub(super) enum Location {
    /// Where Mosquitto looks. The file may be absent.
    Named(PathBuf),
    /// Near mosquitto.conf, because the named path is absent.
    Substitute(PathBuf),
}

impl<'a> Paths<'a> {
    pub(super) fn new(config: &'a Path, root: Option<&'a Path>) -> Self {
        Self {
            directory: config.parent().unwrap_or(config),
            root,
            substitutes: Vec::new(),
        }
    }

    /// # Errors
    /// Two absent paths lead to the same file, so at most one of them is right.
    pub(super) fn locate(&mut self, value: &str) -> Result<Location, String> {
        let path = Path::new(value);
        let named = match self.root {
            Some(root) => root.join(path.strip_prefix("/").unwrap_or(path)),
            None => path.to_owned(),
        };
        // A path that cannot be examined may exist, so its error is reported later.
        if named.try_exists().unwrap_or(true) {
            return Ok(Location::Named(named));
        }
        if path.is_relative() {
            // Mosquitto's working directory is usually that of its configuration.
            let beside = Some(self.directory.join(path)).filter(|beside| beside.exists());
            return Ok(Location::Named(beside.unwrap_or(named)));
        }
        let Some(found) = self.search(path) else {
            return Ok(Location::Named(named));
        };
        let mut earlier = self.substitutes.iter();
        if let Some((other, _)) = earlier.find(|(other, taken)| *taken == found && other != path) {
            return Err(format!(
                "neither {value} nor {} exists, and {} cannot be both; give --root DIR",
                other.display(),
                found.display()
            ));
        }
        self.substitutes.push((path.to_owned(), found.clone()));
        Ok(Location::Substitute(found))
    }

    /// The longest end of `path` that exists beside mosquitto.conf, or in a neighbouring directory as `certs/ca.crt` does.
    fn search(&self, path: &Path) -> Option<PathBuf> {
        let names = path.components();
        let names: Vec<_> = names
            .filter(|name| matches!(name, Component::Normal(_)))
            .collect();
        let directory = Path::new(".").join(self.directory).canonicalize().ok()?;
        (0..names.len()).find_map(|start| {
            let end = PathBuf::from_iter(&names[start..]);
            let parent = directory.parent().filter(|_| start + 1 < names.len());
            let bases = [directory.as_path()].into_iter().chain(parent);
            bases.map(|base| base.join(&end)).find(|path| path.exists())
        })
    }
}

pub(super) fn canonical(file: &Setting<PathBuf>) -> PathBuf {
    let path = file.value.canonicalize();
    path.unwrap_or_else(|_| file.value.clone())
}

/// The message for a file that the configuration names.
pub(super) fn cannot_read(path: &Path, error: impl Display) -> String {
    let remedy = match path.try_exists() {
        Ok(false) => {
            "; put it beside mosquitto.conf, or give the directory that stands for Mosquitto's / with --root DIR"
        }
        _ => "",
    };
    format!("cannot read {}: {error}{remedy}", path.display())
}
