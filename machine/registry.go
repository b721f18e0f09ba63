package machine

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/machine/proof"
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

// Registry joins the parts that manage machines, and runs their background work. It is safe for concurrent use.
type Registry struct {
	Enroller      *Enroller
	Authenticator *Authenticator
	Admin         *Service
	Methods       Methods
	Dropped       *Dropped

	state    storedState
	contacts *contacts
	purger   *purger
	profile  *ca.Profile
	logger   *slog.Logger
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
	r := assemble(env, methods, c.Servers, purgeAfter)
	for name, err := range methods.Broken() {
		env.Logger.Error("a method's file is invalid, so it enrolls no machine", "method", name, "reason", err.Error())
	}
	env.Metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "chancery_machines", Help: "Enrolled machines outside Kubernetes.",
	}, func() float64 { return float64(rows.Machines.Len(env.Rows)) }))
	return r, nil
}

// assemble creates the parts of a registry from a validated config.
func assemble(env Env, methods Methods, servers []string, purgeAfter time.Duration) *Registry {
	state := storedState{env.Replica, env.Rows}
	seen := openContacts(state, env.ContactsFile)
	reload := &reloader{load: env.Replica.Refresh, fresh: env.Replica.Fresh}
	replicas := otherReplicas{state, env.StatusRecords}
	dropped := &Dropped{state: state, last: map[string]time.Time{}}
	return &Registry{
		Enroller: &Enroller{
			state: state, reload: reload, contacts: seen, methods: methods,
			writes:  rate.NewLimiter(writeRate, writeBurst),
			profile: env.Profile, sealer: env.Sealer, revocations: env.Revocations, log: env.Log, logger: env.Logger,
		},
		Authenticator: &Authenticator{state: state, reload: reload, contacts: seen, dropped: dropped},
		Admin: &Service{
			state: state, contacts: seen, replicas: replicas, methods: methods, profile: env.Profile, servers: servers,
			address: env.Address, log: env.Log, actorOf: env.ActorOf, recordRead: env.RecordRead,
		},
		Methods: methods, Dropped: dropped, state: state, contacts: seen, profile: env.Profile, logger: env.Logger,
		purger: &purger{
			state: state, contacts: seen, replicas: replicas, log: env.Log, logger: env.Logger, after: purgeAfter,
		},
	}
}

// Run stores the contacts of machines until ctx is canceled. While this replica is the leader, it also purges stale
// machines, and removes expired machines and tokens, which are refused from the moment that they expire.
func (r *Registry) Run(ctx context.Context) error {
	failure := func(message string) *task.Failure {
		return &task.Failure{Logger: r.logger, Message: message, EachReason: true, Report: true}
	}
	storing := failure("cannot store when machines were last seen")
	pruning := failure("cannot remove expired machines and join tokens")
	purging := failure("not purging stale machines")
	defer r.contacts.save(0)
	nextRound := time.Now().Add(r.purger.round())
	loop := task.Loop{Every: r.purger.round(), Delayed: true, Wake: r.contacts.overdue}
	return loop.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		if time.Now().Before(nextRound) { // woken early by a returning machine
			if storing.Err() == nil { // a failure waits for the next round
				storing.Record(ctx, r.contacts.store(ctx))
			}
			return time.Until(nextRound), nil
		}
		r.contacts.save(r.contacts.resolution() / 60)
		storing.Record(ctx, r.contacts.store(ctx))
		if r.state.replica.IsLeader() {
			pruning.Record(ctx, r.state.prune(ctx, r.state.replica.Clock().Earliest(time.Now())))
			purging.Record(ctx, r.purger.purge(ctx, time.Now()))
		} else {
			r.purger.settled = 0
		}
		nextRound = time.Now().Add(r.purger.round())
		return time.Until(nextRound), nil
	})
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
