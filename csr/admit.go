package csr

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr/admission"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// admitter applies admission control to authenticated callers. It is safe for concurrent use.
type admitter struct {
	admission *admission.Admission
	authority Authority

	// The rest is for its batches.
	agents   *hub.Hub // paces re-issues
	clusters clusterSet
	validity *validity
	panics   panicGuard
}

// admit waits for an admission slot. Unless it returns a denial, the caller must call release.
func (a *admitter) admit(ctx context.Context, c caller) *Denial {
	return notAdmitted(a.admission.Acquire(ctx, a.admissionRequest(c)))
}

// release frees the slot of an admitted call.
func (a *admitter) release() { a.admission.Release() }

func (a *admitter) admissionRequest(c caller) admission.Request {
	return admission.Request{Node: c.nodeKey(), Identity: a.canonical(c.ID).String(), Expiry: c.svidExpiry}
}

// notAdmitted turns an error of package admission into a denial. The error is a *admission.Busy, or that of the call's
// context. For nil, the result is nil.
func notAdmitted(err error) *Denial {
	if err == nil {
		return nil
	}
	if b, ok := errors.AsType[*admission.Busy](err); ok {
		return busy(b.RetryAfter, b.Detail)
	}
	d := &Denial{
		Code: codes.Canceled, Reason: ReasonBusy, Detail: "the caller canceled the request while it was queued",
	}
	if errors.Is(err, context.DeadlineExceeded) {
		d.Code = codes.DeadlineExceeded
	}
	return d
}

// canonical returns an identity in the CA's current trust domain. During a migration, the same path in either domain is
// one identity.
func (a *admitter) canonical(id trust.ID) trust.ID {
	if td := a.authority.CurrentDomain(); id.Domain() != td && !id.IsZero() {
		return id.WithDomain(td)
	}
	return id
}

func busy(retry time.Duration, detail string) *Denial {
	return &Denial{Code: codes.ResourceExhausted, Reason: ReasonBusy, Detail: detail, RetryAfter: retry}
}
