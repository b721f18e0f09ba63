package main

import (
	"slices"
	"strings"
	"time"
)

// stageLimit is how long a stage may take on two cores. It is the timeout of each package.
const stageLimit = 25 * time.Minute

var (
	// core packages issue, deliver, rotate and verify certificates, and decide requests.
	core = []string{
		"internal/durable", "trust/...", "ca/...", "policy/...", "health", "sds/...", "rotate/...", "sync/...", "csr/...",
		"bundle/endpoint", "bundle/federation", "bundle/publish", "mesh/ecds", "mesh/extauthz",
		"mesh/policyserver/watch", "mesh/registry", "mesh/meshsync/...", "test/agreement",
		// These need tools or a cluster, are slow, or only describe and report.
		"-trust/tlsprobe", "-trust/verifiers", "-ca/advice", "-ca/backup", "-ca/retention", "-ca/rows",
		"-ca/store/backends", "-health/enforcement", "-policy/linkerd", "-policy/manifests", "-policy/percluster",
		"-policy/re2", "-policy/wasm/...", "-sds/svid*", "-rotate/forecast", "-mesh/meshtable", "-csr/clusters",
		"-csr/dnsnames",
	}

	// ordinary packages have no stage of their own.
	ordinary = []string{
		"...", "-test/e2e", "-test/cluster", "-test/compat", "-test/docs", "-test/house", "-test/lifecycle",
		"-examples/demo",
	}

	// concurrent packages share state between goroutines on the paths of issuance, replication and delivery.
	concurrent = []string{
		"ca/audit", "ca/authority", "ca/statusrecord", "ca/replica", "ca/revocation",
		"csr", "csr/admission", "sync/hub", "sync/client", "rotate/evidence",
		"rotate", "rotate/controller", "sds", "sds/consumers", "mesh/ecds",
		"agent", "kube/podwatch", "mesh/meshtable", "bundle/distribute", "mesh/meshsync/...", "mesh/meshagent",
		"internal/limits", "internal/notify", "internal/task", "sds/xds", "sync/handover", "ca/closures",
	}

	// simulations are the concurrent packages whose tests simulate days, which takes minutes under the race detector.
	simulations = []string{"ca/revocation", "rotate/evidence", "rotate/controller"}

	// The race detector's other packages are in four stages, each with about as many lines of tests.
	raceCA     = []string{"trust/...", "ca/...", "sync/...", "csr/..."}
	racePolicy = []string{"policy/...", "sds/...", "rotate/...", "admin/...", "bundle/...", "test/agreement"}
	raceServer = []string{"machine/...", "mesh/...", "fleet/...", "server/adminapi/...", "server/sources"}
	raceRest   = slices.Concat(ordinary, except(raceCA), except(racePolicy), except(raceServer), except(server),
		[]string{"-deploy/image", "-test/stages"})

	demo      = []string{"examples/demo"}
	commands  = []string{"cmd/chancery"}
	e2e       = []string{"test/e2e"}
	cluster   = []string{"test/cluster"}
	compat    = []string{"test/compat"}
	lifecycle = []string{"test/lifecycle"}

	// The long tests of these packages have stages of their own.
	server       = []string{"server"}
	isolation    = []string{"test/isolation"}
	certManager  = []string{"test/certmanager"}
	applications = []string{"test/applications"}
)

// Many tests wait for a process or the disk, so more of them run at once than there are processors.
var (
	manyPackages = []string{"-p=4", "-parallel=3"}
	manyTests    = []string{"-parallel=6"}
	fewTests     = []string{"-parallel=4"}
)

var (
	// rings run three servers and four proxies through a rotation.
	rings = []string{"TestRing", "TestRingLeaves", "TestD4PausedReplica", "TestAgentOffDuringRotation",
		"TestNACKBlocksRotation", "TestD17Migration", "TestUrgentRotations"}
	// These search in one goroutine, so the race detector would only make them take minutes.
	transitionModel = []string{"TestTransition"}
	agreementModel  = []string{"TestInvariant9(Agreement|Services|Tokens)"}

	sourceRings = []string{"TestRingSources", "TestRingCompanyRoot"}
	sourcePairs = []string{"TestEverySourceToEverySource"} // over 300 rotations, which take six minutes of one processor

	ringClusters = []string{"TestRingClusters"} // three API servers, and six servers for each history

	fipsOn, fipsOnly = []string{"GODEBUG=fips140=on"}, []string{"GODEBUG=fips140=only"}

	quickKubelet = []string{"KUBELET_SYNC=2s"}

	programTests = []string{"TestPrograms.*"}

	simulationTests = []string{"TestSimulation.*"} // keep every processor busy

	fleet = []string{"TestD19AFleetComesBack"} // needs the processors to itself
)

