"""`meridian twin` on the callers, services and file formats of real CloudTrail exports. Nothing here needs a server."""

import base64
import csv
import gzip
import io
import json
import pathlib
import re
from typing import Any

import pytest

from harness.cluster import meridian

Json = dict[str, Any]
ACCOUNT, PARTNER = "111122223333", "444455556666"
LOST, TO = "us-east-1", "eu-west-1"
REPLICATED, UNREPLICATED = "mrk-" + "a" * 32, "mrk-" + "b" * 32
# Single-Region keys. ALIASED and MANAGED each have a counterpart with the same alias in the other Region.
SINGLE, ALIASED, ALIASED_THERE, MANAGED, MANAGED_THERE = (f"{n:08}-1111-4111-8111-111111111111" for n in range(5))
SSO_ROLE = "aws-reserved/sso.amazonaws.com/AWSReservedSSO_Dev_Ops_0123456789abcdef"
UNKNOWN_CALLER = {"type": "IdentityCenterUser", "accountId": ACCOUNT, "onBehalfOf": {"userId": "u"}}
VOLUME = {"aws:ebs:id": "vol-1"}
IMAGE = bytes(range(48))


def key_arn(key: str) -> str:
    return f"arn:aws:kms:{LOST}:{ACCOUNT}:key/{key}"


def allow(**elements: Any) -> Json:
    return {"Effect": "Allow", "Action": "kms:*", "Resource": "*", **elements}


def region(name: str, aliased: str, managed: str, *others: str) -> Json:
    """The role `plain` has no policy, so it may use keys only through a service or from an enclave."""
    services = [f"{service}.{name}.amazonaws.com" for service in ("ec2", "s3", "ssm", "secretsmanager", "lambda")]
    statements = [
        allow(Principal={"AWS": [ACCOUNT, PARTNER]}),
        allow(Principal="*", Condition={"StringEquals": {"kms:ViaService": services}}),
        allow(Principal="*", Condition={"StringEquals": {"kms:RecipientAttestation:PCR0": IMAGE.hex()}}),
    ]
    key = {"spec": "SYMMETRIC_DEFAULT", "state": "Enabled", "policy": {"Statement": statements}}
    return {
        "keys": dict.fromkeys([REPLICATED, aliased, *others], key) | {managed: key | {"is_aws_managed": True}},
        "aliases": {"alias/one": aliased, "alias/aws/lambda": managed, "alias/app": REPLICATED},
    }


def session(role: str = "team/app", account: str = ACCOUNT, **more: Any) -> Json:
    return {
        "type": "AssumedRole",
        "arn": f"arn:aws:sts::{account}:assumed-role/{role.rpartition('/')[2]}/s",
        "accountId": account,
        "sessionContext": {"sessionIssuer": {"arn": f"arn:aws:iam::{account}:role/{role}"}},
        **more,
    }


def record(key: str = REPLICATED, caller: Json | None = None, context: Json | None = None, **more: Any) -> Json:
    return {
        "eventTime": "2026-12-20T10:00:00Z",
        "eventSource": "kms.amazonaws.com",
        "eventName": "Decrypt",
        "awsRegion": LOST,
        "userIdentity": caller or session(),
        "requestParameters": {"encryptionContext": context or {}},
        "resources": [{"type": "AWS::KMS::Key", "ARN": key_arn(key)}],
        **more,
    }


class Twin:
    def __init__(self, folder: pathlib.Path):
        self.file, self.trail, self.reports = folder / "account.twin", folder / "trail", folder / "report"
        self.trail.mkdir()
        roles = {"team/app": allow(), "plain": allow(Action="s3:*"), SSO_ROLE: allow(Resource=key_arn(REPLICATED))}
        account = {
            "id": ACCOUNT,
            "read_at": 0,
            "regions": {
                LOST: region(LOST, ALIASED, MANAGED, SINGLE, UNREPLICATED),
                TO: region(TO, ALIASED_THERE, MANAGED_THERE),
            },
            "identities": {
                f"arn:aws:iam::{ACCOUNT}:role/{name}": {"inline_policies": {"own": {"Statement": [statement]}}}
                for name, statement in roles.items()
            },
            "managed_policies": {},
            "organization": {},
            "gaps": [],
        }
        self.file.write_text(json.dumps({"format": "meridian-twin-1", "account": account, "traffic": {}}))

    def judge(self, *files: Any) -> Json:
        """Each file is bytes, text or a JSON value."""
        for number, content in enumerate(files):
            text = content if isinstance(content, str | bytes) else json.dumps(content)
            (self.trail / f"file-{number}").write_bytes(text.encode() if isinstance(text, str) else text)
        meridian("twin", "calls", self.file, self.trail, "--keep-context")
        return self.lose()

    def lose(self, *flags: object) -> Json:
        result = meridian("twin", "lose", LOST, self.file, "--json", *flags, check=False)
        assert result.stdout, result.stderr
        report = json.loads(result.stdout)
        assert result.returncode == {"survives": 0, "fails": 1, "inconclusive": 3}[report["verdict"]]
        return report


