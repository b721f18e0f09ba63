package restarts

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/kube/reload"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/secrets"
)

// settleTime is how long a pod must have been ready to count, so that one that crashes after its start does not.
const settleTime = 10 * time.Second

// ownerKey identifies an owner. For a pod without one, it has the pod's name and no kind.
type ownerKey struct {
	namespace string
	reload.Owner
}

func keyOf(p *Pod) ownerKey {
	return ownerKey{p.Namespace, cmp.Or(p.Owner, reload.Owner{Name: p.Name})}
}

func (k ownerKey) String() string {
	return cmp.Or(k.Kind, "pod") + " " + k.namespace + "/" + k.Name
}

func compareKeys(a, b ownerKey) int {
	return cmp.Or(cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Kind, b.Kind))
}

// owner is the pods of one owner.
type owner struct {
	ownerKey
	pods   []*Pod    // all of them, in the order of their restarts
	asking []*asking // those that ask for restarts, and are not being deleted
}

// asking is a pod that asks for restarts.
type asking struct {
	*Pod
	needs
	obstacle string // why Chancery may not evict it, or ""
}

// size counts the pods that are not being deleted.
func (o *owner) size() (n int) {
	for _, p := range o.pods {
		if p.Deletion.IsZero() {
			n++
		}
	}
	return n
}

// unready returns a pod, other than except, that has not been ready for a time. It returns nil if there is none.
func (o *owner) unready(except *Pod, length time.Duration, now time.Time) *Pod {
	for _, p := range o.pods {
		if p != except && (!p.Deletion.IsZero() || p.ReadySince.IsZero() || (length > 0 && now.Sub(p.ReadySince) < length)) {
			return p
		}
	}
	return nil
}

// survey is the state of the pods at one time.
type survey struct {
	*judge
	err      error // why it may be out of date
	snapshot Snapshot
	owners   map[ownerKey]*owner
}

// sorted returns the owners that have pods which ask for restarts.
func (s *survey) sorted() []*owner {
	all := slices.DeleteFunc(slices.Collect(maps.Values(s.owners)), func(o *owner) bool { return len(o.asking) == 0 })
	slices.SortFunc(all, func(a, b *owner) int { return compareKeys(a.ownerKey, b.ownerKey) })
	return all
}

// running returns the root rotation in progress if it makes demands, or nil.
func (s *survey) running() *document.Rotation {
	if !s.ended.IsZero() {
		return nil
	}
	return s.rotation
}

// isTheft reports whether the pods' restarts remove a stolen root.
func (s *survey) isTheft() bool {
	return s.rotation != nil && s.rotation.Reason == document.ReasonCompromised
}

// due returns the need for which a pod should be evicted now, which is empty if there is none. A pause holds back only
// the restarts of its rotation.
func (s *survey) due(a *asking) need {
	switch r := s.running(); {
	case a.rotation.isDue(a.Pod, s.now) && (r == nil || r.Paused == nil):
		return a.rotation
	case a.upkeep.isDue(a.Pod, s.now):
		return a.upkeep
	}
	return need{}
}

// surveyor makes surveys. It is safe for concurrent use.
type surveyor struct {
	config    *Options
	histories *histories
}

// survey judges the pods by a state.
func (sv *surveyor) survey(state *document.DomainState, now time.Time) *survey {
	c := sv.config
	s := &survey{judge: &judge{config: c, now: now, format: c.Replica.Document().Format}, snapshot: c.Cluster.Snapshot()}
	s.rotation, s.ended = demanding(state)
	s.removed = removalOf(state, s.rotation)
	if !anyAsks(s.snapshot) {
		if c.Settings.Enabled { // otherwise a cluster that cannot be read holds no rotation
			s.err = s.snapshot.Err
		}
		s.owners = ownersOf(s.snapshot)
		return s
	}
	demands := *state
	demands.Rotation = s.rotation
	// The gate secrets is read before the Secrets. So a Secret that has passed it is never seen to lag.
	s.awaitsSecrets = s.running() != nil && phases.AwaitsSecrets(c.SecretsGate, state, now)
	var secretsErr, linkerdErr error
	s.secrets, secretsErr = sv.histories.observe(now)
	s.target = secrets.NewTarget(&demands, c.Revocations.Revoked(), now)
	if c.Linkerd != nil {
		var holders []phases.LinkerdTrust
		holders, linkerdErr = c.Linkerd()
		s.linkerd = phases.LinkerdLagOf(&demands, holders, now)
	}
	s.err = cmp.Or(s.snapshot.Err, secretsErr, linkerdErr)
	s.owners = ownersOf(s.snapshot)
	for _, o := range s.owners {
		s.judgeOwner(o)
	}
	return s
}

// ownersOf groups the pods. Those that are not ready come first, and then the highest name, as in a StatefulSet.
func ownersOf(s Snapshot) map[ownerKey]*owner {
	all := map[ownerKey]*owner{}
	for _, p := range s.Pods {
		key := keyOf(p)
		if all[key] == nil {
			all[key] = &owner{ownerKey: key}
		}
		all[key].pods = append(all[key].pods, p)
	}
	rank := func(p *Pod) int { return p.ReadySince.Compare(time.Time{}) } // 0 unless it is ready
	for _, o := range all {
		slices.SortFunc(o.pods, func(a, b *Pod) int {
			return cmp.Or(rank(a)-rank(b), len(b.Name)-len(a.Name),
				cmp.Compare(b.Name, a.Name))
		})
	}
	return all
}

// judgeOwner lists the pods of an owner that ask for restarts.
func (s *survey) judgeOwner(o *owner) {
	size := len(o.pods) // a pod that is being deleted usually has a replacement to come
	for _, p := range o.pods {
		if p.Deletion.IsZero() && asks(p, s.snapshot.Namespaces) {
			o.asking = append(o.asking, &asking{p, s.needsOf(p), cmp.Or(s.refusal(p.Namespace), obstacleOf(p, size))})
		}
	}
	if slices.ContainsFunc(o.asking, func(a *asking) bool { return a.futile }) {
		for _, a := range o.asking {
			a.obstacle = cmp.Or(a.obstacle, "a new pod of its owner did not get the roots from Linkerd's injector, so "+
				"its template must be injected again")
		}
	}
}

// refusal returns why the servers may evict no pod of a namespace, or "".
func (j *judge) refusal(namespace string) string {
	why := j.config.Settings.Refusal(namespace)
	if why == "" && j.format < document.FormatRestarts {
		return "restarts need the newest state format; run `chancery state upgrade`"
	}
	return why
}

// obstacleOf returns why a pod may not be evicted although that was asked for, or "". size counts its owner's pods.
func obstacleOf(p *Pod, size int) string {
	const consent = ", so it is evicted only if its own annotation " + reload.Annotation + " is " + reload.Restart
	switch why := p.WhyNeverEvicted(); {
	case why != "" || p.Value != "":
		return why
	case p.Owner.Kind == "DaemonSet":
		return "it belongs to a DaemonSet" + consent
	case !p.Owner.IsBuiltIn():
		return "it belongs to an operator" + consent
	case p.HasEmptyDir:
		return "it would lose the data in its emptyDir" + consent
	case size <= 1:
		return "it is the only replica" + consent
	}
	return ""
}

// owner returns an owner, which is empty if it has no pods.
func (s *survey) owner(key ownerKey) *owner { return cmp.Or(s.owners[key], &owner{ownerKey: key}) }
