//! `meridian root-key seal`.

use kms_node::keys::root_tokens;
use kms_os::say;
use kms_procedures::{
    Remainder,
    delivery::keys::KeyChange,
    root_key::{self, ShareDirectory},
};
use kms_rootkey::{FileProvider, Opener, Recipients};
use serde_json::json;
use std::path::Path;
use zeroize::Zeroizing;

use super::SealArgs;
use crate::{
    failure::Failure,
    opener::{ask, read_passphrase, read_tokens},
};

pub(super) async fn run(args: &SealArgs) -> Result<(), Failure> {
    let from_file = args.new_passphrase_file.as_deref().map(read_passphrase);
    let from_file = from_file.transpose()?;
    let Some(kit) = args.kit.open()? else {
        return seal_file(args, &args.file.clone().unwrap_or_default(), from_file).await;
    };
    let recipients = &recipients(args, from_file).await?;
    let output = args.output.as_deref();
    let report = super::deliver(&args.region, &kit, KeyChange::Seal { recipients, output }).await?;
    let summary = report.steps.join("\n");
    say::answer(args.region.json, &json!({ "summary": summary }), || {
        report.steps.iter().for_each(|step| say!("{step}"));
        say!("The root key is sealed: a node that restarts must be unlocked.");
        say!("`meridian status` names each earlier key file that you must delete.");
        print_shares(args);
    });
    Ok(Remainder::conclude(&report.remainders)?)
}

async fn seal_file(
    args: &SealArgs,
    path: &Path,
    from_file: Option<Zeroizing<String>>,
) -> Result<(), Failure> {
    let file = FileProvider::new(path);
    let output = args.output.as_deref();
    let output = output.map(|path| ShareDirectory::check(path, &file));
    let output = output.transpose()?;
    let file = match (args.opener.open(file.clone()), &from_file) {
        // An interrupted run may already have sealed it for the new passphrase.
        (Err(error), Some(new)) => {
            let opened = file.opened_by(&Opener::Passphrase(new.clone()));
            opened.map_err(|_| error)?
        }
        (opened, _) => opened?,
    };
    let recipients = recipients(args, from_file).await?;
    let written = root_key::seal(&file, &recipients, output.as_ref())?;
    let answer = json!({ "file": path, "shares": written });
    say::answer(args.region.json, &answer, || {
        say!(
            "`{}` is sealed: put it on every node of the Region.",
            path.display()
        );
        for (_, secret) in &recipients.tokens {
            say!(
                "Token `{}` unlocks it with its key `{}`.",
                secret.token,
                secret.key
            );
        }
        say!(
            "Older copies can unlock the Region until you run `meridian root-key rotate` and `retire`."
        );
        print_shares(args);
    });
    Ok(())
}

async fn recipients(
    args: &SealArgs,
    from_file: Option<Zeroizing<String>>,
) -> Result<Recipients, Failure> {
    let passphrase = match (from_file, args.new_shares) {
        (Some(passphrase), _) => Some(passphrase),
        (None, Some(_)) => None,
        (None, None) if args.new_tokens.is_some() => None,
        (None, None) => {
            let typed = ask("New passphrase: ")?;
            if ask("Repeat it: ")? != typed {
                return Err(Failure::Mistyped);
            }
            Some(typed)
        }
    };
    let mut recipients = Recipients {
        passphrase,
        shares: args.new_shares,
        tokens: Vec::new(),
    };
    let tokens = args.new_tokens.as_deref().map(read_tokens).transpose()?;
    for token in tokens.iter().flatten() {
        kms_os::say_err!("Creating a key in token `{}`...", token.label);
        recipients
            .tokens
            .push(root_tokens::new_recipient(token).await?);
    }
    Ok(recipients)
}

fn print_shares(args: &SealArgs) {
    if let (Some(count), Some(output)) = (args.new_shares, &args.output) {
        say!(
            "Give each person one of the {} shares in `{}`, and delete them here: any {} unlock it.",
            count.made,
            output.display(),
            count.needed
        );
    }
}
