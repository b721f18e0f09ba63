// Package synchandler has a handler of Sync streams for tests that need a stream, but no agent.
package synchandler

import (
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// Idle is a client.Handler that serves nothing, and accepts all roots and CRLs. Embed it to replace some methods.
type Idle struct{}

// Connected does nothing.
func (Idle) Connected() {}

// Apply accepts the bundle.
func (Idle) Apply(*trust.Bundle) error { return nil }

// Applied does nothing.
func (Idle) Applied(*chanceryv1.SyncUpdate) {}

// Reissue does nothing.
func (Idle) Reissue([][]byte, time.Duration, *document.Portion) {}

// Journaled does nothing.
func (Idle) Journaled(uint64) {}

// Served returns no SVIDs.
func (Idle) Served() ([]*trust.Identity, <-chan struct{}) { return nil, nil }

// Consumers returns no state.
func (Idle) Consumers() (*chanceryv1.ConsumersState, <-chan struct{}) { return nil, nil }

// Notices returns none.
func (Idle) Notices() []string { return nil }

// Names returns none.
func (Idle) Names() (unknown, former []string) { return nil, nil }

// Report returns no report.
func (Idle) Report(string) []byte { return nil }
