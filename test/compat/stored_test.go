package compat

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	secretv3 "github.com/envoyproxy/go-control-plane/envoy/service/secret/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

// upgrade is one test of stored files: old writes them, calls handOver, and now continues from there.
type upgrade struct {
	*testing.T
	release
	old, now site
	sites    map[string]site // all directories of the case, as the release uses them
}

func newUpgrade(t *testing.T, r release) upgrade {
	return upgrade{T: t, release: r, sites: map[string]site{}}.another("ca")
}

// another adds a directory to the case.
func (u upgrade) another(name string) upgrade {
	u.old, u.now = newSite(u.T, u.release)
	u.sites[name] = u.old
	return u
}

// TestStored has each release write everything that it stores, and the current binary use the content.
func TestStored(t *testing.T) {
	const format3, format4 = "rotate start --root", "trust migrate start --to next.test"
	cases := []struct {
		name, since string
		run         func(upgrade)
	}{
		{"sqlite3", "", func(u upgrade) { u.authority(sqlite, format3, 3) }},
		{"sqlite4", "", func(u upgrade) { u.authority(sqlite, format4, 4) }},
		{"postgres", "", func(u upgrade) { u.authority("replica: a, "+postgresStore(u.T), format4, 4) }},
		{"kubernetes", "", func(u upgrade) { u.authority("replica: a, "+kubernetesStore(u.T), format3, 3) }},
		{"key files", sinceForSlowTests(), upgrade.keyFiles},
		{"dev", sinceForSlowTests(), upgrade.dev},
		{"policies", sinceForSlowTests(), upgrade.policies},
		{"sealing keys", machinesRelease, upgrade.sealingKeys},
		{"machines", machinesRelease, upgrade.machines},
		{"node", machinesRelease, upgrade.node},
		{"credentials", machinesRelease, upgrade.credentials},
		{"retention", machinesRelease, upgrade.retention},
		{"mesh", machinesRelease, upgrade.mesh},
		{"siblings", machinesRelease, upgrade.siblings},
		{"pod policies", machinesRelease, upgrade.podPolicies},
		{"session", machinesRelease, upgrade.session},
		{"deadline", rowsRelease, upgrade.deadline},
		{"format 8", rowsRelease, upgrade.format8},
		{"rows in sqlite", rowsRelease, upgrade.rowsInSQLite},
		{"rows in postgres", rowsRelease, upgrade.rowsInPostgres},
		{"rows in kubernetes", rowsRelease, upgrade.rowsInKubernetes},
		{"crash", rowsRelease, upgrade.crash},
		{"machine workloads", rowsRelease, upgrade.machineWorkloads},
		{"fleet", rowsRelease, upgrade.fleet},
		{"format 9", fleetRelease, upgrade.format9},
		{"format 10", fleetRelease, upgrade.format10},
		{"hierarchy", fleetRelease, upgrade.hierarchy},
		{"pins", fleetRelease, upgrade.pins},
		{"writers", fleetRelease, upgrade.writers},
		{"reserved names", fleetRelease, upgrade.reservedNames},
		{"status record", fleetRelease, func(u upgrade) { u.statusRecord(false) }},
		{"running status record", fleetRelease, func(u upgrade) { u.statusRecord(true) }},
		{"recovery in kubernetes", undoRelease, upgrade.recoveryInKubernetes},
		{"recovery", undoRelease, upgrade.recovery},
		{"interrupted recovery", undoRelease, upgrade.interruptedRecovery},
		{"readmitted root", undoRelease, upgrade.readmittedRoot},
		{"held rotation", undoRelease, upgrade.heldRotation},
		{"served cross-certificate", crossRelease, func(u upgrade) { u.crossCertificate(resume) }},
		{"stopped cross-certificate", crossRelease, func(u upgrade) { u.crossCertificate(resume, stop) }},
		{"stale reader", crossRelease, upgrade.staleReader},
		{"reads", crossRelease, upgrade.reads},
		{"replicas", crossRelease, upgrade.replicas},
		{"daily work", crossRelease, upgrade.dailyWork},
		{"gateway", crossRelease, upgrade.gateway},
		{"unserved cross-certificate", volumesRelease, func(u upgrade) { u.crossCertificate() }},
		{"expiries", volumesRelease, upgrade.expiries},
		{"cutoffs", volumesRelease, upgrade.cutoffs},
		{"audit history", volumesRelease, upgrade.auditHistory},
		{"contacts", volumesRelease, upgrade.contacts},
		{"sidecar CRLs", volumesRelease, func(u upgrade) { u.sidecarCRLs(1) }},
		{"sidecar full CRLs", volumesRelease, func(u upgrade) { u.sidecarCRLs(board.MaxRevoked + 1) }},
		{"java writer", volumesRelease, upgrade.javaWriter},
		{"saved stand-in", volumesRelease, func(u upgrade) { u.standIn(false) }},
		{"journaled stand-in", volumesRelease, func(u upgrade) { u.standIn(true) }},
		{"skips", volumesRelease, upgrade.skips},
		{"volume", volumesRelease, func(u upgrade) { u.volume("pem", "") }},
		{"access log", volumesRelease, upgrade.accessLog},
		{"volume with stores", namedRelease, func(u upgrade) { u.volume("pkcs12", "none") }},
		{"adopted CRL", namedRelease, upgrade.adoptedCRL},
		{"linkerd", namedRelease, upgrade.linkerd},
	}
	eachRelease(t, "", func(t *testing.T, r release) {
		for _, tc := range cases {
			if r.since(tc.since) {
				t.Run(tc.name, func(t *testing.T) {
					t.Parallel()
					tc.run(newUpgrade(t, r))
				})
			}
		}
	})
}

