package csr

import (
	"cmp"

	"google.golang.org/grpc/codes"
)

// podDeletions is implemented by a Cluster that may watch pods.
type podDeletions interface {
	// PodGone reports whether the pod with the given PodHash is known to be deleted or terminated. It does not block.
	PodGone(hash []byte) bool
}

// machineContacts is implemented by Machines that record when each was last seen.
type machineContacts interface {
	// Seen records that an enrolled machine is connected. It does not block.
	Seen(name, uid string)
}

// syncAccess implements hub.Access for the caller of a Sync stream. A stream is authenticated once, so the hub uses it
// to notice that the caller has lost its access since.
type syncAccess struct {
	service *Service
	caller  caller
}

func (a *syncAccess) Revoked() bool {
	return a.service.distributor.Revoked().Identity(a.caller.ID.String())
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
	s := a.service
	c := &a.caller
	if c.Method == MethodMachine {
		if err := s.machines.Enrolled(c.Machine, c.MachineUID); err != nil {
			return asDenial(err)
		}
		if contacts, ok := s.machines.(machineContacts); ok {
			contacts.Seen(c.Machine, c.MachineUID)
		}
		return nil
	}
	if pods, ok := s.clusters[c.Cluster].Cluster.(podDeletions); ok && pods.PodGone(c.attestation.PodHash) {
		return unauthenticated(ReasonPodGone, "the caller's pod has terminated or was deleted")
	}
	if c.shown == nil {
		return nil
	}
	return cmp.Or(s.notTainted(c.paths), s.notRevoked(c.ID, c.shown))
}
