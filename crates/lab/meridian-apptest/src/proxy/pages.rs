//! Splits the first page of a list into shorter ones, as AWS may do whatever the `Limit`.

use serde_json::Value;

use super::recording::Recording;
use crate::{
    scenario::Scenario,
    trace::{Call, text},
};

/// A response without the items that were sent already.
#[derive(Clone)]
pub(super) struct RestOfList {
    output: Value,
    /// The sizes of the pages before the last.
    sizes: &'static [usize],
    /// The index of the call that got the previous page.
    previous: usize,
}

/// Returns the member with the items, if the call is for a paginated list.
pub(crate) fn list_member(call: &Call) -> Option<&'static str> {
    let member = match call.operation.as_str() {
        "ListKeys" => "Keys",
        "ListAliases" => "Aliases",
        "ListGrants" | "ListRetirableGrants" => "Grants",
        "ListResourceTags" => "Tags",
        "ListKeyRotations" => "Rotations",
        "DescribeCustomKeyStores" => "CustomKeyStores",
        _ => return None,
    };
    (!call.is_by_service()).then_some(member)
}

/// Returns the page to send in the place of KMS's `output`.
pub(super) fn first_page(
    recording: &mut Recording,
    index: usize,
    input: &Value,
    output: Value,
) -> Option<Value> {
    let sizes: &[usize] = match recording.scenario {
        _ if text(input, "/Marker").is_some() => return None,
        Some(Scenario::ShortPages) => &[1, 1],
        Some(Scenario::EmptyPage) => &[0],
        _ => return None,
    };
    let page = cut(recording, index, output, sizes)?;
    // A request for one item is a common health check, which needs no more.
    recording.calls.get_mut(index)?.has_unread_page &= input.get("Limit") != Some(&1.into());
    Some(page)
}

/// Returns the page for a marker of this module.
pub(super) fn next_page(recording: &mut Recording, index: usize, input: &Value) -> Option<Value> {
    let rest = recording
        .unsent_pages
        .get(&text(input, "/Marker")?)?
        .clone();
    recording.calls.get_mut(rest.previous)?.has_unread_page = false;
    Some(cut(recording, index, rest.output.clone(), rest.sizes).unwrap_or(rest.output))
}

fn cut(
    recording: &mut Recording,
    index: usize,
    mut output: Value,
    sizes: &'static [usize],
) -> Option<Value> {
    let call = recording.calls.get_mut(index)?;
    let member = list_member(call)?;
    let (size, sizes) = sizes.split_first()?;
    let items = output
        .get_mut(member)?
        .as_array_mut()
        .filter(|items| items.len() > *size || *size == 0)?;
    let items: Vec<Value> = items.drain(..*size).collect();
    (call.is_faulted, call.has_unread_page) = (true, true);
    let marker = format!("meridian-test-{index}");
    let page = serde_json::json!({ member: items, "Truncated": true, "NextMarker": marker });
    recording.unsent_pages.insert(
        marker,
        RestOfList {
            output,
            sizes,
            previous: index,
        },
    );
    Some(page)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_pages_add_up_to_the_original_response() {
        for (scenario, length) in
            (0..6).flat_map(|n| [(Scenario::ShortPages, n), (Scenario::EmptyPage, n)])
        {
            let mut recording = Recording::new(Some(scenario));
            recording.calls = vec![Call::new("us-east-1".parse().unwrap(), "ListKeys", "", &[]); 3];
            let all: Vec<Value> = (0..length).map(Value::from).collect();
            let output = json!({ "Keys": all, "Truncated": true, "NextMarker": "of KMS" });
            let mut page =
                first_page(&mut recording, 0, &json!({}), output.clone()).unwrap_or(output);
            let mut seen = Vec::new();
            for index in 1.. {
                seen.extend(page["Keys"].as_array().unwrap().clone());
                match next_page(
                    &mut recording,
                    index,
                    &json!({ "Marker": page["NextMarker"] }),
                ) {
                    Some(next) => page = next,
                    None => break,
                }
            }
            assert_eq!((seen, page["NextMarker"].as_str()), (all, Some("of KMS")));
            assert!(recording.calls.iter().all(|call| !call.has_unread_page));
        }
    }
}
