//! Root keys in a file: in clear, so that who reads it holds the Region; or sealed for a passphrase
//! or shares, so that somebody has to open it when a node starts. Does not back them up.

use kms_crypto::{RecipientId, RootKey, SealingKey};
use kms_types::Entropy;
use std::{
    fs::{self, File},
    io::{self, Read},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
};
use zeroize::Zeroizing;

use crate::{
    Opener, Recipients, RootKeyError, RootKeyProvider, RootKeys, Seal, TokenSecret, WrittenShare,
    file_format,
    sealed_format::{self, MOST_BYTES, SealedKeys},
};

/// Reads root keys from one file that only its owner may touch.
#[derive(Debug, Clone)]
pub struct FileProvider {
    path: PathBuf,
    /// What a sealed file lies under, once somebody has opened it.
    opened: Option<Arc<SealingKey>>,
}

enum Content {
    Clear(RootKeys),
    Sealed(SealedKeys),
}

/// Any permission of group or others.
const OTHERS: u32 = 0o077;
const GROUP_READ: u32 = 0o040;

impl FileProvider {
    /// A provider over an existing file; nothing is read yet.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self {
            path: path.into(),
            opened: None,
        }
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// True for a file that somebody has to open.
    pub fn is_sealed(&self) -> Result<bool, RootKeyError> {
        Ok(matches!(self.content()?, Content::Sealed(_)))
    }

    /// The tokens that it is sealed for.
    pub fn tokens(&self) -> Result<Vec<TokenSecret>, RootKeyError> {
        Ok(match self.content()? {
            Content::Clear(_) => Vec::new(),
            Content::Sealed(sealed) => sealed.tokens(),
        })
    }

    /// Returns `true` if the file is sealed for the set that `share` belongs to.
    pub fn is_sealed_for(&self, share: &WrittenShare) -> Result<bool, RootKeyError> {
        Ok(matches!(self.content()?, Content::Sealed(sealed) if sealed.is_sealed_for(share)))
    }

    /// The same file, open from now on, also after other keys are put into it. Nothing has to be
    /// opened in a clear one.
    pub fn opened_by(&self, opener: &Opener) -> Result<Self, RootKeyError> {
        let opened = match self.content()? {
            Content::Clear(_) => None,
            Content::Sealed(sealed) => {
                let opened = sealed.open_by(opener);
                Some(Arc::new(opened.ok_or_else(|| self.refused(opener))?))
            }
        };
        Ok(Self {
            path: self.path.clone(),
            opened,
        })
    }

    /// Seals the keys of the file for these recipients, and for no earlier ones. `keep` is given
    /// the shares, for the people who keep them. Unless it succeeds, the file stays as it was.
    pub fn seal<E: From<RootKeyError>>(
        &self,
        recipients: &Recipients,
        entropy: &mut dyn Entropy,
        keep: impl FnOnce(&[WrittenShare]) -> Result<(), E>,
    ) -> Result<(), E> {
        let (text, shares) = self.sealed_text(&self.root_keys()?, recipients, entropy)?;
        // First: with the file sealed and its shares lost, nobody could open it.
        keep(&shares)?;
        Ok(self.replace_text(text.as_bytes())?)
    }

    /// Like [`Self::create`] followed by [`Self::seal`], but the key is never on disk in clear.
    pub fn create_sealed<E: From<RootKeyError>>(
        &self,
        recipients: &Recipients,
        entropy: &mut dyn Entropy,
        keep: impl FnOnce(&[WrittenShare]) -> Result<(), E>,
    ) -> Result<RootKeys, E> {
        let keys = RootKeys::one(RootKey::generate(entropy));
        let (text, shares) = self.sealed_text(&keys, recipients, entropy)?;
        keep(&shares)?;
        kms_os::file::create(&self.path, text.as_bytes())
            .map_err(io_error("create", &self.path))?;
        Ok(keys)
    }

    fn sealed_text(
        &self,
        keys: &RootKeys,
        recipients: &Recipients,
        entropy: &mut dyn Entropy,
    ) -> Result<(String, Vec<WrittenShare>), RootKeyError> {
        let (seal, shares) = Seal::new(keys, recipients, &self.path, entropy)?;
        Ok((seal.text, shares))
    }

    /// Returns the seal of an opened file, or `None` for a clear one.
    fn own_seal(&self) -> Result<Option<(SealedKeys, Arc<SealingKey>)>, RootKeyError> {
        match (self.content()?, &self.opened) {
            (Content::Clear(_), _) => Ok(None),
            // The file may have been sealed anew since it was opened.
            (Content::Sealed(sealed), Some(under)) => match sealed.open(under) {
                Some(_) => Ok(Some((sealed, under.clone()))),
                None => Err(self.not_opened()),
            },
            (Content::Sealed(_), None) => Err(self.sealed()),
        }
    }

    /// Returns the content of a file that has `keys`, for the same recipients as this one.
    pub fn text_with(
        &self,
        keys: &RootKeys,
        entropy: &mut dyn Entropy,
    ) -> Result<Zeroizing<Vec<u8>>, RootKeyError> {
        self.text(self.own_seal()?, keys, entropy)
    }

    /// Writes `keys` to `path`, for the recipients of `seal` or else for those of this file.
    /// Returns that file, opened.
    pub fn write_to(
        &self,
        path: &Path,
        keys: &RootKeys,
        seal: Option<&Seal>,
        entropy: &mut dyn Entropy,
    ) -> Result<Self, RootKeyError> {
        let seal = match seal {
            Some(seal) => Some(seal.parse().ok_or_else(|| self.not_opened())?),
            None => self.own_seal()?,
        };
        let file = Self {
            path: path.to_owned(),
            opened: seal.as_ref().map(|(_, under)| under.clone()),
        };
        let text = file.text(seal, keys, entropy)?;
        kms_os::file::replace(path, &text).map_err(io_error("write", path))?;
        match file.root_keys()? == *keys {
            true => Ok(file),
            false => Err(file.unverified()),
        }
    }

    fn text(
        &self,
        seal: Option<(SealedKeys, Arc<SealingKey>)>,
        keys: &RootKeys,
        entropy: &mut dyn Entropy,
    ) -> Result<Zeroizing<Vec<u8>>, RootKeyError> {
        let Some((mut sealed, under)) = seal else {
            return Ok(keys.to_clear_text());
        };
        let replaced = sealed.replace(keys, &under, entropy);
        replaced.ok_or_else(|| self.not_opened())?;
        Ok(sealed.encode().into_bytes().into())
    }

    /// Writes a fresh root key to a new file, durably. Never overwrites: a lost root key loses its
    /// Region.
    pub fn create(
        path: impl Into<PathBuf>,
        entropy: &mut dyn Entropy,
    ) -> Result<Self, RootKeyError> {
        let path = path.into();
        let keys = RootKeys::one(RootKey::generate(entropy));
        let text = file_format::encode(&keys);
        kms_os::file::create(&path, &text).map_err(io_error("create", &path))?;
        kms_os::file::ignore_file_in_git(&path).map_err(io_error("have git ignore", &path))?;
        Ok(Self::new(path))
    }

    /// Puts a fresh root key in front of those in the file; its name. They stay until the Region is
    /// under the new one alone ([`Self::keep_only`]).
    pub fn add(&self, entropy: &mut dyn Entropy) -> Result<RecipientId, RootKeyError> {
        let keys = self.root_keys()?;
        if keys.iter().count() >= file_format::MOST_KEYS {
            return Err(RootKeyError::Full {
                path: self.path.clone(),
            });
        }
        let next = RootKey::generate(entropy);
        let name = next.recipient();
        self.replace(&keys.followed_by(next), entropy)?;
        Ok(name)
    }

    /// Removes the named keys from the file. Fails if none would remain.
    pub fn remove(
        &self,
        names: &[RecipientId],
        entropy: &mut dyn Entropy,
    ) -> Result<(), RootKeyError> {
        if names.is_empty() {
            return Ok(());
        }
        let kept = self.root_keys()?.without(names);
        self.replace(&kept.ok_or_else(|| self.unverified())?, entropy)
    }

    /// Removes the earlier root keys from the file. Fails unless `keep` is still the newest.
    pub fn keep_only(
        &self,
        keep: RecipientId,
        entropy: &mut dyn Entropy,
    ) -> Result<(), RootKeyError> {
        let keys = self.root_keys()?;
        if keys.newest().recipient() != keep {
            return Err(self.unverified());
        }
        self.replace(&keys.newest_alone(), entropy)
    }

    /// Other keys for whoever could read those before.
    fn replace(&self, keys: &RootKeys, entropy: &mut dyn Entropy) -> Result<(), RootKeyError> {
        self.replace_text(&self.text_with(keys, entropy)?)
    }

    fn sealed(&self) -> RootKeyError {
        RootKeyError::Sealed {
            path: self.path.clone(),
        }
    }

    fn not_opened(&self) -> RootKeyError {
        RootKeyError::NotOpened {
            path: self.path.clone(),
        }
    }

    /// Names the encoding if that may be why a passphrase did not open the file.
    fn refused(&self, opener: &Opener) -> RootKeyError {
        match opener {
            Opener::Passphrase(given) => kms_os::file::normalize_line(given)
                .map_or_else(RootKeyError::PassphraseEncoding, |_| self.not_opened()),
            Opener::Shares(_) | Opener::Token(_) => self.not_opened(),
        }
    }

    fn unverified(&self) -> RootKeyError {
        RootKeyError::Unverified {
            path: self.path.clone(),
        }
    }

    /// Replaces the file atomically, and reads it back.
    fn replace_text(&self, text: &[u8]) -> Result<(), RootKeyError> {
        kms_os::file::update(&self.path, text).map_err(io_error("replace", &self.path))?;
        match self.read()?.as_slice() == text {
            true => Ok(()),
            false => Err(self.unverified()),
        }
    }

    fn read(&self) -> Result<Zeroizing<Vec<u8>>, RootKeyError> {
        // Room for all of it from the start: a vector that grows leaves copies that nobody wipes.
        let mut text = Zeroizing::new(Vec::with_capacity(MOST_BYTES as usize + 1));
        open_checked(&self.path)?
            // One byte more, so that a longer file is seen as longer.
            .take(MOST_BYTES + 1)
            .read_to_end(&mut text)
            .map_err(io_error("read", &self.path))?;
        match text.len() as u64 <= MOST_BYTES {
            true => Ok(text),
            false => Err(self.malformed()),
        }
    }

    fn content(&self) -> Result<Content, RootKeyError> {
        let text = kms_os::file::normalize(&self.read()?).map_err(|cause| {
            let path = self.path.clone();
            RootKeyError::Encoding { path, cause }
        })?;
        let text = trim_lines(&text);
        let content = match std::str::from_utf8(&text) {
            Ok(sealed) if sealed.starts_with(sealed_format::HEADER) => {
                SealedKeys::decode(sealed).map(Content::Sealed)
            }
            _ => file_format::decode(&text).map(Content::Clear),
        };
        content.ok_or_else(|| self.malformed())
    }

    fn malformed(&self) -> RootKeyError {
        RootKeyError::Malformed {
            path: self.path.clone(),
            header: file_format::HEADER,
        }
    }
}

