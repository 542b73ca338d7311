# A hunt on four pods of Kubernetes 1.29 or later. Set both images to one that has mvm-ci, Python
# and your test. See docs/guides/hunt-on-many-hosts.md.

apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: mvm-ci-runs
spec:
  accessModes: [ReadWriteMany]
  resources:
    requests: { storage: 20Gi }
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: mvm-ci-merge
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: mvm-ci-merge
rules:
  - { apiGroups: [batch], resources: [jobs], resourceNames: [mvm-ci-shards], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: mvm-ci-merge
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: mvm-ci-merge }
subjects:
  - { kind: ServiceAccount, name: mvm-ci-merge }
---
apiVersion: batch/v1
kind: Job
metadata:
  name: mvm-ci-shards
spec:
  completionMode: Indexed
  # The number of shards is also in --shard below.
  completions: 4
  parallelism: 4
  # A shard that fails is not repeated, and does not stop the others.
  backoffLimitPerIndex: 0
  # One that is evicted or preempted starts again.
  podFailurePolicy:
    rules:
      - { action: Ignore, onPodConditions: [{ type: DisruptionTarget, status: "True" }] }
  # Enough for two attempts. Ends the Job even if a pod never starts.
  activeDeadlineSeconds: 9000
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      # Gives the pod a first process that reaps orphans.
      shareProcessNamespace: true
      securityContext: { fsGroup: 1000, fsGroupChangePolicy: OnRootMismatch }
      containers:
        - name: shard
          image: registry.example.org/cluster-test:1
          command: [mvm-ci, test, --shard=auto/4, --hunt-id=$(HUNT), --runs=/runs/$(HUNT)]
          args: [/tests/cluster, --for=1h]
          env:
            - name: HUNT
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['batch.kubernetes.io/controller-uid']
          resources:
            limits: { cpu: 4, memory: 8Gi }
          volumeMounts:
            - { name: runs, mountPath: /runs }
      volumes:
        - { name: runs, persistentVolumeClaim: { claimName: mvm-ci-runs } }
---
apiVersion: batch/v1
kind: Job
metadata:
  name: mvm-ci-merge
spec:
  backoffLimit: 0
  # An eviction is no verdict: the pod is replaced.
  podFailurePolicy:
    rules:
      - { action: Ignore, onPodConditions: [{ type: DisruptionTarget, status: "True" }] }
  template:
    spec:
      restartPolicy: Never
      serviceAccountName: mvm-ci-merge
      securityContext: { fsGroup: 1000, fsGroupChangePolicy: OnRootMismatch }
      containers:
        - name: merge
          image: registry.example.org/cluster-test:1
          # A Job cannot depend on another, so this one polls until the shards have ended.
          command: [python3, -u, -c]
          args:
            - |
              import http.client, json, os, pathlib, ssl, sys, time

              account = pathlib.Path("/var/run/secrets/kubernetes.io/serviceaccount")
              tls = ssl.create_default_context(cafile=account / "ca.crt")
              host, port = (os.environ[f"KUBERNETES_SERVICE_{key}"] for key in ("HOST", "PORT"))
              namespace = (account / "namespace").read_text()

              def read_job():
                  api = http.client.HTTPSConnection(host, int(port), timeout=30, context=tls)
                  api.request(
                      "GET",
                      f"/apis/batch/v1/namespaces/{namespace}/jobs/mvm-ci-shards",
                      headers={"Authorization": "Bearer " + (account / "token").read_text()},
                  )
                  response = api.getresponse()
                  if response.status != 200:
                      raise OSError(f"{response.status} {response.reason}")
                  return json.load(response)

              # Pods on a lost node can delay `Failed` for ever, and the Job may be deleted. So
              # the wait also ends five minutes after the Job was last seen running.
              hunt, running = None, time.monotonic()
              while time.monotonic() - running < 300:
                  try:
                      job = read_job()
                      hunt, status = job["metadata"]["uid"], job["status"]
                      met = {c["type"] for c in status.get("conditions", []) if c["status"] == "True"}
                      if met & {"Complete", "Failed"}:
                          break
                      if "FailureTarget" not in met:
                          running = time.monotonic()
                      print("active shards:", status.get("active", 0))
                  except (OSError, http.client.HTTPException) as error:
                      print("could not read the Job mvm-ci-shards:", error)
                  time.sleep(10)
              if hunt is None:
                  sys.exit(3)
              arguments = [hunt, "--hunt-id", hunt, "--junit", f"{hunt}/junit.xml"]
              os.execvp("mvm-ci", ["mvm-ci", "merge", *arguments])
          workingDir: /runs
          resources:
            requests: { cpu: 100m, memory: 256Mi }
          volumeMounts:
            - { name: runs, mountPath: /runs }
      volumes:
        - { name: runs, persistentVolumeClaim: { claimName: mvm-ci-runs } }
