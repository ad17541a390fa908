"""A real API server accepts the Helm chart, and nodes run from what the chart renders."""

import contextlib
import datetime
import json
import os
import re
import shutil
import socket
import subprocess
import urllib.request

import pytest
import yaml

from harness import conda, daemons, releases, settings
from harness.apiserver import ApiServer
from harness.cluster import meridian, wait_until
from harness.machines import Machines
from harness.sandbox import Sandbox

pytestmark = pytest.mark.full

CHART = "deploy/helm/meridian"
FLAGS = ["--namespace=kms", "--set=image.repository=meridian", "--values=-"]
SERVICE = "meridian-api.kms.svc"
PODS = {f"meridian-{index}.meridian.kms.svc": f"127.0.146.{index + 1}" for index in range(3)}
# Without a cluster that serves MutatingAdmissionPolicy.
SHARED = {"isolateSecrets": False}
EVERYTHING = {
    "serviceMonitor": {"enabled": True, "labels": {"release": "prometheus"}},
    "nodeServices": {"enabled": True, "annotations": {"a": "b"}},
    "imagePullSecrets": [{"name": "registry"}],
    "tolerations": [{"operator": "Exists"}],
    "extraArgs": ["--audit-keep-days=400"],
    "extraEnv": [{"name": "MERIDIAN_LOG", "value": "info"}],
    "extraVolumes": [{"name": "backups", "persistentVolumeClaim": {"claimName": "backups"}}],
    "extraVolumeMounts": [{"name": "backups", "mountPath": "/var/backups/meridian"}],
}


@pytest.fixture
def helm(tmp_path):
    def run(*words, values=None, tree=settings.ROOT):
        command = [conda.program("helm", "kubernetes-helm"), *words, "meridian", tree / CHART, *FLAGS]
        given = json.dumps(values or {})
        result = subprocess.run(command, input=given, env={"HOME": str(tmp_path)}, capture_output=True, text=True)
        assert result.returncode == 0 and not result.stderr, result.stderr
        return result.stdout

    return run


def rendered(helm, kind, values):
    return [one for one in yaml.safe_load_all(helm("template", values=SHARED | values)) if one["kind"] == kind]


def test_a_postponement_of_the_level_reaches_the_nodes_in_a_form_that_the_previous_release_ignores(helm):
    for values, expected in (({}, None), ({"raiseLevelAfter": "2027-03-31"}, "2027-03-31")):
        [container] = rendered(helm, "StatefulSet", values)[0]["spec"]["template"]["spec"]["containers"]
        assert {it["name"]: it.get("value") for it in container["env"]}.get("MERIDIAN_RAISE_LEVEL_AFTER") == expected
        assert "level" not in str(container["args"])


def test_a_real_api_server_accepts_the_chart_under_the_restricted_pod_security_standard(helm, tmp_path):
    server = ApiServer(tmp_path / "server", "1.34")
    with server.running():
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        server.call("POST", "/api/v1/namespaces", {"metadata": {"name": "kms", "labels": labels}})
        # A stand-in for the Prometheus Operator's definition, without its schema.
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        definition = {
            "metadata": {"name": "servicemonitors.monitoring.coreos.com"},
            "spec": {
                "group": "monitoring.coreos.com",
                "scope": "Namespaced",
                "names": {"kind": "ServiceMonitor", "plural": "servicemonitors"},
                "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
            },
        }
        server.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
        notes = helm("install", f"--kubeconfig={server.kubeconfig}", values=SHARED)
        assert all(name in notes for name in [*PODS, SERVICE])
        helm("upgrade", f"--kubeconfig={server.kubeconfig}", values=EVERYTHING | SHARED)

        def spec(group, kind):
            return server.call("GET", f"/apis/{group}/v1/namespaces/kms/{kind}/meridian")["spec"]

        # Volumes and pod security are validated only when a pod is created.
        pod = spec("apps", "statefulsets")["template"]
        pod["metadata"]["name"] = "meridian-0"
        pod["spec"]["volumes"].append({"name": "data", "persistentVolumeClaim": {"claimName": "data-meridian-0"}})
        server.call("POST", "/api/v1/namespaces/kms/pods?fieldValidation=Strict", pod)

        def selected(kind, selector):
            query = ",".join(f"{name}%3D{value}" for name, value in selector["matchLabels"].items())
            found = server.call("GET", f"/api/v1/namespaces/kms/{kind}?labelSelector={query}")["items"]
            return [one["metadata"]["name"] for one in found]

        assert selected("pods", spec("policy", "poddisruptionbudgets")["selector"]) == ["meridian-0"]
        assert selected("pods", spec("networking.k8s.io", "networkpolicies")["podSelector"]) == ["meridian-0"]
        assert selected("services", spec("monitoring.coreos.com", "servicemonitors")["selector"]) == ["meridian"]


