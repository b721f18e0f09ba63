package compat

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	secretv3 "github.com/envoyproxy/go-control-plane/envoy/service/secret/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

// storedCase is something that the releases since one have stored.
type storedCase struct {
	name, since string
	record      func(recorder)
	open        func(fixture)
}

func (c storedCase) fileIn(dir string) string {
	return filepath.Join(dir, strings.ReplaceAll(c.name, " ", "_")+fixtureSuffix)
}

// The commands whose rotations needed document formats 3 and 4.
const rotateRoot, migrateDomain = "rotate start --root", "trust migrate start --to next.test"

var storedCases = []storedCase{
	{"sqlite3", "0.1.0", func(r recorder) { r.authority(sqlite, rotateRoot) }, fixture.authority},
	{"sqlite4", "0.1.0", func(r recorder) { r.authority(sqlite, migrateDomain) }, fixture.authority},
	{"postgres", "0.1.0", func(r recorder) {
		r.authority("replica: a, "+postgresStore(r.T), migrateDomain)
	}, fixture.authority},
	{"kubernetes", "0.1.0", func(r recorder) {
		r.authority("replica: a, "+kubernetesStore(r.T), rotateRoot)
	}, fixture.authority},
	{"key files", "0.1.0", recorder.keyFiles, fixture.keyFiles},
	{"dev", "0.1.0", recorder.dev, fixture.dev},
	{"policies", "0.1.0", recorder.policies, fixture.policies},
	{"sealing keys", "0.2.0", recorder.sealingKeys, fixture.sealingKeys},
	{"machines", "0.2.0", recorder.machines, fixture.machines},
	{"node", "0.2.0", recorder.node, fixture.node},
	{"credentials", "0.2.0", recorder.credentials, fixture.credentials},
	{"retention", "0.2.0", recorder.retention, fixture.retention},
	{"mesh", "0.2.0", recorder.mesh, fixture.mesh},
	{"siblings", "0.2.0", recorder.siblings, fixture.siblings},
	{"pod policies", "0.2.0", recorder.podPolicies, fixture.podPolicies},
	{"session", "0.2.0", recorder.session, fixture.session},
	{"deadline", "0.3.0", recorder.deadline, fixture.deadline},
	{"format 8", "0.3.0", recorder.format8, fixture.format8},
	{"rows in sqlite", "0.3.0", recorder.rowsInSQLite, fixture.rows},
	{"rows in postgres", "0.3.0", recorder.rowsInPostgres, fixture.rows},
	{"rows in kubernetes", "0.3.0", recorder.rowsInKubernetes, fixture.rowsInKubernetes},
	{"crash", "0.3.0", recorder.crash, fixture.crash},
	{"machine workloads", "0.3.0", recorder.machineWorkloads, fixture.machineWorkloads},
	{"fleet", "0.3.0", recorder.fleet, fixture.fleet},
	{"format 9", "0.4.0", recorder.format9, fixture.format9},
	{"format 10", "0.4.0", recorder.format10, fixture.format10},
	{"hierarchy", "0.4.0", recorder.hierarchy, fixture.hierarchy},
	{"pins", "0.4.0", recorder.pins, fixture.pins},
	{"writers", "0.4.0", recorder.writers, fixture.writers},
	{"reserved names", "0.4.0", recorder.reservedNames, fixture.reservedNames},
	{"status record", "0.4.0", func(r recorder) { r.statusRecord(false) }, func(f fixture) { f.statusRecord(false) }},
	{"running status record", "0.4.0", func(r recorder) { r.statusRecord(true) }, func(f fixture) { f.statusRecord(true) }},
	{"recovery in kubernetes", "0.5.0", recorder.recoveryInKubernetes, fixture.recoveryInKubernetes},
	{"recovery", "0.5.0", recorder.recovery, fixture.recovery},
	{"interrupted recovery", "0.5.0", recorder.interruptedRecovery, fixture.interruptedRecovery},
	{"readmitted root", "0.5.0", recorder.readmittedRoot, fixture.readmittedRoot},
	{"held rotation", "0.5.0", recorder.heldRotation, fixture.heldRotation},
	{"served cross-certificate", "0.6.0", func(r recorder) { r.crossCertificate(resume) },
		func(f fixture) { f.crossCertificate(true) }},
	{"stopped cross-certificate", "0.6.0", func(r recorder) { r.crossCertificate(resume, stop) },
		func(f fixture) { f.crossCertificate(false) }},
	{"stale reader", "0.6.0", recorder.staleReader, fixture.staleReader},
	{"reads", "0.6.0", recorder.reads, fixture.reads},
	{"replicas", "0.6.0", recorder.replicas, fixture.replicas},
	{"daily work", "0.6.0", recorder.dailyWork, fixture.dailyWork},
	{"gateway", "0.6.0", recorder.gateway, fixture.gateway},
	{"unserved cross-certificate", "0.7.0", func(r recorder) { r.crossCertificate() },
		func(f fixture) { f.crossCertificate(false) }},
	{"expiries", "0.7.0", recorder.expiries, fixture.expiries},
	{"cutoffs", "0.7.0", recorder.cutoffs, fixture.cutoffs},
	{"audit history", "0.7.0", recorder.auditHistory, fixture.auditHistory},
	{"contacts", "0.7.0", recorder.contacts, fixture.contacts},
	{"sidecar CRLs", "0.7.0", func(r recorder) { r.sidecarCRLs(1) }, fixture.sidecarCRLs},
	{"sidecar full CRLs", "0.7.0", func(r recorder) { r.sidecarCRLs(statusrecord.MaxRevoked + 1) }, fixture.sidecarCRLs},
	{"java writer", "0.7.0", recorder.javaWriter, fixture.javaWriter},
	{"saved stand-in", "0.7.0", func(r recorder) { r.standIn(false) }, fixture.standIn},
	{"journaled stand-in", "0.7.0", func(r recorder) { r.standIn(true) }, fixture.standIn},
	{"skips", "0.7.0", recorder.skips, fixture.skips},
	{"volume", "0.7.0", func(r recorder) { r.volume("pem", "") }, fixture.volume},
	{"access log", "0.7.0", recorder.accessLog, fixture.accessLog},
	{"volume with stores", "0.8.0", func(r recorder) { r.volume("pkcs12", "none") }, fixture.volume},
	{"adopted CRL", "0.8.0", recorder.adoptedCRL, fixture.adoptedCRL},
	{"linkerd", "0.8.0", recorder.linkerd, fixture.linkerd},
	{"ancestry", "0.9.0", recorder.ancestry, fixture.ancestry},
	{"held revocation", "0.9.0", recorder.heldRevocation, fixture.heldRevocation},
	{"closures", "0.9.0", recorder.closures, fixture.closures},
	{"saved Node UIDs", "0.9.0", func(r recorder) { r.nodeUIDs(false) }, fixture.nodeUIDs},
	{"journaled Node UIDs", "0.9.0", func(r recorder) { r.nodeUIDs(true) }, fixture.nodeUIDs},
}

