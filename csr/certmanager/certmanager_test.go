package certmanager

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/csr/dnsnames"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// The rules for requests are tested against a real API server, in test/certmanager.

func TestConfig(t *testing.T) {
	all := pkitest.Must(clusters.Parse([]clusters.Config{
		{Name: "own", Issuer: "https://own.example", Audiences: []string{"chancery"}, InCluster: true},
		{Name: "far", Issuer: "https://far.example", Audiences: []string{"chancery"}, Kubeconfig: "/far"},
	}))
	s, err := Parse(&Config{}, all)
	if err != nil || s.Cluster.Name != "own" || s.MaxDuration != 2160*time.Hour || s.quota != 200 {
		t.Errorf("the defaults: %+v, %v", s, err)
	}
	if s, err := Parse(&Config{Enabled: new(false), Quota: 5}, all); s != nil || err != nil {
		t.Errorf("turned off: %+v, %v", s, err)
	}
	for key, configs := range map[string][]Config{
		"maxDuration":   {{MaxDuration: "59m"}, {MaxDuration: "2161h"}, {MaxDuration: "long"}},
		"quota":         {{Quota: -1}, {Quota: maxQuota + 1}},
		"cluster":       {{Cluster: "other"}},
		"clusterDomain": {{ClusterDomain: "a_b"}},
		"grants[0]":     {{Grants: []dnsnames.Grant{{Namespace: "edge"}}}},
	} {
		for _, c := range configs {
			if _, err := Parse(&c, all); err == nil || !strings.Contains(err.Error(), "certManager."+key) {
				t.Errorf("%+v: %v", c, err)
			}
		}
	}
}

func TestLoopsAreThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const quota = 10
		limit := newThrottle(quota)
		// loop asks every second for a day, and counts the certificates.
		loop := func(namespace string, uid func(int) string) (issued int) {
			for i := range 86400 {
				if r := limit.take(namespace, uid(i)); r == nil {
					issued++
				} else if r.Final || r.Reason != csr.ReasonBusy {
					t.Fatal(r)
				}
				time.Sleep(time.Second)
			}
			return issued
		}
		if n := loop("shop", func(int) string { return "same" }); n < 300 || n > certificateBurst+24*12 {
			t.Errorf("one Certificate got %d", n)
		}
		if r := limit.take("shop", "neighbor"); r != nil {
			t.Errorf("its neighbor: %v", r)
		}
		if n := loop("bank", strconv.Itoa); n > quota*(namespaceBurst+24*namespaceHourly) {
			t.Errorf("invented Certificates got %d", n)
		}
	})
}

// A full namespace of one-hour certificates also gets through a rotation and its rollback every day.
func TestOrdinaryRenewalsAreNotThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limit := newThrottle(defaultQuota)
		for round := range 7 * 36 {
			times := 1
			if round%36 == 0 {
				times += 6
			}
			for i := range times * defaultQuota {
				if r := limit.take("shop", fmt.Sprint(i%defaultQuota)); r != nil {
					t.Fatalf("round %d: %v", round, r)
				}
			}
			time.Sleep(40 * time.Minute)
		}
	})
}

func TestMessageExplainsAShorterLifetime(t *testing.T) {
	domain := pkitest.Must(trust.ParseDomain("cluster.local"))
	by := authority.SecretSigner{
		Issuer: catest.NewSigner(t, domain).NewIssuer(1), ID: pkitest.Must(ca.SecretID(domain, "shop", "web")),
		Limit: "the root expires",
	}
	d := decider{settings: &Settings{MaxDuration: 2 * time.Hour}}
	for _, c := range []struct {
		asked    time.Duration
		notAfter time.Time
		want     string
	}{
		{2 * time.Hour, time.Now().Add(2 * time.Hour), ""},
		{3 * time.Hour, time.Now().Add(2 * time.Hour), "certManager.maxDuration is 2h."},
		{3 * time.Hour, by.Issuer.NotAfter(), "the root expires."},
	} {
		message := d.message(&ask{duration: c.asked}, names{}, by, c.notAfter)
		if _, why, _ := strings.Cut(message, "It expires early, because "); why != c.want {
			t.Errorf("got %q, want %q", message, c.want)
		}
	}
}
