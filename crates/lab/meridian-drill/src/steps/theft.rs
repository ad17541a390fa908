//! `steal-node`: the procedure of `meridian theft`, on the drill's own cluster.

use futures::future::join_all;
use kms_admin::{access::Access, confirm::ConfirmArgs};
use kms_os::{
    error::{explain, io_error},
    file::{read, read_to_string, replace_private},
};
use kms_procedures::{
    ProcedureError, Remainder,
    delivery::saved::SavedSecrets,
    kit::{
        Kit,
        create::from_key_files,
        file::{FILE, KitSeal},
        replace::KitReplacement,
    },
    theft_response::{Stolen, TheftResponse, TheftResponseReport},
};
use meridian_local::{layout::DataDir, node_key::NodeKey};
use std::{path::Path, time::Duration};
use tokio::time::{Instant, sleep};

use crate::{
    context::Context,
    error::{Error, StepError},
};

/// Followers learn of a change with the next heartbeat.
const RETIREMENT_WAIT: Duration = Duration::from_secs(5);

impl Context<'_> {
    pub(super) async fn lock_out(&mut self, stolen: &NodeKey) -> Result<(), Error> {
        let refused = |error: &dyn std::error::Error| StepError::MembersRefused {
            region: stolen.region.clone(),
            error: explain(error),
        };
        let dir = self.environment.dir()?;
        let old = from_key_files(Some(&dir.pki()), &[dir.recovery_key()]);
        let old = old.map_err(|error| refused(&error))?.kit;
        let access = self.environment.access()?;
        let report = respond(&access, &old, dir, stolen).await;
        let report = report.map_err(|error| refused(&error))?;
        for key in self.keys.all() {
            self.changes.may_have_rotated(&key.id);
        }
        for step in &report.change.steps {
            self.observer.event(step.clone());
        }
        Remainder::conclude(&report.change.remainders).map_err(|error| refused(&error))?;

        // It trusts the new certificates, so that only the nodes can refuse.
        let new = read_to_string(&dir.ca()).map_err(|error| refused(&error))?;
        let thief = old.operator(&new).map_err(|error| refused(&error))?;
        let mut accepting =
            Vec::from_iter(access.region_contacts().into_iter().flat_map(|it| it.nodes));
        let deadline = Instant::now() + RETIREMENT_WAIT;
        while !accepting.is_empty() && Instant::now() < deadline {
            let replies = join_all(accepting.iter().map(|it| thief.status(it))).await;
            let mut replies = replies.iter();
            accepting.retain(|_| replies.next().is_some_and(Result::is_ok));
            sleep(Duration::from_millis(50)).await;
        }
        let kinds = report.secrets.by_kind().map(|(entry, ..)| entry.name);
        let kinds = Vec::from_iter(kinds);
        let checks = &mut self.findings.checks;
        checks.add(
            "no key encrypts with stolen material",
            !kinds.contains(&"key-material"),
            format!("left to the operator: {}", kinds.join(", ")),
        );
        checks.none(
            "no node accepts the old authority",
            &accepting,
            "its operator has tried each",
        );
        Ok(())
    }
}

async fn respond(
    access: &Access,
    old: &Kit,
    dir: &DataDir,
    stolen: &NodeKey,
) -> Result<TheftResponseReport, ProcedureError> {
    let output = &dir.node(stolen).join("after-theft");
    let response = TheftResponse {
        access,
        stolen: Stolen::Node(stolen.region.clone(), stolen.id),
        replacement: KitReplacement {
            old,
            is_old_sealed: false,
            output,
            seal: &KitSeal::CLEAR,
            is_stolen: false,
            confirm: &ConfirmArgs::typed(format!("{}/{}", stolen.region, stolen.id)),
            notify: |_| {},
        },
    };
    let report = response.run().await?;
    if report.change.remainders.is_empty() {
        adopt(dir, output, stolen)?;
    }
    Ok(report)
}

/// Gives the cluster the new files, from which it makes its commands and its new nodes.
fn adopt(dir: &DataDir, output: &Path, stolen: &NodeKey) -> Result<(), ProcedureError> {
    let kit = Kit::read(&output.join(FILE), KitSeal::CLEAR.ask)?;
    let operator = output.join("operator");
    kit.write_authority_dir(&operator.join("authority"))?;
    for (from, to) in [
        ("authority/ca.pem", dir.ca()),
        ("authority/ca.key", dir.ca().with_extension("key")),
        ("authority/backup.key", dir.recovery_key()),
        ("operator.pem", dir.operator_cert()),
        ("operator.key", dir.operator_key()),
    ] {
        let from = operator.join(from);
        replace_private(&to, &read(&from).map_err(io_error("read", &from))?)?;
    }
    let keys = SavedSecrets::open(&operator, &kit)?.of_region(&stolen.region)?;
    keys.write_files(&dir.region(&stolen.region), None)
        .map(drop)
}
