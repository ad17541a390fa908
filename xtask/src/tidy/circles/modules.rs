//! Which module imports which, and the circles that they form.
//!
//! An import is a path that begins with `crate`, `super`, `self` or a child. What a module takes
//! from its own parents and children does not count: together they are one thing in several files.
//! Neither does what lies at the root of a crate.

use std::collections::{BTreeMap, BTreeSet};

/// A module by its path from the root of the crate, which is empty.
pub(crate) type Module = Vec<String>;

/// The masked source of each module.
pub(crate) type Sources = BTreeMap<Module, String>;

/// Groups of modules that all reach each other, the largest first.
pub(crate) fn circles(sources: &Sources) -> Vec<BTreeSet<Module>> {
    let imports: BTreeMap<&Module, BTreeSet<&Module>> = sources
        .iter()
        .map(|(module, code)| (module, imports(module, code, sources)))
        .collect();
    let reached: BTreeMap<&Module, BTreeSet<&Module>> = sources
        .keys()
        .map(|module| (module, reached_from(module, &imports)))
        .collect();
    let reaches = |from: &Module, to: &Module| {
        let reached = reached.get(from);
        reached.is_some_and(|reached| reached.contains(to))
    };
    let in_circles = sources.keys().filter(|module| reaches(module, module));
    let groups: BTreeSet<BTreeSet<Module>> = in_circles
        .map(|module| {
            let others = sources.keys();
            let group = others.filter(|other| reaches(module, other) && reaches(other, module));
            group.cloned().collect()
        })
        .collect();
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_key(|group| std::cmp::Reverse(group.len()));
    groups
}

fn reached_from<'a>(
    start: &Module,
    imports: &BTreeMap<&'a Module, BTreeSet<&'a Module>>,
) -> BTreeSet<&'a Module> {
    let mut reached = BTreeSet::new();
    let mut next: Vec<&Module> = vec![start];
    while let Some(module) = next.pop() {
        for import in imports.get(module).into_iter().flatten() {
            if reached.insert(*import) {
                next.push(import);
            }
        }
    }
    reached
}

fn imports<'a>(module: &Module, code: &str, sources: &'a Sources) -> BTreeSet<&'a Module> {
    let named = paths(code).into_iter();
    named
        .filter_map(|path| resolve(module, &path, sources))
        .filter(|other| !other.starts_with(module) && !module.starts_with(other))
        .collect()
}

/// The file that a path leads to; none for other crates.
pub(super) fn resolve<'a>(
    module: &Module,
    path: &[String],
    sources: &'a Sources,
) -> Option<&'a Module> {
    let ups = path.iter().take_while(|part| *part == "super").count();
    let (base, rest) = match path.first()?.as_str() {
        "crate" => (0, 1),
        "super" => (module.len().checked_sub(ups)?, ups),
        "self" => (module.len(), 1),
        _ => (module.len(), 0),
    };
    let mut full: Module = module.iter().take(base).cloned().collect();
    full.extend(path.iter().skip(rest).cloned());
    let is_child = |full: &Module| {
        let child: Module = full.iter().take(module.len() + 1).cloned().collect();
        sources.contains_key(&child)
    };
    if rest == 0 && !is_child(&full) {
        return None;
    }
    // The last parts are items.
    while !full.is_empty() {
        if let Some((found, _)) = sources.get_key_value(&full) {
            return Some(found);
        }
        full.pop();
    }
    None
}

/// Every path of a `use`, and those written out in the code.
pub(super) fn paths(code: &str) -> Vec<Vec<String>> {
    let mut paths = Vec::new();
    let statements = code.match_indices("use ").filter_map(|(at, word)| {
        let before = code.get(..at)?.rsplit('\n').next()?.trim();
        let is_statement = before.is_empty() || before.starts_with("pub");
        let tree = code.get(at + word.len()..)?.split(';').next()?;
        is_statement.then_some(tree)
    });
    for tree in statements {
        expand(tree, &[], &mut paths);
    }
    for start in ["crate::", "super::"] {
        let written = code.match_indices(start).filter_map(|(at, _)| {
            let rest = code.get(at..)?;
            let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
            rest.get(..end.unwrap_or(rest.len()))
        });
        paths.extend(written.map(segments));
    }
    paths
}

fn segments(path: &str) -> Vec<String> {
    let parts = path.split("::").map(str::trim);
    parts
        .filter(|part| !part.is_empty())
        .map(str::to_owned)
        .collect()
}

/// `a::{b, c::d}` is `a::b` and `a::c::d`.
fn expand(tree: &str, prefix: &[String], paths: &mut Vec<Vec<String>>) {
    for part in top_level(tree) {
        let (head, group) = part.split_once('{').unwrap_or((part, ""));
        let head = head.split(" as ").next().unwrap_or_default();
        let path: Vec<String> = prefix.iter().cloned().chain(segments(head)).collect();
        match group.rsplit_once('}') {
            Some((inner, _)) => expand(inner, &path, paths),
            None if path.len() > prefix.len() => paths.push(path),
            None => {}
        }
    }
}

/// The parts between the commas that are in no braces.
fn top_level(tree: &str) -> Vec<&str> {
    let mut depth = 0_usize;
    let is_end = |c: char| {
        match c {
            '{' => depth += 1,
            '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        c == ',' && depth == 0
    };
    tree.split(is_end).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sources(files: &[(&str, &str)]) -> Sources {
        let source = |(module, code): &(&str, &str)| (segments(module), (*code).to_owned());
        files.iter().map(source).collect()
    }

    fn found(files: &[(&str, &str)]) -> Vec<String> {
        let name = |group: BTreeSet<Module>| {
            let names: Vec<String> = group.iter().map(|module| module.join("::")).collect();
            names.join(" ")
        };
        circles(&sources(files)).into_iter().map(name).collect()
    }

    #[test]
    fn a_circle_is_found_through_groups_and_written_paths() {
        let files = [
            ("", "mod a; mod b; mod c;"),
            ("a", "use crate::{b::{self, B}, x::Y};"),
            ("b", "fn f() -> crate::c::C {}"),
            ("c", "pub(crate) use super::a::A as Other;"),
            ("d", "use crate::a::A;"),
        ];
        assert_eq!(found(&files), ["a b c"]);
    }

    #[test]
    fn parents_children_and_the_root_form_none() {
        let files = [
            ("", "mod a; use a::A;"),
            ("a", "mod b; use b::B; use crate::Root;"),
            ("a::b", "use super::A; use std::fmt; use crate::Root;"),
        ];
        assert_eq!(found(&files), [""; 0]);
    }

    #[test]
    fn siblings_inside_a_folder_form_one() {
        let files = [
            ("s", "mod x; mod y;"),
            ("s::x", "use super::{S, y::Y};"),
            ("s::y", "use super::x::X;"),
        ];
        assert_eq!(found(&files), ["s::x s::y"]);
    }
}
