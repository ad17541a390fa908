use std::time::Duration;

use crate::fault::Fault;

/// What calls of clients meet, and which of them: for tests of what an application does when KMS
/// fails it. Without more words every call to every Region.
///
/// ```no_run
/// # async fn test(cluster: &meridian_testkit::Cluster) -> Result<(), meridian_testkit::Error> {
/// use meridian_testkit::CallFault;
/// cluster
///     .fail_calls(CallFault::disconnect().after().operation("CreateKey").times(1))
///     .await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct CallFault(Fault);

impl From<CallFault> for Fault {
    fn from(fault: CallFault) -> Self {
        fault.0
    }
}

impl CallFault {
    fn new(words: &[&str]) -> Self {
        Self(Fault::new("fail-calls", words))
    }

    fn with(self, name: &str, value: &str) -> Self {
        Self(self.0.option(name, value))
    }

    /// An error of the API, for example `ThrottlingException`.
    pub fn error(code: &str) -> Self {
        Self::new(&["--error", code])
    }

    /// The answer, so much later.
    pub fn delay(by: Duration) -> Self {
        Self::new(&["--delay", &format!("{}us", by.as_micros())])
    }

    /// A connection that closes without an answer.
    pub fn disconnect() -> Self {
        Self::new(&["--disconnect"])
    }

    /// No answer for as long as the client waits.
    pub fn silence() -> Self {
        Self::new(&["--silence"])
    }

    /// Only once the call has had its effect: the answer is what is lost.
    pub fn after(self) -> Self {
        Self(self.0.flag("after"))
    }

    /// Calls of this operation; may be said again. `Generate*` stands for all that begin so.
    pub fn operation(self, name: &str) -> Self {
        self.with("operation", name)
    }

    /// Calls to this service instead of KMS, such as `sts`, `iam` or `s3`; may be repeated.
    pub fn service(self, name: &str) -> Self {
        self.with("service", name)
    }

    /// Calls to this Region; may be said again.
    pub fn region(self, name: &str) -> Self {
        self.with("region", name)
    }

    /// Calls about this key, by id, ARN or alias; may be said again.
    pub fn key(self, key: &str) -> Self {
        self.with("key", key)
    }

    /// Some of the calls, drawn for each.
    pub fn share(self, percent: u8) -> Self {
        self.with("share", &format!("{percent}%"))
    }

    /// Ends after so many calls.
    pub fn times(self, times: u64) -> Self {
        self.with("times", &times.to_string())
    }

    /// Calls signed with this access key id; may be repeated.
    pub fn caller(self, access_key_id: &str) -> Self {
        self.with("caller", access_key_id)
    }

    /// Lets this many matching calls through first.
    pub fn skip(self, calls: u64) -> Self {
        self.with("skip", &calls.to_string())
    }

    /// Ends after this duration.
    pub fn lasting(self, duration: Duration) -> Self {
        self.with("for", &format!("{}ms", duration.as_millis()))
    }

    /// Switches the fault off and on again at this interval.
    pub fn flap(self, interval: Duration) -> Self {
        self.with("flap", &format!("{}ms", interval.as_millis()))
    }

    /// Lets the test pass although no request matches the fault.
    pub fn may_miss(self) -> Self {
        Self(self.0.may_miss())
    }

    /// Makes the choices of [`Self::share`] repeatable.
    pub fn seed(self, seed: u64) -> Self {
        self.with("seed", &seed.to_string())
    }
}
