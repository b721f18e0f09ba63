package console

import (
	"context"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/clock"
)

// slowLog is a replica whose log takes some time to read.
type slowLog struct {
	*fakeReplica
	takes time.Duration
}

func (s slowLog) PlanRevocation(ctx context.Context, _ *chanceryv1.RevokeRequest) (*chanceryv1.RevokeResponse, error) {
	if !clock.Sleep(ctx, s.takes) {
		return nil, ctx.Err()
	}
	return nil, status.Error(codes.Internal, "the whole log was read")
}

func TestALogSearchOutlastsAPageButEnds(t *testing.T) {
	for takes, want := range map[time.Duration]string{
		lookupTimeout - time.Second: "the whole log was read", time.Hour: "did not answer in time",
	} {
		c, _ := newConsole(t)
		cookie := request(c, c.URL()).Result().Cookies()[0]
		synctest.Test(t, func(t *testing.T) {
			r := &fakeReplica{Name: "a", Live: "a", revocations: new(chanceryv1.ListRevocationsResponse)}
			g := grpc.NewServer()
			chanceryv1.RegisterAdminServer(g, r)
			adminv1.RegisterJWTKeysServer(g, r)
			adminv1.RegisterSPIREServer(g, r)
			adminv1.RegisterOperatorServer(g, slowLog{r, takes})
			l := bufconn.Listen(1 << 16)
			go g.Serve(l)
			defer g.Stop()
			conn, err := client.NewConn("a", "passthrough:///a", grpc.WithTransportCredentials(insecure.NewCredentials()),
				grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }))
			if err != nil {
				t.Fatal(err)
			}
			c.servers.replicas = &client.Replicas{Reached: []*client.Replica{{Conn: conn}}}
			defer c.servers.close()

			began := time.Now()
			page := request(c, c.session.origin+cookie.Path+"revocations?q=/web", func(r *http.Request) { r.AddCookie(cookie) })
			body := strings.ReplaceAll(page.Body.String(), "<wbr>", "")
			if !strings.Contains(body, "could not be searched") || !strings.Contains(body, want) || time.Since(began) != min(takes, lookupTimeout) {
				t.Errorf("a search of %s ends after %s with:\n%s", takes, time.Since(began), body)
			}
		})
	}
}
