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

const (
	perBundle = issuelog.TileWidth / 2 // a certificate has two entries
	bundles   = 64                     // the fewest whose index is saved
)

// expiries covers the issuance log's index of expiries.
func (r recorder) expiries() {
	r.configureServer("server", sqlite, "")
	r.run("authority init" + c)
	server := r.startServer()
	r.issue(2*perBundle, 10*time.Minute) // fills the second bundle; the first has the server's certificate
	r.issue((bundles-1)*perBundle, time.Hour)
	r.stop(server)
	server = r.startServer() // it indexes at once
	r.awaitFile("log/expiries")
	r.stop(server)
	r.handOver("log/expiries", "log/tile/*/???*")
	r.omit()
}

func (f fixture) expiries() {
	checkKept := f.keepsFile("log/expiries")

	// A server skips a bundle only an hour after its expiry, so this tree's code is asked about the future.
	log, err := issuelog.Open(issuelog.Config{Dir: f.Path("log"), Logger: slog.New(slog.DiscardHandler)})
	check(f.T, err)
	expired := func(after time.Duration) string {
		at := time.Now().Add(after)
		return fmt.Sprint(log.Expired(1, at), log.Expired(bundles-1, at))
	}
	f.equal("whether the second and the last bundle have expired", expired(0), "false false")
	f.equal("the same in half an hour", expired(30*time.Minute), "true false")
	f.equal("the same in two hours", expired(2*time.Hour), "true true")
	check(f.T, log.Close())

	server := f.resume()
	f.await("revoke --dry-run "+workloadID+c, fmt.Sprint((bundles+1)*perBundle, " "))
	f.stop(server)
	checkKept()
}

// keepsFile returns a check that a file has not been replaced, not even by one with the same content.
func (s site) keepsFile(name string) (verify func()) {
	s.Helper()
	before, err := os.Stat(s.Path(name))
	check(s.T, err)
	return func() {
		s.Helper()
		after, err := os.Stat(s.Path(name))
		check(s.T, err)
		if !os.SameFile(before, after) || !before.ModTime().Equal(after.ModTime()) {
			s.Errorf("%s was written again", name)
		}
	}
}

const positions = "log/revocations"

// cutoffs covers the record of where each revocation falls in the issuance log.
func (r recorder) cutoffs() {
	issue := func() (serial string) {
		serial = r.issue(1, time.Hour)
		r.await("log search "+serial+c, workloadID)
		return serial
	}
	r.configureServer("server", sqlite, "")
	r.configureSidecar("agent", "")
	r.run("authority init" + c)
	server := r.startServer()
	named := issue()
	r.await("revoke " + named + c)
	r.write("covered.serial", issue())
	r.stop(server)
	r.storeCutoff(time.Now().Add(30 * time.Minute))
	server = r.startServer()
	r.awaitFile(positions, `"cutoff"`, `"learned"`, `"logged"`, `"end"`, `"entry"`)
	r.write("spared.serial", issue())
	r.stop(server)
	r.handOver(positions)
}

func (f fixture) cutoffs() {
	released := f.signedObject(positions)
	covered := f.read("covered.serial")
	spared := f.read("spared.serial")

	// By its time alone, the cutoff would also cover the last certificate.
	server := f.resume()
	agent := f.start("agent", "agent", "/readyz")
	f.await("revoke " + barredWorkload + c)
	if out := f.await(fetch, strings.TrimLeft(covered, "0")); strings.Contains(out, strings.TrimLeft(spared, "0")) {
		f.Error("a certificate that was logged after the revocation is on a CRL")
	}
	last := f.issue(1, time.Hour)
	f.await("log search "+last+c, workloadID)
	f.await("revoke " + last + c) // so that the file is written again
	f.stop(agent, server)
	current := f.signedObject(positions)
	if len(current) <= len(released) {
		f.Errorf("%s has not gained an entry: %s", positions, current)
	}
	for id, place := range released {
		f.equal("the place of revocation "+id, string(current[id]), string(place))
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
	sealer, err := keys.LoadSealer(s.Path("state.key"))
	check(s.T, err)
	domain, err := trust.ParseDomain(parts.TrustDomain)
	check(s.T, err)
	st, err := store.OpenSQLite(s.Context(), s.Path("state.db"))
	check(s.T, err)
	data, version, err := st.Load(s.Context())
	check(s.T, err)
	doc, err := document.Decode(data, version, sealer)
	check(s.T, err)
	doc, err = doc.Next(data)
	check(s.T, err)
	_, err = doc.Revoke(domain, document.Revocation{
		Predicate: document.Predicate{IssuedBefore: &at}, Time: at, Actor: "test", Until: new(at.Add(time.Hour)),
	}, time.Now())
	check(s.T, err)
	data, err = doc.Encode(sealer)
	check(s.T, err)
	check(s.T, errors.Join(st.Replace(s.Context(), version, doc.Version, data), st.Close()))
}

const barredWorkload = workloadID + "-barred"

// auditHistory covers the fields of admin records, and the two files that outlast an audit log that was moved away.
func (r recorder) auditHistory() {
	r.configureServer("server", sqlite, "")
	r.run("authority init" + c)
	server := r.startServer()
	r.await("revoke --reason superseded " + barredWorkload + c)
	r.stop(server)
	check(r.T, os.Remove(r.Path("audit.jsonl"))) // as logrotate does in the end
	r.stop(r.startServer())
	r.handOver("audit.jsonl.admin", "audit.jsonl.starts")
}

func (f fixture) auditHistory() {
	server := f.resume()
	_, err := f.try("log events" + c)
	f.contains("a search of all events", fmt.Sprint(err), "exit status 2", "was moved away or deleted")
	f.await("log events --event admin"+c, barredWorkload+": succeeded]")
	var outcomes []string
	for line := range strings.Lines(f.run("log events --event admin -o json" + c)) {
		var event struct{ Record audit.Record }
		check(f.T, json.Unmarshal([]byte(line), &event))
		if r := event.Record; r.Action == "Revoke" {
			f.contains("the target", r.Target, barredWorkload)
			f.contains("the change", r.Change, "superseded")
			outcomes = append(outcomes, r.Outcome)
		}
	}
	f.equal("the outcomes", fmt.Sprint(slices.Compact(outcomes)), "[pending succeeded]")
	f.stop(server)
}
