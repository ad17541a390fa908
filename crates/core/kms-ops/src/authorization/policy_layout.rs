//! Key policies are shown as AWS lays them out, whatever they were written like: templates and
//! scripts compare the texts.

/// A JSON document with two blanks for each object that is open, `"name" : value`, and lists on one
/// line.
pub(crate) fn laid_out(document: &str) -> String {
    let mut out = String::with_capacity(document.len() * 2);
    // What is open, outermost first.
    let mut open: Vec<char> = Vec::new();
    let mut in_string = false;
    let mut is_escaped = false;
    let mut rest = document.chars().peekable();
    while let Some(c) = rest.next() {
        if in_string {
            out.push(c);
            in_string = c != '"' || is_escaped;
            is_escaped = c == '\\' && !is_escaped;
            continue;
        }
        match c {
            c if c.is_whitespace() => {}
            '{' | '[' => {
                out.push(c);
                while rest.next_if(|c| c.is_whitespace()).is_some() {}
                if let Some(end) = rest.next_if(|c| matches!(c, '}' | ']')) {
                    out.extend([' ', end]);
                    continue;
                }
                open.push(c);
                separate(&mut out, &open);
            }
            '}' | ']' => {
                let closed = open.pop();
                match closed {
                    Some('{') => new_line(&mut out, &open),
                    _ => out.push(' '),
                }
                out.push(c);
            }
            ',' => {
                out.push(c);
                separate(&mut out, &open);
            }
            ':' => out.push_str(" : "),
            _ => {
                in_string = c == '"';
                out.push(c);
            }
        }
    }
    out
}

/// Between two members of an object, or two elements of a list.
fn separate(out: &mut String, open: &[char]) {
    match open.last() {
        Some('{') => new_line(out, open),
        _ => out.push(' '),
    }
}

fn new_line(out: &mut String, open: &[char]) {
    out.push('\n');
    let objects = open.iter().filter(|c| **c == '{').count();
    out.extend(std::iter::repeat_n("  ", objects));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_looks_like_awss() {
        let written = r#"{"Version":"2012-10-17", "Id":"key-default-1","Statement":[{"Sid":"a \"{,}: b",
            "Effect":"Allow","Principal":{"AWS":["arn:aws:iam::111122223333:root","x\\"]},"Action":"kms:*",
            "Condition":{},"NotResource":[ ]},{"Effect":"Deny"}]}"#;
        let shown = r#"{
  "Version" : "2012-10-17",
  "Id" : "key-default-1",
  "Statement" : [ {
    "Sid" : "a \"{,}: b",
    "Effect" : "Allow",
    "Principal" : {
      "AWS" : [ "arn:aws:iam::111122223333:root", "x\\" ]
    },
    "Action" : "kms:*",
    "Condition" : { },
    "NotResource" : [ ]
  }, {
    "Effect" : "Deny"
  } ]
}"#;
        assert_eq!(laid_out(written), shown);
        assert_eq!(laid_out(shown), shown, "twice is once");
    }
}
