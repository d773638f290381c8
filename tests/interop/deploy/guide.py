"""Follows docs/operate/kubernetes.md under a real kubelet. The commands are read from the page."""

import json
import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

from machines import Machine, run, until

KUBELET = Path(__file__).resolve().with_name("kubelet.sh")
PAGE = (KUBELET.parents[3] / "docs/operate/kubernetes.md").read_text()
# These need three Kubernetes clusters. `test_three_regions` runs their values without a kubelet.
NOT_RUN = {"Three regions", "Recovering a regional shard"}
BLOCK_TIMEOUT_S = 420
ROLLOUT = "kubectl rollout status statefulset/portcullis"
# A verification Job has a scratch claim of its own.
LIST_CLAIMS = "kubectl get pvc --output name | grep -v /portcullis-verify-"
# The guide's port forward ends with its pod, so later calls use the Service, as an application does.
CLIENT = "portcullis --endpoint=portcullis.portcullis.svc:8620 --ca-file=secrets/ca.crt --api-key-file=secrets/admin.key"
SHARED_CLAIM = """
kubectl patch pv local-20 --patch '{"spec": {"storageClassName": "shared", "accessModes": ["ReadWriteMany"]}}'
kubectl create --filename - <<END
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: backups}
spec: {storageClassName: shared, accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}
END
"""


def blocks(language):
    """Returns the page's code blocks by their heading."""
    sections = (section.split("\n", 1) for section in re.split(r"\n##+ ", PAGE))
    found = {heading: re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL) for heading, text in sections}
    return {heading: code for heading, code in found.items() if code}


def inline(start):
    """Returns the only inline code of the page that starts with this text."""
    (code,) = re.findall(rf"`({re.escape(start)}[^`]*)`", PAGE)
    return code


def image_name():
    return ":".join(re.search(r"image\.repository=(\S+),image\.tag=(\S+)", PAGE).groups())


def replaced(text, old, new):
    assert old in text, f"the guide no longer has `{old}`"
    return text.replace(old, new)


