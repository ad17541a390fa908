//! The command line that repeats a run.

/// The command line of this process with this seed, and without what is about many runs or about
/// printing.
pub(super) fn again(seed: u64) -> String {
    again_from(std::env::args().skip(1), seed)
}

fn again_from(mut words: impl Iterator<Item = String>, seed: u64) -> String {
    let mut command = "meridian".to_owned();
    let mut skip = false;
    for word in words.by_ref().take_while(|word| word != "--") {
        let value_follows = matches!(word.as_str(), "--seed" | "--repeat");
        let drop = value_follows || word.starts_with("--seed=") || word.starts_with("--repeat=");
        // The word after `--seed` is its value and goes with it.
        if !std::mem::replace(&mut skip, value_follows)
            && !drop
            && !matches!(word.as_str(), "--json" | "--fresh")
        {
            command.push(' ');
            command.push_str(&quoted(&word));
        }
    }
    let application: Vec<String> = words.map(|word| quoted(&word)).collect();
    match application.is_empty() {
        true => format!("{command} --seed {seed}"),
        false => format!("{command} --seed {seed} -- {}", application.join(" ")),
    }
}

fn quoted(word: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_=./,:@+%".contains(&byte);
    if !word.is_empty() && word.bytes().all(plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', "'\\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> impl Iterator<Item = String> {
        line.split(' ').map(str::to_owned)
    }

    #[test]
    fn command_to_repeat_a_run_names_its_seed_only() {
        let line = "drill region-loss --seed 1 --quick --repeat 100 --fresh --json --rate 5";
        assert_eq!(
            again_from(words(line), 7),
            "meridian drill region-loss --quick --rate 5 --seed 7"
        );
        assert_eq!(
            again_from(words("drill run --seed=1 my.toml"), 7),
            "meridian drill run my.toml --seed 7"
        );
    }

    #[test]
    fn words_that_a_shell_would_change_are_quoted() {
        assert_eq!(quoted("a b"), "'a b'");
        assert_eq!(quoted("it's"), "'it'\\''s'");
        assert_eq!(quoted("lost=us-east-1"), "lost=us-east-1");
    }

    #[test]
    fn the_application_keeps_its_own_flags() {
        assert_eq!(
            again_from(words("drill region-loss --json -- app --json --seed 1"), 7),
            "meridian drill region-loss --seed 7 -- app --json --seed 1"
        );
    }
}
