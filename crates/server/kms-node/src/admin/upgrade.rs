//! The feature level of the Region: what it could be raised to, and raising it
//! (docs/adr/0040-upgrades.md).

use kms_admin::{AdminError, admin_messages as pb};
use kms_engine::group::Releases;
use kms_state::Level;

use super::{Admin, Reply, changed};

impl Admin {
    /// Without the typed name it only looks.
    pub(super) async fn raise_level(&self, confirmation: &str) -> Reply<pb::UpgradeReply> {
        // Members are asked by the leader, so that who is shown a level can also raise to it.
        if !self.group.is_leader() {
            return Err(changed(self.group.not_leader()));
        }
        let releases = self.group.releases().await;
        let next = releases.common().unwrap_or(releases.present);
        if confirmation.is_empty() || next <= releases.present {
            return Ok(self.describe(&releases, next));
        }
        if confirmation != self.config.region.as_str() {
            return Err(AdminError::Invalid(format!(
                "confirm the upgrade by typing the name of the Region, `{}`",
                self.config.region
            )));
        }
        self.group.raise_level(next).await.map_err(changed)?;
        Ok(self.describe(&self.group.releases().await, next))
    }

    fn describe(&self, releases: &Releases, next: Level) -> pb::UpgradeReply {
        let nodes = releases.members.iter().map(|(node, release)| {
            let unknown = pb::NodeRelease {
                node: *node,
                ..pb::NodeRelease::default()
            };
            match release {
                Ok(release) => pb::NodeRelease {
                    version: release.version.clone(),
                    commit: release.commit.clone(),
                    knows_level: release.knows.number(),
                    ..unknown
                },
                Err(error) => pb::NodeRelease {
                    silence: error.to_string(),
                    ..unknown
                },
            }
        });
        pb::UpgradeReply {
            region: self.config.region.to_string(),
            level: releases.present.number(),
            next_level: next.number(),
            nodes: nodes.collect(),
            level_wait: self
                .group
                .plan_level(releases)
                .err()
                .map(|it| it.to_string()),
        }
    }
}
