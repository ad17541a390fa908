"""What five years do to a fixture: what must have expired, and that everything else is unchanged."""


import datetime
import json

from compat.stored.calls import differences
from compat.stored.content import EXPIRING_MATERIAL
from compat.stored.deployment import HOME, Deployment
from compat.stored.fixture import LISTINGS, USAGE, Fixture
from harness import imports
from harness.clients import wait_state
from harness.cluster import wait_until

FIVE_YEARS = datetime.timedelta(days=5 * 365 + 1)


def renew_certificates(stored: Fixture, deployment: Deployment, pattern: str) -> None:
    """Renews, with `meridian cert renew`, the certificates that match `pattern`. All of them must have expired."""
    certificates = sorted(deployment.directory.glob(pattern))
    assert certificates and max(days_left(deployment, pattern)) == 0
    authority = deployment.directory / ("pki" if stored.kind == "local" else "authority")
    deployment.run("cert", "renew", *certificates, "--ca-dir", authority)
    assert min(days_left(deployment, pattern)) > 0


def days_left(deployment: Deployment, pattern: str) -> list[int]:
    status = deployment.run("cert", "status", *deployment.directory.glob(pattern), "--json", check=False)
    return [certificate["days_left"] for certificate in json.loads(status.stdout)]


def compare_after_five_years(stored: Fixture, deployment: Deployment) -> None:
    """For a deployment that runs with `stored.clock(FIVE_YEARS)`, and whose Regions have accepted that date."""
    _deletion_is_complete(stored, deployment)
    _imported_material_has_expired(stored, deployment)
    _key_has_rotated(stored, deployment)
    (session,) = stored.recorded("session", "decrypt")
    assert "Error" in session.send(deployment), "a session of two hours still works"
    # Other Regions can verify access keys for 90 days ahead, until the identity home renews that period.
    for call in stored.recorded("reader", "get_caller_identity") + stored.recorded("grantee", "get_caller_identity"):
        wait_until(lambda call=call: call.send(deployment) == call.response, f"{call} succeeds")
    changed = {"pending deletion", "expiring import", "automatic rotation", "session", LISTINGS, USAGE}
    stored.compare(deployment, without=changed)


def _deletion_is_complete(stored: Fixture, deployment: Deployment) -> None:
    key = stored.keys["pending deletion"]
    wait_state(deployment.client(), key, "absent")
    for operation, field, member in (("list_keys", "Keys", "KeyId"), ("list_aliases", "Aliases", "TargetKeyId")):
        for call in stored.recorded(LISTINGS, operation):
            others = [entry for entry in call.response[field] if entry.get(member) != key]
            assert (others != call.response[field]) == (call.region == HOME)
            assert not list(differences(others, call.send(deployment)[field])), call


def _imported_material_has_expired(stored: Fixture, deployment: Deployment) -> None:
    kms, key = deployment.client(), stored.keys["expiring import"]
    wait_state(kms, key, "PendingImport")
    (decrypt,) = stored.recorded("expiring import", "decrypt")
    assert decrypt.send(deployment) == {"Error": "KMSInvalidStateException"}
    imports.import_material(kms, key, EXPIRING_MATERIAL)
    assert not list(differences(decrypt.response, decrypt.send(deployment)))


def _key_has_rotated(stored: Fixture, deployment: Deployment) -> None:
    kms, key = deployment.client(), stored.keys["automatic rotation"]
    rotations = wait_until(lambda: kms.list_key_rotations(KeyId=key)["Rotations"], "the key has rotated")
    assert [rotation["RotationType"] for rotation in rotations] == ["AUTOMATIC"]
    assert kms.get_key_rotation_status(KeyId=key)["NextRotationDate"] > deployment.clock.now()
    (decrypt,) = stored.recorded("automatic rotation", "decrypt")
    assert not list(differences(decrypt.response, decrypt.send(deployment)))