// commonFiles are written in many cases, and checked by upgrade.auditHistory, authority, contacts, crash,
// credentials, cutoffs, dailyWork, pins, policies, retention or sidecarCRLs. Those in the last line have no content.
var commonFiles = strings.Fields(`
	state.db* state.key state.mark roots.pem roots.pem.pin consumers.sealed consumers.journal server-names
	policy-keys.json audit.jsonl audit.jsonl.admin audit.jsonl.starts last-backup backup-times
	agents-seen machine-contacts log/revocations log.before-*/revocations
	log/checkpoint log/checkpoints/* log/log.key log/log.pub log/journal.? log/tile/*/*.p/* log.before-*/checkpoints/*
	agent.sock.consumers agent.sock.bundle agent.sock.bundle.federation agent.sock.bundle.update
	*.lock */*.lock disk.reserve audit.jsonl.bounded`)

// handOver fails if the release left a file that no check covers. The patterns name the files that the rest of the
// case checks, so each must match one.
func (u upgrade) handOver(patterns ...string) {
	u.Helper()
	var files []string
	check(u.T, fs.WalkDir(os.DirFS(u.old.dir), ".", func(name string, d fs.DirEntry, err error) error {
		// A process that stops during an atomic write leaves NAME.new, which nothing reads.
		if err == nil && !d.IsDir() && !u.old.inputs[name] && !strings.HasSuffix(name, ".new") {
			files = append(files, name)
		}
		return err
	}))
	u.checkCovered(files, patterns, commonFiles)
	if recording() {
		u.record()
	}
}

// addedBy returns the patterns if the release is this one or a later one.
func (u upgrade) addedBy(commit string, patterns ...string) []string {
	if u.since(commit) {
		return patterns
	}
	return nil
}

// extend adds to a case what only the releases since a commit store. It runs store, and returns its check for the
// current version. For an earlier release, both do nothing.
func (u upgrade) extend(commit string, store func() (verify func())) (verify func()) {
	if u.since(commit) {
		return store()
	}
	return func() {}
}

// checkCovered fails for a name that matches no pattern, and for a required pattern that matches no name.
func (u upgrade) checkCovered(names, required, optional []string) {
	u.Helper()
	matches := func(pattern, name string) bool {
		ok, err := filepath.Match(pattern, name)
		check(u.T, err)
		return ok
	}
	for _, name := range names {
		if !slices.ContainsFunc(slices.Concat(required, optional), func(p string) bool { return matches(p, name) }) {
			u.Errorf("the release stores %s, which no check covers", name)
		}
	}
	for _, p := range required {
		if !slices.ContainsFunc(names, func(name string) bool { return matches(p, name) }) {
			u.Errorf("the release did not write %s", p)
		}
	}
}

// export has the release write the file "export", whose document needs this format.
func (u upgrade) export(needed int) {
	u.Helper()
	u.exportAs(1, u.format(needed))
}

// exportAs is export for exact formats of the file itself and of its document.
func (u upgrade) exportAs(exportFormat, format int) {
	u.Helper()
	u.old.run("state export -o export" + c)
	var file struct {
		Export struct {
			Format   int
			Document []byte
		}
	}
	var stored struct{ Document struct{ Format int } }
	check(u.T, json.Unmarshal([]byte(u.old.read("export")), &file))
	check(u.T, json.Unmarshal(file.Export.Document, &stored))
	u.old.equal("the formats of the export and its document",
		fmt.Sprint(file.Export.Format, stored.Document.Format), fmt.Sprint(exportFormat, format))
}

// restore imports the export into a new store, and returns the flag that selects its server.
func (u upgrade) restore(keys string) string {
	u.Helper()
	u.now.configureServer("r/server", sqlite, keys)
	u.now.run("state import export -c r/server.yaml --as test --confirm " + parts.TrustDomain)
	return " -c r/server.yaml"
}

// startRestored is restore, and also starts the new store's server.
func (u upgrade) startRestored(keys string) (config string, server *process.Process) {
	u.Helper()
	config = u.restore(keys)
	u.now.run("replica forget server" + config) // its issuance log stayed behind
	return config, u.now.start("server", "r/server", "/readyz")
}

