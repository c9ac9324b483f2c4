# What make release builds. It runs GoReleaser as a snapshot, so that a release needs no tag and
# publishes nothing. VERSION is that of the chart.
version: 2
project_name: shoal
dist: bin/release

snapshot:
  version_template: "{{ .Env.VERSION }}"

# Syft must not ask the internet for its own updates.
env:
- SYFT_CHECK_FOR_APP_UPDATE=false

before:
  hooks:
  - rm -rf bin/release-work
  - go run ./cmd/image build bin/release-work/extra/shoal_{{ .Env.VERSION }}_image.tar
  - make release-extras
  - helm package charts/shoal --destination bin/release-work/extra

builds:
- main: ./cmd/shoal
  env: [CGO_ENABLED=0]
  targets: [linux_amd64, linux_arm64, darwin_amd64, darwin_arm64, windows_amd64]
  # The flags of cmd/image: the image has the same program as the archives for Linux.
  flags: [-trimpath, -buildvcs=auto]
  ldflags: [-s -w -buildid=]
  mod_timestamp: "{{ .CommitTimestamp }}"

archives:
- formats: [tar.gz]
  format_overrides:
  - goos: windows
    formats: [zip]
  files:
  - LICENSE
  - README.md
  - SECURITY.md
  - {src: bin/release-work/completions/*, dst: completions, strip_parent: true}
  - {src: bin/release-work/man/*, dst: man, strip_parent: true}

sboms:
- artifacts: archive
  documents: ["{{ .ArtifactName }}.spdx.json"]
  args: ["$artifact", "--output", "spdx-json=$document"]

checksum:
  name_template: checksums.txt
  extra_files:
  - glob: bin/release-work/extra/*

changelog:
  disable: true
