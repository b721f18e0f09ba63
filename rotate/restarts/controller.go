package restarts

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/secrets"
	"github.com/chancery-project/chancery/trust"
)

// The intervals between passes, while pods have needs and otherwise. A signal starts a pass sooner.
const busyEvery, idleEvery = time.Second, 10 * time.Second

// These bound the owners that one pass asks the API server about: those whose turn it is, and others.
const maxAttempts, maxPreviews = 20, 2

// maxAge ends a pass, so that a slow API server does not let it act on an old survey.
const maxAge = 5 * time.Second

// Options configures a Controller.
type Options struct {
	Settings    Settings
	Domain      trust.Domain
	Replica     secrets.Replica
	Cluster     Cluster
	Revocations revocation.Source
	Log         *audit.Log
	Logger      *slog.Logger

	// Propagation is how long a changed Secret or ConfigMap takes to reach the volumes of running pods.
	Propagation time.Duration
	RootsMap    string // the name of the ConfigMap with the published roots; empty for none
	// Each of these is nil if the cluster does not have that part.
	Secrets     secrets.Cluster
	SecretsGate phases.Secrets
	Linkerd     func() ([]phases.LinkerdTrust, error)
}

// Controller follows the pods that ask for restarts, and evicts them while this replica is the leader.
type Controller struct {
	Evidence *Evidence

	config   *Options
	surveyor *surveyor
	progress *progress
}

// New returns a controller.
func New(c Options) *Controller {
	sv := &surveyor{config: &c, histories: new(histories)}
	if c.Secrets != nil {
		sv.histories.source = c.Secrets.Snapshot
	}
	p := &progress{timeout: c.Settings.timeout, owners: map[ownerKey]ownerProgress{}}
	return &Controller{Evidence: &Evidence{sv, p}, config: &c, surveyor: sv, progress: p}
}

// Run follows the pods until ctx is canceled.
func (k *Controller) Run(ctx context.Context) error {
	loop := task.Loop{Changed: task.Signals{k.config.Replica.NextDocument}, Spacing: busyEvery}
	if k.config.Secrets != nil {
		loop.Changed = append(loop.Changed, k.config.Secrets.Changed)
	}
	return loop.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		if k.reconcile(ctx, time.Now()) {
			return busyEvery, nil
		}
		return idleEvery, nil
	})
}

// reconcile ends the restarts that are complete, and begins as many as it may. It reports whether any pod has a need.
func (k *Controller) reconcile(ctx context.Context, now time.Time) (busy bool) {
	_, _ = k.surveyor.histories.observe(now) // a pod may ask later; the survey reports the error
	s := k.surveyor.survey(k.config.Replica.Document().OrEmpty(k.config.Domain), now)
	if s.err != nil {
		return s.running() != nil
	}
	k.progress.observe(s)
	running := map[string]int{} // by namespace
	free := k.config.Settings.concurrent
	for key, x := range k.progress.all() {
		r := x.restart
		busy = busy || (len(x.leaving) > 0 && now.Sub(cmp.Or(x.waiting, now)) < k.progress.timeout)
		if r.began.IsZero() || k.finish(ctx, s.owner(key), x, now) || r.hasFailed(now) {
			continue
		}
		busy = true
		if !r.hasStalled(now) {
			running[key.namespace]++
			free--
		}
	}
	queue := k.queue(s, running)
	k.work(ctx, s, queue, running, free)
	return busy || len(queue) > 0
}

// work evicts as many pods of the queue as there are free places. It tries a few further ones as dry runs, so that the
// gate can tell a blocked owner from one that waits for its turn.
func (k *Controller) work(ctx context.Context, s *survey, queue []candidate, running map[string]int, free int) {
	attempts := maxAttempts
	previews := maxPreviews
	for _, c := range queue {
		if attempts == 0 || time.Since(s.now) > maxAge {
			return
		}
		// A pod that is created while Linkerd's injector restarts may get no proxy.
		awaitsInjector := c.pod.linkerd && c.namespace != s.linkerd.Namespace && running[s.linkerd.Namespace] > 0
		if free <= 0 || awaitsInjector {
			if x := k.progress.of(c.ownerKey); previews > 0 && (!x.checked || x.refusal != "") {
				previews--
				k.check(ctx, c)
			}
			continue
		}
		attempts--
		if k.check(ctx, c) && k.evict(ctx, s, c) {
			running[c.namespace]++
			free--
		}
	}
}

// finish ends a restart if its owner is whole again, and reports whether it did.
func (k *Controller) finish(ctx context.Context, o *owner, x ownerProgress, now time.Time) bool {
	r := x.restart
	if o.unready(nil, settleTime, now) != nil || slices.ContainsFunc(o.pods, func(p *Pod) bool { return p.UID == r.uid }) {
		return false
	}
	whole := o.size() >= r.size
	switch {
	case whole:
	case !o.IsBuiltIn(): // an operator may have removed a pod on purpose, and nothing tells how many it wants
		whole = now.After(r.deadline.Add(-busyEvery)) && (!r.evicted || now.After(r.deadline.Add(k.progress.timeout)))
	case !now.Before(x.retry):
		want, err := k.config.Cluster.Replicas(ctx, o.namespace, o.Owner)
		whole = err == nil && o.size() >= want
		k.progress.update(o.ownerKey, func(x *ownerProgress) { x.backOff(now) })
	}
	if whole {
		k.progress.update(o.ownerKey, func(x *ownerProgress) { *x = ownerProgress{leaving: x.leaving} })
	}
	return whole
}

