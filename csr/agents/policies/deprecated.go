// Package policies forwards to csr/agents.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package policies

import (
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/csr/agents"
)

// Deprecated: Check is not supported API.
func Check(said []*chanceryv1.PolicyWorkload) error {
	return agents.CheckWorkloads(said)
}

// Deprecated: MaxReadings is not supported API.
const MaxReadings = agents.MaxReadings

// Deprecated: Kinds is not supported API.
const Kinds = agents.PolicyKinds

// Deprecated: Reading is not supported API.
type Reading = agents.Reading

// Deprecated: Of is not supported API.
func Of(all []Reading, n *chanceryv1.PolicyReading) (Reading, bool) {
	return agents.SubscribedWorkload(all, n)
}

// Deprecated: Followed is not supported API.
type Followed = agents.PolicySubscription

// Deprecated: Config is not supported API.
type Config = agents.PolicyConfig

// Deprecated: Source is not supported API.
type Source = agents.PolicySource

// Deprecated: Report is not supported API.
type Report = agents.PolicyReport

// Deprecated: Desk is not supported API.
type Desk = agents.PolicyRegistry

// Deprecated: Stream is not supported API.
type Stream = agents.PolicyStream

// Deprecated: New is not supported API.
func New(c Config) *Desk {
	return agents.NewPolicyRegistry(c)
}
