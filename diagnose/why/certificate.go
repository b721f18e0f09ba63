package why

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
)

// This file diagnoses a Certificate of cert-manager.

const (
	fixCertManager = "check that cert-manager's controller runs, and read its log"
	fixBundle      = "as a cluster admin, run `chancery trust prune-bundles`"
)

// isCertificateKind reports whether kubectl accepts a word for cert-manager's Certificates.
func isCertificateKind(kind string) bool {
	kind = strings.TrimSuffix(strings.ToLower(kind), ".cert-manager.io")
	return slices.Contains([]string{"certificate", "certificates", "cert", "certs"}, kind)
}

// RunCertificate diagnoses a Certificate. namespace may be empty if the name is unique. As Run does, it asks once more
// if an update seems to be on its way.
func (s *Inspector) RunCertificate(ctx context.Context, namespace, name string) (Report, error) {
	q := &adminv1.InspectCertificateRequest{Namespace: namespace, Name: name}
	for last := false; ; last = true {
		answers, _, err := client.CallAll(ctx, s.Replicas, AskTimeout,
			func(ctx context.Context, r *client.Replica) (*adminv1.InspectedSecret, error) {
				return adminv1.NewSecretsClient(r.Conn).InspectCertificate(ctx, q)
			})
		if err != nil {
			return Report{}, err
		}
		// All replicas watch the same cluster. One that has watched for longer may still know a deleted request.
		rank := func(x *adminv1.InspectedSecret) int {
			return slices.Index([]bool{!x.GetEnabled(), x.GetWatchError() != "", x.GetContent() == "unknown", true}, true)
		}
		best := slices.MaxFunc(client.Values(answers), func(a, b *adminv1.InspectedSecret) int { return rank(a) - rank(b) })
		if report := diagnoseCertificate(q, best); last || !report.Settling || !clock.Sleep(ctx, settleTime) {
			return report, ctx.Err()
		}
	}
}

// diagnoseCertificate judges the facts about a Certificate.
func diagnoseCertificate(q *adminv1.InspectCertificateRequest, x *adminv1.InspectedSecret) Report {
	name := strings.TrimPrefix(cmp.Or(x.GetNamespace(), q.GetNamespace())+"/"+q.GetName(), "/")
	r := &Report{Subject: "certificate " + name, SPIFFEID: x.GetSpiffeId()}
	c := certificateCheck{r, x, fmt.Sprintf("`cmctl renew -n %s %s`", x.GetNamespace(), q.GetName())}
	if c.checkExists() {
		c.checkState()
		c.checkSecret()
		c.checkRenewal()
		c.checkBundles()
	}
	r.Conclude("Certificate "+name, "has a current certificate in Secret "+x.GetSecretName(), partlyChecked)
	return *r
}

// certificateCheck has the checks of one Certificate.
type certificateCheck struct {
	report *Report
	*adminv1.InspectedSecret
	renew string // the command that renews it
}

// checkExists reports whether the server knows the Certificate's present state.
func (c certificateCheck) checkExists() bool {
	switch {
	case !c.GetEnabled():
		c.report.Add("certificate", Problem, "set certManager.enabled=true (docs/identities/secrets.md)",
			"the server is no issuer for cert-manager")
	case c.GetWatchError() != "":
		c.report.Add("certificate", Unknown, fixAPIServer, "the server cannot read the cluster: %s", c.GetWatchError())
	case c.GetAbsent():
		c.report.Add("certificate", Problem, "install cert-manager", "the cluster lacks cert-manager's CRDs")
	case c.GetNamespace() == "":
		c.report.Add("certificate", Problem,
			"check the namespace and the name, and that its issuerRef has the group chancery.dev",
			"no such Certificate uses Chancery")
	default:
		return true
	}
	return false
}

