package registrations

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/csr"
)

// reservedCA reserves the name "ca".
type reservedCA struct{}

func (reservedCA) Await(context.Context) {}

func (reservedCA) Check(dns []string, commonName string) *csr.Denial {
	if slices.Contains(dns, "ca") || commonName == "ca" {
		return &csr.Denial{Reason: csr.ReasonNameReserved, Detail: "ca is reserved"}
	}
	return nil
}

func on(machine, path, selector string, dns ...string) *request {
	return &request{SpiffeId: path, Machine: machine, Selectors: []string{selector}, DnsNames: dns}
}

func file(all ...*request) *adminv1.ApplyRegistrationsRequest {
	var entries []*adminv1.FileEntry
	for i, q := range all {
		entries = append(entries, &adminv1.FileEntry{Source: fmt.Sprint("entry ", i+1), Registration: q})
	}
	return &adminv1.ApplyRegistrationsRequest{Entries: must(adminv1.PackEntries(entries))}
}

// order checks the registrations of the machine c.
func (f *fixture) order(want string) {
	f.t.Helper()
	list, _ := f.Of("c", "1")
	var got []string
	for _, r := range list.GetRegistrations()[:len(list.GetRegistrations())-1] {
		terms, _ := f.Terms(r.GetId())
		got = append(got, strings.TrimPrefix(r.GetSpiffeId(), "spiffe://td"))
		got = slices.Concat(got, r.GetSelectors(), terms.DNSNames)
	}
	if strings.Join(got, " ") != want {
		f.t.Errorf("got %q, want %q", got, want)
	}
}

// refused checks that a call fails with a reason, is audited, and changes nothing.
func (f *fixture) refused(reason, text string, call func() error) {
	f.t.Helper()
	version := f.config.Rows.Document().Version
	logged := len(must(os.ReadFile(f.logPath)))
	err := call()
	wantError(f.t, err, reason+": ")
	wantError(f.t, err, text)
	if log := string(must(os.ReadFile(f.logPath))[logged:]); !strings.Contains(log, `"reason":"`+reason) {
		f.t.Errorf("%s is not audited: %s", reason, log)
	}
	if f.config.Rows.Document().Version != version {
		f.t.Errorf("%s changed the state", reason)
	}
}

func TestUpdateKeepsTheDefaultIdentity(t *testing.T) {
	f := newFixture(t)
	id := f.create("/web", "c", "").GetId()
	f.create("/web-admin", "c", "")
	update := func(values *request, fields ...string) error {
		c, err := f.UpdateRegistration(t.Context(),
			&adminv1.UpdateRegistrationRequest{Id: id, Values: values, Fields: fields})
		if err == nil {
			id = c.GetAfter().GetId()
		}
		return err
	}
	first := id
	if err := errors.Join(update(on("", "", "uid:2"), "selectors"),
		update(&request{DnsNames: []string{"Web.Example.", "web.example"}, TtlSeconds: 60}, "dns_names", "ttl_seconds"),
	); err != nil {
		t.Fatal(err)
	}
	f.order("/web uid:2 web.example /web-admin uid:1")
	if v := f.config.Rows; rows.UsedTokens.Get(v, rows.UpdatedID(id)) == nil || rows.UsedTokens.Len(v) != 1 {
		t.Error("the report of a theft needs one record of the last update")
	}
	if _, old := f.Terms(first); old {
		t.Error("the old ID still grants an identity")
	}
	if terms, _ := f.Terms(id); terms.TTL != time.Minute {
		t.Errorf("got %+v", terms)
	}
	f.refused(csr.ReasonNameReserved, "ca", func() error { return update(&request{CommonName: "ca"}, "common_name") })
	f.refused(ReasonInvalid, "minimum", func() error { return update(&request{TtlSeconds: 1}, "ttl_seconds") })
	f.refused(ReasonInvalid, "future", func() error { return update(nil, "future") })
	f.refused(ReasonConflict, "has the same SPIFFE ID", func() error {
		return update(on("", "/web-admin", "uid:1"), "spiffe_id", "selectors")
	})
	if err := update(on("", "", "uid:1"), "selectors", "dns_names", "ttl_seconds"); err != nil || id != first {
		t.Errorf("after undoing the changes: got the ID %s, %v; want %s", id, err, first)
	}
	must(f.CreateRegistration(t.Context(), on("c", "/web", "uid:3")))
	deleted := must(f.DeleteRegistration(t.Context(), &adminv1.DeleteRegistrationRequest{Id: id}))
	if !strings.Contains(fmt.Sprint(deleted.GetWarnings()), "another default") {
		t.Errorf("replacing by hand: got the warnings %q", deleted.GetWarnings())
	}
}