// CI leaves these slow variants to the stages variants, packages-whole, scripts and race-slow. It runs
// another test of each feature or, for slowUnderRace, the same test without the race detector.
var (
	slowEndToEnd = []string{
		"TestTopologies", "TestThreeServers/postgres",
		"TestProgramsThatEnvoyCalls/tcp_at_renewal",
	}
	onOldestEnvoy = []string{"Test.*/envoy-oldest", "Test.*/.*/envoy-oldest"}
	slowInCore    = with(onOldestEnvoy, "TestMutants", "TestRandomIsAccepted", "TestAPIServerKilledUnderLoad")
	slowInOthers  = with(onOldestEnvoy, "TestAServerIsResetAndReusedUntilItIsKilled",
		"TestInvariant4RotationsWaitForRestarts/migration")
	slowInServers = []string{
		"TestJWTSVIDsStayValidInTheFleetThroughKeyRotations", "TestCertManagerRenewals/parent|anchor",
		"TestAFleetMovesBetweenAnyTwoSources", "TestRecovery/new-root",
	}
	disasterScripts   = []string{"TestSimulationScripts/.*(restor|stolen|sibling|clock|cluster|fleet|parent|-files).*"}
	slowBesideRelease = []string{"TestMixed/.*/current_leader"}
	slowUnderRace     = []string{
		"TestChangeFaultsAtEachStep", "TestKeysAreStoredWhereTheyShouldBe", "TestD6EveryInitMakesABundleKey", "TestOfflineRoot",
		"TestSuccessorsAreMadeOnceAndWait", "TestD1ManyThatCameAndWent", "TestStatusRecordThatIsTooSmall", "TestBounds",
		"TestTokensAreNowhere", "TestOneServerHoldsThePodsOfAFullCluster", "TestGoAwayIsNoFailure", "TestSchedules",
		"TestSuccessorsFaultsAtEachStep",
	}
)

// whole returns the top-level tests of some patterns.
func whole(patterns []string) (tests []string) {
	for _, pattern := range patterns {
		test, _, _ := strings.Cut(pattern, "/")
		tests = append(tests, test)
	}
	return tests
}

// None of these tools is compiled.
var (
	apiServerTools = []string{"kubernetes", "kube-apiserver", "etcd"}
	nodeTools      = []string{"kubernetes", "etcd", "envoy", "node"}
	commonTools    = with(apiServerTools, "envoy", "envoy-oldest", "postgresql", "nginx", "swtpm")
	packageTools   = with(commonTools, "pgbouncer", "prometheus", "chromium", "softhsm2", "openssl35", "nodejs",
		"traefik", "py-flask", "cert-manager.yaml")
	e2eTools  = with(commonTools, "prometheus", "bao", "py-spiffe", "certificaterequests.yaml")
	raceTools = with(apiServerTools, "postgresql", "pgbouncer")

	lifecycleTools = []string{"host", "envoy", "java-spiffe", newestRelease}
)

const (
	newestRelease = "released-70f804cba"
	newestBinary  = "$CHANCERY_TOOLS/" + newestRelease + "/chancery"
)

func with(list []string, more ...string) []string { return slices.Concat(list, more) }

// except negates each pattern, so one that excluded something includes it again.
func except(patterns []string) (negated []string) {
	for _, pattern := range patterns {
		negated = append(negated, strings.TrimPrefix("-"+pattern, "--"))
	}
	return negated
}

// largeHeap saves a fifth of the processor time. It is only for steps that start no server or agent as a process.
var largeHeap = []string{"GOGC=400"}

// quickTests are those of `make test`. The stage packages runs what they leave out: the slowest tests, and the files
// that would compile the Kubernetes clientset.
var quickTests = step{
	Packages: core, Short: true, Tags: []string{"noclientset"}, Flags: []string{"-p=4"}, Env: largeHeap,
	Except: slices.Concat(transitionModel, agreementModel, []string{
		"TestMutants.*", "TestD2D4Exploration", "TestInvariants4And5AcrossAHierarchy", "Test.*FaultsAtEachStep",
		"TestD13FleetWideRevocation", "TestD13(Replica|Store)ThatIsDown", "TestD1ManyThatCameAndWent",
		"TestExpiringIssuerIsAlwaysReplaced", "TestWhenEachKindOfConsumerIsReleased", "TestFilesContract",
		"TestJournalCutOffAnywhere", "TestGoAwayIsNoFailure", "TestSyncMovesOnDrainAndComesBack",
	}),
}

// stages run in this order. In CI, those that mostly wait come first, so that the background's stages and the set-ups of
// the others get the processors meanwhile.
var stages = slices.Concat(ciStages, fullStages, benchStages)

