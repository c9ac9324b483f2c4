# Tests that need root, other programs or much time. The Makefile includes this file.

# All checks that take too long for .ci/run, one after the other. It goes on after a failure, and ends with a table.
# Needs root, micromamba, npm, huggingface.co and about four hours.
LONG_CHECKS := platforms lint-workflows race-rest test-long test-histories test-hub-histories test-thirdparty test-karmada test-page test-site test-disks e2e-full \
  e2e-platforms e2e-by-name e2e-libraries test-clients e2e-stacks e2e-karmada e2e-fluid e2e-karpenter e2e-signatures \
  test-release fuzz soak
.PHONY: check-long
check-long: #: run all checks that take too long for CI
	@$(RUN_ALL) STRICT=1 FUZZTIME=20s -- $(LONG_CHECKS)

# Runs make test and make test-controlplane with their slow tests and large inputs (internal/testkit/tier).
.PHONY: test-long
test-long: export SHOAL_LONG := 1
test-long: #: make test and test-controlplane, with the slow tests
	@$(RUN_ALL) -- test test-controlplane

# Causes faults in a region of real processes, and checks that it recovers (test/soak). Needs root and iproute2. Several runs are possible
# at the same time.
# make soak TIME=1h SEED=7 ARGS="--nodes 5"
TIME ?= 20m
SEED ?= 0
.PHONY: soak bin/soak
bin/soak:
	go build -o $@ ./test/soak
soak: bin/shoal bin/soak #: cause faults in a region for TIME
	@bin/soak --time $(TIME) --seed $(SEED) $(ARGS)

# Runs the built-in registry's collector through random histories, on a store with short lists and failing requests. make test runs
# the first three. Needs only Go.
# make test-histories ARGS="-run TestHistories/137 -v"
HISTORIES ?= 500
.PHONY: test-histories
test-histories: #: test the registry's collector with 500 random histories
	GOGC=800 $(GOTEST) -timeout 60m -count 1 ./internal/builtin/server -run '^TestHistories$$' -histories $(HISTORIES) $(ARGS)

# Runs the hub and the built-in registry through random histories in virtual time: Pods, refreshes, deletions, changing sources and
# too little room. make test runs the first four. Needs only Go.
# make test-hub-histories ARGS="-run TestHistories/137 -v"
.PHONY: test-hub-histories
test-hub-histories: #: test what the hub keeps and frees with 500 random histories
	GOGC=800 $(GOTEST) -timeout 60m -count 1 ./controller/hub -run '^TestHistories$$' -histories $(HISTORIES) $(ARGS)

# Tests peers and mirrors on ext4 and XFS, with disks that hold writes, fail them or lose power. Needs root, Debian, FUSE and
# loop devices. SYNCING_RELEASE is the last release that syncs a model before it makes it available: the tests roll back to it.
# Start no test cluster meanwhile: its nodes get copies of the machine's mounts, and would keep the disks busy.
# make test-disks ARGS="-run TestNodeLosesPower -v"
SYNCING_RELEASE := bin/releases/2e6de12/shoal
.PHONY: test-disks
test-disks: bin/shoal bin/test-disk $(SYNCING_RELEASE) #: test with disks that stall, fail and lose power
	$(WITH_SHOAL) SHOAL_RELEASE=$(CURDIR)/$(SYNCING_RELEASE) SHOAL_TEST_DISK=$(CURDIR)/bin/test-disk \
	  $(GOTEST) -timeout 20m -parallel 8 -count 1 ./test/disks $(ARGS)

.PHONY: bin/test-disk
bin/test-disk:
	@command -v mkfs.ext4 >/dev/null && command -v mkfs.xfs >/dev/null || \
	  { apt-get update -qq && apt-get install -qq -y --no-install-recommends e2fsprogs xfsprogs; }
	go build -o $@ ./internal/testkit/disktest/device

