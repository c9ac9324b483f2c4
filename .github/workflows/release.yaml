# A tag such as v0.2.0 becomes a draft release with the files of make release, and an image in the
# chart's default repository.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: write
      packages: write
    steps:
    - uses: actions/checkout@v5
      with:
        persist-credentials: false
    - uses: actions/setup-go@v6
      with:
        go-version: 1.26.x # go.mod names the oldest release, which lacks fixes
        cache: false
    - uses: mamba-org/setup-micromamba@v2
    - name: Compare the tag with the chart
      run: 'grep -qxF "version: ${GITHUB_REF_NAME#v}" charts/shoal/Chart.yaml'
    - run: make compat release
    - name: Publish
      env:
        GH_TOKEN: ${{ github.token }}
      run: |
        docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
        make image-push IMAGE="bin/release/shoal_${GITHUB_REF_NAME#v}_image.tar" REF="ghcr.io/shoal-project/shoal:$GITHUB_REF_NAME"
        gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See docs/upgrade.md." bin/release/*