@pytest.fixture
def twin(binary: pathlib.Path, tmp_path: pathlib.Path) -> Twin:
    return Twin(tmp_path)


def causes(report: Json) -> list[str]:
    return [cause["cause"] for cause in report["causes"]]


NOT_UNDERSTOOD = {
    "unknown caller": record(caller=UNKNOWN_CALLER),
    "no caller": record(userIdentity=None),
    "own account only": record(caller={"type": "AWSAccount", "accountId": ACCOUNT}),
    "deleted role": record(caller=session("deleted")),
    "unnamed service": record(ALIASED, session(invokedBy="AWS Internal")),
    "no key": record(resources=None),
    "throttled": record(resources=None, errorCode="ThrottlingException"),
    "unknown operation": record(eventName="Transcrypt"),
    "damaged parameters": record(requestParameters='{"keyId": "arn'),
    "damaged event": {"CloudTrailEvent": "{"},
    "no record": {"hello": "world"},
}


@pytest.mark.parametrize("kind", NOT_UNDERSTOOD)
def test_input_that_is_not_understood_makes_the_verdict_inconclusive(twin: Twin, kind: str) -> None:
    report = twin.judge([record()] + [NOT_UNDERSTOOD[kind]] * 50)
    assert report["sentence"].startswith(f"Lose {LOST}: inconclusive; 50 of 51 calls could not be judged")
    assert [report["totals"][name] for name in ("recorded", "reproduced", "not_judged")] == [51, 1, 50]


def test_a_share_of_unjudged_calls_can_be_allowed_but_no_finding(twin: Twin) -> None:
    twin.judge([record(), record(), record(caller=UNKNOWN_CALLER)] + [record(SINGLE, eventName="DescribeKey")] * 9)
    result = meridian("twin", "lose", LOST, twin.file, "--report", twin.reports, check=False)
    assert result.stdout.splitlines()[2].startswith("Not judged, 1 call") and "--allow-unjudged 33.34" in result.stderr
    assert 'failures="1"' in (twin.reports / "junit.xml").read_text()
    assert twin.lose("--allow-unjudged", "33")["verdict"] == "inconclusive"
    assert twin.lose("--allow-unjudged", "33.34%")["verdict"] == "survives"
    twin.judge([record(), record(SINGLE)])
    assert twin.lose("--allow-unjudged", "100")["verdict"] == "fails"


def test_input_that_cannot_matter_does_not_change_the_verdict(twin: Twin) -> None:
    irrelevant = [
        record(eventSource="s3.amazonaws.com"),
        record(eventName="RotateKey"),
        record(SINGLE, UNKNOWN_CALLER, eventName="DescribeKey"),
        record(resources=None, errorCode="NotFoundException"),
        record(resources=None, awsRegion=TO),
    ]
    digest = {"digestStartTime": "2026-12-20T10:00:00Z", "logFiles": []}
    assert twin.judge([record(), *irrelevant], digest, {"Records": []})["verdict"] == "survives"


@pytest.mark.parametrize(
    ("key", "caller", "cause"),
    [
        (SINGLE, UNKNOWN_CALLER, "single-region-key"),
        (SINGLE, session("plain"), "single-region-key"),
        (UNREPLICATED, session("deleted"), "no-replica"),
        (SINGLE, session(invokedBy="AWS Internal"), "service-copy"),
    ],
)
def test_a_missing_key_is_a_finding_whoever_calls(twin: Twin, key: str, caller: Json, cause: str) -> None:
    report = twin.judge([record(), record(key, caller)])
    assert causes(report) == [cause] and report["mends"]
    assert report["sentence"].startswith(f"Lose {LOST}: 1 of 2 calls could not be judged")