# Builds the programs of a test cluster (Kubernetes, etcd, containerd, ...) from Go modules. The first time takes 15 minutes on two CPUs.
# Later, only what has changed is built. The checkout gets a copy, because another checkout may need other versions.
.PHONY: tools
tools: #: build the programs of a test cluster
	cd test/tools && go run ./build --out $(abspath $(CACHE))/tools
	@mkdir -p $(TOOLS) && flock $(CACHE)/tools/.lock cp --archive --update --remove-destination $(CACHE)/tools/* $(TOOLS)

# Tests the main path, access and deletion on real clusters. Needs root, and Debian's packages runc, iproute2, nftables, skopeo and curl.
# make e2e ARGS="-run TestFirstModel -v -keep"
.PHONY: e2e
e2e: bin/shoal tools ## test on real clusters on this machine (as root)
	$(WITH_SHOAL) SHOAL_TOOLS=$(CURDIR)/$(TOOLS) $(GOTEST) -timeout 30m -parallel 3 -count 1 ./test/e2e $(ARGS)

# The same, with all other tests on clusters. Also needs Debian, and micromamba for llama.cpp, huggingface_hub and Helm 3.
LLAMA := bin/llama
HUB_LIBRARY := bin/hub-library
EARLIER_HUB_LIBRARY := bin/earlier-hub-library
PROMETHEUS := bin/prometheus
THIRDPARTY := bin/thirdparty
VELERO := bin/velero
.PHONY: e2e-full
e2e-full: export SHOAL_VELERO := $(CURDIR)/$(VELERO)
e2e-full: export SHOAL_EARLIER_HUB_LIBRARY := $(CURDIR)/$(EARLIER_HUB_LIBRARY)
e2e-full: $(VELERO)/installed $(EARLIER_HUB_LIBRARY)/installed
e2e-full: bin/shoal tools $(LLAMA)/installed $(HUB_LIBRARY)/installed $(PROMETHEUS)/installed $(THIRDPARTY)/installed #: make e2e, with the long tests
	@command -v ninja >/dev/null || { apt-get update -qq && apt-get install -qq -y --no-install-recommends ninja-build; }
	$(WITH_SHOAL) SHOAL_TOOLS=$(CURDIR)/$(TOOLS) SHOAL_LLAMA=$(CURDIR)/$(LLAMA) SHOAL_E2E=full SHOAL_PROMETHEUS=$(CURDIR)/$(PROMETHEUS)/usr/bin \
	  SHOAL_HUB_LIBRARY=$(CURDIR)/$(HUB_LIBRARY) SHOAL_THIRDPARTY=$(CURDIR)/$(THIRDPARTY) $(GOTEST) -timeout 180m -parallel 3 -count 1 ./test/e2e $(ARGS)

# Velero's server, a plugin that keeps backups in a folder, and the CRDs. They compile faster without optimization.
$(VELERO)/installed: test/tools/velero/go.mod $(wildcard test/tools/velero/*.go test/tools/velero/*/*.go)
	rm -rf $(@D) && mkdir -p $(@D)/crds $(@D)/plugins
	cd $(<D) && go build -gcflags='all=-N -l -dwarf=false' -ldflags='-s -w' -o $(CURDIR)/$(@D)/ ./...
	mv $(@D)/velero-folder $(@D)/plugins
	from=$$(cd $(<D) && go list -m -f '{{.Dir}}' github.com/vmware-tanzu/velero) && \
	  cp --no-preserve=mode $$from/config/crd/*/bases/* $(@D)/crds
	touch $@

# The package is only unpacked, because installing it would start a system service.
$(PROMETHEUS)/installed:
	rm -rf $(@D) && mkdir -p $(@D)
	apt-cache show prometheus >/dev/null 2>&1 || apt-get update -qq
	cd $(@D) && apt-get download -qq prometheus || { echo "run: apt-get update"; exit 1; }
	cd $(@D) && dpkg-deb --extract prometheus_*.deb . && rm prometheus_*.deb
	touch $@

# Checks the types of the web page's script, and uses the page in Debian's Chromium: with simulated nodes, and on real clusters.
# Needs what make e2e needs.
BROWSER_ENV = SHOAL_BROWSER=1 $(WITH_SHOAL) SHOAL_TOOLS=$(CURDIR)/$(TOOLS)
PAGE_TEST = $(BROWSER_ENV) $(if $(STRICT),go run ./test/noskip test-page,go test) -timeout 20m -count 1
.PHONY: test-page test-page/types test-page/simulated test-page/clusters screenshots bench-dashboard browser
test-page: bin/shoal tools browser #: test the web page in Chromium
	@$(RUN_ALL) -- test-page/types test-page/simulated test-page/clusters
test-page/types:
	tsc --noEmit --allowJs --checkJs --strict --target es2022 --module es2022 cmd/shoal/internal/dashboard/files/page.js
test-page/simulated:
	$(PAGE_TEST) ./test/page $(ARGS)
test-page/clusters:
	$(PAGE_TEST) -run TestPage ./test/e2e $(ARGS)

# The same. It also writes pictures of the page to bin/screenshots, and renews that of the README.
screenshots: #: write pictures of the web page
	mkdir -p bin/screenshots
	SHOAL_SCREENSHOTS=$(CURDIR)/bin/screenshots $(MAKE) --no-print-directory test-page
	cp bin/screenshots/busy-light.png docs/dashboard.png

# Measures the page with 50 models on 1,000 simulated nodes, in two minutes.
bench-dashboard: bin/shoal browser #: measure the web page
	@$(BROWSER_ENV) $(GOBENCH) ./test/page

browser:
	@command -v chromedriver >/dev/null && command -v tsc >/dev/null || \
	  { apt-get update -qq && apt-get install -qq -y --no-install-recommends chromium chromium-driver fonts-dejavu-core node-typescript; }

# Builds Karmada's programs, and copies the manifests of its API. The first time takes six minutes on two CPUs.
KARMADA := bin/karmada
.PHONY: karmada test-karmada e2e-karmada
karmada: $(KARMADA)/installed #: build Karmada's programs
$(KARMADA)/installed: test/tools/karmada/go.mod
	rm -rf $(@D)
	cd test/tools/karmada && go build -o $(CURDIR)/$(@D)/bin/ tool
	from=$$(cd test/tools/karmada && go list -m -f '{{.Dir}}' github.com/karmada-io/karmada) && \
	  cp -r --no-preserve=mode $$from/charts/karmada/_crds/bases $(@D)/crds && cp -r --no-preserve=mode $$from/artifacts/deploy $(@D)
	touch $@

# Runs the tests of engines against Karmada's programs. make test-controlplane uses a stand-in. Needs no root.
test-karmada: tools karmada #: test the controller with Karmada's programs
	SHOAL_TOOLS=$(CURDIR)/$(TOOLS) SHOAL_KARMADA=$(CURDIR)/$(KARMADA) \
	  $(GOTEST) -timeout 20m -parallel 1 -count 1 ./test/controlplane -run 'TestEngines|TestMoveToEngine' $(ARGS)

# Tests fleets of real clusters with Karmada's programs. Needs what make e2e needs.
e2e-karmada: tools karmada #: test fleets of real clusters with Karmada
	SHOAL_TOOLS=$(CURDIR)/$(TOOLS) SHOAL_KARMADA=$(CURDIR)/$(KARMADA) SHOAL_E2E=full \
	  $(GOTEST) -timeout 40m -parallel 1 -count 1 ./test/e2e -run '^(TestKarmada|TestMigrate)$$' $(ARGS)

$(HUB_LIBRARY)/installed:
	rm -rf $(@D)
	$(CONDA_CREATE) $(CURDIR)/$(@D) huggingface_hub=1 modelscope=1.35
	touch $@

# Images with transformers 4 have this client.
$(EARLIER_HUB_LIBRARY)/installed:
	rm -rf $(@D)
	$(CONDA_CREATE) $(CURDIR)/$(@D) huggingface_hub=0.36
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
e2e-platforms: #: make test-platforms, test-pulls and test-kernel
	@$(RUN_ALL) -- test-platforms $(if $(ARGS),,test-pulls test-kernel)

test-platforms: tools iptables $(PLATFORM_PROGRAMS:%=$(PLATFORM_TOOLS)/%/installed) #: test other versions of Kubernetes, containerd and Helm
	SHOAL_TOOLS=$(CURDIR)/$(TOOLS) SHOAL_PLATFORMS=$(CURDIR)/$(PLATFORM_TOOLS) \
	  $(PLATFORM_TEST) -timeout 60m -count 1 ./test/e2e -run TestPlatforms $(ARGS)

# Mounts a model through Fluid's programs, on the newest and the oldest Kubernetes. Needs what make e2e-platforms needs.
.PHONY: e2e-fluid iptables
e2e-fluid: tools iptables $(FLUID)/installed $(patsubst %,$(PLATFORM_TOOLS)/%/installed,kubernetes-1.25 helm-3.14 containerd-1.6) #: test with Fluid
	SHOAL_TOOLS=$(CURDIR)/$(TOOLS) SHOAL_PLATFORMS=$(CURDIR)/$(PLATFORM_TOOLS) SHOAL_FLUID=$(CURDIR)/$(FLUID) \
	  $(GOTEST) -timeout 30m -count 1 ./test/e2e -run '^TestFluid$$' $(ARGS)

# Lets real clients use the models of the annotation shoal.dev/use, on the newest and the oldest Kubernetes.
.PHONY: e2e-by-name
e2e-by-name: iptables $(patsubst %,$(PLATFORM_TOOLS)/%/installed,kubernetes-1.25 helm-3.14 containerd-1.6) #: test the annotations of Pods, also on an old cluster
	SHOAL_PLATFORMS=$(CURDIR)/$(PLATFORM_TOOLS) $(MAKE) --no-print-directory e2e-full ARGS="-run 'TestModelByName|TestDraft|TestCompileCache|TestAdmissionOutage|TestMovedBranch|TestOnlineAfterMovedBranch|TestEndpointInOwnImage|TestUpgradeOfPackingRules|TestIdleKeepsCommit' $(ARGS)"

# sentence-transformers comes without its dependencies: the first command installs those that it needs to load a model.
LIBRARIES := bin/libraries
$(LIBRARIES)/installed:
	rm -rf $(@D)
	$(CONDA_CREATE) $(CURDIR)/$(@D) python=3.12 pytorch-cpu=2.13.0 transformers=5.17.0 huggingface_hub=1.32.0 diffusers=0.35.2 \
	  peft=0.18.1 accelerate=1.13.0 scikit-learn=1.9.1 scipy=1.18.1 pillow=12.3.0
	$(subst create,install,$(CONDA_CREATE)) $(CURDIR)/$(@D) --no-deps sentence-transformers=5.3.0
	touch $@

# Lets transformers, sentence-transformers and diffusers load models in annotated Pods. Needs what make e2e needs, micromamba and 3 GB.
.PHONY: e2e-libraries
e2e-libraries: bin/shoal tools $(LIBRARIES)/installed $(LLAMA)/installed $(HUB_LIBRARY)/installed #: test the annotation with real Python libraries
	$(WITH_SHOAL) SHOAL_TOOLS=$(CURDIR)/$(TOOLS) SHOAL_LIBRARIES=$(CURDIR)/$(LIBRARIES) SHOAL_LLAMA=$(CURDIR)/$(LLAMA) \
	  SHOAL_HUB_LIBRARY=$(CURDIR)/$(HUB_LIBRARY) $(GOTEST) -timeout 30m -count 1 ./test/e2e -run '^TestRealLibraries$$' $(ARGS)

# The Python libraries of Shoal's users come from PyPI. test/clients/NAME.in names those of an environment, and NAME.txt has
# the versions of all its packages. PyTorch comes from conda-forge, because PyPI's build for Linux brings several GB of CUDA.
# conda-forge has no build of it for the project's Python, so these environments and that of e2e-libraries have an older one.
CLIENTS := bin/clients
CLIENT_ENVIRONMENTS := libraries vllm
TORCH_libraries := python=3.12 'pytorch=2.13=cpu*' 'torchvision=0.28=cpu*'
TORCH_vllm := python=3.13 pytorch-cpu=2.14
FOR_GPUS := nvidia|cuda|nccl|torch|triton|flashinfer|tilelang|tokenspeed|quack|humming|pynvvideo|z3|instanttensor|nvtx
UV = UV_SYSTEM_CERTS=1 $(CLIENTS)/uv/bin/uv --quiet
$(CLIENTS)/uv/installed:
	rm -rf $(@D)
	$(CONDA_CREATE) $(CURDIR)/$(@D) uv
	touch $@
.PRECIOUS: $(CLIENTS)/%/installed
$(CLIENTS)/%/installed:
	rm -rf $(@D)
	$(CONDA_CREATE) $(CURDIR)/$(@D) $(TORCH_$*)
	touch $@

# Writes the newest versions to bin/clients/NAME.txt.
newest-clients/%: $(CLIENTS)/uv/installed $(CLIENTS)/%/installed
	$(UV) pip compile --python $(CLIENTS)/$*/bin/python --no-annotate --no-header --upgrade test/clients/$*.in -o $(CLIENTS)/$*.all
	grep -vE '^($(FOR_GPUS))' $(CLIENTS)/$*.all >$(CLIENTS)/$*.txt
