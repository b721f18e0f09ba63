package csr

import (
	"cmp"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/sync/hub"
)

// machineContacts is implemented by Machines that record when each was last seen.
type machineContacts interface {
	// Seen records that an enrolled machine is connected. It does not block.
	Seen(name, uid string)
}

// syncAccess implements hub.Access for the caller of a Sync stream. A stream is authenticated once, so the hub uses it
// to notice that the caller has lost its access since.
type syncAccess struct {
	validity *validity
	pods     PodIndex // of the caller's cluster; nil if they are not watched
	caller   caller
}

func (a *syncAccess) Revoked() bool {
	return a.validity.identityRevoked(a.caller.ID)
}

// Check returns the error that closes the stream, once its credential no longer authenticates the caller. If that
// cannot be decided now, the stream stays open.
func (a *syncAccess) Check() error {
	if d := a.denial(); d != nil && d.Code != codes.Unavailable { // Unavailable means undecided
		return d.status(d.message(a.caller))
	}
	return nil
}

// denial repeats the parts of the authentication that can change and need no lookup. It also records that a machine is
// connected. A caller with a token keeps its stream when its identity is revoked; Revoked then limits what it gets.
func (a *syncAccess) denial() *Denial {
	v := a.validity
	c := &a.caller
	if c.Method == MethodMachine {
		if err := v.machines.Enrolled(c.Machine, c.MachineUID); err != nil {
			return asDenial(err)
		}
		if contacts, ok := v.machines.(machineContacts); ok {
			contacts.Seen(c.Machine, c.MachineUID)
		}
		return nil
	}
	if a.pods != nil && a.pods.PodGone(c.attestation.PodHash) {
		return unauthenticated(ReasonPodGone, "the caller's pod has terminated or was deleted")
	}
	if c.shown == nil {
		return nil
	}
	return cmp.Or(v.notTainted(c.paths), v.notRevoked(c.ID, c.shown))
}

// callerMachine implements hub.Machine: it supplies the registrations of the machine that has opened a Sync stream.
type callerMachine struct {
	source    Registrations
	name, uid string
}

func (m callerMachine) Registrations() (*chanceryv1.MachineRegistrations, <-chan struct{}) {
	return m.source.Of(m.name, m.uid)
}

// Advanced implements hub.Advancing. The channel is closed when the source uses a newer version, even if the machine's
// registrations are the same. It is nil if the source does not report that.
func (m callerMachine) Advanced() <-chan struct{} {
	if source, ok := m.source.(hub.Advancing); ok {
		return source.Advanced()
	}
	return nil
}
