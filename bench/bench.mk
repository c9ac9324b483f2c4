# Benchmarks. The Makefile includes this file.

# Measures how fast many nodes get a model over links with a limited rate: real processes in network namespaces. Needs root and
# iproute2. The last line of the output is a JSON object.
# make bench-fanout NODES=8 SIZE=128MiB RATE=200mbit ARGS="--scenario all --runs 3"
# With --out bench/results/fanout.jsonl, each result replaces that of the same case for make bench-page.
NODES ?= 8
SIZE ?= 128MiB
RATE ?= 200mbit
.PHONY: bench-fanout bin/fanout
bin/fanout:
	go build -ldflags "-X main.revision=$$(git describe --always --dirty --abbrev=12)" -o $@ ./bench/fanout
bench-fanout: bin/shoal bin/fanout #: measure many nodes on links with a limited rate
	@bin/fanout --nodes $(NODES) --size $(SIZE) --rate $(RATE) $(ARGS)

# Measures many nodes on links with a limited rate for docs/performance.md, in about 40 minutes. BEFORE names a release that is
# measured in turns.
# make bench BEFORE=c1191a0
RUNS ?= 3
RESULTS := bench/results
FANOUT = bin/fanout --size $(SIZE) --runs $(RUNS) --out $(RESULTS)/fanout.jsonl $(BEFORE:%=--before bin/releases/%/shoal)
.PHONY: bench bench-all bench-page
bench: bin/shoal bin/fanout $(BEFORE:%=bin/releases/%/shoal) #: renew these figures in docs/performance.md
	mkdir -p $(RESULTS) && rm -f $(RESULTS)/fanout.jsonl
	$(FANOUT) --nodes 1
	$(FANOUT) --nodes 4
	$(FANOUT) --nodes 8 --scenario all --baselines
	$(FANOUT) --nodes 16 --rate 100mbit
	$(FANOUT) --nodes 8 --plaintext
	$(FANOUT) --nodes 8 --rate 100mbit --scenario cold,staggered,two-models,slow-node,lost-node
	$(FANOUT) --nodes 16 --rate 40mbit --size 48MiB
	$(FANOUT) --nodes 60 --rate 20mbit --size 64MiB --runs 1 --scenario staggered
	$(MAKE) --no-print-directory bench-page

# Renews all raw results of docs/performance.md, except Dragonfly, the first Pod and the hub's memory, in about five hours.
# Needs what make bench-fast and make e2e need.
bench-all: bench bin/sim #: renew all raw results of that page
	$(MAKE) --no-print-directory bench-fast ARGS="--out $(RESULTS)/fast.jsonl"
	$(MAKE) --no-print-directory bench-fast SIZE=512MiB ARGS="--only disk,dirty --out $(RESULTS)/fast.jsonl"
	$(MAKE) --no-print-directory bench-far ARGS="--out $(RESULTS)/far.jsonl"
	bin/far --only mirror,pull,push --round-trip 30ms --loss 1 --out $(RESULTS)/far.jsonl
	$(MAKE) --no-print-directory bench-hub ARGS="--out $(RESULTS)/hub.jsonl"
	$(MAKE) --no-print-directory bench-cluster BENCH='StartTimes|BusyNode|Checkpoint' | grep '^Benchmark.*ns/op' >$(RESULTS)/cluster.txt
	$(MAKE) --no-print-directory bench-dashboard | grep '^Benchmark.*ns/op' >$(RESULTS)/dashboard.txt
	$(MAKE) --no-print-directory bench-scale | grep '^\[' >$(RESULTS)/scale.json
	$(MAKE) --no-print-directory bench-scale ARGS="--nodes 2000 --only-status" | grep '^\[' >$(RESULTS)/status.json
	$(MAKE) --no-print-directory bench-fleet ARGS="--rounds 1" | grep '^\[' >$(RESULTS)/fleet.json
	$(MAKE) --no-print-directory bench-push | grep '^{' >$(RESULTS)/push.json
	$(MAKE) --no-print-directory bench-sim-page bench-page

.PHONY: bench-sim-page
SIM = bin/sim --measured $(RESULTS)/fanout.jsonl
bench-sim-page: bin/sim #: renew its simulated results
	$(SIM) --nodes 1 --rate 100gbit --latency 1ms --cores 128 --zones 1 --lost 0 | tail -n 1 >$(RESULTS)/sim.jsonl
	for seed in 1 2 3 4 5; do $(SIM) --nodes 200 --rate 25gbit --played 3 --seed $$seed | tail -n 1; done >>$(RESULTS)/sim.jsonl

