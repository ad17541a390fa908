//! An editable XML tree, for AWS documents without attributes or mixed content.

use roxmltree::{Document, Node};
use std::fmt;

use crate::error::{Error, Result};

const MAX_DEPTH: usize = 64;

#[derive(Clone, Default)]
pub(crate) struct Element {
    pub(crate) name: String,
    pub(crate) content: String,
    pub(crate) children: Vec<Element>,
    /// Only the root has one.
    namespace: Option<String>,
}

impl Element {
    pub(crate) fn new(name: &str, children: &[(&str, &str)]) -> Self {
        let mut element = Self {
            name: name.to_owned(),
            ..Self::default()
        };
        for (name, content) in children {
            element.set(name, content);
        }
        element
    }

    pub(crate) fn parse(bytes: &[u8]) -> Result<Self> {
        let text = str::from_utf8(bytes).map_err(Error::internal)?;
        // The parser recurses, so that deep nesting would overflow the stack.
        if nesting_depth(text) > MAX_DEPTH {
            return Err(Error::client(
                "MalformedXML",
                format!("The XML is nested deeper than {MAX_DEPTH} levels."),
            ));
        }
        let document = Document::parse(text.trim_start()).map_err(Error::internal)?;
        let root = document.root_element();
        Ok(Self {
            namespace: root.tag_name().namespace().map(str::to_owned),
            ..Self::from_node(root)
        })
    }

    fn from_node(node: Node<'_, '_>) -> Self {
        let children: Vec<Self> = node
            .children()
            .filter(Node::is_element)
            .map(Self::from_node)
            .collect();
        Self {
            name: node.tag_name().name().to_owned(),
            content: node
                .text()
                .filter(|_| children.is_empty())
                .unwrap_or_default()
                .to_owned(),
            children,
            namespace: None,
        }
    }

    /// Returns the descendant at a path such as `Destination/Bucket`.
    pub(crate) fn at(&self, path: &str) -> Option<&Self> {
        path.split('/').try_fold(self, |parent, name| {
            parent.children.iter().find(|it| it.name == name)
        })
    }

    /// Returns the content at `path`, or an empty string.
    pub(crate) fn text(&self, path: &str) -> &str {
        self.at(path).map_or("", |element| &element.content)
    }

    /// Returns the children of the element at `path`.
    pub(crate) fn items(&self, path: &str) -> &[Self] {
        self.at(path).map_or(&[], |list| &list.children)
    }

    /// Returns the outermost elements with this name, at any depth.
    pub(crate) fn find_all(&self, name: &str) -> Vec<&Self> {
        match self.name == name {
            true => vec![self],
            false => self
                .children
                .iter()
                .flat_map(|child| child.find_all(name))
                .collect(),
        }
    }

    pub(crate) fn find_all_mut(&mut self, name: &str) -> Vec<&mut Self> {
        match self.name == name {
            true => vec![self],
            false => self
                .children
                .iter_mut()
                .flat_map(|child| child.find_all_mut(name))
                .collect(),
        }
    }

    /// Returns the content of the first element with this name, or an empty string.
    pub(crate) fn find_text(&self, name: &str) -> &str {
        self.find_all(name)
            .first()
            .map_or("", |element| &element.content)
    }

    pub(crate) fn set(&mut self, name: &str, content: &str) {
        self.put(Self {
            name: name.to_owned(),
            content: content.to_owned(),
            ..Self::default()
        });
    }

    /// Adds a child in place of those with its name.
    pub(crate) fn put(&mut self, child: Self) {
        self.children.retain(|other| other.name != child.name);
        self.children.push(child);
    }
}

impl fmt::Display for Element {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "<{}", self.name)?;
        if let Some(namespace) = &self.namespace {
            write!(f, " xmlns=\"{}\"", escape(namespace))?;
        }
        write!(f, ">{}", escape(&self.content))?;
        self.children.iter().try_for_each(|child| child.fmt(f))?;
        write!(f, "</{}>", self.name)
    }
}

fn nesting_depth(text: &str) -> usize {
    let depths = text.split('<').skip(1).scan(0_usize, |depth, tag| {
        if tag.starts_with('/') {
            *depth = depth.saturating_sub(1);
        } else if !tag.starts_with(['?', '!']) && !tag.trim_end().ends_with("/>") {
            *depth += 1;
        }
        Some(*depth)
    });
    depths.max().unwrap_or_default()
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
        .replace('\r', "&#13;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_survives_a_round_trip() {
        let text = r#"<a xmlns="urn:x"><b> &lt;ü&gt; &amp;&#13;</b><b></b></a>"#;
        assert_eq!(Element::parse(text.as_bytes()).unwrap().to_string(), text);
    }

    #[test]
    fn deep_nesting_is_refused() {
        assert!(Element::parse(("<a>".repeat(100) + &"</a>".repeat(100)).as_bytes()).is_err());
    }
}
