//! What is typed, and the order in which things are done.

use clap::Args;
use kms_client::{AwsEnvironment, read_endpoint};
use kms_os::{signal::Interrupt, span::Span, system::OsEntropy};
use kms_types::Entropy;
use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs::{File, Metadata},
    io::{self, BufReader, Read},
    os::{fd::AsFd, unix::ffi::OsStrExt},
    path::{Path, PathBuf},
};
use tokio::task::spawn_blocking;

use crate::{
    Error, MessageError,
    header::{Context, Header, PUBLIC_KEY, RESERVED},
    keys::Keys,
    open::Opened,
    output::Output,
    progress::Progress,
    seal::{FRAME_BYTES, Signer, seal},
    suite::{ID_BYTES, MessageKey, Suite},
};

/// What is put behind the name of an encrypted file, as `aws-encryption-cli` does.
const SUFFIX: &str = ".encrypted";
const BUFFER_BYTES: usize = 1 << 20;

/// Examples of `encrypt`.
pub const ENCRYPT_EXAMPLES: &str = "Examples:
  meridian encrypt ledger.db --key alias/files                          writes ledger.db.encrypted
  meridian encrypt ledger.db --key arn:aws:kms:us-east-1:... --key arn:aws:kms:eu-west-1:...
  tar c data | meridian encrypt --key alias/files --context of=backup --output data.tar.encrypted
The endpoint and credentials are resolved as in the AWS CLI: AWS_ENDPOINT_URL_KMS, AWS_REGION, AWS_ACCESS_KEY_ID,
AWS_PROFILE and so on; `eval \"$(meridian local env)\"` sets them for a local cluster.";

/// Examples of `decrypt`.
pub const DECRYPT_EXAMPLES: &str = "Examples:
  meridian decrypt ledger.db.encrypted --key alias/files                writes ledger.db
  meridian decrypt data.tar.encrypted --any-key --context of=backup --output - | tar x
Trust data on standard output only after the command succeeds: the signature is verified last.";

/// Flags of `encrypt`.
#[derive(Debug, Args)]
pub struct EncryptArgs {
    /// The key ARN, ID or alias. If repeated, any one of the keys can decrypt the file.
    #[arg(long, required = true, value_name = "KEY")]
    key: Vec<String>,
    /// Do not sign the file. Anyone who can decrypt it can then also forge its contents.
    #[arg(long)]
    no_signature: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// Flags of `decrypt`.
#[derive(Debug, Args)]
pub struct DecryptArgs {
    /// The ARN, ID or alias of the key to decrypt with. Any replica of a multi-Region key works.
    #[arg(long, value_name = "KEY")]
    key: Vec<String>,
    /// Decrypt with any key listed in the file.
    #[arg(long, conflicts_with = "key")]
    any_key: bool,
    /// Also decrypt format version 1. It has no key commitment, so its writer could have made it
    /// decrypt to different contents under different keys.
    #[arg(long)]
    allow_uncommitted: bool,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
struct CommonArgs {
    /// The input file. Defaults to standard input.
    #[arg(value_name = "FILE", default_value = "-", hide_default_value = true)]
    input: PathBuf,
    /// The output file, or `-` for standard output [default: next to the input file].
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Replace the output if it exists; write into it if it is a pipe or a device.
    #[arg(long, short)]
    force: bool,
    /// An encryption context pair, stored unencrypted in the file and visible to key policies and
    /// the audit log. `decrypt` verifies that the file has it, and also needs the pairs of a
    /// required encryption context, which a file does not store. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = read_pair)]
    context: Vec<(String, String)>,
    /// The KMS endpoint, for all Regions or for one. May be repeated.
    #[arg(long, value_name = "[REGION=]URL", value_parser = read_endpoint)]
    endpoint: Vec<(Option<String>, String)>,
    /// How long to wait for KMS when it does not respond. A request is sent again after a third
    /// of this time.
    #[arg(long, value_name = "TIME", default_value = "9s")]
    timeout: Span,
}

fn read_pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, _)) if name.starts_with(RESERVED) => {
            Err(format!("names that begin with `{RESERVED}` are reserved"))
        }
        Some((name, value)) if !name.is_empty() && !value.is_empty() => {
            Ok((name.to_owned(), value.to_owned()))
        }
        _ => Err("expected NAME=VALUE".to_owned()),
    }
}

/// Runs `encrypt`.
pub async fn encrypt(args: EncryptArgs, environment: AwsEnvironment) -> Result<(), Error> {
    let common = args.common;
    let mut beside = common.input.clone().into_os_string();
    beside.push(SUFFIX);
    let input = Input::open(&common.input)?;
    // Before KMS is asked: the easiest to mend comes first.
    let output = common.open_output(Some(beside.into()), &input)?;
    let signer = match args.no_signature {
        true => None,
        false => {
            Some(Signer::generate().ok_or(Error::Process("cannot generate a signing key pair"))?)
        }
    };
    let mut context: BTreeMap<String, String> = common.context.iter().cloned().collect();
    if let Some(signer) = &signer {
        let public_key = signer.public_key();
        let public_key = public_key.ok_or(Error::Process("cannot generate a signing key pair"))?;
        context.insert(PUBLIC_KEY.to_owned(), public_key);
    }
    let keys = common.keys(environment);
    let (data_key, wrapped) = input
        .unless_interrupted(keys.generate(&args.key, &context))
        .await?;
    let mut id = vec![0; ID_BYTES];
    OsEntropy.fill(&mut id);
    let suite = match signer {
        Some(_) => Suite::Signed,
        None => Suite::Unsigned,
    };
    let name = common.input.display().to_string();
    let refused = move |source| Error::Message { name, source };
    run(input, move |mut input| {
        let mut output = output;
        let mut progress = Progress::of(input.whole_bytes);
        let (key, commitment) = match MessageKey::derive(&data_key, suite, &id) {
            Ok(derived) => derived,
            Err(error) => return Err(refused(error)),
        };
        let header = Header {
            suite,
            id,
            context,
            keys: wrapped,
            frame_bytes: FRAME_BYTES,
            commitment,
        };
        let told = |bytes| progress.tell(bytes);
        seal(
            &mut input,
            &mut output,
            &header,
            &key,
            signer.as_ref(),
            told,
        )
        .map_err(refused)?;
        drop(progress);
        output.finish()
    })
    .await
}