var ciStages = []stage{{
	Name: "demo", Suite: "quick", Lane: light, Tools: []string{"envoy"}, Binary: true,
	covers: "the binary with two Envoys: tokens, SDS, secure naming, a policy, a rotation, a migration, a revocation",
	Steps:  []step{{Packages: demo, Flags: fewTests}},
}, {
	Name: "core", Suite: "quick",
	covers: "the core packages' quick tests",
	Steps:  []step{quickTests},
}, {
	Name: "lifecycle", Suite: "ci", Tools: lifecycleTools, Root: true, Binary: true,
	covers: "one installation on hosts through the guides and daily work, judged by five real programs",
	Steps:  []step{{Packages: lifecycle}},
}, {
	Name: "docs", Suite: "ci", Lane: light, Root: true, Binary: true, Reads: []string{"...", everyPage},
	Tools:  with(packageTools, "grpcurl", "java-spiffe"),
	covers: "the manual's commands and their output",
	Steps:  []step{{Packages: []string{"test/docs"}, Flags: fewTests}},
}, {
	Name: "layout", Suite: "ci", Lane: background, Reads: []string{"...", everyPage},
	covers: "the manual's links; the layout of the code and of these stages",
	Steps: []step{
		{Packages: []string{"test/docs"}, Short: true},
		{Packages: []string{"test/house", "test/stages"}, Env: largeHeap},
	},
}, {
	Name: "simulation", Suite: "ci", Lane: background,
	covers: "the whole system under a random operator, with fixed seeds, and the scripts of everyday faults",
	Steps:  []step{{Packages: commands, Only: simulationTests, Except: disasterScripts}},
}, {
	Name: "lint", Suite: "ci", Lane: background, Reads: []string{"...", everyPage},
	Tools: []string{
		"shellcheck", "actionlint", "js-lint", "py-lint", "py-mkdocs", "py-spiffe", "protoc", "jdk", "checkstyle",
		"java-spiffe", "py-flask",
	},
	covers: "gofmt, vet, staticcheck, apidiff, deadcode, other languages' linters, the manual's site, generated code",
	Steps:  []step{{Command: "bash test/lint.sh", Env: largeHeap}},
}, {
	Name: "cluster", Suite: "ci", Tools: nodeTools, Root: true, Binary: true,
	covers: "the image, the chart and injection on a real node",
	Steps: []step{{Packages: cluster, Except: []string{
		"TestCluster/traffic|reinstall|sources", "TestThreeNodes", "TestApplications", "TestGitOps", "TestUpgrade",
		"TestRelease", "TestTwoClusters", "TestPostQuantumInjection", "TestLogins", "TestKeystorePod", "TestRecovery",
		"TestLifecycle", "TestCost", "TestZtunnel", "TestDisasters", "TestAnUpgradeWaitsForOutdatedProxies",
		"TestSecrets", "TestRestarts", "TestInjectedPodsOutlastAnUpgrade",
	}}},
}, {
	Name: "rotation", Suite: "ci", Tools: commonTools, Binary: true,
	covers: "rotations under traffic while servers and agents are killed",
	Steps: []step{{Packages: e2e, Flags: fewTests, Only: []string{
		"TestRing/root|compromise", "TestNACKBlocksRotation", "TestUrgentRotations",
	}}},
}, {
	Name: "e2e", Suite: "ci", Root: true, Binary: true,
	Tools:  with(e2eTools, "runsc", "haproxy", "redis", "nodejs", "jdk", "java-spiffe", newestRelease),
	covers: "the binary with real Envoy, Kubernetes, PostgreSQL and OpenBao",
	Steps: []step{{Packages: e2e, Flags: manyTests,
		Except: slices.Concat(rings, slowEndToEnd, []string{"TestRingSoak"})}},
}, {
	Name: "packages", Suite: "ci", Tools: with(packageTools, "node", newestRelease), Root: true, Binary: true,
	covers: "all other tests that core leaves, with real databases, API servers and proxies",
	Steps:  packageSteps(slowInCore, slowInOthers),
}, {
	Name: "server", Suite: "ci", Tools: with(packageTools, "node", newestRelease), Root: true, Binary: true,
	covers: "whole servers, and the commands against them",
	Steps: []step{{Packages: slices.Concat(server, commands), Flags: fewTests,
		Except: with(simulationTests, slowInServers...)}},
}, {
	Name: "compat", Suite: "ci", Tools: with(apiServerTools, "postgresql", newestRelease), Root: true, Binary: true,
	covers: "every release's stored data; the interfaces and mixed installations, against the newest release",
	Steps:  []step{{Packages: compat, Except: slowBesideRelease, Flags: manyTests}},
}, {
	Name: "race", Suite: "ci", Tools: []string{"softhsm2"},
	covers: "the race detector on the concurrent packages and PKCS #11",
	Steps: []step{
		{Packages: with(concurrent, except(simulations)...), Except: with(transitionModel, slowUnderRace...),
			Race: true, Short: true, Tags: []string{"noclientset"}, Flags: []string{"-p=3"}},
		{Packages: []string{"ca/keys/pkcs11"}, Race: true, Tags: []string{"pkcs11"}, Kind: taggedTests},
	},
}}

