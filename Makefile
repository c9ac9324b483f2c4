# A fresh machine needs Go, and for test clusters the Debian packages named at e2e. These targets build everything else.
export CGO_ENABLED ?= 0
export GOFLAGS ?= -trimpath

LINT := bin/golangci-lint
# Each checkout has its own cache. With a shared one, the linter reports files of other checkouts, and ignores their nolint comments
# after such a checkout is deleted.
export GOLANGCI_LINT_CACHE := $(CURDIR)/bin/golangci-lint-cache
FUZZTIME ?= 1m

# With STRICT=1, a test that skips itself fails its target, unless it names another target that runs it. See test/noskip.
GOTEST = $(if $(STRICT),go run ./test/noskip $@,go test)
CONDA_CREATE := micromamba create --quiet --yes --override-channels --channel conda-forge --prefix

.PHONY: all build demo test check lint generated generate race platforms fuzz fmt clean

all: build

build: bin/shoal

.PHONY: bin/shoal
bin/shoal:
	go build -o $@ ./cmd/shoal

# Installs shoal where go install puts programs, or with GOBIN in another folder.
# make install GOBIN=$HOME/.local/bin
.PHONY: install
install:
	go install -buildvcs=auto ./cmd/shoal
	@echo "installed $$(go list -f '{{.Target}}' ./cmd/shoal)"

# Writes the files of a release to bin/release: archives of the program, the image, the chart, SBOMs and checksums. It publishes
# nothing. Needs micromamba, which installs GoReleaser, Syft and Helm.
VERSION = $(shell sed -n 's/^version: //p' charts/shoal/Chart.yaml)
RELEASE_TOOLS := bin/release-tools
.PHONY: release test-release lint-workflows
release: $(RELEASE_TOOLS)/installed
	PATH=$(CURDIR)/$(RELEASE_TOOLS)/bin:$$PATH VERSION=$(VERSION) goreleaser release --snapshot --clean --timeout 90m
	mv bin/release-work/extra/* bin/release
	cd bin/release && rm -r shoal_*_*_*/ artifacts.json config.yaml metadata.json && ls

$(RELEASE_TOOLS)/installed:
	rm -rf $(@D)
	$(CONDA_CREATE) $(CURDIR)/$(@D) goreleaser=2.11 syft=1.44 kubernetes-helm=4.2 actionlint=1.7
	touch $@

# Uses the files of a release, and make install, as users do. Needs what make e2e needs.
test-release: release tools
	SHOAL_TOOLS=$(CURDIR)/$(TOOLS) SHOAL_RELEASE=$(CURDIR)/bin/release $(GOTEST) -timeout 30m -count 1 -run TestRelease ./test/e2e $(ARGS)

lint-workflows: $(RELEASE_TOOLS)/installed
	$(RELEASE_TOOLS)/bin/actionlint

# The container image, as a tar archive of an OCI layout. No container engine is needed. The first build takes minutes for each
# platform. The same commit and the same version of Go give the same digest.
# make image IMAGE_PLATFORMS=linux/amd64
IMAGE := bin/shoal-image.tar
IMAGE_PLATFORMS ?= linux/amd64,linux/arm64
.PHONY: image image-push
image:
	@go run ./cmd/image build --platforms $(IMAGE_PLATFORMS) $(IMAGE)

# make image-push REF=registry.example.com/shoal:v0.2.0, after docker login. For a registry without TLS, add ARGS=--plain-http.
image-push:
	@go run ./cmd/image push $(ARGS) $(IMAGE) $(REF)

# Brings a model from a registry to several nodes, all of them processes on this machine.
# make demo ARGS="--nodes 8 --size 1GiB"
demo: bin/shoal
	bin/shoal demo $(ARGS)

# All tests that need neither root nor the programs of make tools. They wait more than they compute, so several run at the same time.
test:
	$(GOTEST) -timeout 15m -parallel 6 ./...

