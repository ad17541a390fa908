use std::time::Duration;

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
pub struct CallFault(Vec<String>);

impl CallFault {
    fn new(words: &[&str]) -> Self {
        Self(words.iter().map(|word| (*word).to_owned()).collect())
    }

    fn with(mut self, flag: &str, value: &str) -> Self {
        self.0.extend([flag.to_owned(), value.to_owned()]);
        self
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
    pub fn after(mut self) -> Self {
        self.0.push("--after".to_owned());
        self
    }

    /// Calls of this operation; may be said again. `Generate*` stands for all that begin so.
    pub fn operation(self, name: &str) -> Self {
        self.with("--operation", name)
    }

    /// Calls to this service instead of KMS, such as `s3`; may be repeated.
    pub fn service(self, name: &str) -> Self {
        self.with("--service", name)
    }

    /// Calls to this Region; may be said again.
    pub fn region(self, name: &str) -> Self {
        self.with("--region", name)
    }

    /// Calls about this key, by id, ARN or alias; may be said again.
    pub fn key(self, key: &str) -> Self {
        self.with("--key", key)
    }

    /// Some of the calls, drawn for each.
    pub fn share(self, percent: u8) -> Self {
        self.with("--share", &format!("{percent}%"))
    }

    /// Ends after so many calls.
    pub fn times(self, times: u64) -> Self {
        self.with("--times", &times.to_string())
    }

    pub(crate) fn words(&self) -> Vec<&str> {
        self.0.iter().map(String::as_str).collect()
    }
}
