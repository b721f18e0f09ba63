package svid

import (
	"crypto/x509"
	"strings"
	"testing"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// migrating returns a response in a migration from "old" to "new", which both federate with "partner".
func migrating(t *testing.T) response {
	c := &workloadapi.X509Context{Bundles: x509bundle.NewSet(), SVIDs: []*x509svid.SVID{
		{ID: spiffeid.RequireFromString("spiffe://old/web"), Hint: "front"},
		{ID: spiffeid.RequireFromString("spiffe://new/db"), Hint: "back"},
	}}
	for _, name := range []string{"old", "new", "partner"} {
		c.Bundles.Add(x509bundle.FromX509Authorities(spiffeid.RequireTrustDomainFromString(name),
			[]*x509.Certificate{pkitest.New(t, name, nil).Cert}))
	}
	return response{c, extras{details: &delivery.DeliveryDetails{LocalDomains: []string{"old", "new", "former"}}}}
}

func TestRootsOfAMigrationAreNotFederated(t *testing.T) {
	r := migrating(t)
	check := func(federated bool, want string) {
		t.Helper()
		var names []string
		for _, root := range r.roots(federated) {
			names = append(names, root.Subject.CommonName)
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("got %q; want %q", got, want)
		}
	}
	check(false, "new old")
	check(true, "new old partner")
	r.details = nil // an agent without the extension
	check(false, "old")
}

func TestChoose(t *testing.T) {
	r := migrating(t)
	for _, c := range []struct{ id, hint, want string }{
		{"", "", "/web"}, {"", "back", "/db"}, {"/db", "", "/db"}, {"spiffe://new/db", "back", "/db"},
		{"spiffe://old/db", "", "/db"}, {"spiffe://former/web", "", "/web"},
		{"spiffe://partner/db", "", ""}, {"/db", "front", ""}, {"/d", "", ""}, {"", "side", ""},
	} {
		got, err := r.choose(c.id, c.hint)
		if (c.want == "" && (err == nil || !strings.Contains(err.Error(), `offers spiffe://old/web (hint "front")`))) ||
			(c.want != "" && (err != nil || got.DefaultSVID().ID.Path() != c.want)) {
			t.Errorf("%+v: got %s, %v", c, got.DefaultSVID().ID, err)
		}
	}
}
