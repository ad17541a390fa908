//! Reads the XML of S3's responses.

use roxmltree::{Document, Node};
use std::io;

/// One page of `ListObjectsV2`.
#[derive(Debug, PartialEq)]
pub(super) struct Page {
    /// Each key with its size.
    pub(super) objects: Vec<(String, u64)>,
    pub(super) next_token: Option<String>,
}

/// Returns the text of the first element with this name.
pub(super) fn element(xml: &str, name: &str) -> Option<String> {
    text(Document::parse(xml.trim()).ok()?.root(), name)
}

/// Returns whether the document is an `<Error>`, which S3 can send with status 200.
pub(super) fn is_error(xml: &str) -> bool {
    Document::parse(xml.trim()).is_ok_and(|document| document.root_element().has_tag_name("Error"))
}

/// Parses a listing. Anything else is an error, so that it is not taken for an empty bucket.
pub(super) fn page(xml: &str) -> io::Result<Page> {
    let invalid = || io::Error::other("the response is not a complete list of objects");
    let document = Document::parse(xml.trim()).map_err(|_| invalid())?;
    let root = document.root_element();
    let next_token = text(root, "NextContinuationToken").filter(|token| !token.is_empty());
    let is_truncated = text(root, "IsTruncated").is_some_and(|value| value == "true");
    if !root.tag_name().name().starts_with("List") || is_truncated && next_token.is_none() {
        return Err(invalid());
    }
    let objects = root.children().filter(|node| node.has_tag_name("Contents"));
    let objects = objects.map(|object| text(object, "Key").zip(text(object, "Size")?.parse().ok()));
    Ok(Page {
        objects: objects.collect::<Option<_>>().ok_or_else(invalid)?,
        next_token,
    })
}

fn text(within: Node<'_, '_>, name: &str) -> Option<String> {
    let found = within.descendants().find(|node| node.has_tag_name(name))?;
    Some(found.text().unwrap_or_default().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_found_and_unescaped() {
        let xml = r#"<A xmlns="s3"><ETag>&quot;a&amp;lt;&quot;</ETag><B>2</B><B>3</B><C></C></A>"#;
        assert_eq!(element(xml, "ETag").as_deref(), Some("\"a&lt;\""));
        assert_eq!(element(xml, "B").as_deref(), Some("2"));
        assert_eq!(element(xml, "C").as_deref(), Some(""));
        assert_eq!(element(xml, "D"), None);
        assert_eq!(element("<B>2", "B"), None);
    }

    #[test]
    fn only_a_complete_listing_is_a_page() {
        assert_eq!(page("<ListBucketResult/>").unwrap().objects, []);
        for xml in [
            "",
            "<html>Please log in</html>",
            "<ListBucketResult><Contents><Key>a</Key></Contents></ListBucketResult>",
            "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>",
        ] {
            assert!(page(xml).is_err(), "{xml}");
        }
    }
}
