//! Answers of the query protocol, as the JSON that newer services would give.

use roxmltree::{Document, Node};
use serde_json::Value;

/// Deeper than any answer of IAM.
const MOST_DEPTH: usize = 16;

/// The result or the error that is in an answer.
pub(crate) fn to_json(text: &str) -> Option<Value> {
    let document = Document::parse(text).ok()?;
    let root = document.root_element();
    let is_content = |node: &Node<'_, '_>| name(node) == "Error" || name(node).ends_with("Result");
    // EC2 has its result in the root itself.
    Some(value(
        root.descendants().find(is_content).unwrap_or(root),
        0,
    ))
}

fn name<'a>(node: &Node<'a, '_>) -> &'a str {
    node.tag_name().name()
}

fn value(node: Node<'_, '_>, depth: usize) -> Value {
    let children = node.children().filter(Node::is_element);
    match node
        .first_element_child()
        .filter(|_| depth < MOST_DEPTH)
        .as_ref()
        .map(name)
    {
        None => node.text().filter(|text| !text.trim().is_empty()).into(),
        Some("member" | "item") => children.map(|child| value(child, depth + 1)).collect(),
        Some(_) => children
            .map(|child| (name(&child), value(child, depth + 1)))
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn members_become_a_list_and_texts_are_unescaped() {
        let xml = "<R><ListUsersResult><Users><member><Arn>a</Arn></member>\
                   <member><Arn>b&amp;c</Arn></member></Users></ListUsersResult></R>";
        let users = json!({ "Users": [{ "Arn": "a" }, { "Arn": "b&c" }] });
        assert_eq!(to_json(xml), Some(users));
        assert_eq!(to_json("<R><Code>"), None);
    }
}
