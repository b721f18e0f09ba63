package server

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// federatedCA is a server of its own trust domain, reached through its admin socket.
type federatedCA struct {
	remoteServer
	chanceryv1.AdminClient
	stop func()
}

// startFederated starts the server in dir, and creates its CA if there is none.
func startFederated(t *testing.T, dir, domain, config string) *federatedCA {
	t.Helper()
	text := fmt.Sprintf("trustDomain: %s\nstate: {sqlite: state.db}\nauditLog: audit.jsonl\n"+
		"listen: 127.0.0.1:0\nmetrics: 127.0.0.1:0\n%s\n", domain, config)
	file := filepath.Join(dir, "server.yaml")
	must(0, os.WriteFile(file, []byte(text), 0o600))
	settings := must(Load(file, nil))
	if _, err := os.Stat(filepath.Join(dir, "state.db")); errors.Is(err, os.ErrNotExist) {
		must(0, Init(t.Context(), settings, io.Discard))
	}
	s := must(Open(t.Context(), settings, discard))
	c := &federatedCA{remoteServer: remoteServer{s, t}}
	stop := runUntilReady(t, s)
	c.stop = sync.OnceFunc(func() {
		stop()
		s.Close()
	})
	t.Cleanup(c.stop)
	c.AdminClient = chanceryv1.NewAdminClient(c.socket())
	return c
}

func endpointAt(address string) string {
	return fmt.Sprintf("bundleEndpoint: {listen: %q, profile: https_spiffe}\n", address)
}

func fetches(domain, address, more string) string {
	return fmt.Sprintf("{trustDomain: %s, url: 'https://%s/%[1]s', profile: https_spiffe, "+
		"endpointID: 'spiffe://%[1]s/chancery/server', %[3]s}", domain, address, more)
}

func (c *federatedCA) bundleOf(domain string) *spiffebundle.Bundle {
	d := must(c.ListTrust(c.t.Context(), &chanceryv1.ListTrustRequest{TrustDomain: domain})).GetDomains()[0]
	return must(spiffebundle.Parse(must(trust.ParseDomain(domain)), d.GetBundle()))
}

func (c *federatedCA) take(b *spiffebundle.Bundle) {
	must(c.ImportTrust(c.t.Context(),
		&chanceryv1.ImportTrustRequest{TrustDomain: b.Domain.String(), Bundle: must(b.Marshal()), Older: true}))
}

// fetch checks the outcome of a fetch: an error with a text, or success for "".
func (c *federatedCA) fetch(domain, want string) {
	c.t.Helper()
	resp := must(c.RefreshTrust(c.t.Context(), &chanceryv1.RefreshTrustRequest{TrustDomain: domain}))
	if got := resp.GetDomains()[0].GetRelationship().GetError(); !strings.Contains(got, want) ||
		(want == "" && got != "") {
		c.t.Fatalf("fetching %s: %q; want %q", domain, got, want)
	}
}

func TestAPeerDropsAStolenRootAtItsNextFetch(t *testing.T) {
	t.Parallel()
	const domain = "east.example"
	address := process.FreeAddr(t)
	east := startFederated(t, t.TempDir(), domain, endpointAt(address))
	before := east.bundleOf(domain)
	rootsOnly := *before
	rootsOnly.Pin = ""
	bootstrap := filepath.Join(t.TempDir(), "east.json")
	must(0, os.WriteFile(bootstrap, must(before.Marshal()), 0o600))

	// Each peer learns the pin in another way, and is down during the whole rotation.
	peers := map[string]struct {
		dir, config string
		prepare     func(*federatedCA)
	}{
		"imported":      {t.TempDir(), "", func(c *federatedCA) { c.take(before) }},
		"first-contact": {t.TempDir(), "", func(c *federatedCA) { c.take(&rootsOnly); c.fetch(domain, "") }},
		"bootstrap":     {t.TempDir(), "bootstrap: " + bootstrap, nil},
		"configured":    {t.TempDir(), "bundleKey: '" + before.Pin + "'", nil},
	}
	start := func(name string) *federatedCA {
		return startFederated(t, peers[name].dir, name, "federation: ["+fetches(domain, address, peers[name].config)+"]")
	}
	for name, p := range peers {
		if p.prepare != nil {
			c := start(name)
			p.prepare(c)
			c.stop()
		}
	}
	must(east.StartRotation(t.Context(), &chanceryv1.StartRotationRequest{
		Kind: "root", Reason: "compromised", Deadline: durationpb.New(time.Second),
	}))
	east.await("the stolen root is gone", func() bool {
		return !slices.ContainsFunc(east.bundleOf(domain).Roots, before.Roots[0].Equal) &&
			east.state.own().Chain[1].CheckSignatureFrom(before.Roots[0]) != nil
	})
	for name := range peers {
		c := start(name)
		c.fetch(domain, "")
		if got := c.bundleOf(domain); len(got.Roots) != 1 || got.Roots[0].Equal(before.Roots[0]) || got.Pin != before.Pin {
			t.Errorf("%s has %d roots and pin %q, or the stolen root", name, len(got.Roots), got.Pin)
		}
		c.stop()
	}
}

