package certmanager

import (
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/dnsnames"
	"github.com/chancery-project/chancery/csr/signer"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/hostname"
)

// names are those that a certificate gets, beside its ID.
type names struct {
	dns        []string
	commonName string   // empty for the derived one
	omitted    []string // describes what was requested, and is left out
}

// authorize decides on the names of a request. id is that of its Certificate, in any trust domain. ownWebhook has the
// hosts of cert-manager's webhook.
func authorize(a *ask, id trust.ID, tenant dnsnames.Tenant, ownWebhook []string) (names, *signer.Refusal) {
	for _, uri := range a.uris {
		// The trust domain is not compared, so that a migration needs no edit. The certificate gets the current one.
		if asked, err := trust.ParseID(uri); err != nil || asked.Path() != id.Path() {
			return names{}, signer.Permanent(signer.ReasonNames, "the request asks for the URI %.200q, but this "+
				"Certificate's only URI is %s; remove uris", uri, id)
		}
	}
	dns, short, d := tenant.Names(a.dns)
	if d != nil {
		return names{}, refusalOf(d)
	}
	n := names{dns: dns, omitted: append(collect.Map(short, quote), a.omitted...)}
	if r := n.chooseCommonName(a, hostname.Derive(id.Path()), tenant); r != nil {
		return names{}, r
	}
	for _, host := range ownWebhook {
		_, parent, _ := strings.Cut(host, ".")
		if slices.Contains(dns, host) || slices.Contains(dns, "*."+parent) {
			return names{}, signer.Permanent(signer.ReasonNames, "%q is cert-manager's own webhook, without which it "+
				"renews no Certificate, so one expiry would stop it for good; let the webhook manage its own "+
				"certificate", host)
		}
	}
	return n, nil
}

// chooseCommonName keeps the requested common name, replaces it with the derived one, or refuses the request.
func (n *names) chooseCommonName(a *ask, derived string, tenant dnsnames.Tenant) *signer.Refusal {
	if a.commonName == "" || a.commonName == derived {
		return nil
	}
	d := tenant.CommonName(a.commonName)
	if d == nil {
		n.commonName = a.commonName
		return nil
	}
	if d.Code == codes.Unavailable {
		return refusalOf(d)
	}
	// A server's common name is a label that nothing checks. One that repeats a DNS name is no chosen login either.
	repeats := slices.ContainsFunc(a.dns, func(name string) bool {
		return strings.HasPrefix(strings.ToLower(name)+".", strings.ToLower(a.commonName)+".")
	})
	if len(n.dns) > 0 && (!a.client || repeats) {
		n.omitted = append(n.omitted, "the common name "+quote(a.commonName))
		return nil
	}
	return signer.Permanent(signer.ReasonNames, "the common name %s; set commonName to %s and map that to the login "+
		"in the server, or ask an admin to add it to certManager.grants", text.Shorten(d.Detail, 400), derived)
}

func quote(name string) string { return strconv.Quote(text.Shorten(name, 80)) }

func refusalOf(d *csr.Denial) *signer.Refusal {
	if d.Code == codes.Unavailable {
		return signer.Transient(d.Reason, "%s", d.Detail)
	}
	return signer.Permanent(signer.ReasonNames, "%s", text.Shorten(d.Detail, 800))
}