def test_an_empty_list_of_peers_closes_a_port_and_a_misspelled_value_is_rejected(helm):
    (policy,) = rendered(helm, "NetworkPolicy", {"networkPolicy": {"api": [], "cluster": []}})
    assert [rule["ports"] for rule in policy["spec"]["ingress"]] == [[{"port": 9101}], [{"port": 8102}]]
    with pytest.raises(AssertionError, match="storageclass"):
        helm("template", values={"persistence": {"storageclass": "ssd"}})


def test_isolating_secrets_is_refused_where_the_cluster_cannot_do_it(helm):
    with pytest.raises(AssertionError, match="does not serve MutatingAdmissionPolicy"):
        helm("template")


@pytest.fixture
def control_plane(tmp_path):
    """An API server with the StatefulSet controller. Without a kubelet, a test makes pods ready itself."""
    server = ApiServer(tmp_path / "server", "1.34")
    policies = "--feature-gates=MutatingAdmissionPolicy=true", "--runtime-config=admissionregistration.k8s.io/v1beta1"
    manager = [server.program.with_name("kube-controller-manager"), f"--kubeconfig={server.kubeconfig}"]
    manager += ["--controllers=statefulset", "--leader-elect=false", "--secure-port=0"]
    with server.running(*policies), daemons.running(tmp_path / "controller.log", *manager):
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        server.call("POST", "/api/v1/namespaces", {"metadata": {"name": "kms", "labels": labels}})
        yield server


def wait_for_pod(server, index, replacing=None):
    def find():
        status, text = server.request("GET", f"/api/v1/namespaces/kms/pods/meridian-{index}")
        return status == 200 and not (replacing and replacing["metadata"]["uid"] in text) and json.loads(text)

    return wait_until(find, f"the controller creates pod {index}", timeout_s=120, every_s=0.5)


def make_ready(server, pod, ago_s):
    since = datetime.datetime.now(datetime.UTC).replace(microsecond=0) - datetime.timedelta(seconds=ago_s)
    condition = {"type": "Ready", "status": "True", "lastTransitionTime": since.isoformat()}
    status = pod["status"] | {"phase": "Running", "conditions": [condition]}
    server.call("PUT", f"/api/v1/namespaces/kms/pods/{pod['metadata']['name']}/status", pod | {"status": status})
    return since


def assert_has_only_its_own_secret(pod, index):
    spec = pod["spec"]
    volumes = {volume["name"]: volume for volume in spec["volumes"]}
    mounts = {mount["mountPath"]: volumes[mount["name"]] for mount in spec["containers"][0]["volumeMounts"]}
    own = mounts[f"/etc/meridian/meridian-{index}"]
    assert own["secret"] == {"secretName": f"meridian-node-{index + 1}", "defaultMode": 0o440}
    assert [volume for volume in spec["volumes"] if "secret" in volume] == [own]
    assert mounts["/var/lib/meridian"]["persistentVolumeClaim"]["claimName"] == f"data-meridian-{index}"
    assert not {"nodeName", "schedulingGates"} & set(spec)


def test_each_pod_of_a_new_release_gets_only_its_own_secret(helm, control_plane):
    values = EVERYTHING | {"serviceMonitor": {}}
    helm("install", f"--kubeconfig={control_plane.kubeconfig}", values=values)
    for index in range(3):
        assert_has_only_its_own_secret(wait_for_pod(control_plane, index), index)
    # The policy does not apply in another namespace.
    pod = control_plane.call("GET", "/apis/apps/v1/namespaces/kms/statefulsets/meridian")["spec"]["template"]
    pod["metadata"]["name"] = "meridian-0"
    status, text = control_plane.request("POST", "/api/v1/namespaces/default/pods", pod)
    assert status == 422 and "until all schedulingGates have been cleared" in text


@pytest.mark.parametrize("release", [releases.LATEST])
def test_an_upgrade_of_the_previous_chart_pauses_between_pods_and_keeps_their_volumes(
    helm, control_plane, tmp_path, release
):
    chart = subprocess.check_output(["git", "archive", releases.COMMITS[release], CHART], cwd=settings.ROOT)
    subprocess.run(["tar", "-x", "-C", tmp_path], input=chart, check=True)
    target = f"--kubeconfig={control_plane.kubeconfig}"
    helm("install", target, tree=tmp_path)
    pods = [wait_for_pod(control_plane, index) for index in range(3)]
    for pod in pods:
        make_ready(control_plane, pod, ago_s=3600)
    for is_isolated in (True, False):
        helm("upgrade", target, "--reuse-values", values={"isolateSecrets": is_isolated})
        ready_since = None
        for index in (2, 1, 0):
            pod = pods[index] = wait_for_pod(control_plane, index, replacing=pods[index])
            created = datetime.datetime.fromisoformat(pod["metadata"]["creationTimestamp"])
            assert ready_since is None or (created - ready_since).total_seconds() >= 30
            if is_isolated:
                assert_has_only_its_own_secret(pod, index)
            else:
                assert sum("secret" in volume for volume in pod["spec"]["volumes"]) == 3
            ready_since = make_ready(control_plane, pod, ago_s=20 if index == 2 else 3600)