// A root does not identify a CA. After the theft of a bundle key, the new CA's bundle has a lower sequence.
func TestOnlyAnAdminPinsAnotherBundleKey(t *testing.T) {
	t.Parallel()
	const domain = "east.example"
	address := process.FreeAddr(t)
	root := pkitest.New(t, "root", nil)
	underRoot := func(name string) *federatedCA {
		files := t.TempDir()
		for file, text := range pkitest.CACerts([]*pkitest.CA{pkitest.New(t, name, root)}, root) {
			must(0, os.WriteFile(filepath.Join(files, file), []byte(text), 0o600))
		}
		return startFederated(t, t.TempDir(), domain, endpointAt(address)+"issuer: {cacerts: "+files+"}")
	}
	dir := t.TempDir()
	peer := func(more string) *federatedCA {
		return startFederated(t, dir, "west.example", "federation: ["+fetches(domain, address, more)+"]")
	}
	first := underRoot("first")
	old := first.bundleOf(domain)
	old.Sequence += 1000
	first.stop()
	next := underRoot("next").bundleOf(domain)
	west := peer("")
	wantPin := func(b *spiffebundle.Bundle) {
		t.Helper()
		if got := west.bundleOf(domain); got.Pin != b.Pin || got.Sequence != b.Sequence {
			t.Fatalf("pin %s and sequence %d; want %s and %d", got.Pin, got.Sequence, b.Pin, b.Sequence)
		}
	}
	west.take(old)
	west.fetch(domain, "the server belongs to another CA")
	wantPin(old)

	west.take(next)
	west.fetch(domain, "")
	wantPin(next)

	west.take(old)
	west.stop()
	west = peer("bundleKey: '" + next.Pin + "'")
	west.fetch(domain, "")
	wantPin(next)
}

func TestARotationNamesThePeersThatNeedAnImport(t *testing.T) {
	t.Parallel()
	eastAt := process.FreeAddr(t)
	westAt := process.FreeAddr(t)
	east := startFederated(t, t.TempDir(), "east.example",
		endpointAt(eastAt)+"federation: ["+fetches("west.example", westAt, "")+"]")
	west := startFederated(t, t.TempDir(), "west.example",
		endpointAt(westAt)+"federation: ["+fetches("east.example", eastAt, "")+"]")
	alone := startFederated(t, t.TempDir(), "alone.example", "")
	spire := west.bundleOf("west.example")
	spire.Domain = must(trust.ParseDomain("spire.example"))
	spire.Pin = ""
	east.take(spire)
	alone.take(spire)
	east.take(west.bundleOf("west.example"))
	want := func(notes []string, text string) {
		t.Helper()
		if all := strings.Join(notes, "\n"); !strings.Contains(all, text) || (text == "" && strings.Contains(all, "import")) {
			t.Errorf("want %q in:\n%s", text, all)
		}
	}
	planned := &chanceryv1.StartRotationRequest{Kind: "root"}
	stolen := &chanceryv1.StartRotationRequest{Kind: "issuer", Reason: "compromised", Deadline: durationpb.New(time.Hour)}
	want(must(east.PlanRotation(t.Context(), planned)).GetNotes(), "")
	want(must(alone.PlanRotation(t.Context(), planned)).GetNotes(), "need an import: spire.example.")
	want(must(east.PlanRotation(t.Context(), stolen)).GetNotes(), "fetch: spire.example, west.example.")

	west.take(east.bundleOf("east.example"))
	east.fetch("west.example", "")
	want(must(east.PlanRotation(t.Context(), stolen)).GetNotes(), "fetch: spire.example.")
	want(must(east.StartRotation(t.Context(), stolen)).GetNotes(), "fetch: spire.example.")
}
