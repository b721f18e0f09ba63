package publish

import (
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestObjectsOfFormerTrustDomains(t *testing.T) {
	rootOf := func(domain string) *pkitest.CA {
		uris := []*url.URL{{Scheme: "spiffe", Host: domain}}
		return pkitest.New(t, domain, nil, func(s *pkitest.Spec) { s.URIs = uris })
	}
	current := pkitest.New(t, "current", nil)
	removed := pkitest.New(t, "removed", nil)
	key := []byte("current")
	earlier := []byte("earlier")
	doc := &document.Document{Domains: map[string]*document.DomainState{"a": {
		Domain: "c", Former: []string{"a", "b"}, BundleKey: &document.BundleKey{Public: key},
		KeyHistory:  endorsement.History{{Kind: endorsement.Succeed, Key: key, By: earlier}}.Marshal(),
		Authorities: []document.Authority{{Kind: document.KindRoot, ID: pki.ID(current.Cert)}},
		Past:        []document.PastRotation{{Rotation: document.Rotation{ToRoot: pki.ID(removed.Cert)}}},
	}}}
	for name, c := range map[string]struct {
		manager, pin string
		root         *pkitest.CA
		want         bool
	}{
		"current root":                 {"chancery-a", "", current, true},
		"removed root":                 {"chancery-b", "", removed, true},
		"forgotten root":               {"chancery-a", "", rootOf("b"), true},
		"forgotten trust domain":       {"chancery-d", endorsement.PinOf(key), rootOf("d"), true},
		"earlier bundle key":           {"chancery-a", endorsement.PinOf(earlier), rootOf("a"), true},
		"another CA with the old name": {"chancery-a", "", rootOf("a"), false},
		"and with the same root":       {"chancery-a", "0123", current, false},
		"another CA under the root":    {"chancery-d", "", current, false},
		"istiod":                       {"pilot-discovery", "", current, false},
		"a tenant's copy":              {"kubectl", endorsement.PinOf(key), current, false},
	} {
		data := map[string]string{"roots.pem": pkitest.PEM(c.root), "roots.pem.pin": c.pin}
		if got := wrote(doc, must(trust.ParseDomain("c")), c.manager, data); got != c.want {
			t.Errorf("%s: taken over: %t", name, got)
		}
	}
}

func TestFieldManager(t *testing.T) {
	all := must(clusters.Parse([]clusters.Config{{Name: "one", InCluster: true}}))
	long := must(trust.ParseDomain(strings.Repeat("a.", 100) + "example"))
	for _, manager := range []string{"", "mine"} {
		p := must(Parse(&Config{ConfigMaps: &MapsConfig{}, FieldManager: manager}, long, all))
		p.SetCA(document.New, nil)
		if takesOver := p.isFormer != nil; takesOver != (manager == "") {
			t.Errorf("with fieldManager %q, it takes over: %t", manager, takesOver)
		}
	}
}

func TestOwnNamespaces(t *testing.T) {
	p := &Settings{admins: &clusters.Config{Name: "home"}}
	for name, want := range map[string][]string{"home": {"agents", "chancery"}, "remote": {"agents"}} {
		cluster := clusters.Config{Name: name, NodeAgents: []string{"agents/chancery-agent", "istio-system/ztunnel"}}
		if got := p.ownNamespaces(cluster); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}
