"""A pod as the kubelet runs it: the manifest's command, variables, probes and signals.

It has namespaces of its own, but no image: the programs are this environment's.
"""

import json
import os
import re
import shlex
import signal
import subprocess
import sysconfig
import time
from contextlib import suppress
from http.client import HTTPConnection, HTTPException
from threading import Event, Thread

from tests.image import instructions
from tests.kubernetes.container import contained
from tests.kubernetes.service import ADDRESS
from tests.shards.network import address_of
from tests.support.children import children
from tests.support.repository import ROOT

_IMAGE = dict(instructions())
_APPLICATION = ROOT / "examples" / "fastapi_shop"


def _resolved(text):
    """With the Service's address for its name."""
    return re.sub("(?<=[@/])felixresp(?=:)", ADDRESS, text)


class Pod:
    def __init__(self, cluster, workload, name, machine):
        self.name, self.address = name, address_of(machine)
        self.spec = workload["spec"]["template"]["spec"]
        (self._container,) = self.spec["containers"]
        self._network, self.machine = cluster.network, machine
        self._root = cluster.directory / name  # A volume outlives its pod.
        self._env = self._environment(cluster)
        self._log = cluster.directory / f"{name}-{machine}.log"
        self.in_service = False
        self.restart_reason = None  # The kubelet would have restarted the container.
        self._deleted = Event()
        with self._network.on(machine), self._log.open("w") as log:
            self.process = subprocess.Popen(
                self._command(),
                env=self._env,
                cwd=_APPLICATION,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self._threads = [Thread(target=f) for f in (self._readiness, self._liveness)]
        self._started = Event()
        for thread in self._threads:
            thread.start()

    @property
    def log(self):
        return self._log.read_text()

    def is_ready(self):
        assert self.restart_reason is None, self.restart_reason
        assert self.process.poll() is None, self.log
        return self.in_service

    def delete(self):
        """The exit status. Raises TimeoutExpired after the grace period."""
        end = time.monotonic() + self.spec["terminationGracePeriodSeconds"]
        self._deleted.set()
        if hook := self._container.get("lifecycle", {}).get("preStop"):
            assert self._passes(hook, end - time.monotonic())
        self.in_service = False  # The Service learns of it late.
        (first,) = children(self.process.pid)
        os.kill(first, signal.SIGTERM)
        status = self.process.wait(end - time.monotonic())
        self.close()
        self._network.cut_off(self.machine)
        return status

    def close(self):
        self._deleted.set()
        self._started.set()
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        for thread in self._threads:
            thread.join()

    def _command(self):
        command = self._container.get("command") or json.loads(_IMAGE["ENTRYPOINT"])
        mounts = self._container.get("volumeMounts", ())
        volumes = [self._root / mount["mountPath"][1:] for mount in mounts]
        for volume in volumes:
            (volume / "lost+found").mkdir(parents=True, exist_ok=True)
        return contained(
            [*command, *map(_resolved, self._container.get("args", ()))],
            self.spec["securityContext"]["runAsUser"],
            volumes,
            is_read_only=self._container["securityContext"]["readOnlyRootFilesystem"],
        )

    def _environment(self, cluster):
        env = dict(word.split("=", 1) for word in shlex.split(_IMAGE["ENV"]))
        fields = {"metadata.name": self.name, "status.podIP": self.address}
        for variable in self._container.get("env", ()):
            match variable:
                case {"valueFrom": {"fieldRef": {"fieldPath": path}}}:
                    value = fields[path]
                case {"valueFrom": {"secretKeyRef": {"name": name, "key": key}}}:
                    value = cluster.secrets[name][key]
                case _:
                    value = _resolved(variable["value"])
                    value = re.sub(r"\$\((\w+)\)", lambda m: env[m[1]], value)
            env[variable["name"]] = value
        return env | {
            "FELIX_DIR": f"{self._root}{env['FELIX_DIR']}",
            "FELIX_STORE_ALLOW": "synchronous_standby_names",
            "PATH": f"{sysconfig.get_path('scripts')}:{env['PATH']}",
            "PYTHONPATH": str(ROOT),
            "TMPDIR": f"{self._root}/tmp",
        }

    def _liveness(self):
        for passed in self._probe("startupProbe"):
            if passed:
                break
            self.restart_reason = f"{self.name} has not started"
        self._started.set()
        if not all(self._probe("livenessProbe")):
            self.restart_reason = f"{self.name} is not live"

    def _readiness(self):
        self._started.wait()
        for passed in self._probe("readinessProbe"):
            if not self._deleted.is_set():
                self.in_service = passed

    def _probe(self, name):
        """Yields each success, and each failure from the threshold on."""
        probe, failures = self._container[name], 0
        while not self._deleted.is_set():
            passed = self._passes(probe, probe.get("timeoutSeconds", 1))
            failures = 0 if passed else failures + 1
            if passed or failures >= probe.get("failureThreshold", 3):
                yield passed
            self._deleted.wait(probe.get("periodSeconds", 10))

    def _passes(self, handler, timeout_s):
        failures = OSError, HTTPException, subprocess.TimeoutExpired
        with self._network.on(self.machine), suppress(*failures):
            if "exec" in handler:
                ran = subprocess.run(
                    handler["exec"]["command"],
                    env=self._env,
                    timeout=timeout_s,
                    capture_output=True,
                    check=False,
                )
                return ran.returncode == 0
            get = handler["httpGet"]
            connection = HTTPConnection(self.address, get["port"], timeout_s)
            try:
                connection.request("GET", get["path"])
                with connection.getresponse() as response:
                    return 200 <= response.status < 400
            finally:
                connection.close()
        return False
