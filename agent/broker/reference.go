package broker

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"

	brokerpb "github.com/spiffe/go-spiffe/v2/exp/proto/spiffe/broker"

	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
)

var podUID = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

// target is a resolved reference.
type target struct {
	*Workload
	name    string       // for the consumer table and for errors
	process *socket.Peer // nil for a pod
}

// stopped returns an error once the workload is gone.
func (t *target) stopped() error {
	if t.isGone() || (t.process != nil && !t.process.Running()) {
		return refuse(ReasonNotFound, "%s is gone", t.name)
	}
	return nil
}

// resolve verifies a reference. The broker supplies only a PID or a pod's name and UID; the rest comes from the kernel
// and from the server's list of this node's pods.
func (s *Server) resolve(ctx context.Context, c *caller, ref *brokerpb.WorkloadReference) (*target, error) {
	packed := ref.GetReference()
	if packed == nil {
		return nil, refuse(ReasonInvalidReference, "the request has no workload reference")
	}
	pid := new(brokerpb.WorkloadPIDReference)
	object := new(brokerpb.KubernetesObjectReference)
	switch {
	case packed.MessageIs(pid) && packed.UnmarshalTo(pid) == nil:
		return s.resolvePID(ctx, c, pid.GetPid())
	case packed.MessageIs(object) && packed.UnmarshalTo(object) == nil:
		return s.resolvePod(ctx, object)
	}
	return nil, refuse(ReasonInvalidReference, "the reference of type %.100q is unknown or malformed",
		packed.GetTypeUrl())
}

func (s *Server) resolvePID(ctx context.Context, c *caller, pid int32) (*target, error) {
	if pid <= 0 {
		return nil, refuse(ReasonInvalidReference, "the PID is %d; it must be positive", pid)
	}
	if !c.peer.SharesPIDNamespace() {
		return nil, refuse(ReasonInvalidReference,
			"the broker is not in the agent's PID namespace, so its PIDs mean other processes here; use hostPID")
	}
	process, err := socket.PeerOfProcess(pid)
	if err != nil {
		return nil, refuse(ReasonNotFound, "process %d: %v", pid, err)
	}
	if pods := s.config.Credentials.Pods; pods != nil {
		process.PodUID, process.PodError = pods.Of(process)
	}
	t := &target{name: fmt.Sprintf("process %d (started at tick %d)", pid, process.Start), process: &process}
	t.Workload, err = s.config.Host.Process(ctx, process)
	if r, is := errors.AsType[*sds.Refused](err); is && process.Running() {
		return nil, refuse(ReasonNotEntitled, "process %d has no identity: %s", pid, r.Reason)
	} else if is {
		return nil, refuse(ReasonNotFound, "process %d has exited", pid)
	}
	return t, err
}

func (s *Server) resolvePod(ctx context.Context, ref *brokerpb.KubernetesObjectReference) (*target, error) {
	kind := ref.GetType()
	key := ref.GetKey()
	uid := ref.GetUid()
	switch {
	case kind.GetPlural() != "pods" || kind.GetGroup() != "core":
		return nil, refuse(ReasonInvalidReference, "the object has plural %.100q and group %.100q; only pods of the "+
			"group core have an identity", kind.GetPlural(), kind.GetGroup())
	case key == nil && uid == "":
		return nil, refuse(ReasonInvalidReference, "the reference has neither a key nor a UID")
	case key != nil && (key.GetNamespace() == "" || key.GetName() == ""):
		return nil, refuse(ReasonInvalidReference, "the key of a pod needs a namespace and a name")
	case uid != "" && !podUID.MatchString(uid):
		return nil, refuse(ReasonInvalidReference, "the UID %.100q is not a UUID", uid)
	}
	w, err := s.config.Host.Pod(ctx, key.GetNamespace(), key.GetName(), uid)
	if err != nil {
		return nil, err
	}
	return &target{Workload: w, name: "pod " + w.PodUID}, nil
}

// withoutAgent removes the agent's own identity from views. With it, a broker could pose as this endpoint, and as the
// agent to servers.
func withoutAgent(views sds.Source, agent trust.ID) sds.Source {
	return func() (*sds.View, <-chan struct{}) {
		view, changed := views()
		i := slices.IndexFunc(view.Identities, func(id *trust.Identity) bool { return same(id.Bundle, id.ID, agent) })
		if i < 0 {
			return view, changed
		}
		rest := *view
		rest.Identities = without(view.Identities, i)
		rest.Workload = nil
		rest.Hints = without(view.Hints, i)
		rest.JWT = without(view.JWT, i)
		if len(rest.Identities) == 0 {
			rest.Withdrawn = "identity_of_the_agent"
		}
		return &rest, changed
	}
}

func without[T any](all []T, i int) []T {
	if i >= len(all) {
		return all
	}
	return slices.Concat(all[:i], all[i+1:])
}
