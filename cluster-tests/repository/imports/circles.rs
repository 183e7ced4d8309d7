//! Files and folders of one module do not import each other in a circle, so that each can be read after those below it.
//!
//! What a module itself declares is open to its children and does not count. Test code does not count either.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
};

use super::parse::{ModulePath, files, imports, module_of, tree};

#[test]
fn no_files_import_each_other_in_a_circle() {
    for folder in [
        "core/src",
        "server/src",
        "api/src",
        "src",
        "client/src",
        "files/src",
    ] {
        let root = crate::root().join("node").join(folder);
        let sources = files(&root).into_iter().map(|file| {
            let module = module_of(file.strip_prefix(&root).unwrap());
            (module, fs::read_to_string(file).unwrap())
        });
        let circles = Modules::new(&sources.collect()).circles();
        assert!(circles.is_empty(), "{folder}:\n{}", circles.join("\n"));
    }
}

#[test]
fn circles_are_found() {
    let path = |text: &str| -> ModulePath { text.split("::").map(str::to_owned).collect() };
    let circles = |texts: &[(&str, &str)]| {
        let sources = texts
            .iter()
            .map(|(name, text)| (path(name), (*text).into()));
        Modules::new(&sources.collect()).circles()
    };
    let parent = ("g", "mod a;\nmod b;\n#[cfg(test)]\nmod t;\npub use b::B;\n");
    let (a, b) = (
        ("g::a", "use super::B;\n"),
        ("g::b", "use crate::g::a::A;\n"),
    );
    let found = circles(&[parent, a, b]);
    assert_eq!(found, ["g: a imports b", "g: b imports a"]);
    assert!(circles(&[parent, a, ("g::b", "use super::G;\n")]).is_empty());
    let tests = "struct B;\n#[cfg(test)]\nmod tests {\n    use crate::g::a::A;\n}\n";
    assert!(circles(&[parent, a, ("g::b", tests)]).is_empty());
    assert!(
        circles(&[
            parent,
            ("g::t", "use super::a::A;"),
            ("g::a", "use super::t::T;")
        ])
        .is_empty()
    );
}

/// The product code of a crate by module.
struct Modules {
    texts: BTreeMap<ModulePath, String>,
    /// Names that a module takes from elsewhere, and what they are there.
    names: BTreeMap<ModulePath, ModulePath>,
}

impl Modules {
    fn new(sources: &BTreeMap<ModulePath, String>) -> Self {
        let is_test = |module: &ModulePath| {
            (1..=module.len()).any(|length| {
                let (own, parent) = (&module[length - 1], &module[..length - 1]);
                let declaration = format!("mod {own};");
                let text = sources.get(parent).map_or("", String::as_str);
                let mut lines = text.lines().zip(text.lines().skip(1));
                lines.any(|(before, line)| before == "#[cfg(test)]" && line.ends_with(&declaration))
            })
        };
        let texts: BTreeMap<ModulePath, String> = sources
            .iter()
            .filter(|(module, _)| !is_test(module))
            .map(|(module, text)| {
                let code = text.split("#[cfg(test)]\nmod tests {").next();
                (module.clone(), code.unwrap().to_owned())
            })
            .collect();
        let mut names = BTreeMap::new();
        for (module, text) in &texts {
            for (at, _) in text.match_indices("use ") {
                let mut found = BTreeSet::new();
                tree(module, &text[at + "use ".len()..], &mut found);
                let children = found.into_iter().filter(|path| {
                    path.get(..=module.len())
                        .is_some_and(|child| path.len() > child.len() && texts.contains_key(child))
                });
                for path in children {
                    let mut name = module.clone();
                    name.extend(path.last().cloned());
                    names.insert(name, path);
                }
            }
        }
        Self { texts, names }
    }

    /// Where the thing that a path names is declared.
    fn resolve(&self, mut path: ModulePath) -> ModulePath {
        while let Some(length) = (1..=path.len()).find(|length| {
            let start = &path[..*length];
            !self.texts.contains_key(start) && self.names.contains_key(start)
        }) {
            let behind = path.split_off(length);
            path = self.names[&path].clone();
            path.extend(behind);
        }
        path
    }

    /// The imports between children of one module that are part of a circle, or lie between two.
    fn circles(&self) -> Vec<String> {
        let mut edges: BTreeSet<(&[String], &str, String)> = BTreeSet::new();
        for (module, text) in &self.texts {
            for path in imports(module, text) {
                let path = self.resolve(path);
                let shared = module.iter().zip(&path).take_while(|(a, b)| a == b);
                let shared = shared.count();
                let (Some(from), Some(to)) = (module.get(shared), path.get(shared)) else {
                    continue;
                };
                if self.texts.contains_key(&path[..=shared]) {
                    edges.insert((&module[..shared], from, to.clone()));
                }
            }
        }
        loop {
            let before = edges.len();
            let all = edges.clone();
            edges.retain(|(parent, from, to)| {
                let is_imported = all.iter().any(|edge| edge.0 == *parent && edge.2 == *from);
                let imports = all.iter().any(|edge| edge.0 == *parent && edge.1 == to);
                is_imported && imports
            });
            if edges.len() == before {
                break;
            }
        }
        let lines = edges
            .iter()
            .map(|(parent, from, to)| format!("{}: {from} imports {to}", parent.join("::")));
        lines.collect()
    }
}
