package publish

import (
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// Contents are the roots of one moment.
type Contents struct {
	Generation uint64
	Roots      string // PEM, of the authority's domains
	Bundle     string // of the present domain, as a SPIFFE bundle
	Pin        string // the CA pin; empty while servers need no endorsement
}

// ContentsOf returns what is published of a bundle. Hint is how often readers should look again.
func ContentsOf(b *trust.Bundle, hint time.Duration) (Contents, error) {
	all := b.All()
	if len(all) == 0 {
		return Contents{}, fmt.Errorf("the bundle of %s has no roots; keeping the published roots", b.Domain())
	}
	text, err := spiffebundle.FromTrust(b, hint).Marshal()
	if err != nil {
		return Contents{}, fmt.Errorf("writing the bundle of %s: %w", b.Domain(), err)
	}
	return Contents{Generation: b.Generation(), Roots: string(trust.EncodeCertificates(all...)), Bundle: string(text)}, nil
}

// caKey repeats roots.pem for readers that know only this name, such as the Gateway API's BackendTLSPolicy. Release
// 0.9.0 does not write it, but applies under the same field manager. So the API server removes the key with that
// release's first write, and the key is never older than roots.pem.
const caKey = "ca.crt"

// copyOfRoots returns the value of caKey. That is empty if the ConfigMap has no room for it, because the API server
// would then refuse the other keys too.
func (c Contents) copyOfRoots() string {
	if 2*len(c.Roots)+len(c.Bundle)+len(c.Pin) > corev1.MaxSecretSize {
		return ""
	}
	return c.Roots
}

// The two ClusterTrustBundles of a signer, which pods select by signer name and label. The canary gets new roots first,
// so that problems show there first.
const (
	Live   = "live"
	Canary = "canary"
	// VersionLabel has Live or Canary.
	VersionLabel = "chancery.dev/cluster-trust-bundle-version"
	// SinceAnnotation records when the canary got its current roots, so that a new leader does not restart the wait.
	SinceAnnotation = "chancery.dev/canary-since"
)

// ByAnnotation records the field manager on a ConfigMap. It survives edits of the keys, which distinguishes an edited
// object from one that another manager owned first.
const ByAnnotation = "chancery.dev/roots-published-by"

// BundleName returns the name of a ClusterTrustBundle: the API demands that it begins with that of its signer.
func BundleName(signer, version string) string {
	return strings.ReplaceAll(signer, "/", ":") + ":" + version
}

// TrustBundleState is a ClusterTrustBundle as it is found.
type TrustBundleState struct {
	Roots string    // empty: there is none
	Since time.Time // of the canary; zero if that is not known
}

// TrustBundleStep is what is to be written now.
type TrustBundleStep struct {
	Canary, Live bool      // the bundles to write
	Since        time.Time // the canary's new SinceAnnotation
	Due          time.Time // when the live bundle will be written; zero unless it is waiting
}

// NextStep returns the writes that are due. The canary is updated immediately, and the live bundle once the canary has
// had the roots for the lead time. A missing live bundle has no readers to protect and is written immediately.
func NextStep(live, canary TrustBundleState, want string, lead time.Duration, now time.Time) (s TrustBundleStep) {
	since := canary.Since
	if canary.Roots != want || since.IsZero() || since.After(now.Add(time.Minute)) {
		s.Canary = true
		since = now.UTC().Truncate(time.Second)
		s.Since = since
	}
	switch due := since.Add(lead); {
	case live.Roots == want:
	case live.Roots == "", !now.Before(due):
		s.Live = true
	default:
		s.Due = due
	}
	return s
}
