//! Lists: `MaxItems`, `Marker`, `IsTruncated`.

use super::{IamError, Tree, call::IamContext};
use crate::answers::marker;

/// The page of `items` that a call asks for. `items` are ordered by their names, which markers
/// hold.
pub(super) fn page(
    context: &IamContext<'_>,
    member: &'static str,
    items: impl Iterator<Item = (String, Tree)>,
) -> Result<Tree, IamError> {
    page_with(context, items, |shown| vec![(member, Tree::List(shown))])
}

/// Like [`page`], where `render` turns the page's items into members of the response.
pub(super) fn page_with<T>(
    context: &IamContext<'_>,
    items: impl Iterator<Item = (String, T)>,
    render: impl FnOnce(Vec<T>) -> Vec<(&'static str, Tree)>,
) -> Result<Tree, IamError> {
    let params = context.params();
    let most = params.number("MaxItems", 1, 1000)?.unwrap_or(100) as usize;
    let list = name(context);
    let after = params
        .get("Marker")
        .map(|text| marker::read(context.keyring, &list, text).ok_or_else(invalid_marker))
        .transpose()?;
    // By order and not by equality: the item that the marker names may be gone by now.
    let mut rest = items.skip_while(|(name, _)| after.as_ref().is_some_and(|after| name <= after));
    let shown: Vec<(String, T)> = rest.by_ref().take(most).collect();
    let truncated = rest.next().is_some();
    let marker = shown
        .last()
        .filter(|_| truncated)
        .map(|(name, _)| marker::write(context.keyring, &list, name))
        .transpose()?;
    let mut members = vec![("IsTruncated", Tree::text(truncated))];
    members.extend(render(shown.into_iter().map(|(_, item)| item).collect()));
    members.extend(marker.map(|marker| ("Marker", Tree::Text(marker))));
    Ok(Tree::Struct(members))
}

/// The list that a marker belongs to: of this account, with all that the call narrows it by.
fn name(context: &IamContext<'_>) -> String {
    let narrowed = context
        .params()
        .iter()
        .filter(|(name, _)| !["MaxItems", "Marker"].contains(name));
    let parameters: String = narrowed
        .map(|(name, value)| format!(" {name}={value:?}"))
        .collect();
    let action = context.call.action.name();
    format!("iam:{action} {}{parameters}", context.account())
}

fn invalid_marker() -> IamError {
    IamError::Validation("Invalid Marker.".into())
}
