package client_test

import (
	"crypto/ed25519"
	"crypto/x509"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/wait"
	"github.com/chancery-project/chancery/trust"
)

var nextDomain = must(trust.ParseDomain("next.test"))

// migrated returns a bundle of the new trust domain that also lists the old trust domain's remaining roots.
func migrated(generation uint64, next *x509.Certificate, old ...*x509.Certificate) *chanceryv1.Bundle {
	migrationBundles := &chanceryv1.DomainRoots{TrustDomain: td.String()}
	for _, r := range old {
		migrationBundles.Roots = append(migrationBundles.Roots, r.Raw)
	}
	return &chanceryv1.Bundle{TrustDomain: nextDomain.String(), Generation: generation, Roots: [][]byte{next.Raw}, Kin: []*chanceryv1.DomainRoots{migrationBundles}}
}

// lineAgent returns the config of an agent that has pinned key under w's CA and connects to s.
func lineAgent(t *testing.T, w *issuanceServer, key ed25519.PrivateKey, s *signing) client.Config {
	c := w.config()
	c.Servers = []string{s.addr}
	c.PinnedTrust = client.OpenPinnedTrust(client.PinnedTrustConfig{File: pinned(t, w, key), Domain: td})
	return c
}

// TestD15AServerOfTheNextDomain checks that an agent accepts a server in any of the CA's trust domains, provided that
// its certificate chains to a root of that domain. An agent that was offline during a migration learns of it from a
// bundle signed by the pinned key. A rejected server gets no credentials.
func TestD15AServerOfTheNextDomain(t *testing.T) {
	before := startServer(t)
	after := startServer(t)
	key := bundleKey()
	own := before.own.Load()
	server := func(domain trust.Domain, by *issuanceServer, b *chanceryv1.Bundle) *signing {
		by.own.Store(by.impostor(trust.SystemID(domain, "server")))
		s := after.newSigning(key, 0)
		s.bundle = b
		after.own.Store(by.own.Load())
		return s
	}
	for name, c := range map[string]struct {
		domain trust.Domain
		by     *issuanceServer
		bundle *chanceryv1.Bundle
		want   string // expected error; empty if the server is accepted
	}{
		"over":                      {nextDomain, after, migrated(3, after.made.Root), ""},
		"under way":                 {nextDomain, after, migrated(3, after.made.Root, before.made.Root), ""},
		"the old one, under way":    {td, before, migrated(3, after.made.Root, before.made.Root), ""},
		"the old one, over":         {td, before, migrated(3, after.made.Root), "chancery authority show -o pem"},
		"by the other's root":       {nextDomain, before, migrated(3, after.made.Root, before.made.Root), "chancery authority show -o pem"},
		"by the other's root, too":  {td, after, migrated(3, after.made.Root, before.made.Root), "chancery authority show -o pem"},
		"of no domain of the line":  {must(trust.ParseDomain("other.test")), after, migrated(3, after.made.Root), "chancery authority show -o pem"},
		"older than what was known": {nextDomain, after, migrated(0, after.made.Root), "chancery authority show -o pem"},
	} {
		t.Run(name, func(t *testing.T) {
			before.own.Store(own)
			config := lineAgent(t, before, key, &signing{})
			s := server(c.domain, c.by, c.bundle)
			config.Servers = []string{s.addr}
			if name == "the old one, over" { // the agent has already learned that the migration finished
				must(config.PinnedTrust.Offer(s.signed()))
			}
			if c.want != "" {
				if _, err := issue(t, client.New(config)); err == nil || !strings.Contains(err.Error(), c.want) {
					t.Errorf("%v; want %q", err, c.want)
				}
				if tokens, asked := s.shown(); tokens != 0 || strings.Join(asked, "") != "" {
					t.Errorf("the server was shown %d tokens, and %q", tokens, asked)
				}
				return
			}
			a := before.startSync(config)
			st := s.next(t)
			st.request()
			if r := st.push(&chanceryv1.SyncUpdate{Version: 1, SignedBundle: s.signed()}); r.GetAcknowledged() != 1 {
				t.Errorf("the agent says %v", r)
			}
			if b, _ := a.last(); b.Domain() != nextDomain || b.Of(td) == nil || b.Generation() != 3 {
				t.Errorf("what counts is %v", b)
			}
		})
	}
}

