//! `cargo xtask figures`: how this tree reads, in numbers, so that anybody can repeat them on any
//! checkout. Counts what lies in `crates/`, with the code of tests apart. Judges nothing.

mod functions;
mod mask;
mod modules;
mod table;
mod tally;

use crate::repository::{Repository, SourceFile};
use functions::{functions, test_items};
use mask::Masked;
use modules::{Module, Sources, circles};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    process::ExitCode,
};
use table::Table;
use tally::Tally;

const CRATES: &str = "crates/";

/// Prints the tables of the checkout at `root`.
pub(crate) fn run(root: &Path) -> ExitCode {
    let repository = match Repository::read(root) {
        Ok(repository) => repository,
        Err(error) => {
            eprintln!("figures: {}: {error}", root.display());
            return ExitCode::FAILURE;
        }
    };
    let crates = crates(&repository);
    if crates.is_empty() {
        eprintln!("figures: {} has no folder `{CRATES}`", root.display());
        return ExitCode::FAILURE;
    }
    print!("{}", report(&crates));
    ExitCode::SUCCESS
}

/// What is counted of one crate.
#[derive(Default)]
struct Crate {
    code: Tally,
    tests: Tally,
    circles: Vec<BTreeSet<Module>>,
    /// Other crates of the tree that it uses.
    uses: usize,
}

fn crates(repository: &Repository) -> BTreeMap<String, Crate> {
    let manifests: BTreeMap<&str, &SourceFile> = repository
        .under(CRATES, "/Cargo.toml")
        .filter_map(|file| {
            let name = file
                .path
                .strip_prefix(CRATES)?
                .strip_suffix("/Cargo.toml")?;
            (!name.contains('/')).then_some((name, file))
        })
        .collect();
    let names: BTreeSet<&str> = manifests.keys().copied().collect();
    let measured = manifests.iter().map(|(name, manifest)| {
        let measured = Crate {
            uses: used(&manifest.text, &names),
            ..measured(repository, name)
        };
        ((*name).to_owned(), measured)
    });
    measured.collect()
}

