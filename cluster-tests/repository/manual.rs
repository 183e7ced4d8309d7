//! The manual: its links and citations resolve, the files and functions that it names exist, and it can be searched.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::root;

#[test]
fn links_lead_to_files_and_headings_that_exist() {
    let root = root();
    let mut broken = Vec::new();
    let beside_tests = [
        "cluster-tests/bench/README.md",
        "cluster-tests/bench/methods.md",
        "cluster-tests/mqtt/conformance.md",
        "cluster-tests/mqtt/v5/conformance.md",
    ];
    let mut checked = pages(root);
    checked.extend(beside_tests.map(|page| root.join(page)));
    for page in checked {
        for link in links(&fs::read_to_string(&page).unwrap()) {
            let (file, heading) = link.split_once('#').unwrap_or((&link, ""));
            let file = if file.is_empty() {
                page.clone()
            } else {
                page.parent().unwrap().join(file)
            };
            if !resolves(&file, heading) {
                broken.push(format!(
                    "{}: {link}",
                    page.strip_prefix(root).unwrap().display()
                ));
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

/// Error messages, chart notes, comments and the schema cite a page by its path, with an optional anchor.
#[test]
fn pages_that_the_product_cites_exist() {
    let root = root();
    let mut broken = Vec::new();
    let mut count = 0;
    for file in ["node", "helm", "deploy", "proto"]
        .map(|top| files(&root.join(top)))
        .concat()
    {
        let is_page = file.extension().is_some_and(|end| end == "md");
        let is_tool = ["node/tests", "deploy/book"]
            .iter()
            .any(|path| file.starts_with(root.join(path)));
        if is_page || is_tool {
            continue;
        }
        // Some test data is binary.
        let text = fs::read_to_string(&file).unwrap_or_default();
        // The descriptions of configuration keys are shown in the reference, so their links start there.
        let describes_keys = file.starts_with(root.join("node/server/src/config"))
            || file.ends_with("configuration.schema.json");
        let folder = if describes_keys {
            root.join("node/docs/reference")
        } else {
            file.parent().unwrap().to_owned()
        };
        for citation in citations(&text) {
            let (page, heading) = citation.split_once('#').unwrap_or((citation, ""));
            let bases = [root, &root.join("node"), &root.join("node/docs"), &folder];
            if !bases.iter().any(|base| resolves(&base.join(page), heading)) {
                broken.push(format!("{}: {citation}", file.display()));
            }
            count += 1;
        }
    }
    assert!(count > 0, "no citation was found");
    assert!(
        broken.is_empty(),
        "broken citations:\n{}",
        broken.join("\n")
    );
}

#[test]
fn the_index_lists_every_page() {
    let manual = root().join("node/docs");
    let index = links(&fs::read_to_string(manual.join("README.md")).unwrap());
    for page in pages(root()) {
        let link = match page.strip_prefix(&manual) {
            Ok(path) => path.to_owned(),
            Err(_) => Path::new("../..").join(page.strip_prefix(root()).unwrap()),
        };
        assert!(
            page.ends_with("README.md") || index.iter().any(|listed| Path::new(listed) == link),
            "node/docs/README.md does not list {}",
            link.display()
        );
    }
}

#[test]
fn no_page_is_long() {
    const MAX_WORDS: usize = 2_000;
    for page in pages(root()) {
        let words = word_count(&page);
        assert!(
            words <= MAX_WORDS || is_generated(&page) || page.ends_with("CHANGELOG.md"),
            "{} has {words} words: split it by topic",
            page.display()
        );
    }
}

#[test]
fn the_readme_is_short() {
    let words = word_count(&root().join("README.md"));
    assert!(words <= 1_000, "README.md has {words} words");
}

#[test]
fn every_release_in_the_changelog_begins_with_five_highlights_and_its_known_issues() {
    let changelog = fs::read_to_string(root().join("CHANGELOG.md")).unwrap();
    let releases: Vec<&str> = changelog.split("\n## ").skip(1).collect();
    assert!(!releases.is_empty());
    for release in releases {
        let (version, entry) = release.split_once('\n').unwrap();
        let sections: Vec<&str> = entry.split("\n### ").skip(1).take(3).collect();
        let titles = Vec::from_iter(sections.iter().filter_map(|text| text.lines().next()));
        assert_eq!(
            titles,
            ["Highlights", "Known issues", "Upgrade notes"],
            "{version}"
        );
        assert_eq!(
            sections[0].matches("\n- ").count(),
            5,
            "highlights of {version}"
        );
    }
}

/// A new cluster has every feature, so other pages would only distract with them.
#[test]
fn only_pages_about_upgrades_and_development_explain_feature_levels() {
    const ALLOWED: [&str; 6] = [
        "CHANGELOG.md",
        "node/docs/develop",
        "node/docs/operate/kubernetes-operations.md",
        "node/docs/operate/rolling-upgrade.md",
        "node/docs/reference/feature-levels.md",
        "node/docs/reference/glossary.md",
    ];
    let root = root();
    let mut found = pages(root);
    found.retain(|page| {
        let is_allowed = is_generated(page)
            || page.starts_with(root.join("cluster-tests"))
            || ALLOWED.iter().any(|path| page.starts_with(root.join(path)));
        // Code quotes the program's messages.
        let text = fs::read_to_string(page).unwrap().to_lowercase();
        let prose: String = text.split('`').step_by(2).collect();
        let words: Vec<&str> = prose.split_whitespace().collect();
        !is_allowed && words.join(" ").contains("feature level")
    });
    assert!(found.is_empty(), "feature levels appear in {found:#?}");
}

#[test]
fn common_search_terms_lead_to_a_heading() {
    const TERMS: &str = "rolling-upgrade roll-back failover high-availability backup disaster-recovery certificate-rotation \
        rate-limit multi-tenancy backpressure slow-consumer duplicate-messages latency throughput sizing troubleshooting \
        load-balancer websocket";
    let pages = pages(root()).into_iter();
    let anchors: Vec<String> = pages
        .flat_map(|page| headings(&fs::read_to_string(page).unwrap()))
        .collect();
    for term in TERMS.split_whitespace() {
        assert!(
            anchors.iter().any(|anchor| anchor.contains(term)),
            "no heading has {term}"
        );
    }
}

#[test]
fn files_that_are_named_exist() {
    // The operator creates these.
    const OF_USERS: [&str; 2] = ["deploy/seed/seed.toml", "deploy/.env"];
    let root = root();
    let mut missing = Vec::new();
    for page in pages(root) {
        let text = fs::read_to_string(&page).unwrap();
        for path in text.split('`').skip(1).step_by(2) {
            let folder = path.split('/').next().unwrap_or_default();
            let is_ours = ["node", "cluster-tests", "deploy", "helm", "proto"].contains(&folder);
            let is_path = is_ours && path.contains('/') && !path.contains([' ', '*', '\n']);
            if is_path && !OF_USERS.contains(&path) && !root.join(path).exists() {
                missing.push(format!(
                    "{}: {path}",
                    page.strip_prefix(root).unwrap().display()
                ));
            }
        }
    }
    assert!(missing.is_empty(), "no such files:\n{}", missing.join("\n"));
}

/// "`FILE`: `NAME`, `NAME`" says that these are in the file. One without a folder is in that of the file before it.
#[test]
fn what_is_looked_for_in_a_file_is_there() {
    let root = root();
    let mut missing = Vec::new();
    for page in pages(root) {
        let text = fs::read_to_string(&page).unwrap();
        // A line may end between a file and what is in it.
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let lacking = missing_names(root, &text);
        let page = page.display();
        missing.extend(lacking.into_iter().map(|name| format!("{page}: {name}")));
    }
    assert!(missing.is_empty(), "not found:\n{}", missing.join("\n"));
}

fn missing_names<'a>(root: &Path, page: &'a str) -> Vec<&'a str> {
    let parts: Vec<&str> = page.split('`').collect();
    let (mut folder, mut source) = (root.to_path_buf(), None);
    let mut missing = Vec::new();
    for part in parts.windows(2).skip(1).step_by(2) {
        let (name, behind) = (part[0], part[1]);
        if Path::new(name).extension().is_some_and(|end| end == "rs") {
            let places = [root.join(name), folder.join(name)];
            let found = places.iter().find(|file| file.is_file());
            if let Some(file) = found {
                folder = file.parent().unwrap().to_path_buf();
            } else if behind == ": " {
                missing.push(name);
            }
            source = found.filter(|_| behind == ": ").cloned();
        } else if let Some(file) = &source {
            let text = fs::read_to_string(file).unwrap();
            let words: Vec<&str> = text
                .split(|c: char| !c.is_alphanumeric() && c != '_')
                .collect();
            // `Type::function` names two.
            if !name.split("::").all(|part| words.contains(&part)) {
                missing.push(name);
            }
            source = source.filter(|_| behind == ", ");
        }
    }
    missing
}

fn pages(root: &Path) -> Vec<PathBuf> {
    let readmes = [
        "README.md",
        "CHANGELOG.md",
        "deploy/README.md",
        "helm/mainstay/README.md",
        "cluster-tests/README.md",
        "cluster-tests/mqtt/README.md",
        "cluster-tests/tests/README.md",
    ];
    let mut pages: Vec<PathBuf> = readmes.map(|page| root.join(page)).into();
    pages.extend(files(&root.join("node/docs")));
    pages.retain(|page| page.extension().is_some_and(|end| end == "md"));
    pages
}

fn is_generated(page: &Path) -> bool {
    let reference = root().join("node/docs/reference");
    ["chart-values.md", "configuration.md", "metrics.md"]
        .iter()
        .any(|name| page == reference.join(name))
}

fn word_count(page: &Path) -> usize {
    fs::read_to_string(page).unwrap().split_whitespace().count()
}

fn files(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flat_map(|entry| files(&entry.unwrap().path()))
            .collect(),
        Err(_) => vec![path.to_owned()],
    }
}

/// Whether the file exists and, unless `heading` is empty, has that anchor.
fn resolves(file: &Path, heading: &str) -> bool {
    match heading {
        "" => file.exists(),
        _ => fs::read_to_string(file).is_ok_and(|text| headings(&text).contains(&heading.into())),
    }
}

/// The words that name a Markdown page of this repository.
fn citations(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && !"./#_-".contains(c))
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| word.ends_with(".md") || word.contains(".md#"))
        .filter(|word| !word.starts_with(['/', '.']) || word.starts_with("../"))
}