# The name of make test in release 4ace467.
.PHONY: unit
unit:
	@echo "make unit is now make test" >&2
	@$(MAKE) --no-print-directory test

# Fails if a command, flag, chart value, CRD field, route, JSON key, metric or Go name of a release is gone, or if data that a
# release wrote does not open.
.PHONY: compat record-release
compat:
	go run ./test/compat

# Adds a release to those that make compat knows. RELEASE is its tag or commit.
# make record-release RELEASE=v0.2.0
record-release:
	go run ./test/compat $(ARGS) record $(RELEASE)

# Linters and the race detector.
check: lint platforms race

lint: $(LINT) generated
	@test -z "$$(gofmt -l $$(git ls-files '*.go'))" || { gofmt -l $$(git ls-files '*.go'); echo "run: make fmt"; exit 1; }
	go vet ./...
	$(LINT) run ./...

$(LINT): tools/go.mod
	cd tools && CGO_ENABLED=0 go build -o ../$@ github.com/golangci/golangci-lint/v2/cmd/golangci-lint

# Generates deep copies and CRDs from the Go types of the API, the chart's README from the comments of its values, and the command
# reference, which make test checks. Each API group is a package. OUT is the folder for the results.
APIS := api/v1alpha1 api/shoal/v1alpha1
CRDS := charts/shoal/files/crds
OUT ?= .
generate:
	@set -e; for api in $(APIS); do \
	  go tool -modfile=tools/generate/go.mod controller-gen object crd paths=./$$api \
	    output:object:dir=$(OUT)/$$api output:crd:dir=$(OUT)/$(CRDS); \
	done; \
	go run ./charts/readme <charts/shoal/values.yaml >$(OUT)/charts/shoal/README.md
	@test "$(OUT)" != . || go test ./cmd/shoal -run TestCommandReference -update

# Fails if make generate would change a file.
generated:
	@set -e; out=$$(mktemp -d); trap 'rm -rf $$out' EXIT; \
	$(MAKE) --no-print-directory generate OUT=$$out; \
	{ diff -r $$out/$(CRDS) $(CRDS) && diff $$out/charts/shoal/README.md charts/shoal/README.md && for api in $(APIS); do \
	  diff $$out/$$api/zz_generated.deepcopy.go $$api/zz_generated.deepcopy.go || exit 1; done; } || \
	{ echo "run: make generate"; exit 1; }

# Fails if the command does not build on the platforms of model engineers.
PLATFORMS := darwin/arm64 windows/amd64
platforms:
	@set -e; for p in $(PLATFORMS); do echo "go vet for $$p"; \
	  GOOS=$${p%/*} GOARCH=$${p#*/} go vet ./cmd/shoal ./model/source ./internal/disk; \
	done

# The race detector needs cgo and much time, so it checks only the packages with the most concurrency.
RACE := ./internal/retry/pace/... ./internal/terminal/progress/... ./tracker/... ./peer/... ./mirror/... ./swarm/... ./internal/ranges/... ./internal/readahead/... ./internal/registry/... ./model/internal/upload/... ./internal/cloud/acr/...
race:
	@if command -v $${CC:-cc} >/dev/null; then CGO_ENABLED=1 $(GOTEST) -race -short -timeout 30m $(RACE); \
	else echo "no C compiler: the race detector is skipped (apt-get install gcc)"; test -z "$(STRICT)"; fi

# The same for the other packages of the product.
.PHONY: race-rest
race-rest:
	CGO_ENABLED=1 $(GOTEST) -race -short -timeout 30m ./controller/... ./model/...

# All checks that take too long for .ci/run, one after the other. Needs root, micromamba, npm and about four hours.
.PHONY: check-long
check-long:
	@set -e; for target in lint-workflows race-rest test-thirdparty test-karmada test-page e2e-full e2e-platforms \
	  e2e-karmada e2e-fluid e2e-karpenter test-release fuzz soak; do \
	  $(MAKE) --no-print-directory $$target STRICT=1 FUZZTIME=20s; done