# Writes docs/performance.md and its plot from bench/page/performance.md.tmpl and the raw results.
bench-page: #: write that page from the raw results
	go run ./bench/page

# Measures Shoal on links without a limit, beside aria2, libtorrent, crane and the least work that a node can do. Needs
# root, Debian and 10 GiB of memory. BEFORE names a release that is measured in turns. The last line of the output is a
# JSON object. The comparison dirty needs two thirds of the memory. For each 25 GiB of it, a run takes about a minute.
# make bench-fast BEFORE=c1191a0 ARGS="--only cold,floor --runs 5"
# With --out bench/results/fast.jsonl, the chosen comparisons replace their figures for make bench-page.
.PHONY: bench-fast bench-node bin/fast
bin/fast:
	go build -ldflags "-X main.revision=$$(git describe --always --dirty --abbrev=12)" -o $@ ./bench/fast
bench-fast: SIZE = 1GiB
bench-fast: bin/shoal bin/fast bin/crane $(BEFORE:%=bin/releases/%/shoal) #: measure links without a limit, beside other programs
	@command -v aria2c >/dev/null && command -v mkfs.ext4 >/dev/null && /usr/bin/python3 -c 'import libtorrent' 2>/dev/null || \
	  { apt-get update -qq && apt-get install -qq -y --no-install-recommends aria2 e2fsprogs python3-libtorrent; }
	@bin/fast --size $(SIZE) $(BEFORE:%=--before bin/releases/%) $(ARGS)

# Measures pull, push, copy and the mirror over a long link, beside aria2, skopeo and crane: first with loss, then
# without and with models that need over a minute. Needs root, Debian and 45 minutes. bin/far --help has other links.
# make bench-far ARGS="--only pull --round-trip 300ms"
.PHONY: bench-far bin/far
bin/far:
	go build -ldflags "-X main.revision=$$(git describe --always --dirty --abbrev=12)" -o $@ ./bench/far
bench-far: bin/shoal bin/far bin/crane #: measure a long link with loss, beside other programs
	@command -v aria2c >/dev/null && command -v skopeo >/dev/null || \
	  { apt-get update -qq && apt-get install -qq -y --no-install-recommends aria2 skopeo; }
	@bin/far $(ARGS)
	@bin/far --mib 288 $(ARGS) --loss 0

# Measures the shared endpoint in turns with Olah, in about ten minutes. Needs root, Python, git, openssl, iproute2 and
# 10 GiB of memory. bin/hub --help lists the rows.
# make bench-hub ARGS="--only crowd,link"
# With --out bench/results/hub.jsonl, the chosen rows replace their figures for make bench-page.
.PHONY: bench-hub bin/hub
bin/hub:
	go build -ldflags "-X main.revision=$$(git describe --always --dirty --abbrev=12)" -o $@ ./bench/hub
bench-hub: bin/shoal bin/hub $(HUBS)/installed #: measure the shared endpoint, beside Olah
	@bin/hub $(ARGS)

bench-node: #: measure one node, beside libtorrent
	@$(MAKE) --no-print-directory bench-fast ARGS="--only floor,libtorrent $(ARGS)"

# Measures Shoal and Dragonfly in turns, on loopback and on links with a limited rate, in under an hour. Needs 16 GiB of
# memory, and Dragonfly's programs unless SYSTEMS leaves it out. BEFORE names a release that is measured in turns, too. The
# results replace those of the same cases in RIVAL_OUT. The scripts in bench/rival list further variables.
# make bench-rival DFDAEMON=PATH DFGET=PATH DFSCHEDULER=PATH DFVERSION="client 1.5.1, scheduler 2.5"
# make bench-rival-links SYSTEMS="shoal before" BEFORE=c9c202e6 CASES=8:400:1024 RUNS=1
RIVAL_OUT ?= $(RESULTS)/rival.jsonl
.PHONY: bench-rival bench-rival-cpu bench-rival-links bin/rival-record
bin/rival-record:
	go build -o $@ ./bench/rival/record
bench-rival: #: measure Shoal and Dragonfly in turns
	@$(MAKE) --no-print-directory bench-rival-cpu
	@$(MAKE) --no-print-directory bench-rival-links
bench-rival-cpu: #: the same, only on loopback
bench-rival-links: #: the same, only on links with a limited rate
bench-rival-cpu bench-rival-links: bench-rival-%: bin/shoal bin/registry bin/rival-record $(BEFORE:%=bin/releases/%/shoal)
	@SHOAL=bin/shoal SHOAL_BEFORE=$(BEFORE:%=bin/releases/%/shoal) REGISTRY=bin/registry RECORD=bin/rival-record \
	  RIVAL_OUT=$(RIVAL_OUT) REVISION=$$(git describe --always --dirty --abbrev=12) bench/rival/$*.sh

