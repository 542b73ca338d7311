# A hunt on four runners of GitLab. Copy this into .gitlab-ci.yml, and set OWNER, VERSION, the
# checksum and MVM_TESTS. See docs/guides/hunt-on-many-hosts.md.

include:
  - remote: https://raw.githubusercontent.com/OWNER/mvm-ci/vVERSION/packaging/gitlab.yml

.hunt:
  extends: .mvm-ci
  variables:
    MVM_PACKAGE: https://github.com/OWNER/mvm-ci/releases/download/vVERSION/mvm-ci_VERSION_amd64.deb
    MVM_PACKAGE_SHA256: "..."
    MVM_TESTS: tests/cluster
    MVM_ARGUMENTS: --for 1h
  # Unlike `.mvm-ci`, keep what passed too: the merge needs every shard.
  after_script: []

hunt-shard:
  extends: .hunt
  parallel: 4
  timeout: 90m
  # The merge has the verdict.
  allow_failure: true
  script:
    # Ends before the job's timeout, after which GitLab would upload no artifacts.
    - timeout --foreground --kill-after=2m 75m mvm-ci test $MVM_TESTS $MVM_ARGUMENTS --shard auto

hunt-merge:
  extends: .hunt
  needs: [hunt-shard]
  # Also after a shard failed or lost its runner.
  when: always
  cache: []
  script:
    - mvm-ci merge "$MVM_CI_RUNS" --hunt-id "$CI_PIPELINE_ID" --junit .mvm-ci/junit.xml
