//! Where recovered nodes run, with which settings, and how they reach the other Regions.

use kms_admin::node_file::Member;
use kms_os::net::with_port;
use kms_pki::api_tls::has_public_ca;
use kms_procedures::kit::Kit;
use kms_state::{Directory, RegionRole};
use kms_types::Region;
use std::collections::BTreeSet;

use super::{Plan, RegionPlan};
use crate::{
    directories::permitted_names,
    error::RecoveryError,
    findings::FindingKind,
    profile::split_address,
    request::{LostRegion, RecoveryRequest},
    restrictions::Restrictions,
    survey::Survey,
};

impl Plan {
    /// Returns the addresses at which other Regions have reached a Region.
    pub(super) fn addresses(&self, region: &Region, kit: &Kit, survey: &Survey) -> Vec<String> {
        // Another history has other addresses.
        let profiles = survey.known_profiles(&self.chosen);
        let listed = kit
            .contacts
            .iter()
            .find(|it| it.region == *region)
            .map(|it| &it.nodes);
        let configured = profiles
            .iter()
            .find_map(|profile| profile.peers.get(region));
        let members = self
            .source(region)
            .into_iter()
            .flat_map(|it| it.data.members());
        let members: Vec<_> = members.map(|(_, cluster, _)| cluster.to_owned()).collect();
        let mut known = self
            .directory
            .links
            .get(region)
            .or(configured)
            .or(listed)
            .cloned()
            .unwrap_or_default();
        // Below feature level 6, nothing announces a change of members.
        if known.is_empty() || known.iter().any(|address| members.contains(address)) {
            known = members;
        }
        let sources = self.sources();
        let announced = sources
            .states()
            .filter_map(|state| state.announced_addresses(region));
        let current = announced.filter(|it| self.directory.is_present(region, it.incarnation));
        current
            .max()
            .inspect(|announced| announced.update(&mut known));
        known
    }

    pub(super) fn place(
        &self,
        request: &RecoveryRequest,
        kit: &Kit,
        survey: &Survey,
        lost: &LostRegion,
    ) -> Result<RegionPlan, RecoveryError> {
        let region = &lost.region;
        let own = self.source(region);
        let role = |directory: &Directory| directory.voters.get(region).map(|voter| voter.role);
        let role = role(&self.directory).or_else(|| role(own?.data.state().directory()?));
        let is_witness = role == Some(RegionRole::Witness);
        let known = self.others.get(region).cloned().unwrap_or_default();
        let model = own
            .into_iter()
            .chain(&self.chosen)
            .find_map(|it| it.data.members().next());
        let no_address = || RecoveryError::NoAddresses(region.clone());
        let (_, cluster, api) = model.ok_or_else(no_address)?;
        let beside = |host, like| with_port(host, split_address(like).1.unwrap_or_default());
        let at = |(id, cluster): (u64, String)| Member {
            id,
            api: with_port(
                split_address(&cluster).0,
                split_address(api).1.unwrap_or_default(),
            ),
            cluster,
        };
        let nodes: Vec<_> = match own {
            _ if !lost.hosts.is_empty() => (1..)
                .zip(lost.hosts.iter().map(|host| beside(host, cluster)))
                .map(at)
                .collect(),
            Some(own) => own
                .data
                .members()
                .map(|(id, cluster, api)| Member {
                    id,
                    cluster: cluster.into(),
                    api: api.into(),
                })
                .collect(),
            None if known.is_empty() && request.rehearse => vec![at((1, cluster.into()))],
            None if known.is_empty() => return Err(no_address()),
            None => (1..).zip(known).map(at).collect(),
        };
        let mut profile = crate::kit::profile(kit, region, &self.sources(), &survey.profiles)?;
        request
            .backup_to
            .iter()
            .for_each(|to| profile.set_location("backup", to));
        if profile
            .backup("to")
            .is_some_and(|to| to.starts_with("s3://"))
        {
            for (name, value) in [
                ("s3_endpoint", &request.s3_endpoint),
                ("s3_region", &request.s3_region),
            ] {
                value
                    .iter()
                    .for_each(|value| profile.set("backup", name, value.as_str()));
            }
        }
        if is_witness || request.rehearse {
            profile.remove_outputs();
        }
        // A surviving disk shows what a backup of an earlier release does not.
        if let Some(of_disk) = survey
            .profiles
            .get(region)
            .filter(|_| profile.restrictions.is_none())
        {
            profile.restrictions.clone_from(&of_disk.restrictions);
        }
        // The settings of the kit or of another Region say nothing of this Region's root key.
        let is_own = survey.profiles.contains_key(region)
            || own.is_some_and(|it| it.data.state().profile().is_some());
        if let Some(borrowed) = profile.restrictions.as_mut().filter(|_| !is_own) {
            borrowed.is_sealed = true;
        }
        let restrictions = Restrictions::recovered(&profile, request);
        let has_api = !is_witness && !request.rehearse;
        if has_api && restrictions.client_ca.is_none() && !request.client_names.is_empty() {
            return Err(RecoveryError::NamesWithoutAuthority);
        }
        // Such nodes would refuse to start.
        let authority = restrictions.client_ca.as_deref().unwrap_or_default();
        if has_api && restrictions.client_names.is_empty() && has_public_ca(authority.as_bytes()) {
            return Err(RecoveryError::PublicAuthority);
        }
        Ok(RegionPlan {
            unmet: match has_api {
                true => restrictions.unmet(&profile, &request.waived),
                false => Vec::new(),
            },
            restrictions,
            is_witness,
            nodes,
            backup_to: profile.backup("to").map(str::to_owned),
            profile,
            ..RegionPlan::new(region, own)
        })
    }

    pub(super) fn check_hosts(&mut self, kit: &Kit) -> Result<(), RecoveryError> {
        let new = self
            .lost
            .iter()
            .flat_map(|it| &it.nodes)
            .map(|node| node.cluster.clone());
        let addresses: Vec<_> = new.chain(self.others.values().flatten().cloned()).collect();
        let names = self.lost.iter().map(|it| it.region.to_string());
        let mut seen = BTreeSet::new();
        if let Some(twice) = names
            .chain(addresses.clone())
            .find(|it| !seen.insert(it.clone()))
        {
            return Err(RecoveryError::Duplicate(twice));
        }
        let mut hosts: Vec<_> = addresses
            .iter()
            .map(|it| split_address(it).0.to_owned())
            .collect();
        let profiles = crate::kit::profiles(kit)?;
        hosts.extend(profiles.values().flat_map(|it| it.api_names.clone()));
        let mut needs_wider = false;
        for RegionPlan {
            nodes,
            profile,
            findings,
            is_witness,
            ..
        } in &mut self.lost
        {
            hosts.extend(profile.api_names.clone());
            for host in nodes
                .iter()
                .map(|node| split_address(&node.api).0)
                .filter(|_| !*is_witness)
            {
                hosts.push(host.to_owned());
                let permitted = permitted_names(&kit.api_authority, host, &profile.api_names);
                if permitted.is_empty() {
                    needs_wider = true;
                    let detail =
                        "it does not cover the new hosts; give clients the new operator/api-ca.pem";
                    findings.add(FindingKind::Changed, "api-ca.pem", detail);
                } else if !permitted.iter().any(|name| name == host) {
                    let detail = format!("clients can call it only as {}", permitted.join(" or "));
                    findings.add(FindingKind::Changed, host, detail);
                }
            }
        }
        self.wider_api_hosts = needs_wider.then_some(hosts);
        Ok(())
    }
}