@pytest.mark.parametrize(
    ("role", "name", "context"),
    [
        ("plain", "ec2-frontend-api.amazonaws.com", {}),
        ("plain", "fas.s3.amazonaws.com", {}),
        ("plain", "ssm.us-east-1.amazonaws.com", {}),
        ("plain", "autoscaling.amazonaws.com", VOLUME),
        ("plain", "AWS Internal", {"PARAMETER_ARN": "arn:aws:ssm:::parameter/p"}),
        ("plain", "AWS Internal", {"SecretARN": "arn:aws:secretsmanager:::secret:s"}),
        ("aws:ec2-infrastructure", "AWS Internal", VOLUME),
    ],
)
def test_a_service_is_recognized_by_any_name(twin: Twin, role: str, name: str, context: Json) -> None:
    report = twin.judge([record(key, session(role, invokedBy=name), context) for key in (REPLICATED, SINGLE)])
    assert (causes(report), report["totals"]["survive"], report["not_judged"]) == (["service-copy"], 1, {})


def test_incomplete_records_are_completed_from_the_account(twin: Twin) -> None:
    enclave = {"recipient": {"attestationDocumentEnclaveImageDigest": base64.b64encode(IMAGE).decode()}}
    records = [
        record(caller=session(sessionContext=None)),
        record(resources=None, requestParameters={"keyId": "alias/app"}),
        record(MANAGED, session("plain")),
        record(caller=session("plain"), sourceIPAddress="secretsmanager.amazonaws.com"),
        record(caller=session("plain"), additionalEventData=enclave),
    ]
    assert twin.judge(records)["totals"]["survive"] == len(records)


def test_the_console_is_not_a_service_that_copies_data(twin: Twin) -> None:
    assert causes(twin.judge(record(ALIASED, session(invokedBy="signin.amazonaws.com")))) == ["single-region-key"]


def test_an_identity_center_role_is_fixed_in_its_permission_set(twin: Twin) -> None:
    [fix] = twin.judge(record(caller=session(SSO_ROLE)))["mends"]
    assert "permission set Dev_Ops" in fix["summary"] and f"arn:aws:kms:{TO}" in fix["by_hand"]
    assert not fix["commands"] and not fix["terraform"]


def test_an_event_that_was_recorded_twice_counts_once(twin: Twin) -> None:
    owners = record(caller={"type": "AWSAccount", "accountId": PARTNER}, eventID="1", sharedEventID="s")
    callers = record(caller=session("partner", PARTNER), eventID="2", sharedEventID="s")
    for files in ([owners, callers, callers], [callers, owners, owners]):
        [call] = twin.judge(*files)["calls"]
        assert (call["principal"], call["count"]) == (f"arn:aws:iam::{PARTNER}:role/partner", 1)
    assert twin.judge(*(record(key, eventID="1") for key in (SINGLE, SINGLE, REPLICATED)))["totals"]["recorded"] == 2


def table(rows: list[Json], delimiter: str = ",") -> str:
    text = io.StringIO()
    csv.writer(text, delimiter=delimiter).writerows([rows[0].keys(), *(row.values() for row in rows)])
    return text.getvalue()


def result_set(rows: list[Json]) -> Json:
    lines = [list(rows[0]), *(list(row.values()) for row in rows)]
    return {"ResultSet": {"Rows": [{"Data": [{"VarCharValue": cell} for cell in line]} for line in lines]}}


def sql_text(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{name.lower()}={sql_text(inner)}" for name, inner in value.items()) + "}"
    return f"[{', '.join(map(sql_text, value))}]" if isinstance(value, list) else value