func TestApply(t *testing.T) {
	f := newFixture(t)
	apply := func(q *adminv1.ApplyRegistrationsRequest, dryRun, prune bool, changes, unchanged, unlisted int) {
		t.Helper()
		q.DryRun = dryRun
		q.Prune = prune
		r := must(f.ApplyRegistrations(t.Context(), q))
		if len(r.Changes) != changes || int(r.Unchanged) != unchanged || int(r.Unlisted) != unlisted {
			t.Errorf("got %v", r)
		}
	}
	q := file(on("c", "/z", "uid:1"), on("c", "/y", "uid:1"), on("c", "/x", "uid:1"), on("c", "/z", "uid:1"))
	apply(q, true, false, 3, 0, 0)
	f.order("")
	apply(q, false, false, 3, 0, 0)
	apply(q, false, true, 0, 3, 0)
	f.order("/z uid:1 /y uid:1 /x uid:1")
	apply(file(on("c", "/new", "uid:1"), on("c", "/y", "uid:1", "y")), false, false, 2, 0, 2)
	f.order("/z uid:1 /y uid:1 y /x uid:1 /new uid:1")
	q = file(on("c", "/new", "uid:1"), on("c", "/y", "uid:1", "y"), on("c", "/z", "uid:2"))
	apply(q, true, true, 2, 2, 0)
	apply(q, false, true, 2, 2, 0)
	f.order("/z uid:2 /y uid:1 y /new uid:1")
	if log := string(must(os.ReadFile(f.logPath))); strings.Count(log, "registration create ") != 4 ||
		strings.Count(log, "registration update ") != 2 || strings.Count(log, "registration delete ") != 1 {
		t.Errorf("want one record for each change:\n%s", log)
	}
}

func TestApplyIsAllOrNothing(t *testing.T) {
	f := newFixture(t)
	f.create("/old", "c", "")
	good := on("c", "/good", "uid:1")
	var many []*request
	for i := range maxPerTarget + 1 {
		many = append(many, on("c", fmt.Sprint("/w", i), "uid:1"))
	}
	cut := file(many...)
	cut.Entries = cut.Entries[:len(cut.Entries)-4]
	for _, c := range []struct {
		reason, text string
		q            *adminv1.ApplyRegistrationsRequest
	}{
		{csr.ReasonNameReserved, "entry 3", file(good, on("c", "/a", "uid:1", "CA."), on("c", "/b", "pid:1"))},
		{ReasonInvalid, "entry 2", file(good, on("c", "/a", "uid:1", "10.0.0.1"))},
		{ReasonConflict, "entry 1", file(good, on("c", "/good", "uid:1", "good"))},
		{ReasonLimit, "machine c", file(many...)},
		{ReasonFile, "decoding", cut}, {ReasonFile, "decoding", &adminv1.ApplyRegistrationsRequest{}},
		{ReasonFile, "line 3", &adminv1.ApplyRegistrationsRequest{FileError: "line 3"}},
		{ReasonUnsupported, "k8s", &adminv1.ApplyRegistrationsRequest{FileError: "k8s", Unsupported: true}},
	} {
		c.q.Prune = true
		f.refused(c.reason, c.text, func() error { _, err := f.ApplyRegistrations(t.Context(), c.q); return err })
	}
	f.order("/old uid:1")
}