// TestD15AFirstContactDuringAMigration checks that an agent with no pinned key, configured with the old trust domain,
// accepts a server in the new one only if it verifies against the configured roots and its bundle lists both domains.
// Otherwise the agent sends no token and pins no key.
func TestD15AFirstContactDuringAMigration(t *testing.T) {
	before := startServer(t)
	after := startServer(t)
	strange := startServer(t)
	key := bundleKey()
	alone := migrated(3, after.made.Root)
	alone.Kin = nil
	for name, c := range map[string]struct {
		by     *issuanceServer
		bundle *chanceryv1.Bundle
		want   string // expected error; empty if the server is accepted
	}{
		"under way":           {after, migrated(3, after.made.Root, before.made.Root), ""},
		"over":                {after, migrated(3, after.made.Root), ""},
		"another authority":   {after, alone, "chancery authority show -o pem"},
		"by the other's root": {before, migrated(3, after.made.Root, before.made.Root), "chancery authority show -o pem"},
		"by a strange root":   {strange, migrated(3, strange.made.Root, before.made.Root), "chancery authority show -o pem"},
	} {
		t.Run(name, func(t *testing.T) {
			s := after.newSigning(key, 0)
			s.bundle = c.bundle
			after.own.Store(c.by.impostor(trust.SystemID(nextDomain, "server")))
			config := before.config()
			config.Servers = []string{s.addr}
			config.Roots = func() ([]*x509.Certificate, error) {
				return []*x509.Certificate{before.made.Root, after.made.Root}, nil
			}
			config.PinnedTrust = client.OpenPinnedTrust(client.PinnedTrustConfig{Domain: td})
			if c.want == "" {
				a := before.startSync(config)
				st := s.next(t)
				st.request()
				if r := st.push(&chanceryv1.SyncUpdate{Version: 1, SignedBundle: s.signed()}); r.GetAcknowledged() != 1 {
					t.Errorf("the agent says %v", r)
				}
				if b, _ := a.last(); b.Domain() != nextDomain || b.Of(td) == nil || !config.PinnedTrust.Pinned() {
					t.Errorf("what counts is %v", b)
				}
				return
			}
			if _, err := issue(t, client.New(config)); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%v; want %q", err, c.want)
			}
			if tokens, _ := s.shown(); tokens != 0 || config.PinnedTrust.Pinned() {
				t.Errorf("the server was shown %d tokens; its key is pinned: %v", tokens, config.PinnedTrust.Pinned())
			}
		})
	}
}

// Federated bundles are accepted only if the pinned key signed them, and do not block root updates. Services are
// subscribed to on demand, and an update that has only naming needs no acknowledgment.
func TestD6FederatedDomainsAndNamingOverSync(t *testing.T) {
	w := startServer(t)
	key := bundleKey()
	s := w.newSigning(key, 1, w.made.Root)
	c := lineAgent(t, w, key, s)
	c.Federation = client.OpenFederation(client.FederationConfig{File: filepath.Join(t.TempDir(), "federation"), Anchor: c.PinnedTrust})
	c.Naming = client.OpenNaming(client.NamingConfig{})
	a := w.startSync(c)
	st := s.next(t)
	if r := st.request(); len(r.GetServices()) != 0 {
		t.Errorf("the agent begins with %v", r)
	}
	federation := func(by ed25519.PrivateKey, version uint64) *chanceryv1.SignedFederation {
		x := trust.SignFederation(by, must(proto.Marshal(&chanceryv1.Federation{TrustDomain: td.String(), Version: version, Bundles: []*chanceryv1.ForeignBundle{
			{TrustDomain: "foreign.test", Sequence: version, Roots: [][]byte{w.made.Root.Raw}},
		}})))
		return &chanceryv1.SignedFederation{Federation: x.Federation, Signature: x.Signature, Key: x.Key}
	}
	known := func() uint64 {
		all, _, _ := c.Federation.Current()
		if len(all) == 0 {
			return 0
		}
		return all[0].Generation()
	}
	for i, step := range []struct {
		m    *chanceryv1.SignedFederation
		want uint64
	}{{nil, 0}, {federation(bundleKey(), 4), 0}, {federation(key, 4), 4}, {nil, 4}, {federation(key, 3), 4}, {federation(key, 5), 5}} {
		version := uint64(i + 1)
		if r := st.push(&chanceryv1.SyncUpdate{Version: version, SignedBundle: s.signed(), Federation: step.m}); r.GetAcknowledged() != version || r.GetRefused() != "" {
			t.Errorf("step %d: the agent says %v", i, r)
		}
		for deadline := time.Now().Add(wait.Limit); known() != step.want; time.Sleep(time.Millisecond) { // federated bundles are applied after the roots
			if time.Now().After(deadline) {
				t.Fatalf("step %d: known is %d; want %d", i, known(), step.want)
			}
		}
	}
	if text := a.log.String(); strings.Count(text, "rejected federated bundles") != 1 || strings.Count(text, "has older federated bundles") != 1 {
		t.Errorf("the log has %s", text)
	}

	if err := c.Naming.Subscribe("foo/web"); err != nil {
		t.Fatal(err)
	}
	if r := st.request(); strings.Join(r.GetServices(), " ") != "foo/web" || r.GetAcknowledged() != 6 {
		t.Errorf("the agent asks %v", r)
	}
	_, changed := c.Naming.Known()
	if err := st.Send(&chanceryv1.SyncUpdate{Naming: []*chanceryv1.ServiceIdentities{{Service: "foo/web", SpiffeIds: []string{web.String()}}}}); err != nil {
		t.Fatal(err)
	}
	<-changed
	if all, _ := c.Naming.Known(); len(all["foo/web"]) != 1 || all["foo/web"][0] != web {
		t.Errorf("known is %v", all)
	}
	if r := st.push(&chanceryv1.SyncUpdate{Version: 7, SignedBundle: s.signed()}); r.GetAcknowledged() != 7 {
		t.Errorf("then the agent says %v", r)
	}
	if all, _ := c.Naming.Known(); len(all["foo/web"]) != 1 {
		t.Error("silence was a word")
	}
	if _, n := a.last(); n != 7 {
		t.Errorf("roots were applied %d times", n)
	}
}
