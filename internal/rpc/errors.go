package rpc

import (
	"regexp"
	"strconv"
	"strings"

	"google.golang.org/grpc/status"
)

// dialPrefix matches what gRPC and package net put before the cause of a failed connection, such as "transport: Error
// while dialing: dial tcp 10.0.0.1:8443: connect: ".
var dialPrefix = regexp.MustCompile(`^transport: (Error while dialing: (dial .*: connect: )?)?`)

// Cause returns the message of a gRPC error. For a failed connection, it returns only why it failed.
func Cause(err error) string {
	message := status.Convert(err).Message()
	if quoted, ok := strings.CutPrefix(message, "connection error: desc = "); ok {
		if desc, err := strconv.Unquote(quoted); err == nil {
			return dialPrefix.ReplaceAllString(desc, "")
		}
	}
	return message
}

// Plain wraps err in an error whose text is its Cause.
func Plain(err error) error { return plainError{err} }

type plainError struct{ err error }

func (p plainError) Error() string { return Cause(p.err) }
func (p plainError) Unwrap() error { return p.err }