install-clients/%: $(CLIENTS)/uv/installed $(CLIENTS)/%/installed $(if $(NEWEST),newest-clients/%)
	$(UV) pip install --python $(CLIENTS)/$*/bin/python --no-deps -r $(if $(NEWEST),$(CLIENTS),test/clients)/$*.txt

# After this, correct the versions in docs/tested.md.
.PHONY: pin-clients
pin-clients: $(CLIENT_ENVIRONMENTS:%=newest-clients/%) #: let make test-clients use the versions that are the newest today
	cp $(CLIENT_ENVIRONMENTS:%=$(CLIENTS)/%.txt) test/clients

# Lets the libraries and vLLM use models in annotated Pods. With NEWEST=1, they have the newest versions on PyPI. It downloads
# four models of huggingface.co: directly, and through Shoal. It includes make test-endpoint-clients.
# Needs what make e2e needs, micromamba and 10 GB.
# make test-clients NEWEST=1 ARGS="-run TestClients/ModelScope"
CLIENT_TEST = $(WITH_SHOAL) SHOAL_TOOLS=$(CURDIR)/$(TOOLS) SHOAL_CLIENTS=$(CURDIR)/$(CLIENTS) SHOAL_LLAMA=$(CURDIR)/$(LLAMA) \
  SHOAL_EARLIER_HUB_LIBRARY=$(CURDIR)/$(EARLIER_HUB_LIBRARY) $(GOTEST) -timeout 90m -count 1 -v ./test/e2e
