// Package machines enrolls machines outside Kubernetes, authenticates them, and serves the admin API for machines and
// join tokens.
//
// All state is in the authority document, so compare-and-swap makes a credential single-use across replicas. A call is
// first checked against this replica's copy: only one with a valid credential can cause a write.
package machines

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/enroll"
	"github.com/chancery-project/chancery/internal/server/admin/access"
	"github.com/chancery-project/chancery/trust"
)

// Limits of the state of enrollment, in bytes of JSON. They leave most of the document to rotations and revocations.
const (
	maxBytes           = 4 << 20
	maxKubernetesBytes = 512 << 10 // a Secret holds 1 MiB after compression
)

const (
	pruneEvery = time.Minute
	// keepUsed is how long a used OIDC token is remembered after its expiry, because replicas' clocks differ.
	keepUsed = 5 * time.Minute
	// Enrollments per second and replica. Each rewrites the document.
	writeRate, writeBurst = 10, 100
)

// Env holds what a Registry needs from the server.
type Env struct {
	Replica *replica.Hold
	Board   *board.Board
	Profile *ca.Profile
	Store   string               // its kind
	Address func() string        // the default for Config.Servers
	Revoked func(id string) bool // reports whether an identity is revoked
	Log     *audit.Log
	ActorOf access.ActorFunc
	Note    access.NoteFunc
	Logger  *slog.Logger
	Metrics prometheus.Registerer
}

// Registry manages the machines in the authority document. It is safe for concurrent use.
type Registry struct {
	env      Env
	servers  []string
	methods  map[string]*method
	maxBytes int
	writes   *rate.Limiter
	reload   reloader
	verified tokenCache
}

// Open returns a registry and registers its metrics. c may be nil.
func Open(c *Config, env Env) (*Registry, error) {
	if c == nil {
		c = new(Config)
	}
	methods, err := c.methods(env.Logger)
	if err != nil {
		return nil, err
	}
	for i, m := range c.Methods {
		if x := methods[m.Name].x509; x != nil {
			if err := x.CheckFiles(); err != nil {
				return nil, fmt.Errorf("machines.methods[%d]: x509: %w", i, err)
			}
		}
	}
	r := &Registry{
		env: env, methods: methods, servers: c.Servers, maxBytes: maxBytes,
		writes: rate.NewLimiter(writeRate, writeBurst), reload: reloader{load: env.Replica.Follow},
	}
	if env.Store == "kubernetes" {
		r.maxBytes = maxKubernetesBytes
	}
	env.Metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "chancery_machines", Help: "Enrolled machines outside Kubernetes.",
	}, func() float64 { return float64(len(r.document().Machines)) }))
	return r, nil
}

func (r *Registry) document() *document.Document { return r.env.Replica.Document() }

// id returns the ID with a path in the current trust domain.
func (r *Registry) id(path string) (trust.ID, error) {
	return trust.ParseID(r.document().Present(r.env.Replica.Domain()).URI() + path)
}

// bundleKey returns the public key that machines pin.
func (r *Registry) bundleKey() ([]byte, error) {
	if s := r.document().Of(r.env.Replica.Domain()); s != nil && s.BundleKey != nil {
		return s.BundleKey.Public, nil
	}
	return nil, errors.New("the CA has no bundle key yet; check `chancery status` and try again")
}

// Run removes expired machines and tokens while this replica is the leader, until ctx is canceled. They are refused
// from the moment that they expire.
func (r *Registry) Run(ctx context.Context) error {
	tick := time.NewTicker(pruneEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		if !r.env.Replica.Drives() || !prunable(r.document(), time.Now()) {
			continue
		}
		err := r.env.Replica.Drive(ctx, func(next *document.Document) error {
			if !prune(next, time.Now()) {
				return replica.ErrUnchanged
			}
			return nil
		})
		if err != nil && ctx.Err() == nil && !errors.Is(err, replica.ErrNotDriver) {
			r.env.Logger.Warn("cannot remove expired machines and join tokens", "reason", err.Error())
		}
	}
}

// prunable reports whether prune would remove anything. It copies only the maps that prune changes.
func prunable(d *document.Document, now time.Time) bool {
	return prune(&document.Document{
		Machines: maps.Clone(d.Machines), JoinTokens: maps.Clone(d.JoinTokens), UsedTokens: maps.Clone(d.UsedTokens),
	}, now)
}

// prune removes what has expired, and reports whether there was any.
func prune(d *document.Document, now time.Time) bool {
	size := func() int { return len(d.Machines) + len(d.JoinTokens) + len(d.UsedTokens) }
	before := size()
	maps.DeleteFunc(d.Machines, func(_ string, m *document.Machine) bool { return m.Expired(now) })
	maps.DeleteFunc(d.JoinTokens, func(_ string, t *document.JoinToken) bool { return !now.Before(t.Expires) })
	maps.DeleteFunc(d.UsedTokens, func(_ string, expires time.Time) bool { return now.Sub(expires) > keepUsed })
	return size() < before
}

// add stores a change that adds entries, unless they would then take more than limit bytes.
func (r *Registry) add(ctx context.Context, limit int, f func(next *document.Document, now time.Time) error) error {
	return r.env.Replica.Change(ctx, func(next *document.Document) error {
		now := time.Now().UTC()
		prune(next, now)
		if err := f(next, now); err != nil {
			return err
		}
		data, err := json.Marshal([]any{next.Machines, next.JoinTokens, next.UsedTokens, next.Evictions})
		if err != nil {
			return err
		}
		if len(data) > limit {
			return deny(codes.FailedPrecondition, csr.ReasonMachineLimit, "the %s store has no room beside %d "+
				"machines, %d tokens and %d evictions; evict unused machines, delete join tokens, or shorten lifetimes",
				r.env.Store, len(r.document().Machines), len(next.JoinTokens)+len(next.UsedTokens), len(next.Evictions))
		}
		return r.env.Board.CheckFormat(next)
	})
}

// put sets an entry of a map that may be nil.
func put[V any](m *map[string]V, key string, v V) {
	if *m == nil {
		*m = map[string]V{}
	}
	(*m)[key] = v
}

// live returns the machine that is enrolled under a name, or nil.
func live(d *document.Document, name string, now time.Time) *document.Machine {
	if m := d.Machines[name]; m != nil && !m.Expired(now) {
		return m
	}
	return nil
}

// checkName checks the name of a machine, group or method.
func checkName(what, name string) error {
	if !enroll.ValidName(name) {
		return fmt.Errorf("invalid %s %.80q: use up to 128 letters, digits, dots, dashes and underscores, starting "+
			"with a letter or digit", what, name)
	}
	return nil
}

// defaultPath is the path of a machine's ID if nothing sets another.
func defaultPath(name string) string { return "/machine/" + name }

func deny(code codes.Code, reason, format string, args ...any) *csr.Denial {
	return &csr.Denial{Code: code, Reason: reason, Detail: fmt.Sprintf(format, args...)}
}

func notReady(err error) *csr.Denial {
	return &csr.Denial{
		Code: codes.Unavailable, Reason: csr.ReasonNotReady, Detail: err.Error(), RetryAfter: time.Second,
	}
}
