package server

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

func opened(t *testing.T, s *Settings, log *bytes.Buffer) *Server {
	t.Helper()
	server := &Server{state: &replicaState{settings: s, logger: slog.New(slog.NewTextHandler(log, nil)), registry: prometheus.NewRegistry()}}
	if err := server.state.open(t.Context()); err != nil {
		server.Close()
		t.Fatal(err)
	}
	return server
}

// TestD15OwnCertificateFollowsTheMigration checks that the server's certificate moves to the new trust domain when a
// migration is activated and keeps its DNS names, that the roots file covers both domains meanwhile, and that the
// server restarts with either domain in its config.
func TestD15OwnCertificateFollowsTheMigration(t *testing.T) {
	dir := t.TempDir()
	named := func(td string, issuers ...string) *Settings {
		t.Helper()
		text := strings.NewReplacer("state/state.db", "state.db", "trustDomain: cluster.local", "trustDomain: "+td).Replace(minimal) + "issuanceLog: log\nserverNames: [ca.example]\n"
		for _, domain := range issuers {
			text += "issuers: [{identity: 'spiffe://" + domain + "/ns/a/sa/b', maxLifetime: 1h}]\n"
		}
		s, err := parseConfig([]byte(text), filepath.Join(dir, "server.yaml"), nil)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	refusesIssuer := func(err error) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), "issuers[0].identity: spiffe://other/ns/a/sa/b is not") {
			t.Errorf("with an issuer of another trust domain: %v", err)
		}
	}
	refusesIssuer(Init(t.Context(), named("cluster.local", "other"), t.Output()))
	s := named("cluster.local")
	if err := Init(t.Context(), s, t.Output()); err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	server := opened(t, s, &log)
	a := server.state.authority
	if !a.Election.TakeLease(t.Context()) {
		t.Fatal("it does not drive")
	}
	change := func(f func(s *document.DomainState)) {
		t.Helper()
		if err := a.Change(t.Context(), func(d *document.Document) error { f(d.State(a.Domain())); return nil }); err != nil {
			t.Fatal(err)
		}
	}
	own := func(want string, roots int) {
		t.Helper()
		key, err := ca.GenerateKey(ca.P256)
		if err != nil {
			t.Fatal(err)
		}
		got, err := server.state.certificate.Issue(t.Context(), key)
		if err != nil {
			t.Fatal(err)
		}
		old, err := trust.ParseDomain("cluster.local")
		if err != nil {
			t.Fatal(err)
		}
		// Validate it as the SVID rotator does, which still expects the ID in the old trust domain.
		id, err := trust.NewIdentity(trust.SystemID(old, "server"), got.Chain, key, got.Bundle, time.Now())
		if err != nil || got.Chain[0].URIs[0].String() != want || !slices.Equal(got.Chain[0].DNSNames, []string{"ca.example"}) {
			t.Errorf("it is %v with names %v, %v; want %s", id, got.Chain[0].DNSNames, err, want)
		}
		if err := server.state.settings.Storage.WriteRoots(a.Document()); err != nil {
			t.Fatal(err)
		}
		data, err := os.ReadFile(server.state.settings.Storage.RootsFile())
		if err != nil {
			t.Fatal(err)
		}
		if certs, err := trust.ParseCertificates(data); err != nil || len(certs) != roots {
			t.Errorf("the file for agents has %d roots, want %d: %v", len(certs), roots, err)
		}
	}
	own("spiffe://cluster.local/chancery/server", 1)
	change(func(s *document.DomainState) {
		s.Rotation = &document.Rotation{ID: "m", Kind: document.KindRoot, FromRoot: s.Authorities[0].ID, FromIssuer: s.Authorities[1].ID, Phase: document.PhasePrepare,
			Started: time.Now(), Since: time.Now(), Migration: &document.Migration{From: "cluster.local", To: "new.example", Share: 100}}
	})
	if err := a.Successors.Make(t.Context(), "m"); err != nil {
		t.Fatal(err)
	}
	change(func(s *document.DomainState) { s.Rotation.Phase = document.PhaseIssue })
	own("spiffe://cluster.local/chancery/server", 2)
	change(func(s *document.DomainState) {
		s.Authorities.Activate(document.KindRoot, s.Rotation.ToRoot, time.Now())
		s.Authorities.Activate(document.KindIssuer, s.Rotation.ToIssuer, time.Now())
		s.Rotation.Phase = document.PhaseActivate
	})
	own("spiffe://new.example/chancery/server", 2)
	to, err := trust.ParseDomain("new.example")
	if err != nil {
		t.Fatal(err)
	}
	change(func(s *document.DomainState) {
		s.Become(a.Domain(), to)
		s.DropRoot(s.Rotation.FromRoot)
		s.EndRotation("done", time.Now())
	})
	own("spiffe://new.example/chancery/server", 1)
	server.Close()
	for _, name := range []string{"new.example", "cluster.local"} {
		log.Reset()
		server = opened(t, named(name), &log)
		a = server.state.authority
		if server.state.settings.Storage.domain.String() != "cluster.local" || a.CurrentDomain() != to {
			t.Errorf("by %s: the line is %s and is %s now", name, server.state.settings.Storage.domain, a.CurrentDomain())
		}
		own("spiffe://new.example/chancery/server", 1)
		if warns := strings.Contains(log.String(), "trustDomain in the config is not the authority's current trust domain"); warns != (name == "cluster.local") {
			t.Errorf("by %s the log says %s", name, log.String())
		}
		server.Close()
	}
	opened(t, named("new.example", "cluster.local"), &log).Close()
	opened(t, named("cluster.local", "new.example"), &log).Close()
	refusesIssuer(openAndClose(t, named("new.example", "other")))
	stranger := named("stranger.example")
	if err := openAndClose(t, stranger); err == nil || !strings.Contains(err.Error(), "stranger.example") {
		t.Errorf("a config of another authority: %v", err)
	}
}

// TestAliases checks that trustDomainAliases must be at most 32 valid, distinct trust domains other than trustDomain.
func TestAliases(t *testing.T) {
	var many []string
	for i := range 33 {
		many = append(many, string(rune('a'+i%26))+strings.Repeat("x", i+1))
	}
	for list, want := range map[string]string{
		"legacy.example, old": "[legacy.example old]", "": "[]", "Legacy": "trustDomainAliases[0]", "'spiffe://a'": "trustDomainAliases[0]",
		"a, a": "trustDomainAliases[1]: a is listed twice", "cluster.local": "trustDomainAliases[0]: cluster.local is trustDomain itself",
		strings.Join(many, ", "): "lists 33 trust domains",
	} {
		s, err := parseConfig([]byte(minimal+"trustDomainAliases: ["+list+"]\n"), "/c/server.yaml", nil)
		var got string
		if err != nil {
			got = err.Error()
		} else {
			var names []string
			for _, d := range s.aliases {
				names = append(names, d.String())
			}
			got = "[" + strings.Join(names, " ") + "]"
		}
		if !strings.Contains(got, want) {
			t.Errorf("%q: %s, want %s", list, got, want)
		}
	}
}
