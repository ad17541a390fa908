//! No files of the program, of local clusters or of drills import each other in a circle: these
//! three are where every new feature adds a command or a step.

pub(crate) mod folder_order;
mod mask;
mod modules;
mod test_items;

use crate::{problem::Problem, repository::Repository};
use modules::{Module, Sources, circles};
use test_items::test_items;

const WITHOUT_CIRCLES: [&str; 3] = ["meridian", "meridian-local", "meridian-drill"];

pub(crate) fn check(repository: &Repository) -> Vec<Problem> {
    let of_crate = |name| {
        circles(&shipped_sources(repository, name))
            .into_iter()
            .map(move |circle| {
                let modules = Vec::from_iter(circle.iter().map(|it| it.join("::"))).join(", ");
                let text = format!("{modules} import each other: move what they share below them");
                Problem::new(name, text)
            })
    };
    WITHOUT_CIRCLES.into_iter().flat_map(of_crate).collect()
}

fn shipped_sources(repository: &Repository, name: &str) -> Sources {
    let folder = repository.crate_folder(name);
    let mut sources = Sources::new();
    let mut of_tests = Vec::new();
    for file in repository.under(&folder, ".rs") {
        let Some(module) = file.path.strip_prefix(&folder).and_then(module) else {
            continue;
        };
        let code = mask::masked(&file.text);
        of_tests.extend(test_modules(&module, &code));
        let tests = test_items(&code);
        let lines = code.split_inclusive('\n').enumerate();
        let shipped = lines.filter(|(at, _)| !tests.iter().any(|it| it.contains(at)));
        sources.insert(module, shipped.map(|(_, line)| line).collect());
    }
    sources.retain(|module, _| !of_tests.iter().any(|it| module.starts_with(it)));
    sources
}

/// The module of a file of a crate; none for tests, benchmarks and examples beside `src`.
fn module(path: &str) -> Option<Module> {
    let path = path.strip_prefix("src/")?.strip_suffix(".rs")?;
    let mut module: Module = path.split('/').map(str::to_owned).collect();
    let last = module.last().map(String::as_str);
    let is_root = module.len() == 1 && matches!(last, Some("lib" | "main"));
    if is_root || last == Some("mod") {
        module.pop();
    }
    Some(module)
}

/// Modules in files of their own that only tests have.
fn test_modules(parent: &Module, code: &str) -> Vec<Module> {
    let items = test_items(code);
    let lines = code.lines().enumerate();
    let names = lines.filter_map(|(at, line)| {
        let name = line.trim().strip_suffix(';')?.rsplit_once("mod ")?.1;
        let hidden = items.iter().any(|lines| lines.contains(&at));
        hidden.then(|| name.to_owned())
    });
    names
        .map(|name| parent.iter().cloned().chain([name]).collect())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_circle_is_a_problem_and_an_arrow_is_none() {
        let with = |code| {
            check(&Repository::of(&[
                ("crates/meridian/Cargo.toml", ""),
                ("crates/meridian/src/a.rs", "use crate::b::B;\n"),
                ("crates/meridian/src/b.rs", code),
            ]))
        };
        assert_eq!(with(""), []);
        let problems = with("use crate::a::A;\n");
        assert!(problems[0].to_string().starts_with("meridian: a, b import"));
    }
}
