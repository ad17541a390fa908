//! Keys of AWS Signature Version 4 [SIGV4]: the chain from the secret of an access key to the key
//! that signs, and what of that chain a Region is given.
//!
//! ```text
//!   secret ──► day ──► Region ──► service ──► the key that signs
//!                        │           └── us-east-1 gets these, without the one of IAM
//!                        └── every other Region gets this, for each day ahead
//! ```
//!
//! SigV4 is a MAC: whoever checks a signature can make it. So a Region holds what checks requests
//! to itself, for a number of days, and nothing above it in the chain: what its disks give away
//! signs nothing for another Region.

use kms_types::{Entropy, Region, Timestamp};
use std::{fmt, ops::RangeInclusive, sync::Arc};
use zeroize::Zeroizing;

use crate::{
    CryptoError, Envelope, SigningKey,
    primitives::hmac_sha256,
    region_text::RegionReceiver,
    transcript::{self, Transcript},
};

/// The last word of every credential scope.
const TERMINATOR: &str = "aws4_request";
/// The Region that clients sign IAM requests for, wherever they send them.
pub const GLOBAL_REGION: &str = "us-east-1";
const IAM: &str = "iam";
const DAY_MS: u64 = 86_400_000;
const KEY_BYTES: usize = 32;
const DERIVED_LABEL: &str = "meridian/v1/derived-keys";
const ACCESS_KEY_LABEL: &str = "meridian/v1/access-key-of-region";

/// The number of a day since 1970, as credential scopes count days: in UTC.
pub fn day(at: Timestamp) -> u32 {
    u32::try_from(at.as_millis() / DAY_MS).unwrap_or(u32::MAX)
}

/// When a day begins.
pub fn beginning(day: u32) -> Timestamp {
    Timestamp::from_millis(u64::from(day) * DAY_MS)
}

/// A key of the chain; wiped on drop.
type Link = Zeroizing<[u8; KEY_BYTES]>;

/// The key that signs one credential's requests of one day, Region and service.
///
/// ```compile_fail
/// fn write(k: &kms_crypto::sigv4::RequestKey) -> String { serde_json::to_string(k).unwrap() }
/// ```
#[derive(Clone)]
pub struct RequestKey(Link);

impl RequestKey {
    /// The whole chain, from the secret; `date` as in the scope, `yyyymmdd`.
    pub fn derive(secret: &str, date: &str, region: &str, service: &str) -> Self {
        Self::of_service(&service_key(&region_key(secret, date, region), service))
    }

    fn of_service(service: &Link) -> Self {
        Self(link(service.as_slice(), TERMINATOR))
    }

    /// The signature of a string to sign.
    pub fn sign(&self, string_to_sign: &str) -> [u8; KEY_BYTES] {
        *link(self.0.as_slice(), string_to_sign)
    }
}

fn region_key(secret: &str, date: &str, region: &str) -> Link {
    let start = Zeroizing::new(format!("AWS4{secret}"));
    let day = link(start.as_bytes(), date);
    link(day.as_slice(), region)
}

fn service_key(region: &Link, service: &str) -> Link {
    link(region.as_slice(), service)
}

fn link(key: &[u8], message: &str) -> Link {
    hmac_sha256(key, &[message.as_bytes()])
}

/// What a key of the chain checks.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Reach {
    region: String,
    /// One service; every service of the Region when absent.
    service: Option<String>,
}

impl Reach {
    fn of_region(region: &str) -> Self {
        Self {
            region: region.into(),
            service: None,
        }
    }

    fn of_service(region: &str, service: &str) -> Self {
        Self {
            region: region.into(),
            service: Some(service.into()),
        }
    }
}

/// Whether a Region changes identity records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IamRequests {
    /// It does, or made the session: it takes requests that are signed for [`GLOBAL_REGION`].
    Taken,
    /// It does not.
    LeftToTheHome,
}

/// What of a credential's chain one Region holds: it checks requests to this Region, on these days.
///
/// ```compile_fail
/// fn copy(k: &kms_crypto::sigv4::DerivedKeys) -> kms_crypto::sigv4::DerivedKeys { k.clone() }
/// ```
/// ```compile_fail
/// fn write(k: &kms_crypto::sigv4::DerivedKeys) -> String { serde_json::to_string(k).unwrap() }
/// ```
pub struct DerivedKeys {
    first_day: u32,
    /// One key per day for each reach.
    chains: Vec<(Reach, Vec<Link>)>,
}

impl DerivedKeys {
    /// What `region` is given of this secret.
    pub fn derive(
        secret: &str,
        region: &Region,
        iam: IamRequests,
        days: RangeInclusive<u32>,
    ) -> Self {
        let chain = |reach: Reach| {
            let keys = days.clone().map(|day| {
                let date = beginning(day).format("%Y%m%d");
                let key = region_key(secret, &date, &reach.region);
                match &reach.service {
                    Some(service) => service_key(&key, service),
                    None => key,
                }
            });
            let keys = keys.collect();
            (reach, keys)
        };
        Self {
            first_day: *days.start(),
            chains: reaches(region, iam).into_iter().map(chain).collect(),
        }
    }

