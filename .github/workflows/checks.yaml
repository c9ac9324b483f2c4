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
    timeout-minutes: 90
    steps:
    - uses: actions/checkout@v5
      with:
        persist-credentials: false
    - uses: actions/setup-go@v6
      with:
        go-version-file: go.mod
        cache: false # it would keep the folders of the runner's user, and root builds
    - uses: actions/cache@v4
      with:
        path: ${{ runner.temp }}/cache
        key: build-${{ hashFiles('**/go.mod', '**/go.sum', 'test/tools/**/*.go') }}
    - name: Check, as root for the test clusters
      run: |
        cache=$RUNNER_TEMP/cache
        sudo env "PATH=$PATH" "CACHE=$cache/shoal" "GOCACHE=$cache/go-build" "GOMODCACHE=$cache/go-mod" .ci/run
        sudo chown -R "$USER" "$cache"

  long:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
    - uses: actions/checkout@v5
      with:
        fetch-depth: 0 # TestUpgrade builds the last release
        persist-credentials: false
    - uses: actions/setup-go@v6
      with:
        go-version-file: go.mod
    - uses: mamba-org/setup-micromamba@v2
    - name: Install what test clusters need
      run: |
        sudo apt-get update -qq
        sudo apt-get install -qq -y --no-install-recommends runc iproute2 nftables skopeo curl
    - name: Check, as root for the test clusters
      run: sudo env "PATH=$PATH" make check-long
