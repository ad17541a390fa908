//! The variables and mounts of LocalStack and local-kms, in any version, that affect keys,
//! accounts, Regions, ports, hooks or persistence. The start names each that it does not use.

/// Variables with one meaning.
pub(super) struct VariableGroup {
    names: &'static str,
    /// LocalStack's own variables may have the prefix `LOCALSTACK_`.
    pub(super) takes_prefix: bool,
    /// The value that asks for what Meridian does anyway.
    pub(super) neutral: &'static str,
    /// Shown if one of them is ignored.
    pub(super) advice: &'static str,
}

const PERSIST: &str =
    "the emulators' data is neither read nor written; MERIDIAN_PERSIST=DIR keeps the keys";
const OVERRIDDEN: &str = "its value is invalid, or another variable overrides it";
const NEW_HOOKS_WIN: &str =
    "the old hook directory is used only if /etc/localstack/init has no hooks";
const SIGNED_REGION: &str =
    "a request's signature chooses its Region, and MERIDIAN_REGIONS lists those that start";
const ENFORCED: &str = "Meridian always enforces keys and policies";

pub(super) const VARIABLES: [VariableGroup; 22] = [
    localstack(
        "GATEWAY_LISTEN EDGE_PORT EDGE_PORT_HTTP KMS_PORT",
        "0",
        "list all ports in GATEWAY_LISTEN",
    ),
    localstack(
        "EDGE_BIND_HOST",
        "0.0.0.0",
        "write the address in GATEWAY_LISTEN",
    ),
    localstack("USE_SSL", "0", "each port serves both HTTP and HTTPS"),
    localstack(
        "EDGE_FORWARD_URL KMS_BACKEND PROVIDER_OVERRIDE_KMS",
        "default",
        "Meridian serves KMS itself",
    ),
    localstack("SERVICES EAGER_SERVICE_LOADING", "0", OVERRIDDEN),
    localstack(
        "STRICT_SERVICE_LOADING",
        "1",
        "list all services in SERVICES",
    ),
    localstack(
        "KMS_PROVIDER",
        "moto",
        "only `local-kms` has an effect, and it needs a seed",
    ),
    localstack(
        "TEST_AWS_ACCOUNT_ID",
        "000000000000",
        "use the account as the access key id",
    ),
    localstack(
        "PARITY_AWS_ACCESS_KEY_ID",
        "0",
        "only an access key id of 12 digits chooses an account",
    ),
    localstack(
        "DEFAULT_REGION USE_SINGLE_REGION ALLOW_NONSTANDARD_REGIONS",
        "0",
        SIGNED_REGION,
    ),
    localstack("ENFORCE_IAM", "1", ENFORCED),
    localstack("IAM_SOFT_MODE S3_SKIP_KMS_KEY_VALIDATION", "0", ENFORCED),
    localstack(
        "INIT_SCRIPTS_PATH",
        "",
        "that directory has no files, or /etc/localstack/init has hooks",
    ),
    localstack(
        "CONFIG_PROFILE CONFIG_DIR",
        "default",
        "pass the profile's variables directly",
    ),
    localstack("PERSISTENCE DATA_DIR", "0", OVERRIDDEN),
    localstack(
        "LEGACY_PERSISTENCE PERSISTENCE_SINGLE_FILE LEGACY_DIRECTORIES \
         SNAPSHOT_SAVE_STRATEGY SNAPSHOT_LOAD_STRATEGY SNAPSHOT_FLUSH_INTERVAL AUTO_LOAD_POD",
        "0",
        PERSIST,
    ),
    local_kms("PORT", OVERRIDDEN),
    local_kms("KMS_ACCOUNT_ID ACCOUNT_ID", OVERRIDDEN),
    local_kms("KMS_REGION REGION", OVERRIDDEN),
    local_kms("KMS_SEED_PATH SEED_PATH", OVERRIDDEN),
    local_kms("KMS_DATA_PATH DATA_PATH", OVERRIDDEN),
    local_kms("KMS_IDENTITIES_PATH", "create users and roles through IAM"),
];

/// Each directory, with the advice that is shown if it is ignored.
pub(super) const MOUNTS: [(&str, &str); 8] = [
    (
        "/etc/localstack/init",
        "hooks are files in its `ready.d` whose names end in .sh or .py",
    ),
    ("/docker-entrypoint-initaws.d", NEW_HOOKS_WIN),
    ("/init", "name the seed file in KMS_SEED_PATH"),
    ("/etc/localstack/init-pods.d", PERSIST),
    ("/var/lib/localstack", PERSIST),
    ("/tmp/localstack", PERSIST),
    ("/tmp/local-kms", PERSIST),
    ("/data", PERSIST),
];

impl VariableGroup {
    pub(super) fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.names.split(' ')
    }
}

const fn localstack(
    names: &'static str,
    neutral: &'static str,
    advice: &'static str,
) -> VariableGroup {
    VariableGroup {
        names,
        takes_prefix: true,
        neutral,
        advice,
    }
}

const fn local_kms(names: &'static str, advice: &'static str) -> VariableGroup {
    VariableGroup {
        names,
        takes_prefix: false,
        neutral: "",
        advice,
    }
}