    /// The key for requests of this day, Region and service, if it is among them.
    pub fn request_key(&self, day: u32, region: &str, service: &str) -> Option<RequestKey> {
        let at = usize::try_from(day.checked_sub(self.first_day)?).ok()?;
        self.chains.iter().find_map(|(reach, keys)| {
            let key = keys.get(at).filter(|_| reach.region == region)?;
            match &reach.service {
                None => Some(RequestKey::of_service(&service_key(key, service))),
                Some(own) => (own == service).then(|| RequestKey::of_service(key)),
            }
        })
    }

    /// Seals them for their Region, as those of the access key with this id.
    pub fn seal(
        &self,
        to: &RegionReceiver<'_>,
        access_key_id: &str,
        entropy: &mut dyn Entropy,
    ) -> Result<Envelope, CryptoError> {
        to.seal(ACCESS_KEY_LABEL, access_key_id, &self.to_bytes(), entropy)
    }

    /// Opens what [`Self::seal`] made for this Region and access key.
    pub fn open(
        at: &RegionReceiver<'_>,
        with: &SigningKey,
        access_key_id: &str,
        envelope: &Envelope,
    ) -> Option<Self> {
        let bytes = at.open(with, ACCESS_KEY_LABEL, access_key_id, envelope)?;
        Self::from_bytes(&bytes)
    }

    pub(crate) fn to_bytes(&self) -> Zeroizing<Vec<u8>> {
        let mut bytes = Transcript::new(DERIVED_LABEL).number(u64::from(self.first_day));
        for (reach, keys) in &self.chains {
            let flat: Zeroizing<Vec<u8>> = Zeroizing::new(
                keys.iter()
                    .flat_map(|key| key.iter().copied())
                    .collect::<Vec<u8>>(),
            );
            bytes = bytes
                .field(reach.region.as_bytes())
                .field(reach.service.as_deref().unwrap_or_default().as_bytes())
                .field(&flat);
        }
        Zeroizing::new(bytes.into_bytes())
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let fields = transcript::fields(bytes)?;
        let (head, chains) = fields.split_first_chunk::<2>()?;
        let [label, first_day] = head;
        let first_day = u64::from_be_bytes(<[u8; 8]>::try_from(*first_day).ok()?);
        let chain = |fields: &[&[u8]]| {
            let [region, service, keys] = fields else {
                return None;
            };
            let text = |bytes: &[u8]| std::str::from_utf8(bytes).map(str::to_owned).ok();
            let reach = Reach {
                region: text(region)?,
                service: text(service).filter(|service| !service.is_empty()),
            };
            let (keys, rest) = keys.as_chunks::<KEY_BYTES>();
            let keys = keys.iter().map(|key| Zeroizing::new(*key)).collect();
            rest.is_empty().then_some((reach, keys))
        };
        let known = *label == DERIVED_LABEL.as_bytes();
        Some(Self {
            first_day: u32::try_from(first_day).ok().filter(|_| known)?,
            chains: chains.chunks(3).map(chain).collect::<Option<_>>()?,
        })
    }
}

fn reaches(region: &Region, iam: IamRequests) -> Vec<Reach> {
    let region = region.as_str();
    match (region == GLOBAL_REGION, iam) {
        (true, IamRequests::Taken) | (false, IamRequests::LeftToTheHome) => {
            vec![Reach::of_region(region)]
        }
        (false, IamRequests::Taken) => vec![
            Reach::of_region(region),
            Reach::of_service(GLOBAL_REGION, IAM),
        ],
        // Its key for IAM would open the identity home, which is another Region: there clients sign
        // for us-east-1 as well.
        (true, IamRequests::LeftToTheHome) => vec![
            Reach::of_service(region, "kms"),
            Reach::of_service(region, "sts"),
            Reach::of_service(region, "cloudtrail"),
        ],
    }
}

/// What a verifier has of a credential. `clone` copies no secret.
#[derive(Clone)]
pub enum SigningSecret {
    /// The secret itself: a credential of the configuration.
    Whole(Arc<Zeroizing<String>>),
    /// Keys for requests to this Region.
    Derived(Arc<DerivedKeys>),
}

impl SigningSecret {
    /// The secret itself.
    pub fn whole(secret: Zeroizing<String>) -> Self {
        Self::Whole(Arc::new(secret))
    }

    /// The key for requests at this time to this Region and service; none when the secret does not
    /// reach so far.
    pub fn request_key(&self, at: Timestamp, region: &str, service: &str) -> Option<RequestKey> {
        match self {
            Self::Whole(secret) => {
                let date = at.format("%Y%m%d");
                Some(RequestKey::derive(secret, &date, region, service))
            }
            Self::Derived(keys) => keys.request_key(day(at), region, service),
        }
    }

