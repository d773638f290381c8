"""Updates the chart under the real StatefulSet controller. No pod runs: the tests set their readiness."""

import json
import tempfile
import time
import unittest
from contextlib import contextmanager
from pathlib import Path

import kubernetes
from machines import run, until

ROOT = Path(__file__).resolve().parents[3]
CHART = ROOT / "deploy/helm/portcullis"
# The last release whose chart had no update guard.
UNGUARDED = "1439a51e"
UNAVAILABLE = "waits until every pod is available"
REGION = ["-f", ROOT / "deploy/helm/three-regions/common.yaml", "-f", ROOT / "deploy/helm/three-regions/us-east.yaml"]


class Updates(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.enterClassContext(kubernetes.control_plane(folder / "control-plane"))
        cls.log = folder / "control-plane/kube-controller-manager.log"
        run("git", "-C", ROOT, "archive", "-o", folder / "old.tar", f"{UNGUARDED}:deploy/helm")
        run("tar", "-xf", folder / "old.tar", "-C", folder)
        cls.old_chart = folder / "portcullis"

    def use(self, namespace):
        self.namespace = namespace
        kubernetes.create_namespace(namespace)

    def kubectl(self, *words, **options):
        return run("kubectl", "-n", self.namespace, *words, **options)

    def helm(self, *words):
        return run("helm", "-n", self.namespace, *words)

    def upgrade(self, values, *flags):
        return self.helm("upgrade", "portcullis", CHART, "--reuse-values", "--set", values, *flags)

    def pods(self):
        """Returns the uid of each node's pod by its ordinal."""
        items = json.loads(self.kubectl("get", "pods", "-l", "app.kubernetes.io/component=node", "-o", "json"))["items"]
        return {int(pod["metadata"]["name"][-1]): pod["metadata"]["uid"] for pod in items}

    def status(self, field):
        return json.loads(self.kubectl("get", "statefulset/portcullis", "-o", "json"))["status"].get(field, 0)

    def mark(self, ordinal, ready, age_s=60):
        since = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() - age_s))
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(ready), "lastTransitionTime": since}]}
        patch = json.dumps({"status": status})
        self.kubectl("patch", f"pod/portcullis-{ordinal}", "--subresource=status", "--type=merge", "-p", patch)

    def start(self, count):
        until("the pods", lambda: len(self.pods()) == count)
        for ordinal in range(count):
            self.mark(ordinal, True)
        until("available pods", lambda: self.status("availableReplicas") == count)

    def fail_pod(self, ordinal):
        available = self.status("availableReplicas")
        self.mark(ordinal, False)
        until("the failure to be seen", lambda: self.status("availableReplicas") < available)

    def until_guarded(self):
        """The API server loads a policy a moment after its creation. Needs a pod that is down, and pod 2 ready."""
        controller = "--as=system:serviceaccount:kube-system:statefulset-controller"
        probe = ["delete", "pod/portcullis-2", "--dry-run=server", controller]
        until("the policy", lambda: UNAVAILABLE in self.kubectl(*probe, succeeds=False))

    @contextmanager
    def refused(self, ordinal, reason=UNAVAILABLE):
        """Asserts that the controller then tries to stop a pod, and that the pod stays."""
        before, offset = self.pods(), self.log.stat().st_size
        yield
        parts = [f"portcullis-{ordinal}", f"{self.namespace}.portcullis.updates", reason]

        def attempts():
            lines = self.log.read_bytes()[offset:].decode().splitlines()
            return sum(all(part in line for part in parts) for line in lines)

        # The first attempts may fail only because the StatefulSet's status is not yet current.
        until("repeated refusals", lambda: attempts() >= 5 or self.pods().get(ordinal) != before[ordinal])
        self.assertEqual(self.pods().get(ordinal), before[ordinal])

    @contextmanager
    def replaced(self, ordinal):
        before = self.pods()
        yield
        until(f"a new pod {ordinal}", lambda: self.pods().get(ordinal, before[ordinal]) != before[ordinal])
        self.assertEqual(self.pods() | {ordinal: None}, before | {ordinal: None})

    @contextmanager
    def untouched(self):
        before = self.pods()
        yield
        generation = int(self.kubectl("get", "statefulset/portcullis", "-o", "jsonpath={.metadata.generation}"))
        until("the controller", lambda: self.status("observedGeneration") == generation)
        self.assertEqual(self.pods(), before)

    def test_an_update_keeps_the_majority(self):
        self.use("majority")
        self.helm("install", "portcullis", CHART)
        self.start(3)
        self.fail_pod(0)
        self.until_guarded()
        with self.refused(2):
            self.upgrade("settings.log-level=debug")
        with self.refused(2), self.replaced(0):
            self.kubectl("delete", "pod/portcullis-0")
        self.assertIn("--log-level=debug", self.kubectl("get", "pod/portcullis-0", "-o", "json"))
        began = time.monotonic()
        with self.replaced(2):
            self.mark(0, True, age_s=0)
        self.assertGreater(time.monotonic() - began, 8, "minReadySeconds applies")

        self.fail_pod(0)
        with self.refused(1):
            self.mark(2, True)
        with self.replaced(1):
            self.mark(0, True)
        self.start(3)

        self.kubectl("patch", "pod/portcullis-0", "-p", '{"metadata": {"finalizers": ["example.com/slow"]}}')
        self.kubectl("delete", "pod/portcullis-0", "--wait=false")
        with self.refused(2, "which is terminating"):
            self.kubectl("rollout", "restart", "statefulset/portcullis")
        self.mark(0, False)
        with self.replaced(2):
            self.kubectl("annotate", "pod/portcullis-2", "portcullis/restart=allow")
        with self.replaced(2):
            self.upgrade("settings.log-level=warn")
        self.mark(2, True)
        self.upgrade("recovery.mode=stop")
        until("all but the stuck pod to stop", lambda: list(self.pods()) == [0])

    def test_rendered_manifests_and_a_second_installation(self):
        self.use("rendered")
        self.helm("install", "portcullis", CHART)
        self.helm("uninstall", "portcullis")
        # No garbage collector runs here.
        self.kubectl("delete", "pods,controllerrevisions", "--all")

        def apply(values):
            manifests = self.helm("template", "portcullis", CHART, "--set", values)
            self.kubectl("apply", "--server-side", "--force-conflicts", "-f", "-", input=manifests)

        apply("replicas=5")
        self.start(5)
        self.fail_pod(0)
        self.until_guarded()
        with self.refused(4):
            apply("replicas=5,settings.log-level=debug")
        with self.refused(2):
            apply("replicas=3")
            until("fewer pods", lambda: len(self.pods()) == 3)

    def test_the_upgrade_that_adds_the_guard(self):
        self.use("released")
        self.helm("install", "portcullis", self.old_chart)
        self.start(3)
        self.fail_pod(0)
        with self.untouched():
            self.assertIn("Run this upgrade again", self.upgrade("settings.log-level=debug"))
        self.until_guarded()
        with self.refused(2):
            self.upgrade("settings.log-level=debug")
        with self.replaced(2):
            self.mark(0, True)

    def test_manual_updates(self):
        self.use("manual")
        self.helm("install", "portcullis", self.old_chart)
        self.start(3)
        with self.untouched():
            # Server-side apply cannot remove the defaults of the previous strategy.
            self.upgrade("updates=manual,settings.log-level=debug", "--server-side=false")
        self.assertNotIn("manual.portcullis", self.kubectl("get", "validatingadmissionpolicies"))
        with self.replaced(1):
            self.kubectl("delete", "pod/portcullis-1")
        self.assertIn("--log-level=debug", self.kubectl("get", "pod/portcullis-1", "-o", "json"))

    def test_a_region_waits_for_approval(self):
        self.use("portcullis")
        self.helm("install", "portcullis", self.old_chart, *REGION, "--set", "replicas=1,backup.to=")
        self.start(1)
        with self.untouched():
            self.upgrade("settings.log-level=debug")
        probe = ["delete", "pod/portcullis-0", "--dry-run=server"]
        until("the policy", lambda: "approval" in self.kubectl(*probe, succeeds=False))
        with self.refused(0, "approval"):
            self.upgrade("settings.log-level=debug")
        with self.replaced(0):
            self.kubectl("annotate", "pod/portcullis-0", "portcullis/restart=allow")

    def test_verification_touches_no_node(self):
        self.use("verify")
        values = "backup.to=gs://b/p,backup.recipients={age1a},serviceAccountAnnotations.role=backups"
        self.helm("install", "portcullis", CHART, "--set", values)
        self.start(3)
        with self.untouched():
            self.upgrade("recovery.verify=true,recovery.identitySecret=identity")
        objects = kubernetes.read(self.namespace, 4)
        *_, job = kubernetes.pods_of(objects)
        self.assertNotIn("claimName", json.dumps(job["spec"]))
        self.assertEqual({pod["spec"]["serviceAccountName"] for pod in kubernetes.pods_of(objects)}, {"portcullis"})
        self.assertIn("role: backups", self.kubectl("get", "serviceaccount/portcullis", "-o", "yaml"))