var fullStages = []stage{{
	Name: "guards", Suite: "full", Reads: []string{"..."},
	covers: "that a quick test enters each condition that refuses a caller, a certificate or a signed message",
	Steps:  []step{{Command: "go run ./test/guards", Env: largeHeap}},
}, {
	Name: "repeat", Suite: "full",
	covers: "each test of the stage core up to 300 times, with new seeds and beside a busy loop",
	Steps:  []step{repeated(quickTests)},
}, {
	// Other stages run these tests too, but a change to a page does not repeat them.
	Name: "pages", Suite: "full", Tools: packageTools, Root: true, Binary: true, Reads: []string{"...", everyPage},
	covers: "the tests of other packages that read the manual",
	Steps:  []step{{Packages: with(ordinary, "-test/stages", "-test/release"), Kind: docsTests, Flags: manyPackages}},
}, {
	Name: "variants", Suite: "full", Tools: with(e2eTools, newestRelease), Root: true, Binary: true,
	covers: "more topologies of roots, three servers on PostgreSQL, the slowest tests of whole servers and of upgrades",
	Steps: []step{
		{Packages: compat, Long: true, Flags: fewTests},
		{Packages: e2e, Only: whole(slowEndToEnd), Flags: fewTests},
		{Packages: slices.Concat(server, commands), Only: whole(slowInServers), Flags: fewTests},
	},
}, {
	Name: "packages-whole", Suite: "full", Tools: with(packageTools, "node", newestRelease), Root: true, Binary: true,
	covers: "the stage packages, with its slow variants and every test of the oldest Envoy",
	Steps:  packageSteps(nil, nil),
}, {
	Name: "scripts", Suite: "full",
	covers: "the simulation's scripts of all earlier faults",
	Steps:  []step{{Packages: commands, Only: whole(disasterScripts)}},
}, {
	Name: "lifecycle-long", Suite: "full", Tools: lifecycleTools, Root: true, Binary: true,
	covers: "the year on hosts with a rolling upgrade, a lost server, a restore, a stolen key and reboots",
	Steps:  []step{{Packages: lifecycle, Long: true, Overtime: 10 * time.Minute}},
}, {
	Name: "lifecycle-cluster", Suite: "full", Root: true, Binary: true,
	Tools:  with(nodeTools, "nginx", "jdk", "java-spiffe", "py-spiffe", newestRelease),
	covers: "one installation on real nodes through the guides and daily work, with a gateway, egress and CronJobs",
	Steps:  []step{{Packages: cluster, Only: []string{"TestLifecycle"}, Long: true, Overtime: 20 * time.Minute}},
}, {
	Name: "nodes", Suite: "full", Tools: with(nodeTools, "nginx", "postgresql"), Root: true, Binary: true,
	covers: "three nodes through an API server outage and a partition; dead peers",
	Steps:  []step{{Packages: cluster, Only: []string{"TestThreeNodes"}, Long: true}},
}, {
	Name: "recovery", Suite: "full", Tools: nodeTools, Root: true, Binary: true,
	covers: "three nodes through a reboot, a stolen root, a stolen server and a restore",
	Steps:  []step{{Packages: cluster, Only: []string{"TestRecovery"}, Long: true}},
}, {
	Name: "disasters", Suite: "full", Tools: nodeTools, Root: true, Binary: true,
	covers: "the manual's recipes for a migration, a theft, an expired root, an etcd rollback and lost keys, as pasted",
	Steps:  []step{{Packages: cluster, Only: []string{"TestDisasters"}, Long: true}},
}, {
	Name: "fuzz", Suite: "full", Reads: []string{"test/fuzz.sh"},
	covers: "every fuzz target: 30 s for parsers of unauthenticated input or of what decides who signs, else 5 s",
	Steps: []step{
		{Command: "go test -vet=off -c -fuzz . -o /dev/null ./cmd/chancery", Early: true}, // instruments most packages
		{Packages: []string{"..."}, Only: []string{"Fuzz.*"}, Command: "bash test/fuzz.sh 30s " +
			"'FuzzCSR|csr FuzzMessages|FuzzToken|FuzzParseID|FuzzProfile|ca/plugged FuzzRead|FuzzPEM|FuzzParseCertificates" +
			"|FuzzGuard' 5s"},
	},
}, {
	Name: "scenarios", Suite: "full", Root: true, Binary: true,
	Tools:  with(nodeTools, "nginx", "postgresql", "bao", newestRelease),
	covers: "traffic, a reinstallation, repairs and changes of the root's source on one node",
	Steps:  []step{{Packages: cluster, Long: true, Only: []string{"TestCluster"}}},
}, {
	Name: "applications-cluster", Suite: "full", Root: true, Binary: true,
	Tools:  with(nodeTools, "nginx", "postgresql", "bao", newestRelease),
	covers: "real applications, logins and post-quantum keys on one node",
	Steps: []step{{Packages: cluster, Long: true, Only: []string{
		"TestApplications", "TestPostQuantumInjection", "TestLogins", "TestZtunnel",
	}}},
}, {
	Name: "applications", Suite: "full", Root: true, Binary: true,
	Tools:  []string{"envoy", "applications", "mariadb", "nats-server", "postgresql", "rabbitmq", "redis", "zookeeper"},
	covers: "databases, brokers and other programs from Debian with and without proxies, through rollouts and failovers",
	Steps:  []step{{Packages: applications, Long: true}},
}, {
	Name: "upgrades", Suite: "full", Root: true, Binary: true,
	Tools:  with(nodeTools, "helm3", "envoy-oldest", newestRelease),
	covers: "an upgrade from the newest release, its rollback, its refusal for old proxies, and GitOps on one node",
	Steps: []step{{Packages: cluster, Long: true, Only: []string{
		"TestUpgrade", "TestAnUpgradeWaitsForOutdatedProxies", "TestInjectedPodsOutlastAnUpgrade", "TestGitOps",
	}}},
}, {
	Name: "two-clusters", Suite: "full", Tools: nodeTools, Root: true, Binary: true,
	covers: "the Helm steps that join a cluster to a parent or to one CA, and a rotation and calls across clusters",
	Steps:  []step{{Packages: cluster, Only: []string{"TestTwoClusters"}, Long: true}},
}, {
	Name: "rings", Suite: "full", Tools: commonTools, Binary: true,
	covers: "every kind of rotation, rollback and migration under faults",
	Steps:  []step{{Packages: e2e, Only: rings, Long: true, Flags: fewTests}},
}, {
	Name: "race-ca", Suite: "full", Tools: raceTools, Root: true,
	covers: "the race detector on the rest of trust, ca, sync and csr, and with real databases",
	Steps: []step{
		{Packages: with(raceCA, except(concurrent)...), Race: true, Short: true},
		{Packages: []string{"ca/store", "ca/store/postgres"}, Race: true},
	},
}, {
	Name: "race-policy", Suite: "full", Tools: raceTools, Root: true,
	covers: "the race detector on the rest of policy, sds, rotate, admin and bundle",
	Steps:  []step{{Packages: with(racePolicy, except(concurrent)...), Except: agreementModel, Race: true, Short: true}},
}, {
	Name: "race-server", Suite: "full", Tools: raceTools, Root: true,
	covers: "the race detector on machines, the mesh, fleets and the admin RPCs",
	Steps:  []step{{Packages: with(raceServer, except(concurrent)...), Race: true, Short: true}},
}, {
	Name: "race-whole", Suite: "full",
	covers: "the race detector on whole servers",
	Steps:  []step{{Packages: server, Race: true, Short: true}},
}, {
	Name: "race-rest", Suite: "full", Tools: raceTools, Root: true,
	covers: "the race detector on the commands, the node agent and all other packages that start goroutines",
	Steps: []step{
		{Packages: with(raceRest, except(concurrent)...), Race: true, Short: true},
		{Packages: []string{"agent", "mesh/meshagent"}, Only: []string{"TestNode.*"}, Race: true},
	},
}, {
	Name: "sources", Suite: "full", Tools: with(commonTools, "bao"), Binary: true,
	covers: "rotations between plugged-in files, generated roots and OpenBao, under traffic; a fleet's tokens at OpenBao",
	Steps:  []step{{Packages: e2e, Only: with(sourceRings, "TestOpenBaoAcceptsAFleetsTokens"), Long: true, Flags: fewTests}},
}, {
	Name: "vault", Suite: "full", Tools: with(commonTools, "vault"), Binary: true,
	covers: "the tests with OpenBao as a parent, against HashiCorp's Vault",
	Steps: []step{{Packages: e2e, Long: true, Flags: fewTests, Only: []string{
		"TestParentOpenBao", "TestRingSources/.*OpenBao",
	}}},
}, {
	Name: "fips", Suite: "full", Tools: []string{"envoy"}, Binary: true,
	covers: "the simulation's scripts, and the binary with Envoy, in Go's FIPS 140-only mode; the demo with P-384",
	Steps: []step{
		{Packages: commands, Only: []string{"TestSimulation(Scripts|RunsEveryCommand)"}, Env: fipsOnly},
		{Packages: demo, Only: []string{"TestDemo"}, Env: fipsOnly},
		{Packages: demo, Only: []string{"TestDemo", "TestDemoWithP384"}, Long: true, Env: fipsOn},
	},
}, {
	Name: "programs", Suite: "full", Binary: true,
	Tools: []string{
		"envoy", "envoy-oldest", "nginx", "haproxy", "etcd", "postgresql", "redis", "nodejs", "jdk", "mariadb",
		"nats-server", "gnutls", "java-spiffe",
	},
	covers: "cross-signing, probes, the pause and undo with real programs, correct and mistaken; the examples",
	Steps:  []step{{Packages: e2e, Only: programTests, Long: true, Flags: []string{"-parallel=2"}}},
}, {
	Name: "keystore", Suite: "full", Tools: with(nodeTools, "jdk"), Root: true, Binary: true,
	covers: "the manual's Java pod with a keystore, through a root rotation on a real node",
	Steps:  []step{{Packages: cluster, Only: []string{"TestKeystorePod"}, Long: true}},
}, {
	Name: "secrets", Suite: "full", Tools: with(apiServerTools, "cert-manager", "cert-manager.yaml", newestRelease),
	Binary: true,
	covers: "real cert-manager with the Certificates of public charts, through rotations, a migration and a theft",
	Steps:  []step{{Packages: certManager, Long: true}},
}, {
	Name: "secrets-cluster", Suite: "full", Root: true, Binary: true,
	Tools:  with(nodeTools, "nginx", "postgresql", "cert-manager", "cert-manager.yaml"),
	covers: "the guide to Secrets on a real node, and its programs through rotations with shortened waits",
	Steps:  []step{{Packages: cluster, Only: []string{"TestSecrets"}, Long: true, Env: quickKubelet}},
}, {
	Name: "restarts", Suite: "full", Root: true, Binary: true,
	Tools:  with(nodeTools, "nginx", "jdk", "cert-manager", "cert-manager.yaml"),
	covers: "nginx by signal, and Java and etcd by eviction, through rotations, a rollback and a theft on a real node",
	Steps: []step{{
		Packages: cluster, Only: []string{"TestRestarts"}, Long: true, Env: quickKubelet, Overtime: 20 * time.Minute,
	}},
}, {
	Name: "downstream", Suite: "full", Tools: commonTools, Binary: true,
	covers: "a parent CA and two clusters through rotations, stolen keys, a revocation and a partition, under traffic",
	Steps:  []step{{Packages: e2e, Only: ringClusters, Long: true, Flags: []string{"-parallel=2"}}},
}, {
	Name: "source-pairs", Suite: "full",
	covers: "a rotation from every source of the root to every other, with a restart in each phase",
	Steps:  []step{{Packages: server, Only: sourcePairs, Long: true}},
}, {
	Name: "long-server", Suite: "full", Tools: with(apiServerTools, "postgresql"), Binary: true,
	covers: "whole servers through outages, wrong clocks, siblings and many clusters",
	Steps:  []step{{Packages: server, Kind: longTests, Except: sourcePairs, Long: true, Flags: fewTests}},
}, seeds("seeds-1"), seeds("seeds-2"), seeds("seeds-3"), seeds("seeds-4"), {
	Name: "isolation", Suite: "full", Tools: commonTools, Root: true, Binary: true,
	covers: "tenants and clusters that fill every quota, while the others' configuration and the memory are watched",
	Steps:  []step{{Packages: isolation, Kind: longTests, Long: true}},
}, {
	Name: "long-rest", Suite: "full", Root: true, Binary: true,
	Tools:  with(packageTools, "py-spiffe", "helm3", newestRelease),
	covers: "the long forms of all other tests, such as proxies, size limits and a fleet's return",
	Steps: []step{
		{Packages: slices.Concat(ordinary, except(core), except(server), except(isolation), except(certManager),
			except(applications), e2e, demo), Kind: longTests, Long: true,
			Except: slices.Concat(fleet, rings, ringClusters, sourceRings, programTests), Flags: manyPackages},
		{Packages: []string{"agent"}, Only: fleet, Long: true},
	},
}, {
	Name: "istio", Suite: "full", Root: true, Binary: true,
	Tools:  with(commonTools, "pilot-agent", "pilot-discovery", "istio-validate", "gnutls"),
	covers: "real istiod and Istio agents, broken deliveries, and one seed of the soak test",
	Steps: []step{{
		Packages: []string{"test/e2e", "policy/istio"}, Long: true, Flags: fewTests, Env: []string{"RING_SOAK=1s"},
		Only: []string{
			"TestRing/.*Istio", "TestRingLeaves", "TestRingSoak", "Test.*Istio.*", "TestUpstreamAgrees",
			"TestWorkloadsAreJudgedWhateverTheCause",
		},
	}},
}, {
	Name: "long-core", Suite: "full", Root: true, Binary: true,
	// With Debian's etcd, the API server's bookmarks for an idle resource do not advance.
	Tools:  with(packageTools, "kube-apiserver-newest", "etcd-newest"),
	covers: "the long forms of the core packages' fault, scale and model tests",
	Steps:  []step{{Packages: core, Kind: longTests, Long: true, Flags: manyPackages}},
}, {
	Name: "spire", Suite: "full", Root: true, Binary: true,
	Tools:  with(commonTools, "spire-server", "spire-agent"),
	covers: "federation with a real SPIRE, and the move from it",
	Steps: []step{{
		Packages: with(e2e, "trust/verifiers"), Only: []string{"Test.*SPIRE.*"}, Long: true, Flags: fewTests,
	}},
}, {
	Name: "keystores", Suite: "full", Root: true, Binary: true,
	Tools:  with(e2eTools, "softhsm2", "local-kms", "cfssl", "multirootca"),
	covers: "the cloud key stores, a server on SoftHSM, cfssl as a parent, and OpenBao and other software through a root rotation",
	Steps: []step{
		{Packages: []string{"..."}, Tags: []string{"awskms", "gcpkms", "azurekms"}, Kind: taggedTests, Long: true},
		{Packages: []string{"...", "-ca/keys/pkcs11"}, Tags: []string{"pkcs11"}, Kind: taggedTests},
		{Packages: e2e, Only: []string{"Test.*CFSSL.*", "TestOrdinarySoftwareThroughARootRotation"}, Long: true},
	},
}, {
	Name: "kubernetes", Suite: "full", Root: true, Binary: true,
	Tools:  []string{"kubernetes", "kube-apiserver-newest", "etcd-newest", "envoy"},
	covers: "the newest API server, with pod certificates and ClusterTrustBundles",
	Steps: []step{
		{Packages: []string{"ca/store/kubestore", "csr/podauth", "csr/signer", "bundle/publish", "test/admission"},
			Flags: manyPackages},
		{Packages: e2e, Only: []string{"TestD3PodCertificates", "TestStoryTokenToEnvoyMTLS"}},
	},
}, {
	Name: "postgresql-oldest", Suite: "full", Root: true, Binary: true,
	Tools:  with(commonTools, "postgresql-oldest", "pgbouncer", newestRelease),
	covers: "the store, three servers and an upgrade on the oldest supported PostgreSQL, which pgx no longer tests",
	Steps: []step{
		{Packages: []string{"ca/store/postgres", "ca/store/backends", "cmd/chancery/state"}, Flags: manyPackages},
		{Packages: e2e, Only: []string{"TestThreeServers/postgres"}},
		{Packages: compat, Only: []string{"TestStored/.*/.*postgres.*"}},
	},
}, {
	Name: "race-slow", Suite: "full",
	covers: "the race detector on the simulations of revocation, evidence and rotation, and on other slow tests",
	Steps: []step{
		{Packages: simulations, Race: true, Short: true},
		{Packages: with(concurrent, except(simulations)...), Only: slowUnderRace, Race: true, Short: true},
	},
}, {
	Name: "release", Suite: "full", Tools: with(nodeTools, "debian", "packaging", "registry"), Root: true,
	Settings: []string{"TARGETS"},
	covers:   "a release for every platform in dist/: signed, rebuilt, under systemd and on a node",
	Steps: []step{
		{Command: "make --silent release", Early: true},
		{Packages: []string{"test/release", "test/cluster"}, Only: []string{"TestRelease.*"}, Flags: []string{"-p=1"},
			Env: []string{"CHANCERY_RELEASE=$ROOT/dist"}},
	},
}}

