//! The folders of the product depend one way.
//!
//! Invariant: among the modules of one parent, no import cycle passes through a folder. A name that
//! the parent re-exports counts as an import of the module that defines it.

use std::collections::{BTreeMap, BTreeSet};

/// Modules that only tests and fuzz targets use. They may import anything.
const TEST_SUPPORT: [&str; 4] = ["tests", "fuzzing", "sample", "sim_disk"];

/// A module or an item: the source directory of its crate, then its path.
type Name = Vec<String>;

fn module_of(path: &str) -> Option<Name> {
    let (package, rest) = path.strip_suffix(".rs")?.split_once("src/")?;
    let names = rest
        .split('/')
        .filter(|name| !["lib", "mod"].contains(name));
    let is_support = |name: &str| TEST_SUPPORT.iter().any(|suffix| name.ends_with(suffix));
    let is_product = package.is_empty() || package.starts_with("crates/");
    let module = [format!("{package}src")].into_iter();
    (is_product && !names.clone().any(is_support))
        .then(|| module.chain(names.map(str::to_owned)).collect())
}

/// What the `use` declarations of a module name. The paths of other crates lead nowhere.
fn imports(module: &Name, text: &str) -> Vec<Name> {
    let declarations = text
        .split("\npub use ")
        .flat_map(|part| part.split("\npub(crate) use "));
    let declarations = declarations.flat_map(|part| part.split("\nuse ")).skip(1);
    let mut imports = Vec::new();
    for declaration in declarations.filter_map(|part| part.split(';').next()) {
        let (prefix, names) = declaration.split_once('{').unwrap_or(("", declaration));
        for name in names.split(',') {
            let mut import = module.clone();
            let name = name.trim_matches(['{', '}', ' ', '\n']);
            for segment in format!("{prefix}{name}").split("::") {
                match segment {
                    "crate" => import.truncate(1),
                    "super" => import.truncate(import.len() - 1),
                    "self" | "" => {}
                    _ => import.push(segment.to_owned()),
                }
            }
            imports.push(import);
        }
    }
    imports
}

/// Each folder that is part of a cycle, with the modules that it imports and that lead back to it.
fn cycles(files: &BTreeMap<String, String>) -> Vec<String> {
    let modules = files.iter().filter_map(|(path, text)| {
        let module = module_of(path)?;
        let imports = imports(&module, text);
        Some((module, imports))
    });
    let modules: BTreeMap<Name, Vec<Name>> = modules.collect();
    let mut edges: BTreeMap<&[String], BTreeSet<&[String]>> = BTreeMap::new();
    for (module, imports) in &modules {
        for import in imports {
            let (last, parent) = import.split_last().expect("a crate");
            let mut exports = modules.get(parent).into_iter().flatten();
            let import = exports
                .find(|export| export.last() == Some(last))
                .unwrap_or(import);
            let shared = module
                .iter()
                .zip(import)
                .take_while(|(a, b)| a == b)
                .count();
            if let (Some(from), Some(to)) = (module.get(..=shared), import.get(..=shared)) {
                edges.entry(from).or_default().insert(to);
            }
        }
    }
    let leads_to = |start: &[String], end: &[String]| {
        let mut seen = BTreeSet::new();
        let mut open = vec![start];
        while let Some(next) = open.pop() {
            let imported = edges.get(next).into_iter().flatten();
            open.extend(imported.filter(|import| seen.insert(**import)));
        }
        seen.contains(end)
    };
    let is_folder = |name: &[String]| {
        modules
            .keys()
            .any(|module| module[..module.len() - 1] == *name)
    };
    let mut cycles = Vec::new();
    for (folder, imported) in edges.iter().filter(|(name, _)| is_folder(name)) {
        for other in imported.iter().filter(|other| leads_to(other, folder)) {
            cycles.push(format!("{} and {}", folder.join("/"), other.join("/")));
        }
    }
    cycles
}

#[test]
fn folders_depend_one_way() {
    let cycles = cycles(&super::files());
    assert!(cycles.is_empty(), "these import each other: {cycles:#?}");
}

#[test]
fn a_cycle_is_found_through_a_reexport_and_not_through_tests() {
    let found = |path: &str, import: &str| {
        let files = [
            ("src/lib.rs", "pub use a::x::X;"),
            ("src/a/x.rs", "use crate::b::{self, B};"),
            ("src/b.rs", "use super::c::C;"),
            (path, import),
        ];
        let files = files.map(|(path, text)| (path.to_owned(), format!("//! A.\n{text}\n")));
        cycles(&files.into())
    };
    assert_eq!(found("src/c.rs", "use crate::X;"), ["src/a and src/b"]);
    assert_eq!(
        found("src/c.rs", "use crate::a::x::X;"),
        ["src/a and src/b"]
    );
    assert_eq!(found("src/c.rs", "use std::a::X;"), [""; 0]);
    assert_eq!(found("src/c/tests.rs", "use crate::X;"), [""; 0]);
}