/// Runs `decrypt`.
pub async fn decrypt(args: DecryptArgs, environment: AwsEnvironment) -> Result<(), Error> {
    let common = args.common;
    if args.key.is_empty() && !args.any_key {
        return Err(Error::NoKey);
    }
    let name = common.input.display().to_string();
    let stem = common
        .input
        .as_os_str()
        .as_bytes()
        .strip_suffix(SUFFIX.as_bytes());
    // `-.encrypted` is decrypted into the file `-`, not to standard output.
    let beside = stem.map(|stem| match stem {
        b"-" => PathBuf::from("./-"),
        stem => OsStr::from_bytes(stem).into(),
    });
    let mut input = Input::open(&common.input)?;
    let output = common.open_output(beside, &input)?;
    let refused = move |source| Error::Message { name, source };
    let (header, authentication) = match Header::read(&mut input) {
        Ok(read) => read,
        Err(error) => return Err(refused(error)),
    };
    if !header.suite.is_committing() && !args.allow_uncommitted {
        return Err(refused(MessageError::Uncommitted));
    }
    let keys = common.keys(environment);
    let allowed = (!args.any_key).then_some(args.key.as_slice());
    let mut required: Context = common.context.iter().cloned().collect();
    required.retain(|name, _| !header.context.contains_key(name));
    let mut data_key = input
        .unless_interrupted(keys.open(&header, &required, allowed))
        .await;
    if matches!(data_key, Err(Error::ContextMismatch(_))) && !required.is_empty() {
        // If the key decrypts without these pairs, the check below names the one that is absent.
        required.clear();
        data_key = input
            .unless_interrupted(keys.open(&header, &required, allowed))
            .await;
    }
    let opened = match Opened::new(&header, &authentication, &required, &data_key?) {
        Ok(opened) => opened,
        Err(error) => return Err(refused(error)),
    };
    // Now that it is proven.
    for (name, value) in &common.context {
        if header.context.get(name).or(required.get(name)) != Some(value) {
            return Err(Error::OtherContext(format!("{name}={value}")));
        }
    }
    run(input, move |mut input| {
        let mut output = output;
        let mut progress = Progress::of(input.whole_bytes);
        let told = |bytes| progress.tell(bytes);
        opened
            .body(&mut input, &mut output, told)
            .map_err(refused)?;
        drop(progress);
        output.finish()
    })
    .await
}

impl CommonArgs {
    fn keys(&self, environment: AwsEnvironment) -> Keys {
        Keys::new(
            environment,
            self.endpoint.iter().cloned().collect(),
            std::time::Duration::from_millis(self.timeout.as_ms()),
        )
    }

    fn open_output(&self, beside: Option<PathBuf>, input: &Input) -> Result<Output, Error> {
        let is_piped = self.input == Path::new("-");
        let beside = beside.filter(|_| !is_piped);
        let path = self.output.clone().or(beside).ok_or(Error::NoOutput)?;
        Output::open(&path, self.force, &input.metadata)
    }
}

/// What is read, until somebody stops it.
struct Input {
    source: BufReader<File>,
    metadata: Metadata,
    whole_bytes: Option<u64>,
    interrupt: Interrupt,
}

impl Input {
    async fn unless_interrupted<T>(
        &self,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let result = self.interrupt.unless_interrupted(request).await;
        result.unwrap_or(Err(Error::Process("stopped by Ctrl-C")))
    }

    fn open(path: &Path) -> Result<Self, Error> {
        let failed = Error::file(path);
        let file = match path == Path::new("-") {
            true => io::stdin().as_fd().try_clone_to_owned().map(File::from),
            false => File::open(path),
        };
        let file = file.map_err(&failed)?;
        let metadata = file.metadata().map_err(&failed)?;
        if metadata.is_dir() {
            return Err(failed(io::ErrorKind::IsADirectory.into()));
        }
        Ok(Self {
            source: BufReader::with_capacity(BUFFER_BYTES, file),
            whole_bytes: metadata.is_file().then_some(metadata.len()),
            metadata,
            // Before the output is created, so that no interruption leaves it behind.
            interrupt: Interrupt::catch().map_err(&failed)?,
        })
    }
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(buffer)?;
        // Checked after reading: Ctrl-C also ends the writer of a pipe, which looks like the end
        // of a complete input.
        match self.interrupt.has_happened() {
            true => Err(io::Error::other("stopped by Ctrl-C")),
            false => Ok(count),
        }
    }
}

/// Runs the blocking part of a command. An interruption makes its input fail.
async fn run(
    input: Input,
    work: impl FnOnce(Input) -> Result<(), Error> + Send + 'static,
) -> Result<(), Error> {
    let done = spawn_blocking(move || work(input)).await;
    done.unwrap_or(Err(Error::Process(
        "the worker thread stopped unexpectedly",
    )))
}