    /// True for the same secret in the same place: a cheap way to know that what was derived from
    /// it is still right.
    pub fn is(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Whole(a), Self::Whole(b)) => Arc::ptr_eq(a, b),
            (Self::Derived(a), Self::Derived(b)) => Arc::ptr_eq(a, b),
            (Self::Whole(_), Self::Derived(_)) | (Self::Derived(_), Self::Whole(_)) => false,
        }
    }
}

impl fmt::Debug for SigningSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SigningSecret(..)")
    }
}

impl fmt::Debug for DerivedKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reaches: Vec<&Reach> = self.chains.iter().map(|(reach, _)| reach).collect();
        write!(
            f,
            "DerivedKeys(from day {} for {reaches:?})",
            self.first_day
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy_rng::test_entropy::Seeded;
    use kms_types::DeploymentId;

    const SECRET: &str = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
    /// 2015-08-30.
    const DAY: u32 = 16_677;

    fn region(name: &str) -> Region {
        name.parse().unwrap()
    }

    /// The example of the documentation [SIGV4].
    #[test]
    fn the_chain_is_that_of_aws() {
        let key = RequestKey::derive(SECRET, "20150830", "us-east-1", "iam");
        assert_eq!(
            hex::encode(key.0.as_slice()),
            "c4afb1cc5771d871763a393e44b703571b55cc28424d1a5e86da6ed3c154a4b9"
        );
        assert_eq!(beginning(DAY).format("%Y%m%d"), "20150830");
        assert_eq!(day(beginning(DAY + 1)), DAY + 1);
    }

    /// For whom, with which part in IAM: which requests the keys check.
    #[test]
    fn a_region_checks_requests_to_itself_and_iam_only_where_it_is_taken() {
        let cases = [
            (
                "eu-west-1",
                IamRequests::LeftToTheHome,
                "eu-west-1/kms eu-west-1/sts eu-west-1/iam",
            ),
            (
                "eu-west-1",
                IamRequests::Taken,
                "eu-west-1/kms eu-west-1/sts eu-west-1/iam us-east-1/iam",
            ),
            (
                "us-east-1",
                IamRequests::LeftToTheHome,
                "us-east-1/kms us-east-1/sts",
            ),
            (
                "us-east-1",
                IamRequests::Taken,
                "us-east-1/kms us-east-1/sts us-east-1/iam",
            ),
        ];
        for (name, iam, expected) in cases {
            let keys = DerivedKeys::derive(SECRET, &region(name), iam, DAY..=DAY + 2);
            let mut checked = Vec::new();
            for region in ["eu-west-1", "us-east-1", "ap-south-1"] {
                for service in ["kms", "sts", "iam"] {
                    let Some(key) = keys.request_key(DAY, region, service) else {
                        continue;
                    };
                    let whole = RequestKey::derive(SECRET, "20150830", region, service);
                    assert_eq!(key.sign("x"), whole.sign("x"), "{region} {service}");
                    checked.push(format!("{region}/{service}"));
                }
            }
            assert_eq!(checked.join(" "), expected, "{name} {iam:?}");
            assert!(keys.request_key(DAY + 2, name, "kms").is_some());
            for day in [DAY - 1, DAY + 3] {
                assert!(keys.request_key(day, name, "kms").is_none(), "{day}");
            }
        }
    }

    #[test]
    fn they_travel_sealed_for_one_region_and_access_key() {
        let entropy = &mut Seeded::new(1);
        let own = SigningKey::generate(entropy);
        let other = SigningKey::generate(entropy);
        let name = region("eu-west-1");
        let keys = DerivedKeys::derive(SECRET, &name, IamRequests::Taken, DAY..=DAY + 90);
        let receiver = RegionReceiver {
            deployment: DeploymentId::from_random([1; 16]),
            region: &name,
            key: own.verifying(),
        };
        let sealed = keys.seal(&receiver, "AKIA1", entropy).unwrap();
        let opened = DerivedKeys::open(&receiver, &own, "AKIA1", &sealed).unwrap();
        for day in [DAY, DAY + 90] {
            let signed = |keys: &DerivedKeys| {
                let key = keys.request_key(day, "us-east-1", "iam").unwrap();
                key.sign("x")
            };
            assert_eq!(signed(&opened), signed(&keys));
        }
        assert!(DerivedKeys::open(&receiver, &own, "AKIA2", &sealed).is_none());
        assert!(DerivedKeys::open(&receiver, &other, "AKIA1", &sealed).is_none());
        assert!(!format!("{opened:?}").contains(SECRET));
    }

    #[test]
    fn other_bytes_are_no_keys() {
        let name = region("eu-west-1");
        let keys = DerivedKeys::derive(SECRET, &name, IamRequests::Taken, DAY..=DAY);
        let bytes = keys.to_bytes();
        assert!(DerivedKeys::from_bytes(&bytes).is_some());
        for cut in 0..bytes.len() {
            // What ends after a whole chain is one that holds less.
            let shorter = DerivedKeys::from_bytes(&bytes[..cut]);
            assert!(shorter.is_none_or(|shorter| shorter.chains.len() < keys.chains.len()));
        }
    }
}
