//! Reading a message. No byte leaves before its tag is good, and the last frame only after the
//! signature.

use aws_lc_rs::signature::UnparsedPublicKey;
use base64::{Engine, engine::general_purpose::STANDARD};
use std::io::{Read, Write};

use crate::{
    MessageError,
    header::{Context, Header, HeaderAuthentication, PUBLIC_KEY, read_exact, serialize_context},
    seal::LAST,
    suite::{IV_BYTES, MessageKey, Part, Suite, TAG_BYTES, iv},
    transcript::Transcript,
};

/// A frame, or a non-framed body, is held in memory until its tag is verified.
const MAX_PART_BYTES: u64 = 1 << 30;

/// A message whose header is proven.
pub(crate) struct Opened {
    key: MessageKey,
    suite: Suite,
    frame_bytes: u32,
    /// What the signature covers so far, and the key that it is checked with.
    signature: Option<(Transcript, UnparsedPublicKey<Vec<u8>>)>,
}

impl Opened {
    /// `required` has the pairs of the encryption context that the header does not store.
    pub(crate) fn new(
        header: &Header,
        authentication: &HeaderAuthentication,
        required: &Context,
        data_key: &[u8],
    ) -> Result<Self, MessageError> {
        let Header {
            suite,
            id,
            commitment,
            ..
        } = header;
        let key = MessageKey::committed(data_key, *suite, id, commitment)?;
        let covered = [
            authentication.body.as_slice(),
            &serialize_context(required)?,
        ]
        .concat();
        key.check_header(&covered, authentication.iv, authentication.tag)?;
        let signature = match header.context.get(PUBLIC_KEY).zip(suite.curve()) {
            Some((public_key, curve)) => {
                let public_key = STANDARD.decode(public_key);
                let public_key = public_key
                    .map_err(|_| MessageError::Malformed("its public key is not base64"))?;
                let mut transcript = curve.transcript()?;
                transcript.update(&authentication.whole);
                Some((
                    transcript,
                    UnparsedPublicKey::new(curve.algorithm(), public_key),
                ))
            }
            None => None,
        };
        Ok(Self {
            key,
            suite: *suite,
            frame_bytes: header.frame_bytes,
            signature,
        })
    }

    /// Writes the content. What is written before an error must not be used.
    pub(crate) fn body(
        mut self,
        mut input: impl Read,
        mut output: impl Write,
        mut progress: impl FnMut(u64),
    ) -> Result<(), MessageError> {
        let mut sealed = Vec::new();
        let mut opened_bytes = 0;
        for expected in 1..u32::MAX {
            let (part, iv, length) = self.part_header(&mut input, expected)?;
            if length > MAX_PART_BYTES {
                return Err(MessageError::PartTooLong {
                    length,
                    max: MAX_PART_BYTES,
                });
            }
            // The length is not authenticated yet, so the buffer grows only with the input.
            let with_tag = length + TAG_BYTES as u64;
            sealed.clear();
            if input.by_ref().take(with_tag).read_to_end(&mut sealed)? as u64 != with_tag {
                return Err(MessageError::Truncated);
            }
            self.cover(&sealed);
            let data = self.key.open_frame(part, expected, iv, &mut sealed)?;
            if part != Part::Frame {
                self.finish(input)?;
                output.write_all(data)?;
                output.flush()?;
                progress(opened_bytes + data.len() as u64);
                return Ok(());
            }
            output.write_all(data)?;
            opened_bytes += data.len() as u64;
            progress(opened_bytes);
        }
        Err(MessageError::TooLong)
    }

    /// Reads the kind, the IV and the length of the part with the number `expected`.
    fn part_header(
        &mut self,
        input: &mut impl Read,
        expected: u32,
    ) -> Result<(Part, [u8; IV_BYTES], u64), MessageError> {
        let (part, number) = match self.frame_bytes {
            0 => (Part::SingleBlock, expected.to_be_bytes()),
            _ => match self.take(input)? {
                LAST => (Part::FinalFrame, self.take(input)?),
                number => (Part::Frame, number),
            },
        };
        let stored_iv = self.take(input)?;
        // The earliest writers of version 1 used random IVs.
        if number != expected.to_be_bytes()
            || self.suite.is_committing() && stored_iv != iv(expected)
        {
            return Err(MessageError::Malformed("its frames are not in order"));
        }
        let length = match part {
            Part::Frame => self.frame_bytes.into(),
            Part::SingleBlock => u64::from_be_bytes(self.take(input)?),
            Part::FinalFrame => match u32::from_be_bytes(self.take(input)?) {
                length if length <= self.frame_bytes => length.into(),
                _ => return Err(MessageError::Malformed("its last frame is too long")),
            },
        };
        Ok((part, stored_iv, length))
    }

    fn take<const N: usize>(&mut self, input: &mut impl Read) -> Result<[u8; N], MessageError> {
        let mut bytes = [0; N];
        read_exact(input, &mut bytes)?;
        self.cover(&bytes);
        Ok(bytes)
    }

    fn cover(&mut self, bytes: &[u8]) {
        if let Some((transcript, _)) = &mut self.signature {
            transcript.update(bytes);
        }
    }

    /// The signature, and that nothing follows.
    fn finish(&mut self, mut input: impl Read) -> Result<(), MessageError> {
        if let Some((transcript, public_key)) = self.signature.take() {
            let mut length = [0; 2];
            read_exact(&mut input, &mut length)?;
            let mut signature = vec![0; usize::from(u16::from_be_bytes(length))];
            read_exact(&mut input, &mut signature)?;
            public_key
                .verify_digest(&transcript.finish()?, &signature)
                .map_err(|_| MessageError::Changed("its signature is invalid"))?;
        }
        match input.read(&mut [0])? {
            0 => Ok(()),
            _ => Err(MessageError::Malformed("trailing bytes after the message")),
        }
    }
}
