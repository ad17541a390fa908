//! `meridian hsm check`: reports which features a PKCS#11 token supports (docs/operate/hsms.md).

use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use kms_node::{config::RootTokenConfig, keys::root_tokens};
use kms_os::{say, system::OsEntropy};
use kms_pkcs11::{Feature, Support, TokenError};
use kms_types::Entropy;
use serde_json::json;
use std::{collections::BTreeMap, path::PathBuf};

/// Commands of `meridian hsm`.
#[derive(Debug, Subcommand)]
pub enum HsmCommand {
    /// Find out whether a token can hold a root key or a custom key store.
    #[command(after_help = "Examples:
  meridian hsm check --module /usr/lib/softhsm/libsofthsm2.so --label keys --pin-file keys.pin
  meridian hsm check --module libtpm2_pkcs11.so.1 --label tpm --pin-variable PIN --feature root-key
The check creates a temporary key for each feature, uses it and destroys it. It passes if at
least one feature is supported.")]
    Check(CheckArgs),
}

/// Flags of `hsm check`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("pin").required(true)))]
pub struct CheckArgs {
    /// The vendor's PKCS#11 library.
    #[arg(long, value_name = "FILE")]
    module: PathBuf,
    /// The token's label.
    #[arg(long)]
    label: String,
    /// The token's slot, if several tokens have that label.
    #[arg(long, value_name = "N")]
    slot: Option<u64>,
    /// A file with the user's PIN.
    #[arg(long, value_name = "FILE", group = "pin")]
    pin_file: Option<PathBuf>,
    /// An environment variable with the user's PIN.
    #[arg(long, value_name = "NAME", group = "pin")]
    pin_variable: Option<String>,
    /// Check only this feature.
    #[arg(long, value_enum, ignore_case = true)]
    feature: Option<FeatureArg>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum FeatureArg {
    KeyStore,
    RootKey,
}

/// Why `hsm check` fails.
#[derive(Debug, thiserror::Error)]
pub enum HsmError {
    /// The module has no token with the label.
    #[error("the module has no token `{0}`; `pkcs11-tool --module FILE -T` lists its tokens")]
    NoToken(String),
    /// The module did not load, or the login failed.
    #[error("cannot log in to the token, so nothing was checked")]
    Login(#[source] TokenError),
    /// The token failed during a check.
    #[error("a check did not finish; make sure that the device is reachable, and try again")]
    Unchecked,
    /// No feature works.
    #[error("the token supports none of the features that were checked")]
    Unsupported,
}

/// Runs the command.
pub async fn run(HsmCommand::Check(args): HsmCommand) -> Result<(), HsmError> {
    let config = RootTokenConfig {
        module: args.module,
        label: args.label,
        slot: args.slot,
        pin_file: args.pin_file,
        pin_variable: args.pin_variable,
        pin_generation: 0,
    };
    let token = root_tokens::logged_in(&config)
        .await
        .map_err(|error| match error {
            TokenError::NoToken => HsmError::NoToken(config.label.clone()),
            error => HsmError::Login(error),
        })?;
    let mut features = BTreeMap::new();
    // A check must end, so that it deletes its key.
    let interrupt = kms_os::signal::Interrupt::catch().map_err(|_| HsmError::Unchecked)?;
    for (arg, feature, name) in [
        (FeatureArg::KeyStore, Feature::KeyStore, "key-store"),
        (FeatureArg::RootKey, Feature::RootKey, "root-key"),
    ] {
        if interrupt.has_happened() {
            return Err(HsmError::Unchecked);
        }
        if args.feature.is_none_or(|only| only == arg) {
            let suffix = (&mut OsEntropy as &mut dyn Entropy).array::<8>();
            let key = format!("meridian-check-{}", hex::encode(suffix));
            kms_os::say_err!("Checking {name} with the temporary key `{key}`...");
            features.insert(name, token.check(feature, &key).await);
        }
    }
    say::answer(
        args.json,
        &json!({ "token": config.label, "features": features }),
        || {
            for (name, support) in &features {
                match support {
                    Support::Supported(mechanisms) => say!("{name}: supported, using {mechanisms}"),
                    Support::Unsupported(reason) => say!("{name}: not supported: {reason}"),
                    Support::Unchecked(reason) => say!("{name}: could not be checked: {reason}"),
                }
            }
        },
    );
    let mut verdict = Err(HsmError::Unsupported);
    for support in features.values() {
        match support {
            Support::Supported(_) => verdict = Ok(()),
            Support::Unsupported(_) => {}
            Support::Unchecked(_) => return Err(HsmError::Unchecked),
        }
    }
    verdict
}
