package hub

import (
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// ReasonUnsupported is the status reason of a stream whose agent is too old.
const ReasonUnsupported = "AGENT_UNSUPPORTED"

const (
	// unsupportedTime is how long a refused agent counts as running. It tries again within 90 s, and may need some more
	// to connect.
	unsupportedTime = 2 * time.Minute
	// maxUnsupported bounds the refused agents that are kept by name.
	maxUnsupported = 1000
)

// Refusals refuses the streams of agents that are too old, and remembers those agents. They keep serving with their
// last roots, CRLs and policies, so an admin must learn of them. It is safe for concurrent use.
type Refusals struct {
	logger *slog.Logger

	mu      sync.Mutex // guards the rest
	named   map[agentKey]refusedAgent
	unnamed time.Time // when an agent was last refused that did not fit
}

// agentKey identifies an agent. instance is the ID of the agent's table of consumers, which outlasts an upgrade in
// place. For an agent that sends none, it is the stream's quota key.
type agentKey struct{ identity, instance string }

// refusedAgent is the latest refusal of one agent.
type refusedAgent struct {
	agent Agent // only what its credential shows
	name  string
	last  time.Time
}

// admit refuses the stream of an agent that is too old, and records the refusal. It runs before anything in the first
// request takes effect.
func (u *Refusals) admit(s *stream, first *chanceryv1.SyncRequest) error {
	key := agentKey{s.id, s.quotaKey}
	if table := first.GetConsumers().GetAgent(); len(table) == evidence.AgentID {
		key.instance = string(table)
	}
	tooOld := syncwire.Peer{Protocol: first.GetProtocol(), Release: first.GetRelease()}.Check("agent")
	if tooOld == nil {
		u.remove(key)
		return nil
	}
	name := text.Shorten(s.origin.AgentName(s.id)+" at "+s.remote, 2*maxText)
	agent := Agent{ID: s.id, Remote: s.remote, Origin: s.origin, Pod: s.pod, NodeMode: s.origin.NodeAgent}
	if u.add(key, refusedAgent{agent, name, time.Now()}) {
		u.logger.Error("refusing Sync to an unsupported agent; "+upgradeAgent, "agent", name)
	}
	// With a reason, the agent backs off as for any denial, instead of retrying as in an outage.
	st := status.New(codes.FailedPrecondition, "Sync is refused, with its roots, CRLs and policies: "+tooOld.Error())
	st, _ = st.WithDetails(&errdetails.ErrorInfo{Reason: ReasonUnsupported, Domain: "chancery"}) // fails only for OK
	return st.Err()
}

var upgradeAgent = syncwire.TooOld{Role: "agent"}.Remedy()

// add records a refusal. It reports whether the agent was added to the named ones, so that the caller logs it once.
func (u *Refusals) add(key agentKey, refused refusedAgent) (isNew bool) {
	now := refused.last
	u.mu.Lock()
	defer u.mu.Unlock()
	if a, known := u.named[key]; !known || a.stopped(now) {
		u.expire(now)
		if len(u.named) >= maxUnsupported {
			u.unnamed = now
			return false
		}
		isNew = true
	}
	u.named = collect.Put(u.named, key, refused)
	return isNew
}

func (u *Refusals) remove(key agentKey) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.named, key)
}

// stopped reports whether the agent has not retried for unsupportedTime.
func (a refusedAgent) stopped(now time.Time) bool { return now.Sub(a.last) >= unsupportedTime }

// expire removes the agents that have stopped trying. The caller holds mu.
func (u *Refusals) expire(now time.Time) {
	maps.DeleteFunc(u.named, func(_ agentKey, a refusedAgent) bool { return a.stopped(now) })
}

// Names lists the agents whose streams are refused, until they are admitted here or have stopped trying.
func (u *Refusals) Names() (names []string) {
	now := time.Now()
	u.mu.Lock()
	defer u.mu.Unlock()
	u.expire(now)
	for _, a := range u.named {
		names = append(names, a.name)
	}
	slices.Sort(names)
	if now.Sub(u.unnamed) < unsupportedTime {
		names = append(names, "further agents, which were too many to name")
	}
	return names
}

// Matching describes the refused streams of the matching agents, for as long as Names lists them.
func (u *Refusals) Matching(matches func(Agent) bool) (all []*adminv1.RecentRefusal) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.expire(time.Now())
	for _, a := range u.named {
		if matches(a.agent) {
			all = append(all, &adminv1.RecentRefusal{
				Reason: ReasonUnsupported, Detail: upgradeAgent, Caller: a.agent.ID, Remote: a.agent.Remote,
				Count: 1, First: timestamppb.New(a.last), Last: timestamppb.New(a.last),
			})
		}
	}
	return all
}