ALL_CLIENTS := $(EARLIER_HUB_LIBRARY)/installed $(LLAMA)/installed $(CLIENT_ENVIRONMENTS:%=install-clients/%)
.PHONY: test-clients test-endpoint-clients e2e-published
test-clients: bin/shoal tools $(ALL_CLIENTS) #: test the annotation and the shared endpoint with libraries from PyPI
	$(CLIENT_TEST) -run '^(TestClients|TestPublishedModels|TestVLLM|TestEndpointClients.*)$$' $(ARGS)

# Lets the libraries, vLLM and llama.cpp download through a mirror's shared endpoint. Needs micromamba and huggingface.co, but
# no cluster and no root.
# make test-endpoint-clients ARGS="-run TestEndpointClientsWithToken"
test-endpoint-clients: bin/shoal $(ALL_CLIENTS) #: test the shared endpoint with real clients
	$(CLIENT_TEST) -run '^TestEndpointClients' $(ARGS)

# One part of make test-clients.
e2e-published: bin/shoal tools $(EARLIER_HUB_LIBRARY)/installed install-clients/libraries #: test with published models from Hugging Face
	$(CLIENT_TEST) -run '^TestPublishedModels$$' $(ARGS)

# The controllers of LeaderWorkerSet and KubeRay, with the chart of the first and the CRDs of the second.
STACKS := bin/stacks
$(STACKS)/lws/installed: test/tools/lws/go.mod
	rm -rf $(@D) && mkdir -p $(@D)
	cd $(<D) && go build -ldflags='-s -w' -o $(CURDIR)/$(@D)/manager tool
	from=$$(cd $(<D) && go list -m -f '{{.Dir}}' sigs.k8s.io/lws) && \
	  cp -r --no-preserve=mode $$from/charts/lws $(@D)/chart
	touch $@