impl RootKeyProvider for FileProvider {
    fn root_keys(&self) -> Result<RootKeys, RootKeyError> {
        match (self.content()?, &self.opened) {
            (Content::Clear(keys), _) => Ok(keys),
            (Content::Sealed(sealed), Some(under)) => {
                sealed.open(under).ok_or_else(|| self.not_opened())
            }
            (Content::Sealed(_), None) => Err(self.sealed()),
        }
    }

    fn describe(&self) -> String {
        format!("file `{}`", self.path.display())
    }
}

/// Removes blank lines and the spaces around each line, and ends the last line.
fn trim_lines(text: &[u8]) -> Zeroizing<Vec<u8>> {
    let mut trimmed = Zeroizing::new(Vec::with_capacity(text.len() + 1));
    let lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    for line in lines.filter(|line| !line.is_empty()) {
        trimmed.extend_from_slice(line);
        trimmed.push(b'\n');
    }
    trimmed
}

/// Opens a regular file after the checks that keep a key from being read, or planted, by others.
fn open_checked(path: &Path) -> Result<File, RootKeyError> {
    let named = fs::symlink_metadata(path).map_err(io_error("find", path))?;
    // Before the open: opening a pipe would wait for its writer.
    if !fs::metadata(path)
        .map_err(io_error("find", path))?
        .is_file()
    {
        return Err(RootKeyError::NotAFile {
            path: path.to_owned(),
        });
    }
    let file = File::open(path).map_err(io_error("open", path))?;
    // The open file is judged and not the path, which may lead elsewhere by now.
    let opened = file.metadata().map_err(io_error("inspect", path))?;
    check_link(path, &named, &opened)?;
    check_mode(path, &opened)?;
    Ok(file)
}

