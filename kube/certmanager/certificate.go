package certmanager

import (
	"math"
	"time"

	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
)

const (
	// settleTime is how long a Certificate's status may disagree with its request after an issuance. Two controllers of
	// cert-manager write that status, and the two watches are not ordered.
	settleTime = 2 * time.Minute
	// maxWindows bounds the work of NextRenewal.
	maxWindows = 32
)

// certificateRecord is a Certificate as its own object describes it, without what only its requests tell.
type certificateRecord struct {
	Certificate
	deleting bool
	revised  time.Time // when the watch saw the revision change, or zero
}

func parseCertificate(in runtime.Object) *certificateRecord {
	o := in.(*certificateObject)
	r := &certificateRecord{deleting: o.DeletionTimestamp != nil, Certificate: Certificate{
		Namespace: o.Namespace, Name: o.Name, UID: string(o.UID), Created: o.CreationTimestamp.Time,
		SecretName: printable(o.Spec.SecretName), Leaving: !o.Spec.IssuerRef.ours(),
		Revision: int(max(0, min(o.Status.Revision, math.MaxInt32/2))),
		NotAfter: o.Status.NotAfter.time(), RenewalTime: o.Status.RenewalTime.time(),
		RenewalDisabled: o.Spec.Renewal.Policy == "Disabled", version: o.ResourceVersion, generation: o.Generation,
	}}
	for _, w := range o.Spec.Renewal.Windows[:min(len(o.Spec.Renewal.Windows), maxWindows)] {
		length, _ := time.ParseDuration(w.WindowDuration) // a window without a length never opens
		r.Windows = append(r.Windows, Window{text.Clip(w.Cron, 500), text.Clip(w.Timezone, 100), length})
	}
	switch issuing := o.Status.Conditions.of("Issuing"); {
	case issuing.holds():
		r.Issuing = true
		r.IssuingSince = issuing.LastTransitionTime.time()
	case issuing.Status == "False" && issuing.Reason != reasonIssued:
		r.Refusal = issuing.refusal("", true)
	}
	return r
}

func (r *certificateRecord) owner() owner { return owner{r.Namespace, r.UID} }

// awaits reports whether the Certificate waits for the answer to a request.
func (r *certificateRecord) awaits(request *Request) bool {
	return r != nil && r.owner() == request.owner && !r.Leaving && !r.deleting && r.Issuing &&
		request.revision == r.Revision+1
}

// describe completes a Certificate with the requests of its current and its next revision, which may be nil. It returns
// nil if the Certificate does not concern Chancery.
func (r *certificateRecord) describe(current, next *Request, now time.Time) *Certificate {
	c := r.Certificate
	switch {
	case current == nil || !current.answered:
		if c.Revision == 0 && c.NotAfter.IsZero() {
			c.Content = Empty
		} else if !c.Issuing && now.Sub(r.revised) < settleTime {
			c.Issuing = true
			c.IssuingSince = r.revised
		}
	case !current.ours:
		c.Content = Foreign
	case current.secret == nil: // its status is invalid
	case current.secret.NotAfter.Equal(c.NotAfter), now.Sub(clock.Later(r.revised, current.secret.Signed)) < settleTime:
		c.Content = Issued
		c.Secret = current.secret
	}
	if next != nil {
		c.Next = next.secret
		// A new issuance first deletes the request that failed in the last one.
		if f := next.refusal; f != nil && !(f.Final && f.Since.Before(r.IssuingSince)) {
			c.Refusal = f
		}
	}
	if r.deleting || (c.Leaving && c.Content != Issued) {
		return nil
	}
	return &c
}