/// How many of `names` a manifest depends on, for other reasons than tests.
fn used(manifest: &str, names: &BTreeSet<&str>) -> usize {
    let mut found = BTreeSet::new();
    let mut counts = false;
    for line in manifest.lines() {
        if let Some(section) = line.strip_prefix('[') {
            let section = section.trim_end().trim_end_matches(']');
            counts = section.ends_with("dependencies") && !section.ends_with("dev-dependencies");
        }
        let end = line.find(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_');
        let key = line.get(..end.unwrap_or(line.len())).unwrap_or_default();
        if counts && names.contains(key) {
            found.insert(key);
        }
    }
    found.len()
}

/// The circles of one crate, each as a list of its modules.
pub(crate) fn circles_in(repository: &Repository, name: &str) -> Vec<String> {
    let circles = measured(repository, name).circles;
    circles.iter().map(listed).collect()
}

fn listed(circle: &BTreeSet<Module>) -> String {
    let modules: Vec<String> = circle.iter().map(|module| module.join("::")).collect();
    modules.join(", ")
}

fn measured(repository: &Repository, name: &str) -> Crate {
    let folder = format!("{CRATES}{name}/");
    let files = repository.under(&folder, ".rs");
    let files = files.filter_map(|file| Some((file.path.strip_prefix(&folder)?, file)));
    let files: Vec<(Option<Module>, &SourceFile, Masked)> = files
        .map(|(path, file)| (module(path), file, Masked::of(&file.text)))
        .collect();
    let of_tests: BTreeSet<Module> = files
        .iter()
        .filter_map(|(module, _, masked)| Some((module.as_ref()?, masked)))
        .flat_map(|(module, masked)| test_modules(module, &masked.code))
        .collect();
    let is_test = |module: &Module| {
        (1..=module.len()).any(|length| of_tests.contains(module.get(..length).unwrap_or_default()))
    };
    let mut found = Crate::default();
    let mut sources = Sources::new();
    for (module, file, masked) in &files {
        let functions = functions(&masked.code);
        let own = module.as_ref().filter(|module| !is_test(module));
        let Some(module) = own else {
            found.tests.files += 1;
            found.tests.add(&file.text, masked, &functions, |_| true);
            continue;
        };
        let tests = test_items(&masked.code);
        let in_tests = |line: usize| tests.iter().any(|lines| lines.contains(&line));
        found.code.files += 1;
        found
            .code
            .add(&file.text, masked, &functions, |line| !in_tests(line));
        found.tests.add(&file.text, masked, &functions, in_tests);
        let lines = masked.code.lines().enumerate();
        let shipped = lines.filter(|(at, _)| !in_tests(*at)).map(|(_, line)| line);
        sources.insert(module.clone(), shipped.collect::<Vec<_>>().join("\n"));
    }
    found.circles = circles(&sources);
    found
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

fn report(crates: &BTreeMap<String, Crate>) -> String {
    let mut code = Table::new(&[
        "Code",
        "files",
        "lines",
        "functions",
        "lines of one: median",
        "90th",
        "over 70",
        "characters: median",
        "line width, 90th",
        "comments per 100",
        "files in circles",
        "uses crates",
    ]);
    let mut tests = Table::new(&[
        "Tests",
        "files",
        "lines",
        "functions",
        "lines of one: median",
        "90th",
        "over 70",
        "line width, 90th",
    ]);
    let mut all = Crate::default();
    for (name, one) in crates {
        code.row(name, code_row(one));
        tests.row(name, one.tests.row());
        all.code.extend(&one.code);
        all.tests.extend(&one.tests);
        all.circles.extend(one.circles.iter().cloned());
        all.uses += one.uses;
    }
    code.row("all", code_row(&all));
    tests.row("all", all.tests.row());
    format!("{code}\n{tests}\n{}", list_of_circles(crates))
}

fn code_row(one: &Crate) -> Vec<String> {
    let mut row = one.code.row();
    let width = row.pop();
    row.push(one.code.characters().to_string());
    row.extend(width);
    row.push(format!("{:.1}", one.code.comments_per_hundred()));
    row.push(
        one.circles
            .iter()
            .map(BTreeSet::len)
            .sum::<usize>()
            .to_string(),
    );
    row.push(one.uses.to_string());
    row
}

fn list_of_circles(crates: &BTreeMap<String, Crate>) -> String {
    let lines = crates.iter().flat_map(|(name, one)| {
        let circles = one.circles.iter().map(listed);
        circles.map(move |modules| format!("circle in {name}: {modules}\n"))
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIB: &str = "mod a;\n\
                       mod b;\n\
                       #[cfg(test)]\n\
                       mod fixture;\n\n\
                       fn f() {\n    // why\n    g();\n\
                       }\n\n\
                       #[cfg(test)]\n\
                       mod tests {\n    fn t() {}\n\
                       }\n";

    fn tree() -> BTreeMap<String, Crate> {
        crates(&Repository::of(&[
            (
                "crates/one/Cargo.toml",
                "[dependencies]\ntwo.workspace = true\n[dev-dependencies]\none = 1\n",
            ),
            ("crates/one/src/lib.rs", LIB),
            ("crates/one/src/a.rs", "use crate::b::B;\n"),
            ("crates/one/src/b.rs", "use crate::a::A;\n"),
            ("crates/one/src/fixture/deep.rs", "fn x() {}\n"),
            ("crates/one/tests/all.rs", "fn y() {}\n"),
            ("crates/two/Cargo.toml", ""),
            ("xtask/src/main.rs", "fn z() {}\n"),
        ]))
    }

    #[test]
    fn code_and_tests_are_counted_apart() {
        let tree = tree();
        let one = &tree["one"];
        assert_eq!((one.code.files, one.tests.files), (3, 2));
        assert_eq!(one.code.row()[2], "1", "functions of the code");
        assert_eq!(one.tests.row()[2], "3", "functions of the tests");
        assert_eq!(one.code.comments_per_hundred(), 100.0 / 3.0);
    }

    #[test]
    fn circles_and_arrows_between_crates_are_counted() {
        let tree = tree();
        assert_eq!((tree["one"].uses, tree["two"].uses), (1, 0));
        let report = report(&tree);
        assert!(report.ends_with("circle in one: a, b\n"), "{report}");
    }
}