/// A link may not lead to a file of another owner, such as one that its maker knows the content of.
fn check_link(
    path: &Path,
    named: &fs::Metadata,
    opened: &fs::Metadata,
) -> Result<(), RootKeyError> {
    let link_owner = named.uid();
    let file_owner = opened.uid();
    if named.is_symlink() && link_owner != file_owner {
        return Err(RootKeyError::ForeignLink {
            path: path.to_owned(),
            link_owner,
            file_owner,
        });
    }
    Ok(())
}

fn check_mode(path: &Path, opened: &fs::Metadata) -> Result<(), RootKeyError> {
    let mode = opened.mode() & 0o7777;
    // Kubernetes and systemd give a secret to a service as a file of root that its group can read.
    let is_provided = opened.uid() == 0 && !rustix::process::geteuid().is_root();
    let allowed = if is_provided { GROUP_READ } else { 0 };
    if mode & OTHERS & !allowed != 0 {
        return Err(RootKeyError::OpenToOthers {
            path: path.to_owned(),
            mode,
        });
    }
    Ok(())
}

fn io_error<'a>(action: &'static str, path: &'a Path) -> impl Fn(io::Error) -> RootKeyError + 'a {
    move |source| RootKeyError::Io {
        action,
        path: path.to_owned(),
        source,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seeded::Seeded;
    use kms_crypto::ShareCount;
    use std::os::unix::fs::{PermissionsExt, chown, symlink};

    fn created(directory: &Path) -> FileProvider {
        FileProvider::create(directory.join("root.key"), &mut Seeded::new(1)).unwrap()
    }

    #[test]
    fn created_key_is_read_back_and_its_file_is_private() {
        let directory = tempfile::tempdir().unwrap();
        let provider = created(directory.path());
        assert_eq!(fs::metadata(&provider.path).unwrap().mode() & 0o7777, 0o600);
        let again = FileProvider::new(&provider.path);
        assert_eq!(provider.root_keys().unwrap(), again.root_keys().unwrap());
        assert!(provider.describe().contains("root.key"));
    }

    #[test]
    fn a_new_key_comes_in_front_and_the_earlier_ones_stay_until_they_are_dropped() {
        let directory = tempfile::tempdir().unwrap();
        let provider = created(directory.path());
        let link = directory.path().join("link");
        symlink(&provider.path, &link).unwrap();
        let entropy = &mut Seeded::new(3);
        let first = provider.root_keys().unwrap();
        let added = FileProvider::new(&link).add(entropy).unwrap();
        let both = provider.root_keys().unwrap();
        assert_eq!(both.newest().recipient(), added);
        assert!(both.find(first.newest().recipient()).is_some());
        assert_eq!(fs::metadata(&provider.path).unwrap().mode() & 0o7777, 0o600);
        let earlier = provider.keep_only(first.newest().recipient(), entropy);
        assert!(matches!(earlier, Err(RootKeyError::Unverified { .. })));
        provider.keep_only(added, entropy).unwrap();
        assert_eq!(provider.root_keys().unwrap(), both.newest_alone());
        assert!(link.is_symlink());
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
        for _ in 1..file_format::MOST_KEYS {
            provider.add(entropy).unwrap();
        }
        assert!(matches!(
            provider.add(entropy),
            Err(RootKeyError::Full { .. })
        ));
    }

    #[test]
    fn a_sealed_file_opens_for_its_recipients_and_takes_other_keys() {
        let directory = tempfile::tempdir().unwrap();
        let provider = created(directory.path());
        let entropy = &mut Seeded::new(3);
        let keys = provider.root_keys().unwrap();
        let passphrase = |text: &str| Some(Zeroizing::new(text.to_owned()));
        let recipients = |passphrase| Recipients {
            tokens: Vec::new(),
            passphrase,
            shares: None,
        };
        let no_shares = |shares: &[WrittenShare]| {
            assert!(shares.is_empty());
            Ok::<_, RootKeyError>(())
        };
        let nobody = provider.seal(&recipients(None), entropy, no_shares);
        assert!(matches!(nobody, Err(RootKeyError::NoRecipient { .. })));
        let sealed = provider.seal(&recipients(passphrase("one")), entropy, no_shares);
        assert!(sealed.is_ok() && provider.is_sealed().unwrap());
        assert_eq!(fs::metadata(&provider.path).unwrap().mode() & 0o7777, 0o600);
        let closed = provider.root_keys();
        assert!(matches!(closed, Err(RootKeyError::Sealed { .. })));
        let open = |text| provider.opened_by(&Opener::Passphrase(passphrase(text).unwrap()));
        let wrong = open("two");
        assert!(matches!(wrong, Err(RootKeyError::NotOpened { .. })));
        let opened = open("one").unwrap();
        assert_eq!(opened.root_keys().unwrap(), keys);
        // Another key lies under the same passphrase, and whoever has the file open goes on.
        let added = opened.add(entropy).unwrap();
        let both = opened.root_keys().unwrap();
        assert_eq!(both.newest().recipient(), added);
        assert_eq!(open("one").unwrap().root_keys().unwrap(), both);
        opened
            .seal(&recipients(passphrase("two")), entropy, no_shares)
            .unwrap();
        assert!(open("one").is_err());
        assert_eq!(open("two").unwrap().root_keys().unwrap(), both);
    }

    #[test]
    fn a_file_that_was_sealed_with_a_byte_order_mark_or_a_carriage_return_still_opens() {
        let directory = tempfile::tempdir().unwrap();
        let provider = created(directory.path());
        let keys = provider.root_keys().unwrap();
        for (sealed_with, typed) in [("\u{feff}one\r", "one"), ("o\r\nne", "o\r\nne")] {
            let recipients = Recipients {
                passphrase: Some(sealed_with.to_owned().into()),
                ..Recipients::default()
            };
            let (sealed, ..) = SealedKeys::seal(&keys, &recipients, &mut Seeded::new(3)).unwrap();
            fs::write(&provider.path, sealed.encode()).unwrap();
            for given in [sealed_with, typed] {
                let opened = provider.opened_by(&Opener::Passphrase(given.to_owned().into()));
                assert_eq!(opened.unwrap().root_keys().unwrap(), keys, "{given:?}");
            }
        }
    }

    #[test]
    fn a_file_whose_shares_are_not_kept_stays_as_it_was() {
        let directory = tempfile::tempdir().unwrap();
        let provider = created(directory.path());
        let before = fs::read(&provider.path).unwrap();
        let recipients = Recipients {
            tokens: Vec::new(),
            passphrase: None,
            shares: Some(ShareCount { needed: 2, made: 3 }),
        };
        let disk_full = |shares: &[WrittenShare]| {
            assert_eq!(shares.len(), 3);
            let error = io::Error::from(io::ErrorKind::StorageFull);
            Err(io_error("write", directory.path())(error))
        };
        let entropy = &mut Seeded::new(3);
        let sealed = provider.seal(&recipients, entropy, disk_full);
        assert!(matches!(sealed, Err(RootKeyError::Io { .. })));
        assert_eq!(fs::read(&provider.path).unwrap(), before);
    }

    #[test]
    fn create_never_overwrites() {
        let directory = tempfile::tempdir().unwrap();
        let provider = created(directory.path());
        let before = fs::read(&provider.path).unwrap();
        let refused = FileProvider::create(&provider.path, &mut Seeded::new(2));
        assert!(matches!(
            refused,
            Err(RootKeyError::Io {
                action: "create",
                ..
            })
        ));
        assert_eq!(fs::read(&provider.path).unwrap(), before);
    }

    #[test]
    fn file_open_to_others_is_refused_with_the_command_that_helps() {
        let directory = tempfile::tempdir().unwrap();
        let provider = created(directory.path());
        for mode in [0o640, 0o604, 0o610, 0o602, 0o777] {
            fs::set_permissions(&provider.path, fs::Permissions::from_mode(mode)).unwrap();
            let message = provider.root_keys().unwrap_err().to_string();
            assert!(
                message.contains(&format!("chmod 600 {}", provider.path.display())),
                "{message}"
            );
            assert!(message.contains(&format!("mode {mode:04o}")), "{message}");
        }
        fs::set_permissions(&provider.path, fs::Permissions::from_mode(0o400)).unwrap();
        assert!(provider.root_keys().is_ok());
    }

    #[test]
    fn missing_files_directories_and_malformed_files_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("none");
        assert!(matches!(
            FileProvider::new(&path).root_keys(),
            Err(RootKeyError::Io { .. })
        ));
        assert!(matches!(
            FileProvider::new(directory.path()).root_keys(),
            Err(RootKeyError::NotAFile { .. })
        ));
        fs::write(&path, vec![b'a'; 1 << 20]).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        assert!(matches!(
            FileProvider::new(&path).root_keys(),
            Err(RootKeyError::Malformed { .. })
        ));
    }

    #[test]
    fn device_is_not_a_file() {
        assert!(matches!(
            FileProvider::new("/dev/zero").root_keys(),
            Err(RootKeyError::NotAFile { .. })
        ));
    }

    #[test]
    fn link_to_an_own_file_is_followed_and_to_a_foreign_file_refused() {
        let directory = tempfile::tempdir().unwrap();
        let provider = created(directory.path());
        let link = directory.path().join("link");
        symlink(&provider.path, &link).unwrap();
        assert!(FileProvider::new(&link).root_keys().is_ok());
        // Only root can give a file away; elsewhere the first half is all that can be shown.
        if chown(&provider.path, Some(12_345), None).is_ok() {
            assert!(matches!(
                FileProvider::new(&link).root_keys(),
                Err(RootKeyError::ForeignLink { .. })
            ));
        }
    }
}
