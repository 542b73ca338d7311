"""Gives the manifest to a real API server and Job controller.

There is no kubelet: this script sets the status of pods, and runs the merge's command itself.
"""

import json
import os
import shutil
from pathlib import Path

from host import TEMPLATES, TEMPORARY, WORK, finish, isolated, main, prepend, run, serve, start, wait

MANIFEST = TEMPLATES / "kubernetes.yml"
APPLY = "kubectl apply --validate=strict --warnings-as-errors"
PENDING_PODS = "kubectl get pods --field-selector status.phase=Pending -l batch.kubernetes.io/controller-uid"
VERSION = "1.34"


def outside():
    prefix = TEMPORARY / "kubernetes"
    if not (prefix / "bin/kube-apiserver").exists():
        run(f"micromamba create -y -c conda-forge kubernetes-server={VERSION} kubernetes-client={VERSION} -p", prefix)
    # `cargo xtask ci` has unpacked etcd, unless the host has it.
    prepend("PATH", prefix / "bin", TEMPORARY / "servers/usr/bin")
    isolated()


def inside():
    start_kubernetes()
    broken_copies_are_refused()
    for phase in ("Failed", "Succeeded"):
        print(run(APPLY, "-f", MANIFEST))
        an_evicted_shard_starts_again()
        the_merge_follows_the_shards(phase)
        run("kubectl delete job mvm-ci-shards mvm-ci-merge")


def start_kubernetes():
    os.environ.update(KUBECONFIG=str(WORK / "config"), KUBECACHEDIR=str(WORK / "cache"))
    Path("tokens.csv").write_text("test,admin,admin,system:masters\n")
    run("openssl genrsa -out accounts.key 2048")
    serve("etcd --data-dir /run/etcd")
    serve("""kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir .
        --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --endpoint-reconciler-type none
        --token-auth-file tokens.csv --authorization-mode RBAC --service-account-issuer https://localhost
        --service-account-key-file accounts.key --service-account-signing-key-file accounts.key""")
    run("kubectl config set-cluster test --server https://127.0.0.1:6443 --certificate-authority apiserver.crt")
    run("kubectl config set-credentials admin --token test")
    run("kubectl config set-context test --cluster test --user admin")
    run("kubectl config use-context test")
    wait("kubectl get --raw /readyz", "ok")
    serve("""kube-controller-manager --kubeconfig config --controllers job,serviceaccount
        --leader-elect=false --secure-port 0""")
    wait("kubectl get serviceaccount default -o name", "serviceaccount/default")
    print(run("kube-apiserver --version"))


def broken_copies_are_refused():
    for right, wrong, complaint in [
        ("parallelism:", "paralelism:", 'unknown field "spec.paralelism"'),
        ("completionMode: Indexed", "completionMode: NonIndexed", "requires indexed completion mode"),
    ]:
        Path("broken.yml").write_text(MANIFEST.read_text().replace(right, wrong))
        output = run(f"{APPLY} --dry-run=server -f broken.yml", code=1)
        assert complaint in output, output


def an_evicted_shard_starts_again():
    hunt, (pod, *_) = pods("mvm-ci-shards", 4)
    end(pod["metadata"]["name"], "Failed", conditions=[{"type": "DisruptionTarget", "status": "True"}])
    wait(f"{PENDING_PODS}={hunt} -o 'go-template={{{{len .items}}}}'", "4")


def the_merge_follows_the_shards(phase):
    hunt, shards = pods("mvm-ci-shards", 4)
    container = shards[0]["spec"]["containers"][0]
    assert f"--shard=auto/{len(shards)}" in container["command"]
    assert "JOB_COMPLETION_INDEX" in [variable["name"] for variable in container["env"]]
    first, second, *others = (pod["metadata"]["name"] for pod in shards)
    end(first, phase)
    if phase == "Failed":
        run("kubectl delete pod --wait=false", second)
    end(second, phase)
    wait(f"kubectl get job mvm-ci-shards -o jsonpath={{.status.{phase.lower()}}}", "2")

    # Neither is repeated, the others continue, and the merge waits for them.
    merge = start_merge()
    for _ in range(2):
        line = merge.stdout.readline()
        assert line == "active shards: 2\n", line
    for name in others:
        end(name, "Succeeded")
    # No shard has really run, so the verdict is unknown, whatever Kubernetes says.
    merge.wait(timeout=120)
    print(finish(merge, code=3))
    assert json.loads(Path(hunt, "verdict.json").read_text())["verdict"] == "unknown"
    assert Path(hunt, "junit.xml").is_file()


def pods(job, count):
    """Returns the uid of a Job, and its pods that have not ended."""
    wait(f"kubectl get job {job} -o jsonpath={{.status.active}}", str(count))
    uid = run(f"kubectl get job {job} -o jsonpath={{.metadata.uid}}")
    return uid, json.loads(run(f"{PENDING_PODS}={uid} -o json"))["items"]


def end(pod, phase, **status):
    run(f"kubectl patch pod {pod} --subresource status -p", json.dumps({"status": {"phase": phase, **status}}))


def start_merge():
    """Starts the command of the merge's pod, with the rights of its service account."""
    _, (pod,) = pods("mvm-ci-merge", 1)
    # On the private /run of this namespace.
    account = Path("/run/secrets/kubernetes.io/serviceaccount")
    account.mkdir(parents=True, exist_ok=True)
    (account / "token").write_text(run("kubectl create token", pod["spec"]["serviceAccountName"]).strip())
    (account / "namespace").write_text(pod["metadata"]["namespace"])
    shutil.copy("apiserver.crt", account / "ca.crt")
    (container,) = pod["spec"]["containers"]
    address = "KUBERNETES_SERVICE_HOST=127.0.0.1 KUBERNETES_SERVICE_PORT=6443"
    return start(f"env {address}", *container["command"], *container["args"])


main(outside, inside)
