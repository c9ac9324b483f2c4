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

# The completions and man pages for the archives. GoReleaser calls this.
.PHONY: release-extras publish deploy
release-extras:
	mkdir -p bin/release-work/completions
	for shell in bash zsh fish powershell; do go run ./cmd/shoal completion $$shell >bin/release-work/completions/shoal.$$shell || exit 1; done
	go test -count 1 ./cmd/shoal -run TestManPages -man $(CURDIR)/bin/release-work/man

# Pushes the image of make release to REGISTRY/shoal, and its chart to REGISTRY/charts/shoal, after docker login. In another
# registry than Shoal's own, the chart names the image beside it.
HOME_REGISTRY := ghcr.io/shoal-project
publish: HELM := $(RELEASE_TOOLS)/bin/helm
publish: $(RELEASE_TOOLS)/installed #: push the image and the chart of make release to REGISTRY
	@test -n "$(REGISTRY)" || { echo "run: make publish REGISTRY=$(HOME_REGISTRY)"; exit 1; }
	$(MAKE) --no-print-directory image-push IMAGE=bin/release/shoal_$(VERSION)_image.tar REF=$(REGISTRY)/shoal:v$(VERSION)
	set -e; work=$$(mktemp -d); trap 'rm -r $$work' EXIT; cp bin/release/shoal-$(VERSION).tgz $$work; \
	if [ "$(REGISTRY)" != $(HOME_REGISTRY) ]; then \
	  tar -xzf $$work/*.tgz -C $$work; sed -i.old 's|repository: $(HOME_REGISTRY)/|repository: $(REGISTRY)/|' $$work/shoal/values.yaml; \
	  rm $$work/shoal/*.old; $(HELM) package $$work/shoal --destination $$work; \
	fi; \
	$(HELM) push $$work/shoal-$(VERSION).tgz oci://$(REGISTRY)/charts

# Installs or upgrades this checkout in the cluster of the kubeconfig. The tag names the image's content, so that nodes pull a
# changed one.
# make deploy REGISTRY=registry.example.com/team VALUES="--values values.yaml"
deploy: #: build the image, push it to REGISTRY, and install the chart
	@test -n "$(REGISTRY)" || { echo "run: make deploy REGISTRY=HOST/FOLDER, with a registry that your nodes can read"; exit 1; }
	@$(MAKE) --no-print-directory image
	set -e; tag=v$(VERSION)-$$(git hash-object $(IMAGE) | cut -c1-12); \
	$(MAKE) --no-print-directory image-push REF=$(REGISTRY)/shoal:$$tag; \
	helm upgrade --install shoal charts/shoal --namespace shoal-system --create-namespace --wait \
	  --set image.repository=$(REGISTRY)/shoal,image.tag=$$tag $(VALUES)

$(RELEASE_TOOLS)/installed:
	rm -rf $(@D)
	$(CONDA_CREATE) $(CURDIR)/$(@D) goreleaser=2.11 syft=1.44 kubernetes-helm=4.2 actionlint=1.7
	touch $@

# Uses the files of a release, and make install, as users do. Needs what make e2e needs.
test-release: release tools #: use these files as users do
	SHOAL_TOOLS=$(CURDIR)/$(TOOLS) SHOAL_RELEASE=$(CURDIR)/bin/release $(GOTEST) -timeout 30m -count 1 -run TestRelease ./test/e2e $(ARGS)

lint-workflows: $(RELEASE_TOOLS)/installed #: check the GitHub workflows
	$(RELEASE_TOOLS)/bin/actionlint

# Adds the data of a release to what make compat opens, and takes the names of its manual. RELEASE is its tag or commit.
# make record-release RELEASE=v0.2.0
.PHONY: record-release
record-release: #: add RELEASE to those that make compat knows
	go run ./test/compat record $(RELEASE)
