package csr

import (
	"context"
	"log/slog"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust"
)

// outcomeLog counts the outcomes of calls. It reports their denials to the audit log, the server log, the ledger and
// the observer. It is safe for concurrent use.
type outcomeLog struct {
	audit    *audit.Log
	logger   *slog.Logger
	metrics  *Metrics
	ledger   *evidence.Ledger
	observer Observer // may be nil

	denials   RefusalRate   // limits audit records of denials of authenticated callers
	anonymous RefusalRate   // limits those of unauthenticated callers
	faults    RefusalRate   // limits those of server errors
	unlogged  RefusalCounts // summarizes the denials that exceed a limit
	// Machines that are not enrolled keep asking. They have a slower rate and summary, and so hide no other caller.
	unenrolled       RefusalRate
	unenrolledCounts RefusalCounts
}

func newOutcomeLog(c *Config) *outcomeLog {
	return &outcomeLog{
		audit: c.Log, logger: c.Logger, metrics: c.Metrics, ledger: c.Agents.Ledger(), observer: c.Observer,
		denials: NewRefusalRate(time.Second, 1000), faults: NewRefusalRate(time.Second, 1000),
		anonymous:  NewRefusalRate(time.Minute, 100),
		unenrolled: NewRefusalRate(12*time.Minute, 100), unenrolledCounts: RefusalCounts{Hourly: true},
	}
}

// count adds a request that began at start to the metrics. d is nil if it succeeded.
func (l *outcomeLog) count(api string, c caller, d *Denial, start time.Time) {
	l.metrics.observe(api, c.Method, outcome(d), time.Since(start))
}

// finish counts a call that began at start. If the call is denied, finish logs that, and returns the caller's error.
func (l *outcomeLog) finish(api string, c caller, asked string, d *Denial, start time.Time) error {
	l.count(api, c, d, start)
	if d == nil {
		return nil
	}
	l.denied(c, asked, d)
	return d.status(d.message(c))
}

// denied writes a denial to the audit log and the server log. Nothing was signed, so it does not wait for the disk.
// Anyone can cause denials, so their rate is limited and the excess is summarized. Server errors have a separate limit,
// so that unauthenticated callers cannot hide them. asked is the identity that the request named, if any.
func (l *outcomeLog) denied(c caller, asked string, d *Denial) {
	l.recordRefusal(c, asked, d)
	l.observeRefused(c, asked, d)
	limiter := l.denials
	level := slog.LevelInfo
	summary := &l.unlogged
	if d.Code == codes.Internal || d.Code == codes.Unavailable {
		limiter = l.faults
		level = slog.LevelError
	} else if c.ID.IsZero() && d.Reason == ReasonMachineUnknown {
		limiter = l.unenrolled
		summary = &l.unenrolledCounts
	} else if c.ID.IsZero() {
		limiter = l.anonymous
	}
	if !limiter.Allow(c.source()) {
		l.metrics.deniedUnlogged.Inc()
		summary.Add(l.audit, d.Reason, c.remote)
		return
	}
	who := c.requester()
	err := l.audit.AppendAsync(audit.Record{
		Event: audit.Denied, SPIFFEID: shorten(asked), Reason: d.Reason, Detail: shorten(d.Detail), Requester: who,
	})
	if err != nil {
		l.logger.Error("refusal not written to the audit log", "reason", err.Error())
	}
	l.logger.Log(context.Background(), level, "certificate request refused", "reason", d.Reason, "detail",
		shorten(d.Detail),
		"remote", who.Remote, "spiffe_id", who.SPIFFEID, "asked", shorten(asked))
}

// recordRefusal tells the ledger of a refusal that locks a client out, so that rotations keep waiting for that client.
// It skips transient refusals, and those of workloads that are meant to get no certificate.
func (l *outcomeLog) recordRefusal(c caller, asked string, d *Denial) {
	if c.Method == MethodEnroll {
		return
	}
	switch d.Reason {
	case ReasonDomain:
		l.ledger.Lockouts.RefusedDomain(c.client(asked, true))
	case ReasonRevoked, ReasonSVIDRevoked, ReasonPodGone, ReasonAccountGone, ReasonNotOnNode, ReasonNoCredential,
		ReasonRegistration, ReasonMachineUnknown, ReasonAudience, ReasonJWTDisabled, reasonChoice:
	// Any final refusal with another reason may be a lockout.
	default:
		switch d.Code {
		case codes.Unauthenticated, codes.PermissionDenied, codes.InvalidArgument, codes.FailedPrecondition:
			l.ledger.Lockouts.Failed(c.remote, "a request from its address was refused with "+d.Reason)
		}
	}
}

// observeRefused passes a denial to the observer, if there is one.
func (l *outcomeLog) observeRefused(c caller, asked string, d *Denial) {
	if l.observer == nil {
		return
	}
	r := RefusedRequest{c.Caller, c.remote, asked, c.attestation.PodHash, d}
	if c.forPod != "" {
		r.PodHash = PodHash(c.Cluster, c.forPod)
	}
	l.observer.Refused(r)
}

// warnOfToken logs that a certificate was used in place of a rejected token. Otherwise a token problem, such as an
// audience removed from the config, would surface only when tokens are required again, for a whole fleet at once.
func (l *outcomeLog) warnOfToken(c caller, d *Denial) {
	if l.denials.Allow(c.source()) {
		l.logger.Warn("token rejected; renewing by client certificate until a token is required again",
			"reason", d.Reason, "detail", shorten(d.Detail),
			"remote", c.remote, "spiffe_id", c.ID.String())
	}
}

// nameOmitted records that a pod's SVID lacks a name. The pod keeps its identity, because any Service of its namespace
// can select it.
func (l *outcomeLog) nameOmitted(c caller, id trust.ID, d *Denial) {
	if !l.denials.Allow(c.source()) {
		l.unlogged.Add(l.audit, d.Reason, c.remote)
		return
	}
	detail := shorten(d.Detail) + "; the SVID is issued without it"
	// If the log fails, so does the certificate's intent.
	_ = l.audit.AppendAsync(audit.Record{
		Event: audit.Denied, SPIFFEID: id.String(), Reason: d.Reason, Detail: detail, Requester: c.requester(),
	})
	l.logger.Info("a pod's DNS name was refused", "reason", d.Reason, "detail", detail, "spiffe_id", id.String())
}
