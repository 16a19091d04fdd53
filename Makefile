# Everything a change has to pass is a target here, and .ci/run is made of the same targets, so that what passes on
# a desk passes there. Tools are pinned by internal/tools, a module of its own, and built on first use.

SHELL       := bash
.SHELLFLAGS := -euo pipefail -c
MAKEFLAGS   += --no-builtin-rules --warn-undefined-variables
.DEFAULT_GOAL := help

# The level of the suites: quick, full or deep.
KQ_TESTS ?= full
deep = $(filter deep,$(KQ_TESTS))

GO       ?= go
FUZZTIME ?= $(if $(deep),500000x,10000x)
BENCH    ?= .
ARGS     ?=
PKGS     ?= ./...
SEEDS    ?= 500
FROM     ?= 1
BROWSER  ?= chromium
VERSION  ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)
# A planted fault for the nodes of `make chaos`, which has to find it: docs/internals/planted-faults.md.
PLANTED  ?=
# The image of the nodes' containers, and what runs them: docker compose, or the older docker-compose.
IMAGE    ?= keyquorum$(if $(PLANTED),-planted)
COMPOSE  ?= $(shell docker compose version >/dev/null 2>&1 && echo docker compose || echo docker-compose)

# What has to build for wasip1 too, which keeps what only a real operating system has out of it.
WASI_PKGS := ./fsm/... ./node/... ./rpc/... ./client/...
# Where generated code is, and nothing else.
GENERATED := rpc/gen internal/compat/oldapi/oldpb internal/compat/migrate/logpb fsm/testdata/log.binpb
# The version that the Go API and the protos are compared with, and that the chaos upgrade begins with; empty for the
# latest release.
RELEASED  ?=
MODULE    := github.com/keyquorum/keyquorum
# The other modules. They keep large dependencies out of what users download.
MODULES   := deploy/release docs/examples/integrations test/browser test/compare test/helm

# One folder of tools for each set of pins and each version of Go: changing either builds them anew, switching back
# finds the old ones.
TOOLS_KEY := $(shell { $(GO) env GOVERSION; cat internal/tools/go.mod internal/tools/go.sum; } | sha256sum | cut -c1-12)
TOOLS     := $(CURDIR)/bin/tools/$(TOOLS_KEY)
APIDIFF   := $(TOOLS)/apidiff
BUF       := $(TOOLS)/buf
GOLANGCI  := $(TOOLS)/golangci-lint
PLUGINS   := $(TOOLS)/protoc-gen-go $(TOOLS)/protoc-gen-connect-go

# These targets only compile and analyse, which is quicker with more memory. No test may inherit the variables.
compiling := api-breaking chaos-files compose-check cross fmt-check lint releases tools wasip1
$(compiling): export GOGC := 400
$(compiling): export GOMEMLIMIT := 4GiB

##@ Use

.PHONY: help
help: ## Show this list
	@awk 'BEGIN { FS = ":.*## " } \
	  /^##@ / { printf "\n%s\n", substr($$0, 5) } \
	  /^[a-z0-9-]+:.*## / { printf "  %-16s %s\n", $$1, $$2 }' $(firstword $(MAKEFILE_LIST))
	@printf '\nVariables: PKGS=%s SEEDS=%s FROM=%s FUZZTIME=%s BENCH=%s BROWSER=%s VERSION=%s\n' \
	  '$(PKGS)' '$(SEEDS)' '$(FROM)' '$(FUZZTIME)' '$(BENCH)' '$(BROWSER)' '$(VERSION)'

.PHONY: build
build: ## Build bin/keyquorum, a static binary
	$(if $(PLANTED),test/planted/overlay)
	CGO_ENABLED=0 $(GO) build $(if $(PLANTED),-overlay bin/_planted/overlay.json) -trimpath \
	  -ldflags '-s -w -X main.version=$(VERSION)' -o bin/keyquorum ./cmd/keyquorum

.PHONY: demo
demo: ## Run the demo: three nodes in one process, told step by step
	$(GO) run ./cmd/keyquorum demo

# The image's folders, from which a new volume takes its owner and mode.
VOLUMES := volumes/{data,secrets,operator,setup/{root,node1,node2,node3,operator,gateway}}

.PHONY: image-files
image-files: build ## Lay out in bin/image what goes into the image
	rm -rf bin/image
	install -D bin/keyquorum bin/image/keyquorum
	install -d -m 0700 bin/image/$(VOLUMES)

