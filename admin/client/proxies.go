package client

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
)

// proxiesTimeout limits OutdatedProxies, so that servers that hang do not hold up the upgrade that repairs them.
const proxiesTimeout = 30 * time.Second

// OutdatedProxies returns the connected proxies that the agents configure and that are too old, by workload. A value is
// true if the agent refuses the proxy already. An agent names only the first few. If only some replicas answer, it
// returns their proxies together with an error.
func OutdatedProxies(ctx context.Context, address string) (refused map[string]bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, proxiesTimeout)
	defer cancel()
	all, err := DialReplicas(ctx, address)
	if err != nil {
		return nil, err
	}
	defer all.Close()
	answers, silent, err := CallAll(ctx, all, proxiesTimeout,
		func(ctx context.Context, r *Replica) (*chanceryv1.ListRevocationsResponse, error) {
			return chanceryv1.NewAdminClient(r.Conn).ListRevocations(ctx, new(chanceryv1.ListRevocationsRequest))
		})
	if missing := silent.All(); err == nil && len(missing) > 0 {
		err = fmt.Errorf("nothing is known of %s", strings.Join(agentsOf(missing), "; "))
	}
	refused = map[string]bool{}
	for _, a := range answers {
		for _, line := range a.Value.GetNotEnforcing() { // "AGENT: NOTICE"
			agent, rest, found := strings.Cut(line, ": "+syncwire.NoticeOutdatedProxy)
			if !found {
				continue
			}
			workload, _, _ := strings.Cut(rest, " ")
			isRefused := strings.HasPrefix(rest, workload+syncwire.ProxyIsRefused)
			if strings.HasSuffix(workload, "/") { // a workload need not have a name
				workload = agent
			}
			refused[workload] = isRefused
		}
	}
	return refused, err
}