$(STACKS)/kuberay/installed: test/tools/kuberay/go.mod
	rm -rf $(@D) && mkdir -p $(@D)
	cd $(<D) && go build -ldflags='-s -w' -o $(CURDIR)/$(@D)/operator tool
	from=$$(cd $(<D) && go list -m -f '{{.Dir}}' github.com/ray-project/kuberay/ray-operator) && \
	  cp -r --no-preserve=mode $$from/config/crd/bases $(@D)/crds
	touch $@

# Lets the Pods of these controllers, and Pods of KServe's shape, load models. KServe's controller does not run.
# Needs what make e2e needs, and micromamba.
# make e2e-stacks ARGS="-run TestStacks/KubeRay -v"
.PHONY: e2e-stacks
e2e-stacks: bin/shoal tools $(HUB_LIBRARY)/installed $(STACKS)/lws/installed $(STACKS)/kuberay/installed #: test the annotation with serving stacks
	$(WITH_SHOAL) SHOAL_TOOLS=$(CURDIR)/$(TOOLS) SHOAL_STACKS=$(CURDIR)/$(STACKS) SHOAL_HUB_LIBRARY=$(CURDIR)/$(HUB_LIBRARY) \
	  $(GOTEST) -timeout 30m -count 1 ./test/e2e -run '^TestStacks$$' $(ARGS)

