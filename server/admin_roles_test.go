package server

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
)

const mintKey = "scopes[].mint"

// wantMint mints a certificate and a token. If refusal is not empty, both calls must be denied with that text.
func (s remoteServer) wantMint(mint adminv1.MintClient, q *adminv1.MintSVIDRequest, refusal string) {
	s.t.Helper()
	q.Csr = requestFor(must(ca.GenerateKey(ca.P256)))
	for _, audiences := range [][]string{nil, {"cloud"}} {
		q.Audiences = audiences
		var err error
		s.await("the server can sign", func() bool {
			_, err = mint.MintSVID(s.t.Context(), q)
			return status.Code(err) != codes.Unavailable
		})
		want := codes.OK
		if refusal != "" {
			want = codes.PermissionDenied
		}
		if status.Code(err) != want || !strings.Contains(fmt.Sprint(err), refusal) {
			s.t.Errorf("%s with %q and %q for %q: got %v, want %q",
				q.SpiffeId, q.DnsNames, q.CommonName, audiences, err, refusal)
		}
	}
}

func TestInvariant2AScopeMintsOnlyWhatItMay(t *testing.T) {
	t.Parallel()
	const tom = local + "/admin/tom"
	s := startRemote(t, fmt.Sprintf(`jwt: {}
scopes:
- {name: on-call, admins: [%[1]s, %s, %s, %s], idPaths: [/ns/pay], dnsSuffixes: [pay.example.org], commonNames: [pay]}
- {name: hosts, admins: [%[1]s], idPaths: [/hosts], machines: [host-*], dnsSuffixes: [hosts.example.org]}
- {name: group, admins: [%[1]s], idPaths: [/group], groups: [group]}
- {name: tests, admins: [%[1]s], idPaths: [/tests], mint: true}
- {name: strict, admins: [%[1]s], idPaths: [/strict], machines: [strict-*], mint: false}
`, sam, tom, victor, alice))
	for _, c := range []struct{ caller, id, dns, commonName, refusal string }{
		{caller: tom, id: "/ns/pay/sa/ledger", refusal: mintKey},
		{caller: tom, id: "/tests/a", refusal: "outside your scope"},
		{caller: tom, id: "/strict/a", refusal: "outside your scope"},
		{caller: victor, id: "/ns/pay/sa/ledger", refusal: mintKey},
		{caller: alice, id: "/ns/pay/sa/ledger"},
		{caller: alice, id: "/strict/a"},
		{caller: sam, id: "/hosts/a"},
		{caller: sam, id: "/group/a", dns: "hosts.example.org"},
		{caller: sam, id: "/tests/a"},
		{caller: sam, id: "/strict/a", refusal: mintKey},
		{caller: sam, id: "/ns/pay/sa/ledger", refusal: mintKey},
		{caller: sam, id: "/hosts/ns/pay/sa/ledger", refusal: mintKey},
		{caller: sam, id: "/hosts/a", dns: "pay.example.org", refusal: mintKey},
		{caller: sam, id: "/hosts/a", commonName: "pay", refusal: mintKey},
	} {
		s.wantMint(adminv1.NewMintClient(s.dial(s.valid(c.caller))),
			&adminv1.MintSVIDRequest{SpiffeId: c.id, DnsNames: strings.Fields(c.dns), CommonName: c.commonName},
			c.refusal)
	}

	t.Log("the key limits neither registrations nor revocations")
	for _, id := range []string{"/strict/a", "/ns/pay/sa/ledger"} {
		must(adminv1.NewRegistrationsClient(s.dial(s.valid(sam))).CreateRegistration(t.Context(),
			&adminv1.CreateRegistrationRequest{
				SpiffeId: id, Machine: "strict-1", Selectors: []string{"uid:1"},
			}))
	}
	must(chanceryv1.NewAdminClient(s.dial(s.valid(tom))).Revoke(t.Context(),
		&chanceryv1.RevokeRequest{Predicate: &chanceryv1.Predicate{SpiffeId: local + "/ns/pay/sa/ledger"}}))
}

func TestReloadAppliesMintToOpenConnections(t *testing.T) {
	t.Parallel()
	keys := "groups: []"
	c := startFederated(t, t.TempDir(), "cluster.local",
		"jwt: {}\nscopes: [{name: pay, admins: ["+sam+"], idPaths: [/pay], "+keys+"}]\n")
	mint := adminv1.NewMintClient(c.dial(c.valid(sam)))
	for _, step := range []struct{ keys, refusal string }{
		{"mint: true", ""}, {"machines: []", mintKey}, {"groups: [pay]", ""}, {"groups: [pay], mint: false", mintKey},
	} {
		c.edit(keys, step.keys)
		keys = step.keys
		c.wantDrift(`config.unapplied .*a reload: scopes\|`)
		must(0, c.Reloader.Reload())
		c.wantMint(mint, &adminv1.MintSVIDRequest{SpiffeId: "/pay/ledger"}, step.refusal)
	}
}