// candidate is a pod that should be evicted now.
type candidate struct {
	*owner
	pod  *asking
	need need
	turn int
}

// queue returns each owner's next pod. Linkerd's control plane comes first, and then the namespaces take turns.
func (k *Controller) queue(s *survey, running map[string]int) (queue []candidate) {
	turns := map[string]int{}
	for _, o := range s.sorted() {
		x := k.progress.of(o.ownerKey)
		i := slices.IndexFunc(o.asking, func(a *asking) bool { return a.obstacle == "" && s.due(a).why != "" })
		if i < 0 || s.now.Before(x.retry) {
			continue
		}
		a := o.asking[i]
		// During a restart, only a replacement that is not ready may be replaced in turn, as after a rollback.
		restarting := !x.restart.began.IsZero() && (!a.ReadySince.IsZero() || a.UID == x.restart.uid)
		if restarting || o.unready(a.Pod, settleTime, s.now) != nil {
			continue
		}
		turns[o.namespace]++
		turn := running[o.namespace] + turns[o.namespace]
		if o.namespace == s.linkerd.Namespace {
			turn = 0
		}
		queue = append(queue, candidate{o, a, s.due(a), turn})
	}
	slices.SortStableFunc(queue, func(a, b candidate) int { return cmp.Compare(a.turn, b.turn) })
	return queue
}

// check reports whether the pod's owner has all its pods, and the budgets allow the eviction.
func (k *Controller) check(ctx context.Context, c candidate) bool {
	why := k.checkSize(ctx, c)
	if why == "" {
		why = refusalOf(k.config.Cluster.Evict(ctx, c.pod.Pod, true))
	}
	k.progress.tried(c.ownerKey, why, time.Now())
	return why == ""
}

// evict begins a pod's restart, and reports whether it did. A replica that does not lead assumes that the leader has.
func (k *Controller) evict(ctx context.Context, s *survey, c candidate) bool {
	if !k.config.Replica.IsLeader() {
		return true
	}
	cluster := k.config.Cluster
	pod := c.pod.Pod

	// 1. Audit before effect.
	message := "because it " + c.need.why
	if r := s.running(); r != nil && c.need == c.pod.rotation {
		message = fmt.Sprintf("for phase %s of rotation %s, %s", r.Phase, r.ID, message)
	}
	err := k.config.Log.Announce(ctx, audit.Record{
		Actor: audit.ServerActor(k.config.Replica.ReplicaName()), Detail: "evict pod " + pod.Key() + " " + message,
	})
	if err != nil {
		k.progress.tried(c.ownerKey, "the audit log cannot be written", time.Now())
		return false
	}

	// 2. Evict. If the answer is lost, the next pass sees the pod leave.
	if why := refusalOf(cluster.Evict(ctx, pod, false)); why != "" {
		k.config.Logger.Warn("a pod was not evicted; retrying", "pod", pod.Key(), "reason", why)
		k.progress.tried(c.ownerKey, why, time.Now())
		return false
	}
	r := restartOf(s, c.owner, c.pod)
	r.evicted = true
	k.progress.update(c.ownerKey, func(x *ownerProgress) { *x = k.progress.begin(r, x.restart, time.Now()) })
	k.config.Logger.Info("evicted a pod to restart it", "pod", pod.Key(), "reason", message)

	// 3. Tell the pod's owner.
	if err := cluster.Announce(ctx, pod, "Chancery evicted this pod "+message); err != nil {
		k.config.Logger.Warn("cannot create the Event of a restart", "pod", pod.Key(), "reason", err.Error())
	}
	return true
}

// checkSize returns why an owner cannot spare a pod, or "". A pod that is missing is not seen to be unready.
func (k *Controller) checkSize(ctx context.Context, c candidate) string {
	want := max(c.size(), k.progress.of(c.ownerKey).restart.size)
	var err error
	if c.IsBuiltIn() {
		want, err = k.config.Cluster.Replicas(ctx, c.namespace, c.Owner)
	}
	switch {
	case err != nil:
		return "its owner cannot be read: " + text.Shorten(err.Error(), 300)
	case want == 0:
		return "its owner would not replace it"
	case c.size() < want:
		return fmt.Sprintf("its owner has only %d of %d pods", c.size(), want)
	}
	return obstacleOf(c.pod.Pod, want)
}

// refusalOf describes the error of an eviction, or returns "" for nil.
func refusalOf(err error) string {
	switch {
	case err == nil:
		return ""
	case apierrors.IsTooManyRequests(err):
		why := "its disruption budget allows no eviction now"
		if cause, named := apierrors.StatusCause(err, "DisruptionBudget"); named {
			why += " (" + text.Shorten(cause.Message, 200) + ")"
		}
		return why
	case apierrors.IsForbidden(err):
		return "the servers need the permission to create pods/eviction: " + text.Shorten(err.Error(), 300)
	}
	return "its eviction fails: " + text.Shorten(err.Error(), 300)
}
