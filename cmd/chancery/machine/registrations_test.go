package machine

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
)

func TestEvictAndANewTokenNameTheRegistrationsOfAName(t *testing.T) {
	t.Parallel()
	s := start(t, "")
	mustJoin(t, s.token("--name vm").Token)
	mustJoin(t, s.token("--name bare").Token)
	check(t, client.WithConn(t.Context(), s.settings.Storage.AdminSocket(), timeout, func(ctx context.Context, conn *grpc.ClientConn) error {
		for i := range maxNamed + 2 {
			_, err := adminv1.NewRegistrationsClient(conn).CreateRegistration(ctx, &adminv1.CreateRegistrationRequest{
				Machine: "vm", SpiffeId: fmt.Sprint("/db", i), Selectors: []string{"uid:1"},
			})
			check(t, err)
		}
		return nil
	}))
	notes := func(name string) string {
		var stderr strings.Builder
		cmd := TokenCommand()
		cmd.SetArgs([]string{"create", "--name", name, "--admin", s.settings.Storage.AdminSocket()})
		cmd.SetOut(new(strings.Builder))
		cmd.SetErr(&stderr)
		check(t, cmd.ExecuteContext(t.Context()))
		return stderr.String()
	}
	for _, out := range []string{s.run("machine evict vm"), notes("vm")} {
		if !strings.Contains(out, "has 12 registrations") || strings.Count(out, "spiffe://example.org/db") != maxNamed ||
			!strings.Contains(out, "and 2 more") {
			t.Errorf("got %s", out)
		}
	}
	if out := s.run("machine evict bare") + notes("bare"); strings.Contains(out, "registration") {
		t.Errorf("without registrations: %s", out)
	}
}
