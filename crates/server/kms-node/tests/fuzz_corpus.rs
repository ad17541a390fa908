//! The corpus of `tests/fuzz` through every target, without libFuzzer.

#[expect(
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a target panics when a rule is broken"
)]
#[allow(
    dead_code,
    unreachable_pub,
    reason = "a library of its own, which libFuzzer's programs use as well"
)]
#[path = "../../../../tests/fuzz/src/lib.rs"]
mod fuzz;

use std::{fs, path::PathBuf};

fn corpus(target: &str) -> PathBuf {
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/fuzz/corpus");
    PathBuf::from(root).join(target)
}

/// One test for all: what a target allocates is measured, and tests run side by side.
#[test]
fn no_input_of_the_corpus_breaks_a_rule() {
    for target in fuzz::TARGETS {
        let files: Vec<_> = fs::read_dir(corpus(target.name)).unwrap().collect();
        assert!(!files.is_empty(), "{} begins with nothing", target.name);
        for file in files {
            let path = file.unwrap().path();
            // A rule that is broken names itself; this says by what.
            println!("{}/{}", target.name, path.file_name().unwrap().display());
            target.run(&fs::read(path).unwrap());
        }
        // Seeds as this tree makes them, whatever the committed ones were made by.
        for (name, seed) in (target.seeds)() {
            println!("{} {name}", target.name);
            target.run(&seed);
            // And what is next to them.
            for at in (0..seed.len()).step_by(seed.len() / 32 + 1) {
                let mut changed = seed.clone();
                changed[at] ^= 1 << (at % 8);
                target.run(&changed);
                target.run(&seed[..at]);
            }
        }
    }
}

/// `cargo test -p kms-node --test fuzz_corpus -- --ignored` after a format has changed.
#[test]
#[ignore = "writes tests/fuzz/corpus"]
fn write_the_corpus() {
    for target in fuzz::TARGETS {
        fs::create_dir_all(corpus(target.name)).unwrap();
        for (name, seed) in (target.seeds)() {
            fs::write(corpus(target.name).join(name), seed).unwrap();
        }
    }
}
