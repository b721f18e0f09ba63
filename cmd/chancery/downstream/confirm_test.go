package downstream

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
)

// slowFleet is a parent whose cluster west confirms at a given time.
type slowFleet struct {
	adminv1.DownstreamClient
	confirms time.Time
	shares   bool // east shares its JWT keys
}

func (f slowFleet) ForgetDownstream(
	_ context.Context, q *adminv1.ChangeDownstreamRequest, _ ...grpc.CallOption,
) (*adminv1.DownstreamCluster, error) {
	return &adminv1.DownstreamCluster{
		Name: q.GetName(), Follows: true, CountsUntil: timestamppb.Now(), SharesJwtKeys: f.shares,
	}, nil
}

func (f slowFleet) ListDownstream(
	context.Context, *adminv1.ListDownstreamRequest, ...grpc.CallOption,
) (*adminv1.ListDownstreamResponse, error) {
	later := timestamppb.New(time.Now().Add(time.Hour))
	return &adminv1.ListDownstreamResponse{Clusters: []*adminv1.DownstreamCluster{
		{Name: "east", Follows: true, CountsUntil: later},
		{Name: "west", Follows: true, CountsUntil: later, Current: time.Now().After(f.confirms)},
		{Name: "forgotten", Follows: true, CountsUntil: later, Forgotten: timestamppb.Now()},
		{Name: "unjoined", Follows: true},
	}}, nil
}

func TestAnExclusionIsDoneOnlyOnceTheOtherClustersConfirmIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if err := awaitExclusion(t.Context(), slowFleet{confirms: time.Now().Add(5 * time.Second)}, "east"); err != nil {
			t.Errorf("with a slow cluster: %v", err)
		}
		err := awaitExclusion(t.Context(), slowFleet{confirms: time.Now().Add(time.Hour)}, "east")
		if exit, is := errors.AsType[*cli.ExitError](err); !is || exit.Code != 2 || !strings.HasSuffix(err.Error(), ": west") {
			t.Errorf("with a cluster that is cut off: %v", err)
		}
	})
}

func TestForgetWaitsUntilTheOtherClustersHaveDroppedTheJWTKeys(t *testing.T) {
	for name, c := range map[string]struct {
		shares, incomplete bool
		westNeeds, takes   time.Duration
	}{
		"no shared keys":   {false, false, time.Hour, 0},
		"a slow cluster":   {true, false, 5 * time.Second, 5*time.Second + confirmStep},
		"a silent cluster": {true, true, time.Hour, confirmTime + confirmStep},
	} {
		for _, format := range []string{"text", "json"} {
			synctest.Test(t, func(t *testing.T) {
				var out strings.Builder
				start := time.Now()
				parent := slowFleet{confirms: start.Add(c.westNeeds), shares: c.shares}
				err := forget(t.Context(), parent, []string{"east"}, &out, format)
				exit, is := errors.AsType[*cli.ExitError](err)
				if (err != nil) != c.incomplete || (is && exit.Code == 2) != c.incomplete {
					t.Errorf("%s, %s: %v", name, format, err)
				}
				if took := time.Since(start); took != c.takes || !strings.Contains(out.String(), "forgotten") {
					t.Errorf("%s, %s: after %v it printed %q", name, format, took, &out)
				}
			})
		}
	}
}