COSIGN := bin/cosign
$(COSIGN)/installed:
	rm -rf $(@D)
	$(CONDA_CREATE) $(CURDIR)/$(@D) cosign=3.0.4
	touch $@

# Runs all tests that need the real cosign. Needs what make e2e needs, and micromamba.
# make e2e-signatures ARGS="-run TestSignedModels/RemovedKey -v"
COSIGN_PACKAGES = $(sort ./test/e2e/ $(dir $(shell grep -rlE --include='*_test.go' --exclude-dir=bin '^func Test\w*Cosign' .)))
.PHONY: e2e-signatures
e2e-signatures: bin/shoal tools $(COSIGN)/installed #: test signed models with cosign
	$(WITH_SHOAL) SHOAL_TOOLS=$(CURDIR)/$(TOOLS) SHOAL_COSIGN=$(CURDIR)/$(COSIGN)/bin/cosign \
	  $(GOTEST) -timeout 30m -p 1 -count 1 $(COSIGN_PACKAGES) -run 'Cosign|^TestSignedModels$$' $(ARGS)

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
e2e-karpenter: tools $(KARPENTER)/installed #: test with Karpenter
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

# The newest patch release of each older line that containerd supports (its RELEASES.md). The newest line is in test/tools/go.mod.
# Each is built from its own module, with the dependencies of its release. They compile faster without optimization.
CONTAINERD_RELEASES := 2.0.15 2.3.9
OLDER_CONTAINERDS := $(PLATFORM_TOOLS)/containerd-1.6 $(CONTAINERD_RELEASES:%=$(PLATFORM_TOOLS)/containerd/%)
$(PLATFORM_TOOLS)/containerd/%/installed:
	from=$$(go mod download -json github.com/containerd/containerd/v2@v$* | sed -n 's/.*"Dir": "\(.*\)",/\1/p') && \
	  go build -C "$${from:?}" -mod=readonly -tags no_btrfs,no_devmapper,no_zfs -gcflags='all=-N -l -dwarf=false' -ldflags='-s -w' \
	  -o $(CURDIR)/$(@D)/bin/ ./cmd/containerd
	touch $@

# Compares the peer's rules for containerd's configuration and snapshotters with real containerd programs, and lets these pull while
# parts of Shoal fail. Needs what make test-disks needs, and Linux 6.2.
# make test-pulls ARGS="-run TestPullsSurvive//tracker -v"
# make test-pulls CONTAINERD_RELEASES= ARGS="-run TestPrivateImages -v"
test-pulls: bin/shoal bin/test-disk tools $(OLDER_CONTAINERDS:%=%/installed) #: test pulls with real containerd programs
	$(WITH_SHOAL) SHOAL_TOOLS=$(CURDIR)/$(TOOLS) SHOAL_CONTAINERDS=$(subst $() ,:,$(OLDER_CONTAINERDS:%=$(CURDIR)/%/bin/containerd)) \
	  SHOAL_TEST_DISK=$(CURDIR)/bin/test-disk $(PLATFORM_TEST) -timeout 90m -parallel 6 -count 1 ./test/pulls ./peer/internal/containerd/snapshots $(ARGS)

# Two of these pulls, for .ci/run. Needs root.
.PHONY: test-one-pull
test-one-pull: bin/shoal tools #: pull a private image, and end the mirror while containerd pulls a layer
	$(WITH_SHOAL) SHOAL_TOOLS=$(CURDIR)/$(TOOLS) $(GOTEST) -count 1 ./test/pulls -run 'TestPullsSurvive//^mirror_ends_within|TestPrivateImages$$//^a_private_address' $(ARGS)