/// The targets of `[text](target)` that are not of another site.
fn links(page: &str) -> Vec<String> {
    // Go's generic functions look like links.
    let prose = page.split("```").step_by(2);
    let targets = prose
        .flat_map(|text| text.split("](").skip(1))
        .filter_map(|rest| rest.split_once(')'));
    let own = targets
        .map(|(target, _)| target)
        .filter(|target| !target.contains("://"));
    own.map(str::to_owned).collect()
}

/// The anchors that Markdown pages have for their headings.
fn headings(page: &str) -> Vec<String> {
    // In a code block, `#` begins a comment.
    let prose = page.split("```").step_by(2).flat_map(str::lines);
    let titles = prose.filter(|line| line.starts_with('#'));
    let anchors = titles.map(|line| {
        let title = line.trim_start_matches('#').trim().to_lowercase();
        let kept = title
            .chars()
            .filter(|c| c.is_alphanumeric() || [' ', '-', '_'].contains(c));
        kept.collect::<String>().replace(' ', "-")
    });
    anchors.collect()
}

#[test]
fn a_heading_is_found_by_its_anchor() {
    let page = "# One\ntext [a](b.md#c), [site](https://example.com/)\n### `[listeners.*]` and *more*\n```\n# no\n```\n";
    assert_eq!(headings(page), ["one", "listeners-and-more"]);
    assert_eq!(links(page), ["b.md#c"]);
    let cited: Vec<&str> =
        citations("see docs/a.md#b-c. Or `d.md`, not https://e/f.md or *.md").collect();
    assert_eq!(cited, ["docs/a.md#b-c", "d.md"]);
}
