//! Writes each node's certificates of the new authority, and finds those that are not installed.

use futures::future::join_all;
use kms_admin::{
    OperatorError,
    access::Access,
    admin_messages::{ConfiguredFile, Member},
    delivery::{Delivery, NodeCertificates},
    deployment::DeploymentView,
};
use kms_os::{
    error::io_error,
    file::{read_to_string, write_private},
    system::now,
};
use kms_pki::TlsPeer;
use kms_types::Region;
use std::path::Path;

use super::key_of;
use crate::{ProcedureError, delivery::Addressee, files, kit::Kit, pins, thefts::Exposures};

/// The certificates that a replacement gives to the nodes.
pub(super) struct NodeFiles<'a> {
    /// Trusts both authorities.
    pub(super) access: &'a Access,
    pub(super) new: &'a Kit,
    pub(super) old_pem: &'a str,
    pub(super) output: &'a Path,
    pub(super) may_deliver: bool,
    pub(super) exposures: &'a Exposures,
}

/// A member that has not stored the new authority could never again catch up from peers that have
/// only its certificates. So none gets one before all have the authority.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DeliveryStep {
    Authorities,
    Certificates,
}

impl NodeFiles<'_> {
    /// Serves the members of one Region, and describes what they lack. Fails for each that does not
    /// respond or refuses its files.
    pub(super) async fn serve(
        &self,
        region: &Region,
        members: &[Member],
    ) -> Vec<Result<Vec<String>, ProcedureError>> {
        let all = |step| join_all(members.iter().map(move |it| self.missing(region, it, step)));
        let results = all(DeliveryStep::Authorities).await;
        match self.may_deliver && results.iter().all(Result::is_ok) {
            true => all(DeliveryStep::Certificates).await,
            false => results,
        }
    }

    /// Writes the member's files if it needs them, and delivers them if it can store them.
    /// Describes those that the operator must copy.
    async fn missing(
        &self,
        region: &Region,
        member: &Member,
        step: DeliveryStep,
    ) -> Result<Vec<String>, ProcedureError> {
        let dir = self.output.join(files::node_name(region, member.node));
        let mut node = self.access.operator().connect(&member.cluster).await?;
        let reply = DeploymentView::of(&mut node).await?.reply;
        if key_of(&reply.certificate) != Some(node.server().key) {
            let why = format!("{} reports another's certificate", member.cluster);
            return Err(OperatorError::OtherAnswer(why).into());
        }
        let written = read_to_string(&dir.join("node.pem")).unwrap_or_default();
        let has_new_certificate = self.new.operator("")?.status(&member.cluster).await.is_ok();
        // A node that was recovered or added with the new kit needs nothing, and one of an earlier
        // release does not report its files.
        if has_new_certificate && (written != reply.certificate || reply.tls_files.is_empty()) {
            return Ok(Vec::new());
        }
        // Another node may have taken this number since the files were written.
        if key_of(&written) != key_of(&reply.certificate) {
            pins::require(self.access, region, member, &node).await?;
            self.write(&dir, region, member, &reply.certificate)?;
        }
        let digest = |name: &str| {
            let content = kms_os::file::read(&dir.join(name)).ok()?;
            Some(kms_crypto::sha256(&[&content]))
        };
        let mut lacking = files_to_copy(|setting| reply.tls_files.get(setting), digest);
        let can_store = reply.delivery_obstacle.is_empty() && !reply.delivery_challenge.is_empty();
        if can_store && self.may_deliver && !lacking.is_empty() {
            self.deliver(&dir, region, member, step).await?;
            return Ok(Vec::new());
        }
        if lacking.is_empty() {
            if has_new_certificate {
                return Ok(lacking);
            }
            let why = "it has its files, but has not loaded them yet; `meridian status` shows any \
                error";
            lacking.push(why.into());
        }
        let mut heading = format!("{} to {}", dir.display(), member.cluster);
        if can_store && !self.may_deliver {
            heading += " (--confirm retire delivers them)";
        }
        let lines = lacking.iter().map(|line| format!("  {line}"));
        Ok([heading].into_iter().chain(lines).collect())
    }

    async fn deliver(
        &self,
        dir: &Path,
        region: &Region,
        member: &Member,
        step: DeliveryStep,
    ) -> Result<(), ProcedureError> {
        self.exposures.check_may_get_secrets(region)?;
        let read = |name| {
            let path = dir.join(name);
            read_to_string(&path).map_err(io_error("read", &path))
        };
        let delivery = match step {
            DeliveryStep::Authorities => Delivery::Authorities(read("ca.pem")?),
            DeliveryStep::Certificates => Delivery::Certificates(NodeCertificates {
                node: read("node.pem")?,
                issuer: (read("issuer.pem")?, read("issuer.key")?.into()),
                api: None,
            }),
        };
        let mut node = Addressee::connect(self.access, self.new, region, member).await?;
        node.send(self.new, &delivery).await?;
        if step == DeliveryStep::Certificates {
            self.new.operator("")?.status(&member.cluster).await?;
        }
        Ok(())
    }

    fn write(
        &self,
        dir: &Path,
        region: &Region,
        member: &Member,
        presented: &str,
    ) -> Result<(), ProcedureError> {
        let authority = &self.new.authority;
        let peer = TlsPeer::Node {
            region: region.clone(),
            node: member.node,
        };
        files::remove_tree(dir)?;
        files::create(dir, |dir| {
            // A Region knows its nodes by their keys, so those stay.
            let certificate = authority.recertify(&peer, presented, now())?;
            write_private(&dir.join("node.pem"), certificate.as_bytes())?;
            let both = [authority.certificate_pem(), self.old_pem].concat();
            write_private(&dir.join("ca.pem"), both.as_bytes())?;
            Ok(authority
                .issue_issuer(region, now())?
                .write(dir, "issuer")?)
        })
    }
}