# Runs the tests that depend on the kernel in a virtual machine: Debian's Linux with only cgroup v2, and with SELinux.
KERNEL := bin/kernel
test-kernel: $(KERNEL)/installed #: test cgroup v2 and SELinux in a virtual machine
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
# Needs Debian, micromamba, npm, git and Python. It needs root only if skopeo or the package lists are missing.
# make test-thirdparty ARGS="-run TestProxy -v"
HUB_CLIENT := bin/hub-client
AZURITE := bin/azurite
HUBS := bin/hubs
FAKE_GCS := bin/fakegcs/fake-gcs-server
.PHONY: test-thirdparty
test-thirdparty: bin/shoal $(THIRDPARTY)/installed $(HUB_CLIENT)/installed $(HUBS)/installed $(AZURITE)/installed $(FAKE_GCS) #: test with buckets, registries, model hubs and proxies of other projects
	@command -v skopeo >/dev/null || { apt-get update -qq && apt-get install -qq -y --no-install-recommends skopeo; }
	$(WITH_SHOAL) SHOAL_THIRDPARTY=$(CURDIR)/$(THIRDPARTY) SHOAL_HUB_CLIENT=$(CURDIR)/$(HUB_CLIENT) \
	  SHOAL_AZURITE=$(CURDIR)/$(AZURITE) SHOAL_FAKE_GCS=$(CURDIR)/$(FAKE_GCS) SHOAL_HUBS=$(CURDIR)/$(HUBS) \
	  $(GOTEST) -timeout 20m -count 1 ./test/thirdparty ./internal/testkit/modelhubtest $(ARGS)
	SHOAL_THIRDPARTY=$(CURDIR)/$(THIRDPARTY) $(GOTEST) -timeout 20m -count 1 ./internal/builtin/server -run SeaweedFS $(ARGS)

$(HUB_CLIENT)/installed:
	npm install --prefix $(@D) --ignore-scripts --no-audit --no-fund @huggingface/hub@2.17.11
	touch $@

# The mirror Olah, and two versions of huggingface_hub, which list a model's files in different ways.
$(HUBS)/installed: .python-version
	python$$(cat .python-version) -m venv --clear $(@D)/new
	$(@D)/new/bin/pip install --quiet olah==0.5.6 huggingface_hub==2.10.0 hf_xet==1.9.0
	python$$(cat .python-version) -m venv --clear $(@D)/old
	$(@D)/old/bin/pip install --quiet huggingface_hub==0.36.2
	touch $@

$(AZURITE)/installed:
	npm install --prefix $(@D) --ignore-scripts --no-audit --no-fund azurite@3.38.0 @azure/storage-blob@12.34.0
	touch $@

$(FAKE_GCS): test/tools/fakegcs/go.mod
	cd $(<D) && go build -o $(CURDIR)/$(@D)/ tool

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
test-controlplane: bin/shoal tools #: test API and controller on real API servers
	$(LESS_GC) $(WITH_SHOAL) SHOAL_TOOLS=$(CURDIR)/$(TOOLS) $(GOTEST) -timeout 30m -parallel 10 -count 1 ./test/controlplane $(ARGS)

# Runs the read tests of the OCI distribution conformance suite against a mirror and the endpoint of a node. Needs no root.
.PHONY: conformance
conformance: tools #: run the read tests of the OCI distribution suite
	SHOAL_TOOLS=$(CURDIR)/$(TOOLS) go test -count 1 -run TestConformance -v ./test/e2e

# Test clusters to work with: CONTRIBUTING.md#test-clusters.
CLUSTERS ?= 1
NODES_PER_CLUSTER = $(if $(filter command line environment,$(origin NODES)),$(NODES),2)
.PHONY: cluster-up cluster-down cluster-status bin/cluster
bin/cluster:
	go build -o $@ ./test/cluster/cmd/cluster
cluster-up: tools bin/cluster ## start test clusters to work with (as root)
	@bin/cluster up --tools $(TOOLS) --clusters $(CLUSTERS) --nodes $(NODES_PER_CLUSTER)
cluster-down: bin/cluster ## remove the test clusters
	@bin/cluster down
cluster-status: bin/cluster #: show how to reach the test clusters
	@bin/cluster status --tools $(TOOLS)

# Each fuzz test is a target fuzz/PACKAGE/NAME. They are found in the source, so a package that does not compile fails its targets.
# make fuzz/internal/compilecache/FuzzRestore FUZZTIME=10m
FUZZTIME ?= 1m
FUZZ_TARGETS = $(sort $(shell grep -roE --include='*_test.go' --exclude-dir=bin --exclude-dir=testdata '^func Fuzz\w*' * | \
  sed 's|^|fuzz/|; s|[^/]*:func ||'))
.PHONY: fuzz
fuzz: #: run every fuzz target for FUZZTIME
	@$(RUN_ALL) -- $(FUZZ_TARGETS)
# By default, Go shortens each input with new coverage for up to a minute. A short run would then try only a few inputs.
fuzz/%:
	@go test -run '^$$' -fuzz '^$(*F)$$' -fuzztime $(FUZZTIME) -fuzzminimizetime 50x ./$(*D)
