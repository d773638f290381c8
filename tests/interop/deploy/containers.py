"""Runs the image's entry point in its root file system, with namespaces, `chroot` and a cgroup in place of an engine."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest import SkipTest

# Arguments: the root file system, the volume, the cgroup's list of processes, the user, and the command.
ENTER = """set -e
root=$1 volume=$2 user=$4
echo $$ >"$3"
shift 4
mkdir -p "$root/proc" "$root/dev" "$root/sys"
mount -t proc proc "$root/proc"
mount --rbind /dev "$root/dev"
mount --rbind /sys "$root/sys"
mount --bind "$volume" "$root/var/lib/portcullis"
exec chroot --userspec="$user" --groups= "$root" "$@"
"""


class Container:
    """Each command runs with the same network, volume, user and memory limit, as with `docker exec`."""

    def __init__(self, files: Path, space: str, volume: Path, user: str, cgroup: Path | None = None) -> None:
        processes = cgroup / "cgroup.procs" if cgroup else os.devnull
        enter = ["nsenter", f"--net=/run/netns/{space}", "unshare", "--mount", "sh", "-c", ENTER, "sh"]
        self.prefix = [*enter, str(files), str(volume), str(processes), user]

    def command(self, *words: str) -> list[str]:
        return ["env", "-i", f"PATH={os.environ['PATH']}", *self.prefix, *words]

    @contextmanager
    def running(self, log: Path, *words: str) -> Iterator[None]:
        with log.open("ab") as output, subprocess.Popen(self.command(*words), stdout=output, stderr=output) as process:
            try:
                yield
            except AssertionError:
                print(log.read_text())
                raise
            finally:
                process.terminate()


@contextmanager
def memory_limit(mib: int) -> Iterator[Path]:
    """Yields a new cgroup below that of this process."""
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    controller, file = ("memory", "memory.limit_in_bytes") if "memory" in own else ("", "memory.max")
    cgroup = Path("/sys/fs/cgroup", controller, own[controller].lstrip("/"), f"portcullis-{os.getpid()}")
    try:
        cgroup.mkdir()
    except OSError as error:
        raise SkipTest(f"cannot create a cgroup: {error}") from error
    try:
        if not (cgroup / file).exists():
            raise SkipTest(f"{cgroup} has no memory controller")
        (cgroup / file).write_text(str(mib << 20))
        yield cgroup
    finally:
        cgroup.rmdir()
