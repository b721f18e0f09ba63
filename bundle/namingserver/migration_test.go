package namingserver

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestNewDocumentAppliesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var doc atomic.Pointer[document.Document]
		var adopted notify.Signal
		doc.Store(&document.Document{Version: 1})
		d := openController(t, &doc)
		id := pkitest.Must(trust.ParseID("spiffe://td/x"))
		d.env.Authority = signaling{d.env.Authority, &adopted}
		go d.Run(t.Context())
		synctest.Wait()
		doc.Store(&document.Document{Version: 2, Domains: map[string]*document.DomainState{
			"td": {Revocations: []document.Revocation{{SPIFFEID: id.String()}}},
		}})
		adopted.Notify()
		if synctest.Wait(); !d.Revoked(id) {
			t.Error("the document was not read")
		}
	})
}

func TestMigrationBreaks(t *testing.T) {
	var many []string
	for i := range maxListed / 5 {
		many = append(many, fmt.Sprint("spiffe://td/vm/", i))
	}
	config := &Config{Rules: []RuleConfig{
		{"a/fine", []string{"spiffe://td/x", "spiffe://new/x", "spiffe://td/y", "spiffe://foreign/z"}},
		{"a/early", []string{"spiffe://new/x"}},
		{"a/large", many},
	}}
	open := func(aliases ...trust.Domain) *Controller {
		aliases = append(aliases, domain(t, "a"), domain(t, "b"), domain(t, "c"), domain(t, "d"))
		return pkitest.Must(pkitest.Must(Parse(config, domain(t, "td"), nil)).Open(Env{
			Authority: polled(func() *document.Document { return &document.Document{} }), Domain: domain(t, "td"),
			Aliases: aliases, Metrics: prometheus.NewRegistry(),
		}))
	}
	got := slices.Sorted(slices.Values(open().MigrationBreaks(domain(t, "new"))))
	if len(got) != 2 || !strings.Contains(got[0], "a/early: spiffe://new/x") || !strings.Contains(got[1], "a/large") {
		t.Errorf("got %q", got)
	}
	if ids, _ := open(domain(t, "new")).Source()("", "a/large"); len(ids) != maxListed {
		t.Errorf("the engine lists %d identities, not %d", len(ids), maxListed)
	}
}

// signaling is an Authority that signals its changes.
type signaling struct {
	Authority
	adopted *notify.Signal
}

func (s signaling) NextDocument() <-chan struct{} { return s.adopted.Next() }
