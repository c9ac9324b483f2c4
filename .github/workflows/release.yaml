# A tag such as v0.2.0 becomes a release with the files of make release. Its image and its chart go
# to ghcr.io.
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
        go-version: 1.27.x # go.mod names the oldest release, which lacks fixes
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
        make publish REGISTRY=ghcr.io/shoal-project
        gh release create "$GITHUB_REF_NAME" --verify-tag bin/release/* --notes \
          "See https://github.com/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md"
