# Everything a developer types. `make run` and `make test` set up what they need on a fresh machine with Go, Python and make.
export GOTOOLCHAIN := go1.27.3
GO ?= go

# Kustomize's support for Go plugins is never used, and makes the linker keep every exported method.
NO_PLUGINS := kustomize_disable_go_plugin_support

# All clones share the build cache and the test tools. Root's home is avoided because tests run PostgreSQL as another user.
export GOFLAGS := $(sort $(shell $(GO) env GOFLAGS) -trimpath -tags=$(NO_PLUGINS))
export CHANCERY_TOOLS ?= $(if $(filter 0,$(shell id -u)),/var/cache,$(HOME)/.cache)/chancery-tools

.PHONY: run build image release version check lint test test-cluster test-nodes test-release test-full soak tools bench generate fuzz

run: build ## start everything embedded; ARGS="--svid-ttl 20s" shows rotation
	./bin/chancery dev $(ARGS)

VERSION := $(shell awk '$$1 == "version:" { print $$NF }' deploy/helm/chancery/Chart.yaml)

# For `chancery version`. The commit is for Go settings that turn VCS stamping off.
STAMP := -X main.version=$(VERSION) -X main.commit=$(shell git rev-parse HEAD 2>/dev/null)

# TAGS may be separated by commas or spaces.
comma := ,
BUILD_TAGS = $(strip $(NO_PLUGINS) $(subst $(comma), ,$(TAGS)))

version:
	@echo $(VERSION)

build: ## TAGS=awskms adds a key store
	$(GO) build -trimpath -ldflags '$(STAMP)' -tags '$(BUILD_TAGS)' -o bin/chancery ./cmd/chancery
	ln -sf chancery bin/kubectl-chancery

IMAGE ?= chancery:dev
ARCHS ?= amd64 arm64
IMAGE_DIR ?= $(CURDIR)/bin

image: ## one archive per architecture in bin/; with PUSH=1, also uploads them as IMAGE
	for arch in $(ARCHS); do \
		CGO_ENABLED=0 GOOS=linux GOARCH=$$arch $(GO) build -trimpath -ldflags '-s -w $(STAMP)' -tags '$(BUILD_TAGS)' \
			-o "$(IMAGE_DIR)/chancery-$$arch/chancery" ./cmd/chancery || exit; \
	done
	$(GO) -C deploy/image run . -name '$(IMAGE)' -push=$(or $(PUSH),0) $(foreach a,$(ARCHS),"$a=$(IMAGE_DIR)/chancery-$a")

IMAGE_REPOSITORY ?= localhost/chancery
TARGETS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64
RELEASE_TARGETS = $(patsubst host,linux/$(shell $(GO) env GOHOSTARCH),$(TARGETS))

release: ## everything that is published, into dist/; TARGETS=host builds only for this machine
	CI=true bash test/tools/install.sh packaging
	VERSION='$(VERSION)' STAMP='$(STAMP)' TARGETS='$(RELEASE_TARGETS)' IMAGE_REPOSITORY='$(IMAGE_REPOSITORY)' \
		bash deploy/release/build.sh

check: ## what runs before each commit: no test tools
	test -z "$$(gofmt -l .)" || { gofmt -l .; exit 1; }
	$(GO) vet ./...
	$(GO) test -short ./...

tools: ## the pinned test tools into CHANCERY_TOOLS; minutes the first time on a machine
	bash test/tools/install.sh
	@test -e .tools || ln -sfn "$(CHANCERY_TOOLS)" .tools # where a plain `go test` looks

lint:
	bash test/run.sh static generated vulnerabilities

test: ## the tests for each change, with real parts
	bash test/run.sh tools build packages keystores e2e rings cluster

test-cluster: ## the image and the chart on a real Kubernetes node; needs root
	bash test/tools/install.sh etcd envoy kubernetes node
	bash test/run.sh cluster

test-nodes: ## outages, a reboot and a restore on three nodes; needs root
	bash test/tools/install.sh etcd envoy kubernetes node
	bash test/run.sh nodes

test-release: ## builds a release, and installs its packages under systemd and its chart in a cluster; needs root
	bash test/run.sh release

test-full: lint ## before a release, and after changes to rotation, state or parsers
	bash test/tools/install.sh spire-agent
	CHANCERY_FULL=1 bash test/run.sh tools build packages keystores e2e cluster rings+race nodes+fuzz release

soak: tools ## rotations under kill -9 with ever new seeds, for RING_SOAK (2h); RING_SEED=N repeats one
	RING_SOAK=$${RING_SOAK:-2h} $(GO) test -v -count=1 -timeout 0 -run '^TestRingSoak$$' ./test/e2e

bench: build tools ## each claim of speed against a floor or a peer in the same run
	CHANCERY_BIN=$(CURDIR)/bin/chancery $(GO) run ./test/bench/csr
	CHANCERY_BIN=$(CURDIR)/bin/chancery $(GO) run ./test/bench/csr -issuance-log
	CHANCERY_BIN=$(CURDIR)/bin/chancery $(GO) run ./test/bench/csr -cluster -duration 48s
	CHANCERY_BIN=$(CURDIR)/bin/chancery $(GO) run ./test/bench/csr -two-servers
	CHANCERY_BIN=$(CURDIR)/bin/chancery $(GO) run ./test/bench/csr -two-servers -unbounded
	CHANCERY_BIN=$(CURDIR)/bin/chancery $(GO) run ./test/bench/log
	CHANCERY_BIN=$(CURDIR)/bin/chancery $(GO) run ./test/bench/push
	CHANCERY_BIN=$(CURDIR)/bin/chancery $(GO) run ./test/bench/reissue -svids 1500 -nodes 50
	CHANCERY_BIN=$(CURDIR)/bin/chancery $(GO) run ./test/bench/reissue
	CHANCERY_BIN=$(CURDIR)/bin/chancery $(GO) run ./test/bench/reissue -node-agents=false -svids 10000 -nodes 100
	CHANCERY_BIN=$(CURDIR)/bin/chancery $(GO) run ./test/bench/node
	CHANCERY_BIN=$(CURDIR)/bin/chancery $(GO) run ./test/bench/scale -pods 15000
	CHANCERY_BIN=$(CURDIR)/bin/chancery $(GO) run ./test/bench/scale -pods 150000
	for n in 1 10; do CHANCERY_BIN=$(CURDIR)/bin/chancery $(GO) run ./test/bench/scale -proxies 110 -dials 10 \
		-services $${n}000 -endpoints 14 -pods $$((n * 1500)) -agents 0 -churn 0 || exit; done
	for store in sqlite postgres kubernetes; do \
		CHANCERY_BIN=$(CURDIR)/bin/chancery $(GO) run ./test/bench/machines -store $$store || exit; done
	bash test/tools/install.sh spire-agent
	CHANCERY_BIN=$(CURDIR)/bin/chancery $(GO) run ./test/bench/spire
	$(GO) run ./test/bench/sds
	$(GO) run ./test/bench/verify
	$(GO) run ./test/bench/naming
	$(GO) run ./test/bench/policy
	$(GO) run ./test/bench/policy/clients
	CHANCERY_BIN=$(CURDIR)/bin/chancery $(GO) run ./test/bench/ads
	CHANCERY_BIN=$(CURDIR)/bin/chancery $(GO) run ./test/bench/console
	FLEET_AGENTS=10000 $(GO) test -count=1 -v -run AFleet ./internal/agent

generate: ## code from the .proto files below api
	bash test/tools/install.sh protoc
	$(GO) generate ./...

fuzz: ## 30 s for each fuzz target
	bash test/fuzz.sh 30s
