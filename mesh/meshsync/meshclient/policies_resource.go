package meshclient

import (
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/sync/client"
)

// Policies receives the policies of workloads. PolicyTable implements it for one workload.
type Policies interface {
	// Leave is called when the stream has closed. The next server numbers its own generations.
	Leave()
	// Subscriptions returns the workloads to subscribe to, with their reports, and a channel that is closed when they
	// change.
	Subscriptions() ([]*chanceryv1.PolicyWorkload, <-chan struct{})
	// Take receives the policy sets of an update.
	Take([]*chanceryv1.PolicySet)
	// Older reports whether the server's last set was rejected as older than another server's.
	Older() bool
	// ForgetRevisions makes the next sets acceptable, whatever their resource versions.
	ForgetRevisions()
}

// PolicyResource returns the Sync resource that subscribes to policies.
func PolicyResource(table Policies) client.Resource { return policyResource{table: table} }

type policyResource struct {
	client.ResourceDefaults
	table Policies
}

// Subscribe sets the workloads and their reports.
func (r policyResource) Subscribe(m *chanceryv1.SyncRequest) (changed <-chan struct{}) {
	m.Workloads, changed = r.table.Subscriptions()
	return changed
}

func (r policyResource) Receive(u *chanceryv1.SyncUpdate) { r.table.Take(u.GetPolicies()) }
func (r policyResource) Stale() bool                      { return r.table.Older() }
func (r policyResource) Disconnected()                    { r.table.Leave() }
func (r policyResource) Overruled()                       { r.table.ForgetRevisions() }
