//! Messages of others, and what is left of one that somebody has changed.

use aws_lc_rs::rand;
use std::collections::BTreeMap;

use crate::{
    MessageError,
    header::{Header, KMS, PUBLIC_KEY, WrappedKey},
    open::Opened,
    seal::{Signer, seal},
    suite::{MessageKey, Suite},
};

/// Written by AWS's SDK for Python 3.3.1: suite 0478, `Meridian` in one frame.
const UNSIGNED: &str = "\
    020478def53fb12d897456d1fb860f648c585ac5073cf2df8a7f0800ed4536cd2ba5dd001100010007707572\
    706f7365000464656d6f000100076578616d706c6500196b656b2d31000000800000000c94be30ce8234d5f7\
    fa85224300300ffad74a4c9b71e70adc51ea6106f2b3da0b6c0633925c49afbbefeb9f50f0ee0e24b5ee9a56\
    2afbd2772ea95306a7030200001000a7cd07cd6d1b840c44fa655b283223e0bccd516cbf195fcc83a88bda2b\
    fb1d8137823400f8f0e41d86c9f1b27d661e8effffffff00000001000000000000000000000001000000083c\
    a104cb1850f2ff6a6187ef8ca9b48c67f8673f9cb6eedb\
";
const UNSIGNED_KEY: &str = "6e365ac08b528f9f7ea7dd73d17f0c6bb22d4acb916fd12c221c697ed8a11039";
/// Opened by AWS's SDK for Python: suite 0578, frames of 8 bytes, `8 bytes!` and an empty last
/// frame.
const SIGNED: &str = "\
    0205782222222222222222222222222222222222222222222222222222222222222222005f00010015617773\
    2d63727970746f2d7075626c69632d6b657900444135795168306a3670726f4441555a765a76537551784a65\
    3048713272746163577232787138594c4a352b742b6a796c7a6a463378536f6d527a766341346e4537513d3d\
    000100076578616d706c6500196b656b2d31000000800000000c3333333333333333333333330030540191fb\
    70b108f4345015f8a6716aa30030c70973e1b9d5673132c99508aa2d39a273a02b8534cf1588b7024bc50155\
    0200000008a53c46bcc6eaaddad832e89ef968ee154013c0fbc76dfbe852ddf0ce2cf0a4088c3069b175538c\
    08aad2bc2be1d3f7f900000001000000000000000000000001fa446a9e8dbbdce986c25929f618a71f2a510b\
    b7f5718051ffffffff000000020000000000000000000000020000000089a3f84ef20bbb20c0727febdcc03e\
    1d00683066023100caa40433a38c273d3eecd9e41585c8e563c83348a68fb0e68bd7247857a039dbef77aca9\
    48bbb565a342eb10a55a411b023100f3b35640fd73595ec4277d8e2d8915cfa50aae78c71f2df3b3b16def31\
    3cf53ebcb06dffb4d39700998dda78db3c8891\
";

fn open(message: &[u8], data_key: &[u8; 32]) -> Result<Vec<u8>, MessageError> {
    let mut input = message;
    let (header, authentication) = Header::read(&mut input)?;
    let opened = Opened::new(&header, &authentication, &BTreeMap::new(), data_key)?;
    let mut content = Vec::new();
    opened.body(input, &mut content, |_| {})?;
    Ok(content)
}

fn write(content: &[u8], suite: Suite, frame_bytes: u32, data_key: &[u8; 32]) -> Vec<u8> {
    let signer = (suite == Suite::Signed).then(|| Signer::generate().unwrap());
    let mut context = BTreeMap::from([("purpose".to_owned(), "test".to_owned())]);
    if let Some(signer) = &signer {
        context.insert(PUBLIC_KEY.to_owned(), signer.public_key().unwrap());
    }
    let mut id = vec![0; 32];
    rand::fill(&mut id).unwrap();
    let (key, commitment) = MessageKey::derive(data_key, suite, &id).unwrap();
    let header = Header {
        suite,
        id,
        context,
        keys: vec![WrappedKey {
            provider: KMS.to_owned(),
            info: "arn:aws:kms:us-east-1:000000000000:key/1".to_owned(),
            wrapped: vec![1; 180],
        }],
        frame_bytes,
        commitment,
    };
    let mut message = Vec::new();
    seal(
        content,
        &mut message,
        &header,
        &key,
        signer.as_ref(),
        |_| {},
    )
    .unwrap();
    message
}

#[test]
fn messages_of_awss_sdk_open() {
    let key: [u8; 32] = hex::decode(UNSIGNED_KEY).unwrap().try_into().unwrap();
    let unsigned = hex::decode(UNSIGNED).unwrap();
    assert_eq!(open(&unsigned, &key).unwrap(), b"Meridian");
    let signed = hex::decode(SIGNED).unwrap();
    assert_eq!(open(&signed, &[0x11; 32]).unwrap(), b"8 bytes!");
    assert!(matches!(
        open(&signed, &[0x12; 32]),
        Err(MessageError::OtherKey)
    ));
}

#[test]
fn every_length_around_a_frame_comes_back() {
    for suite in [Suite::Signed, Suite::Unsigned] {
        for length in [0, 1, 15, 16, 17, 32, 100] {
            let content = vec![7; length];
            let message = write(&content, suite, 16, &[3; 32]);
            assert_eq!(open(&message, &[3; 32]).unwrap(), content, "{length}");
        }
    }
}

/// Nothing is told that was not written, whichever byte is another one and wherever it ends.
#[test]
fn a_changed_message_is_refused() {
    let message = write(&[7; 20], Suite::Signed, 16, &[3; 32]);
    for at in 0..message.len() {
        let mut changed = message.clone();
        *changed.get_mut(at).unwrap() ^= 1;
        assert!(open(&changed, &[3; 32]).is_err(), "byte {at}");
        let cut_off = message.get(..at).unwrap();
        assert!(open(cut_off, &[3; 32]).is_err(), "{at} bytes");
    }
    let longer = [message.as_slice(), b"x"].concat();
    assert!(open(&longer, &[3; 32]).is_err());
}

#[test]
fn other_files_are_told_apart() {
    let said = |bytes: &[u8]| open(bytes, &[0; 32]).unwrap_err().to_string();
    assert!(said(b"AgV4AAAA").contains("base64 -d"));
    assert!(said(b"\x01\x80rest").contains("algorithm suite"));
    assert!(said(b"A text").contains("not an AWS Encryption SDK message"));
    assert!(said(b"PK").contains("not an AWS Encryption SDK message"));
    assert!(said(b"").contains("truncated"));
}