RECORDS = [record(context={"note": "é, 🔑"}), record(SINGLE)]
LINES = [json.dumps(each, ensure_ascii=False) for each in RECORDS]
TRAIL = json.dumps({"Records": RECORDS}, ensure_ascii=False, indent=2)
SUBSCRIPTION = gzip.compress(json.dumps({"logEvents": [{"id": "1", "message": line} for line in LINES]}).encode())
SQL_ROWS = [
    {name.lower(): json.dumps(value) if name == "requestParameters" else sql_text(value) for name, value in r.items()}
    for r in RECORDS
]
INSIGHTS_ROWS = [[{"field": "@message", "value": line}] for line in LINES]
TEXT_ROWS = [f"EVENTS\tASIA1\t{line}\t1\tDecrypt\r\nRESOURCES\tkey\tAWS::KMS::Key\r\n" for line in LINES]
PARTIAL_EXPORTS = {
    "lookup-events": {"Events": [{"CloudTrailEvent": LINES[0]}], "NextToken": "more"},
    "text with --max-items": TEXT_ROWS[0] + "NEXTTOKEN\tmore\n",
    "text with --no-paginate": "more\n" + TEXT_ROWS[0],
    "filter-log-events": {"events": [{"message": LINES[0]}], "nextToken": "more"},
    "running query": {"results": INSIGHTS_ROWS[:1], "status": "Running"},
    "query at its limit": {"results": INSIGHTS_ROWS[:1], "statistics": {"recordsMatched": 2.0}, "status": "Complete"},
    "Athena": result_set(SQL_ROWS[:1]) | {"NextToken": "more"},
}
FORMS = {
    **{encoding: f"\ufeff{TRAIL}".encode(encoding) for encoding in ("utf-8", "utf-16-le", "utf-16-be")},
    "gzip": gzip.compress(TRAIL.encode()),
    "JSON Lines": "\r\n".join(LINES),
    "concatenated files": "".join("\ufeff" + json.dumps({"Records": [each]}) for each in RECORDS),
    "adjacent records": "".join(LINES),
    "array of files": [{"Records": [each]} for each in RECORDS],
    "lookup-events": {"Events": [{"EventName": "Decrypt", "CloudTrailEvent": line} for line in LINES]},
    "lookup-events with --query": LINES,
    "lookup-events with --query, as text": "\t".join(LINES),
    "lookup-events as text": "".join(TEXT_ROWS),
    "last page": {"Events": [{"CloudTrailEvent": line} for line in LINES], "NextToken": None},
    "SQS": {"Messages": [{"Body": json.dumps({"detail": each})} for each in RECORDS]},
    "SNS to Lambda": {"Records": [{"EventSource": "aws:sns", "Sns": {"Message": line}} for line in LINES]},
    "EventBridge": [{"source": "aws.kms", "detail": each} for each in RECORDS],
    "filter-log-events": {"events": [{"timestamp": 1, "message": line} for line in LINES]},
    "Logs export": "".join(f"2026-12-20T10:00:00.000Z {line}\n" for line in LINES),
    "Firehose": gzip.compress(SUBSCRIPTION),
    "Lambda": {"awslogs": {"data": base64.b64encode(SUBSCRIPTION).decode()}},
    "Logs Insights": {"results": INSIGHTS_ROWS, "statistics": {"recordsMatched": 2.0}, "status": "Complete"},
    "Logs Insights CSV": table([{"@timestamp": "1", "@message": line} for line in LINES]),
    "Lake": {"QueryResultRows": [[{name: value} for name, value in row.items()] for row in SQL_ROWS]},
    "Athena": table(SQL_ROWS),
    "Athena get-query-results": result_set(SQL_ROWS),
    "spreadsheet": "Export\r\n\r\n" + table(SQL_ROWS, ";"),
}


@pytest.mark.parametrize("form", FORMS)
def test_every_form_gives_the_report_of_a_trail_file(twin: Twin, form: str) -> None:
    expected = twin.judge(TRAIL)
    assert expected["totals"]["reproduced"] == 2
    assert twin.judge(FORMS[form]) == expected


@pytest.mark.parametrize(
    ("reason", "content"),
    [
        ("no CloudTrail records", {"fileVersion": "1.0", "configurationItems": []}),
        ("Download as JSON", "User name,Event time,Event name\nu,2026-12-20T10:00:00Z,Decrypt"),
        ("export all columns", "eventname,useridentity\nDecrypt,{}"),
        ("ZIP", b"PK\x03\x04"),
        ("empty", ""),
        ("not Unicode text", "{}".encode("utf-16-le")),
        ("not Unicode text", "eventname,useridentity,requestparameters\nDecrypt,{},Zürich".encode("cp1252")),
        ("damaged", TRAIL[:100]),
    ],
)
def test_an_unreadable_file_is_named_and_counted(twin: Twin, reason: str, content: Any) -> None:
    report = twin.judge(content, record())
    assert reason in report["sources"]["reasons"][str(twin.trail / "file-0")]
    assert (report["verdict"], report["unjudged_percent"], report["totals"]["survive"]) == ("inconclusive", 50, 1)


