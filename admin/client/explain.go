package client

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/internal/rpc"
)

// Explain converts the error of a call to a message for the user. A refusal keeps the server's message.
func Explain(address string, err error) error {
	if err == nil {
		return nil
	}
	st := status.Convert(err)
	remote := IsRemote(address)
	switch code := st.Code(); {
	case code == codes.DeadlineExceeded: // a change may have been stored
		return unanswered{address, err}
	case code == codes.Unavailable:
		return explainUnavailable(address, st.Message(), err)
	case code == codes.InvalidArgument, code == codes.FailedPrecondition, code == codes.PermissionDenied,
		code == codes.Unauthenticated && remote:
		return errors.New(st.Message())
	case code == codes.Unimplemented && remote:
		return fmt.Errorf("%s is not a server's admin address, or the server is too old for this command; use "+
			"the port of adminListen, not of listen, or upgrade the server (%s)", address, st.Message())
	case code == codes.Unimplemented:
		return fmt.Errorf("%s is not a server's admin socket, or the server is too old for this command; use "+
			"admin.sock in the state directory, or upgrade the server (%s)", address, st.Message())
	}
	return fmt.Errorf("querying the server %s: %w", Describe(address), err)
}

// unanswered is a call that timed out. The text of its cause would tell the user nothing more.
type unanswered struct {
	address string
	cause   error
}

func (e unanswered) Error() string {
	return "the server " + Describe(e.address) + " did not answer in time, so the request's outcome is unknown; it " +
		"may be frozen or overloaded"
}

func (e unanswered) Unwrap() error { return e.cause }

// explainUnavailable explains the code Unavailable. Only the text of gRPC's message tells a failed connection from a
// broken one, and both from an answer of the server.
func explainUnavailable(address, message string, err error) error {
	remote := IsRemote(address)
	unconnected := strings.Contains(message, "connection error:")
	broken := strings.Contains(message, "error reading from server")
	switch {
	case remote && broken:
		return fmt.Errorf("the connection to the server at %s broke during the request, so its outcome is "+
			"unknown; check it, then retry (%s)", address, message)
	case remote && unconnected:
		return fmt.Errorf("cannot connect to the server at %s: %s", address, rpc.Cause(err))
	case unconnected && strings.Contains(message, syscall.EACCES.Error()):
		return fmt.Errorf("permission denied on admin socket %s; run this command as root or as the server's user (%s)",
			address, rpc.Cause(err))
	case broken:
		return fmt.Errorf("the server on %s exited or restarted during the request, so its outcome is unknown; "+
			"retry once the server is running (%s)", address, message)
	case unconnected:
		return fmt.Errorf("no server is listening on admin socket %s; check that the server is running (%s)%s",
			address, rpc.Cause(err), SocketHint(address))
	}
	return errors.New(message) // sent by the server, not by the transport
}

// Describe names the server at an address, to follow "the server" in a message.
func Describe(address string) string {
	if IsRemote(address) {
		return "at " + address
	}
	return "on admin socket " + address
}

// SocketHint returns a clause to append to a message, if path was probably not meant as that of a socket.
func SocketHint(path string) string {
	info, err := os.Stat(path)
	switch {
	case err == nil && info.Mode().Type() != os.ModeSocket:
		return "; that is not a socket, and a config file goes in -c"
	case err != nil && strings.Contains(path, ":") && filepath.Base(path) == path:
		return "; for a network address, write tls://HOST:PORT with the port of adminListen"
	}
	return ""
}

// ErrUnreachable matches the errors of remote servers that accept no connection.
var ErrUnreachable = errors.New("the server is unreachable")

// Unreachable returns an error with the text of err that also matches ErrUnreachable.
func Unreachable(err error) error { return unreachableError{err} }

// PodError is why a server's pod cannot be dialed.
type PodError struct {
	Err     error
	Created time.Time
}

// Error returns the text of Err.
func (e *PodError) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *PodError) Unwrap() error { return e.Err }

type unreachableError struct{ error }

func (e unreachableError) Unwrap() []error { return []error{ErrUnreachable, e.error} }

func cannotConnect(server string, cause error) error {
	return Unreachable(fmt.Errorf("cannot connect to the server at %s; check that it is running, and that this is its "+
		"adminListen address: %w", server, cause))
}
