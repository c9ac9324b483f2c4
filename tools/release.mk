# Releases. The Makefile includes this file.

# Writes the files of a release to bin/release: archives of the program, the image, the chart, SBOMs and checksums. It publishes
# nothing. Needs micromamba, which installs GoReleaser, Syft and Helm.
VERSION = $(shell sed -n 's/^version: //p' charts/shoal/Chart.yaml)
RELEASE_TOOLS := bin/release-tools
.PHONY: release test-release lint-workflows
release: $(RELEASE_TOOLS)/installed #: write the files of a release to bin/release
	PATH=$(CURDIR)/$(RELEASE_TOOLS)/bin:$$PATH VERSION=$(VERSION) goreleaser release --snapshot --clean --timeout 90m
	mv bin/release-work/extra/* bin/release
	cd bin/release && rm -r shoal_*_*_*/ artifacts.json config.yaml metadata.json && ls

$(RELEASE_TOOLS)/installed:
	rm -rf $(@D)
	$(CONDA_CREATE) $(CURDIR)/$(@D) goreleaser=2.11 syft=1.44 kubernetes-helm=4.2 actionlint=1.7
	touch $@

# Uses the files of a release, and make install, as users do. Needs what make e2e needs.
test-release: release tools #: use these files as users do
	SHOAL_TOOLS=$(CURDIR)/$(TOOLS) SHOAL_RELEASE=$(CURDIR)/bin/release $(GOTEST) -timeout 30m -count 1 -run TestRelease ./test/e2e $(ARGS)

lint-workflows: $(RELEASE_TOOLS)/installed #: check the GitHub workflows
	$(RELEASE_TOOLS)/bin/actionlint

# Adds a release to those that make compat knows. RELEASE is its tag or commit.
# make record-release RELEASE=v0.2.0
.PHONY: record-release
record-release: #: add RELEASE to those that make compat knows
	go run ./test/compat $(ARGS) record $(RELEASE)
	test/compat/addresses.sh $(RELEASE) >test/compat/releases/$(RELEASE)/addresses.txt