func TestThousandsOfEntriesFitInOneRequest(t *testing.T) {
	f := newFixture(t)
	var all []*request
	for i := range 10_000 {
		all = append(all, on(fmt.Sprint("host-", i/10), fmt.Sprint("spiffe://td/team/service-", i),
			"path:/usr/local/bin/service", fmt.Sprintf("service-%d.example.org", i)))
	}
	q := file(all...)
	if size := proto.Size(q); size > 256<<10 {
		t.Errorf("the request has %d bytes", size)
	}
	must(f.ApplyRegistrations(t.Context(), q))
	if n := rows.Registrations.Len(f.config.Rows); n != len(all) {
		t.Errorf("got %d registrations", n)
	}
}

func TestAChangeThatTheStoreRefusesIsAuditedAsRefused(t *testing.T) {
	f := newFixture(t)
	var all []*request
	for i := range 10_000 {
		q := on(fmt.Sprint("host-", i/10), fmt.Sprint("/service-", i), "uid:1")
		q.Hint = fmt.Sprint(i, strings.Repeat("x", 1000))
		all = append(all, q)
	}
	for _, dryRun := range []bool{true, false} {
		q := file(all...)
		q.DryRun = dryRun
		f.refused(ReasonLimit, "split it", func() error { _, err := f.ApplyRegistrations(t.Context(), q); return err })
	}
	if n := strings.Count(string(must(os.ReadFile(f.logPath))), "registration create"); n > 0 {
		t.Errorf("the log has %d registrations that were not created", n)
	}
}

func TestALateErrorGetsOneAuditRecord(t *testing.T) {
	for want, late := range map[string]error{
		"apply: not confirmed: the store is down":         errors.New("the store is down"),
		"apply: not confirmed: context deadline exceeded": context.DeadlineExceeded,
		`"reason":"` + ReasonConflict:                     access.Reject(ReasonConflict, "changed meanwhile"),
	} {
		f := newFixture(t)
		plans := 0
		_, err := f.transact(t.Context(), "alice", "registration apply", false, func(*rows.Tx) ([]change, error) {
			if plans++; plans > 1 {
				return nil, late
			}
			return nil, nil
		})
		_, rest, _ := strings.Cut(string(must(os.ReadFile(f.logPath))), "registration apply: 0 changes")
		if err == nil || !strings.Contains(rest, want) || strings.Count(rest, `"event"`) != 1 {
			t.Errorf("after %q: got %v, and the records %s", late, err, rest)
		}
	}
}

func TestAuditRecordsOfRegistrations(t *testing.T) {
	f := newFixture(t)
	r := &document.Registration{
		Path: "/db", Machine: "c", Selectors: []string{"uid:1"}, DNSNames: []string{"db"}, CommonName: "db",
		TTL: 3600, JWTTTL: 300,
	}
	const terms = `, selectors ["uid:1"], hint "", DNS names ["db"], common name "db", TTL 1h, JWT TTL 5m`
	if got := (change{after: entry{Name: "r1", Value: r}}).String(); got != "registration create r1: /db on "+targetOf(r)+terms {
		t.Error(got)
	}

	// A command that is canceled after its first record gets a second one.
	id := f.create("/web", "c", "").GetId()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, deleteErr := f.DeleteRegistration(ctx, &adminv1.DeleteRegistrationRequest{Id: id})
	_, createErr := f.CreateRegistration(ctx, on("c", "/new", "uid:2"))
	if log := string(must(os.ReadFile(f.logPath))); deleteErr == nil || createErr == nil ||
		strings.Count(log, ": not confirmed: ") != 2 {
		t.Errorf("got %v, %v, and the log %s", deleteErr, createErr, log)
	}
}
