//! No files of the program, of local clusters or of drills import each other in a circle: these
//! three are where every new feature adds a command or a step.

use crate::{figures::circles_in, problem::Problem, repository::Repository};

const WITHOUT_CIRCLES: [&str; 3] = ["meridian", "meridian-local", "meridian-drill"];

pub(crate) fn check(repository: &Repository) -> Vec<Problem> {
    let of_crate = |name| {
        circles_in(repository, name)
            .into_iter()
            .map(move |modules| {
                let text = format!("{modules} import each other: move what they share below them");
                Problem::new(name, text)
            })
    };
    WITHOUT_CIRCLES.into_iter().flat_map(of_crate).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_circle_is_a_problem_and_an_arrow_is_none() {
        let with = |code| {
            check(&Repository::of(&[
                ("crates/meridian/src/a.rs", "use crate::b::B;\n"),
                ("crates/meridian/src/b.rs", code),
            ]))
        };
        assert_eq!(with(""), []);
        let problems = with("use crate::a::A;\n");
        assert!(problems[0].to_string().starts_with("meridian: a, b import"));
    }
}
