# Run make help. A fresh machine needs Go, and for test clusters the Debian packages named in CONTRIBUTING.md.
# These targets build everything else. make help lists the targets with a ## comment, and make help-all those with #: too.

# Go compiles everything again for other settings. The targets for every day keep Go's own, so that they share their packages
# with a plain go test and with editors. All others have those of a release: its program is static, as containers need it.
EVERY_DAY := all build bin/shoal demo test unit check lint race generate generated compat
ifneq ($(filter-out $(EVERY_DAY),$(MAKECMDGOALS)),)
export CGO_ENABLED ?= 0
export GOFLAGS ?= -trimpath
endif

# What takes long to make is kept outside of the checkout, so that a fresh clone does not make it again.
CACHE ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/shoal-build
TOOLS := bin/tools
LINT := bin/golangci-lint
PYTHON_TOOLS := bin/python-tools
# Each place of a checkout has its own cache. With a shared one, the linter reports files of other checkouts, and ignores their
# nolint comments after such a checkout is deleted.
export GOLANGCI_LINT_CACHE ?= $(CACHE)/lint/$(subst /,-,$(CURDIR))

# With STRICT=1, a test that skips itself fails its target, unless it names another target that runs it. See test/noskip.
# make lint runs vet.
GOTEST = $(if $(STRICT),go run ./test/noskip $@,go test) -vet=off
# Makes each of the targets that follow --, also after a failure, and ends with a table. See test/runall. The + tells make that
# the line runs make.
RUN_ALL = +go run ./test/runall $(MAKE) --no-print-directory
# Tests run this program instead of linking it again.
WITH_SHOAL := SHOAL=$(CURDIR)/bin/shoal
# Compiler, linker, analyzers and tests collect less garbage with this, unless they need much memory.
LESS_GC := GOGC=300 GOMEMLIMIT=6GiB
FIRST_TIME := The first time, Go downloads and compiles the libraries for several minutes.
CONDA_CREATE := micromamba create --quiet --yes --override-channels --channel conda-forge --prefix

.PHONY: all build demo test check lint generated generate race platforms fmt clean

all: build

include test/test.mk bench/bench.mk tools/release.mk tools/site/site.mk

