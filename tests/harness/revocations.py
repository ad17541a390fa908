"""A client that tries every credential that was ever revoked. It uses only the AWS APIs (invariant B8)."""

import collections
import dataclasses
from typing import Any

from harness.cluster import wait_until
from harness.production import AccessKey, Node, Production, outcome, until

# The ways to take a user's access away, each with the error that KMS must then give.
REFUSALS = {
    "delete_access_key": "UnrecognizedClientException",
    "update_access_key": "UnrecognizedClientException",
    "delete_user_policy": "AccessDeniedException",
}
WRONG_SECRET = "InvalidSignatureException"


@dataclasses.dataclass(frozen=True)
class Revoked:
    credential: AccessKey
    how: str
    refusal: str


def is_safe(response: Any) -> bool:
    """Returns whether the home has promised that no safe promotion undoes this IAM change."""
    return bool(response["ResponseMetadata"]["HTTPHeaders"].get("x-meridian-replication") == "safe")


class Revocations:
    def __init__(self, site: Production) -> None:
        self.site = site
        self.all: list[Revoked] = []
        self.tried: collections.Counter[str] = collections.Counter()

    def revoke(self, home: str, user: tuple[str, AccessKey], how: str = "delete_access_key") -> Any:
        """Returns the home's response."""
        name, access_key = user
        request = {"PolicyName": "kms"} if how == "delete_user_policy" else {"AccessKeyId": access_key[0]}
        if how == "update_access_key":
            request["Status"] = "Inactive"
        response = getattr(self.site.client("iam", home), how)(UserName=name, **request)
        self.all.append(Revoked(access_key, how, REFUSALS[how]))
        return response

    def note_replaced(self, root_key: AccessKey) -> None:
        self.all.append(Revoked(root_key, "replaced secret", WRONG_SECRET))

    def check(self, home: str, *nodes: Node) -> None:
        """Waits until the nodes, by default all, have caught up, and then tries every credential on each."""
        site = self.site
        nodes = nodes or tuple(site.of(*site.data_regions()))
        # Regions apply IAM changes in order, so a node that knows a new user has everything before it.
        _, newest = site.create_user(home, sorted({node.region for node in nodes}))
        for node in nodes:
            until("ok", site.kms(node, newest).list_keys)
            self.assert_refused(node)

    def assert_refused(self, node: Node) -> None:
        for revoked in self.all:

            def is_refused(revoked: Revoked = revoked) -> bool:
                result = outcome(self.site.kms(node, revoked.credential).list_keys)
                assert result != "ok", f"{node.region}/{node.number} accepts {revoked.credential[0]} ({revoked.how})"
                return result == revoked.refusal

            # Any other error says nothing about the credential.
            wait_until(is_refused, f"{node.region}/{node.number} gives {revoked.refusal} ({revoked.how})")
            self.tried[revoked.how] += 1
