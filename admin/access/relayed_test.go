package access

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/roles"
)

func TestReplicasRelayOnlyTheCallsOfViewers(t *testing.T) {
	g, _ := newGuard(t)
	r := NewRelayed(g, chanceryv1.UnimplementedAdminServer{})
	client := stalled{resumed: make(chan struct{})}
	close(client.resumed)
	for method, want := range map[string]codes.Code{
		"GetStatus": codes.Unimplemented, "Revoke": codes.PermissionDenied, "Unknown": codes.PermissionDenied,
	} {
		err := r.Serve(Caller{Name: "alice", Role: roles.Admin}, "/chancery.v1.Admin/"+method, client)
		if status.Code(err) != want {
			t.Errorf("%s: got %v, want %s", method, err, want)
		}
	}
}

func TestAStreamEndsWhenItsAdminBecomesAViewer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, _ := newGuard(t)
		began := time.Now()
		g.authenticators = []Authenticator{authenticatorFunc(func(context.Context) (Caller, error) {
			if time.Since(began) < time.Minute {
				return Caller{Name: victor.Name, Role: roles.Admin}, nil
			}
			return victor, nil
		})}
		info := &grpc.StreamServerInfo{FullMethod: searchLog}
		err := g.stream(nil, stalled{}, info, func(_ any, s grpc.ServerStream) error {
			select {
			case <-s.Context().Done():
			case <-time.After(time.Hour):
			}
			return nil
		})
		if status.Code(err) != codes.PermissionDenied || time.Since(began) != time.Minute {
			t.Errorf("the stream ended after %s with %v", time.Since(began), err)
		}
	})
}

func TestACallerThatNobodyAdmittedIsNoActor(t *testing.T) {
	if name, err := ActorOf(overTLS("alice")); status.Code(err) != codes.PermissionDenied {
		t.Errorf("got %q and %v", name, err)
	}
}

func TestChangeErrorKeepsARefusalApartFromAnUnknownOutcome(t *testing.T) {
	for cause, want := range map[error]codes.Code{
		&Rejection{Code: codes.PermissionDenied}: codes.PermissionDenied, context.DeadlineExceeded: codes.Unavailable,
		context.Canceled: codes.Canceled, ErrNoCredential: codes.FailedPrecondition,
	} {
		if err := ChangeError(fmt.Errorf("changing: %w", cause), "chancery status"); status.Code(err) != want {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
