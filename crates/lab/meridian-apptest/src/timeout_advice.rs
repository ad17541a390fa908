//! The timeout setting of each SDK.

/// By a part of the user agent in lower case. The first match counts.
const SETTINGS: [(&str, &str); 12] = [
    (
        "aws-cli/",
        "With the AWS CLI: --cli-connect-timeout 2 --cli-read-timeout 2",
    ),
    (
        "botocore/",
        "With boto3: config=Config(connect_timeout=2, read_timeout=2, \
         retries={\"mode\": \"standard\"})",
    ),
    (
        "aws-sdk-js/3",
        "With the SDK for JavaScript: client.send(command, \
         { abortSignal: AbortSignal.timeout(5000) })",
    ),
    (
        "aws-sdk-nodejs/2",
        "With the SDK for JavaScript 2: httpOptions: { connectTimeout: 2000, timeout: 2000 }",
    ),
    (
        "aws-sdk-go-v2/",
        "With the SDK for Go: pass a context from context.WithTimeout(ctx, 5*time.Second)",
    ),
    (
        "aws-sdk-go/",
        "With the SDK for Go 1: aws.Config{HTTPClient: &http.Client{Timeout: 2 * time.Second}}",
    ),
    (
        "aws-sdk-java/2",
        "With the SDK for Java: overrideConfiguration(c -> \
         c.apiCallTimeout(Duration.ofSeconds(5)))",
    ),
    (
        "aws-sdk-ruby",
        "With the SDK for Ruby: http_open_timeout: 2, http_read_timeout: 2",
    ),
    (
        "aws-sdk-rust/",
        "With the SDK for Rust: TimeoutConfig::builder().operation_timeout(Duration::from_secs(5))",
    ),
    (
        "aws-sdk-dotnet",
        "With the SDK for .NET: pass new CancellationTokenSource(5000).Token to the call",
    ),
    (
        "aws-sdk-php/",
        "With the SDK for PHP: 'http' => ['connect_timeout' => 2, 'timeout' => 2]",
    ),
    ("curl/", "With curl: --max-time 5"),
];

pub(crate) fn for_user_agent(agent: &str) -> Option<&'static str> {
    SETTINGS
        .iter()
        .find(|(mark, _)| agent.contains(mark))
        .map(|(_, setting)| *setting)
}
