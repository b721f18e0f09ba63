package signer

import (
	"fmt"
	"log/slog"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/text"
)

// Refusal is the reason why a request was not signed.
type Refusal struct {
	Final  bool   // the request can never succeed; otherwise a retry may
	Reason string // stable: a Reason constant of this package or of csr
	Detail string
}

// Error returns reason and detail.
func (r *Refusal) Error() string { return r.Reason + ": " + r.Detail }

// Reasons of final refusals, as written to conditions. Kubernetes defines the first two.
const (
	ReasonKeyType     = "UnsupportedKeyType"
	ReasonAnnotations = "InvalidUnverifiedUserAnnotations"
	ReasonRequest     = "InvalidRequest"
	ReasonRequester   = "RequesterNotAllowed"
	ReasonNames       = "NamesNotAllowed"
	ReasonUsages      = "UnsupportedUsages"
)

// Permanent returns a final refusal.
func Permanent(reason, format string, args ...any) *Refusal {
	return &Refusal{Final: true, Reason: reason, Detail: fmt.Sprintf(format, args...)}
}

// Transient returns a refusal after which the request is tried again.
func Transient(reason, format string, args ...any) *Refusal {
	return &Refusal{Reason: reason, Detail: fmt.Sprintf(format, args...)}
}

// RefusalLog writes refusals to the audit log, at a bounded rate for each namespace or user.
type RefusalLog struct {
	log      *audit.Log
	logger   *slog.Logger
	denials  csr.RefusalRate
	unlogged csr.RefusalCounts
}

// NewRefusalLog returns a RefusalLog.
func NewRefusalLog(env Env) *RefusalLog {
	return &RefusalLog{log: env.Log, logger: env.Logger, denials: csr.NewRefusalRate(time.Second, 1000)}
}

// Add appends a refusal to the audit log. Nothing was signed, so it does not wait for the disk.
func (l *RefusalLog) Add(r *Refusal, requested string, who audit.Requester) {
	source := "user " + who.User
	if who.Namespace != "" {
		source = "namespace " + who.Namespace
	}
	if !l.denials.Allow(source) {
		l.unlogged.Add(l.log, r.Reason, source)
		return
	}
	detail := text.Shorten(r.Detail, 500)
	err := l.log.AppendAsync(audit.Record{
		Event: audit.Denied, SPIFFEID: requested, Reason: r.Reason, Detail: detail, Requester: who,
	})
	if err != nil {
		l.logger.Error("refusal not written to the audit log", "reason", err.Error())
	}
}
