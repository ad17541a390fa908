"""The twelve causes, each in several forms. With no `causes` a function plants its decoy: what looks the same to a
check of the configuration, and would go on working."""

from harness.emulator import IN_CUSTOM_STORE
from harness.seeded_account import SeededAccount, allow, deny

FORMS: dict[str, list] = {}


def form_of(cause: str):
    return FORMS.setdefault(cause, []).append


def plant(account: SeededAccount, every_form: bool):
    """Each cause with as many decoys."""
    for cause, forms in FORMS.items():
        for form in forms if every_form else [account.random.choice(forms)]:
            form(account, [cause])
            form(account, [])
    account.attach_controls()


def regions(a: SeededAccount, causes) -> list[str]:
    """Those that somebody has thought of."""
    return [a.lost] if causes else [a.lost, a.to]


@form_of("single-region-key")
def sealed_under_another_key(a, causes):
    key = a.single_key()
    alias = a.alias(key, a.single_key(region=a.to))
    a.use(a.role(allow()), key, causes, "Decrypt" if causes else "Encrypt", key_id=alias)


@form_of("single-region-key")
def only_there(a, causes):
    a.use(a.role(allow()) if causes else a.role(), a.single_key(), causes, denied=not causes)


@form_of("no-replica")
def never_replicated(a, causes):
    role = a.role()
    if causes:
        key = a.key(there=None)
    else:
        key = a.single_key(region=a.to, MultiRegion=True)
        a.kms[a.to].replicate_key(KeyId=key, ReplicaRegion=a.lost)
    for region in regions(a, causes):
        a.kms[region].create_grant(KeyId=key, GranteePrincipal=role, Operations=["Decrypt"])
    a.use(role, key, causes, "Decrypt", key_id=a.alias(key, None if causes else key))


@form_of("no-replica")
def and_unknown_to_the_role(a, causes):
    key = a.key(there=None if causes else ())
    role = a.role(allow(Resource=[a.arn(key, region) for region in regions(a, causes)]))
    a.use(role, key, causes and [*causes, "identity-policy"])


@form_of("alias")
def missing(a, causes):
    key = a.key()
    alias = a.alias(key, None)
    a.use(a.role(allow()), key, causes, key_id=alias if causes else key)


@form_of("alias")
def on_another_key(a, causes):
    key = a.key()
    alias = a.alias(key, a.single_key(region=a.to))
    a.use(a.role(allow()), key, causes, "Decrypt" if causes else "GenerateDataKey", key_id=alias, is_withheld=True)


@form_of("key-policy")
def default_on_the_replica(a, causes):
    role = a.role() if causes else a.role(allow())
    tenant = {"StringLike": {"kms:EncryptionContext:tenant": "shop/*"}}
    key = a.key([allow(Principal={"AWS": role}, Condition=tenant)])
    a.use(role, key, causes, context={"tenant": "shop/private-7"})


@form_of("key-policy")
def via_the_lost_region(a, causes):
    role = a.role()
    via = {"StringLike": {"kms:ViaService": f"s3.{a.lost if causes else '*'}.amazonaws.com"}}
    statements = [allow(Principal={"AWS": role}, Condition=via)]
    key = a.key(statements, statements)
    a.use(role, key, causes, "GenerateDataKey", via="s3", key_id=a.arn(key), key_id_there=a.arn(key, a.to))


@form_of("key-policy")
def for_the_logs_of_the_lost_region(a, causes):
    def of(region):
        groups = {"ArnLike": {"kms:EncryptionContext:aws:logs:arn": f"arn:aws:logs:{region}:{a.id}:*"}}
        return [allow(Principal={"Service": f"logs.{region}.amazonaws.com"}, Condition=groups)]

    key = a.key(of(a.lost), of(a.lost if causes else a.to))
    names = {"key_id": a.arn(key), "key_id_there": a.arn(key, a.to)}
    context = {"aws:logs:arn": f"arn:aws:logs:{a.lost}:{a.id}:log-group:private-group"}
    a.use(f"logs.{a.lost}.amazonaws.com", key, causes, "GenerateDataKey", context=context, **names)


@form_of("identity-policy")
def one_arn(a, causes):
    key = a.key()
    a.use(a.user(allow(Resource=a.arn(key, a.lost if causes else "*"))), key, causes)


@form_of("identity-policy")
def all_other_keys_denied(a, causes):
    key = a.key()
    others = {"Effect": "Deny", "Action": "kms:*", "NotResource": [a.arn(key, r) for r in regions(a, causes)]}
    a.use(a.role(allow(), others, managed=True), key, causes, is_withheld=True)