class Guide(unittest.TestCase):
    # The arguments of `kubelet.sh up`.
    inputs = ()

    @unittest.skipUnless(Path("/sys/fs/cgroup/cpuacct/tasks").exists(), "kubelet.sh needs cgroup v1")
    def test_the_guide_under_a_kubelet(self):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        folder.chmod(0o755)
        self.state, self.functions = folder / "state", ""
        self.environment = os.environ | {"STATE": str(self.state), "LD_LIBRARY_PATH": Machine.library_path}
        try:
            run(KUBELET, "up", *self.inputs, env=self.environment)
            self.follow()
        finally:
            run(KUBELET, "down", env=self.environment)

    def follow(self):
        # Each step takes all `sh` blocks under its heading, so a block that no step runs fails the test.
        steps = {
            "Installing": self.install,
            "Reinstalling": self.reinstall,
            "Updates": self.correct,
            "Backups": self.back_up,
            "Verifying a backup": self.verify,
            "Restoring": self.recover,
            "Replacing a node and scaling": self.replace_and_scale,
        }
        commands = blocks("sh")
        self.assertEqual(commands.keys(), steps.keys() | NOT_RUN)
        for heading, step in steps.items():
            print(f"-- {heading}", flush=True)
            try:
                step(*commands[heading])
            except AssertionError:
                print(self.shell("kubectl get pods,jobs,pvc; kubectl logs --prefix -l app.kubernetes.io/name || true"))
                raise

    def install(self, install, functions, join_only, remove_keys):
        laptop = inline("--set resources.requests")
        # The shared volume is set aside before a node can claim it.
        prepare = f"{SHARED_CLAIM}kubectl label namespace portcullis pod-security.kubernetes.io/enforce=restricted"
        output = self.shell(replaced(install, "helm install", f"{prepare}\nhelm install {laptop}"))
        self.assertEqual(len(re.findall(r"Phase:\s+Succeeded", output)), 3, output)
        self.functions = functions
        output = self.shell(join_only)
        self.assertIn("this upgrade restarts every pod", output)
        self.assertIn("LEADER", output)
        self.shell(remove_keys)
        self.shell(f"{CLIENT} role create viewer --permission document#view")
        self.shell(f"{CLIENT} grant user:alice viewer document:plan")
        self.until_serving()

    def reinstall(self, reinstall):
        before = self.until_serving()["clusterId"]
        forgetful = replaced(reinstall, "helm install", "helm install --set bootstrap.joinOnly=false")
        self.assertIn("has no `admin.key`", self.shell(forgetful, succeeds=False))
        # A second paste must not overwrite the saved values.
        self.shell(f"set +e\n{reinstall}", succeeds=False)
        self.shell(reinstall[reinstall.index("helm install") :])
        self.assertEqual(self.until_serving()["clusterId"], before)

    def correct(self, restart):
        self.shell("upgrade --set recovery.mode=stop; kubectl wait --for=delete pod --all --timeout=2m")
        self.shell("upgrade --set recovery.mode=,resources.requests.cpu=1000")
        self.assertIn("portcullis-test-0", self.shell("helm test portcullis", succeeds=False))
        self.assertIn("NO POD IS READY", self.shell(f"upgrade {inline('--set resources.requests')}"))
        self.shell(restart)
        self.until_serving()

    def back_up(self, create_secrets, upgrade):
        (self.state / "work/s3.env").write_text("AWS_REGION=unused\n")
        recipient = re.search(r"age1\w+", self.shell(create_secrets))[0]
        (values,) = blocks("yaml")["Backups"]
        # A folder takes the place of the bucket.
        values = replaced(values, "s3://BUCKET/portcullis", "/var/backups/portcullis\n  existingClaim: backups")
        (self.state / "work/backup.yaml").write_text(replaced(values, "age1...", recipient))
        self.shell(f"{CLIENT} grant user:bob viewer document:plan --id bob")
        self.shell(upgrade)
        until("a backup", lambda: self.shell(f"{CLIENT} backup status"))
        # Only the archive has this revocation.
        self.shell(f"{CLIENT} revoke bob")

    def verify(self, verify):
        output = self.shell(verify)
        self.assertIn("intact", output)
        self.assertNotIn("restarts every pod", output)

    def recover(self, restore, force_new):
        clusters = {self.until_serving()["clusterId"]}
        # Without its Secret, the Job stays pending.
        self.shell("upgrade --set recovery.mode=force-new,recovery.identitySecret=absent")
        self.assertIn("has not succeeded", self.shell("upgrade --set recovery.mode=", succeeds=False))
        claims = self.shell(LIST_CLAIMS)
        self.shell(f"upgrade --set recovery.mode=stop,recovery.from=/absent; set +e\n{restore}", succeeds=False)
        self.assertEqual(self.shell(LIST_CLAIMS), claims)
        self.shell(f"upgrade --set recovery.from=,recovery.verify=false\n{restore}")
        clusters.add(self.until_serving()["clusterId"])

        # A shell into which the block is pasted goes on after an error. A failed Job must still cost no volume.
        claims = self.shell(LIST_CLAIMS)
        failing = replaced(force_new, "--confirm-others-stopped", "--mistyped")
        self.assertIn("--mistyped", self.shell(f"set +e\n{failing}", succeeds=False))
        self.assertEqual(self.shell(LIST_CLAIMS), claims)
        self.shell(force_new)
        clusters.add(self.until_serving()["clusterId"])
        self.assertEqual(len(clusters), 3)

    def replace_and_scale(self, replace, grow, shrink):
        before = self.node_id(1)
        self.shell(replace)
        until("a new id", lambda: self.node_id(1) != before)
        self.until_serving()
        self.assertIn("this upgrade restarts every pod", self.shell(grow))
        self.until_serving(5)
        for ordinal in [4, 3]:
            self.shell(f"{CLIENT} --timeout=1m {replaced(inline('cluster remove-node'), 'ID', self.node_id(ordinal))}")
        with self.subTest("a removed pod gives the reason after its restart"):
            until("the reason", lambda: "was removed from the cluster" in self.shell("kubectl logs portcullis-4"))
        self.shell(shrink)
        self.until_serving()
        self.shell("helm test portcullis")

    def until_serving(self, voters=3):
        """Waits until this many nodes vote, checks the data, and returns the status."""

        def look():
            status = self.status()
            return [node["role"] != "LEARNER" for node in status["nodes"]] == [True] * voters and status

        self.shell(ROLLOUT)
        status = until(f"{voters} voters", look)
        self.assertIn("ALLOW", self.shell(f"{CLIENT} check user:alice view document:plan"))
        self.assertIn("DENY", self.shell(f"{CLIENT} check user:bob view document:plan", succeeds=False))
        return status

    def status(self):
        return json.loads(until("the status", lambda: self.shell(f"{CLIENT} --output=json cluster status 2>/dev/null")))

    def node_id(self, ordinal):
        ids = [str(node["id"]) for node in self.status()["nodes"] if node["peer"].startswith(f"portcullis-{ordinal}.")]
        self.assertEqual(len(ids), 1)
        return ids[0]

    def shell(self, script, succeeds=True):
        """Runs a script on the node until its first error, and returns all that it printed."""
        command = [KUBELET, "run", "timeout", str(BLOCK_TIMEOUT_S), "bash", "-ec", self.functions + script]
        # A port forward in the background would keep a pipe open.
        with tempfile.TemporaryFile("a+") as log:
            code = subprocess.call(command, env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
            log.seek(0)
            output = log.read()
        self.assertEqual(code == 0, succeeds, f"exit status {code}:\n{script}\n{output}")
        return output
