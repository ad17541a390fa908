//! Shell and Terraform as text. Names and policies come from an account and its records, where
//! others may have written them: nothing gets in unquoted.

use serde_json::Value;
use sha2::{Digest, Sha256};
use std::fmt::{self, Display};

use super::{REVOCATION_WARNING, Step};

const SCRIPT_HEAD: &str = "#!/bin/sh
# Review before running. It needs python3, and stops at a policy that has changed since it was read.
set -eu
";
const TERRAFORM_HEAD: &str = r#"# Review before applying.
# If your Terraform code already manages a resource, make the change there instead.
terraform {
  required_providers {
    aws = { source = "hashicorp/aws", version = ">= 6.0" }
  }
}
"#;

pub fn script(steps: &[Step]) -> String {
    let parts = steps.iter().map(|step| {
        // `set -e` ignores a failure within a list of commands.
        let commands = step.commands.iter().map(|it| format!("{it} || exit\n"));
        format!("\n{}{}", heading(step), String::from_iter(commands))
    });
    SCRIPT_HEAD.to_owned() + &parts.collect::<String>()
}

pub fn terraform(steps: &[Step]) -> String {
    let parts = steps
        .iter()
        .map(|step| format!("\n{}{}", heading(step), step.terraform));
    TERRAFORM_HEAD.to_owned() + &parts.collect::<String>()
}

fn heading(step: &Step) -> String {
    let by_hand = step
        .by_hand
        .as_ref()
        .map(|text| comment(&format!("Manual step: {text}")));
    let warning = step
        .may_undo_revocation
        .then(|| comment(REVOCATION_WARNING));
    let access = step.access.as_ref().map(|effect| {
        let text = effect.to_string();
        String::from_iter(text.trim().lines().map(|line| comment(line.trim())))
    });
    let remarks = [access, warning, step.assumption.map(comment), by_hand];
    comment(&step.summary) + &String::from_iter(remarks.into_iter().flatten())
}

pub(super) fn comment(text: &str) -> String {
    format!("# {}\n", text.replace(char::is_control, " "))
}

/// A command of the AWS CLI.
pub(super) struct Cli(String);

impl Cli {
    pub(super) fn new(command: &str) -> Self {
        Self(format!("aws {command}"))
    }

    pub(super) fn flag(self, name: &str, value: impl Display) -> Self {
        Self(format!(
            "{self} --{name} {}",
            shell_words::quote(&value.to_string())
        ))
    }
}

impl Display for Cli {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A resource of Terraform.
pub(super) struct Resource {
    kind: String,
    name: String,
    lines: Vec<String>,
    import: Option<String>,
}

impl Resource {
    /// Named after its subject, with a hash for what a name cannot hold.
    pub(super) fn new(kind: &str, subject: impl Display) -> Self {
        let subject = subject.to_string();
        let readable = subject.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let name = format!(
            "mend_{readable:.24}_{:.8}",
            hex::encode(Sha256::digest(&subject))
        );
        Self {
            kind: kind.to_owned(),
            name,
            lines: Vec::new(),
            import: None,
        }
    }

    pub(super) fn arn(&self) -> String {
        format!("{}.{}.arn", self.kind, self.name)
    }

    pub(super) fn line(mut self, line: impl Into<String>) -> Self {
        self.lines.push(line.into());
        self
    }

    pub(super) fn text(self, name: &str, value: impl Display) -> Self {
        self.value(name, &value.to_string().into())
    }

    pub(super) fn value(self, name: &str, value: &Value) -> Self {
        self.line(format!("{name} = {}", literal(value)))
    }

    pub(super) fn document(self, name: &str, document: &Value) -> Self {
        self.line(format!("{name} = jsonencode({})", literal(document)))
    }

    /// It exists, and is changed in place.
    pub(super) fn imported(self, id: impl Display) -> Self {
        Self {
            import: Some(id.to_string()),
            ..self
        }
    }
}

impl Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            kind,
            name,
            lines,
            import,
        } = self;
        if let Some(id) = import {
            writeln!(
                f,
                "import {{\n  to = {kind}.{name}\n  id = {}\n}}",
                literal(&id.as_str().into())
            )?;
        }
        writeln!(f, "resource \"{kind}\" \"{name}\" {{")?;
        lines
            .iter()
            .flat_map(|text| text.lines())
            .try_for_each(|line| writeln!(f, "  {line}"))?;
        writeln!(f, "}}")
    }
}

/// Makes Terraform apply the `earlier` resources before those in `text`.
pub(super) fn depending_on(text: &str, earlier: &[Resource]) -> String {
    // Only the first line of a resource ends so: a JSON string has no line break.
    const OPENING: &str = "\" {\n";
    let names = Vec::from_iter(earlier.iter().map(|it| format!("{}.{}", it.kind, it.name)));
    match names.is_empty() {
        true => text.to_owned(),
        false => text.replace(
            OPENING,
            &format!("{OPENING}  depends_on = [{}]\n", names.join(", ")),
        ),
    }
}

/// JSON is an expression of Terraform, once a policy variable is not taken for one of its own.
pub(super) fn literal(value: &Value) -> String {
    format!("{value:#}")
        .replace("${", "$${")
        .replace("%{", "%%{")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hostile_name_stays_a_name() {
        let name = "a'; $(reboot)\n${file(\"x\")}";
        let command = Cli::new("kms").flag("name", name).to_string();
        assert_eq!(
            shell_words::split(&command).unwrap(),
            ["aws", "kms", "--name", name]
        );
        assert_eq!(literal(&name.into()), r#""a'; $(reboot)\n$${file(\"x\")}""#);
        assert_eq!(comment(name).lines().count(), 1);
    }
}