# Measures how fast many nodes get a model over links with a limited rate: real processes in network namespaces. Needs root and
# iproute2. The last line of the output is a JSON object.
# make bench-fanout NODES=8 SIZE=128MiB RATE=200mbit ARGS="--scenario all --runs 3"
NODES ?= 8
SIZE ?= 128MiB
RATE ?= 200mbit
.PHONY: bench-fanout bin/fanout
bin/fanout:
	go build -ldflags "-X main.revision=$$(git describe --always --dirty --abbrev=12)" -o $@ ./bench/fanout
bench-fanout: bin/shoal bin/fanout
	@bin/fanout --nodes $(NODES) --size $(SIZE) --rate $(RATE) $(ARGS)

# Measures many nodes on links with a limited rate for docs/performance.md, in about 40 minutes. BEFORE names a release that is
# measured in turns.
# make bench BEFORE=c1191a0
RUNS ?= 3
RESULTS := bench/results
FANOUT = bin/fanout --size $(SIZE) --runs $(RUNS) --out $(RESULTS)/fanout.jsonl $(BEFORE:%=--before bin/releases/%/shoal)
.PHONY: bench bench-all bench-page
bench: bin/shoal bin/fanout $(BEFORE:%=bin/releases/%/shoal)
	mkdir -p $(RESULTS) && rm -f $(RESULTS)/fanout.jsonl
	$(FANOUT) --nodes 1
	$(FANOUT) --nodes 4
	$(FANOUT) --nodes 8 --scenario all --baselines
	$(FANOUT) --nodes 16 --rate 100mbit
	$(FANOUT) --nodes 8 --plaintext
	$(FANOUT) --nodes 8 --rate 100mbit --scenario cold,staggered
	$(FANOUT) --nodes 60 --rate 20mbit --size 64MiB --runs 1 --scenario staggered
	$(MAKE) --no-print-directory bench-page

# Renews all raw results of docs/performance.md, in about three hours. Give BEFORE. Needs what make bench-fast and make e2e need.
bench-all: bench bin/sim
	$(MAKE) --no-print-directory bench-fast ARGS="--out $(RESULTS)/fast.jsonl"
	$(MAKE) --no-print-directory bench-cluster BENCH='StartTimes|BusyNode' | grep '^Benchmark.*ns/op' >$(RESULTS)/cluster.txt
	$(MAKE) --no-print-directory bench-dashboard | grep '^Benchmark.*ns/op' >$(RESULTS)/dashboard.txt
	$(MAKE) --no-print-directory bench-sim-page bench-page

.PHONY: bench-sim-page
SIM = bin/sim --measured $(RESULTS)/fanout.jsonl
bench-sim-page: bin/sim
	$(SIM) --nodes 1 --rate 100gbit --latency 1ms --cores 128 --zones 1 --lost 0 | tail -n 1 >$(RESULTS)/sim.jsonl
	for seed in 1 2 3 4 5; do $(SIM) --nodes 200 --rate 25gbit --played 3 --seed $$seed | tail -n 1; done >>$(RESULTS)/sim.jsonl

# Writes docs/performance.md and its plot from bench/page/performance.md.tmpl and the raw results.
bench-page:
	go run ./bench/page

# Measures Shoal on links without a limit, beside aria2, libtorrent, crane and the least work that a node can do. Needs
# root, Debian and 10 GiB of memory. BEFORE names a release that is measured in turns. The last line of the output is a
# JSON object.
# make bench-fast BEFORE=c1191a0 ARGS="--only cold,floor --runs 5"
.PHONY: bench-fast bench-node bin/fast
bin/fast:
	go build -ldflags "-X main.revision=$$(git describe --always --dirty --abbrev=12)" -o $@ ./bench/fast
