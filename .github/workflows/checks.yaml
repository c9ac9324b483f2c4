# Every change passes .ci/run. The long checks run each night.
name: checks

on:
  push:
    branches: [main]
  pull_request:
  schedule:
  - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  ci:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 110
    steps:
    - uses: actions/checkout@v5
      with:
        persist-credentials: false
    - id: go
      uses: actions/setup-go@v6
      with:
        go-version: 1.27.x # go.mod names the oldest release, which lacks fixes
        check-latest: true
        cache: false # it would keep the folders of the runner's user, and root builds
    - uses: actions/setup-python@v6 # it reads .python-version

    # A saved cache never changes, so each key has the run's number. The next run takes the newest
    # one, and builds only what is missing. The programs of test clusters change rarely.
    - id: packages
      uses: actions/cache/restore@v4
      with:
        path: ${{ runner.temp }}/cache/go
        key: packages-${{ steps.go.outputs.go-version }}-${{ github.run_id }}-${{ github.run_attempt }}
        restore-keys: packages-${{ steps.go.outputs.go-version }}-
    - id: tools
      uses: actions/cache/restore@v4
      with:
        path: ${{ runner.temp }}/cache/shoal/tools
        key: tools-${{ steps.go.outputs.go-version }}-${{ hashFiles('test/tools/**') }}
        restore-keys: tools-${{ steps.go.outputs.go-version }}-

    - id: check
      name: Check, as root for the test clusters
      timeout-minutes: 90 # less than the job's, so that a slow run still saves what it has compiled
      run: |
        cache=$RUNNER_TEMP/cache
        sudo env "PATH=$PATH" "CACHE=$cache/shoal" "GOCACHE=$cache/go/build" \
          "GOMODCACHE=$cache/go/modules" "GOLANGCI_LINT_CACHE=$cache/go/lint" .ci/run

    - name: Give the caches back to the runner's user
      if: ${{ !cancelled() }}
      run: sudo chown -R "$USER" "$RUNNER_TEMP/cache"
    # It has gigabytes. If every pull request saved one, they would push out that of main.
    - if: ${{ !cancelled() && (github.event_name != 'pull_request' || steps.check.outcome == 'failure') }}
      uses: actions/cache/save@v4
      with:
        path: ${{ runner.temp }}/cache/go
        key: ${{ steps.packages.outputs.cache-primary-key }}
    # make tools fills bin/tools only after it has built all programs.
    - if: ${{ !cancelled() && steps.tools.outputs.cache-hit != 'true' && hashFiles('bin/tools/pause') != '' }}
      uses: actions/cache/save@v4
      with:
        path: ${{ runner.temp }}/cache/shoal/tools
        key: ${{ steps.tools.outputs.cache-primary-key }}

  vulnerabilities:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
    - uses: actions/checkout@v5
      with:
        persist-credentials: false
    - uses: actions/setup-go@v6
      with:
        go-version: 1.27.x
        check-latest: true
    - run: make vulnerabilities

  long:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The checks need packages of Debian 12: containerd 1.6, a kernel and Chromium. This image also
    # has Git, a C compiler and Python. Test clusters make cgroups, and need a /tmp that is no overlay.
    # The tests of disks use loop devices.
    container:
      image: python:3.15-bookworm
      options: --privileged --cgroupns=host --init
      volumes: [/tmp, "/dev:/dev", "/lib/modules:/lib/modules:ro"]
    steps:
    - uses: actions/checkout@v5
      with:
        fetch-depth: 0 # TestUpgrade builds the last release
        persist-credentials: false
    - uses: actions/setup-go@v6
      with:
        go-version: 1.27.x
        check-latest: true
    - uses: actions/setup-node@v6
      with:
        node-version: 26
    - uses: mamba-org/setup-micromamba@v2
    - name: Install what test clusters need
      run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        apt-get update -qq
        apt-get install -qq -y --no-install-recommends runc iproute2 nftables skopeo curl fuse3 kmod
    - run: make check-long

  # The libraries of Shoal's users change every week. This job fails when a new version no longer finds a model.
  clients:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
    - uses: actions/checkout@v5
      with:
        persist-credentials: false
    - uses: actions/setup-go@v6
      with:
        go-version: 1.27.x
        check-latest: true
    - uses: mamba-org/setup-micromamba@v2
    - name: Install what test clusters need
      run: |
        sudo apt-get update -qq
        sudo apt-get install -qq -y --no-install-recommends runc iproute2 nftables skopeo curl
    - run: sudo env "PATH=$PATH" make test-clients NEWEST=1 STRICT=1
