package csr

import (
	"errors"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/sync/hub"
)

// syncAPI serves Sync. It authenticates an agent, and describes it to the hub, which then serves the stream.
type syncAPI struct {
	agents        *hub.Hub
	router        *router
	authenticator *authenticator
	validity      *validity
	outcomes      *outcomeLog
	clusters      clusterSet
	registrations Registrations // may be nil
	names         Names         // may be nil
}

// retrySync is the retry hint for an agent when there are too many streams.
const retrySync = 30 * time.Second

// serve serves one agent's stream, even if its identity is revoked. It reads nothing from an unauthenticated caller.
func (s *syncAPI) serve(_ any, g grpc.ServerStream) error {
	call, err := s.open(g)
	if err != nil {
		return err
	}
	defer call.release()
	if err = s.agents.Serve(&call.agent, call.stream); errors.Is(err, hub.ErrBusy) {
		return call.refuseBusy(err)
	}
	return err
}

// syncCall is an authenticated call of Sync.
type syncCall struct {
	agent      hub.Caller
	stream     grpc.ServerStream
	release    func()            // must be called when the stream ends
	refuseBusy func(error) error // logs that there are too many streams, and returns the error for the agent
}

// open authenticates a call of Sync, and describes its caller to the hub. It is a separate function because its
// stack frame is large, and must not stay on the stack of each idle stream; see hub.Hub.Serve.
func (s *syncAPI) open(g grpc.ServerStream) (*syncCall, error) {
	if err := s.router.redirect(g.Context()); err != nil {
		return nil, err
	}
	start := time.Now()
	c, d := s.authenticator.authenticateApart(g.Context())
	if d != nil {
		return nil, s.outcomes.finish(apiNative, c, "", d, start)
	}
	access := &syncAccess{s.validity, s.clusters[c.Cluster].Pods, c}
	call := &syncCall{
		agent: hub.Caller{
			ID: c.ID.String(), Remote: c.remote, Location: c.location(), Pod: string(c.attestation.PodHash),
			Expiry: c.Expiry, MaxAge: s.router.streamAge(c), Machine: s.machineOf(c), Access: access,
			PodNames: s.podNamesOf(c),
			Origin:   s.clusters.origin(c, s.clusters.isNodeAgent(c)),
			Node:     &callerNode{s.clusters[c.Cluster].Cluster, c.Caller},
		},
		refuseBusy: func(err error) error {
			return s.outcomes.finish(apiNative, access.caller, "", busy(retrySync, err.Error()), start)
		},
	}
	call.stream, call.release = s.router.untilCutOff(c, g)
	return call, nil
}

// machineOf returns the machine of a Sync stream, or nil if the caller is not one.
func (s *syncAPI) machineOf(c caller) hub.Machine {
	if c.Machine == "" || s.registrations == nil {
		return nil
	}
	return callerMachine{s.registrations, c.Machine, c.MachineUID}
}

// podNamesOf returns the source of a Sync stream's pod names, or nil if it has none.
func (s *syncAPI) podNamesOf(c caller) hub.PodNames {
	if s.names == nil || c.Machine != "" || len(c.attestation.PodHash) == 0 || s.names.PodsChanged() == nil {
		return nil
	}
	p := &callerPods{names: s.names, cluster: c.Cluster, pod: c.attestation.PodHash}
	if s.clusters.isNodeAgent(c) {
		p.node = &callerNode{s.clusters[c.Cluster].Cluster, c.Caller}
	}
	return p
}
