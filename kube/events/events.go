// Package events tells the authors of Kubernetes objects about their problems and restarts, as Events.
//
// An Event's name is derived from its object and text, so replicas and restarts never write one twice. The only
// permission needed is to create Events.
package events

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube"
)

const (
	pollInterval = 2 * time.Second
	// An API server deletes Events after an hour by default, so one is created again while its problem lasts.
	renewInterval = 10 * time.Minute
	retryInterval = time.Minute

	// A cluster gets 5 Events a second. A namespace gets a burst, and then one every 5 seconds.
	clusterRate       = 5
	namespaceBurst    = 25
	namespaceInterval = 5 * time.Second

	maxMessage = 1024
)

// The reasons of Events.
const (
	Invalid = "Invalid"
	Closed  = "Closed" // invalid or over a quota, and it closes its targets
	Warning = "ValidWithWarnings"

	Restarted = "Restarted" // a pod was evicted; its Event is no warning
)

// Notice is a current problem of an object.
type Notice struct {
	APIVersion, Kind string
	Namespace, Name  string
	// UID may be empty if Resource is set. It is then looked up, because kubectl describe needs it.
	UID, Resource   string
	Reason, Message string
}

// Message joins problems after an introduction.
func Message[P fmt.Stringer](intro string, problems []P) string {
	return Join(intro, collect.Map(problems, P.String))
}

// Join is Message for problems that are plain text.
func Join(intro string, problems []string) string {
	return text.Shorten(intro+strings.Join(problems, "; "), maxMessage)
}

type digest [12]byte

// digest identifies a notice, and names its Event. It omits the API version, on which replicas may disagree.
func (n Notice) digest() digest {
	data, _ := json.Marshal([]string{n.Kind, n.Namespace, n.Name, n.UID, n.Reason, n.Message})
	sum := sha256.Sum256(data)
	return digest(sum[:])
}

// Recorder writes the Events of one cluster.
type Recorder struct {
	notices func() []Notice
	leader  func() bool
	create  func(context.Context, Notice) error
	log     *slog.Logger

	limit      *rate.Limiter // for the whole cluster
	namespaces *limits.Rate[string]
	due        map[digest]time.Time // when each notice that was tried is written again
	warned     time.Time            // when a failure was last logged
}

// New returns a Recorder, which contacts the API server only in Run. notices returns all current problems, and is
// called only while this replica is the leader.
func New(cluster *kube.API, notices func() []Notice, leader func() bool, log *slog.Logger) (*Recorder, error) {
	c, err := newClient(cluster)
	if err != nil {
		return nil, err
	}
	return newRecorder(c.create, notices, leader, log), nil
}

func newRecorder(
	create func(context.Context, Notice) error, notices func() []Notice, leader func() bool, log *slog.Logger,
) *Recorder {
	return &Recorder{
		notices: notices, leader: leader, create: create, log: log, limit: rate.NewLimiter(clusterRate, clusterRate),
		namespaces: limits.NewRate[string](namespaceInterval, namespaceBurst),
	}
}

// Run writes Events until ctx is canceled.
func (r *Recorder) Run(ctx context.Context) error {
	for range clock.Ticks(ctx, pollInterval) {
		if r.leader() {
			r.writeDue(ctx)
		}
	}
	return nil
}

// writeDue lets the namespaces take turns, until each has nothing due or has reached its limit.
func (r *Recorder) writeDue(ctx context.Context) {
	for queues := r.queues(); len(queues) > 0; {
		for namespace, queue := range queues {
			if _, ok := r.namespaces.Allow(namespace); !ok {
				delete(queues, namespace)
				continue
			}
			if r.limit.Wait(ctx) != nil || !r.leader() {
				return
			}
			r.write(ctx, queue[0])
			queues[namespace] = queue[1:]
			if len(queue) == 1 {
				delete(queues, namespace)
			}
		}
	}
}

// queues returns the notices that are due, by namespace: new ones first, and errors before warnings. It also forgets
// the notices whose problems are gone.
func (r *Recorder) queues() map[string][]Notice {
	type waiting struct {
		Notice
		due time.Time
	}
	var all []waiting
	current := map[digest]time.Time{}
	for _, n := range r.notices() {
		id := n.digest()
		due, tried := r.due[id]
		if tried {
			current[id] = due
		}
		if !time.Now().Before(due) {
			all = append(all, waiting{n, due})
		}
	}
	r.due = current
	slices.SortFunc(all, func(x, y waiting) int { // Warning is the last reason in the alphabet
		return cmp.Or(x.due.Compare(y.due), strings.Compare(x.Reason, y.Reason))
	})
	queues := map[string][]Notice{}
	for _, w := range all {
		queues[w.Namespace] = append(queues[w.Namespace], w.Notice)
	}
	return queues
}

// write creates one Event, and schedules its next attempt.
func (r *Recorder) write(ctx context.Context, n Notice) {
	err := r.create(ctx, n)
	if err == nil || apierrors.IsAlreadyExists(err) {
		r.due[n.digest()] = time.Now().Add(renewInterval)
		return
	}
	r.due[n.digest()] = time.Now().Add(retryInterval)
	if apierrors.IsForbidden(err) {
		err = fmt.Errorf("%w; the server's service account needs create on events (see deploy/kubernetes/events)", err)
	}
	if ctx.Err() == nil && time.Since(r.warned) >= renewInterval {
		r.warned = time.Now()
		r.log.Warn("cannot report an object's problem as an Event; retrying",
			"kind", n.Kind, "namespace", n.Namespace, "name", n.Name, "reason", err.Error())
	}
}
