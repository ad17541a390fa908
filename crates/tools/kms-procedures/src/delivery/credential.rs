//! Replaces the secret of a root or service credential, without an edit or a restart.

use kms_admin::{
    access::Access,
    confirm::{ConfirmArgs, Cost},
    delivery::Delivery,
    first_keys::draw_secret,
};
use kms_os::{
    error::{explain, io_error},
    file::{read_text_file, replace_private},
    system::OsEntropy,
};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

use super::{
    Addressee, failure,
    saved::{SavedSecrets, secret_name},
};
use crate::{
    ChangeReport, KeyError, ProcedureError, Remainder,
    kit::Kit,
    serving::{self, leader_status},
    thefts::Exposures,
};

#[derive(Serialize, Deserialize)]
struct SavedSecret {
    /// Present until every node knows of the replacement.
    run: Option<Zeroizing<String>>,
}

/// Replaces the secret of `id`, and writes it to `credentials` in the operator directory.
pub async fn replace(
    access: &Access,
    kit: &Kit,
    id: &str,
    confirm: &ConfirmArgs,
) -> Result<ChangeReport, ProcedureError> {
    let file = access
        .folder()
        .ok_or(KeyError::NoOperatorDirectory)?
        .join("credentials");
    let mut regions = serving::regions(access).await?;
    regions.retain(|_, it| !it.is_witness);
    let mut homes = regions
        .iter()
        .filter(|(_, it)| it.is_home && !it.nodes.is_empty());
    let (home, _) = homes.next().ok_or(ProcedureError::HomeSilent)?;
    if let Some((other, _)) = homes.next() {
        return Err(ProcedureError::TwoHomes(home.clone(), other.clone()));
    }
    let exposures = Exposures::recorded(access).await;
    exposures.check_may_get_secrets(home)?;
    if exposures.lists_keys_of(home) {
        return Err(KeyError::NeedsRekey(home.clone()).into());
    }
    let leader = leader_status(access, Some(home)).await?;
    let (nodes, failures) = Addressee::of_region(access, kit, &leader, |_| false).await?;
    let keeper = nodes.into_iter().find(|it| !it.status.is_locked);
    let mut keeper = keeper.ok_or(KeyError::NotDelivered(failures))?;
    if !keeper.view.reply.credentials.iter().any(|it| it == id) {
        return Err(KeyError::NoCredential(id.to_owned()).into());
    }
    let loss = format!("clients with the present secret of {id} are refused at once");
    confirm.of(&Cost {
        losses: vec![loss],
        name: id.to_owned(),
    })?;

    let saved = SavedSecrets::of(access, kit)?;
    let name = secret_name(id);
    let _lock = saved.lock(&name)?;
    let earlier = saved.read::<SavedSecret>(&name)?.and_then(|it| it.run);
    let secret = earlier.unwrap_or_else(|| draw_secret(&mut OsEntropy).into());
    saved.write(
        &name,
        &SavedSecret {
            run: Some(secret.clone()),
        },
    )?;
    let delivery = |secret| Delivery::Credential {
        id: id.to_owned(),
        secret,
    };
    if let Err(error) = keeper.send(kit, &delivery(Some(secret.clone()))).await {
        // Another operator has replaced it since, so the next run needs a new one.
        if explain(&error).contains(kms_admin::delivery::RETIRED_SECRET) {
            saved.write(&name, &SavedSecret { run: None })?;
        }
        return Err(error);
    }
    let path = store(file, id, &secret)?;

    let mut failures = Vec::new();
    for region in regions.keys() {
        match leader_status(access, Some(region)).await {
            Ok(leader) => {
                let (nodes, unable) = Addressee::of_region(access, kit, &leader, |_| false).await?;
                failures.extend(unable);
                for mut node in nodes {
                    let told = node.send(kit, &delivery(None)).await.err();
                    failures.extend(told.map(|it| failure(&leader, node.status.node, &it)));
                }
            }
            Err(error) => failures.push(format!("{region}: {}", explain(&error))),
        }
    }
    let mut report = ChangeReport::default();
    report.steps.push(format!(
        "The new secret of {id} is in `{}`.",
        path.display()
    ));
    match failures.is_empty() {
        true => saved.write(&name, &SavedSecret { run: None })?,
        false => report.remainders.push(Remainder::NotServed(failures)),
    }
    Ok(report)
}

fn store(path: PathBuf, id: &str, secret: &str) -> Result<PathBuf, ProcedureError> {
    let read = |path: &Path| read_text_file(path).map_err(io_error("read", path));
    let before = path.exists().then(|| read(&path)).transpose()?;
    let after = with_secret(&before.unwrap_or_default(), id, secret);
    replace_private(&path, after.as_bytes())?;
    Ok(path)
}

/// Sets the secret in each profile that has this id, or else adds a profile. Other lines stay.
fn with_secret(file: &str, id: &str, secret: &str) -> Zeroizing<String> {
    fn value<'a>(line: &'a str, name: &str) -> Option<&'a str> {
        let (key, value) = line.split_once('=')?;
        key.trim().eq_ignore_ascii_case(name).then(|| value.trim())
    }
    let lines = Vec::from_iter(file.lines());
    let mut text = Zeroizing::new(String::with_capacity(file.len() + 256));
    let mut is_set = false;
    for profile in lines.chunk_by(|_, next| !next.trim_start().starts_with('[')) {
        let is_own = profile
            .iter()
            .any(|it| value(it, "aws_access_key_id") == Some(id));
        for line in profile {
            if is_own && value(line, "aws_secret_access_key").is_some() {
                is_set = true;
                text.extend(["aws_secret_access_key = ", secret, "\n"]);
            } else {
                text.extend([line, "\n"]);
            }
        }
    }
    if !is_set {
        text.extend([
            "[",
            id,
            "]\naws_access_key_id = ",
            id,
            "\naws_secret_access_key = ",
            secret,
            "\n",
        ]);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_profiles_of_the_id_get_the_new_secret() {
        let file = "# mine\n[default]\nAWS_SECRET_ACCESS_KEY=a\naws_access_key_id = A\n[b]\n\
            aws_access_key_id = B\naws_secret_access_key = b";
        let expected = file.replace("AWS_SECRET_ACCESS_KEY=a", "aws_secret_access_key = new");
        assert_eq!(*with_secret(file, "A", "new"), expected + "\n");
        let added = "\n[C]\naws_access_key_id = C\naws_secret_access_key = new\n";
        assert_eq!(*with_secret(file, "C", "new"), [file, added].concat());
    }
}
