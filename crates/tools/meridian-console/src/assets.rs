//! Style, behaviour and icon of the pages: in the program, small, and without a secret.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::LazyLock,
};

/// A file that pages name.
pub(crate) struct Asset {
    pub(crate) path: &'static str,
    pub(crate) kind: &'static str,
    pub(crate) text: &'static str,
}

pub(crate) const STYLE: Asset = Asset {
    path: "/console.css",
    kind: "text/css; charset=utf-8",
    text: include_str!("static/console.css"),
};
pub(crate) const SCRIPT: Asset = Asset {
    path: "/console.js",
    kind: "text/javascript; charset=utf-8",
    text: include_str!("static/console.js"),
};
pub(crate) const ICON: Asset = Asset {
    path: "/icon.svg",
    kind: "image/svg+xml",
    text: include_str!("static/icon.svg"),
};

/// Changes with what the files say: browsers keep them for as long as it stays.
pub(crate) static VERSION: LazyLock<String> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    let texts = [STYLE, SCRIPT, ICON].map(|asset| asset.text);
    texts.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
});

/// The file at this path.
pub(crate) fn find(path: &str) -> Option<Asset> {
    [STYLE, SCRIPT, ICON]
        .into_iter()
        .find(|asset| asset.path == path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_of_it_is_small() {
        let bytes: usize = [STYLE, SCRIPT, ICON]
            .iter()
            .map(|asset| asset.text.len())
            .sum();
        assert!(bytes < 40_000, "{bytes}");
    }
}