bench-fast: SIZE = 1GiB
bench-fast: bin/shoal bin/fast bin/crane $(BEFORE:%=bin/releases/%/shoal)
	@command -v aria2c >/dev/null && /usr/bin/python3 -c 'import libtorrent' 2>/dev/null || \
	  { apt-get update -qq && apt-get install -qq -y --no-install-recommends aria2 python3-libtorrent; }
	@bin/fast --size $(SIZE) $(BEFORE:%=--before bin/releases/%) $(ARGS)

bench-node:
	@$(MAKE) --no-print-directory bench-fast ARGS="--only floor,libtorrent $(ARGS)"

bin/crane: test/tools/go.mod
	cd test/tools && go build -o ../../$@ github.com/google/go-containerregistry/cmd/crane

# The source and the program of a release.
bin/releases/%/shoal:
	rm -rf $(@D) && mkdir -p $(@D) && git archive $* | tar -x -C $(@D)
	cd $(@D) && go build -o shoal ./cmd/shoal

# Measures the CPU time and the memory of shoal push for 10,000 and 100,000 small files, and for large ones. The last line of the
# output is a JSON object.
.PHONY: bench-push
bench-push: bin/shoal
	@go run ./bench/push $(ARGS)

# Measures a hub with 200 models on 50 clusters, most of them simulated, in about a quarter of an hour. Needs no root.
.PHONY: bench-fleet
bench-fleet: bin/shoal tools
	@go run ./bench/fleet $(ARGS)

# Measure a push from a bucket; a server and a pull on a busy node (as root); and Pods on a test cluster (as make e2e).
# make bench-cluster BENCH=StartTimes
BENCH ?= .
GOBENCH = go test -run '^$$' -bench '$(BENCH)' -benchtime 1x -timeout 60m -v
.PHONY: bench-source bench-busy bench-cluster
bench-source bench-busy: bench-%: bin/shoal
	@$(GOBENCH) ./bench/$*
bench-cluster: tools
	@SHOAL_TOOLS=$(CURDIR)/$(TOOLS) $(GOBENCH) ./test/e2e

# Measures what the check of a model's files adds to a mount, and the CPU time of idle peers with 50 models, in five minutes.
.PHONY: bench-idle
bench-idle: BENCH = CheckModel|IdleNode
bench-idle: bin/shoal
	@$(GOBENCH) -p 1 ./peer/store ./bench/busy

# Simulates a thousand nodes and a model of 1 TB in virtual time. The tracker's code is real; links and the torrent library are simulated.
# First, it repeats some measurements of bench-fanout for comparison. The last line of the output is a JSON object.
# make bench-sim ARGS="--nodes 100 --rate 25gbit", or ARGS=--help
.PHONY: bench-sim bin/sim
bin/sim:
	go build -o $@ ./bench/sim
bench-sim: bin/sim
	@bin/sim $(ARGS)

# Causes faults in a region of real processes, and checks that it recovers (test/soak). Needs root and iproute2. Several runs are possible
# at the same time.
# make soak TIME=1h SEED=7 ARGS="--nodes 5"
TIME ?= 20m
SEED ?= 0
.PHONY: soak bin/soak
bin/soak:
	go build -o $@ ./test/soak
soak: bin/shoal bin/soak
	@bin/soak --time $(TIME) --seed $(SEED) $(ARGS)

# Builds the programs of a test cluster (Kubernetes, etcd, containerd, ...) from Go modules. The first time takes 15 minutes on two CPUs.
# Later, only what has changed is built.
TOOLS := bin/tools
.PHONY: tools
tools:
	cd test/tools && go run ./build --out $(CURDIR)/$(TOOLS)

# Tests Shoal on real clusters. Needs root, and Debian's packages runc, iproute2, nftables, skopeo and curl.
# make e2e ARGS="-run TestCluster -v -keep"
.PHONY: e2e
e2e: tools
	SHOAL_TOOLS=$(CURDIR)/$(TOOLS) $(GOTEST) -timeout 30m -count 1 ./test/e2e $(ARGS)

