//! The span of the caller, as the header `traceparent` names it [W3C:trace-context].

/// The name of the header.
pub(crate) const HEADER: &str = "traceparent";

/// Whose part a call is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceContext {
    /// The trace.
    pub trace: [u8; 16],
    /// The caller's span in it.
    pub span: [u8; 8],
    /// Whether the caller keeps the trace.
    pub is_sampled: bool,
}

impl TraceContext {
    /// None for what has another form, which counts as if it were absent.
    pub fn parse(header: &str) -> Option<Self> {
        let mut parts = header.split('-');
        let mut next = || parts.next();
        let version = next()?;
        let trace = next()?;
        let span = next()?;
        let flags = next()?;
        let version: [u8; 1] = bytes(version)?;
        // The present version has no more parts; later ones may.
        if version == [0xff] || version == [0] && parts.next().is_some() {
            return None;
        }
        let trace: [u8; 16] = bytes(trace)?;
        let span: [u8; 8] = bytes(span)?;
        let [flags]: [u8; 1] = bytes(flags)?;
        let is_known = trace != [0; 16] && span != [0; 8];
        is_known.then_some(Self {
            trace,
            span,
            is_sampled: flags & 1 == 1,
        })
    }
}

fn bytes<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    let is_lower = !text.bytes().any(|b| b.is_ascii_uppercase());
    hex::decode_to_slice(text, &mut bytes)
        .ok()
        .filter(|()| is_lower)
        .map(|()| bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_read_as_the_recommendation_says() {
        let trace = "0af7651916cd43dd8448eb211c80319c";
        let span = "b7ad6b7169203331";
        let found = TraceContext::parse(&format!("00-{trace}-{span}-01")).unwrap();
        assert_eq!(hex::encode(found.trace), trace);
        assert_eq!(hex::encode(found.span), span);
        assert!(found.is_sampled);
        let later = TraceContext::parse(&format!("01-{trace}-{span}-02-more")).unwrap();
        assert!(!later.is_sampled);
        for wrong in [
            format!("00-{trace}-{span}"),
            format!("00-{trace}-{span}-01-more"),
            format!("ff-{trace}-{span}-01"),
            format!("00-{}-{span}-01", "0".repeat(32)),
            format!("00-{trace}-{}-01", "0".repeat(16)),
            format!("00-{}-{span}-01", trace.to_uppercase()),
            format!("00-{trace}0-{span}-01"),
            String::new(),
        ] {
            assert_eq!(TraceContext::parse(&wrong), None, "{wrong}");
        }
    }
}
