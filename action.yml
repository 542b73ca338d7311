name: mvm-ci
description: Tests replicated services on clusters of real virtual machines
branding:
  icon: server
  color: blue

inputs:
  tests:
    description: Tests to run, as for `mvm-ci test`, such as scenarios/web or scenarios/*. Without it or `merge`, mvm-ci is only installed.
  arguments:
    description: More arguments for `mvm-ci test`, such as --jobs 2
  shard:
    description: Runs one shard of a hunt, as I/N, or `auto` for this job's place in its matrix. `arguments` must have --for.
  merge:
    description: With `true`, merges the shards of this workflow run into one verdict, instead of running tests
  hunt:
    description: A name for the shards and their merge, if a workflow run has several hunts
  pack:
    description: With `true`, the artifact of a failure also has a file that replays it on another host. That file has the test's inputs and cores, with any secrets in them.
  program:
    description: The path of an installed mvm-ci. Without it, a release is downloaded.
  version:
    description: The release to install, such as 0.1.0. The default is the release of this action.
  repository:
    description: The repository whose release to install, as OWNER/NAME. The default is that of this action.
  sha256:
    description: The checksum of the release's archive. Without it, the checksum is that of SHA256SUMS in the release.

outputs:
  exit-code:
    description: "The exit code of `mvm-ci test` or `merge`: 0 passed, 1 failed, 3 unknown, 4 runner unfit"
    value: ${{ steps.test.outputs.exit-code }}
  junit:
    description: The path of the report, as JUnit XML
    value: ${{ steps.test.outputs.junit }}

runs:
  using: composite
  steps:
    - id: install
      shell: bash
      run: exec python3 "$GITHUB_ACTION_PATH/packaging/action/run.py" install
      env:
        # The first is empty where a workflow uses the action of its own repository.
        CONTEXT_REPOSITORY: ${{ github.action_repository || github.repository }}
        INPUT_ARGUMENTS: ${{ inputs.arguments }}
        INPUT_HUNT: ${{ inputs.hunt }}
        INPUT_MERGE: ${{ inputs.merge }}
        INPUT_PACK: ${{ inputs.pack }}
        INPUT_PROGRAM: ${{ inputs.program }}
        INPUT_REPOSITORY: ${{ inputs.repository }}
        INPUT_SHA256: ${{ inputs.sha256 }}
        INPUT_SHARD: ${{ inputs.shard }}
        INPUT_TESTS: ${{ inputs.tests }}
        INPUT_VERSION: ${{ inputs.version }}

    - id: cache
      if: inputs.tests != '' && steps.install.outputs.cache != ''
      uses: actions/cache/restore@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
      with:
        path: ${{ steps.install.outputs.cache }}
        # No cache has this key, so the newest is restored: of this kind of processor, or else of any.
        key: ${{ steps.install.outputs.cache-prefix }}newest
        restore-keys: |
          ${{ steps.install.outputs.cache-prefix }}
          mvm-ci-

    - if: inputs.merge == 'true'
      uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
      # The merge reports the shards that are missing.
      continue-on-error: true
      with:
        pattern: ${{ steps.install.outputs.shard-pattern }}
        path: ${{ steps.install.outputs.downloads }}

    - id: test
      if: inputs.tests != '' || inputs.merge == 'true'
      shell: bash
      # With `exec`, a cancelled job ends mvm-ci in order.
      run: exec python3 "$GITHUB_ACTION_PATH/packaging/action/run.py" test
      env:
        CACHE_PREFIX: ${{ steps.install.outputs.cache-prefix }}
        INPUT_ARGUMENTS: ${{ inputs.arguments }}
        INPUT_HUNT: ${{ inputs.hunt }}
        INPUT_MERGE: ${{ inputs.merge }}
        INPUT_PACK: ${{ inputs.pack }}
        INPUT_SHARD: ${{ inputs.shard }}
        INPUT_TESTS: ${{ inputs.tests }}
        MATRIX_INDEX: ${{ strategy.job-index }}
        MATRIX_TOTAL: ${{ strategy.job-total }}
        RESTORED_CACHE: ${{ steps.cache.outputs.cache-matched-key }}

    - if: always() && steps.test.outputs.hunt-archive != ''
      uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
      with:
        name: ${{ steps.test.outputs.hunt-artifact }}
        path: ${{ steps.test.outputs.hunt-archive }}
        compression-level: 0
        # A job that runs again replaces its artifact. That fails with `archive: false`
        # (actions/upload-artifact#769).
        overwrite: true

    - if: always() && steps.test.outputs.cache-key != '' && steps.test.outputs.cache-key != steps.cache.outputs.cache-matched-key
      uses: actions/cache/save@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
      with:
        path: ${{ steps.install.outputs.cache }}
        key: ${{ steps.test.outputs.cache-key }}

    - if: always() && steps.test.outputs.failures != ''
      uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
      with:
        path: ${{ steps.test.outputs.failures }}
        archive: false