// packageSteps runs the tests that have no other stage in CI, except some variants.
func packageSteps(exceptInCore, exceptInOthers []string) []step {
	return []step{
		{Packages: core, Kind: shortenedTests, Flags: manyPackages, Except: exceptInCore, Env: largeHeap},
		{Packages: slices.Concat(ordinary, except(core), except(server), except(commands), []string{"-test/stages"}),
			Flags: manyPackages, Except: with(fleet, exceptInOthers...)},
	}
}

func repeated(s step) step {
	s.Repeat = true
	s.Env = with(s.Env, "CHANCERY_SEED=new")
	return s
}

// seeds returns a stage that runs the simulation with new seeds, which it prints.
func seeds(name string) stage {
	return stage{
		Name: name, Suite: "full", covers: "the whole system through an ordinary year, with 125 new seeds",
		Steps: []step{{
			Packages: commands, Only: []string{"TestSimulationSeeds"},
			Env: []string{"SIM_PROFILE=ordinary", "SIM_SEEDS=new:125"},
		}},
	}
}

// bench returns a stage that runs benchmarks, each given by its directory in test/bench and its flags.
func bench(name, covers string, tools []string, benchmarks ...string) stage {
	s := stage{Name: name, Suite: "bench", Tools: tools, Binary: true, Reads: []string{"test/bench/..."}, covers: covers}
	s.Root = slices.Contains(benchmarks, "ads") || slices.Contains(benchmarks, "global") // for network namespaces
	s.Root = s.Root || name == "bench-volumes"                                           // for mounts
	for _, b := range benchmarks {
		s.Steps = append(s.Steps, step{Command: "go run ./test/bench/" + b})
	}
	return s
}

