//! Takes a Region out of keys, and gives it the identity key again.

use kms_admin::{
    AdminClient,
    access::Access,
    admin_messages::{
        RegionEvictRequest, RegionReadmitRequest, RegisterView, cost_request::Command,
    },
    confirm::{ConfirmArgs, Cost},
    deployment::DeploymentView,
};
use kms_types::{KeyId, Region};
use std::collections::BTreeMap;

use crate::{
    ChangeReport, ProcedureError, Remainder,
    registers::{self, is_live, is_member},
    serving,
};

/// An eviction that is checked and confirmed.
pub struct Eviction {
    primary: Region,
    region: Region,
    key: Option<KeyId>,
    request: RegionEvictRequest,
    is_finished: bool,
}

/// A readmission that is checked and confirmed.
pub struct Readmission {
    request: RegionReadmitRequest,
    home: AdminClient,
    others: Vec<(Region, Option<AdminClient>)>,
}

impl Eviction {
    /// Without a `key`, it concerns every key of which `primary` leads the primary Region.
    pub async fn prepare(
        primary: &mut AdminClient,
        region: &Region,
        key: Option<KeyId>,
        confirm: &ConfirmArgs,
    ) -> Result<Self, ProcedureError> {
        let view = DeploymentView::of(primary).await?;
        registers::check_is_known(&view, region)?;
        let mut request = RegionEvictRequest {
            key: key.map(|key| key.to_string()).unwrap_or_default(),
            region: region.to_string(),
            ..Default::default()
        };
        let register = match key {
            Some(key) => registers::get(primary, key).await?,
            None => None,
        };
        let is_data = view.directory.is_data(region);
        let is_finished = is_data && is_evicted(&view.region, region, register.as_ref());
        if !is_finished {
            let command = Command::RegionEvict(request.clone());
            request.confirmation = confirm.of_command(primary, command).await?;
        }
        Ok(Self {
            primary: view.region,
            region: region.clone(),
            key,
            request,
            is_finished,
        })
    }

    /// Evicts the Region, and reads back which keys still have it.
    pub async fn execute(self, mut primary: AdminClient) -> Result<ChangeReport, ProcedureError> {
        let region = &self.region;
        let summary = match self.is_finished {
            true => format!("`{region}` is not a member of key `{}`", self.request.key),
            false => primary.region_evict(self.request).await?.summary,
        };
        let mut left = BTreeMap::<String, usize>::new();
        let count = |it: &RegisterView, _| {
            if is_member(it, region) && is_live(it) {
                *left.entry(it.primary.clone()).or_default() += 1;
            }
        };
        let counted = registers::for_each(primary, self.key, count).await;
        let mut report = judge(&self.primary, region, summary, left);
        let unchecked = |error| Remainder::unchecked("a key still has the Region", &error);
        report.remainders.extend(counted.err().map(unchecked));
        Ok(report)
    }
}

/// An interrupted run may have evicted it. Only the primary is sure to know the members.
fn is_evicted(asked: &Region, region: &Region, register: Option<&RegisterView>) -> bool {
    register.is_some_and(|it| it.primary == asked.as_str() && !is_member(it, region))
}

/// `left` counts the keys that still have `region`, by primary. Only those of `asked` were meant.
fn judge(
    asked: &Region,
    region: &Region,
    mut summary: String,
    mut left: BTreeMap<String, usize>,
) -> ChangeReport {
    let own = left
        .remove(asked.as_str())
        .map(|count| Remainder::NotEvicted {
            region: region.clone(),
            count,
        });
    for (primary, count) in left {
        let primary = primary.escape_debug();
        summary += &format!("\nIt still holds {count} keys whose primary is {primary}.");
    }
    ChangeReport {
        steps: vec![summary],
        remainders: Vec::from_iter(own),
    }
}

impl Readmission {
    /// With `keeps_out`, the Region stays evicted and only the alarm ends.
    pub async fn prepare(
        access: &Access,
        region: &Region,
        keeps_out: bool,
        confirm: &ConfirmArgs,
    ) -> Result<Self, ProcedureError> {
        let mut home = None;
        let mut others = Vec::new();
        let access = &access.with_all_regions().await?;
        let regions = serving::regions(access).await?;
        if regions.get(region).is_none_or(|it| it.is_witness) {
            return Err(ProcedureError::NotDataRegion(region.clone()));
        }
        for (name, serving) in regions {
            let leader = serving.nodes.into_iter().next();
            if serving.is_home && leader.is_some() {
                if let Some((first, _)) = home {
                    return Err(ProcedureError::TwoHomes(first, name));
                }
                home = leader.map(|leader| (name, leader));
            } else if !serving.is_witness {
                others.push((name, leader));
            }
        }
        let (_, home) = home.ok_or(ProcedureError::HomeSilent)?;
        let name = region.to_string();
        let loss = match keeps_out {
            true => format!("no alarm will say that IAM cannot fail over to `{name}`"),
            false => format!(
                "`{name}` can become the identity home. If it was compromised, rekey it first"
            ),
        };
        let request = RegionReadmitRequest {
            region: name.clone(),
            confirmation: confirm.of(&Cost {
                losses: vec![loss],
                name,
            })?,
            keep_out: keeps_out,
        };
        Ok(Self {
            request,
            home,
            others,
        })
    }

    /// Has the home readmit the Region, and the other data Regions record that.
    pub async fn execute(mut self) -> Result<ChangeReport, ProcedureError> {
        let mut report = ChangeReport::default();
        let reply = self.home.region_readmit(self.request.clone()).await?;
        report.steps.push(reply.summary);
        for (region, leader) in self.others {
            let why = match leader {
                Some(mut leader) => match leader.region_readmit(self.request.clone()).await {
                    Ok(_) => continue,
                    Err(error) => error.to_string(),
                },
                None => "it does not respond".into(),
            };
            let region = region.to_string();
            report
                .remainders
                .push(Remainder::NotRecorded { region, why });
        }
        Ok(report)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ASKED: &str = "us-east-1";
    const OTHER: &str = "us-west-2";
    const EVICTED: &str = "eu-west-1";

    #[test]
    fn only_the_primary_knows_that_a_region_is_out_of_a_key() {
        let [asked, region] = [ASKED, EVICTED].map(|it| it.parse().unwrap());
        for (primary, member, expected) in [
            (ASKED, OTHER, true),
            (ASKED, EVICTED, false),
            (ASKED, "eu-west-1 (joining)", false),
            (OTHER, OTHER, false),
        ] {
            let register = RegisterView {
                primary: primary.into(),
                members: vec![ASKED.into(), member.into()],
                ..RegisterView::default()
            };
            assert_eq!(is_evicted(&asked, &region, Some(&register)), expected);
        }
        assert!(!is_evicted(&asked, &region, None));
    }

    #[test]
    fn an_eviction_fails_for_the_primarys_own_keys_and_names_the_others() {
        let [asked, region] = [ASKED, EVICTED].map(|it| it.parse().unwrap());
        for primary in [ASKED, OTHER] {
            let report = judge(&asked, &region, String::new(), [(primary.into(), 2)].into());
            assert_eq!(report.remainders.len(), usize::from(primary == ASKED));
            assert_eq!(report.steps[0].contains(OTHER), primary == OTHER);
        }
    }
}