// checkState reports the state by which `chancery status` counts the Certificate.
func (c certificateCheck) checkState() {
	if c.GetIdentityRevoked() {
		c.report.Add("revocation", Problem, FixRevoked(c.GetSpiffeId()), "%s is revoked", c.GetSpiffeId())
	}
	switch state := c.GetState(); {
	case state == status.SecretCurrent:
		c.report.Add("certificate", OK, "", "it uses Chancery, and no request is waiting")
	case state == status.SecretRefused:
		c.report.Add("certificate", Problem, "correct that; if no new request follows, run "+c.renew,
			"it %s", c.GetDetail())
	case state != status.SecretPending:
		c.report.Add("certificate", Problem, fixCertManager+"; to renew it now, run "+c.renew, "it %s", c.GetDetail())
	case strings.Contains(c.GetDetail(), "is not approved"): // an approver needs a moment, but never a wrong kind
		c.report.AddBehind("certificate", "give its issuerRef `kind: ClusterIssuer`, without which it is never approved; "+
			"if it has that, check that cert-manager's approver may approve for clusterissuers.chancery.dev/*",
			"its request is not approved, as when its issuerRef lacks the kind")
	case c.GetContent() == "issued":
		c.report.Add("certificate", Note, "", "it %s", c.GetDetail())
	default:
		c.report.Settling = true
		c.report.Add("certificate", Unknown, "ask again; if that lasts, "+fixCertManager, "it %s", c.GetDetail())
	}
}

// checkSecret describes what the Secret holds.
func (c certificateCheck) checkSecret() {
	secret := "Secret " + c.GetSecretName()
	switch c.GetContent() {
	case "empty":
		c.report.Add("secret", Note, "", "%s has no certificate yet", secret)
	case "foreign":
		c.report.Add("secret", Note, "", "%s still has the certificate of its previous issuer", secret)
	case "issued":
		result := OK
		if c.GetState() == status.SecretExpired || c.GetDue() != "" {
			result = Note // the other checks say what is wrong
		}
		c.report.Add("secret", result, "", "%s has certificate %x for %s, with the expiry %s; its ca.crt has root %s",
			secret, c.GetSerial(), text.List(append([]string{c.GetSpiffeId()}, c.GetDnsNames()...), 10),
			text.Time(c.GetNotAfter().AsTime()), strings.Join(c.GetRoots(), ", "))
		if c.GetNote() != "" {
			c.report.Add("request", Note, "", "%s", c.GetNote())
		}
	default:
		c.report.Add("secret", Unknown, "run "+c.renew,
			"the contents of %s are not known, because the request that they came from is gone", secret)
	}
}

// checkRenewal says when the Secret is renewed next, and why.
func (c certificateCheck) checkRenewal() {
	due := c.GetDue()
	switch from := c.GetDueFrom(); {
	case c.GetRevoked():
		c.report.AddBehind("renewal", "the server renews it at once; if that lasts, "+fixCertManager, "%s", due)
	case due != "" && from == nil:
		c.report.Add("renewal", Problem, "change spec.renewal, or run "+c.renew,
			"it needs a renewal because %s, but its owner allows none", due)
	case due != "" && from.AsTime().After(c.GetTime().AsTime()):
		c.report.Add("renewal", Note, "to renew it sooner, run "+c.renew,
			"it needs a renewal because %s, and its next renewal window opens at %s", due, text.Time(from.AsTime()))
	case due != "":
		c.report.Add("renewal", Note, "", "the server renews it, because %s", due)
	case c.GetState() != status.SecretCurrent: // checkState has said what happens next
	case c.GetRenewalTime() != nil:
		c.report.Add("renewal", OK, "", "cert-manager renews it at %s", text.Time(c.GetRenewalTime().AsTime()))
	default:
		c.report.Add("renewal", Note, "", "cert-manager plans no renewal")
	}
}

// checkBundles checks the caBundles that are injected from the Secret.
func (c certificateCheck) checkBundles() {
	sound := 0
	for _, b := range c.GetBundles() {
		switch {
		case len(b.GetStolen()) > 0:
			c.report.Add("bundle", Problem, "wait until the rotation has retired it; then, "+fixBundle,
				"the caBundle of %s has the stolen root %s", b.GetName(), strings.Join(b.GetStolen(), ", "))
		case len(b.GetLacks()) > 0:
			c.report.AddBehind("bundle", "check that cert-manager's cainjector runs, and read its log",
				"the caBundle of %s lacks root %s", b.GetName(), strings.Join(b.GetLacks(), ", "))
		case len(b.GetRetired()) > 0:
			c.report.Add("bundle", Note, fixBundle, "the caBundle of %s still has the retired root %s", b.GetName(),
				strings.Join(b.GetRetired(), ", "))
		default:
			sound++
		}
	}
	if sound > 0 && c.GetContent() == "issued" {
		c.report.Add("bundle", OK, "", "%s its roots", text.Phrase(sound, "caBundle has", "caBundles have"))
	}
}