# The same, with tests that take too long for CI. Also needs Debian, and micromamba for llama.cpp, huggingface_hub and Helm 3.
LLAMA := bin/llama
HUB_LIBRARY := bin/hub-library
PROMETHEUS := bin/prometheus
.PHONY: e2e-full
e2e-full: tools $(LLAMA)/installed $(HUB_LIBRARY)/installed $(PROMETHEUS)/installed
	SHOAL_TOOLS=$(CURDIR)/$(TOOLS) SHOAL_LLAMA=$(CURDIR)/$(LLAMA) SHOAL_E2E=full SHOAL_PROMETHEUS=$(CURDIR)/$(PROMETHEUS)/usr/bin \
	  SHOAL_HUB_LIBRARY=$(CURDIR)/$(HUB_LIBRARY) $(GOTEST) -timeout 180m -count 1 ./test/e2e $(ARGS)

# The package is only unpacked, because installing it would start a system service.
$(PROMETHEUS)/installed:
	rm -rf $(@D) && mkdir -p $(@D)
	apt-cache show prometheus >/dev/null 2>&1 || apt-get update -qq
	cd $(@D) && apt-get download -qq prometheus || { echo "run: apt-get update"; exit 1; }
	cd $(@D) && dpkg-deb --extract prometheus_*.deb . && rm prometheus_*.deb
	touch $@

# Checks the types of the web page's script, and uses the page in Debian's Chromium: with simulated nodes, and on real clusters.
# Needs what make e2e needs.
BROWSER_ENV = SHOAL_BROWSER=1 SHOAL=$(CURDIR)/bin/shoal SHOAL_TOOLS=$(CURDIR)/$(TOOLS)
PAGE_TEST = $(BROWSER_ENV) $(if $(STRICT),go run ./test/noskip test-page,go test) -timeout 20m -count 1
.PHONY: test-page screenshots bench-dashboard browser
test-page: bin/shoal tools browser
	tsc --noEmit --allowJs --checkJs --strict --target es2022 --module es2022 cmd/shoal/internal/page/files/page.js
	$(PAGE_TEST) ./test/page $(ARGS)
	$(PAGE_TEST) -run TestPage ./test/e2e $(ARGS)

# The same. It also writes pictures of the page to bin/screenshots, and renews that of the README.
screenshots:
	mkdir -p bin/screenshots
	SHOAL_SCREENSHOTS=$(CURDIR)/bin/screenshots $(MAKE) --no-print-directory test-page
	cp bin/screenshots/busy-light.png docs/dashboard.png

# Measures the page with 50 models on 1,000 simulated nodes, in two minutes.
bench-dashboard: bin/shoal browser
	@$(BROWSER_ENV) $(GOBENCH) ./test/page

browser:
	@command -v chromedriver >/dev/null && command -v tsc >/dev/null || \
	  { apt-get update -qq && apt-get install -qq -y --no-install-recommends chromium chromium-driver fonts-dejavu-core node-typescript; }

# Builds Karmada's programs, and copies the manifests of its API. The first time takes six minutes on two CPUs.
KARMADA := bin/karmada
.PHONY: karmada test-karmada e2e-karmada
karmada: $(KARMADA)/installed
$(KARMADA)/installed: test/tools/karmada/go.mod
	rm -rf $(@D)
	cd test/tools/karmada && go build -o $(CURDIR)/$(@D)/bin/ tool
	from=$$(cd test/tools/karmada && go list -m -f '{{.Dir}}' github.com/karmada-io/karmada) && \
	  cp -r --no-preserve=mode $$from/charts/karmada/_crds/bases $(@D)/crds && cp -r --no-preserve=mode $$from/artifacts/deploy $(@D)
	touch $@

