//! What answers are made of: the members that several share, pages of lists, and what the audit
//! record shows of them.

pub(crate) mod entries;
pub(crate) mod marker;
pub(crate) mod page;
pub(crate) mod response_elements;