// besideRelease runs the newest release before each step. It is for the figures that no flag -baseline compares.
func besideRelease(s stage) stage {
	s.Tools = with(s.Tools, newestRelease)
	var steps []step
	for _, own := range s.Steps {
		steps = append(steps, step{Command: "CHANCERY_BIN=" + newestBinary + " " + own.Command}, own)
	}
	s.Steps = steps
	return s
}

var benchStages = []stage{
	besideRelease(bench("bench-release", "issuance, node agents, pushes and machines, in turns with the newest release",
		apiServerTools, "csr -issuance-log", "node", "push", "machines -store sqlite")),
	bench("bench-node", "a node agent's start beside the newest release", with(apiServerTools, newestRelease),
		"node -baseline "+newestRelease),
	bench("bench-issuance", "issuance beside a bare server, the cryptography and the newest release; the logs",
		[]string{"postgresql", newestRelease},
		"csr", "csr -cost "+newestBinary, "csr -two-servers", "csr -two-servers -unbounded", "log", "verify"),
	bench("bench-volumes", "the CSI driver's memory after large revocations, beside the newest release",
		with(apiServerTools, newestRelease), "volumes -baseline "+newestRelease, "volumes -volumes 28"),
	bench("bench-history", "a revocation and a restart after millions of expired certificates", nil, "history"),
	bench("bench-keytypes", "signatures, certificates, handshakes and tokens with each key type beside P-256", []string{"envoy"}, "keytypes"),
	bench("bench-istiod", "issuance beside istiod", with(apiServerTools, "pilot-discovery"), "csr -cluster -duration 48s"),
	bench("bench-spire", "registration and JWT-SVIDs beside SPIRE", []string{"spire-server", "spire-agent"}, "spire"),
	bench("bench-rotation", "pushes over SDS, and re-issue after a compromise beside the newest release",
		with(apiServerTools, newestRelease), "sds",
		"reissue -svids 1500 -nodes 50 -rounds 3 -baseline "+newestRelease,
		"reissue -svids 1500 -nodes 50 -rounds 3 -servers 3 -quiet 1s -baseline "+newestRelease,
		"reissue",
		// With 10,000 sidecar agents on two slow cores, attempts time out and the re-issue misses its limit.
		"reissue -node-agents=false -svids 2000 -nodes 100"),
	bench("bench-downstream", "rotations and a revocation with 100 downstream servers", nil,
		"downstream -servers 10", "downstream"),
	bench("bench-global", "10 clusters with 1,000 global Services", with(apiServerTools, "envoy"), "global"),
	bench("bench-scale", "150,000 pods and fleets of machines", with(apiServerTools, "postgresql"),
		"scale -pods 15000", "scale -pods 150000", "machines -store postgres", "machines -store kubernetes"),
	bench("bench-pods", "a server with 150,000 pods and no memory limit, beside the newest release and a template",
		[]string{newestRelease},
		// A shorter idle time depends on whether a garbage collection falls into it.
		"scale -pods 150000 -limit 0 -topics=false -failover=false -idle 1m -steady 1m -baseline "+newestRelease,
		// With less churn, the peak depends on whether the heap happens to reach its goal before the end.
		"scale -pods 150000 -limit 0 -topics=false -failover=false -churn 5000 -template"),
	bench("bench-mesh", "proxies, policies, secure naming, commands and the console",
		[]string{"envoy", newestRelease},
		"scale -proxies 110 -dials 10 -services 1000 -endpoints 14 -pods 1500 -agents 0 -churn 0",
		"scale -proxies 110 -dials 10 -services 10000 -endpoints 14 -pods 15000 -agents 0 -churn 0",
		"naming", "policy", "policy/clients", "ads", "commands"),
	{
		Name: "bench-cluster", Suite: "bench", Tools: with(nodeTools, newestRelease), Root: true, Binary: true,
		covers: "a pod's start and an idle installation's API requests on a real node, beside the newest release",
		Steps:  []step{{Packages: cluster, Only: []string{"TestCost"}, Env: []string{"CHANCERY_BENCH=1"}}},
	},
	{
		Name: "bench-etcd", Suite: "bench", Tools: apiServerTools, Reads: []string{"machine"},
		covers: "what 10,000 idle machines write to etcd",
		Steps:  []step{{Command: "go test -run NONE -bench IdleMachines -benchtime 1x ./machine"}},
	},
	{
		Name: "bench-secrets", Suite: "bench", Tools: with(apiServerTools, "cert-manager", "cert-manager.yaml"),
		Binary: true, Reads: []string{"test/bench/...", "test/certmanager"},
		covers: "500 and 5,000 Certificates beside cert-manager's CA issuer, and their rotation",
		Steps:  []step{{Command: "go test -bench . -benchtime 1x -timeout 2h ./test/bench/secrets"}},
	},
	{
		Name: "bench-fleet", Suite: "bench", Reads: []string{"agent/..."}, covers: "10,000 agents after an outage",
		Steps: []step{{Command: "FLEET_AGENTS=10000 go test -count=1 -v -run AFleet ./agent"}},
	},
}
