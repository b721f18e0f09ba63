package client

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/internal/api/rpcerror"
)

// Explain converts the error of a call to a message for the user. A refusal keeps the server's message.
func Explain(address string, err error) error {
	switch {
	case err == nil:
		return nil
	case status.Code(err) == codes.DeadlineExceeded: // a change may have been stored
		return fmt.Errorf("the server %s did not answer in time, so the request's outcome is unknown: %w",
			Describe(address), err)
	case IsRemote(address):
		return explainRemote(address, err)
	}
	return explainSocket(address, err)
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

func explainRemote(address string, err error) error {
	st, known := status.FromError(err)
	if known {
		switch st.Code() {
		case codes.Unavailable:
			if strings.Contains(st.Message(), "error reading from server") {
				return fmt.Errorf("the connection to the server at %s broke during the request, so its outcome is "+
					"unknown; check it, then retry (%s)", address, st.Message())
			}
			if strings.Contains(st.Message(), "connection error:") {
				return fmt.Errorf("cannot connect to the server at %s: %s", address, rpcerror.Cause(err))
			}
			return errors.New(st.Message()) // sent by the server, not by the transport
		case codes.InvalidArgument, codes.FailedPrecondition, codes.PermissionDenied, codes.Unauthenticated:
			return errors.New(st.Message())
		case codes.Unimplemented:
			return fmt.Errorf("%s is not a server's admin address, or the server is too old for this command; use "+
				"the port of adminListen, not of listen (%s)", address, st.Message())
		}
	}
	return fmt.Errorf("querying the server at %s: %w", address, err)
}

func explainSocket(path string, err error) error {
	st, known := status.FromError(err)
	if known {
		switch st.Code() {
		case codes.Unavailable:
			unconnected := strings.Contains(st.Message(), "connection error:")
			if unconnected && strings.Contains(st.Message(), syscall.EACCES.Error()) {
				return fmt.Errorf(
					"permission denied on admin socket %s; run this command as root or as the server's user (%s)",
					path, rpcerror.Cause(err))
			}
			if strings.Contains(st.Message(), "error reading from server") {
				return fmt.Errorf(
					"the server on %s exited or restarted during the request, so its outcome is unknown; "+
						"retry once the server is running (%s)", path, st.Message())
			}
			if unconnected {
				return fmt.Errorf("no server is listening on admin socket %s; check that the server is running (%s)%s",
					path, rpcerror.Cause(err), SocketHint(path))
			}
			return errors.New(st.Message()) // sent by the server, not by the transport
		case codes.InvalidArgument, codes.FailedPrecondition, codes.PermissionDenied:
			return errors.New(st.Message())
		case codes.Unimplemented:
			return fmt.Errorf(
				"%s is not a server's admin socket, or the server is too old for this command; the socket is "+
					"admin.sock in the state directory (%s)", path, st.Message())
		}
	}
	return fmt.Errorf("querying the server on admin socket %s: %w", path, err)
}