LIST = awk -F ':.* $(1) ' '/^[a-z0-9-]+:.* $(1) / { printf "  %-18s %s\n", $$1, $$2 }'
.PHONY: help help-all
help:
	@$(call LIST,##) $(MAKEFILE_LIST)
	@echo "make help-all also lists long tests, benchmarks and releases."
help-all:
	@for file in $(MAKEFILE_LIST); do echo "$$file"; $(call LIST,#[#:]) $$file; done

build: bin/shoal ## build bin/shoal

.PHONY: bin/shoal
bin/shoal:
	go build -o $@ ./cmd/shoal

# Installs shoal where go install puts programs, or with GOBIN in another folder.
# make install GOBIN=$HOME/.local/bin
.PHONY: install
install: ## install shoal where go install puts programs
	go install -buildvcs=auto ./cmd/shoal
	@echo "installed $$(go list -f '{{.Target}}' ./cmd/shoal)"

# The container image, as a tar archive of an OCI layout. No container engine is needed. The first build takes minutes for each
# platform. The same commit and the same version of Go give the same digest.
# make image IMAGE_PLATFORMS=linux/amd64
IMAGE := bin/shoal-image.tar
IMAGE_PLATFORMS ?= linux/amd64,linux/arm64
.PHONY: image image-push
image: ## build the container image, without a container engine
	@go run ./cmd/image build --platforms $(IMAGE_PLATFORMS) $(IMAGE)

# make image-push REF=registry.example.com/shoal:v0.7.0, after docker login. For a registry without TLS, add ARGS=--plain-http.
image-push: #: push the image to REF
	@go run ./cmd/image push $(ARGS) $(IMAGE) $(REF)

# Brings a model from a registry to several nodes, all of them processes on this machine.
# make demo ARGS="--nodes 8 --size 1GiB"
demo: ## bring a model to four nodes on this machine
	@echo "Building bin/shoal, then starting the demo. $(FIRST_TIME)"
	@$(MAKE) --no-print-directory build
	bin/shoal demo $(ARGS)

# The tests that need neither root nor the programs of make tools. Many of them wait, so several run at the same time.
# Packages start in the order of the arguments, and the slow ones must not end alone. ./cmd/shoal prints a first result.
SLOW_PACKAGES := ./test ./internal/model/publish ./peer ./peer/swarm ./mirror ./internal/store
# Without those that have targets of their own: linking each takes seconds, and its tests would only skip themselves.
OTHER_PACKAGES = $$(go list -e -find ./... | grep -vE '/(test/(controlplane|disks|e2e|kernel|page|pulls|site|thirdparty)|bench/busy)$$')
# make test QUICK= also runs the tests that call tier.Slow.
QUICK ?= 1
test: ## run the tests that need only Go
	@echo "Building bin/shoal, then testing all packages, the slow ones first. $(FIRST_TIME)"
	@$(MAKE) --no-print-directory build
	$(LESS_GC) $(WITH_SHOAL) SHOAL_QUICK=$(QUICK) $(GOTEST) -timeout 30m -p 4 -parallel 6 $(ARGS) ./cmd/shoal $(SLOW_PACKAGES) $(OTHER_PACKAGES)

# Fails if a command, flag, chart value, field, metric, reason or label of the last release's manual is gone without an upgrade step
# in CHANGELOG.md, or if data that any release wrote does not open.
.PHONY: compat
compat: ## check the last release's names, and the data of all releases
	go run ./test/compat

check: lint race ## run the linters and the race detector

lint: $(LINT) generated #: run gofmt, vet and golangci-lint
	@test -z "$$(gofmt -l $$(git ls-files '*.go'))" || { gofmt -l $$(git ls-files '*.go'); echo "run: make fmt"; exit 1; }
	$(LESS_GC) go vet ./...
	$(LESS_GC) $(LINT) run ./...

# The linter cannot read code for a newer Go than the one that has built it, so it is built here.
$(LINT): tools/go.mod
	cd tools && $(LESS_GC) go build -ldflags='-s -w' -o ../$@ github.com/golangci/golangci-lint/v2/cmd/golangci-lint

# Python is only in tests, benchmarks and the hooks of the site. C408 forbids dict(...), which suits keyword arguments.
.PHONY: lint-python
lint-python: $(PYTHON_TOOLS)/installed #: check the Python files with ruff, and the types of the hooks
	$(PYTHON_TOOLS)/bin/ruff check --no-cache --ignore C408 $$(git ls-files '*.py')
	$(PYTHON_TOOLS)/bin/mypy --strict --cache-dir $(PYTHON_TOOLS)/cache tools/site
$(PYTHON_TOOLS)/installed: tools/requirements.txt .python-version
	python$$(cat .python-version) -m venv --clear $(@D)
	$(@D)/bin/pip install --quiet --requirement $<
	touch $@

# Fails if the program calls code with a known vulnerability. It asks Go's database, or that of ARGS="-db file:///FOLDER".
.PHONY: vulnerabilities
vulnerabilities: #: look for known vulnerabilities with govulncheck
	go run golang.org/x/vuln/cmd/govulncheck@v1.10.0 $(ARGS) ./cmd/shoal | awk -f test/vulnerabilities.awk

# Generates deep copies and CRDs from the Go types of the API, the chart's README from the comments of its values, and the references
# of fields, reasons and commands, which make test checks.
# Each API group is a package. OUT is the folder for the results.
APIS := api/v1alpha1 api/shoal/v1alpha1
CRDS := charts/shoal/files/crds
OUT ?= .
generate: ## renew CRDs and references after a change of API, reasons, flags or chart values
	@set -e; for api in $(APIS); do \
	  go tool -modfile=tools/generate/go.mod controller-gen object crd paths=./$$api \
	    output:object:dir=$(OUT)/$$api output:crd:dir=$(OUT)/$(CRDS); \
	done; \
	go run ./charts/readme <charts/shoal/values.yaml >$(OUT)/charts/shoal/README.md
	@test "$(OUT)" != . || go run ./cmd/internal/reference $(CRDS) docs
	@test "$(OUT)" != . || go test ./cmd/shoal -run TestCommandReference -update

# Fails if make generate would change a file.
generated: #: check that make generate changes nothing
	@set -e; out=$$(mktemp -d); trap 'rm -rf $$out' EXIT; \
	$(MAKE) --no-print-directory generate OUT=$$out; \
	{ diff -r $$out/$(CRDS) $(CRDS) && diff $$out/charts/shoal/README.md charts/shoal/README.md && for api in $(APIS); do \
	  diff $$out/$$api/zz_generated.deepcopy.go $$api/zz_generated.deepcopy.go || exit 1; done; } || \
	{ echo "run: make generate"; exit 1; }

# Fails if the command does not build on the platforms of model engineers.
PLATFORMS := darwin/arm64 windows/amd64
platforms: #: check that shoal compiles for macOS and Windows
	@$(RUN_ALL) -- $(PLATFORMS:%=platforms/%)
platforms/%:
	GOOS=$(*D) GOARCH=$(*F) go vet ./cmd/shoal ./internal/source ./internal/disk

# The race detector needs cgo and much time, so it checks only the packages with the most concurrency.
# The longest one starts first.
RACE := ./peer ./peer/swarm ./mirror ./peer/transfer ./internal/store ./tracker ./tracker/client ./peer/gossip ./peer/internal/containerd/pullthrough ./mirror/internal/fill ./internal/oci/registry
RACE_REST := ./controller/... ./internal/model/... ./internal/source/... ./internal/oci/upload/... ./internal/store/... ./cmd/shoal/internal/distribution/... \
  ./peer/... ./mirror/... ./tracker/... ./internal/traffic/... \
  ./internal/text/progress/... ./internal/cloud/acr/...
RACE_TEST = $(LESS_GC) CGO_ENABLED=1 $(GOTEST) -race -short -timeout 30m -p 3 -parallel 4
# By default, the detector maps new memory for each large buffer, and takes a fault for each of its pages.
race race-rest: export GORACE ?= clear_shadow_mmap_threshold=67108864 atexit_sleep_ms=0
race: #: run the race detector on the data path
	@if command -v $${CC:-cc} >/dev/null; then $(RACE_TEST) $(RACE); \
	else echo "no C compiler: the race detector is skipped (apt-get install gcc)"; test -z "$(STRICT)"; fi

.PHONY: race-rest
race-rest: #: run the race detector on the other packages with goroutines
	$(RACE_TEST) $(RACE_REST)

fmt: ## format the Go files
	gofmt -w $$(git ls-files '*.go')

clean: #: remove bin, but not the folder CACHE
	rm -rf bin