.PHONY: image
image: image-files ## Build IMAGE, of the binary that this machine built
	sed -n '/^FROM scratch/,$$ { s|--from=build ||; s|/src/||; p }' Dockerfile $(if $(PLANTED),| sed '$$a ENV KEYQUORUM_FAULT=$(PLANTED)') | docker build --quiet --tag $(IMAGE) --file - .

.PHONY: up
up: image ## Start three nodes and a gateway in containers, and wait until they are ready
	KEYQUORUM_IMAGE=$(IMAGE) $(COMPOSE) up --no-build --detach
	@for node in node1 node2 node3 gateway; do \
	  for ((tries = 60; tries > 0; tries--)); do \
	    if $(COMPOSE) exec -T $$node /keyquorum health --addr http://127.0.0.1:7403 >/dev/null 2>&1; then echo "$$node is ready"; continue 2; fi; \
	    sleep 1; \
	  done; \
	  echo "$$node did not get ready: see $(COMPOSE) logs $$node" >&2; exit 1; \
	done

.PHONY: down
down: ## End them; what they keep stays in the volumes
	$(COMPOSE) down

.PHONY: down-volumes
down-volumes: ## End them and delete what they keep, the master keyring included
	$(COMPOSE) down --volumes

.PHONY: clean
clean: ## Remove bin/, the built tools included
	rm -rf bin

##@ Release

PLATFORMS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64 windows/arm64
# The time of every file in a release.
SOURCE_DATE_EPOCH ?= $(shell git log -1 --no-show-signature --format=%ct 2>/dev/null || echo 315532800)
STAGE := bin/_stage

# $(call static,COMMAND) compiles as `make build` does, to share its cache, but without git's state or local GOFLAGS.
static = CGO_ENABLED=0 GOFLAGS=-buildvcs=false $(GO) $(1) -trimpath

.PHONY: release
release: ## Build archives, packages, images, SBOMs and checksums for PLATFORMS in bin/release: docs/operating/install.md
	rm -rf $(STAGE) bin/release
	install -d $(STAGE)/completions $(STAGE)/$(VOLUMES)
	for platform in $(PLATFORMS); do \
	  GOOS=$${platform%/*} GOARCH=$${platform#*/} $(call static,build) \
	    -ldflags '-s -w -X main.version=$(VERSION)' -o $(STAGE)/$$platform/ ./cmd/keyquorum; \
	done
	for shell in bash fish zsh; do $(call static,run) ./cmd/keyquorum completion $$shell >$(STAGE)/completions/$$shell; done
	deploy/release/manual $(STAGE)/manual $(SOURCE_DATE_EPOCH)
	cd deploy/release && $(call static,build) -o ../../$(STAGE)/release .
	$(STAGE)/release -version '$(VERSION)' -epoch $(SOURCE_DATE_EPOCH) -stage $(STAGE) -out bin/release $(PLATFORMS)

.PHONY: release-test
release-test: ## Build a release, install it, and use it; needs root, docker, rpm and systemd-analyze
	cd deploy/release && $(call static,test) -vet off -count 1 .
	KQ_TESTS=$(KQ_TESTS) test/release/run

PATHS ?= upgraded single $(if $(deep),current founded)

