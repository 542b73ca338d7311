# Tests with mvm-ci in GitLab CI. Include this file and extend `.mvm-ci`, as docs/ci.md shows.

.mvm-ci:
  image: debian:13
  variables:
    # The Debian package of a release, and its checksum from SHA256SUMS there.
    MVM_PACKAGE: ""
    MVM_PACKAGE_SHA256: ""
    # Tests to run, as for `mvm-ci test`, and more arguments for it.
    MVM_TESTS: scenarios/*
    MVM_ARGUMENTS: ""
    MVM_CI_CACHE: $CI_PROJECT_DIR/.mvm-ci/cache
    MVM_CI_CACHE_GIB: "3"
    MVM_CI_RUNS: $CI_PROJECT_DIR/.mvm-ci/runs
  cache:
    key: mvm-ci
    paths: [.mvm-ci/cache]
    when: always
  before_script:
    - apt-get update
    - apt-get install --yes --no-install-recommends ca-certificates curl
    - curl --fail --location --silent --show-error --output /tmp/mvm-ci.deb "$MVM_PACKAGE"
    - echo "$MVM_PACKAGE_SHA256 /tmp/mvm-ci.deb" | sha256sum --check
    # The last two build the images of Debian machines.
    - apt-get install --yes --no-install-recommends /tmp/mvm-ci.deb debian-archive-keyring mmdebstrap squashfs-tools
    - mvm-ci doctor
    # GitLab's archives do not keep files sparse, and mvm-ci must check the files again.
    - |
      mkdir -p "$MVM_CI_CACHE"
      find "$MVM_CI_CACHE" -type f -size +8M -exec fallocate --dig-holes {} ';'
      find "$MVM_CI_CACHE" -name verified.json -delete
  script:
    # Without quotes, these are several words, and patterns.
    - mvm-ci test $MVM_TESTS $MVM_ARGUMENTS --junit .mvm-ci/junit.xml
  after_script:
    # Keeps the run folders of failures only.
    - |
      for run in "$MVM_CI_RUNS"/*; do
        if grep --quiet --no-messages '"verdict": "passed"' "$run/verdict.json"; then rm -r "$run"; fi
      done
  artifacts:
    when: always
    paths: [.mvm-ci/runs]
    reports:
      junit: .mvm-ci/junit.xml