// authority covers the document in the middle of a rotation, its export, the replica's record, both logs and the
// files of a sidecar agent.
func (u upgrade) authority(store, rotation string, format int) {
	const barred = "spiffe://" + parts.TrustDomain + "/ns/a/sa/barred"
	old := u.old
	now := u.now
	keys := fmt.Sprintf(`policy: {files: [%s]}, rotation: {readers: 1h},
  naming: {rules: [{service: a/web, identities: [%q]}]}`, old.path("policy.yaml"), workloadID)
	old.configureServer("server", store, keys)
	old.configureSidecar("agent", "labels: {}")
	old.write("policy.yaml", closedPolicy)

	old.run("authority init" + c)
	server := old.startServer()
	agent := old.start("agent", "agent", "/readyz")
	serial := old.field(old.run(fetch), "serial")
	old.awaitService()
	old.awaitFile("agent.sock.bundle.naming", workloadID)
	old.awaitFile("policy-objects.json", "closed")
	old.await("log search "+serial+c, workloadID)
	old.run("revoke " + serial + c)
	old.run("revoke " + barred + c)
	old.await(rotation + c)
	wantRotation := old.field(old.await("rotate status -o json"+c, `"distribute"`), "id")
	wantRoots := old.run(showRoots + c)
	u.export(format)
	old.stop(agent, server)
	old.write("checkpoint", old.read("log/checkpoint"))
	wantAgent := old.field(old.read("agent.sock.consumers"), "agent")
	wantAudit := old.read("audit.jsonl")
	u.handOver("export", "policy-objects.json", "agent.sock.consumers", "agent.sock.bundle",
		"agent.sock.bundle.federation", "agent.sock.bundle.naming", "agent.sock.bundle.policies")

	// The agent starts without a server and without serverRoots, so it depends on its own files.
	now.replace("agent.yaml", "roots.pem", "missing.pem")
	agent = now.start("agent", "agent", "/healthz")
	now.awaitHTTP("agent", "/policies", "closed")
	if strings.Contains(agent.Log(), "ERROR") {
		u.Error("the agent did not load its files")
	}
	server = now.startServer()
	now.await(fetch, strings.TrimLeft(serial, "0")) // on a CRL
	now.equal("the consumer table's ID", now.field(now.read("agent.sock.consumers"), "agent"), wantAgent)
	now.await(showRoots+c, wantRoots)
	now.await("revoke list"+c, barred)
	now.await("rotate status -o json"+c, wantRotation)
	now.run("log prove " + serial + c)
	now.await("log events --event admin"+c, barred)
	now.contains("the audit log", now.read("audit.jsonl"), wantAudit)
	now.stop(agent, server)
	now.run("log verify log --checkpoint checkpoint --key log/log.pub")
	now.await(showRoots+u.restore(keys), wantRoots)
}

// awaitService waits until the agent serves the identities of the service a/web.
func (s site) awaitService() {
	conn, err := grpc.NewClient("unix:"+s.path("agent.sock"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(s.T, err)
	defer conn.Close()
	process.Eventually(s, timeout, "the agent knows the service", func() error {
		request := &discoveryv3.DiscoveryRequest{ResourceNames: []string{"service:a/web"}}
		_, fetchErr := secretv3.NewSecretDiscoveryServiceClient(conn).FetchSecrets(s.Context(), request)
		_, statErr := os.Stat(s.path("agent.sock.bundle.naming"))
		return errors.Join(fetchErr, statErr)
	})
}

// dev covers the directory of `chancery dev`.
func (u upgrade) dev() {
	objects := u.addedBy(crossRelease, "policy-objects.json", "mesh-objects.json") // see upgrade.policies and mesh
	run := func(s site) (roots string) {
		p := s.launch("dev", fmt.Sprintf("dev --dir %s --listen %s --metrics %s", s.dir, s.listen, process.FreeAddr(u)))
		s.await(fetch, "spiffe://")
		s.awaitFiles(objects...)
		roots = s.run(showRoots + c)
		s.stop(p)
		return roots
	}
	for name := range u.old.inputs {
		check(u.T, os.Remove(u.old.path(name)))
	}
	clear(u.old.inputs)
	want := run(u.old)
	table := fmt.Sprint("agent.sock.consumers.", os.Getuid())
	wantKey := u.old.read("tokens.key")
	wantAgent := u.old.field(u.old.read(table), "agent")
	written := []string{"server.yaml", "tokens.key", "jwks.json", "token", table, "agent.sock.bundle.*"}
	if u.since(machinesRelease) && !u.since(crossRelease) { // later, the JWT keys are beside the bundle
		written = append(written, "agent.sock.jwt.*")
	}
	u.handOver(append(written, objects...)...)
	u.now.equal("the roots", run(u.now), want)
	if _, err := os.Stat(u.now.path("server.yaml.edited")); err == nil && u.since(volumesRelease) {
		u.Error("the release's server.yaml counts as edited, despite its checksum")
	}
	u.now.equal("the token issuer's key", u.now.read("tokens.key"), wantKey)
	u.now.equal("the consumer table's ID", u.now.field(u.now.read(table), "agent"), wantAgent)
}