def secret_volume(source, volume, mode, group):
    """Lays out a Secret as the kubelet does: links to files that belong to root and the pod's fsGroup."""
    shutil.copytree(source, volume / "..version")
    (volume / "..version").chmod(0o755)
    (volume / "..data").symlink_to("..version")
    for file in (volume / "..version").iterdir():
        os.chown(file, 0, group)
        file.chmod(mode | 0o440)
        (volume / file.name).symlink_to(f"..data/{file.name}")
    return volume


def pod_command(stateful_set, index, secrets, claims, home):
    """Prepares a pod in the new directory `home`. Only its volume claims, under `claims`, outlive it."""
    spec = stateful_set["spec"]["template"]["spec"]
    (container,), security = spec["containers"], spec["securityContext"]
    name = f"{stateful_set['metadata']['name']}-{index}"
    address = PODS[f"{name}.{stateful_set['spec']['serviceName']}.kms.svc"]
    home.mkdir()
    sandbox = Sandbox(home / "root", f"{security['runAsUser']}:{security['runAsGroup']}")
    sandbox.install("/usr/bin/meridian")
    sandbox.path("/etc/hosts").write_text("".join(f"{ip} {host}\n" for host, ip in PODS.items()))
    sandbox.path("/etc/nsswitch.conf").write_text("hosts: files\n")
    volumes = {}
    for volume in spec["volumes"]:
        source, mode = secrets[volume["secret"]["secretName"]], volume["secret"]["defaultMode"]
        volumes[volume["name"]] = secret_volume(source, home / volume["name"], mode, security["fsGroup"])
    for claim in stateful_set["spec"]["volumeClaimTemplates"]:
        directory = volumes[claim["metadata"]["name"]] = claims / name / claim["metadata"]["name"]
        (directory / "lost+found").mkdir(0o770, parents=True, exist_ok=True)
        os.chown(directory, 0, security["fsGroup"])
        directory.chmod(0o2775)
    for mount in container["volumeMounts"]:
        sandbox.mount(volumes[mount["name"]], mount["mountPath"], writable=not mount.get("readOnly"))
    fields = {"metadata.name": name, "status.podIP": address}
    variables = {one["name"]: fields[one["valueFrom"]["fieldRef"]["fieldPath"]] for one in container["env"]}
    arguments = [re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], word) for word in container["args"]]
    return sandbox.command("/usr/bin/meridian", *arguments)


def all_pass(container, probe):
    request = container[probe]["httpGet"]
    (port,) = (one["containerPort"] for one in container["ports"] if one["name"] == request["port"])
    try:
        return all(urllib.request.urlopen(f"http://{ip}:{port}{request['path']}", timeout=5) for ip in PODS.values())
    except OSError:
        return False


def test_nodes_started_from_the_rendered_chart_keep_their_keys_across_a_restart(binary, helm, tmp_path, monkeypatch):
    machines = Machines(tmp_path / "deployment", f"--region=us-east-1={','.join(PODS)}", f"--api-name={SERVICE}")
    secrets = {node.replace("us-east-1", "meridian"): machines.output / node for node in machines.hosts}
    (stateful_set,) = rendered(helm, "StatefulSet", {"listenAddress": "$(POD_IP)"})
    (container,) = stateful_set["spec"]["template"]["spec"]["containers"]
    names, resolve = PODS | {SERVICE: "127.0.146.2"}, socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda host, *rest: resolve(names.get(host, host), *rest))
    machines.hosts["us-east-1-node-service"] = SERVICE

    @contextlib.contextmanager
    def pods(generation):
        with contextlib.ExitStack() as stack:
            for index in range(stateful_set["spec"]["replicas"]):
                home = tmp_path / f"{generation}-{index}"
                command = pod_command(stateful_set, index, secrets, tmp_path / "claims", home)
                stack.enter_context(daemons.running(home / "log", *command))
            for probe in ("startupProbe", "livenessProbe"):
                wait_until(lambda probe=probe: all_pass(container, probe), f"{probe}; see {tmp_path}")
            yield

    with pods("first"):
        assert not all_pass(container, "readinessProbe")
        monkeypatch.chdir(machines.output / "operator")
        files = ["--ca=ca.pem", "--cert=operator.pem", "--key-file=operator.key"]
        meridian("region", "found", "--admin=127.0.146.1:9101", *files)
        wait_until(lambda: all_pass(container, "readinessProbe"), "the pods are ready")
        kms = machines.kms("us-east-1-node-service", attempts=5)
        ciphertext = kms.encrypt(KeyId=kms.create_key()["KeyMetadata"]["KeyId"], Plaintext=b"kept")["CiphertextBlob"]
    with pods("second"):
        wait_until(lambda: all_pass(container, "readinessProbe"), "the new pods are ready")
        for node in machines.hosts:
            assert machines.kms(node, attempts=5).decrypt(CiphertextBlob=ciphertext)["Plaintext"] == b"kept"