# Runs the tests of engines against Karmada's programs. make test-controlplane uses a stand-in. Needs no root.
test-karmada: tools karmada
	SHOAL_TOOLS=$(CURDIR)/$(TOOLS) SHOAL_KARMADA=$(CURDIR)/$(KARMADA) \
	  $(GOTEST) -timeout 20m -parallel 1 -count 1 ./test/controlplane -run 'TestEngines|TestMoveToEngine' $(ARGS)

# Tests fleets of real clusters with Karmada's programs. Needs what make e2e needs.
e2e-karmada: tools karmada
	SHOAL_TOOLS=$(CURDIR)/$(TOOLS) SHOAL_KARMADA=$(CURDIR)/$(KARMADA) \
	  $(GOTEST) -timeout 40m -count 1 ./test/e2e -run '^(TestKarmada|TestMigrate)$$' $(ARGS)

$(HUB_LIBRARY)/installed:
	rm -rf $(@D)
	$(CONDA_CREATE) $(CURDIR)/$(@D) huggingface_hub=1
	touch $@

# Fluid's controllers and CSI plugin, with the charts and scripts of its images. Its Go module lacks the symbolic link to
# the chart "library".
FLUID := bin/fluid
$(FLUID)/installed: test/tools/fluid/go.mod
	rm -rf $(@D)
	$(CONDA_CREATE) $(CURDIR)/$(@D) kubernetes-helm=3.19
	ln -s helm $(@D)/bin/ddc-helm
	cd test/tools/fluid && go build -o $(CURDIR)/$(@D)/bin/ tool
	from=$$(cd test/tools/fluid && go list -m -f '{{.Dir}}' github.com/fluid-cloudnative/fluid) && \
	  cp -r --no-preserve=mode $$from/charts $$from/csi/shell $(@D)
	mkdir -p $(@D)/charts/thin/charts && cp -r $(@D)/charts/library $(@D)/charts/thin/charts
	chmod +x $(@D)/shell/*
	touch $@

$(LLAMA)/installed:
	rm -rf $(@D)
	$(CONDA_CREATE) $(CURDIR)/$(@D) 'llama.cpp=9222=cpu*'
	touch $@

# Installs the chart on other versions of Kubernetes, containerd and Helm, and under the rules of managed clusters. Needs what make e2e
# needs, Debian 12 and micromamba. Without ARGS, it also runs test-pulls and test-kernel.
# make e2e-platforms ARGS="-run TestPlatforms/Old -v"
PLATFORM_TEST = $(if $(STRICT),go run ./test/noskip e2e-platforms,go test)
PLATFORM_TOOLS := bin/platforms
PLATFORM_PROGRAMS := kubernetes-1.25 kubernetes-1.30 kubernetes-1.34 helm-3.14 helm-3.19 containerd-1.6
.PHONY: e2e-platforms test-platforms test-pulls test-kernel
e2e-platforms:
	@set -e; for target in test-platforms $(if $(ARGS),,test-pulls test-kernel); do $(MAKE) --no-print-directory $$target; done

test-platforms: tools iptables $(PLATFORM_PROGRAMS:%=$(PLATFORM_TOOLS)/%/installed)
	SHOAL_TOOLS=$(CURDIR)/$(TOOLS) SHOAL_PLATFORMS=$(CURDIR)/$(PLATFORM_TOOLS) \
	  $(PLATFORM_TEST) -timeout 60m -count 1 ./test/e2e -run TestPlatforms $(ARGS)

# Mounts a model through Fluid's programs, on the newest and the oldest Kubernetes. Needs what make e2e-platforms needs.
.PHONY: e2e-fluid iptables
e2e-fluid: tools iptables $(FLUID)/installed $(patsubst %,$(PLATFORM_TOOLS)/%/installed,kubernetes-1.25 helm-3.14 containerd-1.6)
	SHOAL_TOOLS=$(CURDIR)/$(TOOLS) SHOAL_PLATFORMS=$(CURDIR)/$(PLATFORM_TOOLS) SHOAL_FLUID=$(CURDIR)/$(FLUID) \
	  $(GOTEST) -timeout 30m -count 1 ./test/e2e -run '^TestFluid$$' $(ARGS)

# Karpenter with its provider for tests, and its CRDs.
KARPENTER := bin/karpenter
$(KARPENTER)/installed: test/tools/karpenter/go.mod
	rm -rf $(@D) && mkdir -p $(@D)/crds
	cd test/tools/karpenter && go build -o $(CURDIR)/$(@D)/bin/ tool
	from=$$(cd test/tools/karpenter && go list -m -f '{{.Dir}}' sigs.k8s.io/karpenter) && \
	  cp --no-preserve=mode $$from/kwok/charts/crds/* $$from/kwok/apis/crds/* $(@D)/crds
	touch $@

# Lets Karpenter add nodes for Pods with models. Needs what make e2e needs.
.PHONY: e2e-karpenter
e2e-karpenter: tools $(KARPENTER)/installed
	SHOAL_TOOLS=$(CURDIR)/$(TOOLS) SHOAL_KARPENTER=$(CURDIR)/$(KARPENTER) \
	  $(GOTEST) -timeout 30m -count 1 ./test/e2e -run '^TestScaleFromZero$$/^Karpenter$$' $(ARGS)

iptables:
	@command -v iptables >/dev/null || { apt-get update -qq && apt-get install -qq -y --no-install-recommends iptables; }

$(PLATFORM_TOOLS)/kubernetes-%/installed:
	rm -rf $(@D)
	$(CONDA_CREATE) $(CURDIR)/$(@D) kubernetes-server=$* kubernetes-node=$* kubernetes-client=$*
	touch $@

$(PLATFORM_TOOLS)/helm-%/installed:
	rm -rf $(@D)
	$(CONDA_CREATE) $(CURDIR)/$(@D) kubernetes-helm=$*
	touch $@

# The package is only unpacked, because installing it would start a system service.
$(PLATFORM_TOOLS)/containerd-%/installed:
	rm -rf $(@D) && mkdir -p $(@D)
	apt-cache show containerd >/dev/null 2>&1 || apt-get update -qq
	cd $(@D) && apt-get download -qq 'containerd=$*.*' || { echo "containerd $* is in Debian 12; run: apt-get update"; exit 1; }
	cd $(@D) && dpkg-deb --extract containerd_*.deb . && rm containerd_*.deb && ln -s usr/bin bin
	touch $@

# Compares the peer's rules for containerd's configuration and snapshotters with real containerd programs.
test-pulls: tools $(PLATFORM_TOOLS)/containerd-1.6/installed
	SHOAL_TOOLS=$(CURDIR)/$(TOOLS) SHOAL_CONTAINERDS=$(CURDIR)/$(PLATFORM_TOOLS)/containerd-1.6/bin/containerd \
	  $(PLATFORM_TEST) -count 1 ./test/pulls ./peer/internal/snapshots $(ARGS)

# Runs the tests that depend on the kernel in a virtual machine: Debian's Linux with only cgroup v2, and with SELinux.
KERNEL := bin/kernel
test-kernel: $(KERNEL)/installed
	@command -v qemu-system-x86_64 >/dev/null && command -v secilc >/dev/null || \
	  { apt-get update -qq && apt-get install -qq -y --no-install-recommends qemu-system-x86 secilc e2fsprogs; }
	SHOAL_KERNEL=$(CURDIR)/$(KERNEL) $(PLATFORM_TEST) -timeout 30m -count 1 -v ./test/kernel $(ARGS)

# Debian's kernel is only unpacked: it runs in a virtual machine.
$(KERNEL)/installed:
	rm -rf $(@D) && mkdir -p $(@D)/debs
	apt-get update -qq
	cd $(@D)/debs && apt-get download -qq busybox-static \
	  $$(apt-cache depends linux-image-cloud-amd64 | awk '/Depends: linux-image/ { print $$2 }')
	cd $(@D)/debs && for deb in *.deb; do dpkg -x $$deb . || exit 1; done
	cd $(@D) && cp debs/boot/vmlinuz-* vmlinuz && cp debs/bin/busybox debs/lib/modules/*/kernel/fs/overlayfs/overlay.ko . && rm -r debs
	touch $@