// keptOnce are the cases of which only the first release has a fixture, because no part of them is small.
var keptOnce = []string{"expiries", "sidecar full CRLs"}

// changed names the earlier cases that a release stores differently from its predecessor. A release that is listed here
// has fixtures only of these and of its new cases.
var changed = map[string][]string{
	"0.9.0": {
		"machines", "format 8", "rows in postgres", // an export with machines has format 2
		"status record", "running status record", // it lacks the trust domain for ztunnels
		"recovery", // a next bundle key is always forced
	},
}

// recordedBy reports whether a release has a fixture of the case.
func (c storedCase) recordedBy(release string) bool {
	if names, listed := changed[release]; listed || release == c.since {
		return release == c.since || slices.Contains(names, c.name)
	}
	return atLeast(release, c.since) && !slices.Contains(keptOnce, c.name)
}

// isFirstOrLast reports whether a release's fixture of the case is the oldest or the newest one.
func (c storedCase) isFirstOrLast(release string, all []string) bool {
	return release == c.since || !slices.ContainsFunc(all, func(other string) bool {
		return !atLeast(release, other) && c.recordedBy(other)
	})
}

// TestStored opens what each release has stored. The short form opens the oldest and the newest fixture of each case,
// which include some of every release. The long form also opens those between.
func TestStored(t *testing.T) {
	t.Parallel()
	all := recordedReleases(t)
	for _, tc := range storedCases {
		if !slices.Contains(all, tc.since) {
			t.Fatalf("release %s has no fixtures", tc.since)
		}
	}
	for _, release := range all {
		if !slices.ContainsFunc(storedCases, func(c storedCase) bool { return c.since == release }) {
			t.Errorf("no case is new in release %s, so the short form may open none of its fixtures", release)
		}
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			dir := filepath.Join("testdata", release)
			unopened, err := filepath.Glob(filepath.Join(dir, "*"))
			check(t, err)
			for _, tc := range storedCases {
				if !tc.recordedBy(release) {
					continue
				}
				unopened = slices.DeleteFunc(unopened, func(file string) bool { return file == tc.fileIn(dir) })
				if !process.Full() && !tc.isFirstOrLast(release, all) {
					continue
				}
				t.Run(tc.name, func(t *testing.T) {
					t.Parallel()
					openFixture(t, tc.fileIn(dir), release, tc.open)
				})
			}
			if len(unopened) > 0 {
				t.Errorf("no case opens %v", unopened)
			}
		})
	}
}

