package catest

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// Replica has the parts of one server that its components share.
type Replica struct {
	Config        authority.Config // with which Authority was opened
	Authority     *authority.Manager
	StatusRecords *statusrecord.Store
	Log           *audit.Log
	AuditFile     string        // of Log
	Issuance      *issuelog.Log // nil without CA.IssuanceLogs
	IssuanceDir   string        // of Issuance

	t     testing.TB
	stops []func() // one for each call of Run
}

// openIssuanceLog opens or creates the issuance log, and mirrors the audit log to it.
func (r *Replica) openIssuanceLog(dir string, id uint32) {
	r.t.Helper()
	if _, err := issuelog.PublicKey(dir); err != nil {
		_, err = issuelog.Create(dir, fmt.Sprintf("%s/chancery/log/%d", r.Config.Domain, id))
		check(r.t, err)
	}
	log, err := issuelog.Open(issuelog.Config{Dir: dir, Logger: r.Config.Logger})
	check(r.t, err)
	r.Log.Mirror(log.Write)
	r.Log.UseSerialKey(log.SerialKey())
	r.Issuance = log
	r.IssuanceDir = dir
	r.Config.IssuanceLog = document.LogState{ID: id, Key: log.PublicKey()}
}

// Lead takes the lease once, and returns r. The lease must be free.
func (r *Replica) Lead() *Replica {
	r.t.Helper()
	if !r.Authority.Election.TakeLease(r.t.Context()) {
		r.t.Fatalf("%s did not become the leader", r.Config.Replica)
	}
	return r
}

// Run starts the background work of the authority and the status records, the watch of the store, and the given
// components. They run until Stop, Close or the end of the test. An error of one fails the test.
func (r *Replica) Run(components ...func(context.Context) error) {
	watch := func(ctx context.Context) error {
		return r.Config.Store.Watch(ctx, func() {
			r.Authority.Wake()
			r.StatusRecords.Wake()
		})
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for _, run := range append([]func(context.Context) error{r.Authority.Run, r.StatusRecords.Run, watch}, components...) {
		running.Go(func() {
			if err := run(ctx); err != nil {
				r.t.Errorf("%s: %v", r.Config.Replica, err)
			}
		})
	}
	r.stops = append(r.stops, func() {
		cancel()
		running.Wait()
	})
	r.t.Cleanup(r.Stop) // before the cleanups of the components
}

// Stop ends what Run has started, and waits for it.
func (r *Replica) Stop() {
	for _, stop := range r.stops {
		stop()
	}
}

// Close stops the replica and closes its logs. Its files and its status record remain. It may be called again.
func (r *Replica) Close() {
	r.Stop()
	r.Log.Close()
	if r.Issuance != nil {
		r.Issuance.Close()
	}
}
