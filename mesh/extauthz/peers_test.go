package extauthz_test

import (
	"testing"

	"github.com/chancery-project/chancery/policy"
)

// TestPeersWithoutSPIFFEIDs checks that port policies handle clients with DNS identities, and TLS clients without a
// certificate.
func TestPeersWithoutSPIFFEIDs(t *testing.T) {
	a := &agent{}
	client := dialed(t, a.config())
	const own = "spiffe://td/ns/a/sa/server"
	peers := []struct{ source, destination string }{{"", ""}, {"", own}, {"web.example", own}, {"web.other", own}}
	for want, grant := range map[string]*policy.Grant{
		"-+++": {Clients: policy.ClientsTLS},
		"--++": {Clients: policy.ClientsAuthenticated},
		"--+-": {Clients: policy.ClientsListed, Names: []string{"*.example"}},
	} {
		set := *sets("")["none"]
		set.Ports = []policy.PortPolicy{{Grants: []*policy.Grant{grant}}}
		a.use(t, &set)
		for i, p := range peers {
			req := checkOf(p.source, "GET", "/", nil)
			req.Attributes.Destination.Principal = p.destination
			if r := ask(t, client, req); (r.GetOkResponse() != nil) != (want[i] == '+') {
				t.Errorf("clients %s, peer %+v: %v", grant.Clients, p, r)
			}
		}
	}
}
