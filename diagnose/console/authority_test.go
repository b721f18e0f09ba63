package console

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/health"
)

func TestChainIsATree(t *testing.T) {
	public, key, _ := ed25519.GenerateKey(nil)
	state := new(health.State)
	for _, c := range []struct {
		kind, name, parent string
		inUse              bool
	}{
		{health.KindIssuer, "next", "new", false}, {health.KindRoot, "new", "new", false},
		{health.KindIssuer, "retired", "old", false}, {health.KindServer, "server", "active", true},
		{health.KindIssuer, "active", "middle", true}, {health.KindIntermediate, "middle", "old", true},
		{health.KindRoot, "old", "old", true}, {health.KindIssuer, "orphan", "removed", false},
		{health.KindIntermediate, "x", "y", false}, {health.KindIntermediate, "y", "x", false},
	} {
		subject := pkix.Name{CommonName: "all have one name"}
		der, err := x509.CreateCertificate(rand.Reader,
			&x509.Certificate{Subject: subject, SubjectKeyId: []byte(c.name), AuthorityKeyId: []byte(c.parent)},
			&x509.Certificate{Subject: subject}, public, key)
		if err != nil {
			t.Fatal(err)
		}
		state.Certs = append(state.Certs, health.Certificate{Kind: c.kind, ID: c.name, InUse: c.inUse, DER: der})
	}
	var got []string
	for _, c := range chainOf(state) {
		got = append(got, fmt.Sprint(c.Depth, c.ID))
	}
	if want := "0old 1middle 2active 3server 1retired 0new 1next 0orphan 0x 1y"; strings.Join(got, " ") != want {
		t.Errorf("got %q; want %s", got, want)
	}
}

func TestLongSpansAreInYears(t *testing.T) {
	now := time.Now()
	for days, want := range map[time.Duration]string{364: "364 d", 365: "1 y", 550: "1.5 y", 3649: "10 y"} {
		if got := left(now, now.Add(days*day)); got != want {
			t.Errorf("%d days: got %q; want %q", days, got, want)
		}
	}
}