.PHONY: operations-test
operations-test: ## Follow the manual from one node to a recovery, on three machines under load; needs root, sshd, nginx and chromium
	$(MAKE) --silent release PLATFORMS=linux/$$($(GO) env GOARCH)
	$(call static,build) -o bin/goapp ./test/conformance/goapp
	old=$$($(checkout) 0.1.0); test/release/operate bin/release/*.deb "$$old/bin/keyquorum" bin/goapp $(PATHS)

.PHONY: vulncheck
vulncheck: ## Look for known vulnerabilities in the command and the client; needs Go's online database
	$(GO) run golang.org/x/vuln/cmd/govulncheck@v1.10.0 ./cmd/... ./client/...

##@ Test; suites run at the level full, unless KQ_TESTS says quick or deep: docs/internals/testing.md

# $(suite) PACKAGES runs tests at that level.
suite = KQ_TESTS=$(KQ_TESTS) $(GO) test -count 1 -vet off -timeout $(if $(deep),3h,20m) $(ARGS)

# The packages that have nodes in real time say so in their TestMain. The others are bound by the processor.
packages  = $(patsubst $(MODULE)/%,./%,$(shell $(GO) list ./...))
real_time = $(filter $(packages),$(patsubst %/,./%,$(dir $(shell git grep -lE '(testkit.RealTime|e2e.Main)\(m\)' '*_test.go'))))

.PHONY: test
test: ## Run the quick tests of PKGS
	$(GO) test $(PKGS)

# At the level deep, one model needs the memory of a whole machine.
.PHONY: computing-test
computing-test: ## Run all packages that are bound by the processor: package tests, models, simulations, planted faults
	$(suite) $(if $(deep),-p 1) $(filter-out $(real_time),$(packages))

.PHONY: real-time-test
real-time-test: ## Run all packages that have nodes in real time, except those of compose-test, gateway-test and lifecycle
	$(suite) -p 1 $(filter-out ./test/compose ./test/gateways ./test/lifecycle,$(real_time))

# One processor for each test, as Go's detector crashes where two threads run timers of one synctest bubble:
# https://go.dev/issue/78156. The detector does not see into other processes, and each search of a model is one goroutine.
unraced := $(addprefix ./test/,compat compose conformance docs e2e gateways lifecycle model% monitoring planted)

.PHONY: race
race: ## Run the quick tests under the race detector; at the level deep, the full ones
	CGO_ENABLED=1 KQ_TESTS=$(if $(deep),full,quick) $(GO) test -race -vet off -p 3 -cpu 1 -parallel 1 -timeout 2h \
	  $(if $(filter ./...,$(PKGS)),$(filter-out $(unraced),$(packages)),$(PKGS))

.PHONY: fuzz
fuzz: ## Run each fuzz target for FUZZTIME (20000x: inputs; 30s: a time)
	FUZZTIME=$(FUZZTIME) GO=$(GO) bash .ci/fuzz

.PHONY: cover
cover: ## Measure what the tests cover: bin/cover.html
	@mkdir -p bin
	$(GO) test -coverprofile=bin/cover.out -coverpkg=$(PKGS) $(PKGS)
	$(GO) tool cover -html=bin/cover.out -o bin/cover.html
	$(GO) tool cover -func=bin/cover.out | tail -n 1

##@ One suite

.PHONY: cluster-test
cluster-test: ## Test clusters in virtual time
	$(suite) ./test/cluster

.PHONY: sim
sim: ## Simulate SEEDS clusters under faults, from seed FROM on; the last line has the sums
	@mkdir -p bin
	$(GO) test -c -o bin/sim.test ./test/sim
	@cd test/sim && ../../bin/sim.test -test.run TestSeeds -test.timeout 0 -seeds $(FROM)-$$(($(FROM) + $(SEEDS) - 1))

.PHONY: planted
planted: ## Plant known faults in the code, and see which check catches each; only some: ARGS='-faults NAME,NAME'
	cd test/planted && $(suite) -v

.PHONY: model
model: KQ_TESTS = deep
model: ## Explore the models of the protocol at the level deep; takes minutes and 8 GB of memory
	$(suite) -v -p 1 ./test/model/...

.PHONY: e2e
e2e: ## Test the real binary as processes
	$(suite) -v ./test/e2e

.PHONY: partition
partition: ## Cut nodes off from each other, each in a network namespace of its own; needs root, ip and nft
	$(suite) -v -run Partition ./test/e2e

.PHONY: capture
capture: ## Capture all traffic of a cluster, and search it, its disks and its logs for secrets; needs root and ip
	$(suite) -v -run Capture ./test/e2e

.PHONY: abuse
abuse: KQ_TESTS = deep
abuse: ## Abuse each kind of port of a cluster for a minute: random bytes, half-open connections, wrong certificates
	$(suite) -v -run Abused ./test/e2e

.PHONY: gateway-test
gateway-test: ## Send requests through nginx, Caddy, HAProxy and Apache, configured by docs/examples/proxies
	$(suite) ./test/gateways

.PHONY: monitoring-test
monitoring-test: ## Test the alerts, and the dashboard's queries against a real cluster; needs prometheus
	$(suite) ./test/monitoring

.PHONY: conformance
conformance: ## Check logins in Go, Django, Flask, FastAPI and Express, each against a real node
	$(suite) ./test/conformance

.PHONY: python-test js-test
python-test: build ## Lint, type-check, build, install and test client/python and its examples
	KEYQUORUM_BINARY=bin/keyquorum client/python/check

js-test: build ## Lint, type-check, pack, install and test client/js and its examples
	KEYQUORUM_BINARY=bin/keyquorum client/js/check

.PHONY: browser-test
browser-test: ## Use the console, the example, a site with subdomains and a chaos report in BROWSER; needs nginx and python3
	cd test/browser && $(suite) -v -browser '$(BROWSER)'

.PHONY: console-picture
console-picture: ## Take the manual's picture of the console, docs/console.png, in BROWSER; takes five minutes
	cd test/browser && KQ_TESTS=full $(GO) test -count 1 -v -run ClusterAtWork -browser '$(BROWSER)' -picture $(CURDIR)/docs/console.png

.PHONY: integrations
integrations: ## Test the examples in docs/examples/integrations, which are a module of their own
	cd docs/examples/integrations && $(suite) ./...

.PHONY: compose-test
compose-test: ## Test docker-compose.yml with real containers; needs docker
	$(suite) -v ./test/compose

.PHONY: helm-test
helm-test: ## Render the Helm chart, and run its pods as containers; needs docker and root
	cd test/helm && $(suite) -v

.PHONY: chaos-files
chaos-files: image-files ## Build the program that runs chaos tests, for its image
	CGO_ENABLED=0 $(GO) build -trimpath -ldflags '-s -w' -o bin/image/chaos ./test/chaos

.PHONY: chaos-image
chaos-image: image chaos-files
	sed -n '/^FROM scratch/,$$ { s|--from=build ||; s|/src/||; p }' test/chaos/Dockerfile | docker build --quiet --tag keyquorum-chaos --file - .

# The program's cleaner ends when it has cleaned up after it. That of an earlier run is waited for, too.
await_chaos = while [[ -n "$$(docker ps --quiet --filter label=keyquorum.chaos.cleaner=keyquorum-chaos)" ]]; do sleep 1; done

SCENARIO ?=
upgrading = $(filter upgrade,$(SCENARIO))

# What test/chaos/upgrade.yml mounts. All nodes begin with the build of RELEASED.
.PHONY: chaos-builds
chaos-builds: build
	old=$$($(checkout) $(RELEASED)); install -D "$$old/bin/keyquorum" bin/_builds/old
	install -D bin/keyquorum bin/_builds/new
	for node in node{1..5} replica; do install -d bin/_builds/$$node; ln -sf ../old bin/_builds/$$node/keyquorum; done

.PHONY: chaos
chaos: chaos-image $(if $(upgrading),chaos-builds) ## Break a cluster in containers for DURATION, by SEED, FAULTS or SCENARIO, and judge it; needs docker
	@mkdir -p bin/chaos
	@$(await_chaos); status=0; \
	KEYQUORUM_IMAGE=$(IMAGE) $(COMPOSE) -p keyquorum-chaos -f test/chaos/compose.yml \
	  $(if $(upgrading),-f test/chaos/upgrade.yml) run --rm chaos || status=$$?; \
	$(await_chaos); exit $$status

##@ Measure

.PHONY: bench
bench: ## Run the benchmarks of PKGS that match BENCH
	$(GO) test -run '^$$' -bench '$(BENCH)' -benchmem $(PKGS)

# The gateway's peer takes minutes to build, so compare-check does without it.
OAUTH2_PROXY_VERSION := v7.15.6
OAUTH2_PROXY         := $(TOOLS)/oauth2-proxy-$(OAUTH2_PROXY_VERSION)/oauth2-proxy
$(OAUTH2_PROXY):
	GOBIN=$(@D) $(call static,install) github.com/oauth2-proxy/oauth2-proxy/v7@$(OAUTH2_PROXY_VERSION)

.PHONY: compare
compare: $(OAUTH2_PROXY) ## Compare with scs, oauth2-proxy, Redis and etcd, and write docs/reference/performance.md; one row: ARGS='-rows issue-64 -tls off'
	cd test/compare && KQ_TESTS=full $(GO) test -count 1 -v -timeout 30m -run TestCompare \
	  -oauth2-proxy $(OAUTH2_PROXY) -docs ../../docs/reference $(ARGS)

.PHONY: gateway-limits
gateway-limits: ## Measure a gateway under 256 MiB with many tenants, watches and connections; needs docker and 20,000 open files
	KQ_TESTS=full $(GO) test -run '^$$' -bench Limits -benchtime 1x -timeout 30m ./test/gateways

.PHONY: compare-check
compare-check: ## Run the comparison at a tiny size and without oauth2-proxy, to see that it still works
	cd test/compare && $(suite) -tokens 300 -turns 1 -turn 20ms -share -patient

SESSIONS ?= 100000,1000000,10000000

.PHONY: scale million
scale: ## Measure three nodes with up to ten million sessions; takes 10 minutes, 12 GB of memory and 20 GB of disk
	KQ_TESTS=full $(GO) test -count 1 -v -timeout 60m -run 'TestScale$$' ./test/e2e -sessions $(SESSIONS)
million: scale

ENTRIES ?= 300

.PHONY: large-entries
large-entries: ## Measure nodes under 512 MiB with ENTRIES log entries of 2 MB; needs docker, and 6 MB of disk for each
	KQ_TESTS=full $(GO) test -count 1 -v -timeout 120m -run 'TestLargeEntriesUnderACap$$' ./test/e2e -large-entries $(ENTRIES)

# Every indented line of that page is a command.
.PHONY: performance
performance: ## Run all measurements of docs/reference/performance.md; takes 40 minutes, and needs what scale and gateway-limits do
	$(MAKE) --no-print-directory -j 1 compare scale
	bash -exc "$$(sed -n 's/^    //p' docs/reference/performance.md)"

##@ Check

.PHONY: ci
ci: ## Run all that a change has to pass, as .ci/run does
	bash .ci/run

.PHONY: deep
deep: ## Run the same checks with all seeds, rounds and planted faults, as the hosted workflow does nightly; takes hours
	KQ_TESTS=deep bash .ci/run

.PHONY: fmt
fmt: $(GOLANGCI) $(BUF) ## Format the Go code and the protos
	$(GOLANGCI) fmt
	$(BUF) format --write

.PHONY: fmt-check
fmt-check: $(GOLANGCI) $(BUF) ## Fail if something is not formatted
	$(GOLANGCI) fmt --diff
	$(BUF) format --diff --exit-code

.PHONY: vet
vet: ## Compile all packages, and run go vet on them and their tests
	$(GO) build ./...
	$(GO) vet ./...

.PHONY: lint
lint: $(GOLANGCI) ## Run the linters of .golangci.yml on all modules
	$(GOLANGCI) config verify
	for module in . $(MODULES); do (cd $$module && $(GOLANGCI) run ./...); done

.PHONY: compose-check
compose-check: ## Fail if docker compose v2 does not accept the compose files
	cd internal/tools && GOWORK=off $(GO) run ./composecheck $(CURDIR)/docker-compose.yml $(CURDIR)/test/chaos/compose.yml

.PHONY: client-modules
client-modules: ## Print the modules that a program gets with the Go client, which may be 8 at most
	@modules=$$($(GO) list -deps -f '{{with .Module}}{{if not .Main}}{{.Path}}{{end}}{{end}}' ./client | sort -u); \
	echo "$$modules"; (($$(wc -l <<<"$$modules") <= 8))

.PHONY: mod-check
mod-check: client-modules ## Fail if a go.mod is not tidy or a module's content has changed
	for module in . $(MODULES); do (cd $$module && $(GO) mod tidy -diff); done
	$(GO) mod verify

# Nobody runs these builds, and optimising them takes a third of their time.
unoptimized = $(call static,build) -gcflags 'all=-N -l'

.PHONY: cross
cross: ## Compile the command for Windows and macOS: docs/reference/platforms.md
	GOOS=windows GOARCH=amd64 $(unoptimized) ./cmd/... ./client/...
	GOOS=darwin GOARCH=arm64 $(unoptimized) ./cmd/... ./client/...

.PHONY: wasip1
wasip1: ## Build what has to run on wasip1
	GOOS=wasip1 GOARCH=wasm $(unoptimized) $(WASI_PKGS)

##@ Protos

# $(call generate,DIR) generates the code for the RPCs, and compiles log.proto for the tests of fsm.
generate = PATH="$(TOOLS):$$PATH" $(BUF) generate rpc/proto --output $(1) && \
	PATH="$(TOOLS):$$PATH" $(BUF) generate internal/compat/proto --output $(1) && mkdir -p $(1)/fsm/testdata && \
	$(BUF) build fsm/proto --as-file-descriptor-set --exclude-source-info --output $(1)/fsm/testdata/log.binpb

.PHONY: generate
generate: $(BUF) $(PLUGINS) ## Generate code from the protos, and then the reference
	$(call generate,.)
	$(MAKE) --no-print-directory reference

.PHONY: reference
reference: ## Generate docs/reference/settings.md and docs/reference/metrics.md from the code
	$(GO) test -count 1 -run TestReference ./cmd/keyquorum -write-reference

.PHONY: generate-check
generate-check: $(BUF) $(PLUGINS) ## Fail if the generated code is not current
	@fresh=$$(mktemp -d); trap 'rm -rf "$$fresh"' EXIT; \
	$(call generate,"$$fresh"); \
	for dir in $(GENERATED); do \
	  diff -ru "$$dir" "$$fresh/$$dir" || { echo "$$dir is not what the protos give: run 'make generate'" >&2; exit 1; }; \
	done

.PHONY: proto-lint
proto-lint: $(BUF) ## Lint the protos
	$(BUF) lint

##@ Compatibility with earlier releases; needs the git history

# $(checkout) VERSION builds a release in bin/_released unless it is there, and prints its folder.
checkout = CGO_ENABLED=0 $(GO) run -trimpath ./test/internal/released/checkout

.PHONY: releases
releases: ## Build all earlier releases, which the tests otherwise do when they first need one
	$(checkout) all

.PHONY: lifecycle
lifecycle: ## Start, upgrade, migrate and recover clusters of real processes, with released builds
	$(suite) -v ./test/lifecycle

.PHONY: compat
compat: api-breaking proto-breaking ## Fail if a released Go name, proto field, flag, variable or metric is gone
	$(suite) -v ./test/compat

# apidiff exits with 0 whatever it finds. The variables are those of `make build`, to share its compiled packages.
apidiff = CGO_ENABLED=0 GOFLAGS='-trimpath -buildvcs=false' $(APIDIFF) -m
# No program can import a command, or a package that has only tests. This prints how apidiff's lines about them begin.
unimportable = $(GO) list -f '{{if or (eq .Name "main") (not .GoFiles)}}{{.ImportPath}}{{end}}' ./... | \
	awk '{ print "^- package " $$0 ":"; sub("^$(MODULE)/", ""); print "^- [.]/" $$0 "[.]" }'
# This constant is defined as the newest format that a build reads, so each new format changes it.
raised_format = ^- [.]/fsm[.]NewestFormat: value changed

.PHONY: api-breaking
api-breaking: $(APIDIFF) ## Fail if the exported Go API has an incompatible change since RELEASED
	@old=$$($(checkout) $(RELEASED)); (cd "$$old" && $(apidiff) -w bin/api $(MODULE) && $(unimportable) >bin/ignored); \
	changes=$$($(apidiff) -incompatible "$$old/bin/api" $(MODULE)); \
	broken=$$(grep -v -f "$$old/bin/ignored" -e '$(raised_format)' <<<"$$changes" || (($$? == 1))); echo "$${broken:-The Go API is compatible.}"; [[ -z $$broken ]]

.PHONY: proto-breaking
proto-breaking: $(BUF) ## Fail if the protos have an incompatible change since RELEASED
	old=$$($(checkout) $(RELEASED)); $(BUF) breaking --against "$$old"

##@ Tools

.PHONY: tools
tools: $(APIDIFF) $(BUF) $(PLUGINS) $(GOLANGCI) ## Build the pinned tools

# $(call tool,PACKAGE) builds one tool of internal/tools into $(TOOLS). The tools' own module decides its version.
tool = cd internal/tools && GOWORK=off $(call static,build) -o $@ $(1)

$(APIDIFF):
	$(call tool,golang.org/x/exp/cmd/apidiff)
$(BUF):
	$(call tool,github.com/bufbuild/buf/cmd/buf)
$(TOOLS)/protoc-gen-go:
	$(call tool,google.golang.org/protobuf/cmd/protoc-gen-go)
$(TOOLS)/protoc-gen-connect-go:
	$(call tool,connectrpc.com/connect/cmd/protoc-gen-connect-go)
$(GOLANGCI):
	$(call tool,github.com/golangci/golangci-lint/v2/cmd/golangci-lint)