const barredID = "spiffe://" + parts.TrustDomain + "/ns/a/sa/barred"

// authority covers the document in the middle of a rotation, its export, the replica's record, both logs and the
// files of a sidecar agent.
func (r recorder) authority(store, rotation string) {
	r.configureServer("server", store, r.authorityKeys())
	r.configureSidecar("agent", "labels: {}")
	r.write("policy.yaml", closedPolicy)
	r.run("authority init" + c)
	server := r.startServer()
	agent := r.start("agent", "agent", "/readyz")
	serial := r.field(r.run(fetch), "serial")
	r.awaitService()
	r.awaitFile("agent.sock.bundle.naming", workloadID)
	r.awaitFile("policy-objects.json", "closed")
	r.await("log search "+serial+c, workloadID)
	r.run("revoke " + serial + c)
	r.run("revoke " + barredID + c)
	r.await(rotation + c)
	r.await(showRotation+c, `"distribute"`)
	r.export(1)
	r.stop(agent, server)
	r.write("checkpoint", r.read("log/checkpoint"))
	r.handOver("export", "policy-objects.json", "agent.sock.consumers", "agent.sock.bundle",
		"agent.sock.bundle.federation", "agent.sock.bundle.naming", "agent.sock.bundle.policies")
}

func (s site) authorityKeys() string {
	return fmt.Sprintf(`policy: {files: [%s]}, rotation: {readers: 1h},
  naming: {rules: [{service: a/web, identities: [%q]}]}`, s.Path("policy.yaml"), workloadID)
}

func (f fixture) authority() {
	serial := f.field(f.answer(listRevocations), "serial")
	table := f.field(f.read("agent.sock.consumers"), "agent")

	// The agent starts without a server and without serverRoots, so it depends on its own files.
	f.replace("agent.yaml", "roots.pem", "missing.pem")
	agent := f.start("agent", "agent", "/healthz")
	f.awaitHTTP("agent", "/policies", "closed")
	if strings.Contains(agent.Log(), "ERROR") {
		f.Error("the agent did not load its files")
	}
	server := f.resume()
	f.await(fetch, strings.TrimLeft(serial, "0")) // on a CRL
	f.equal("the consumer table's ID", f.field(f.read("agent.sock.consumers"), "agent"), table)
	f.await("revoke list"+c, barredID)
	f.run("log prove " + serial + c)
	f.await("log events --event admin"+c, barredID)
	f.stop(agent, server)
	f.run("log verify log --checkpoint checkpoint --key log/log.pub")
	f.await(showRoots+f.restore(f.authorityKeys()), f.answer(showRoots))
}

// awaitService waits until the agent serves the identities of the service a/web.
func (s site) awaitService() {
	conn, err := grpc.NewClient("unix:"+s.Path("agent.sock"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(s.T, err)
	defer conn.Close()
	process.Eventually(s, timeout, "the agent knows the service", func() error {
		request := &discoveryv3.DiscoveryRequest{ResourceNames: []string{"service:a/web"}}
		_, fetchErr := secretv3.NewSecretDiscoveryServiceClient(conn).FetchSecrets(s.Context(), request)
		_, statErr := os.Stat(s.Path("agent.sock.bundle.naming"))
		return errors.Join(fetchErr, statErr)
	})
}

var devTable = fmt.Sprint("agent.sock.consumers.", os.Getuid())

// runDev runs `chancery dev` until it has written some files, and returns its roots.
func (s site) runDev(files ...string) (roots string) {
	p := s.launch("dev", fmt.Sprintf("dev --dir %s --listen %s --metrics %s", s.Dir, s.listen, process.FreeAddr(s)))
	s.await(fetch, "spiffe://")
	s.awaitFiles(files...)
	roots = s.run(showRoots + c)
	s.stop(p)
	return roots
}

// dev covers the directory of `chancery dev`.
func (r recorder) dev() {
	for name := range r.inputs {
		check(r.T, os.Remove(r.Path(name)))
	}
	clear(r.inputs)
	objects := []string{"policy-objects.json", "mesh-objects.json"} // see policies and mesh
	r.runDev(objects...)
	r.handOver(append(objects, "server.yaml", "tokens.key", "jwks.json", "token", devTable, "agent.sock.bundle.*")...)
}

func (f fixture) dev() {
	key := f.read("tokens.key")
	table := f.field(f.read(devTable), "agent")
	checkMigrated := f.expectMigration()
	f.equal("the roots", f.runDev(), f.answer(showRoots))
	checkMigrated()
	if f.has("server.yaml.edited") && f.since("0.7.0") {
		f.Error("the release's server.yaml counts as edited, despite its checksum")
	}
	f.equal("the token issuer's key", f.read("tokens.key"), key)
	f.equal("the consumer table's ID", f.field(f.read(devTable), "agent"), table)
}