/// Says which of a node's files each new one replaces, except for those that have arrived.
fn files_to_copy<'a>(
    configured: impl Fn(&str) -> Option<&'a ConfiguredFile>,
    digest: impl Fn(&str) -> Option<[u8; 32]>,
) -> Vec<String> {
    let is_known = configured("cert").is_some();
    let files = [
        ("node.pem", "cert"),
        ("ca.pem", "ca"),
        ("issuer.pem", "issuer"),
    ];
    Vec::from_iter(files.into_iter().filter_map(|(name, setting)| {
        let target = match configured(setting) {
            Some(file) if digest(name).is_some_and(|it| file.sha256 == it) => return None,
            Some(file) => file.path.clone(),
            None if is_known => return None,
            None => format!("the file in `[tls] {setting}`"),
        };
        let key = (setting == "issuer").then_some(", and issuer.key the key beside it");
        Some(format!(
            "{name} replaces {target}{}",
            key.unwrap_or_default()
        ))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(configured: &[(&str, &str, u8)]) -> Vec<String> {
        let file = |path: &str, byte| ConfiguredFile {
            path: path.into(),
            sha256: vec![byte; 32],
        };
        let files = Vec::from_iter(
            configured
                .iter()
                .map(|(setting, path, byte)| (*setting, file(path, *byte))),
        );
        files_to_copy(
            |setting| Some(&files.iter().find(|it| it.0 == setting)?.1),
            |_| Some([1; 32]),
        )
    }

    #[test]
    fn only_the_files_that_a_node_lacks_are_named_with_their_places() {
        assert_eq!(
            lines(&[("cert", "/m/node-1.pem", 0), ("ca", "/m/ca.pem", 1)]),
            ["node.pem replaces /m/node-1.pem"]
        );
        assert_eq!(
            lines(&[("cert", "/c", 1), ("ca", "/a", 1), ("issuer", "/i.pem", 0)]),
            ["issuer.pem replaces /i.pem, and issuer.key the key beside it"]
        );
        assert!(lines(&[("cert", "/c", 1), ("ca", "/a", 1)]).is_empty());
        assert_eq!(lines(&[])[0], "node.pem replaces the file in `[tls] cert`");
    }
}