bin/registry: test/tools/go.mod
	cd test/tools && go build -o ../../$@ ./registry

bin/crane: test/tools/go.mod
	cd test/tools && go build -o ../../$@ github.com/google/go-containerregistry/cmd/crane

# The source and the program of a release.
bin/releases/%/shoal:
	rm -rf $(@D) && mkdir -p $(@D) && git archive $* | tar -x -C $(@D)
	cd $(@D) && go build -o shoal ./cmd/shoal

# Measures the CPU time and the memory of shoal push for 10,000 and 100,000 small files, and for large ones. The last line of the
# output is a JSON object.
.PHONY: bench-push
bench-push: bin/shoal #: measure a push of many small files
	@go run ./bench/push $(ARGS)

# Measures a hub with 200 models on 50 clusters, most of them simulated, in about half an hour. Needs no root.
.PHONY: bench-fleet
bench-fleet: bin/shoal tools #: measure a hub with 50 clusters
	@go run ./bench/fleet $(ARGS)

# Measures tracker, mirror and controller with 200 and 2,000 simulated nodes, in about 25 minutes. Needs 12 GiB, and no root.
# make bench-scale ARGS="--nodes 1000 --only-idle", or ARGS="--nodes 2000 --only-status"
.PHONY: bench-scale
bench-scale: bin/shoal tools #: measure thousands of nodes and models
	@go run ./bench/scale $(ARGS)

# Measure a server and a pull on a busy node (as root), and Pods on a test cluster (as make e2e).
# make bench-busy BENCH=Serving, or Preload
# make bench-cluster BENCH=StartTimes, or BusyNode, FirstPod, HubMemory, Admission, LateModel, ImageBesideModel, Adapter, Checkpoint, EndpointStart
BENCH ?= .
GOBENCH = go test -run '^$$' -bench '$(BENCH)' -benchtime 1x -timeout 240m -v
.PHONY: bench-busy bench-cluster
bench-busy: bin/shoal #: measure a server and a pull on a busy node
	@$(GOBENCH) ./bench/busy
# FirstPod takes about four hours. BEFORE names a release that it measures, too. Its parts take 5 to 40 minutes, and
# several commands can run at the same time if the CPUs stay partly idle. BesideLarge needs 16 GB of free disk.
# make bench-cluster BENCH=FirstPod/tree/Single, or SlowSource, Namespaces, BesideLarge, Thirty, OneCluster, ...
# make bench-cluster BENCH=FirstPod/81b51aa7/Thirty BEFORE=81b51aa7 RUNS=1
bench-cluster: tools $(if $(findstring FirstPod,$(BENCH))$(filter .,$(BENCH)),$(HUB_LIBRARY)/installed) #: measure Pods on a test cluster
	@command -v aria2c >/dev/null || { apt-get update -qq && apt-get install -qq -y --no-install-recommends aria2; }
	@SHOAL_RUNS=$(RUNS) SHOAL_BEFORE=$(BEFORE) SHOAL_HUB_LIBRARY=$(CURDIR)/$(HUB_LIBRARY) SHOAL_TOOLS=$(CURDIR)/$(TOOLS) $(GOBENCH) ./test/e2e

# Measures what the check of a model's files adds to a mount, and the CPU time of idle peers with 50 models, in five minutes.
.PHONY: bench-idle
bench-idle: BENCH = CheckModel|IdleNode
bench-idle: bin/shoal #: measure idle peers
	@$(GOBENCH) -p 1 ./internal/store ./bench/busy

# Measures what signatures add to a mount (as root), and how fast hostile ones are refused, in a minute.
.PHONY: bench-signatures
bench-signatures: bin/shoal #: measure the check of signatures
	@$(GOBENCH) ./bench/busy -bench SignedMounts
	@$(GOBENCH) ./internal/oci/signature -benchtime 20x -benchmem

# Simulates a thousand nodes and a model of 1 TB in virtual time. The tracker's code is real; links and the torrent library are simulated.
# First, it repeats some measurements of bench-fanout for comparison. The last line of the output is a JSON object.
# make bench-sim ARGS="--nodes 100 --rate 25gbit", or ARGS=--help
.PHONY: bench-sim bin/sim
bin/sim:
	go build -o $@ ./bench/sim
bench-sim: bin/sim #: simulate a thousand nodes
	@bin/sim $(ARGS)
