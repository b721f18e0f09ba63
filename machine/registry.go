package machine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/machine/proof"
	"github.com/chancery-project/chancery/trust"
)

const (
	pruneEvery = time.Minute
	pruneBatch = 1000 // entries in one change
	// keepUsed is how long a used OIDC token is remembered after its expiry, because replicas' clocks differ.
	keepUsed = 5 * time.Minute
	// writeRate and writeBurst limit the enrollments per second at one replica. Each is a write to the store, which
	// other changes need too.
	writeRate, writeBurst = 50, 100
	// These are the percentages of the rows' size limit up to which entries may be added: by a method, by creating a
	// join token, and by using one. Methods leave room for an admin's join tokens, and a token that was created should
	// work.
	shareOfMethods, shareOfNewTokens, shareOfJoins = 90, 100, 110
)

// Env holds what a Registry needs from the server.
type Env struct {
	Replica       *replica.Replica
	Rows          *rows.Table
	StatusRecords *statusrecord.Store
	Profile       *ca.Profile
	Sealer        proof.MACKey  // derives the secrets of TPM challenges
	Address       func() string // the default for Config.Servers
	Revocations   interface{ Revoked() *revocation.Set }
	Log           *audit.Log
	ActorOf       access.ActorFunc
	RecordRead    access.RecordReadFunc
	Logger        *slog.Logger
	Metrics       prometheus.Registerer

	ContactsFile string // keeps the contacts across a restart; optional
}

// Registry manages the machines. It is safe for concurrent use.
type Registry struct {
	env      Env
	servers  []string // the config's Servers
	methods  map[string]*method
	writes   *rate.Limiter // of enrollments
	reload   reloader
	verified tokenCache
	contacts contacts
	unknown  unknown

	purgeAfter time.Duration // 0: never
	settled    int           // the leader's healthy rounds in a row; see settleRounds; only Run uses it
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
	purgeAfter, err := c.purgeAfter()
	if err != nil {
		return nil, err
	}
	for name, m := range methods {
		if m.outlastsMachines(purgeAfter) {
			env.Logger.Warn("a copy of an instance's identity document can enroll once its machine has expired or "+
				"is purged; set aws.maxAge below lifetime and machines.purgeAfter", "method", name)
		}
	}
	r := &Registry{
		env: env, methods: methods, servers: c.Servers, purgeAfter: purgeAfter,
		contacts: contacts{overdue: make(chan struct{}, 1), last: map[enrollment]time.Time{}},
		unknown:  unknown{last: map[string]time.Time{}},
		writes:   rate.NewLimiter(writeRate, writeBurst), reload: reloader{load: env.Replica.Refresh},
	}
	r.contacts.load(env.ContactsFile)
	for name, err := range r.BrokenMethods() {
		env.Logger.Error("a method's file is invalid, so it enrolls no machine", "method", name, "reason", err.Error())
	}
	env.Metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "chancery_machines", Help: "Enrolled machines outside Kubernetes.",
	}, func() float64 { return float64(rows.Machines.Len(env.Rows)) }))
	return r, nil
}

// BrokenMethods reads the files of all methods, and returns the errors by the method's name. r may be nil.
func (r *Registry) BrokenMethods() map[string]error {
	if r == nil {
		return nil
	}
	broken := map[string]error{}
	for name, m := range r.methods {
		if err := m.checkFiles(); err != nil {
			broken[name] = fmt.Errorf("%s: %w", m.kind, err)
		}
	}
	return broken
}

func (r *Registry) document() *document.Document { return r.env.Rows.Document() }

// id returns the ID with a path in the current trust domain.
func (r *Registry) id(path string) (trust.ID, error) {
	return trust.ParseID(r.document().CurrentDomain(r.env.Replica.Domain()).URI() + path)
}

// bundleKey returns the public key that machines pin.
func (r *Registry) bundleKey() ([]byte, error) {
	if s := r.document().Of(r.env.Replica.Domain()); s != nil && s.BundleKey != nil {
		return s.BundleKey.Public, nil
	}
	return nil, errors.New("the CA has no bundle key yet; check `chancery status` and try again")
}

// Run stores the contacts of machines until ctx is canceled. While this replica is the leader, it also purges stale
// machines, and removes expired machines and tokens, which are refused from the moment that they expire.
func (r *Registry) Run(ctx context.Context) error {
	failure := func(message string) *task.Failure {
		return &task.Failure{Logger: r.env.Logger, Message: message, EachReason: true, Report: true}
	}
	storing := failure("cannot store when machines were last seen")
	pruning := failure("cannot remove expired machines and join tokens")
	purging := failure("not purging stale machines")
	defer r.saveContacts(0)
	nextRound := time.Now().Add(r.round())
	loop := task.Loop{Every: r.round(), Delayed: true, Wake: r.contacts.overdue}
	return loop.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		if time.Now().Before(nextRound) { // woken early by a returning machine
			if storing.Err() == nil { // a failure waits for the next round
				storing.Record(ctx, r.storeContacts(ctx))
			}
			return time.Until(nextRound), nil
		}
		r.saveContacts(r.resolution() / 60)
		storing.Record(ctx, r.storeContacts(ctx))
		if r.env.Replica.IsLeader() {
			pruning.Record(ctx, r.prune(ctx, r.env.Replica.Clock().Earliest(time.Now())))
			purging.Record(ctx, r.purge(ctx, time.Now()))
		} else {
			r.settled = 0
		}
		nextRound = time.Now().Add(r.round())
		return time.Until(nextRound), nil
	})
}

// backlogged reports whether background changes should wait for the rows to be written.
func backlogged(t *rows.Table) bool {
	used, limit := t.Backlog()
	return used > limit/2
}

// prune removes what has expired.
func (r *Registry) prune(ctx context.Context, now time.Time) error {
	return errors.Join(
		pruneKind(ctx, r.env.Rows, rows.Machines, now), pruneKind(ctx, r.env.Rows, rows.JoinTokens, now),
		pruneKind(ctx, r.env.Rows, rows.UsedTokens, now.Add(-keepUsed)))
}

// pruneKind removes the entries that had expired at a time. It stops while the backlog of the rows is high.
func pruneKind[T any](ctx context.Context, t *rows.Table, kind rows.Kind[T], at time.Time) error {
	for len(kind.Expired(t, at, 1)) > 0 {
		if backlogged(t) {
			return nil
		}
		if err := t.Change(ctx, func(tx *rows.Tx) error {
			for _, name := range kind.Expired(tx, at, pruneBatch) {
				kind.Delete(tx, name)
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}

// add stores a change that adds entries, unless they would then take more than share percent of their limit.
func (r *Registry) add(ctx context.Context, share int, f func(tx *rows.Tx, now time.Time) error) error {
	err := r.env.Rows.Change(ctx, func(tx *rows.Tx) error {
		tx.Share = share
		return f(tx, time.Now().UTC())
	})
	if errors.Is(err, rows.ErrFull) {
		return deny(codes.FailedPrecondition, csr.ReasonMachineLimit,
			"%v; machines.purgeAfter or a method's lifetime removes machines automatically", err)
	}
	return err
}

// live returns the machine that is enrolled under a name, or nil.
func live(v rows.Reader, name string, now time.Time) *document.Machine {
	if m := rows.Machines.Get(v, name); m != nil && !m.Expired(now) {
		return m
	}
	return nil
}

// checkName checks the name of a machine, group or method.
func checkName(what, name string) error {
	if !join.ValidName(name) {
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
