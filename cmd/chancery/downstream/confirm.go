package downstream

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/cmd/chancery/cli"
	"github.com/chancery-project/chancery/internal/process"
)

// confirmTime is how long the clusters have to confirm a change, and confirmStep how often the parent is asked.
const confirmTime, confirmStep = 10 * time.Second, 500 * time.Millisecond

// awaitExclusion returns an error with exit code 2 unless every cluster that may have workloads confirms the parent's
// state. excluded, which may be empty, needs no confirmation, because it keeps accepting its own keys.
func awaitExclusion(ctx context.Context, c adminv1.DownstreamClient, excluded string) error {
	for end := time.Now().Add(confirmTime); ; time.Sleep(confirmStep) {
		list, err := c.ListDownstream(ctx, new(adminv1.ListDownstreamRequest))
		var behind []string
		for _, x := range list.GetClusters() {
			counts := x.GetFollows() && x.GetForgotten() == nil && x.GetCountsUntil().AsTime().After(time.Now())
			if counts && !x.GetCurrent() && x.GetName() != excluded {
				behind = append(behind, process.Printable(x.GetName()))
			}
		}
		if err == nil && len(behind) == 0 {
			return nil
		}
		if err == nil && time.Now().After(end) {
			err = fmt.Errorf("these clusters have not confirmed it, and may still accept the removed JWT keys: %s",
				strings.Join(behind, ", "))
		}
		if err != nil {
			return &cli.ExitError{Code: 2, Err: fmt.Errorf("INCOMPLETE: the change is stored, but %w", err)}
		}
	}
}
