package csr

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// errorDomain is the ErrorInfo domain of denial reasons.
const errorDomain = "chancery"

func denied(code codes.Code, reason, format string, args ...any) *Denial {
	return &Denial{Code: code, Reason: reason, Detail: fmt.Sprintf(format, args...)}
}

// revoked returns the denial for an identity that is revoked.
func revoked(id trust.ID) *Denial {
	return denied(codes.PermissionDenied, ReasonRevoked,
		"%s is revoked; it gets no certificate until an admin restores it", id)
}

// refusal turns an error of package ca into a denial.
func refusal(err error) *Denial {
	switch {
	case errors.Is(err, ca.ErrKey):
		return badCSR("%v", err)
	case errors.Is(err, ca.ErrName):
		return notAllowed("%v", err)
	case errors.Is(err, ca.ErrNotReady):
		return notReady(err)
	}
	return &Denial{Code: codes.Internal, Reason: ReasonInternal, Detail: err.Error()}
}

// denied writes a denial to the audit log and the server log. Nothing was signed, so it does not wait for the disk.
// Anyone can cause denials, so their rate is limited and the excess is summarized. Server errors have a separate limit,
// so that unauthenticated callers cannot hide them. asked is the identity that the request named, if any.
func (s *Service) denied(c caller, asked string, d *Denial) {
	s.recordRefusal(c, asked, d)
	s.observeRefused(c, asked, d)
	limiter := s.denials
	level := slog.LevelInfo
	summary := &s.unlogged
	if d.Code == codes.Internal || d.Code == codes.Unavailable {
		limiter = s.faults
		level = slog.LevelError
	} else if c.ID.IsZero() && d.Reason == ReasonMachineUnknown {
		limiter = s.unenrolled
		summary = &s.unenrolledCounts
	} else if c.ID.IsZero() {
		limiter = s.anonymous
	}
	if !limiter.Allow(c.source()) {
		s.metrics.deniedUnlogged.Inc()
		summary.Add(s.log, d.Reason, c.remote)
		return
	}
	who := c.requester()
	err := s.log.AppendAsync(audit.Record{
		Event: audit.Denied, SPIFFEID: shorten(asked), Reason: d.Reason, Detail: shorten(d.Detail), Requester: who,
	})
	if err != nil {
		s.logger.Error("refusal not written to the audit log", "reason", err.Error())
	}
	s.logger.Log(context.Background(), level, "certificate request refused", "reason", d.Reason, "detail",
		shorten(d.Detail),
		"remote", who.Remote, "spiffe_id", who.SPIFFEID, "asked", shorten(asked))
}

// finish counts a call that began at start. If the call is denied, finish logs that, and returns the caller's error.
func (s *Service) finish(api string, c caller, asked string, d *Denial, start time.Time) error {
	s.metrics.observe(api, c.Method, outcome(d), time.Since(start))
	if d == nil {
		return nil
	}
	s.denied(c, asked, d)
	return d.status(d.message(c))
}

// shorten bounds text that came from the network before it goes into a log.
func shorten(s string) string { return text.Shorten(s, 500) }

// outcome is the metric label of a result.
func outcome(d *Denial) string {
	if d == nil {
		return "ok"
	}
	return d.Reason
}

// status returns the gRPC status of a denial, with the message, the stable reason and the retry hint.
func (d *Denial) status(message string) error {
	details := []protoadapt.MessageV1{&errdetails.ErrorInfo{Reason: d.Reason, Domain: errorDomain}}
	if d.RetryAfter > 0 {
		details = append(details, &errdetails.RetryInfo{RetryDelay: durationpb.New(d.RetryAfter)})
	}
	st, err := status.New(d.Code, message).WithDetails(details...)
	if err != nil { // only for code OK, which no denial has
		return status.Error(d.Code, message)
	}
	return st.Err()
}
