package client

import (
	"errors"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/trust"
)

// This file classifies the errors of calls and streams.

var (
	// errUnconnected: the connection timed out.
	errUnconnected = errors.New("could not connect")
	// errSilent: the server accepted the call but did not respond.
	errSilent = errors.New("no response from the server")
	// errBehind: another server has newer roots, CRLs or policies, and this one does not get them.
	errBehind = errors.New("another server has had newer roots, CRLs or policies for a while")
	// errDistrusted: the server's root was removed, or its certificate was revoked.
	errDistrusted = errors.New("the server's certificate is no longer trusted")
)

// streamClosed wraps the error of a stream that had delivered an update. It prevents an immediate failover.
type streamClosed struct{ error }

// Unwrap returns the stream's error.
func (o *streamClosed) Unwrap() error { return o.error }

// shouldFailOver reports whether to try another server at once.
func shouldFailOver(err error) bool {
	_, hadUpdate := errors.AsType[*streamClosed](err)
	return !hadUpdate && retryable(err)
}

// retryable reports whether another server may succeed.
func retryable(err error) bool {
	if r, ok := errors.AsType[*Refused](err); ok {
		return r.Code == codes.Unavailable && r.Reason != reasonMove
	}
	if _, ok := errors.AsType[*trust.Older](err); ok { // the server missed a change of roots
		return true
	}
	if _, ok := errors.AsType[syncwire.TooOld](err); ok { // another replica may be upgraded already
		return true
	}
	code := status.Code(err)
	return code == codes.Unavailable || code == codes.DeadlineExceeded || errors.Is(err, errUnconnected) ||
		errors.Is(err, errSilent) || errors.Is(err, errBehind)
}

// avoids reports whether the server should be tried last for a while.
func avoids(err error) bool {
	if r, ok := errors.AsType[*Refused](err); ok && (r.Code == codes.ResourceExhausted || r.Reason == reasonMove) {
		return true
	}
	return err != nil && (retryable(err) || isGoAway(err))
}

// reasonMove is the status reason of a stream that the server closed normally.
const reasonMove = "MOVE"

// isGoAway reports whether a connection closed after a graceful GOAWAY: the server or a proxy is stopping, or limits
// connection age. gRPC exposes this only in the error text.
func isGoAway(err error) bool {
	return strings.Contains(err.Error(), "received prior goaway: code: NO_ERROR")
}