@form_of("grant")
def not_granted_there(a, causes):
    role, key = a.role() if causes else a.role(allow()), a.key()
    a.kms[a.lost].create_grant(KeyId=key, GranteePrincipal=role, Operations=["Decrypt", "Encrypt", "GenerateDataKey"])
    a.use(role, key, causes)


@form_of("grant")
def granted_for_another_context(a, causes):
    role, key = a.role(), a.key()
    for region, table in ((a.lost, "orders"), (a.to, "users" if causes else "orders")):
        constraints = {"EncryptionContextSubset": {"table": table}}
        a.kms[region].create_grant(KeyId=key, GranteePrincipal=role, Operations=["Decrypt"], Constraints=constraints)
    a.use(role, key, causes, "Decrypt", context={"table": "orders"})


def with_equal_policies(a: SeededAccount) -> str:
    """A replica that lets in another account than its primary does would not be enabled."""
    key = a.key()
    a.kms[a.to].put_key_policy(KeyId=key, Policy=a.kms[a.lost].get_key_policy(KeyId=key)["Policy"])
    return key


@form_of("key-state")
def disabled(a, causes):
    key = with_equal_policies(a)
    a.kms[a.to].disable_key(KeyId=key if causes else a.key())
    a.use(a.role(allow()), key, causes)


@form_of("key-state")
def about_to_be_deleted(a, causes):
    key = with_equal_policies(a)
    a.kms[a.to].schedule_key_deletion(KeyId=key if causes else a.key())
    a.use(a.role(allow()), key, causes)


@form_of("pinned-arn")
def in_the_configuration(a, causes):
    role, key = a.role(allow()), a.key()
    name = a.random.choice([key, a.alias(key, key)])
    a.use(role, key, causes, key_id=a.arn(name), key_id_there=None if causes else a.arn(name, a.to))
    if not causes:
        a.use(role, key, key_id=a.arn(name, a.to), region=a.to)


@form_of("service-copy")
def under_a_forbidden_key(a, causes):
    key, copy = a.single_key(), a.single_key(region=a.to)
    a.alias(key, copy)
    role = a.role(allow(Resource=[a.arn(key)] if causes else [a.arn(key), a.arn(copy, a.to)]))
    a.use(role, key, causes, "GenerateDataKey", via="s3", key_id=a.arn(key), key_id_there=a.arn(copy, a.to))


@form_of("service-copy")
def under_no_key(a, causes):
    key = a.single_key() if causes else a.key()
    a.use(a.role(allow()), key, causes, "GenerateDataKey", via="rds", key_id=a.arn(key), key_id_there=a.arn(key, a.to))


@form_of("region-or-network")
def requested_region(a, causes):
    a.use(a.role(allow(Condition={"StringEquals": {"aws:RequestedRegion": regions(a, causes)}})), a.key(), causes)


@form_of("region-or-network")
def vpc_endpoint(a, causes):
    role, name = a.role(allow()), a.random.choice(["aws:SourceVpce", "aws:SourceVpc"])
    known = [a.endpoint(region)[name] for region in regions(a, causes)]
    statements = [deny(Principal={"AWS": role}, Condition={"StringNotEquals": {name: known}})]
    a.use(role, a.key(statements, statements), causes, through_endpoint=True, is_withheld=True)


@form_of("region-or-network")
def service_control_policy(a, causes):
    role = a.role(allow())
    condition = {"StringNotEquals": {"aws:RequestedRegion": regions(a, causes)}, "ArnLike": {"aws:PrincipalArn": role}}
    a.controls.append({"Effect": "Deny", "NotAction": ["iam:*", "sts:*"], "Resource": "*", "Condition": condition})
    a.use(role, a.key(), causes, is_withheld=True)


@form_of("quota")
def two_peaks(a, causes):
    """Elliptic curves have 1,000 requests a second; symmetric keys have ten times as many at least."""
    key = a.key(KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY") if causes else a.key()
    role, operation, times = a.role(allow()), "Sign" if causes else "Encrypt", a.random.randrange(100, 900)
    a.use(role, key, causes, operation, times=times, in_one_second=True)
    a.use(role, key, [], operation, times=1_001 - times, in_one_second=True, region=a.to)


@form_of("unavailable")
def custom_key_store(a, causes):
    region = a.lost if causes else a.to
    a.use(a.role(allow()), a.single_key(region=region, Description=IN_CUSTOM_STORE), causes, region=region)