# Tests push, copy and pull with real servers of other projects, and our imitation of Hugging Face with its own client.
# Needs Debian, micromamba and npm. It needs root only if skopeo or the package lists are missing.
# make test-thirdparty ARGS="-run TestProxy -v"
THIRDPARTY := bin/thirdparty
HUB_CLIENT := bin/hub-client
.PHONY: test-thirdparty
test-thirdparty: bin/shoal $(THIRDPARTY)/installed $(HUB_CLIENT)/installed
	@command -v skopeo >/dev/null || { apt-get update -qq && apt-get install -qq -y --no-install-recommends skopeo; }
	SHOAL=$(CURDIR)/bin/shoal SHOAL_THIRDPARTY=$(CURDIR)/$(THIRDPARTY) SHOAL_HUB_CLIENT=$(CURDIR)/$(HUB_CLIENT) \
	  $(GOTEST) -timeout 20m -count 1 ./test/thirdparty ./internal/testkit/modelhubtest $(ARGS)

$(HUB_CLIENT)/installed:
	npm install --prefix $(@D) --ignore-scripts --no-audit --no-fund @huggingface/hub@2.17.11
	touch $@

# Debian's packages are only unpacked, because installing them would start system services.
$(THIRDPARTY)/installed:
	rm -rf $(@D)
	$(CONDA_CREATE) $(CURDIR)/$(@D) seaweedfs=4.18 rclone=1.73
	apt-cache show tinyproxy-bin >/dev/null 2>&1 || apt-get update -qq
	cd $(@D) && apt-get download -qq docker-registry tinyproxy-bin libnss-wrapper nginx || \
	  { echo "run: apt-get update"; exit 1; }
	set -e; for package in $(@D)/*.deb; do dpkg-deb --extract $$package $(@D); rm $$package; done
	touch $@

# Tests Shoal's API and controller on real API servers, without nodes. Needs no root.
# make test-controlplane ARGS="-run TestAPI/Specs -v"
.PHONY: test-controlplane
test-controlplane: tools
	SHOAL_TOOLS=$(CURDIR)/$(TOOLS) $(GOTEST) -timeout 30m -parallel 4 -count 1 ./test/controlplane $(ARGS)

# Runs the read tests of the OCI distribution conformance suite against a mirror and the endpoint of a node. Needs no root.
.PHONY: conformance
conformance: tools
	SHOAL_TOOLS=$(CURDIR)/$(TOOLS) go test -count 1 -run TestConformance -v ./test/e2e

# Test clusters to work with: docs/test-clusters.md.
CLUSTERS ?= 1
NODES_PER_CLUSTER = $(if $(filter command line environment,$(origin NODES)),$(NODES),2)
.PHONY: cluster-up cluster-down cluster-status bin/cluster
bin/cluster:
	go build -o $@ ./test/cluster/cmd/cluster
cluster-up: tools bin/cluster
	@bin/cluster up --tools $(TOOLS) --clusters $(CLUSTERS) --nodes $(NODES_PER_CLUSTER)
cluster-down: bin/cluster
	@bin/cluster down
cluster-status: bin/cluster
	@bin/cluster status --tools $(TOOLS)

# Runs every fuzz target for FUZZTIME.
fuzz:
	@set -e; for p in $$(go list ./...); do \
	  for f in $$(go test -list '^Fuzz' $$p | grep '^Fuzz' || true); do \
	    echo "== $$p $$f"; go test -run '^$$' -fuzz "^$$f$$" -fuzztime $(FUZZTIME) $$p; \
	  done; done

fmt:
	gofmt -w $$(git ls-files '*.go')

clean:
	rm -rf bin
