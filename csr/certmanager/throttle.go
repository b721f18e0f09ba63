package certmanager

import (
	"time"

	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/signer"
	"github.com/chancery-project/chancery/internal/limits"
)

// A rotation with its rollback takes about five issuances, and the shortest certificate 1.5 each hour.
const (
	// A Certificate gets certificateBurst issuances at once, and then one in each certificateInterval.
	certificateBurst    = 20
	certificateInterval = 5 * time.Minute
	// A namespace gets these many for each Certificate of its quota.
	namespaceBurst  = 20
	namespaceHourly = 2

	maxBuckets = 100_000
)

// throttle bounds the certificates that a loop can obtain. The limit of each Certificate keeps one that renews without
// pause from using up its namespace's. The limit of the namespace stops a loop that invents Certificates.
type throttle struct{ certificates, namespaces *limits.Rate[string] }

func newThrottle(quota int) throttle {
	hourly := rate.Every(time.Hour / time.Duration(namespaceHourly*quota))
	return throttle{
		certificates: limits.NewSeparateRate[string](rate.Every(certificateInterval), certificateBurst, maxBuckets),
		namespaces:   limits.NewSeparateRate[string](hourly, namespaceBurst*quota, maxBuckets),
	}
}

// take counts one issuance, or refuses it for now. A refusal counts for neither limit.
func (t throttle) take(namespace, certificateUID string) *signer.Refusal {
	own := t.certificates.Bucket(certificateUID)
	if own.Tokens() < 1 {
		return signer.Transient(csr.ReasonBusy, "the Certificate is renewed too often, and now gets one certificate "+
			"in %.0f minutes; check that renewBefore is well below its lifetime, and that no other Certificate has "+
			"its secretName", certificateInterval.Minutes())
	}
	if _, ok := t.namespaces.Allow(namespace); !ok {
		return signer.Transient(csr.ReasonBusy, "namespace %s has requested too many certificates, and is throttled; "+
			"stop what creates its Certificates in a loop, or ask an admin to raise certManager.quota", namespace)
	}
	own.Allow()
	return nil
}