def test_a_dangling_link_is_skipped_with_its_cause(twin: Twin) -> None:
    twin.trail.mkdir(exist_ok=True)
    (link := twin.trail / "link").symlink_to("absent")
    assert "No such file" in twin.judge(record())["sources"]["reasons"][str(link)]


def test_the_lines_after_a_damaged_one_are_read(twin: Twin) -> None:
    report = twin.judge(f"{LINES[0]}\n{{damaged}}\n{LINES[1]}\n")
    assert (report["totals"]["recorded"], report["sources"]["skipped"]) == (2, 1)


def query_row(key: str, calls: int) -> Json:
    row = dict.fromkeys(re.findall(r" AS (\w+)", meridian("twin", "policy", "--athena", "t").stdout), "")
    row |= dict.fromkeys(["first_time", "last_time"], "2026-12-20T10:00:00Z")
    return row | {"operation": "Decrypt", "arn": session()["arn"], "key_arns": key_arn(key), "calls": str(calls)}


def test_times_of_a_query_are_read_or_reported(twin: Twin) -> None:
    row = query_row(SINGLE, 3400)

    def judge(form: str) -> Json:
        return twin.judge(table([row | {"first_time": form.format(13), "last_time": form.format(20)}]))

    for form in ("2026-12-{} 10:00:00.000", "2026-12-{} 10:00:00.000 UTC", "2026-12-{}T10:00:00+01:00"):
        assert judge(form)["causes"][0]["calls_a_day"] == 486
    assert "times could not be read" in " ".join(judge("12/{}/26 10:00")["gaps"])


def test_the_sample_gives_a_report_and_replaces_no_file(twin: Twin) -> None:
    assert "exists" in meridian("twin", "sample", "-o", twin.file, check=False).stderr
    twin.file.unlink()
    for _ in range(2):
        meridian("twin", "sample", "-o", twin.file)
    report = twin.lose()
    assert causes(report) == ["no-replica", "alias", "identity-policy", "single-region-key"]
    assert report["totals"]["survive"] and not report["not_judged"]


@pytest.mark.parametrize("form", PARTIAL_EXPORTS)
def test_a_partial_export_is_inconclusive_unless_a_sample_is_allowed(twin: Twin, form: str) -> None:
    report = twin.judge(PARTIAL_EXPORTS[form])
    assert report["sentence"].startswith(f"Lose {LOST}: inconclusive; the records are only a sample")
    allowed = twin.lose("--allow-unchecked", "sample")
    assert allowed["verdict"] == "survives" and "only a sample" in allowed["sentence"]


def test_unreadable_organization_policies_are_inconclusive_unless_allowed(twin: Twin) -> None:
    def judge(reason: str, key: str = REPLICATED) -> str:
        content = json.loads(twin.file.read_text())
        gap = f"Service control policies, which may deny a Region, could not be read ({reason})."
        content["account"]["gaps"] = [gap]
        twin.file.write_text(json.dumps(content))
        return twin.judge(record(key))["verdict"]

    assert judge("the endpoint does not offer this") == "survives"
    assert judge("AccessDeniedException", SINGLE) == "fails"
    assert judge("AccessDeniedException") == "inconclusive"
    others = ["--allow-unjudged=100", "--allow-unchecked=sample,quotas"]
    result = meridian("twin", "lose", LOST, twin.file, "--report", twin.reports, *others, check=False)
    assert result.returncode == 3 and "--allow-unchecked organization" in result.stderr
    assert result.stdout.splitlines()[2].startswith("Not checked: the organization's policies")
    assert 'failures="1"' in (twin.reports / "junit.xml").read_text()
    assert twin.lose("--allow-unchecked", "organization")["verdict"] == "survives"


def test_a_call_through_a_vpc_endpoint_is_not_judged_if_endpoints_were_not_read(twin: Twin) -> None:
    report = twin.judge([record(), record(vpcEndpointId="vpce-1")])
    [reason] = report["not_judged"]
    assert report["verdict"] == "inconclusive" and "policies could not be read" in reason


def test_a_query_result_is_inconclusive_if_its_calls_could_exceed_a_quota(twin: Twin) -> None:
    assert twin.judge(table([query_row(REPLICATED, 99_999)]), record())["verdict"] == "survives"
    report = twin.judge(table([query_row(REPLICATED, 100_000)]), record())
    assert (report["verdict"], report["unchecked"]) == ("inconclusive", ["quotas"])
    assert twin.lose("--allow-unchecked", "quotas")["verdict"] == "survives"
