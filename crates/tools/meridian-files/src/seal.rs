//! Writing a message: one frame in memory at a time.
//!
//! ```text
//! regular = number:4  iv:12  data:frame  tag:16
//! final   = ffffffff  number:4  iv:12  n:4  data:n  tag:16       n < frame
//! footer  = n:2  signature
//! ```

use aws_lc_rs::{
    encoding::{AsBigEndian, EcPublicKeyCompressedBin},
    signature::{ECDSA_P384_SHA384_ASN1_SIGNING, EcdsaKeyPair, KeyPair},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use std::io::{self, Read, Write};

use crate::{
    MessageError,
    header::Header,
    suite::{Curve, MessageKey, Part, iv},
    transcript::Transcript,
};

/// Large enough that a frame's 32 bytes and its own call cost nothing.
pub(crate) const FRAME_BYTES: u32 = 64 << 10;
/// What says that a frame is the last one.
pub(crate) const LAST: [u8; 4] = [0xff; 4];
/// Signatures of P-384 in DER have 102 to 104 bytes. Writers of AWS repeat until it is this, and
/// there may be readers that rely on it.
const SIGNATURE_BYTES: usize = 103;
/// Two of five are of that length.
const MOST_SIGNATURES: usize = 100;

/// The key pair of one message.
pub(crate) struct Signer(EcdsaKeyPair);

impl Signer {
    pub(crate) fn generate() -> Option<Self> {
        EcdsaKeyPair::generate(&ECDSA_P384_SHA384_ASN1_SIGNING)
            .ok()
            .map(Self)
    }

    /// The compressed point in base64, as the context names it.
    pub(crate) fn public_key(&self) -> Option<String> {
        let point: EcPublicKeyCompressedBin<'_> = self.0.public_key().as_be_bytes().ok()?;
        Some(STANDARD.encode(point.as_ref()))
    }

    fn sign(&self, transcript: Transcript) -> Result<Vec<u8>, MessageError> {
        let digest = transcript.finish()?;
        for _ in 0..MOST_SIGNATURES {
            let signature = self.0.sign_digest(&digest);
            let signature =
                signature.map_err(|_| MessageError::Malformed("it cannot be signed"))?;
            if signature.as_ref().len() == SIGNATURE_BYTES {
                return Ok(signature.as_ref().to_vec());
            }
        }
        Err(MessageError::Malformed("it cannot be signed"))
    }
}

/// Everything that goes to the output is part of what is signed.
struct Signed<W> {
    output: W,
    transcript: Option<Transcript>,
}

impl<W: Write> Signed<W> {
    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        if let Some(transcript) = &mut self.transcript {
            transcript.update(bytes);
        }
        self.output.write_all(bytes)
    }
}

/// Writes the whole message. `progress` hears how many bytes of the input are in it.
pub(crate) fn seal(
    mut input: impl Read,
    output: impl Write,
    header: &Header,
    key: &MessageKey,
    signer: Option<&Signer>,
    mut progress: impl FnMut(u64),
) -> Result<(), MessageError> {
    let transcript = signer.map(|_| Curve::P384.transcript()).transpose()?;
    let mut out = Signed { output, transcript };
    let head = header.write()?;
    out.put(&head)?;
    out.put(&key.header_tag(&head)?)?;
    let mut frame = vec![0; header.frame_bytes as usize];
    let mut sealed_bytes = 0;
    // LAST is no number.
    for number in 1..u32::MAX {
        let length = fill(&mut input, &mut frame)?;
        sealed_bytes += length as u64;
        progress(sealed_bytes);
        if length == frame.len() {
            let tag = key.seal_frame(Part::Frame, number, &mut frame)?;
            out.put(&number.to_be_bytes())?;
            out.put(&iv(number))?;
            out.put(&frame)?;
            out.put(&tag)?;
            continue;
        }
        // Always shorter than the others, and empty if need be: readers of version 3 refuse a full
        // one.
        frame.truncate(length);
        let tag = key.seal_frame(Part::FinalFrame, number, &mut frame)?;
        out.put(&LAST)?;
        out.put(&number.to_be_bytes())?;
        out.put(&iv(number))?;
        out.put(&(length as u32).to_be_bytes())?;
        out.put(&frame)?;
        out.put(&tag)?;
        if let Some((signer, transcript)) = signer.zip(out.transcript.take()) {
            let signature = signer.sign(transcript)?;
            out.put(&(signature.len() as u16).to_be_bytes())?;
            out.put(&signature)?;
        }
        out.output.flush()?;
        return Ok(());
    }
    Err(MessageError::TooLong)
}

/// Fills the buffer as far as the input goes.
fn fill(input: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match input.read(rest) {
            Ok(0) => break,
            Ok(more) => filled += more,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}
