package compat

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/trust"
)

// expiries covers the issuance log's index of expiries.
func (u upgrade) expiries() {
	const (
		perBundle = issuelog.TileWidth / 2 // a certificate has two entries
		bundles   = 64                     // the fewest whose index is saved
	)
	old := u.old
	now := u.now
	old.configureServer("server", sqlite, "")
	old.run("authority init" + c)
	server := old.startServer()
	old.issue(2*perBundle, 10*time.Minute) // fills the second bundle; the first has the server's certificate
	old.issue((bundles-1)*perBundle, time.Hour)
	old.stop(server)
	server = old.startServer() // it indexes at once
	old.awaitFile("log/expiries")
	old.stop(server)
	checkKept := old.keepsFile("log/expiries")
	u.handOver("log/expiries", "log/tile/*/???*")

	// A server skips a bundle only an hour after its expiry, so this tree's code is asked about the future.
	log, err := issuelog.Open(issuelog.Config{Dir: now.path("log"), Logger: slog.New(slog.DiscardHandler)})
	check(u.T, err)
	expired := func(after time.Duration) string {
		at := time.Now().Add(after)
		return fmt.Sprint(log.Expired(1, at), log.Expired(bundles-1, at))
	}
	now.equal("whether the second and the last bundle have expired", expired(0), "false false")
	now.equal("the same in half an hour", expired(30*time.Minute), "true false")
	now.equal("the same in two hours", expired(2*time.Hour), "true true")
	check(u.T, log.Close())

	server = now.startServer()
	now.await("revoke --dry-run "+workloadID+c, fmt.Sprint((bundles+1)*perBundle, " "))
	now.stop(server)
	checkKept()
}

// keepsFile returns a check that a file has not been replaced, not even by one with the same content.
func (s site) keepsFile(name string) (verify func()) {
	s.Helper()
	before, err := os.Stat(s.path(name))
	check(s.T, err)
	return func() {
		s.Helper()
		after, err := os.Stat(s.path(name))
		check(s.T, err)
		if !os.SameFile(before, after) || !before.ModTime().Equal(after.ModTime()) {
			s.Errorf("%s was written again", name)
		}
	}
}

// cutoffs covers the record of where each revocation falls in the issuance log.
func (u upgrade) cutoffs() {
	const file = "log/revocations"
	old := u.old
	now := u.now
	issue := func() (serial string) {
		serial = old.issue(1, time.Hour)
		old.await("log search "+serial+c, workloadID)
		return serial
	}
	old.configureServer("server", sqlite, "")
	old.configureSidecar("agent", "")
	old.run("authority init" + c)
	server := old.startServer()
	named := issue()
	old.await("revoke " + named + c)
	covered := issue()
	old.stop(server)
	old.storeCutoff(time.Now().Add(30 * time.Minute))
	server = old.startServer()
	old.awaitFile(file, `"cutoff"`, `"learned"`, `"logged"`, `"end"`, `"entry"`)
	spared := issue()
	old.stop(server)
	released := old.signedObject(file)
	u.handOver(file)

	// By its time alone, the cutoff would also cover the last certificate.
	server = now.startServer()
	agent := now.start("agent", "agent", "/readyz")
	now.await("revoke " + workloadID + "-barred" + c)
	if out := now.await(fetch, strings.TrimLeft(covered, "0")); strings.Contains(out, strings.TrimLeft(spared, "0")) {
		u.Error("a certificate that was logged after the revocation is on a CRL")
	}
	last := now.issue(1, time.Hour)
	now.await("log search "+last+c, workloadID)
	now.await("revoke " + last + c) // so that the file is written again
	now.stop(agent, server)
	current := now.signedObject(file)
	if len(current) <= len(released) {
		u.Errorf("%s has not gained an entry: %s", file, current)
	}
	for id, place := range released {
		now.equal("the place of revocation "+id, string(current[id]), string(place))
	}
}

// signedObject returns the JSON object in a signed file of the issuance log. It follows the header's line.
func (s site) signedObject(name string) (object map[string]json.RawMessage) {
	s.Helper()
	check(s.T, json.Unmarshal([]byte(strings.Split(s.read(name), "\n")[1]), &object))
	return object
}

// storeCutoff adds a revocation to the document of a stopped SQLite server, as would a replica whose clock shows this
// time. No command accepts a time in the future.
func (s site) storeCutoff(at time.Time) {
	s.Helper()
	sealer, err := keys.LoadSealer(s.path("state.key"))
	check(s.T, err)
	domain, err := trust.ParseDomain(parts.TrustDomain)
	check(s.T, err)
	st, err := store.OpenSQLite(s.Context(), s.path("state.db"))
	check(s.T, err)
	data, version, err := st.Load(s.Context())
	check(s.T, err)
	doc, err := document.Decode(data, version, sealer)
	check(s.T, err)
	doc, err = doc.Next(data)
	check(s.T, err)
	_, err = doc.RevokeAt(domain, document.Revocation{
		Predicate: document.Predicate{IssuedBefore: &at}, Time: at, Actor: "test", Until: new(at.Add(time.Hour)),
	}, time.Now())
	check(s.T, err)
	data, err = doc.Encode(sealer)
	check(s.T, err)
	check(s.T, errors.Join(st.Replace(s.Context(), version, doc.Version, data), st.Close()))
}

// auditHistory covers the fields of admin records, and the two files that outlast an audit log that was moved away.
func (u upgrade) auditHistory() {
	const barred = workloadID + "-barred"
	old := u.old
	now := u.now
	old.configureServer("server", sqlite, "")
	old.run("authority init" + c)
	server := old.startServer()
	old.await("revoke --reason superseded " + barred + c)
	old.stop(server)
	check(u.T, os.Remove(old.path("audit.jsonl"))) // as logrotate does in the end
	old.stop(old.startServer())
	u.handOver("audit.jsonl.admin", "audit.jsonl.starts")

	server = now.startServer()
	_, err := now.try("log events" + c)
	now.contains("a search of all events", fmt.Sprint(err), "exit status 2", "was moved away or deleted")
	now.await("log events --event admin"+c, barred+": succeeded]")
	var outcomes []string
	for line := range strings.Lines(now.run("log events --event admin -o json" + c)) {
		var event struct{ Record audit.Record }
		check(u.T, json.Unmarshal([]byte(line), &event))
		if r := event.Record; r.Action == "Revoke" {
			now.contains("the target", r.Target, barred)
			now.contains("the change", r.Change, "superseded")
			outcomes = append(outcomes, r.Outcome)
		}
	}
	now.equal("the outcomes", fmt.Sprint(slices.Compact(outcomes)), "[pending succeeded]")
	now.stop(server)
}
